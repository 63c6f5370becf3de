//! What the buttons do. Each gives an [`Order`], which asks the gate: hiding a button protects nothing.

use super::request::Fields;
use super::viewer::Viewer;
use crate::orders::{self, AccessChange, Deciding, Expecting, HoldOrder, Order};
use std::sync::Arc;
use waybill_broker::broker::Broker;
use waybill_ledger::contract::EXPLANATION_BYTES_MAX;

pub(super) const APPROVE: &str = "/ui/access/approve";
pub(super) const DECLINE: &str = "/ui/access/decline";
pub(super) const EXPECT: &str = "/ui/alerts/expect";
pub(super) const HOLD: &str = "/ui/holds/place";
pub(super) const RELEASE: &str = "/ui/holds/release";
pub(super) const REVOKE: &str = "/ui/holds/revoke";
pub(super) const RELEASE_BATCH: &str = "/ui/batches/release";
pub(super) const REJECT_BATCH: &str = "/ui/batches/reject";

/// Returns what was done, or why not, as a sentence for the user.
pub(super) async fn perform(
    broker: &Arc<Broker>,
    viewer: &Viewer,
    path: &str,
    form: &Fields,
) -> Result<String, String> {
    match path {
        APPROVE | DECLINE => answer_request(broker, viewer, form, path == APPROVE).await,
        EXPECT => {
            let id = form.number("alert")?;
            obey(broker, viewer, Expecting { expect: id }).await.map(|_| format!("Alert {id} is marked as expected."))
        }
        HOLD | RELEASE | REVOKE => change_hold(broker, viewer, form, path).await,
        RELEASE_BATCH | REJECT_BATCH => decide_batch(broker, viewer, form, path == RELEASE_BATCH).await,
        _ => Err("There is no such action. Reload the page.".into()),
    }
}

async fn obey(broker: &Arc<Broker>, viewer: &Viewer, order: impl Order) -> Result<String, String> {
    orders::obey(broker, viewer.session()?, order).await.map_err(|error| error.to_string())
}

async fn answer_request(
    broker: &Arc<Broker>,
    viewer: &Viewer,
    form: &Fields,
    approves: bool,
) -> Result<String, String> {
    let (partner, asked, write) =
        (form.text("partner").to_owned(), form.text("topics"), form.text("access") == "write");
    let what = format!("{partner} to {} {asked}", if write { "write" } else { "read" });
    // The order removes our organisation's name from the front, as people write it on the command line.
    let prefix = format!("{}.", broker.ledgers.org);
    let topics = if asked.starts_with(&prefix) { prefix + asked } else { asked.to_owned() };
    if approves {
        let until = Some(form.text("until").trim().to_owned()).filter(|until| !until.is_empty());
        let end = until.as_ref().map_or("with no end".into(), |until| format!("until {until}"));
        let note = obey(broker, viewer, AccessChange::Approve { partner, topics, write, until }).await?;
        return Ok(format!("Approved the request of {what}, {end}. {note}."));
    }
    let reason = form.text("reason").to_owned();
    if reason.len() > EXPLANATION_BYTES_MAX {
        return Err(format!("The reason has {} bytes. Shorten it to {EXPLANATION_BYTES_MAX}.", reason.len()));
    }
    obey(broker, viewer, AccessChange::Decline { partner, topics, write, reason }).await?;
    Ok(format!("Declined the request of {what}."))
}

async fn change_hold(broker: &Arc<Broker>, viewer: &Viewer, form: &Fields, path: &str) -> Result<String, String> {
    let [topic, partner, pause] = ["topic", "partner", "scope"].map(|name| form.text(name).to_owned());
    // The ledger needs a reason, and one click must be enough.
    let reason = Some(form.text("reason").trim()).filter(|it| !it.is_empty()).unwrap_or("no reason given").to_owned();
    let order = match path {
        HOLD => HoldOrder::Place { topic, partner, pause, reason },
        RELEASE => HoldOrder::Release { topic, partner, reason },
        _ => HoldOrder::Revoke { topic, partner, reason },
    };
    Ok(obey(broker, viewer, order).await? + ".")
}

async fn decide_batch(broker: &Arc<Broker>, viewer: &Viewer, form: &Fields, release: bool) -> Result<String, String> {
    let (topic, offset) = (viewer.topic(form.text("topic"))?.name, form.number("offset")?);
    let done = format!("The batch at offset {offset} of {topic} is {}.", if release { "released" } else { "rejected" });
    let (partition, reason) = (form.number("partition")?, form.text("reason").to_owned());
    let order = Deciding {
        topic,
        partition,
        first: offset,
        last: offset,
        release,
        reason,
        user: None,
        password: String::new(),
    };
    obey(broker, viewer, order).await.map(|_| done)
}
