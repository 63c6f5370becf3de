//! This module renders the part of a certificate that says who signed for what, in words for non-engineers.
//!
//! `assets/view.js` renders the same text from the bytes that a browser has verified, and reports any difference from
//! the page. Change both together.

use super::batches::Batch;
use super::records;
use super::schemas::SignedSchema;
use maud::{Markup, html};
use waybill_ledger::evidence::Level;
use waybill_ledger::manifest::Manifest;
use waybill_receipts::receipt::{Content, Party, SignedFor};
use waybill_types::plural::agreeing;
use waybill_types::{LedgerEntry, OrgId};

/// A sentence about a batch.
enum Statement {
    Good(String),
    Caution(String),
}
use Statement::{Caution, Good};

/// Returns the senders, and then the receivers.
pub(super) fn parties<'a>(batches: &'a [Batch], schemas: &'a [SignedSchema]) -> Vec<&'a Party> {
    let senders = batches.iter().map(|batch| &batch.sent().org);
    let mut parties: Vec<&Party> = Vec::new();
    for org in senders.chain(batches.iter().flat_map(Batch::receivers)) {
        if parties.iter().all(|party| party.org != *org) {
            // Show the organisation's oldest root, since only that root vouches for all of its signatures.
            let of_schemas = schemas.iter().filter(|schema| schema.org() == org).map(|schema| &schema.story);
            let stories = batches.iter().map(|batch| &batch.story).chain(of_schemas);
            let all = stories.flat_map(|story| &story.parties).filter(|party| party.org == *org);
            parties.extend(all.min_by_key(|party| party.earlier_roots.len()));
        }
    }
    parties
}

pub(super) fn part(batches: &[Batch], parties: &[&Party], schemas: &[SignedSchema]) -> Markup {
    html! {
        h2 { "Who" }
        div.parties { @for each in parties { (party(each, batches)) } }
        p.note { "Anybody can claim a name. Compare each fingerprint with the one in your contract." }
        h2 { "What" }
        @for batch in batches {
            article {
                ul.statements {
                    @for statement in statements(batch) {
                        @match statement {
                            Good(sentence) => li.good { (sentence) },
                            Caution(sentence) => li.caution { (sentence) },
                        }
                    }
                }
                @match &batch.story.content {
                    Some(Content::File(manifest)) => (file(manifest)),
                    Some(_) => (records::part(batch)),
                    None => {},
                }
            }
        }
        @for of_one in schemas.chunk_by(|left, right| left.org() == right.org()) {
            @let ids = Vec::from_iter(of_one.iter().map(|signed| signed.schema.id.to_string()));
            p.note.schemas {
                "This file carries " (agreeing(ids.len(), "schema", "schemas")) " " (ids.join(", "))
                ", which " (of_one[0].org()) " signed for this topic."
            }
        }
    }
}

/// Renders text that another party wrote. Characters that are invisible, or that reorder the text around them, are
/// shown by their names or numbers.
pub(super) fn visible(text: &str) -> Markup {
    html! { bdi { (waybill_reading::visible(text)) } }
}

/// Whether an organisation has signed for all of a batch as it is shown, or for the whole of its file.
pub(super) fn has_signed_for_all(batch: &Batch, org: &OrgId) -> bool {
    batch.receivers().contains(org) && matches!(receiver_statement(batch, org), Good(_))
}

pub(super) fn is_aborted(batch: &Batch) -> bool {
    batch.shows(Level::TxnAborted) || batch.shows(Level::TxnContradicted)
}

fn party(Party { org, root, earlier_roots, card }: &Party, batches: &[Batch]) -> Markup {
    let sends = batches.iter().any(|batch| batch.sent().org == *org);
    let receives = batches.iter().any(|batch| batch.receivers().contains(org));
    html! {
        div.party {
            p.label { @if sends && receives { "Sender and receiver" } @else if sends { "Sender" } @else { "Receiver" } }
            @if let Some(card) = card {
                h3 { (visible(&card.legal_name)) }
                p { (visible(&card.address)) }
                @if !card.register_number.is_empty() { p { "Register number: " (visible(&card.register_number)) } }
                p.note { "Called " (org) " below. These details are its own statement." }
            } @else {
                h3 { (visible(org.as_str())) }
                p.note { (org) " has not stated a legal name." }
            }
            p.label { "Fingerprint of its root key" }
            p.fingerprint { (root.fingerprint()) }
            @for earlier in earlier_roots.iter().rev() {
                p.label { "Of an earlier root key" }
                p.fingerprint { (earlier.fingerprint()) }
            }
        }
    }
}

