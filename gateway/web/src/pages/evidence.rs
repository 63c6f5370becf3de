//! Gives access to the evidence that the organisation keeps after it loses a topic.
//!
//! This covers the list of deleted or unshared topics, and receipts with the content that the organisation has sent or
//! signed for.

use super::{Visit, files};
use crate::certificate::Mark;
use crate::download::{AS_CERTIFICATE, Download, stem_after};
use crate::pages::lists::table;
use crate::pages::widgets::{date, section, text};
use crate::request::{Fields, link};
use crate::viewer::Viewer;
use axum::response::Response;
use maud::{Markup, html};
use waybill_admin::content::export_own_record;
use waybill_admin::record_roots::why_only_whole;
use waybill_broker::access::EvidenceTopic;
use waybill_broker::broker::Broker;
use waybill_consensus::node::Node;
use waybill_ledger::evidence::SourceError;
use waybill_receipts::receipt::{ExportError, Extent};
use waybill_types::plural::count;
use waybill_types::{LedgerId, Offset, TopicId};

pub(crate) const CONTENT: &str = "/ui/receipt/content";
/// The query parameter that leaves out the other records of a batch.
pub(super) const ALONE: (&str, &str) = ("alone", "yes");
const TOPICS_SHOWN: usize = 200;

/// Lists the topics that are deleted or no longer shared. This scans every topic that ever existed, so the list appears
/// only after a click.
pub(super) fn former_topics(visit: &Visit) -> Markup {
    if visit.query.text("former").is_empty() {
        return html! { p { a href="/ui/receipt?former=1" { "Topics that are deleted or no longer shared" } } };
    }
    let row = |EvidenceTopic { name, topic }| {
        let id = topic.id.to_string();
        let cells = [
            html! { a href=(link("/ui/receipt", &[("topic", id.as_str()), ("partition", "0"), ("offset", "0")])) { (text(name)) } },
            text(&topic.owner),
            date(topic.created_ms),
            html! { code { (id) } },
        ];
        (id, cells)
    };
    let rows = visit.viewer.former_topics().take(TOPICS_SHOWN).map(row);
    let body = html! {
        (table(["Topic", "Owner", "Created", "Id"], rows, "There is none in which we have sent or signed for anything."))
        p.quiet { "These are the newest " (TOPICS_SHOWN) " at most. Where a later topic has taken a name, commands take the id in its place." }
    };
    section("Former topics", body)
}

/// Renders the links or the form for a receipt with content, if the viewer may export one from the topic in the query.
pub(super) fn with_content(visit: &Visit) -> Markup {
    let asked = visit.query.text("topic").trim();
    let topic = visit.viewer.evidence_topic(asked).ok().filter(|topic| visit.viewer.may_read_evidence(topic).is_ok());
    match topic {
        None => Markup::default(),
        Some(found) if found.topic.has_files() => html! {
            form.card data-key="file-receipt" action=(files::RECEIPT) {
                input type="hidden" name="topic" value=(asked);
                label { "File" input name="name" autocapitalize="none" required; }
                button { "Download its receipt" }
                button name=(AS_CERTIFICATE.0) value=(AS_CERTIFICATE.1) { "Download its certificate" }
            }
        },
        Some(found) => record_links(visit, found.topic.id),
    }
}

/// Renders the links to the record that the query names: alone, and with the other records of its batch.
fn record_links(visit: &Visit, topic: TopicId) -> Markup {
    let link = |parameters: &[(&str, &str)]| visit.query.link_with(CONTENT, parameters);
    let warning = "Anybody who has the file can read what it shows, and erasure does not affect it.";
    // The page has already said why an offset without a batch has no receipt.
    let (Ok(partition), Ok(offset)) = (visit.query.number("partition"), visit.query.number("offset")) else {
        return Markup::default();
    };
    let (others, obstacle) = match neighbours(&visit.ledgers().consensus, LedgerId::new(topic, partition), offset) {
        Ok(Some(neighbours)) => neighbours,
        Ok(None) => return Markup::default(),
        Err(error) => return html! { p.bad { "The ledger cannot be read: " (text(error)) "." } },
    };
    let with_batch = html! {
        a href=(link(&[])) download { "Download it with all records of its batch" } " or "
        a href=(link(&[AS_CERTIFICATE])) download { "as a certificate with them" }
        ". That discloses up to " (count(others, "other record")) "."
    };
    html! {
        @if let Some(reason) = obstacle {
            p { "This record can only be proved with its whole batch, because " (text(reason)) ". " (with_batch) " " (warning) }
        } @else {
            p {
                a href=(link(&[ALONE])) download { "Download it with this record" } " or "
                a href=(link(&[ALONE, AS_CERTIFICATE])) download { "as a certificate with this record" }
                ", if we have sent or signed for that. " (warning)
            }
            @if others > 0 { p.quiet { (with_batch) } }
        }
    }
}

/// Returns how many other records the batch at an offset was sent with, and why they cannot be left out if that is so.
pub(super) fn neighbours(
    node: &Node,
    ledger: LedgerId,
    offset: Offset,
) -> Result<Option<(u32, Option<String>)>, ExportError> {
    let Some(batch) = node.global().sent_at(ledger, offset).map_err(SourceError::from)? else { return Ok(None) };
    Ok(Some((batch.send.record_count - 1, why_only_whole(node, ledger, offset)?)))
}

/// The receipt of one record, alone or with its batch, as a download.
pub(crate) async fn download(broker: &Broker, viewer: &Viewer, query: &Fields) -> Result<Response, String> {
    let topic = query.text("topic").trim();
    let named = viewer.evidence_topic(topic)?;
    let session =
        viewer.may_read_evidence(&named).inspect_err(|reason| viewer.note_refusal("topic", &named.name, reason))?;
    let partition: u32 = query.number("partition")?;
    let offset: Offset = query.number("offset")?;
    let extent = if query.text(ALONE.0) == ALONE.1 { Extent::Exact } else { Extent::WholeBatches };
    let bytes =
        export_own_record(broker, session, topic, partition, offset, extent).await.map_err(files::unavailable)?;
    let stem = match query.text("title") {
        "" => format!("{}-{partition}-{offset}", named.name),
        title => stem_after(&title.replace(['/', '\\'], "-"), query),
    };
    let mark = Mark { partition: Some(partition), first: offset, last: offset };
    let download = Download { receipt: bytes, stem, mark: Some(mark), schemas: Vec::new() };
    download.with_schemas(broker, session, query).await?.answer(broker, query).await
}
