//! This module stores the organisation's clerks: users who exchange with chosen partners, and may do nothing else.
//!
//! The role does not depend on a password, since a clerk may also sign in through an identity provider.

use super::Organisation;
use super::command::{Answer, Refusal};
use super::users::USER_NAME_BYTES_MAX;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use waybill_types::OrgId;

/// The most clerks of one organisation.
pub const CLERKS_MAX: usize = 10_000;

/// Each clerk's partners, by the user's name without `User:`.
pub type Clerks = BTreeMap<String, Arc<BTreeSet<OrgId>>>;

impl Organisation {
    /// Returns a user's partners, or `None` if the user is not a clerk.
    pub fn partners_of_clerk(&self, user: &str) -> Option<Arc<BTreeSet<OrgId>>> {
        self.state.read().clerks.get(user).cloned()
    }

    /// Returns all clerks.
    pub fn clerks(&self) -> Clerks {
        self.state.read().clerks.clone()
    }
}

/// Makes a user the clerk for these partners or, with `None`, takes the role away.
pub(super) fn set(clerks: &mut Clerks, user: String, partners: Option<BTreeSet<OrgId>>) -> Result<Answer, Refusal> {
    let Some(partners) = partners else { return Ok(Answer::Clerk(clerks.remove(&user).is_some())) };
    if !(1..=USER_NAME_BYTES_MAX).contains(&user.len()) {
        return Err(Refusal::Malformed);
    }
    if clerks.len() >= CLERKS_MAX && !clerks.contains_key(&user) {
        return Err(Refusal::TooManyClerks);
    }
    Ok(Answer::Clerk(clerks.insert(user, Arc::new(partners)).is_some()))
}
