//! An organisation changes who may read a topic, or its settings, and the node that was told is killed at once. Some partitions
//! cannot have heard of it by then. They do.

use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::Producer;
use waybill_compat_tests::librdkafka::{self, Record, alter_topic, create_partitions_on, produce, read_all};
use waybill_compat_tests::organisations::{Organisations, Process, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire;

const NODES: [(&str, &str); 6] = [
    ("acme", "acme"),
    ("globex", "globex"),
    ("notary", "notary"),
    ("observer", "observer"),
    ("acme-2", "acme"),
    ("initech", "initech"),
];
const PARTITIONS: i32 = 20;
/// Without the observer and initech, the first still have a quorum, as the system ledger does, and the second have none.
const REPLICAS: [&[i32]; 2] = [&[1, 2, 3, 4], &[1, 2, 4, 6]];

#[test]
fn a_changed_policy_reaches_every_partition_whichever_node_is_killed() {
    let organisations = Organisations::with_nodes(&NODES);
    let mut nodes = organisations.start();
    let (acme, globex) = (organisations.kafka("acme"), organisations.kafka("globex"));
    let partitions: Vec<i32> = (0..PARTITIONS).collect();
    let placed: Vec<&[i32]> = REPLICAS.into_iter().cycle().take(partitions.len()).collect();
    let records = |size| partitions.iter().map(move |&partition| record(partition, size));
    create_partitions_on(&acme, "invoices", &placed, &[]).expect("a new topic");
    // What has such a name is shared with nobody by itself.
    create_partitions_on(&globex, "_prices", &placed, &[]).expect("a new topic");
    produce(&globex, "_prices", &[], &records(10).collect::<Vec<_>>());
    let [via_acme, via_globex] = ["acme", "globex"].map(|name| organisations.http(name));
    organisations.waybill(&["access", "offer", "_prices", "--description", "of books", "--node", &via_globex]);
    organisations.waybill(&["access", "ask", "globex._prices", "--purpose", "to buy some", "--node", &via_acme]);
    assert!(wire::fetch_batches(&acme, "globex._prices", 0, 0).is_err(), "acme may not read yet");

    // Half of the partitions hear of nothing while these are away.
    ["observer", "initech"].into_iter().for_each(|name| take(&mut nodes, name).kill());
    let approve = ["access", "approve", "acme", "_prices", "--node", &via_globex];
    eventually("globex hears of the request, and approves", LIMIT, || {
        organisations.try_waybill(&approve).status.success().then_some(())
    });
    alter_topic(&organisations.kafka("acme-2"), "invoices", &[("max.message.bytes", "1000")]);
    ["globex", "acme-2"].into_iter().for_each(|name| take(&mut nodes, name).kill());

    // Globex's only node comes back. Acme has another.
    let back = ["observer", "globex"].map(|name| organisations.spawn(name));
    back.iter().for_each(Process::wait_until_open);
    nodes.extend(back);
    eventually("every partition of acme's topic refuses what is too large now", LIMIT, || {
        let producer = librdkafka::producer(&acme, &[]);
        records(2000).enumerate().for_each(|(number, record)| librdkafka::send(&producer, "invoices", number, &record));
        producer.flush(LIMIT).expect("an answer for every record");
        let too_large = KafkaError::MessageProduction(RDKafkaErrorCode::MessageSizeTooLarge);
        let failures = producer.context().failures();
        (failures.iter().filter(|(_, error)| *error == too_large).count() == partitions.len()).then_some(())
    });
    assert_eq!(read_all(&acme, "globex._prices", &partitions, partitions.len()).len(), partitions.len());
    nodes.into_iter().for_each(Process::terminate);
}

fn record(partition: i32, size: usize) -> Record {
    Record { partition, value: Some(vec![b'x'; size]), ..Record::default() }
}
