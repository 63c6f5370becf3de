//! This module turns what a ledger has recorded into events. `docs/reference/events.md` lists their types and fields.

use super::format::TYPES;
use serde_json::{Value, json};
use waybill_ledger::full_name::FullName;
use waybill_ledger::global::GlobalLedger;
use waybill_ledger::organisation::events::Event;
use waybill_ledger::state_machine::{Notice, NoticeKind};
use waybill_receipts::receipt::refusal;
use waybill_types::acceptance::Respond;
use waybill_types::access::PartnerOperation;
use waybill_types::calendar::utc;
use waybill_types::entry::SystemChange;
use waybill_types::{Leaf, LedgerEntry, Offset, OrgId, Outcome};

/// What events are about.
pub(super) struct Subject {
    pub topic: String,
    pub full_name: String,
    pub partition: Option<u32>,
}

impl Subject {
    pub fn event(&self, kind: &str, time_ms: u64, mut data: Value) -> Event {
        debug_assert!(TYPES.contains(&kind), "{kind}");
        data["topic"] = self.topic.as_str().into();
        if let Some(partition) = self.partition {
            data["partition"] = partition.into();
        }
        Event {
            kind: kind.to_owned(),
            time_ms,
            topic: self.topic.clone(),
            full_name: self.full_name.clone(),
            data: data.to_string(),
        }
    }

    /// The event for a notice from the topic's contract.
    pub fn of_notice(&self, notice: &Notice) -> Event {
        let batch = |first, last, reason| json!({ "first_offset": first, "last_offset": last, "reason": reason });
        let (kind, mut data) = match &notice.kind {
            NoticeKind::Denied { reason, .. } => ("denied", json!({ "reason": reason })),
            NoticeKind::Quarantined { first, last, reason, deadline_ms } => {
                let mut data = batch(first, last, reason);
                data["deadline"] = utc(*deadline_ms).into();
                ("held", data)
            }
            NoticeKind::Released { first, last, reason } => ("released", batch(first, last, reason)),
            NoticeKind::Rejected { first, last, reason } => ("rejected", batch(first, last, reason)),
            NoticeKind::DecisionDenied { first, reason } => {
                ("decision_denied", json!({ "first_offset": first, "reason": reason }))
            }
            NoticeKind::Emitted(event) => ("emitted", json!({ "name": event.name, "text": event.data })),
            NoticeKind::Failed { reason } => ("contract_failed", json!({ "reason": reason })),
        };
        data["organisation"] = notice.org.as_str().into();
        self.event(kind, notice.time_ms, data)
    }

    /// The event of a partition's leaf, which a node of `actor` has signed.
    pub fn of_leaf(&self, leaf: &Leaf, actor: &OrgId) -> Option<Event> {
        let (kind, first, last, mut data) = match (&leaf.entry, leaf.outcome) {
            (LedgerEntry::Send(send), Outcome::Appended { base_offset }) => {
                let data = json!({ "bytes": send.plain_bytes(), "transactional": send.txn_number().is_some() });
                ("sent", base_offset, base_offset + Offset::from(send.record_count) - 1, data)
            }
            (entry, Outcome::Recorded) => recorded(entry)?,
            _ => return None,
        };
        data["first_offset"] = first.into();
        data["last_offset"] = last.into();
        data["organisation"] = actor.as_str().into();
        Some(self.event(kind, leaf.time_ms, data))
    }
}

/// Returns the event's type, first offset, last offset and further fields for a recorded entry, if that kind of entry
/// has an event.
fn recorded(entry: &LedgerEntry) -> Option<(&'static str, Offset, Offset, Value)> {
    Some(match entry {
        LedgerEntry::Receive(receive) => ("delivered", receive.first, receive.last, json!({})),
        LedgerEntry::Refuse(refuse) => (
            "refused",
            refuse.offset,
            refuse.offset,
            json!({ "reader": refuse.to.as_str(), "reason": refusal(refuse.reason) }),
        ),
        LedgerEntry::Demand(demand) => ("demanded", demand.first, demand.last, json!({})),
        LedgerEntry::NotServed(claim) => {
            ("not_served", claim.first, claim.last, json!({ "demanded": utc(claim.demanded_ms) }))
        }
        LedgerEntry::Answer(answer) => {
            ("answered", answer.first, answer.last, json!({ "reader": answer.reader.as_str(), "text": answer.text }))
        }
        LedgerEntry::Dispute(dispute) => {
            ("disputed", dispute.first, dispute.last, json!({ "reader": dispute.receiver.as_str() }))
        }
        LedgerEntry::Erase(erase) => ("erased", erase.first, erase.last, json!({ "reason": erase.reason })),
        LedgerEntry::Destroy(destroy) => match &destroy.kept {
            None => ("destroyed", destroy.first, destroy.last, json!({})),
            Some(reason) => ("kept", destroy.first, destroy.last, json!({ "reason": reason })),
        },
        _ => return None,
    })
}

