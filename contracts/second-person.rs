//! Holds every batch until a second person in the sending organisation releases it.

mod waybill;

use waybill::{Batch, Decision, Verdict};

waybill::export!(on_produce, on_decide);

const TIMEOUT_MS: u64 = 24 * 3_600_000;

fn on_produce(batch: &Batch) -> Verdict {
    // Otherwise one person could produce anonymously, and release under their name.
    if batch.principal().is_none() {
        return Verdict::Deny("log in to produce to this topic".into());
    }
    Verdict::Hold { reason: "a second person has to release this batch".into(), timeout_ms: TIMEOUT_MS }
}

fn on_decide(decision: &Decision) -> Result<(), String> {
    let org = waybill::org();
    let is_sender = org == decision.sender();
    if !decision.is_release() {
        let may_reject = is_sender || org == waybill::owner();
        return if may_reject { Ok(()) } else { Err("only the sender or the topic's owner can reject a batch".into()) };
    }
    match decision.principal() {
        _ if !is_sender => Err("only the sending organisation can release a batch".into()),
        None => Err("an anonymous user cannot release a batch".into()),
        person if person == decision.producer() => Err("the producer cannot release their own batch".into()),
        Some(_) => Ok(()),
    }
}
