//! A sender's reply to a claim of non-delivery.

use crate::ledgers::{order, unreadable};
use waybill_consensus::replica::ReplicaHandle;
use waybill_types::claims::Answer;
use waybill_types::{LedgerEntry, OrgId, Outcome};

/// Puts `org`'s answer on the ledger. The error is a message for the operator.
pub async fn answer(replica: &ReplicaHandle, org: &OrgId, answer: Answer) -> Result<(), String> {
    let Answer { reader, first, last, text } = &answer;
    if text.trim().is_empty() || text.len() > Answer::TEXT_BYTES_MAX {
        return Err(format!(
            "an answer of 1 to {} bytes is needed: it stays on the ledger, so do not include personal data",
            Answer::TEXT_BYTES_MAX
        ));
    }
    if first > last {
        return Err(format!("the first offset, {first}, is above the last"));
    }
    for offset in [*first, *last] {
        if !replica.reader.claims(offset).map_err(unreadable)?.contains_key(reader) {
            return Err(format!("{reader} has not claimed offset {offset}: see `waybill delivery status`"));
        }
        if !replica.reader.are_sent_by(org, offset..=offset).map_err(unreadable)? {
            return Err(format!("{org} has not sent offset {offset}: only its sender can answer"));
        }
    }
    match order(replica, LedgerEntry::Answer(answer)).await {
        Ok(Outcome::Recorded) => Ok(()),
        Ok(refused) => Err(format!("the partition's ledger refused it: {refused:?}")),
        Err(_) => Err("the partition's cluster does not answer: try again".into()),
    }
}
