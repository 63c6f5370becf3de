//! Writes a branch to files that can be read without a node.
//!
//! ```text
//! blocks             its blocks and certificates, as the ledger encodes them
//! proof.receipt      the receipts of all its batches, without content
//! FIRST-LAST.jsonl   the records of some batches, one on each line
//! FIRST-LAST.receipt their receipts, with content
//! ```
//! A private topic has no receipts.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use waybill_ledger::pages::Pages;

use bytes::Bytes;
use serde_json::{Value, json};
use waybill_connector::Connector;
use waybill_consensus::node::{Node, Stretch};
use waybill_ledger::partition::{BatchEntry, ReadError, Reader};
use waybill_protocol::batch::read_for_receipt;
use waybill_receipts::receipt::{ExportError, Extent, Selection, export_bundle, export_content_in_memory};
use waybill_storage::files::{self, Readers};
use waybill_tasks::blocking;
use waybill_types::content::Opening;
use waybill_types::{Codec, Header, LedgerId, Offset, OrgId, codec_struct, hex};

use super::{Branch, Failure};

/// An erasure deletes whole files, so each has few batches.
const BATCHES_PER_FILE: usize = 64;
const FILE_BYTES: u64 = 16 << 20;
pub(super) const EXTENSIONS: [&str; 2] = ["jsonl", "receipt"];

/// A pair of exported files, `.jsonl` and `.receipt`, with one sender's records in a range of offsets.
#[derive(Clone, Debug)]
pub(super) struct Content {
    pub ledger: LedgerId,
    pub sender: OrgId,
    pub first: Offset,
    pub last: Offset,
    /// The branch's directory.
    pub dir: String,
}
codec_struct!(Content { ledger, sender, first, last, dir });

impl Content {
    pub fn file(&self, extension: &str) -> String {
        format!("{}/{}-{}.{extension}", self.dir, self.first, self.last)
    }

    /// Whether the branch began with this ledger's first block. Its owner has then published the same ledger again.
    pub fn is_of(&self, reader: &Reader) -> Result<bool, ReadError> {
        Ok(reader.header(1)?.is_some_and(|first| self.dir.ends_with(&format!("-{}", short_hash(&first)))))
    }
}

/// Names the first block of a branch.
fn short_hash(header: &Header) -> String {
    hex::encode(&header.hash().0[..4])
}

/// Writes a branch to a new directory below `parent`. Without a connector, the directory gets no records.
pub(super) async fn write(
    node: &Node,
    connector: Option<&Connector>,
    branch: &Branch,
    parent: &Path,
) -> Result<Vec<Content>, Failure> {
    let reader = &branch.reader;
    let ledger = branch.reader.ledger();
    let (Some(config), true) = (reader.config(), branch.certified < reader.executed_height()) else {
        return Ok(Vec::new());
    };
    let head = reader
        .header(reader.executed_height().min(branch.shared + 1))?
        .map(|header| short_hash(&header))
        .unwrap_or_default();
    let dir = format!("{}.{:.150}-{}-{head}", config.owner, config.topic, ledger.partition);
    let ours = node.clone();
    let copy = branch.clone();
    let path = parent.join(&dir);
    blocking(move || write_evidence(&ours, &copy, &path)).await?;

    let mut written = Vec::new();
    let mut pages = reader.pages(branch.offsets.start..).page_size(BATCHES_PER_FILE);
    while let (Some(connector), Some(mut entries)) = (connector, entries_of_next_file(&mut pages)?) {
        let content = Content {
            ledger,
            sender: entries[0].sender.clone(),
            first: entries[0].base_offset,
            last: pages.position() - 1,
            dir: dir.clone(),
        };
        entries.retain(|entry| reader.is_live(entry) && !reader.erasures().await_rewrite(entry));
        let mut openings = BTreeMap::new();
        let payloads: Vec<_> = entries.iter().map(|entry| (entry.clone(), entry.send.commitment)).collect();
        for batch in connector.export(&payloads).await?.into_iter().flatten() {
            let first = batch.first;
            openings.extend(batch.opening().await.map(|opening| (first, opening)));
        }
        if !openings.is_empty() {
            written.push(content.clone());
            let node = node.clone();
            let parent = parent.to_owned();
            blocking(move || write_content(&node, &entries, openings, &content, &parent)).await?;
        }
    }
    Ok(written)
}

