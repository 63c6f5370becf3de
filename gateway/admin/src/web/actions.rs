//! What the buttons do. Each action checks its permission itself: hiding a button protects nothing.

use super::request::Fields;
use super::viewer::Viewer;
use crate::orders::{AccessChange, change_access};
use futures_util::TryFutureExt;
use waybill_broker::broker::Broker;
use waybill_ledger::contract::EXPLANATION_BYTES_MAX;
use waybill_node::{contracts, holds};
use waybill_types::OrgId;
use waybill_types::conditions::Ruling;

pub(super) const APPROVE: &str = "/ui/access/approve";
pub(super) const DECLINE: &str = "/ui/access/decline";
pub(super) const EXPECT: &str = "/ui/alerts/expect";
pub(super) const HOLD: &str = "/ui/holds/place";
pub(super) const RELEASE: &str = "/ui/holds/release";
pub(super) const REVOKE: &str = "/ui/holds/revoke";
pub(super) const RELEASE_BATCH: &str = "/ui/batches/release";
pub(super) const REJECT_BATCH: &str = "/ui/batches/reject";

/// Returns what was done, or why not, as a sentence for the user.
pub(super) async fn perform(broker: &Broker, viewer: &Viewer, path: &str, form: &Fields) -> Result<String, String> {
    let done = match path {
        APPROVE | DECLINE => answer_request(broker, viewer, form, path == APPROVE).await,
        EXPECT => mark_expected(broker, viewer, form).await,
        HOLD | RELEASE | REVOKE => change_hold(broker, viewer, form, path).await,
        RELEASE_BATCH => decide_batch(broker, viewer, form, Ruling::Release).await,
        REJECT_BATCH => decide_batch(broker, viewer, form, Ruling::Reject).await,
        _ => Err("There is no such action. Reload the page.".into()),
    }?;
    if matches!(path, APPROVE | REVOKE) {
        viewer.count_permission_change();
    }
    Ok(done)
}

async fn answer_request(broker: &Broker, viewer: &Viewer, form: &Fields, approves: bool) -> Result<String, String> {
    viewer.may_decide_for_partners()?;
    let (partner, asked, write) =
        (form.text("partner").to_owned(), form.text("topics"), form.text("access") == "write");
    let what = format!("{partner} to {} {asked}", if write { "write" } else { "read" });
    // `change_access` removes our organisation's name from the front, as people write it on the command line.
    let prefix = format!("{}.", broker.ledgers.org);
    let topics = if asked.starts_with(&prefix) { prefix + asked } else { asked.to_owned() };
    let change = |change| change_access(&broker.naming, change).map_err(|error| error.to_string());
    if approves {
        let until = Some(form.text("until").trim().to_owned()).filter(|until| !until.is_empty());
        let end = until.as_ref().map_or("with no end".into(), |until| format!("until {until}"));
        let note = change(AccessChange::Approve { partner, topics, write, until }).await?;
        return Ok(format!("Approved the request of {what}, {end}. {note}."));
    }
    let reason = form.text("reason").to_owned();
    if reason.len() > EXPLANATION_BYTES_MAX {
        return Err(format!("The reason has {} bytes. Shorten it to {EXPLANATION_BYTES_MAX}.", reason.len()));
    }
    change(AccessChange::Decline { partner, topics, write, reason }).await?;
    Ok(format!("Declined the request of {what}."))
}

async fn mark_expected(broker: &Broker, viewer: &Viewer, form: &Fields) -> Result<String, String> {
    let id: u64 = form.number("alert")?;
    let alert = broker.alerts.list().into_iter().find(|alert| alert.id == id && viewer.sees_alert(alert));
    let by = viewer.may_mark_expected(&alert.ok_or_else(|| format!("There is no alert {id} that you may see."))?)?;
    broker.alerts.mark_expected(id, by.user()).await.map_err(|failure| failure.into_parts().1)?;
    Ok(format!("Alert {id} is marked as expected."))
}

async fn change_hold(broker: &Broker, viewer: &Viewer, form: &Fields, path: &str) -> Result<String, String> {
    let by = viewer.may_decide_for_partners()?.to_string();
    let (ledgers, topic) = (&broker.ledgers, viewer.topic(form.text("topic"))?.topic.id);
    let partner = OrgId::new(form.text("partner")).map_err(|_| "That is not the name of an organisation.")?;
    // The ledger needs a reason, and one click must be enough.
    let reason = Some(form.text("reason").trim()).filter(|reason| !reason.is_empty()).unwrap_or("no reason given");
    let done = match path {
        HOLD => {
            let scope = form.text("scope").parse().map_err(|_| "Choose pulls, writes or both.")?;
            holds::place(ledgers, topic, &partner, scope, reason, &by).await
        }
        RELEASE => holds::release(ledgers, topic, &partner, reason, &by).await,
        _ => holds::revoke(ledgers, topic, &partner, reason, &by).await,
    };
    Ok(done? + ".")
}

async fn decide_batch(broker: &Broker, viewer: &Viewer, form: &Fields, ruling: Ruling) -> Result<String, String> {
    let topic = viewer.topic(form.text("topic"))?;
    let principal = viewer.may_decide_batches(&topic)?;
    let (index, offset) = (form.number("partition")?, form.number("offset")?);
    let partition = broker.ledgers.partition(&topic.topic, index);
    let partition = partition.map_err(|_| format!("This node does not serve partition {index} of {}.", topic.name))?;
    let reason = form.text("reason");
    let decided =
        contracts::holds::decide(&broker.ledgers, &partition, offset..=offset, ruling, principal.logged_in(), reason);
    let done = if ruling == Ruling::Release { "released" } else { "rejected" };
    for (_, result) in decided.await? {
        result.map_err(|why| format!("The batch was not {done}: {why}."))?;
    }
    Ok(format!("The batch at offset {offset} of {} is {done}.", topic.name))
}
