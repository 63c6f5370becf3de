//! Says in one plain phrase what has become of a file or a record.

use crate::pages::Visit;
use crate::pages::widgets::{Tone, folded, text};
use maud::{Markup, html};
use std::collections::BTreeMap;
use waybill_broker::files::{Delivery, FileError};
use waybill_ledger::partition::Withheld;
use waybill_ledger::state_machine::Topic;
use waybill_types::OrgId;
use waybill_types::access::PartnerOperation;
use waybill_types::files::DropReason;

/// What the ledger says of a file or a record.
pub(super) struct Fate<'a> {
    pub topic: &'a Topic,
    pub sender: &'a OrgId,
    pub withheld: Option<Withheld>,
    /// Why a file is gone, if it is.
    pub dropped: Option<DropReason>,
    pub deliveries: BTreeMap<OrgId, Delivery>,
}

/// Renders the status. For something that we have sent, `partner` is the only receiver to speak of.
pub(super) fn render(visit: &Visit, fate: Result<Fate, FileError>, partner: Option<&OrgId>) -> Markup {
    let fate = match fate {
        Ok(fate) => fate,
        Err(error) => return phrase(Tone::Bad, html! { "unknown: " (text(visit.viewer.explain_file(&error))) }),
    };
    let us = &visit.ledgers().org;
    match (fate.withheld, partner) {
        (Some(Withheld::Quarantined), _) => {
            phrase(Tone::Warning, html! { "held back until " (text(&fate.topic.owner)) " approves it" })
        }
        (Some(Withheld::Rejected), _) => undelivered(html! { (text(&fate.topic.owner)) " has rejected it" }),
        _ if fate.dropped == Some(DropReason::Refused) => undelivered(
            html! { (text(&fate.topic.owner)) " has a file of this name already, so it needs another name" },
        ),
        _ if fate.sender != us => incoming(visit, &fate),
        (_, Some(partner)) => outgoing(visit, &fate, partner),
        (_, None) if fate.deliveries.is_empty() => undelivered(html! { "it is not shared with any partner" }),
        (_, None) => {
            let received = fate.deliveries.values().filter(|delivery| matches!(delivery, Delivery::Checked(_))).count();
            let each = fate.deliveries.keys().map(|partner| outgoing(visit, &fate, partner));
            folded(each.collect(), format!("received by {received} of {} partners", fate.deliveries.len()))
        }
    }
}

fn outgoing(visit: &Visit, fate: &Fate, partner: &OrgId) -> Markup {
    let name = text(partner);
    let waiting = |rest: &str| phrase(Tone::Warning, html! { "waiting for " (name) (rest) });
    match fate.deliveries.get(partner) {
        Some(Delivery::Checked(time_ms)) => {
            phrase(Tone::Good, html! { "received by " (name) " on " (time(visit, *time_ms)) })
        }
        _ if let Some(reason) = fate.dropped => gone(reason),
        _ if visit.system.roster().are_we_removed() => undelivered(html! { "your company has left the network" }),
        Some(Delivery::Due | Delivery::Unread) if fate.topic.is_held(partner, PartnerOperation::Read) => {
            waiting(", whose deliveries are paused")
        }
        Some(Delivery::Due) => waiting(""),
        Some(Delivery::Unread) => waiting(" to fetch it"),
        Some(Delivery::Unanswered) => waiting(" to accept deliveries from you"),
        Some(Delivery::Declined) => undelivered(html! { (name) " has declined" }),
        Some(Delivery::Refused) => undelivered(html! { (name) " has refused it" }),
        None if visit.system.roster().part(partner).is_none() => undelivered(html! { (name) " has left the network" }),
        None => undelivered(html! { "it is not shared with " (name) }),
    }
}

fn incoming(visit: &Visit, fate: &Fate) -> Markup {
    let name = text(fate.sender);
    match fate.deliveries.get(&visit.ledgers().org) {
        Some(Delivery::Checked(time_ms)) => {
            phrase(Tone::Good, html! { "received from " (name) " on " (time(visit, *time_ms)) })
        }
        _ if let Some(reason) = fate.dropped => gone(reason),
        Some(Delivery::Due) => phrase(Tone::Warning, html! { "on its way from " (name) }),
        Some(Delivery::Unread) => phrase(Tone::Neutral, html! { "still at " (name) ": fetching it signs for it" }),
        Some(Delivery::Refused) => {
            phrase(Tone::Bad, html! { "refused, because it has failed a check: ask " (name) " to send it again" })
        }
        Some(Delivery::Unanswered | Delivery::Declined) | None => {
            undelivered(html! { "it is no longer shared with you" })
        }
    }
}

pub(super) fn time(visit: &Visit, time_ms: u64) -> Markup {
    visit.viewer.zone.time(time_ms, visit.now_ms)
}

/// Renders the status of a file that was dropped before its receiver had signed for it.
fn gone(reason: DropReason) -> Markup {
    let what = match reason {
        DropReason::Expired => "it has expired",
        DropReason::Replaced => "it was replaced",
        DropReason::Withdrawn => "its original has changed",
        DropReason::Abandoned | DropReason::Refused => "it was rejected",
        DropReason::Deleted | DropReason::Erased => "it was deleted",
    };
    undelivered(html! { (what) })
}

fn undelivered(why: Markup) -> Markup {
    phrase(Tone::Bad, html! { "will not be delivered: " (why) })
}

fn phrase(tone: Tone, words: Markup) -> Markup {
    html! { span.status data-tone=(tone.class()) { span { (words) } } }
}
