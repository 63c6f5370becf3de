//! This module renders a [`Story`] as sentences, for readers who know nothing about ledgers.

use super::{Event, Story, in_order, refusal};
use waybill_ledger::evidence::Level;
use waybill_reading::Schemas;
use waybill_types::calendar::utc;
use waybill_types::conditions::Ruling;
use waybill_types::entry::SendEntry;
use waybill_types::plural::count;
use waybill_types::{LedgerEntry, Offset};

impl Story {
    /// Describes what happened, in time order, and who vouches for each part.
    pub fn explain(&self) -> String {
        self.explain_with(&Schemas::default())
    }

    /// Like [`Self::explain`], and decodes the records by their topic's schemas.
    pub fn explain_with(&self, schemas: &Schemas) -> String {
        let events = in_order(&self.events);
        let mut lines = vec![format!("{}, which belongs to {}:", self.title(), self.owner)];
        lines.extend(
            events.iter().map(|event| format!("- By {}, {}", utc(event.time_ms), sentences(event).join("\n  "))),
        );
        lines.extend(self.show_content_with(schemas));
        lines.extend(self.parties.iter().map(ToString::to_string));
        lines.extend(self.on_two_signatures());
        if self.is_undecided() {
            lines.push("The batch is part of a transaction. This receipt does not show that it was committed.".into());
        }
        lines.push(self.who_ordered());
        lines.push(format!("The ledger that records this is signed by {}.", self.witnesses));
        lines.extend(self.who_countersigned());
        lines.extend(self.warnings());
        lines.join("\n")
    }
}

impl Event {
    /// Describes the event in one sentence that begins in lower case, so that it can follow the event's time.
    pub fn sentence(&self) -> String {
        sentences(self).swap_remove(0)
    }
}

/// `offset 4` or `offsets 4 to 6`.
pub fn offsets(first: Offset, last: Offset) -> String {
    if first == last { format!("offset {first}") } else { format!("offsets {first} to {last}") }
}

/// The sentences for one event. The first continues "By that time,". Text from other parties is quoted and escaped.
fn sentences(event: &Event) -> Vec<String> {
    let org = &event.org;
    let actor = &event.actor.org;
    let signers_word = || format!("This rests on the word of {actor}.");
    match (&event.leaf.entry, event.level) {
        (LedgerEntry::Send(send), _) => sending(event, send),
        (LedgerEntry::Retrieve(_), _) if event.requested_by().is_some() => vec![
            format!("{org} had retrieved it from {actor}."),
            format!("{org} signed the request, and {actor} signed that it served the data."),
        ],
        (LedgerEntry::Retrieve(_), _) => vec![format!("{org} had retrieved it from {actor}."), signers_word()],
        (LedgerEntry::Receive(_), _) => {
            let received = format!("{org} had received it, and signed that the data is what was sent.");
            let signed = event.received.map(|commitment| format!("{org} signed the commitment {commitment}."));
            [received].into_iter().chain(signed).collect()
        }
        (LedgerEntry::ReceiveAgain(_), _) => {
            vec![format!("{org} had compared the rewritten batch with its own copy, and signed for it.")]
        }
        (LedgerEntry::RecordRoots(_), Level::Itemised) => {
            vec![format!("{org} had signed for each record of the batch separately.")]
        }
        (LedgerEntry::RecordRoots(_), _) => {
            vec![format!("{org} had signed separately for each record that the rewritten batch still has.")]
        }
        (LedgerEntry::FilesChecked(_), _) => {
            vec![format!(
                "{org} had read the whole file, and signed that its size and SHA-256 are those of the manifest."
            )]
        }
        (LedgerEntry::DropFiles(drop), _) => vec![format!("{org} had dropped the file, as {}.", drop.reason)],
        (LedgerEntry::Commit(_), _) => vec![
            format!("a consumer group of {org} had committed a position past it."),
            "That does not prove that anyone processed it.".into(),
        ],
        (_, Level::FailedCheck) => {
            vec![format!("{org} had refused it, because it fails the check of the topic's contract."), signers_word()]
        }
        (LedgerEntry::Refuse(refuse), _) => {
            vec![format!("{actor} had refused it to {org}: {}.", refusal(refuse.reason))]
        }
        // An erasure may concern other records of the batch than the story's, so these sentences name their offsets.
        (LedgerEntry::Erase(erase), _) => {
            vec![format!("{org} had demanded the erasure of {}: {:?}.", offsets(erase.first, erase.last), erase.reason)]
        }
        (LedgerEntry::Destroy(destroy), _) => match (&destroy.kept, offsets(destroy.first, destroy.last)) {
            (Some(reason), erased) => {
                vec![format!("{org} had declared that it keeps its copies of {erased}: {reason:?}.")]
            }
            (None, erased) => vec![format!("{org} had destroyed its copies of {erased}."), signers_word()],
        },
        (LedgerEntry::Rewrite(_), _) => vec![
            format!("{org} had removed records from the batch."),
            "Anyone who fetched it later may not have received this one.".into(),
        ],
        (LedgerEntry::Dispute(_), _) => {
            vec![format!("{actor} had disputed that {org} got the data that it signed for."), signers_word()]
        }
        (LedgerEntry::NotServed(claim), _) => vec![
            format!("{org} had claimed that it was not served in time."),
            format!(
                "It demanded the batch at {}, and the sender had {} ms.",
                utc(claim.demanded_ms),
                claim.deadline_ms
            ),
            format!("That nothing came rests on the word of {org}."),
        ],
        (LedgerEntry::Answer(answer), _) => {
            vec![format!("{actor} had answered the claim of {org}: {:?}.", answer.text)]
        }
        (LedgerEntry::Decide(decide), _) if decide.ruling == Ruling::Expire => {
            vec!["it was rejected: the topic's contract quarantined it, and nobody released it in time.".into()]
        }
        (LedgerEntry::Decide(decide), level) => {
            vec![format!("{org} had {level} it, after the topic's contract quarantined it: {:?}.", decide.reason)]
        }
        (_, Level::TxnCommitted) => vec![format!("{org} had committed the batch's transaction.")],
        (_, Level::TxnAborted) => {
            vec!["its transaction was aborted: consumers with read_committed do not get it.".into()]
        }
        (_, Level::TxnContradicted) => {
            vec![format!("{org} had committed the transaction too late. It stays aborted here.")]
        }
        (_, level) => vec![format!("it was {level} {event}.")],
    }
}

fn sending(event: &Event, send: &SendEntry) -> Vec<String> {
    let org = &event.org;
    let records = count(send.record_count, "record");
    let size = send.size_bytes;
    let mut sentences = vec![
        format!("{org} had sent it, in a batch of {records} and {size} bytes."),
        format!("{org} signed the batch's commitment (a salted hash), {}.", send.commitment),
    ];
    if let Some((piece, file)) = send.piece.as_ref().zip(send.file(*event.offsets.start())) {
        sentences.push(format!("It is a {} of the file that begins at offset {file}.", piece.kind));
    }
    if send.sealing().is_some() {
        sentences.push("The batch is sealed: receiving it does not prove having the key to read it.".into());
    }
    if let Some(declared) = &send.declaration {
        sentences.push(format!("It was sent under the contract {}.", declared.module));
        sentences.extend(
            declared.input.map(|input| format!("Before the contract transformed it, its commitment was {input}.")),
        );
    }
    sentences
}
