//! Debezium in Kafka Connect: a partner reads the snapshot of a PostgreSQL table, and then its changes.

use std::env;
use std::fs;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::process::Command;

use serde_json::json;
use tempfile::TempDir;
use waybill_compat_tests::client::{Installed, Toolchain};
use waybill_compat_tests::command::{self, Finished};
use waybill_compat_tests::librdkafka::{create_topic, read_all, texts};
use waybill_compat_tests::network::Network;
use waybill_compat_tests::wait::LIMIT;

use super::connect::{EXACTLY_ONCE, Worker, add_connector};
use super::{Tools, free_port};

const TOPIC: &str = "shop.public.books";
/// PostgreSQL refuses to run as root.
const NOBODY: u32 = 65534;

pub fn streams_a_table_to_a_partner(tools: &Tools, network: &Network<'_>) {
    let debezium = Installed::new("debezium", "debezium", Toolchain::Java, None).expect("Debezium is installed");
    let (acme, globex) = (network.kafka("acme"), network.kafka("globex"));
    create_topic(acme, TOPIC, 1, &[]).expect("a new topic");
    let database = Postgres::start();
    database.execute("CREATE TABLE books (id int PRIMARY KEY, title text); INSERT INTO books VALUES (1, 'Emma')");

    let files = tempfile::tempdir().expect("a temporary directory");
    let settings = format!("{EXACTLY_ONCE}plugin.path={}\n", debezium.folder().join("target").display());
    let mut worker = Worker::start(tools, files.path(), "worker", acme, "debezium", &settings);
    let connector = json!({
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "plugin.name": "pgoutput",
        "database.hostname": "127.0.0.1",
        "database.port": database.port,
        "database.user": "shop",
        "database.dbname": "postgres",
        "topic.prefix": "shop",
        "exactly.once.support": "required",
    });
    add_connector(&worker.wait_until_ready(), "shop", &connector);
    read_all(globex, TOPIC, &[0], 1);
    database.execute("INSERT INTO books VALUES (2, 'Kim'); UPDATE books SET title = 'Ulysses' WHERE id = 1");
    database.execute("DELETE FROM books WHERE id = 2");

    let read = read_all(globex, TOPIC, &[0], 5);
    let expected = [["op=r", "Emma"], ["op=c", "Kim"], ["op=u", "Ulysses"], ["op=d", "id=2"]];
    for (event, words) in texts(&read).iter().zip(expected) {
        assert!(words.iter().all(|word| event.contains(word)), "{words:?} in {event}");
    }
    assert!(matches!(&read[4..], [tombstone] if tombstone.record.value.is_none()), "{read:?}");
}

/// A server, stopped when dropped.
struct Postgres {
    directory: TempDir,
    port: String,
}

impl Postgres {
    fn start() -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        if rustix::process::geteuid().is_root() {
            chown(directory.path(), Some(NOBODY), Some(NOBODY)).expect("a directory of ours");
        }
        let server = Self { directory, port: free_port().to_string() };
        server.run("initdb", &["--username=shop", "--auth=trust", "--no-sync", "-E", "UTF8"]).expect_success("initdb");
        let options = "-h 127.0.0.1 -k '' -c wal_level=logical";
        server.run("pg_ctl", &["start", "-l", "log", "-o", options]).expect_success("pg_ctl start");
        server
    }

    fn execute(&self, sql: &str) {
        self.run("psql", &["-h", "127.0.0.1", "-U", "shop", "-c", sql, "postgres"]).expect_success(sql);
    }

    fn run(&self, program: &str, arguments: &[&str]) -> Finished {
        // Debian keeps the server's programs off the path.
        let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
        let found = versions.map(|version| version.path().join("bin").join(program)).find(|path| path.exists());
        let mut command = Command::new(found.unwrap_or_else(|| program.into()));
        command.args(arguments).current_dir(self.directory.path()).env_clear();
        command.env("PATH", env::var_os("PATH").unwrap_or_default()).env("PGDATA", "data").env("PGPORT", &self.port);
        if rustix::process::geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command::run(&mut command, b"", LIMIT)
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        if self.directory.path().join("data/postmaster.pid").exists() {
            self.run("pg_ctl", &["stop", "-m", "immediate"]);
        }
    }
}
