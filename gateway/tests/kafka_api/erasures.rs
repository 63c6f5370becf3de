//! Tests that an erasure reaches copies that neither the ledger nor a connector's note refers to.

use crate::http::ask;
use crate::network::network;
use crate::requests::*;
use bytes::Bytes;
use serde_json::{Value, json};
use std::sync::Arc;
use waybill_connector::{Connector, NewPayloads, Proposals, Removal};
use waybill_ledger::partition::BatchEntry;
use waybill_protocol::batch::{produced, without};
use waybill_types::LedgerId;

fn connector() -> &'static Connector {
    network().brokers[0].connector.as_ref().expect("an embedded connector")
}

fn first_batch(topic: &str) -> Arc<BatchEntry> {
    let ledgers = &network().brokers[0].ledgers;
    let id = ledgers.system().topic_named(topic).expect("the topic").id;
    ledgers.consensus.replica(LedgerId::new(id, 0)).expect("a replica").reader.entry_at(0).unwrap().unwrap()
}

/// Stores a rewrite without these records and forgets it, as a node does whose bucket outlives its disk.
fn abandon_rewrite(entry: &Arc<BatchEntry>, sent: &Bytes, removed: &[i32], are_copied: bool) -> Removal {
    let thinned = without(&produced(sent.clone()).unwrap(), |record| removed.contains(&record.offset_delta));
    let (header, records) = thinned.unwrap().expect("fewer records").into_parts();
    let batches = vec![(entry.clone(), vec![Bytes::copy_from_slice(&header), records])];
    // A proposal from far ahead is like one from blocks that a takeover has left out: no search decides it. It is not
    // one of the connector's own, which the erasure would wait for.
    let proposal = Proposals::default().open(entry.ledger, || (1_000_000, 0));
    network().runtime.block_on(async {
        connector().begin_rewrite(proposal, NewPayloads { erased_through: 0, batches, are_copied }).await.unwrap();
        let commitment = connector().pending_rewrite(entry.ledger).unwrap().batches[0].after;
        connector().end_rewrite(entry.ledger, Vec::new()).await.unwrap();
        Removal { sender: entry.sender.clone(), commitment }
    })
}

/// Returns when acme has confirmed the erasure.
fn erase(topic: &str, offset: i64) {
    let port = network().acme.http;
    let order = json!({"topic": topic, "partition": 0, "first": offset, "last": offset, "reason": "asked for"});
    assert_eq!(ask(port, "POST /v1/erasures", &order.to_string()).status, 200);
    eventually("acme confirms the erasure", || {
        let listed = ask(port, &format!("GET /v1/erasures/{topic}?format=json"), "").body;
        let listed: Value = serde_json::from_str(&listed).unwrap_or_default();
        let mut answers = listed[0]["copies"].as_array().into_iter().flatten();
        answers.any(|answer| answer["organisation"] == "acme" && answer["copies"] == "destroyed")
    });
}

#[test]
fn a_forgotten_rewrite_goes_with_its_erased_record_and_stays_if_the_ledger_may_yet_name_it() {
    for (sealing, are_copied) in [("none", false), ("key-on-pull", false), ("none", true), ("key-on-pull", true)] {
        let topic = format!("erasures-forgotten-{sealing}-{are_copied}");
        let mut client = acme_with(creatable(&topic).with_configs(vec![config("waybill.sealing", sealing)]));
        let sent = batch(&["first", "second", "third"]);
        append(&mut client, &topic, sent.clone());
        let entry = first_batch(&topic);
        let rewrites = [&[0][..], &[0, 1]].map(|removed| abandon_rewrite(&entry, &sent, removed, are_copied));
        let stored = || network().runtime.block_on(connector().find(&rewrites)).unwrap().0;
        assert_eq!(stored(), rewrites);

        erase(&topic, 1);
        assert_eq!(stored(), rewrites[1..], "{topic}");
        let left = records_from(&mut client, &topic, 0);
        let has = |value: &str| left.windows(value.len()).any(|bytes| bytes == value.as_bytes());
        assert_eq!(["first", "second", "third"].map(has), [true, false, true]);
    }
}
