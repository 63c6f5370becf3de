//! This module looks for a text in the contents of one file. A large file takes several steps.
//!
//! Our own copy is read where we have one. Otherwise the file is read as a user would get it, which may pull it.

use super::Omission;
use super::scan::Scan;
use crate::files::{File, FileError, OwnContent};
use bytes::Bytes;
use futures_util::TryStreamExt;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use waybill_ledger::manifest::Manifest;
use waybill_ledger::partition::BatchEntry;
use waybill_protocol::batch::Canonical;
use waybill_reading::{Answer, FileSearch, TextMatcher};
use waybill_tasks::blocking;
use waybill_types::Offset;

/// How many bytes are asked for at a time, of a file that we have no copy of.
const READ_BYTES: u64 = 4 << 20;

/// Where a step has ended within a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InFile {
    /// The offset of the file's manifest.
    pub offset: Offset,
    /// The byte at which the next step goes on.
    pub position: u64,
    /// Whether some of the bytes before it were not understood.
    pub is_in_doubt: bool,
}

/// How far a step has got with a file.
pub(super) enum Searched {
    Whole(Answer),
    Until(InFile),
}

/// The two ways to a file's bytes.
struct Source<'a> {
    own: Option<OwnContent<'a>>,
    /// The file as users get it. It is opened when our own copy first lacks something.
    served: Option<File>,
}

impl Scan<'_> {
    /// Searches the file whose manifest is `payload`, from where the last step has ended in it.
    pub(super) async fn search_file(
        &mut self,
        entry: &BatchEntry,
        payload: &Canonical,
        text: TextMatcher,
    ) -> Result<Searched, Omission> {
        let start = self.progress.in_file.take().filter(|it| it.offset == entry.base_offset).unwrap_or_default();
        let (name, json) = payload.as_single().ok_or(Omission::Unreadable)?;
        let manifest = Manifest::parse(&name, &json).map_err(|_| Omission::Unreadable)?;
        let exchange = &*self.broker.exchange;
        let sent = exchange.ledgers.consensus.global().sent_at(entry.ledger, entry.base_offset);
        let own = match sent.map_err(|error| omission(entry, &error.into()))? {
            Some(batch) => OwnContent::open(exchange, entry.ledger, &batch, &manifest).await,
            None => Ok(None),
        };
        let mut source = Source { own: own.map_err(|error| omission(entry, &error))?, served: None };
        let mut search = match start.position {
            0 => FileSearch::new(text),
            _ => FileSearch::resume(text, &self.read_at(&mut source, entry, 0).await?),
        };
        let so_far = if start.is_in_doubt { Answer::NotUnderstood } else { Answer::No };
        let mut position = start.position;
        while position < manifest.size && search.answer() != Answer::Yes {
            let is_over = self.progress.bytes >= self.bytes_end || Instant::now() >= self.deadline;
            if is_over && search.settled_bytes() > 0 {
                let is_in_doubt = search.answer().max(so_far) != Answer::No;
                let position = start.position + search.settled_bytes();
                return Ok(Searched::Until(InFile { offset: entry.base_offset, position, is_in_doubt }));
            }
            let bytes = self.read_at(&mut source, entry, position).await?;
            position += bytes.len() as u64;
            self.progress.bytes = self.progress.bytes.saturating_add(bytes.len() as u64);
            search = blocking(move || {
                search.feed(&bytes);
                search
            })
            .await;
        }
        Ok(Searched::Whole(blocking(move || search.finish()).await.max(so_far)))
    }

    /// Returns some bytes from `position` on, and at least one.
    async fn read_at(&self, source: &mut Source<'_>, entry: &BatchEntry, position: u64) -> Result<Bytes, Omission> {
        let failed = |error: FileError| omission(entry, &error);
        if let Some(own) = &source.own
            && let Some(bytes) = own.read_at(position).await.map_err(failed)?
        {
            return Ok(bytes);
        }
        if entry.dropped.is_some() {
            return Err(Omission::Deleted);
        }
        if entry.sender != self.broker.ledgers.org && !self.may_pull(entry) {
            return Err(Omission::NotPulled);
        }
        if self.progress.absent.contains(entry.sender.as_str()) {
            return Err(Omission::Unavailable);
        }
        let file = match &mut source.served {
            Some(file) => file,
            none => {
                // The search has authorised its user, and charges the quota itself.
                let topic = self.broker.files.look_at(None, self.topic_name).await.map_err(failed)?;
                if topic.ledger() != entry.ledger {
                    return Err(Omission::Deleted);
                }
                none.insert(topic.version(entry.base_offset).await.map_err(failed)?)
            }
        };
        let pieces: Vec<_> =
            file.read(position..position.saturating_add(READ_BYTES)).try_collect().await.map_err(failed)?;
        Some(Bytes::from(pieces.concat())).filter(|bytes| !bytes.is_empty()).ok_or(Omission::Unreadable)
    }
}

fn omission(entry: &BatchEntry, error: &FileError) -> Omission {
    tracing::debug!(ledger = %entry.ledger, offset = entry.base_offset, %error, "a file's contents cannot be searched");
    match error {
        FileError::Unavailable(_) => Omission::Unavailable,
        FileError::Denied(_) | FileError::NoTopic(_) => Omission::Withheld,
        _ => Omission::Unreadable,
    }
}
