//! Tests Debezium in Kafka Connect: a partner reads the snapshot of a PostgreSQL table, and then its changes.

use serde_json::json;
use waybill_compat_tests::client::{Installed, Toolchain};
use waybill_compat_tests::librdkafka::{create_topic, read_all, texts};
use waybill_compat_tests::network::Network;
use waybill_test_servers::postgres::{Postgres, USER};

use super::Tools;
use super::connect::{EXACTLY_ONCE, Worker, add_connector};

const TOPIC: &str = "shop.public.books";

pub fn streams_a_table_to_a_partner(tools: &Tools, network: &Network) {
    let debezium = Installed::new("debezium", "debezium", Toolchain::Java, None).expect("Debezium is installed");
    let acme = network.kafka("acme");
    let globex = network.kafka("globex");
    create_topic(acme, TOPIC, 1, &[]).expect("a new topic");
    let database = Postgres::start_with(|_| vec!["wal_level=logical".into()]);
    database.run("CREATE TABLE books (id int PRIMARY KEY, title text); INSERT INTO books VALUES (1, 'Emma')");

    let files = tempfile::tempdir().expect("a temporary directory");
    let settings = format!("{EXACTLY_ONCE}plugin.path={}\n", debezium.folder().join("target").display());
    let mut worker = Worker::start(tools, files.path(), "worker", acme, "debezium", &settings);
    let connector = json!({
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "plugin.name": "pgoutput",
        "database.hostname": "127.0.0.1",
        "database.port": database.port().to_string(),
        "database.user": USER,
        "database.dbname": "postgres",
        "topic.prefix": "shop",
        "exactly.once.support": "required",
    });
    add_connector(&worker.wait_until_ready(), "shop", &connector);
    read_all(globex, TOPIC, &[0], 1);
    database.run("INSERT INTO books VALUES (2, 'Kim'); UPDATE books SET title = 'Ulysses' WHERE id = 1");
    database.run("DELETE FROM books WHERE id = 2");

    let read = read_all(globex, TOPIC, &[0], 5);
    let expected = [["op=r", "Emma"], ["op=c", "Kim"], ["op=u", "Ulysses"], ["op=d", "id=2"]];
    for (event, words) in texts(&read).iter().zip(expected) {
        assert!(words.iter().all(|word| event.contains(word)), "{words:?} in {event}");
    }
    assert!(matches!(&read[4..], [tombstone] if tombstone.record.value.is_none()), "{read:?}");
}
