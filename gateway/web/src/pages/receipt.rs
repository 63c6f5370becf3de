//! This page verifies a receipt against the genesis and explains it.
//!
//! The receipt is either exported for one offset, or dropped on the page by the user.

use super::{Page, Visit, evidence};
use crate::download::{AS_CERTIFICATE, Download};
use crate::pages::widgets::{Tone, badge, lines, number, text};
use crate::{certificate, response};
use axum::response::Response;
use maud::{Markup, html};
use waybill_node::ledgers::Ledgers;
use waybill_protocol::batch::{TOO_LARGE_FOR_PAGE, read_for_page};
use waybill_receipts::receipt;
use waybill_receipts::receipt::{Arrived, Content, Selection, Story, Summary, VerifyError};
use waybill_types::content::Record;
use waybill_types::{LedgerId, Offset, Rules};

pub(crate) const FILE: &str = "/ui/receipt/file";
const STORIES_SHOWN: usize = 10;
const CONTENT_BYTES_SHOWN: usize = 64 << 10;

pub(super) fn page(visit: &Visit) -> Page {
    let query = &visit.query;
    let or_zero = |name| Some(query.text(name)).filter(|value| !value.is_empty()).unwrap_or("0");
    let body = html! {
        form.card data-key="ask" {
            label { "Topic" input name="topic" value=(query.text("topic")) autocapitalize="none" required; }
            label { "Partition" input name="partition" type="number" min="0" value=(or_zero("partition")) required; }
            label { "Offset" input name="offset" type="number" min="0" value=(or_zero("offset")) required; }
            button.primary { "Verify" }
        }
        @if query.text("topic").is_empty() {
            p.quiet { "A receipt proves who sent a record, and who got it. Anyone can check it offline." }
            label.drop { "Drop a receipt on any page to verify it, or choose one." input type="file"; }
            (evidence::former_topics(visit))
            p {
                "A certificate can be dropped here too. To check one without this node, use "
                a href=(response::CHECKER) { "the checker" } ", which also works as a saved file."
            }
        } @else {
            @match export(visit) {
                Ok((_, bytes)) => {
                    (verdict(visit.ledgers(), &bytes))
                    p {
                        a href={ (FILE) "?" (visit.uri.query().unwrap_or_default()) } download { "Download the receipt" }
                        " to check it anywhere with " code { "waybill receipt verify" } "."
                        " Or " a href=(query.link_with(FILE, &[AS_CERTIFICATE])) download { "download its certificate" }
                        ", a page that anybody can read. Neither has the record."
                    }
                },
                Err(reason) => p.bad { (text(reason)) },
            }
            (evidence::with_content(visit))
        }
    };
    Page::new("Receipts", body)
}

/// The receipt as a download.
pub(super) fn file(visit: &Visit) -> Result<Response, String> {
    let (stem, receipt) = export(visit)?;
    Download { receipt, stem, mark: None, schemas: Vec::new() }.respond(&visit.site.broker.signed_genesis, &visit.query)
}

/// The stem of a file name, and the receipt in the format that `waybill receipt export` would choose.
fn export(visit: &Visit) -> Result<(String, Vec<u8>), String> {
    let named = visit.viewer.evidence_topic(visit.query.text("topic").trim())?;
    let partition: u32 = visit.query.number("partition")?;
    let offset: Offset = visit.query.number("offset")?;
    if partition as usize >= named.topic.partitions.len() {
        return Err(format!("{} has no partition {partition}.", named.name));
    }
    if offset < 0 {
        return Err("Offsets begin at 0.".into());
    }
    let global = visit.ledgers().consensus.global();
    let id = named.topic.id;
    let mut bytes = Vec::new();
    let exported = if visit.system.rules() == Rules::FIRST {
        let system = global.view(LedgerId::SYSTEM);
        let ledger = global.view(LedgerId::new(id, partition));
        let exported = receipt::export(global.genesis(), &system, &ledger, &id.to_string(), offset);
        exported.map(|receipt| bytes = receipt.to_text().into_bytes())
    } else {
        let selection = Selection {
            topic: id.to_string(),
            partition: Some(partition),
            offsets: offset..=offset,
            receiver: None,
            only: None,
        };
        receipt::export_bundle(global, &selection, |piece| {
            bytes.extend(piece);
            Ok(())
        })
        .map(drop)
    };
    exported.map_err(|error| format!("There is no receipt: {error}.").replace(&id.to_string(), &named.name))?;
    // This is safe in a header, since a topic's name has only letters, digits and `._-`.
    Ok((format!("{}-{partition}-{offset}", named.name), bytes))
}

