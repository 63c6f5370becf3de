//! The PostgreSQL store against a server of its own.

use super::*;
use crate::store::postgres::{DatabaseAddress, PostgresStore};
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;
use waybill_types::NodeId;

/// A database cluster in a directory, reached by a socket there. The server refuses to run as root: then it runs as `nobody`.
struct Postgres {
    dir: TempDir,
    port: u16,
    settings: Vec<String>,
    server: parking_lot::Mutex<Option<Child>>,
}

/// Debian's number of `nobody`.
const NOBODY: u32 = 65534;

/// One of the server's programs: on the path, or where Debian has them.
fn program(name: &str) -> Command {
    let of_debian = fs::read_dir("/usr/lib/postgresql").into_iter().flatten();
    let of_debian = of_debian.map(|version| version.unwrap().path().join("bin"));
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = of_debian.chain(std::env::split_paths(&path)).map(|dir| dir.join(name)).find(|path| path.exists());
    let found = found.unwrap_or_else(|| {
        panic!("there is no {name}: the tests need a PostgreSQL server (`apt-get install postgresql`)")
    });
    let mut command = Command::new(found);
    command.env_clear().env("LC_ALL", "C").current_dir("/").stdin(Stdio::null());
    if is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    command
}

fn is_root() -> bool {
    use std::os::unix::fs::MetadataExt;
    fs::metadata("/proc/self").unwrap().uid() == 0
}

impl Postgres {
    async fn start() -> Self {
        Self::start_with(5432, |_| vec!["listen_addresses=".into()]).await
    }

    /// `port` is a part of the socket's name, too.
    async fn start_with(port: u16, settings: impl FnOnce(&Path) -> Vec<String>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path());
        if is_root() {
            for path in
                fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path()).chain([dir.path().to_owned()])
            {
                std::os::unix::fs::chown(path, Some(NOBODY), Some(NOBODY)).unwrap();
            }
        }
        let mut initdb = program("initdb");
        initdb.args(["--username=waybill", "--auth=trust", "--no-sync", "--encoding=UTF8", "-D"]);
        let made = initdb.arg(dir.path().join("data")).output().unwrap();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let postgres = Postgres { dir, port, settings, server: parking_lot::Mutex::default() };
        postgres.come_back().await;
        postgres
    }

    async fn come_back(&self) {
        let log = fs::File::create(self.dir.path().join("log")).unwrap();
        let mut server = program("postgres");
        server.arg("-D").arg(self.dir.path().join("data")).arg("-k").arg(self.dir.path());
        // Tests stop the server, not the machine.
        for setting in self.settings.iter().map(String::as_str).chain(["fsync=off"]) {
            server.args(["-c", setting]);
        }
        server.args(["-p", &self.port.to_string()]);
        let mut server = server.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        eventually("the server answers", async || {
            let log = || fs::read_to_string(self.dir.path().join("log")).unwrap();
            let address = self.address();
            let (config, tls) = address.parts();
            match config.connect(tls).await {
                Ok(_) => true,
                Err(error) => {
                    assert!(!log().contains("FATAL:  could not"), "{error}\n{}", log());
                    false
                }
            }
        })
        .await;
        assert!(server.try_wait().unwrap().is_none());
        *self.server.lock() = Some(server);
    }

    /// Stops the server as a crash would, losing anything uncommitted.
    fn go_away(&self) {
        let Some(mut server) = self.server.lock().take() else { return };
        let stopped =
            program("pg_ctl").args(["stop", "-m", "immediate", "-D"]).arg(self.dir.path().join("data")).output();
        let _ = server.wait();
        assert!(stopped.unwrap().status.success());
    }

    fn address(&self) -> DatabaseAddress {
        let socket = self.dir.path().to_str().unwrap().replace('/', "%2F");
        DatabaseAddress::new(&format!("postgresql://waybill@{socket}:{}/postgres", self.port), &|_| None).unwrap()
    }

    async fn open(&self, name: &str, node: u32) -> PostgresStore {
        PostgresStore::open(name, NodeId(node), &self.address(), &Tasks::default()).await.unwrap()
    }

    /// The first column of the first row.
    async fn ask(&self, query: &str) -> i64 {
        let address = self.address();
        let (config, tls) = address.parts();
        let (client, connection) = config.connect(tls).await.unwrap();
        let connection = tokio::spawn(connection);
        let answer = client.query_one(query, &[]).await.unwrap().get(0);
        drop(client);
        connection.await.unwrap().unwrap();
        answer
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.go_away();
    }
}

