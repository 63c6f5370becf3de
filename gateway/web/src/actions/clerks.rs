//! With these forms, administrators add and remove clerks.

use super::{ActionError, execute};
use crate::request::Fields;
use crate::viewer::Viewer;
use std::sync::Arc;
use waybill_admin::operations::clerks::SetClerk;
use waybill_broker::broker::Broker;

/// Adds a clerk, or replaces her partners. An empty password leaves any password as it is.
pub(super) async fn add(broker: &Arc<Broker>, viewer: &Viewer, form: &Fields) -> Result<String, ActionError> {
    let user = form.text("user").trim().to_owned();
    let password = Some(form.text("password").to_owned()).filter(|password| !password.is_empty());
    let partners = form.list("partners");
    let has_password =
        password.is_some() || broker.ledgers.organisation().users().iter().any(|(other, _)| *other == user);
    let done = execute(broker, viewer, SetClerk::Add { user, partners, password }).await?;
    Ok(if has_password { done } else { done + " Without a password, only single sign-on lets this user in." })
}

pub(super) async fn remove(broker: &Arc<Broker>, viewer: &Viewer, form: &Fields) -> Result<String, ActionError> {
    execute(broker, viewer, SetClerk::Remove { user: form.text("user").to_owned() }).await
}