/// Verifies a receipt as `waybill receipt verify` does, and renders the result. Nothing of a receipt is shown unless
/// all of it verifies.
pub(crate) fn verdict(ledgers: &Ledgers, bytes: &[u8]) -> Markup {
    verify(ledgers, bytes).unwrap_or_else(|error| match error {
        VerifyError::Content { reason, .. } if reason == TOO_LARGE_FOR_PAGE => {
            html! { p.bad { "Not checked: " (reason) "." } }
        }
        VerifyError::EditedPage => html! { p.bad { "Do not rely on it: " (error) "." } },
        // Most files that are dropped by mistake are documents that were meant to be sent.
        VerifyError::Text(_) if !bytes.starts_with(b"waybill-receipt") && receipt::remedy_if_converted(bytes).is_empty() => html! {
            p.warning { "This is not a receipt or a certificate, so it proves nothing, and it has not been sent to anybody." }
            p { "To send a file, open the partner's list " strong { "Sent" } ", choose " strong { "Files" } " if it has several kinds, and drop the file there." }
        },
        error => html! { p.bad { "This proves nothing: " (text(error)) (receipt::remedy_if_converted(bytes)) "." } },
    })
}

fn verify(ledgers: &Ledgers, bytes: &[u8]) -> Result<Markup, VerifyError> {
    let global = ledgers.consensus.global();
    let changes = global.scrutiny().keyring().changes().to_vec();
    let mut summary = Summary::default();
    let mut cards = Vec::new();
    let mut count = 0;
    let Arrived { receipt, page } = Arrived::read(bytes)?;
    for story in receipt::stories_with(receipt, global.genesis(), &changes)?.reading(read_for_page) {
        let mut story = story?;
        let content = if count < STORIES_SHOWN { shown_content(&story) } else { Markup::default() };
        story.content = None;
        cards.extend((count < STORIES_SHOWN).then(|| explained(&story, content)));
        summary.add(story);
        count += 1;
    }
    let wording = page.map(|page| certificate::compare(&page, global.genesis(), read_for_page)).transpose()?;
    Ok(html! {
        @if let Some(wording) = wording { p.warning[wording != certificate::Wording::Intact] { (wording.sentence()) } }
        @if count > 1 {
            article.card { header { h2 { "The whole receipt" } (badge(Tone::Good, "Verified")) } (lines(&summary.to_string())) }
        }
        @if count > STORIES_SHOWN { p { "These are the first " (STORIES_SHOWN) " of its " (number(count)) " parts." } }
        @for card in cards { (card) }
        p.quiet {
            "This node has checked that every signature leads back to the network's genesis. What the receipt does not mention \
             may still have happened."
        }
    })
}

fn shown_content(story: &Story) -> Markup {
    let too_long = html! { p { "Its content is what was signed, and too long for this page." } };
    // Check the size before rendering, since records take several times their size as text.
    if let Some(Content::Sent(records) | Content::Rewritten(records)) = &story.content
        && records.iter().map(size_bytes).sum::<usize>() > CONTENT_BYTES_SHOWN
    {
        return too_long;
    }
    match story.show_content() {
        Some(content) if content.len() <= CONTENT_BYTES_SHOWN => html! { blockquote { (lines(&content)) } },
        Some(_) => too_long,
        None => html! { p { "The receipt does not show what the data says." } },
    }
}

/// Estimates a record's size for display. Each part counts one extra byte, since empty parts are shown too.
fn size_bytes(record: &Record) -> usize {
    let headers = record.headers.iter().flat_map(|(name, value)| [Some(name), value.as_ref()]);
    let parts = headers.chain([record.key.as_ref(), record.value.as_ref()]);
    parts.map(|part| 1 + part.map_or(0, |bytes| bytes.len())).sum()
}

/// `Story::explain` gives a title, then events that begin with "- " and go on in indented lines, then closing lines.
fn explained(story: &Story, content: Markup) -> Markup {
    let explanation = story.explain().replace("\n  ", " ");
    let (title, rest) = explanation.split_once(":\n").unwrap_or_default();
    let (events, closing): (Vec<_>, Vec<_>) = rest.lines().partition(|line| line.starts_with("- "));
    html! {
        article.card {
            header { h2 { (text(title)) } (badge(Tone::Good, "Verified")) }
            ol.timeline { @for event in events { li { (text(&event[2..])) } } }
            (content)
            @for line in closing { p { (text(line)) } }
        }
    }
}