/// Returns the next few entries of a branch, if it has more. They all have the same sender, because a sender can erase
/// only its own records.
fn entries_of_next_file(pages: &mut Pages<'_>) -> Result<Option<Vec<Arc<BatchEntry>>>, Failure> {
    let mut entries = pages.next_page()?;
    entries.truncate(entries.iter().take_while(|entry| entry.sender == entries[0].sender).count());
    let mut bytes = 0;
    entries.retain(|entry| {
        let fits = bytes < FILE_BYTES;
        bytes += u64::from(entry.send.size_bytes);
        fits
    });
    let Some(last) = entries.last() else { return Ok(None) };
    pages.resume_at(last.last_offset() + 1);
    Ok(Some(entries))
}

fn write_evidence(node: &Node, branch: &Branch, dir: &Path) -> Result<(), Failure> {
    fs::create_dir_all(dir)?;
    let reader = &branch.reader;
    let mut file = File::create(dir.join("blocks"))?;
    let mut height = branch.certified.max(Stretch::cut(node.global(), reader)?.map_or(0, |(height, _)| height));
    while let Some(newest) = reader.latest_certificate().filter(|newest| newest.checkpoint.height > height) {
        let (last, stretch) = Stretch::blocks(reader, height, newest.checkpoint.height)?;
        file.write_all(&stretch.to_bytes())?;
        height = last;
    }
    file.sync_all()?;
    let first = reader.header(branch.certified)?.map_or(reader.log_start_offset(), |header| header.next_offset);
    let offsets = first..=branch.offsets.end - 1;
    if let Some(selection) = selection(node, reader.ledger(), offsets) {
        let mut file = File::create(dir.join("proof.receipt"))?;
        unless_unprovable(export_bundle(node.global(), &selection, |bytes| Ok(file.write_all(&bytes)?)))?;
        file.sync_all()?;
    }
    Ok(())
}

fn write_content(
    node: &Node,
    entries: &[Arc<BatchEntry>],
    openings: BTreeMap<Offset, Opening>,
    content: &Content,
    parent: &Path,
) -> Result<(), Failure> {
    let mut lines = Vec::new();
    for (entry, opening) in entries.iter().filter_map(|entry| Some((entry, openings.get(&entry.base_offset)?))) {
        let line =
            |offset| json!({ "offset": offset, "sender": entry.sender.as_str(), "committed": entry.is_committed() });
        match read_for_receipt(&opening.batch) {
            Ok(records) => {
                for record in records {
                    let mut line = line(entry.base_offset + record.offset);
                    line["timestamp_ms"] = record.timestamp_ms.into();
                    line["key"] = text(record.key.as_ref());
                    line["value"] = text(record.value.as_ref());
                    line["headers"] = record
                        .headers
                        .iter()
                        .map(|(name, value)| json!([text(Some(name)), text(value.as_ref())]))
                        .collect();
                    writeln!(lines, "{line}")?;
                }
            }
            Err(_) => {
                let mut line = line(entry.base_offset);
                line["malformed_batch"] = text(Some(&opening.batch));
                writeln!(lines, "{line}")?;
            }
        }
    }
    let [records, receipt] = EXTENSIONS.map(|extension| parent.join(content.file(extension)));
    files::replace(&records, &lines, Readers::Owner)?;
    if let Some(selection) = selection(node, content.ledger, content.first..=content.last) {
        let exported = export_content_in_memory(
            node.global(),
            content.ledger.topic,
            &selection,
            Extent::WholeBatches,
            read_for_receipt,
            &openings,
        );
        if let Some((bytes, _)) = unless_unprovable(exported)? {
            files::replace(&receipt, &bytes, Readers::Owner)?;
        }
    }
    Ok(())
}

/// A string if the bytes are UTF-8, and otherwise an object with `hex`.
fn text(bytes: Option<&Bytes>) -> Value {
    bytes.map_or(Value::Null, |bytes| {
        str::from_utf8(bytes).map_or_else(|_| json!({ "hex": hex::encode(bytes) }), Value::from)
    })
}

fn selection(node: &Node, ledger: LedgerId, offsets: RangeInclusive<Offset>) -> Option<Selection> {
    let is_shared = node.global().system().topic(ledger.topic).is_some_and(|topic| !topic.is_at_home());
    let selection = Selection {
        topic: hex::encode(&ledger.topic.0),
        partition: Some(ledger.partition),
        offsets,
        receiver: None,
        only: None,
    };
    (is_shared && !selection.offsets.is_empty()).then_some(selection)
}

/// Only a failing disk is an error. A branch may well have nothing that a receipt can show.
fn unless_unprovable<T>(exported: Result<T, ExportError>) -> Result<Option<T>, Failure> {
    match exported {
        Err(error @ ExportError::Source(_)) => Err(error.into()),
        exported => Ok(exported.inspect_err(|error| tracing::warn!(%error, "a part of a branch has no receipt")).ok()),
    }
}
