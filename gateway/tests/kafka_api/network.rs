//! Provides the network under test, which starts once, is shared by the tests, and ends with the process.

use std::cell::Cell;
use std::fs::File;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Once, OnceLock};
use std::time::Duration;
use tracing_subscriber::EnvFilter;
use waybill_admin::telemetry;
use waybill_broker::audit::Level;
use waybill_broker::broker::Broker;
use waybill_gateway::dev::{Dev, Endpoint, Options, Secured};

/// Where the organisations' gateways are. acme and globex trade and read each other's topics; notary only witnesses.
pub struct Network {
    pub acme: Endpoint,
    pub globex: Endpoint,
    pub notary: Endpoint,
    /// The nodes themselves, and where they run.
    pub brokers: Vec<Arc<Broker>>,
    pub runtime: tokio::runtime::Handle,
}

/// Users of acme, and their passwords.
pub const USERS: [(&str, &str); 2] = [("alice", "alice's secret"), ("bob", "bob:has=a,comma")];

/// Long enough for log-ins on a busy machine, short enough to wait for.
pub const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(15);

/// What every node in this process has logged.
pub const LOG: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/kafka-api.log");

/// Starts the network when it is first asked for.
pub fn network() -> &'static Network {
    static NETWORK: OnceLock<Network> = OnceLock::new();
    keep_log();
    NETWORK.get_or_init(|| {
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("kafka-api");
        // A remnant of an earlier run, if there is one.
        let _ = std::fs::remove_dir_all(&dir);
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
        let users = USERS.map(|(user, password)| format!("acme:{user}:{password}").parse().expect("a user"));
        let options = Options {
            secure: true,
            users: users.to_vec(),
            authentication_timeout: AUTHENTICATION_TIMEOUT,
            schema_registries: vec![crate::registry::serve("\"string\"")],
            audit_level: Level::Requests,
            ..Options::new(dir)
        };
        let dev = runtime.block_on(Dev::start(options, telemetry::metrics())).expect("the network starts");
        let [acme, globex, notary, _] = &dev.endpoints().organisations[..] else { panic!("four organisations") };
        let network = Network {
            acme: acme.clone(),
            globex: globex.clone(),
            notary: notary.clone(),
            brokers: dev.brokers(),
            runtime: runtime.handle().clone(),
        };
        // Both live as long as the process does.
        std::mem::forget(dev);
        std::mem::forget(runtime);
        network
    })
}

/// Opens [`LOG`], and names it in the test's output, which is shown if the test fails.
pub fn keep_log() {
    static OPENED: Once = Once::new();
    thread_local!(static IS_NAMED: Cell<bool> = const { Cell::new(false) });
    OPENED.call_once(|| {
        let filter = EnvFilter::try_from_default_env();
        let filter = filter.unwrap_or_else(|_| "info,openraft=error,openraft::replication=off,sled=warn".into());
        let file = File::create(LOG).expect("a log file");
        tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_writer(file).init();
    });
    if !IS_NAMED.replace(true) {
        // `.ci/run` finds the log by these words.
        eprintln!("--- whole log: {LOG}");
    }
}

/// acme's gateway.
pub fn acme() -> SocketAddr {
    network().acme.kafka
}

/// globex's gateway.
pub fn globex() -> SocketAddr {
    network().globex.kafka
}

/// The gateway of a witness.
pub fn notary() -> SocketAddr {
    network().notary.kafka
}

/// acme's listeners with TLS and log-in.
pub fn secured() -> &'static Secured {
    network().acme.secured.as_ref().expect("listeners with TLS and log-in")
}
