//! The receipt of one offset: exported, verified against the genesis, and explained.

use super::{Page, Visit};
use crate::web::response;
use crate::web::widgets::{Tone, badge, text};
use axum::http::StatusCode;
use axum::http::header::CONTENT_DISPOSITION;
use axum::response::Response;
use maud::{Markup, html};
use waybill_ledger::receipt::{self, Selection, Story};
use waybill_types::{LedgerId, Offset, Rules};

pub(super) const FILE: &str = "/ui/receipt/file";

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
        } @else {
            @match export(visit).and_then(|(_, bytes)| verify(visit, &bytes)) {
                Ok(stories) => { @for story in &stories { (explained(visit, story)) } },
                Err(reason) => p.bad { (text(reason)) },
            }
        }
    };
    Page::new("Receipts", body)
}

/// The receipt as a download.
pub(super) fn file(visit: &Visit) -> Result<Response, String> {
    let (name, bytes) = export(visit)?;
    let reply = response::new(StatusCode::OK, "application/octet-stream", bytes.into());
    Ok(response::with(reply, CONTENT_DISPOSITION, &format!("attachment; filename=\"{name}\"")))
}

/// A file name, and the receipt in the format that `waybill receipt export` would choose.
fn export(visit: &Visit) -> Result<(String, Vec<u8>), String> {
    let named = visit.viewer.topic(visit.query.text("topic").trim())?;
    let (partition, offset): (u32, Offset) = (visit.query.number("partition")?, visit.query.number("offset")?);
    if partition as usize >= named.topic.partitions.len() {
        return Err(format!("{} has no partition {partition}.", named.name));
    }
    if offset < 0 {
        return Err("Offsets begin at 0.".into());
    }
    let (global, id) = (visit.ledgers().consensus.global(), named.topic.id);
    let mut bytes = Vec::new();
    let exported = if visit.system.rules() == Rules::FIRST {
        let (system, ledger) = (global.view(LedgerId::SYSTEM), global.view(LedgerId::new(id, partition)));
        let exported = receipt::export(global.genesis(), &system, &ledger, &id.to_string(), offset);
        exported.map(|receipt| bytes = receipt.to_text().into_bytes())
    } else {
        let selection =
            Selection { topic: id.to_string(), partition: Some(partition), offsets: offset..=offset, receiver: None };
        receipt::export_bundle(global, &selection, |piece| {
            bytes.extend(piece);
            Ok(())
        })
    };
    exported.map_err(|error| format!("There is no receipt: {error}."))?;
    // The ledger allows only letters, digits and `._-` in its names of topics.
    Ok((format!("{}-{partition}-{offset}.receipt", named.topic.name), bytes))
}

/// The check of `waybill receipt verify`, on the bytes that the download has.
fn verify(visit: &Visit, bytes: &[u8]) -> Result<Vec<Story>, String> {
    let global = visit.ledgers().consensus.global();
    let changes = global.scrutiny().keyring().changes().to_vec();
    let stories = receipt::stories_with(bytes, global.genesis(), &changes);
    stories.and_then(Iterator::collect).map_err(|error| format!("The receipt does not verify: {error}."))
}

/// `Story::explain` gives a title, then events that begin with "- " and go on in indented lines, then closing lines.
fn explained(visit: &Visit, story: &Story) -> Markup {
    let explanation = story.explain().replace("\n  ", " ");
    let mut lines = explanation.lines();
    let title = lines.next().unwrap_or_default().trim_end_matches(':');
    let (events, closing): (Vec<_>, Vec<_>) = lines.partition(|line| line.starts_with("- "));
    html! {
        article.card {
            header { h2 { (text(title)) } (badge(Tone::Good, "Verified")) }
            ol.timeline { @for event in events { li { (text(&event[2..])) } } }
            @for line in closing { p { (text(line)) } }
            p.quiet {
                "This node has checked that every signature leads back to the network's genesis. The receipt does not show \
                 what the data says, and what it does not mention may still have happened."
            }
            p {
                a href={ (FILE) "?" (visit.uri.query().unwrap_or_default()) } download { "Download the receipt" }
                " to check it anywhere with " code { "waybill receipt verify" } "."
            }
        }
    }
}
