//! The route `/v1/statement?partner=ORG&month=2027-01` exports a monthly statement.
//!
//! A statement has several files, so the response is a series of pieces. Each piece is a file's name and that file's
//! next bytes, both prefixed with their length as a `u32`.

use crate::content::{TIMEOUT, unread, unread_in};
use crate::dispatch::query::pairs;
use crate::dispatch::{Call, Encoded, Request};
use crate::reply::{Refused, Reply, typed};
use axum::body::Body;
use axum::http::StatusCode;
use bytes::Bytes;
use futures_util::{TryStreamExt, stream};
use std::collections::BTreeMap;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio::time::Instant;
use waybill_broker::access::Session;
use waybill_broker::broker::Broker;
use waybill_broker::exchange::disclose::own_openings;
use waybill_ledger::evidence::SourceError;
use waybill_ledger::genesis::Agreement;
use waybill_ledger::global::GlobalLedger;
use waybill_ledger::manifest::Manifest;
use waybill_ledger::organisation::AclOperation;
use waybill_ledger::state_machine::Topic;
use waybill_node::ledgers::Ledgers;
use waybill_protocol::batch::read_for_page;
use waybill_receipts::statement;
use waybill_receipts::statement::{Files, GENESIS_FILE, Local, Month, Query};
use waybill_tasks::{block_on, spawn_blocking};
use waybill_types::content::Record;
use waybill_types::{LedgerId, Offset, OrgId};

/// Limits concurrent statements, since each one occupies a thread and holds a receipt in memory.
static RUNNING: Semaphore = Semaphore::const_new(4);

const MANIFESTS_AT_ONCE: usize = 256;

/// Exports the statement of what we and one partner have exchanged in a month.
#[derive(Clone, Debug)]
pub struct ExportStatement {
    /// The other organisation.
    pub partner: OrgId,
    /// The month in which the batches were sent.
    pub month: Month,
}

impl Request for ExportStatement {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().query("partner", &self.partner).query("month", &self.month)
    }
}

pub(super) async fn send(call: Call) -> Reply {
    let query = query(call.ledgers(), call.query())?;
    let turn = StatementTurn::take()?;
    let broker = call.broker.clone();
    let session = call.session.clone();
    let (sender, mut pieces) = mpsc::channel(1);
    spawn_blocking("http-request", move || {
        let mut send = |name: &str, bytes: Vec<u8>| -> Result<(), SourceError> {
            let length = |part: &[u8]| (part.len() as u32).to_be_bytes();
            let piece = [&length(name.as_bytes()), name.as_bytes(), &length(&bytes), &bytes].concat();
            block_on(sender.send(Ok(Bytes::from(piece)))).map_err(|_| "the client disconnected".into())
        };
        if let Err(error) = turn.write(&broker, &session, &query, &mut send) {
            let _ = block_on(sender.send(Err(error)));
        }
    });
    let pieces = stream::poll_fn(move |context| pieces.poll_recv(context));
    let pieces = pieces.inspect_err(|error| tracing::warn!(%error, "aborted a statement"));
    typed("application/octet-stream", Body::from_stream(pieces))
}

/// The permission to write one statement now.
pub struct StatementTurn {
    _permit: SemaphorePermit<'static>,
}

impl StatementTurn {
    /// Takes a turn, unless the node is busy with other statements.
    pub fn take() -> Result<Self, Refused> {
        let busy = |_| Refused(StatusCode::SERVICE_UNAVAILABLE, "the node is busy with other statements".into());
        Ok(StatementTurn { _permit: RUNNING.try_acquire().map_err(busy)? })
    }

    /// Writes a statement's files. It blocks, and the caller must have checked that the user may see what the query
    /// covers.
    pub fn write(self, broker: &Broker, session: &Session, query: &Query, files: Files<'_>) -> Result<(), SourceError> {
        let node = &broker.ledgers.consensus;
        let local_of = |ledger| Local {
            replica: node.replica(ledger).map(|replica| replica.reader.clone()),
            is_behind: node.lacks_stranded_blocks(ledger),
        };
        let manifests = |topic: &Topic, offsets: &[Offset]| block_on(own_manifests(broker, session, topic, offsets));
        files(GENESIS_FILE, genesis_file(node.global(), &broker.signed_genesis)?.into())?;
        statement::write(node.global(), query, &local_of, &manifests, files)
    }
}

/// Reads the manifests at these offsets from our own copies. A file's name is content, so the HTTP port shows none, and
/// a user needs `Read`.
async fn own_manifests(
    broker: &Broker,
    session: &Session,
    topic: &Topic,
    mut offsets: &[Offset],
) -> Result<BTreeMap<Offset, Manifest>, String> {
    // Ask first without counting a denial, since the user has asked for a statement, and not for this topic.
    if session.is_operator() || !session.may_on_known(topic, AclOperation::Read) {
        return Err("names need a login that may read the topic".into());
    }
    session.evidence_topic(&topic.id.to_string(), AclOperation::Read).map_err(|failure| unread(failure).to_string())?;
    let ledger = LedgerId::new(topic.id, 0);
    let mut manifests = BTreeMap::new();
    while !offsets.is_empty() {
        let page = &offsets[..offsets.len().min(MANIFESTS_AT_ONCE)];
        let openings = Box::pin(own_openings(&broker.exchange, ledger, page, Instant::now() + TIMEOUT)).await;
        let openings = openings.map_err(|refusal| unread_in(broker, ledger, refusal).to_string())?;
        offsets = &offsets[openings.len()..];
        // A manifest that its sender has made invalid has no name, and the summary counts it with the missing ones.
        for (offset, opening) in page.iter().zip(openings) {
            if let Some(opening) = opening
                && let Ok([Record { key: Some(name), value: Some(json), .. }]) =
                    read_for_page(&opening.batch).as_deref()
                && let Ok(manifest) = Manifest::parse(name, json)
            {
                manifests.insert(*offset, manifest);
            }
        }
    }
    Ok(manifests)
}

/// Returns the genesis file that goes with the statement. It names no hidden member.
fn genesis_file(global: &GlobalLedger, signed: &Agreement) -> Result<String, SourceError> {
    // A hub has thousands of changes, and need not read them only to leave all out.
    let changes = if signed.genesis.rules.keys_need_roots() { Vec::new() } else { global.network_changes()? };
    Ok(signed.for_receipts(&changes)?.to_json())
}

fn query(ledgers: &Ledgers, query: &str) -> Result<Query, Refused> {
    let mut partner = None;
    let mut month = None;
    for (name, value) in pairs(query) {
        match name {
            "partner" => partner = Some(value),
            "month" => {
                month = Some(value.parse::<Month>().map_err(|what| Refused::bad_request(format!("month: {what}")))?)
            }
            _ => return Err(Refused::bad_request(format!("{name}: unknown parameter; use partner and month"))),
        }
    }
    let (partner, month) = partner.zip(month).ok_or_else(|| Refused::bad_request("partner and month are needed"))?;
    if partner == ledgers.org.as_str() {
        return Err(Refused::bad_request(format!("this is a node of {partner}: name the other organisation")));
    }
    let known = ledgers.system().roster().organisations_ever().find(|org| org.as_str() == partner).cloned();
    let partner = known.ok_or_else(|| Refused::bad_request(format!("{partner} has never been in the network")))?;
    Ok(Query {
        org: ledgers.org.clone(),
        partner,
        month,
        now_ms: ledgers.now_ms(),
        restriction: None,
        has_plain_table: false,
    })
}