#[tokio::test]
#[ignore = "needs a PostgreSQL server's programs (Debian: postgresql)"]
async fn suite_postgres() {
    let postgres = Postgres::start().await;
    run_suite(Arc::new(postgres.open("outbox", 1).await)).await;
}

#[tokio::test]
#[ignore = "needs a PostgreSQL server's programs (Debian: postgresql)"]
async fn postgres_what_was_acknowledged_survives_a_crash_and_waits_for_nobody_else() {
    let postgres = Postgres::start().await;
    let store = postgres.open("outbox", 1).await;
    let records = keep_all(&store, 0..50).await;
    let used_bytes = store.used_bytes();
    postgres.go_away();
    assert!(matches!(store.keep(record(900, 10)).await, Err(StoreError::Unavailable(_))));
    assert!(matches!(read(&store, &records[0]).await, Err(StoreError::Unavailable(_))));
    assert!(matches!(store.remove(vec![records[0].commitment]).await, Err(StoreError::Unavailable(_))));
    postgres.come_back().await;
    store.keep(record(900, 10)).await.unwrap();
    for record in &records {
        assert!(is_kept(&store, record).await);
    }
    store.remove(vec![record(900, 10).commitment]).await.unwrap();
    store.close().await;
    assert_eq!(postgres.open("outbox", 1).await.used_bytes(), used_bytes);
}

#[tokio::test]
#[ignore = "needs a PostgreSQL server's programs (Debian: postgresql)"]
async fn postgres_small_payloads_are_committed_in_groups() {
    let postgres = Postgres::start().await;
    let store = Arc::new(postgres.open("outbox", 1).await);
    many_are_kept_at_once(store).await;
    let transactions = postgres.ask("SELECT count(DISTINCT xmin::text) FROM waybill_payloads").await;
    assert_eq!(postgres.ask("SELECT count(*) FROM waybill_payloads").await, 500);
    assert!(transactions < 50, "{transactions}");
}

#[tokio::test]
#[ignore = "needs a PostgreSQL server's programs (Debian: postgresql)"]
async fn postgres_nodes_and_boxes_share_a_table_and_nothing_else() {
    let postgres = Postgres::start().await;
    // All at once: the table is made by one of them.
    let stores = tokio::join!(postgres.open("outbox", 1), postgres.open("inbox", 1), postgres.open("outbox", 2));
    let stores = [stores.0, stores.1, stores.2];
    for store in &stores {
        assert!(read(store, &record(1, 10)).await.unwrap().is_none());
        store.keep(record(1, 10)).await.unwrap();
    }
    stores[0].remove(vec![record(1, 10).commitment]).await.unwrap();
    let there = [read(&stores[0], &record(1, 10)).await, read(&stores[1], &record(1, 10)).await];
    assert_eq!(there.map(|reading| reading.unwrap().is_some()), [false, true]);
    assert_eq!(postgres.ask("SELECT sum(node) FROM waybill_payloads WHERE octet_length(batch) = 14").await, 3);
}

/// Writes a certificate for 127.0.0.1 and its key to `dir`. Returns the path of the issuer's certificate.
fn certificate(dir: &Path) -> PathBuf {
    let (ca_key, key) = (rcgen::KeyPair::generate().unwrap(), rcgen::KeyPair::generate().unwrap());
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
    // The server cannot choose a port itself.
    let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let postgres = Postgres::start_with(port, |dir| {
        certificate(dir);
        let file = |name: &str| dir.join(name).display().to_string();
        let (certificate, key) = (file("server.pem"), file("server.key"));
        let tls = ["ssl=on".into(), format!("ssl_cert_file={certificate}"), format!("ssl_key_file={key}")];
        [vec!["listen_addresses=127.0.0.1".into()], tls.into()].concat()
    });
    let postgres = postgres.await;
    let stranger = tempfile::tempdir().unwrap();
    for (roots, is_trusted) in [(postgres.dir.path().join("ca.pem"), true), (certificate(stranger.path()), false)] {
        let roots = roots.display();
        let address = format!("postgresql://waybill@127.0.0.1:{port}/postgres?sslmode=verify-full&sslrootcert={roots}");
        let opened = PostgresStore::open(
            "outbox",
            NodeId(1),
            &DatabaseAddress::new(&address, &|_| None).unwrap(),
            &Tasks::default(),
        )
        .await;
        match opened {
            Ok(store) => {
                assert!(is_trusted);
                store.keep(record(1, 10)).await.unwrap();
                assert_eq!(postgres.ask("SELECT count(*) FROM pg_stat_ssl WHERE ssl").await, 2);
            }
            Err(error) => assert!(!is_trusted && error.to_string().contains("certificate"), "{error}"),
        }
    }
}
