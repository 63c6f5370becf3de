//! This module renders a [`Story`] as JSON.
//!
//! `docs/reference/receipts.md` lists the fields.

use super::{Event, Orderers, Party, Story};
use serde_json::{Value, json};
use waybill_ledger::evidence::Level;
use waybill_ledger::witness::Countersignature;
use waybill_types::conditions::Ruling;
use waybill_types::{LedgerEntry, LedgerId, OrgId, Takeover};

impl Story {
    /// The story as a JSON object.
    pub fn to_json(&self) -> Value {
        let takeovers = self.handovers.iter().filter_map(|step| step.takeover.as_ref());
        let (set_back, takeovers): (Vec<_>, Vec<_>) = takeovers.partition(|it| it.set_back_to_ms.is_some());
        let (foundings, takeovers): (Vec<_>, Vec<_>) =
            takeovers.into_iter().partition(|it| it.last.ledger == LedgerId::SYSTEM);
        let mut story = json!({
            "network": self.network,
            "topic": self.topic,
            "topic_id": self.topic_id.to_string(),
            "owner": self.owner.as_str(),
            "partition": self.partition,
            "first_offset": self.offset,
            "last_offset": self.last_offset,
            "epoch": self.checkpoint.epoch,
            "witnesses": self.witnesses.organisations.iter().map(OrgId::as_str).collect::<Vec<_>>(),
            "fault_tolerant": self.trust_warnings().next().is_none(),
            "keys_certified": self.keys_are_certified,
            "ordered_by": self.orderers.iter().map(orderers).collect::<Vec<_>>(),
            "countersigned_by": self.countersignatures.iter().map(countersignature).collect::<Vec<_>>(),
            "takeovers": takeovers.into_iter().map(takeover).collect::<Vec<_>>(),
            "founded_anew": foundings.into_iter().map(founding).collect::<Vec<_>>(),
            "time_set_back": set_back.into_iter().map(time_step).collect::<Vec<_>>(),
            "times_contradict": self.time_warning().is_some(),
            "txn_end_missing": self.is_undecided(),
            "parties": self.parties.iter().map(party).collect::<Vec<_>>(),
            "events": self.events.iter().map(|it| event(self, it)).collect::<Vec<_>>(),
        });
        if let Some((name, content)) = self.content_json() {
            story[name] = content;
        }
        if let Some(count) = self.chosen_from {
            story["content"]["chosen_from"] = count.into();
        }
        story
    }
}

fn orderers(Orderers { organisations, replicas }: &Orderers) -> Value {
    json!({ "organisations": organisations.iter().map(OrgId::as_str).collect::<Vec<_>>(), "replicas": replicas })
}

fn countersignature(signed: &Countersignature) -> Value {
    json!({ "organisation": signed.org.as_str(), "node": signed.node.0, "time_ms": signed.time_ms() })
}

fn takeover(takeover: &Takeover) -> Value {
    json!({
        "organisation": takeover.successor.org.as_str(),
        "node": takeover.successor.node.0,
        "first_skipped_offset": takeover.last.next_offset,
        "without": takeover.without.iter().map(OrgId::as_str).collect::<Vec<_>>(),
    })
}

fn founding(takeover: &Takeover) -> Value {
    json!({
        "organisation": takeover.successor.org.as_str(),
        "node": takeover.successor.node.0,
        "roots": takeover.roots().map(|(org, _)| org.as_str()).collect::<Vec<_>>(),
        "without": takeover.without.iter().map(OrgId::as_str).collect::<Vec<_>>(),
    })
}

fn time_step(step: &Takeover) -> Value {
    json!({
        "organisation": step.successor.org.as_str(),
        "system_ledger": step.last.ledger == LedgerId::SYSTEM,
        "from_ms": step.last.time_ms,
        "to_ms": step.set_back_to_ms,
    })
}

fn party(Party { org, root, card, .. }: &Party) -> Value {
    let card = card.as_ref().map(|card| {
        json!({ "legal_name": card.legal_name, "address": card.address, "register_number": card.register_number })
    });
    json!({ "organisation": org.as_str(), "root_fingerprint": root.fingerprint().0.to_string(), "card": card })
}

fn event(story: &Story, event: &Event) -> Value {
    let mut details = details(event);
    if matches!(event.level, Level::Received | Level::Rechecked) {
        details["signed_for"] = story.form_of(event).to_string().into();
        details["commitment"] = event.received.map(|commitment| commitment.to_string()).into();
    }
    if let Some(piece) = event.send().and_then(|send| send.piece.as_ref()) {
        let kind = piece.kind;
        let file = piece.file.unwrap_or(*event.offsets.start());
        details["piece"] = json!({ "kind": kind.to_string(), "file": file, "in_place": kind.is_in_place() });
    }
    json!({
        "level": event.level.to_string(),
        "organisation": event.org.as_str(),
        "signed_by": event.actor.org.as_str(),
        "node": event.actor.node.0,
        "time_ms": event.time_ms,
        "recorded_ms": event.leaf.time_ms,
        "details": details,
    })
}

fn details(event: &Event) -> Value {
    match &event.leaf.entry {
        LedgerEntry::Send(send) => json!({
            "commitment": send.commitment.to_string(),
            "size_bytes": send.size_bytes,
            "record_count": send.record_count,
            "transactional": send.txn_number().is_some(),
            "sealed": send.sealing().is_some(),
            "module": send.declaration.as_ref().map(|declared| declared.module.to_string()),
            "input": send.declaration.as_ref().and_then(|declared| declared.input).map(|input| input.to_string()),
        }),
        LedgerEntry::Retrieve(_) => json!({ "requested_by_node": event.requested_by().map(|node| node.0) }),
        LedgerEntry::Refuse(refuse) => json!({ "reason": refuse.reason }),
        LedgerEntry::Erase(erase) => json!({ "text": erase.reason }),
        LedgerEntry::Destroy(destroy) => json!({ "text": destroy.kept }),
        LedgerEntry::NotServed(claim) => json!({ "demanded_ms": claim.demanded_ms, "deadline_ms": claim.deadline_ms }),
        LedgerEntry::Answer(answer) => json!({ "text": answer.text }),
        LedgerEntry::Decide(decide) => json!({ "text": decide.reason, "expired": decide.ruling == Ruling::Expire }),
        LedgerEntry::DropFiles(drop) => json!({ "reason": drop.reason.to_string() }),
        _ => json!({}),
    }
}
