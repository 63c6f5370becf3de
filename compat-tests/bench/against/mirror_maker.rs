//! This module runs what users would pick instead of Waybill: one Apache Kafka at acme, one at globex, and MirrorMaker
//! 2 beside the latter, as its manual advises.

use std::fs;
use std::time::Duration;

use tempfile::TempDir;
use waybill_compat_tests::harness::BackgroundProcess;
use waybill_compat_tests::internet;
use waybill_compat_tests::librdkafka::topics;
use waybill_compat_tests::organisations::free_port;
use waybill_compat_tests::wait::{LIMIT, eventually};

use super::{java, kafka};

/// Leaves the sizes of TCP's windows to Linux. Kafka's defaults are 100 KiB.
const BROKER_FOR_DISTANCE: &str = "socket.send.buffer.bytes=-1\nsocket.receive.buffer.bytes=-1\n";
/// The same for MirrorMaker's consumer. It has one fetch under way at a time, so that must be large.
const CONSUMER_FOR_DISTANCE: [&str; 4] = [
    "receive.buffer.bytes=-1",
    "max.partition.fetch.bytes=52428800",
    "fetch.max.bytes=52428800",
    "max.poll.records=50000",
];
/// Its producer must not be the limit then.
const PRODUCER_FOR_DISTANCE: [&str; 3] = ["batch.size=1000000", "buffer.memory=134217728", "send.buffer.bytes=-1"];

/// Where the brokers are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Site {
    /// On loopback, and all have their defaults.
    Near,
    /// On the organisations' machines, and all are tuned for the distance.
    Far,
}

/// Two brokers, which are killed when it is dropped.
pub struct TwoKafkas {
    /// Where producers connect.
    pub acme: String,
    /// Where consumers connect.
    pub globex: String,
    site: Site,
    brokers: [(BackgroundProcess, TempDir); 2],
}

/// A running MirrorMaker.
pub struct MirrorMaker {
    /// Its process.
    pub process: BackgroundProcess,
    _directory: TempDir,
}

impl TwoKafkas {
    /// Starts the brokers.
    pub fn start(site: Site) -> Self {
        let address = |name, port| match site {
            Site::Near => format!("127.0.0.1:{}", free_port()),
            Site::Far => format!("{}:{port}", internet::address(name)),
        };
        let [acme, globex] = ["acme", "globex"].map(|name| address(name, 9092));
        let settings = if site == Site::Far { BROKER_FOR_DISTANCE } else { "" };
        let mut brokers = [("acme", &acme), ("globex", &globex)].map(|(name, listener)| {
            kafka::spawn(0, listener, &[address(name, 9093)], (site == Site::Far).then_some(name), settings)
        });
        for (listener, (broker, _)) in [&acme, &globex].into_iter().zip(&mut brokers) {
            eventually("Kafka listens", LIMIT, || {
                broker.expect_running();
                std::net::TcpStream::connect(listener).ok()
            });
        }
        TwoKafkas { acme, globex, site, brokers }
    }

    /// The processes of acme's broker and of globex's.
    pub fn pids(&self) -> [u32; 2] {
        self.brokers.each_ref().map(|(broker, _)| broker.pid())
    }

    /// Starts a MirrorMaker for these topics, and waits for their copies, whose names begin with `source` and a dot. No
    /// two may have the same `source`, or they would share their state.
    pub fn mirror(&self, source: &str, names: &[&str]) -> MirrorMaker {
        let directory = TempDir::with_prefix("waybill-bench-mirror-").expect("a temporary directory");
        let file = directory.path().join("mm2.properties");
        fs::write(&file, self.properties(source, names)).expect("a file of ours");
        let mut command = java::command_on((self.site == Site::Far).then_some("globex"), &java::PERFORMANCE);
        // The heap of `connect-mirror-maker.sh`.
        command.args(["-Xms256M", "-Xmx2G", "org.apache.kafka.connect.mirror.MirrorMaker"]).arg(file);
        let mut process = java::spawn(&mut command);
        eventually("MirrorMaker creates its topics", 2 * LIMIT, || {
            process.expect_running();
            std::thread::sleep(Duration::from_millis(200));
            let copies = topics(&self.globex);
            names.iter().all(|name| copies.contains_key(&format!("{source}.{name}"))).then_some(())
        });
        MirrorMaker { process, _directory: directory }
    }

    fn properties(&self, source: &str, names: &[&str]) -> String {
        let acme = &self.acme;
        let globex = &self.globex;
        let names = names.join(",");
        let mut settings = format!(
            "clusters={source},globex
{source}.bootstrap.servers={acme}
globex.bootstrap.servers={globex}
{source}->globex.enabled=true
topics={names}
replication.factor=1
# These two only shorten the start.
emit.heartbeats.enabled=false
globex.plugin.discovery=service_load
"
        );
        for internal in ["checkpoints.topic", "heartbeats.topic", "offset-syncs.topic"] {
            settings += &format!("{internal}.replication.factor=1\n");
        }
        for storage in ["offset", "status", "config"] {
            settings += &format!("{storage}.storage.replication.factor=1\n");
        }
        if self.site == Site::Far {
            settings.extend(CONSUMER_FOR_DISTANCE.map(|setting| format!("{source}.consumer.{setting}\n")));
            settings.extend(PRODUCER_FOR_DISTANCE.map(|setting| format!("globex.producer.{setting}\n")));
        }
        settings
    }
}
