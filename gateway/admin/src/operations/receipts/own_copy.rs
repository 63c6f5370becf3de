//! Exports the bytes of a file that the organisation has sent or signed for.
//!
//! Such a file needs no grant. The response has the same framing as a receipt with content.

use super::coverage::Acknowledged;
use super::{BINARY, ExportOutcome, ending, piece};
use crate::content::{TIMEOUT, charge_read, unread, unread_in};
use crate::dispatch::{Call, Encoded, Request};
use crate::reply::{Reply, typed};
use axum::body::Body;
use futures_util::{FutureExt, StreamExt, stream};
use serde::{Deserialize, Serialize};
use std::convert::Infallible;
use std::future::ready;
use tokio::sync::mpsc;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_broker::exchange::disclose::own_file;
use waybill_broker::files::{FileError, OwnContent};
use waybill_ledger::organisation::AclOperation;
use waybill_receipts::receipt::Exported;
use waybill_types::{LedgerId, Offset};

/// Asks for our own copy of a file. Needs `Read`, by the organisation's own ACLs.
#[derive(Debug, Serialize, Deserialize)]
pub struct OwnCopy {
    /// The topic, by the name that the user's clients use or once used.
    pub topic: String,
    /// The file's name.
    pub name: String,
    /// The file's version, or `None` for the newest file of that name that we have.
    pub offset: Option<Offset>,
}

impl Request for OwnCopy {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().json(self)
    }
}

pub(in crate::operations) async fn send_copy(mut call: Call) -> Reply {
    let request: OwnCopy = call.json().await?;
    let broker = call.broker;
    let session = call.session;
    let (sender, mut pieces) = mpsc::channel(1);
    let sending = async move {
        let sent = Box::pin(send(&broker, &session, &request, &sender)).await;
        let done = sent.map(|()| ExportOutcome::Done { exported: Exported::default(), dropped: None });
        _ = sender.send(ending(done)).await;
    };
    // The response's stream polls the reading, so the reading stops when the user disconnects.
    let sending = sending.into_stream().filter_map(|()| ready(None));
    let pieces = stream::select(stream::poll_fn(move |context| pieces.poll_recv(context)), sending);
    typed(BINARY, Body::from_stream(pieces.map(Ok::<Vec<u8>, Infallible>)))
}

async fn send(
    broker: &Broker,
    session: &Session,
    OwnCopy { topic, name, offset }: &OwnCopy,
    pieces: &mpsc::Sender<Vec<u8>>,
) -> Result<(), FileError> {
    let found = session.evidence_topic(topic, AclOperation::Read).map_err(unread)?;
    if !found.topic.has_files() {
        return Err(FileError::NotOfFiles(topic.clone()));
    }
    // The global ledger, which lists a file's pieces, has nothing of a private topic.
    if found.topic.is_at_home() {
        return Err(FileError::Invalid(format!("{topic} is private, so fetch its files without --own-copy")));
    }
    let exchange = &broker.exchange;
    let ledger = LedgerId::new(found.topic.id, 0);
    let lacking = || {
        let org = &broker.ledgers.org;
        FileError::Invalid(format!("{org} has neither sent nor signed for all of it, or it is deleted or erased"))
    };
    let file = Box::pin(own_file(exchange, ledger, Some(name.as_str()), *offset, false, TIMEOUT)).await;
    let (entry, manifest) = file.map_err(|refusal| unread_in(broker, ledger, refusal))?.ok_or_else(lacking)?;
    let node = &broker.ledgers.consensus;
    // A file that was sent a moment ago reaches the global ledger only once its block is certified.
    Acknowledged::now(node, [ledger], &(entry.base_offset..=entry.base_offset)).await_certificates().await;
    let batch = node.global().sent_at(ledger, entry.base_offset)?.ok_or_else(lacking)?;
    let mut content = Box::pin(OwnContent::open(exchange, ledger, &batch, &manifest)).await?.ok_or_else(lacking)?;

    // Write the audit line before any content leaves, since the user could break off the export after reading it.
    session.begin(Change::export("file", "own-copy", &found.name).with("offset", batch.base_offset)).end_with(None);
    while !content.is_complete() {
        // Authorise again, so that a change of the ACLs also stops an export in progress.
        session.evidence_topic(topic, AclOperation::Read).map_err(unread)?;
        for bytes in Box::pin(content.next()).await?.ok_or_else(lacking)? {
            charge_read(broker, session, ledger.topic, bytes.len()).await;
            // An empty piece would end the response.
            if !bytes.is_empty() {
                _ = pieces.send(piece(&bytes)).await;
            }
        }
    }
    Ok(())
}