fn statements(batch: &Batch) -> Vec<Statement> {
    let story = &batch.story;
    let sender = &batch.sent().org;
    let what = match story.content {
        Some(Content::File(_)) => "the file below",
        Some(_) => "the content below",
        None => "a batch, whose content is not shown,",
    };
    let topic = &story.topic;
    let owner = &story.owner;
    let mut all =
        vec![Good(format!("{sender} signed that it sent {what} on the topic {topic}, which belongs to {owner}."))];
    // Every party has signed for chosen records themselves, so it does not matter what became of their neighbours.
    if matches!(story.content, Some(Content::Rewritten(_))) && story.chosen_from.is_none() {
        all.push(Caution(format!("{sender} has since removed records from the batch, and signed what is left.")));
    }

    for org in batch.receivers() {
        all.push(receiver_statement(batch, org));
        if batch.is_ciphertext_to(org) {
            all.push(Caution(format!(
                "The batch was encrypted. {org} signed only for the ciphertext, which does not show that it could read it."
            )));
        }
    }
    if batch.receivers().is_empty() {
        all.push(Caution("No receiver has signed here. This shows sending only.".into()));
    }

    if is_aborted(batch) {
        all.push(Caution(
            "The batch is part of a transaction that was ABORTED, so applications should ignore it.".into(),
        ));
    } else if batch.shows(Level::TxnCommitted) {
        all.push(Good(format!("{sender} signed that the batch's transaction is committed.")));
    } else if story.is_undecided() {
        all.push(Caution(
            "The batch is part of a transaction whose commit is not shown. It may have been aborted.".into(),
        ));
    }
    all
}

fn receiver_statement(batch: &Batch, org: &OrgId) -> Statement {
    let has_read = batch.story.has_read(org);
    let alone = format!("That rests on its key and that of {} alone.", batch.sent().org);
    let is_rewritten = matches!(batch.story.content, Some(Content::Rewritten(_)));
    let is_manifest = matches!(&batch.sent().leaf.entry, LedgerEntry::Send(send) if send.is_manifest());
    match (batch.story.signed_for(org).unwrap_or(SignedFor::Offsets), is_rewritten) {
        (SignedFor::Records, _) => Good(format!("{org} signed that it received exactly this content. {alone}")),
        (SignedFor::Sent, false) if has_read => {
            Good(format!("{org} signed that it received the whole file, with exactly this size and hash. {alone}"))
        }
        (SignedFor::Sent, false) if is_manifest => {
            Caution(format!("{org} signed for the file's description, not for the whole file."))
        }
        (SignedFor::Sent, false) | (SignedFor::Rewritten, true) if batch.story.is_sealed() => {
            Good(format!("{org} signed that it received this content in encrypted form. {alone}"))
        }
        (SignedFor::Sent, false) | (SignedFor::Rewritten, true) => {
            Good(format!("{org} signed that it received exactly this content. {alone}"))
        }
        (SignedFor::Sent, true) => Caution(format!(
            "{org} signed for the batch as it was first sent. That it had the content below rests on the word of {}.",
            batch.sent().org
        )),
        (SignedFor::Rewritten | SignedFor::OtherRewrite, _) => {
            Caution(format!("{org} signed for another version of the batch, from which records had been removed."))
        }
        (SignedFor::Offsets, _) => Caution(format!(
            "{org} signed {} only for offsets, which are positions in the topic. What these held rests on those who sequenced and \
             witnessed it.",
            if has_read { "for a whole file, but under older rules" } else { "under older rules, and" }
        )),
    }
}

fn file(Manifest { name, size, sha256, metadata, .. }: &Manifest) -> Markup {
    html! {
        table.file { tbody {
            tr { th { "File" } td { (visible(name)) } }
            tr { th { "Size" } td { (size) " bytes" } }
            tr { th { "SHA-256" } td { span.fingerprint { (sha256) } } }
            @for (name, value) in metadata { tr { th { "Metadata" } td { (visible(name)) ": " (visible(value)) } } }
        } }
    }
}
