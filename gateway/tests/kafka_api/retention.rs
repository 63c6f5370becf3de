//! Tests that retention deletes batches for everyone, and that each organisation removes its copies.
//!
//! The test has its own network, so that nothing else is in the stores.

use crate::compaction;
use crate::idempotence::{numbered, producer_id};
use crate::requests::*;
use bytes::Bytes;
use kafka_protocol::messages::DeleteTopicsRequest;
use std::path::Path;
use waybill_admin::telemetry;
use waybill_connector::store::Store;
use waybill_connector::store::disk::{DiskOptions, DiskStore};
use waybill_gateway::dev::{Dev, Options};
use waybill_storage::table::Resources;
use waybill_test_wire::Client;

const BATCHES: usize = 20;
/// So many of them one topic is to keep.
const KEPT: usize = 5;

/// The owner's client and a partner's.
type Clients = [Client; 2];

#[test]
fn what_a_topic_does_not_keep_goes_everywhere() {
    crate::network::keep_log();
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("kafka-api-retention");
    // A remnant of an earlier run, if there is one.
    let _ = std::fs::remove_dir_all(&dir);
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    let dev = runtime.block_on(Dev::start(Options::new(dir.clone()), telemetry::metrics())).expect("it starts");
    let [acme, globex, ..] = &dev.endpoints().organisations[..] else { panic!("four organisations") };
    let mut clients = [acme, globex].map(|endpoint| Client::connect(endpoint.kafka));

    let batch = batch(&["something to keep for a while"]);
    a_node_that_has_just_started_deletes_nothing_beyond_the_end(&mut clients[0]);
    a_partition_keeps_as_many_bytes_as_its_topic_says(&mut clients, &batch);
    a_partition_keeps_nothing_longer_than_its_topic_says(&mut clients, &batch);
    only_what_is_ordered_is_kept(&mut clients);
    a_deleted_topic_keeps_nothing(&mut clients, &batch);
    // Behind each batch are its salt and its commitment.
    let expected = (KEPT * (batch.len() + 64)) as u64 + compaction::of_each_key_the_last_record_is_kept(&mut clients);
    for store in ["acme/outbox", "globex/inbox"] {
        eventually("nothing else is stored", || used_bytes(&dir.join(store)) == Some(expected));
    }
    runtime.block_on(dev.shutdown());
    std::fs::remove_dir_all(&dir).expect("its files are ours");
}

/// The live bytes in a store, measured on a copy of its segments because its node has the store open. `None` if the
/// node has deleted a segment meanwhile.
fn used_bytes(store: &Path) -> Option<u64> {
    let copy = tempfile::tempdir().expect("a directory");
    for file in std::fs::read_dir(store).expect("the store's files").flatten() {
        if file.file_type().is_ok_and(|kind| kind.is_file()) {
            match std::fs::copy(file.path(), copy.path().join(file.file_name())) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => return None,
                copied => copied.expect("a copy"),
            };
        }
    }
    let opened = DiskStore::open("copy", copy.path(), &Resources::new(1 << 20), &DiskOptions::default());
    Some(opened.expect("the store opens").used_bytes())
}

/// Makes a topic whose payloads go at once, and gives it batches, which the partner reads.
fn fill(clients: &mut Clients, batch: &Bytes, name: &str) {
    let [owner, partner] = clients;
    assert_eq!(create(owner, creatable(name).with_configs(vec![config("file.delete.delay.ms", "0")])).error_code, 0);
    wait_until_known(partner, name);
    for offset in 0..BATCHES as i64 {
        assert_eq!(append(owner, name, batch.clone()), offset);
    }
    let whole = fetch_request(name, vec![fetch_partition(0, 0)]).with_min_bytes((BATCHES * batch.len()) as i32);
    let whole = fetched(partner, 11, &whole.with_max_wait_ms(30_000));
    assert_eq!(whole.records.map(|records| records.len()), Some(BATCHES * batch.len()));
}

fn wait_for_first_offset(clients: &mut Clients, name: &str, offset: i64) {
    for client in clients {
        eventually("the log begins later", || listed(client, 7, &list_offsets_request(name, 0, -2)).offset == offset);
    }
}

fn a_node_that_has_just_started_deletes_nothing_beyond_the_end(owner: &mut Client) {
    let name = "retention-beyond";
    assert_eq!(create(owner, creatable(name)).error_code, 0);
    let answer = owner.ask(2, &delete_records_request(name, 0, 1));
    assert_eq!(answer.topics[0].partitions[0].error_code, code::OFFSET_OUT_OF_RANGE);
}

fn a_partition_keeps_as_many_bytes_as_its_topic_says(clients: &mut Clients, batch: &Bytes) {
    let name = "retention-bytes";
    let first = (BATCHES - KEPT) as i64;
    fill(clients, batch, name);
    set_config(&mut clients[0], name, "retention.bytes", &(KEPT * batch.len()).to_string());
    wait_for_first_offset(clients, name, first);
    for client in clients {
        let fetch = |offset| fetch_request(name, vec![fetch_partition(0, offset)]).with_max_wait_ms(30_000);
        assert_eq!(fetched(client, 11, &fetch(first - 1)).error_code, code::OFFSET_OUT_OF_RANGE);
        let kept = fetched(client, 11, &fetch(first).with_min_bytes((KEPT * batch.len()) as i32));
        assert_eq!((kept.error_code, kept.log_start_offset), (0, first));
        let kept = kept.records.expect("batches");
        assert!(kept.len() == KEPT * batch.len() && kept.starts_with(&at_offset(first, batch)));
    }
}

fn a_partition_keeps_nothing_longer_than_its_topic_says(clients: &mut Clients, batch: &Bytes) {
    let name = "retention-time";
    let end = BATCHES as i64;
    fill(clients, batch, name);
    set_config(&mut clients[0], name, "retention.ms", "1");
    wait_for_first_offset(clients, name, end);
    assert_eq!(append(&mut clients[0], name, batch.clone()), end, "offsets go on");
    wait_for_first_offset(clients, name, end + 1);
}

/// No ledger will ever delete the payload of a duplicate or refused batch, so it must be removed at once.
fn only_what_is_ordered_is_kept(clients: &mut Clients) {
    let name = "retention-unordered";
    fill(clients, &batch(&["x"]), name);
    let id = producer_id(&mut clients[0]);
    let mut sent = |sequence| produce(&mut clients[0], name, numbered(id, 0, sequence, 1));
    let end = BATCHES as i64;
    assert_eq!([sent(0).base_offset, sent(0).base_offset], [end, end]);
    assert_eq!(sent(7).error_code, code::OUT_OF_ORDER_SEQUENCE_NUMBER);
    set_config(&mut clients[0], name, "retention.ms", "1");
    wait_for_first_offset(clients, name, end + 1);
}

/// Also of what was sent a moment before, which no ledger had certified.
fn a_deleted_topic_keeps_nothing(clients: &mut Clients, batch: &Bytes) {
    let name = "retention-deleted";
    fill(clients, batch, name);
    assert_eq!(append(&mut clients[0], name, batch.clone()), BATCHES as i64);
    let delete = DeleteTopicsRequest::default().with_timeout_ms(30_000).with_topic_names(vec![topic_name(name)]);
    assert_eq!(clients[0].ask(5, &delete).responses[0].error_code, 0);
}
