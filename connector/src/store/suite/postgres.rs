//! These tests run the PostgreSQL store against a server that they start themselves.

use super::*;
use crate::store::postgres::{DatabaseAddress, PostgresStore};
use std::path::PathBuf;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use waybill_test_servers::postgres::{Bouncer, Postgres};

async fn try_open(address: &str, name: &str, node: u32) -> Result<PostgresStore, StoreError> {
    let address = DatabaseAddress::new(address, &|_| None).unwrap();
    PostgresStore::open(name, NodeId(node), &address, &Tasks::default()).await
}

async fn open(address: &str) -> PostgresStore {
    try_open(address, "outbox", 1).await.unwrap()
}

#[tokio::test]
#[ignore = "needs a PostgreSQL server's programs (Debian: postgresql)"]
async fn suite_postgres() {
    let postgres = Postgres::start();
    run_suite(Arc::new(open(&postgres.address()).await)).await;
}

#[tokio::test]
#[ignore = "needs a PostgreSQL server's programs (Debian: postgresql)"]
async fn postgres_what_was_acknowledged_survives_a_crash_and_waits_for_nobody_else() {
    let postgres = Postgres::start();
    let store = open(&postgres.address()).await;
    let records = keep_all(&store, 0..50).await;
    let used_bytes = store.used_bytes();
    postgres.go_away();
    assert!(matches!(store.keep(record(900, 10)).await, Err(StoreError::Unavailable(_))));
    assert!(matches!(read(&store, &records[0]).await, Err(StoreError::Unavailable(_))));
    assert!(matches!(store.remove(vec![records[0].commitment]).await, Err(StoreError::Unavailable(_))));
    postgres.come_back();
    store.keep(record(900, 10)).await.unwrap();
    for record in &records {
        assert!(is_kept(&store, record).await);
    }
    store.remove(vec![record(900, 10).commitment]).await.unwrap();
    store.close().await;
    let again = open(&postgres.address()).await;
    eventually("the rows are counted", async || again.used_bytes() == used_bytes).await;
}

#[tokio::test]
#[ignore = "needs a PostgreSQL server's programs (Debian: postgresql)"]
async fn postgres_small_payloads_are_committed_in_groups() {
    let postgres = Postgres::start();
    let store = Arc::new(open(&postgres.address()).await);
    many_are_kept_at_once(store).await;
    let transactions = postgres.number("SELECT count(DISTINCT xmin::text) FROM waybill_payloads");
    assert_eq!(postgres.number("SELECT count(*) FROM waybill_payloads WHERE box = 'outbox'"), 500);
    assert!(transactions < 50, "{transactions}");
}

#[tokio::test]
#[ignore = "needs a PostgreSQL server's programs (Debian: postgresql)"]
async fn postgres_nodes_and_boxes_share_a_table_and_nothing_else() {
    let postgres = Postgres::start();
    // All at once: the table is made by one of them.
    let address = postgres.address();
    let stores = tokio::join!(open(&address), try_open(&address, "inbox", 1), try_open(&address, "outbox", 2));
    let stores = [stores.0, stores.1.unwrap(), stores.2.unwrap()];
    for store in &stores {
        assert!(read(store, &record(1, 10)).await.unwrap().is_none());
        store.keep(record(1, 10)).await.unwrap();
    }
    stores[0].remove(vec![record(1, 10).commitment]).await.unwrap();
    let there = [read(&stores[0], &record(1, 10)).await, read(&stores[1], &record(1, 10)).await];
    assert_eq!(there.map(|reading| reading.unwrap().is_some()), [false, true]);
    assert_eq!(postgres.number("SELECT sum(node) FROM waybill_payloads WHERE octet_length(batch) = 14"), 3);
}

/// Writes a certificate for 127.0.0.1 and its key to `dir`. Returns the path of the issuer's certificate.
fn certificate(dir: &Path) -> PathBuf {
    let ca_key = rcgen::KeyPair::generate().unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    let mut ca = rcgen::CertificateParams::new(Vec::new()).unwrap();
    ca.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let issued = ca.self_signed(&ca_key).unwrap();
    let issuer = rcgen::Issuer::new(ca, ca_key);
    let own = rcgen::CertificateParams::new(vec!["127.0.0.1".into()]).unwrap().signed_by(&key, &issuer).unwrap();
    for (name, pem) in [("ca.pem", issued.pem()), ("server.pem", own.pem()), ("server.key", key.serialize_pem())] {
        fs::write(dir.join(name), pem).unwrap();
    }
    use std::os::unix::fs::PermissionsExt;
    fs::set_permissions(dir.join("server.key"), fs::Permissions::from_mode(0o600)).unwrap();
    dir.join("ca.pem")
}

