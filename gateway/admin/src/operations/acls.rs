//! These commands add and remove single ACLs, for the web page and for `waybill apply`.

use super::kafka;
use crate::dispatch::{AdminCommand, Applying, Authorised};
use waybill_kafka::api::direct::{AdminChange, ChangeError};
use waybill_ledger::organisation::Acl;

/// Creates an ACL for a user or, if the principal begins with `Org:`, a grant for a partner.
pub struct Create(pub Acl);

/// Deletes the ACL that equals this one. It is not treated as a filter.
pub struct Delete(pub Acl);

impl AdminCommand for Create {
    type Done = ();
    type Error = ChangeError;

    fn apply(self, authorised: Authorised) -> Applying<ChangeError, ()> {
        kafka::apply(authorised, AdminChange::CreateAcl(self.0))
    }
}

impl AdminCommand for Delete {
    type Done = ();
    type Error = ChangeError;

    fn apply(self, authorised: Authorised) -> Applying<ChangeError, ()> {
        kafka::apply(authorised, AdminChange::DeleteAcl(self.0))
    }
}
