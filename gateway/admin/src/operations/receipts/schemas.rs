//! Exports the schemas that some records name, as a receipt of their topic's schema topic. A certificate carries it.

use super::coverage::Acknowledged;
use crate::content::{TIMEOUT, charge_read, unexported, unread, unread_in};
use crate::dispatch::{Call, Question};
use crate::reply::Refused;
use crate::wire::Hex;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;
use waybill_broker::access::Session;
use waybill_broker::broker::Broker;
use waybill_broker::exchange::disclose::openings;
use waybill_broker::files::FileError;
use waybill_broker::schemas::{Catalogue, Named, SCHEMAS_MAX, parse_record};
use waybill_ledger::global::GlobalLedger;
use waybill_ledger::organisation::AclOperation;
use waybill_ledger::state_machine::{registry_in, schema_topic_name};
use waybill_protocol::batch::{RecordPart, SchemaId, read_for_page, read_for_receipt};
use waybill_receipts::receipt::{Extent, Selection, export_content_in_memory};
use waybill_tasks::blocking;
use waybill_types::content::{Opening, Record};
use waybill_types::{LedgerId, Offset, OrgId};

/// The most schemas that one certificate carries, with their references.
pub const CARRIED_SCHEMAS_MAX: usize = 200;
/// The most bytes that their receipts have together.
pub const CARRIED_BYTES_MAX: usize = 6 << 20;
/// How many schemas are read together. Most records name one of a topic's first few.
const SCHEMAS_AT_ONCE: usize = 16;

/// Asks for the receipt of some schemas of a topic, and of those that they refer to. Needs `Read` on that topic.
#[derive(Debug, Serialize, Deserialize)]
pub struct OfSchemas {
    /// The topic whose records name the schemas.
    pub topic: String,
    /// The schemas that keys name, each by its number or its GUID.
    pub keys: Vec<String>,
    /// The schemas that values name.
    pub values: Vec<String>,
}

impl Question for OfSchemas {
    /// The receipt, as [`export_schemas`] returns it.
    type Answer = Option<Hex<Bytes>>;
}

impl OfSchemas {
    /// Builds the request for these schemas.
    pub fn new(topic: &str, named: &BTreeSet<Named>) -> Self {
        let of = |part| named.iter().filter(|(of, _)| *of == part).map(|(_, id)| id.to_string()).collect();
        OfSchemas { topic: topic.to_owned(), keys: of(RecordPart::Key), values: of(RecordPart::Value) }
    }
}

pub(in crate::operations) async fn answer(call: Call, request: OfSchemas) -> Result<Option<Hex<Bytes>>, Refused> {
    let mut named = BTreeSet::new();
    for (part, ids) in [(RecordPart::Key, &request.keys), (RecordPart::Value, &request.values)] {
        for id in ids {
            let parsed = id.parse().map(SchemaId::Number).or_else(|_| id.parse().map(SchemaId::Guid));
            named.insert((part, parsed.map_err(|_| Refused::bad_request("a schema's id is a number or a GUID"))?));
        }
    }
    Ok(Box::pin(export_schemas(&call.broker, &call.session, &request.topic, &named)).await?.map(Hex))
}

/// Exports the receipt of these schemas of a topic and of their references, as far as the organisation has them or may
/// pull them. Returns `None` if that is none of them, or more than a certificate carries.
pub async fn export_schemas(
    broker: &Broker,
    session: &Session,
    topic: &str,
    named: &BTreeSet<Named>,
) -> Result<Option<Bytes>, FileError> {
    let described = session.evidence_topic(topic, AclOperation::Read).map_err(unread)?;
    let node = &broker.ledgers.consensus;
    let global = node.global().clone();
    let Some(known) = global.topic_of(&described.topic.owner, &schema_topic_name(described.topic.id)) else {
        return Ok(None);
    };
    let Some(registry) = registry_in(&known.topic.created_with.settings) else { return Ok(None) };
    let ledger = LedgerId::new(known.topic.id, 0);
    // A schema is sequenced before the record that names it, but its block may be certified later.
    Acknowledged::now(node, [ledger], &(0..=Offset::MAX)).await_certificates().await;
    let walked = global.clone();
    let offsets = blocking(move || offsets_of_schemas(&walked, ledger, &registry)).await?;

    // A schema's references come before it, so the search can end with the last schema that is named.
    let mut catalogue = Catalogue::default();
    let mut left = &offsets[..];
    while !left.is_empty() && !named.iter().all(|named| catalogue.has(named)) {
        for (offset, opening) in open_some(broker, ledger, &mut left).await? {
            if let Ok([Record { key: Some(key), value: Some(json), .. }]) = read_for_page(&opening.batch).as_deref()
                && let Some((part, schema)) = parse_record(key, json)
            {
                catalogue.add(offset, part, &schema);
            }
        }
    }

    let needed = Vec::from_iter(catalogue.needed_for(named));
    let mut opened = BTreeMap::new();
    let mut bytes = 0;
    let mut left = &needed[..];
    while !left.is_empty() && bytes <= CARRIED_BYTES_MAX {
        opened.extend(open_some(broker, ledger, &mut left).await?);
        bytes = opened.values().map(|opening| opening.batch.len()).sum();
    }
    if opened.is_empty() || opened.len() > CARRIED_SCHEMAS_MAX || bytes > CARRIED_BYTES_MAX {
        return Ok(None);
    }
    charge_read(broker, session, described.topic.id, bytes).await;
    let selection = Selection {
        topic: ledger.topic.to_string(),
        partition: Some(0),
        offsets: 0..=Offset::MAX,
        // Who has received a schema proves nothing about a record, and would name the topic's other readers.
        receiver: registry_in(&known.topic.created_with.settings),
        only: Some(opened.keys().map(|offset| (0, *offset..=*offset)).collect()),
    };
    let exporting =
        move || export_content_in_memory(&global, ledger.topic, &selection, Extent::Exact, read_for_receipt, &opened);
    Ok(Some(blocking(exporting).await.map_err(unexported)?.0.into()))
}

/// Lists the batches that readers take for schemas: those with one record, from the registry's organisation.
fn offsets_of_schemas(global: &GlobalLedger, ledger: LedgerId, registry: &OrgId) -> Result<Vec<Offset>, FileError> {
    let mut offsets = Vec::new();
    let mut walk = global.walk(ledger, 0);
    for _ in 0..SCHEMAS_MAX {
        let Some(batch) = walk.next_batch()? else { break };
        offsets.extend((batch.sender == *registry && batch.send.record_count == 1).then_some(batch.base_offset));
    }
    Ok(offsets)
}

/// Takes some offsets from the front of `offsets`, at least one, and returns those of their batches that can be shown.
async fn open_some(
    broker: &Broker,
    ledger: LedgerId,
    offsets: &mut &[Offset],
) -> Result<Vec<(Offset, Opening)>, FileError> {
    let page = &offsets[..offsets.len().min(SCHEMAS_AT_ONCE)];
    let opened = Box::pin(openings(&broker.exchange, ledger, page, Instant::now() + TIMEOUT)).await;
    let opened = opened.map_err(|refusal| unread_in(broker, ledger, refusal))?;
    *offsets = &offsets[opened.len()..];
    Ok(page.iter().zip(opened).filter_map(|(offset, opening)| Some((*offset, opening?))).collect())
}