#[tokio::test]
#[ignore = "needs a PostgreSQL server's programs (Debian: postgresql)"]
async fn postgres_is_reached_by_tls_and_nobody_else_is_taken_for_it() {
    let postgres = Postgres::start_with(|dir| {
        certificate(dir);
        let file = |name: &str| dir.join(name).display().to_string();
        let certificate = file("server.pem");
        let key = file("server.key");
        vec!["ssl=on".into(), format!("ssl_cert_file={certificate}"), format!("ssl_key_file={key}")]
    });
    let stranger = tempfile::tempdir().unwrap();
    for (roots, is_trusted) in [(postgres.dir().join("ca.pem"), true), (certificate(stranger.path()), false)] {
        let roots = roots.display();
        let address = format!("{}?sslmode=verify-full&sslrootcert={roots}", postgres.address());
        match try_open(&address, "outbox", 1).await {
            Ok(store) => {
                assert!(is_trusted);
                store.keep(record(1, 10)).await.unwrap();
                assert_eq!(postgres.number("SELECT count(*) FROM pg_stat_ssl WHERE ssl"), 2);
            }
            Err(error) => assert!(!is_trusted && error.to_string().contains("certificate"), "{error}"),
        }
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL and PgBouncer (Debian: postgresql pgbouncer)"]
async fn suite_postgres_behind_a_pooler_in_transaction_mode() {
    let postgres = Postgres::start();
    let bouncer = Bouncer::start(&postgres);
    run_suite(Arc::new(open(&bouncer.address()).await)).await;
}

#[tokio::test]
#[ignore = "needs a PostgreSQL server's programs (Debian: postgresql)"]
async fn postgres_a_start_reads_no_rows_and_counts_them_in_steps() {
    let postgres = Postgres::start();
    open(&postgres.address()).await.close().await;
    postgres.run(
        "INSERT INTO waybill_payloads SELECT 1, 'outbox', sha256(n::text::bytea), '', '12345' FROM generate_series(1, 10000) n;
         CREATE USER slow; GRANT ALL ON waybill_payloads, waybill_labels TO slow;
         ALTER TABLE waybill_payloads ENABLE ROW LEVEL SECURITY;
         CREATE SEQUENCE seen; GRANT ALL ON seen TO slow;
         CREATE POLICY counted ON waybill_payloads USING (box = 'fence' OR nextval('seen') > 0)",
    );
    let store = open(&postgres.address().replace("waybill@", "slow@")).await;
    assert!(postgres.number("SELECT last_value FROM seen") < 10_000);
    eventually("the rows are counted", async || store.used_bytes() == 50_000).await;
    assert_eq!(unlabelled(&store).await, 10_000);
}

#[tokio::test]
#[ignore = "needs a PostgreSQL server's programs (Debian: postgresql)"]
async fn postgres_of_several_servers_the_one_that_takes_writes_is_used() {
    let servers = [Postgres::start(), Postgres::start()];
    for server in &servers {
        server.run("CREATE SCHEMA ours");
    }
    let hosts = servers.each_ref().map(|server| format!("127.0.0.1:{}", server.port())).join(",");
    let address = |hosts: &str| format!("postgresql://waybill@{hosts}/postgres?options=-c search_path=ours");
    // A standby has the tables too.
    open(&address(&format!("127.0.0.1:{}", servers[1].port()))).await.close().await;
    let store = open(&address(&hosts)).await;
    store.keep(labelled(1, 10)).await.unwrap();
    servers[0].run("ALTER SYSTEM SET default_transaction_read_only = on");
    servers[0].run("SELECT pg_reload_conf()");
    let rows = |server: &Postgres| server.number("SELECT count(*) FROM ours.waybill_payloads WHERE box = 'outbox'");
    let is_moved = async || store.keep(labelled(1, 10)).await.map(|()| rows(&servers[1]) == 1).unwrap();
    eventually("writes go to the second", is_moved).await;
    store.keep(labelled(2, 10)).await.unwrap();
    store.check().await.unwrap();
    assert!(is_kept(&store, &labelled(2, 10)).await && rows(&servers[0]) == 1);
}

#[tokio::test]
#[ignore = "needs a PostgreSQL server's programs (Debian: postgresql)"]
async fn postgres_a_user_who_may_not_vacuum_destroys_nothing_until_somebody_has() {
    let postgres = Postgres::start_with(|_| vec!["autovacuum=off".into()]);
    open(&postgres.address()).await.close().await;
    postgres.run("CREATE USER plain; GRANT SELECT, INSERT, UPDATE, DELETE ON waybill_payloads TO plain");
    let store = open(&postgres.address().replace("waybill@", "plain@")).await;
    let record = labelled(1, 10);
    store.keep(record.clone()).await.unwrap();
    assert_eq!(store.find(vec![record.commitment]).await.unwrap(), [Presence::Unlabelled], "as granted for 0.2");
    for _ in 0..2 {
        let refused = store.destroy(vec![record.commitment]).await.unwrap_err();
        assert!(refused.to_string().contains("run `VACUUM waybill_payloads`"), "{refused}");
        assert_eq!(store.check().await, Err(refused));
    }
    postgres.run("VACUUM waybill_payloads");
    eventually("it is destroyed", async || store.destroy(vec![record.commitment]).await.is_ok()).await;
    store.check().await.unwrap();
    store.keep(labelled(2, 10)).await.unwrap();
    store.remove(vec![labelled(2, 10).commitment]).await.unwrap();
    store.destroy(vec![record.commitment]).await.expect("what retention removes later does not matter");
    assert!(store.destroy(vec![labelled(2, 10).commitment]).await.is_err());
}

#[tokio::test]
#[ignore = "needs a PostgreSQL server's programs (Debian: postgresql)"]
async fn postgres_a_destruction_waits_for_those_who_still_see_the_row() {
    let postgres = Postgres::start();
    let store = open(&postgres.address()).await;
    let record = labelled(1, 10);
    store.keep(record.clone()).await.unwrap();
    let (dump, connection) = tokio_postgres::connect(&postgres.address(), tokio_postgres::NoTls).await.unwrap();
    tokio::spawn(connection);
    dump.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await.unwrap();
    let refused = store.destroy(vec![record.commitment]).await.unwrap_err();
    assert!(refused.to_string().contains("an older transaction"), "{refused}");
    assert_eq!(store.check().await, Err(refused));
    dump.batch_execute("COMMIT; CREATE EXTENSION pgstattuple").await.unwrap();
    store.destroy(vec![record.commitment]).await.unwrap();
    assert_eq!(postgres.number("SELECT dead_tuple_count FROM pgstattuple('waybill_payloads')"), 0);
}

/// Passes one connection on, until the client sends `held`. Returns those bytes, and the connection to the server.
async fn relay_until(mut client: TcpStream, port: u16, held: Vec<u8>) -> Option<(Vec<u8>, TcpStream, TcpStream)> {
    let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    loop {
        let mut sent = Vec::with_capacity(1 << 16);
        let mut answered = Vec::with_capacity(1 << 16);
        let count = tokio::select! {
            count = client.read_buf(&mut sent) => count,
            count = server.read_buf(&mut answered) => count,
        };
        count.ok().filter(|count| *count > 0)?;
        if disk::contains(&sent, &held) {
            return Some((sent, server, client));
        }
        server.write_all(&sent).await.ok()?;
        client.write_all(&answered).await.ok()?;
    }
}

#[tokio::test]
#[ignore = "needs a PostgreSQL server's programs (Debian: postgresql)"]
async fn postgres_a_write_that_arrives_after_the_store_has_settled_stores_nothing() {
    let postgres = Postgres::start();
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let late = labelled(1, 100);
    let address = format!("postgresql://waybill@{}/postgres", relay.local_addr().unwrap());
    let port = postgres.port();
    let bytes = late.parts.concat();
    let (caught, mut catch) = tokio::sync::mpsc::channel(1);
    tokio::spawn(async move {
        while let Ok((client, _)) = relay.accept().await {
            let bytes = bytes.clone();
            let caught = caught.clone();
            tokio::spawn(async move { caught.send(relay_until(client, port, bytes).await?).await.ok() });
        }
    });
    let earlier = open(&address).await;
    let (statement, mut server, _waiting) = tokio::select! {
        kept = earlier.keep(late.clone()) => panic!("{kept:?}"),
        caught = catch.recv() => caught.unwrap(),
    };
    let store = open(&postgres.address()).await;
    store.settle().await.unwrap();
    server.write_all(&statement).await.unwrap();
    let mut answer = Vec::new();
    while !answer.ends_with(b"Z\0\0\0\x05I") {
        assert_ne!(server.read_buf(&mut answer).await.unwrap(), 0);
    }
    assert!(disk::contains(&answer, b"INSERT 0 0"), "{}", String::from_utf8_lossy(&answer));
    assert_eq!(store.find(vec![late.commitment]).await.unwrap(), [Presence::Absent]);
}