/// The event of a leaf of the system ledger, if it concerns `us`.
pub(super) fn of_system_leaf(leaf: &Leaf, actor: &OrgId, us: &OrgId) -> Option<Event> {
    let (LedgerEntry::System(change), Outcome::Recorded) = (&leaf.entry, leaf.outcome) else { return None };
    if let SystemChange::Respond(respond) = change.unnumbered() {
        return of_response(respond, leaf.time_ms, actor, us);
    }
    let (kind, owner, partner, topics, operation, mut data) = match change {
        SystemChange::AskAccess(ask) => {
            let (kind, data) = match &ask.purpose {
                Some(purpose) => ("access_asked", json!({ "purpose": purpose })),
                None => ("access_withdrawn", json!({})),
            };
            (kind, &ask.request.owner, actor, &ask.request.topics, ask.request.operation, data)
        }
        SystemChange::DeclineAccess(decline) => {
            let data = json!({ "partner": decline.partner.as_str(), "reason": decline.reason });
            ("access_declined", actor, &decline.partner, &decline.topics, decline.operation, data)
        }
        _ => return None,
    };
    data["organisation"] = actor.as_str().into();
    data["operation"] = if operation == PartnerOperation::Read { "read" } else { "write" }.into();
    let full_name = format!("{owner}.{topics}");
    let topic = if owner == us { topics.to_string() } else { full_name.clone() };
    (owner == us || partner == us)
        .then(|| Subject { topic, full_name, partition: None }.event(kind, leaf.time_ms, data))
}

/// The event of an operator's response to grants, if we are their owner or their receiver.
fn of_response(respond: &Respond, time_ms: u64, receiver: &OrgId, us: &OrgId) -> Option<Event> {
    let Respond { owner, topic, response } = respond;
    if !response.is_explicit() || owner != us && receiver != us {
        return None;
    }
    let kind = if response.accepts() { "grant_accepted" } else { "grant_declined" };
    let name = topic.as_deref().unwrap_or("*");
    let full_name = FullName::new(owner, name).to_string();
    let topic = if owner == us { name.to_owned() } else { full_name.clone() };
    let data = json!({ "organisation": receiver.as_str(), "owner": owner.as_str() });
    Some(Subject { topic, full_name, partition: None }.event(kind, time_ms, data))
}

/// The event of a hold on a partner or its end, if we are the owner or that partner.
pub(super) fn of_hold(
    global: &GlobalLedger,
    leaf: &Leaf,
    owner: &OrgId,
    us: &OrgId,
) -> Result<Option<Event>, &'static str> {
    let (LedgerEntry::System(change), Outcome::Recorded) = (&leaf.entry, leaf.outcome) else { return Ok(None) };
    let (kind, topic, partner, mut data) = match change.unnumbered() {
        SystemChange::HoldPartner(hold) => {
            ("partner_held", hold.topic, &hold.partner, json!({ "paused": hold.scope.name(), "reason": hold.reason }))
        }
        SystemChange::EndPartnerHold(end) => {
            let kind = if end.revoked { "partner_revoked" } else { "partner_released" };
            (kind, end.topic, &end.partner, json!({ "reason": end.reason }))
        }
        _ => return Ok(None),
    };
    if owner != us && partner != us {
        return Ok(None);
    }
    let name = global.topic_by_id(topic).ok_or("a hold names a topic that is not known yet")?.topic.name.clone();
    data["organisation"] = owner.as_str().into();
    data["partner"] = partner.as_str().into();
    let full_name = FullName::new(owner, &name).to_string();
    let topic = if owner == us { name } else { full_name.clone() };
    Ok(Some(Subject { topic, full_name, partition: None }.event(kind, leaf.time_ms, data)))
}
