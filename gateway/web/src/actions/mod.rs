//! This module performs the actions behind the page's buttons. Each action gives an [`AdminCommand`] to the dispatcher,
//! which checks the permission, because hiding a button protects nothing.

mod clerks;
mod error;
mod feeds;
mod kafka;
mod partners;

use super::request::Fields;
use super::viewer::Viewer;
pub(crate) use error::ActionError;
use std::sync::Arc;
use waybill_admin::dispatch::{self, AdminCommand, CommandError};
use waybill_admin::operations::alerts::Expecting;
use waybill_admin::operations::files::RewriteVersion;
use waybill_admin::operations::quarantine::Deciding;
use waybill_broker::broker::Broker;

pub(crate) const APPROVE: &str = "/ui/access/approve";
pub(crate) const DECLINE: &str = "/ui/access/decline";
pub(crate) const EXPECT: &str = "/ui/alerts/expect";
pub(crate) const HOLD: &str = "/ui/holds/place";
pub(crate) const RELEASE: &str = "/ui/holds/release";
pub(crate) const REVOKE: &str = "/ui/holds/revoke";
pub(crate) const RELEASE_BATCH: &str = "/ui/batches/release";
pub(crate) const REJECT_BATCH: &str = "/ui/batches/reject";
pub(crate) const REWRITE_FILE: &str = "/ui/file/rewrite";
pub(crate) const SHARE: &str = "/ui/access/grant";
pub(crate) const UNSHARE: &str = "/ui/access/revoke";
pub(crate) const ACCEPT_PARTNER: &str = "/ui/partners/accept";
pub(crate) const DECLINE_PARTNER: &str = "/ui/partners/decline";
pub(crate) const LIMIT_PARTNER: &str = "/ui/partners/limit";
pub(crate) const ASK_TO_SHARE: &str = "/ui/access/ask";
pub(crate) const SET_FEED: &str = "/ui/feeds/set";
pub(crate) const END_FEED: &str = "/ui/feeds/end";
pub(crate) const ADD_CLERK: &str = "/ui/clerks/add";
pub(crate) const REMOVE_CLERK: &str = "/ui/clerks/remove";
pub(crate) const INVITE: &str = "/ui/network/invite";
pub(crate) const UNINVITE: &str = "/ui/network/withdraw";
pub(crate) const CREATE_TOPIC: &str = "/ui/topics/create";
pub(crate) const CONFIGURE_TOPIC: &str = "/ui/topics/configure";
pub(crate) const ADD_PARTITIONS: &str = "/ui/topics/partitions";
pub(crate) const DELETE_TOPIC: &str = "/ui/topics/delete";
pub(crate) const PREVIEW_OFFSETS: &str = "/ui/groups/preview-reset";
pub(crate) const RESET_OFFSETS: &str = "/ui/groups/reset";
pub(crate) const DELETE_GROUP: &str = "/ui/groups/delete";
pub(crate) const SET_PASSWORD: &str = "/ui/users/password";
pub(crate) const DELETE_USER: &str = "/ui/users/delete";
pub(crate) const CREATE_ACL: &str = "/ui/acls/create";
pub(crate) const DELETE_ACL: &str = "/ui/acls/delete";

/// A change that was made.
pub(crate) struct Done {
    /// The result in words, for the user and the node's log.
    pub sentence: String,
    /// A secret, such as an invitation's code, that is shown to the user and never logged.
    pub secret: Option<String>,
    /// The page to show next, or `None` to stay on the form's page.
    pub next: Option<String>,
}

impl From<String> for Done {
    fn from(sentence: String) -> Self {
        Done { sentence, secret: None, next: None }
    }
}

pub(crate) async fn perform(
    broker: &Arc<Broker>,
    viewer: &Viewer,
    path: &str,
    form: &Fields,
) -> Result<Done, ActionError> {
    let sentence = match path {
        APPROVE | DECLINE | SHARE | UNSHARE => partners::change_access(broker, viewer, form, path).await,
        HOLD | RELEASE | REVOKE => partners::change_hold(broker, viewer, form, path).await,
        ACCEPT_PARTNER | DECLINE_PARTNER => partners::respond(broker, viewer, form, path == ACCEPT_PARTNER).await,
        LIMIT_PARTNER => partners::limit(broker, viewer, form).await,
        ASK_TO_SHARE => partners::ask_to_share(broker, viewer, form).await,
        SET_FEED | END_FEED => feeds::change(broker, viewer, form, path == SET_FEED).await,
        ADD_CLERK => clerks::add(broker, viewer, form).await,
        REMOVE_CLERK => clerks::remove(broker, viewer, form).await,
        INVITE => return partners::invite(broker, viewer, form).await,
        UNINVITE => partners::withdraw_invitation(broker, viewer, form).await,
        EXPECT => {
            let id = form.number("alert")?;
            execute(broker, viewer, Expecting { expect: id })
                .await
                .map(|_| format!("Alert {id} is marked as expected."))
        }
        RELEASE_BATCH | REJECT_BATCH => decide_batch(broker, viewer, form, path == RELEASE_BATCH).await,
        REWRITE_FILE => rewrite_file(broker, viewer, form).await,
        _ => return kafka::perform(broker, viewer, form, path).await,
    };
    sentence.map(Done::from)
}

async fn execute<C: AdminCommand>(broker: &Arc<Broker>, viewer: &Viewer, command: C) -> Result<C::Done, ActionError> {
    let session = viewer.session().map_err(ActionError::Denied)?;
    dispatch::execute(broker, session, command).await.map_err(|error| ActionError::Command(Box::new(error)))
}

async fn rewrite_file(broker: &Arc<Broker>, viewer: &Viewer, form: &Fields) -> Result<String, ActionError> {
    let session = viewer.session().map_err(ActionError::Denied)?;
    let offset = form.number("offset")?;
    let command = RewriteVersion { topic: form.text("topic").into(), offset, sink: form.text("sink").into() };
    dispatch::execute(broker, session, command).await.map_err(|error| match error {
        CommandError::Failed(error) => ActionError::File(error),
        denied => ActionError::Command(Box::new(denied)),
    })
}

async fn decide_batch(
    broker: &Arc<Broker>,
    viewer: &Viewer,
    form: &Fields,
    release: bool,
) -> Result<String, ActionError> {
    let topic = viewer.topic(form.text("topic")).map_err(ActionError::Denied)?.name;
    let offset = form.number("offset")?;
    let done = format!("The batch at offset {offset} of {topic} is {}.", if release { "released" } else { "rejected" });
    let partition = form.number("partition")?;
    let reason = form.text("reason").to_owned();
    let command = Deciding {
        topic,
        partition,
        first: offset,
        last: offset,
        release,
        reason,
        user: None,
        password: String::new(),
    };
    execute(broker, viewer, command).await.map(|_| done)
}
