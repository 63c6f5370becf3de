//! One node's Kafka broker: its consensus, its connector, and the services that requests use.

mod cutting;
mod disk;
mod introduction;
mod ledgers;
mod producer_ids;
pub mod quotas;

pub use ledgers::{Ledgers, Partition};
pub use producer_ids::ProducerIds;

use crate::access::Permissions;
use crate::access::names::PlainNames;
use crate::alerts::{self, Alerts};
use crate::cleaner;
use crate::contracts;
use crate::data_dir;
use crate::detector::{self, Detection};
use crate::events;
use crate::exchange::Exchange;
use crate::exchange::evidence::{self, EvidenceLedgers, OwnLedgers};
use crate::exchange::payloads::Payloads;
use crate::exchange::{erasing, forgetting};
use crate::groups::commits::Commits;
use crate::groups::coordinator::{self, Coordinator};
use crate::groups::group;
use crate::groups::key::GroupKey;
use crate::health::Monitor;
use crate::lag::Lag;
use crate::leaders::{self, Policy};
use crate::security::{Listener, Users};
use crate::topics::{Topics, policies, retention};
use crate::txns::TxnCoordinator;
use quotas::Quotas;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;
use waybill_connector::{Connector, NetworkContext, SeparateConnector};
use waybill_consensus::node::{METADATA_LOG_BYTES, Node, NodeError, NodeParts};
use waybill_consensus::peers::Limits as LinkLimits;
use waybill_ledger::genesis::Genesis;
use waybill_ledger::identity::{Directory, Identity};
use waybill_ledger::roster::Roster;
use waybill_types::{NodeId, OrgId};

/// The minimum interval between certificates while blocks keep coming. Each costs signatures at every replica and a
/// copy into the global ledger. A lone block is certified at once. Ledgers without learners wait longer.
const CHECKPOINT_IDLE_MS: u64 = 100;

/// A gateway's settings.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The listeners, with the addresses that they advertise to clients.
    pub listeners: Vec<Arc<Listener>>,
    /// How long a client may take for the TLS handshake and to log in.
    pub authentication_timeout: Duration,
    /// How long a client may be idle, or not read a response: Kafka's `connections.max.idle.ms`.
    pub connection_idle_max: Duration,
    /// Whether a topic that a client asks for is created (Kafka's `auto.create.topics.enable`).
    pub auto_create_topics: bool,
    /// Kafka's `num.partitions`.
    pub default_partitions: i32,
    /// The other organisations that may read this organisation's new topics. None by default.
    pub default_readers: Vec<OrgId>,
    /// How often retention is enforced: Kafka's `log.retention.check.interval.ms`.
    pub retention_check_interval: Duration,
    /// How often the cleaner looks for partitions to compact: Kafka's `log.cleaner.backoff.ms`.
    pub cleaner_backoff: Duration,
    /// How long this node keeps the blocks of deleted batches, counted from when they were ordered. `None` means
    /// forever.
    pub ledger_retention: Option<Duration>,
    /// The event log and webhooks.
    pub events: events::Settings,
    /// The detector of unusual behaviour.
    pub detector: detector::Settings,
    /// How work avoids slow nodes.
    pub load_policy: Policy,
    /// Which partners' topics clients can use by their plain names.
    pub plain_names: PlainNames,
    /// Authorisation settings that apply alongside the organisation's ACLs.
    pub permissions: Permissions,
    /// The limit on client connections.
    pub connections_max: usize,
    /// Bytes of large requests that are being received; beyond it clients wait. Kafka's `queued.max.request.bytes`.
    pub queued_requests_bytes_max: usize,
    /// Bytes of batches that are received and not yet stored; beyond it clients wait.
    pub batches_in_flight_bytes: usize,
    /// The limits of consumer groups.
    pub groups: group::Limits,
    /// Kafka's `transaction.max.timeout.ms`.
    pub txn_timeout_ms_max: u32,
    /// See [`NodeParts::metadata_log_bytes`].
    pub metadata_log_bytes: u64,
    /// The node of this organisation whose connector stores our clients' batches, if this node has none.
    pub connector: Option<NodeId>,
    /// Options for the embedded connector, or for the client of a separate one.
    pub payloads: waybill_connector::Options,
    /// The organisation's reason for keeping its copies of erased records, if it does.
    pub keeps_erased: Option<String>,
}

impl Settings {
    /// Kafka's defaults, where Kafka has the setting.
    pub fn new(listeners: Vec<Arc<Listener>>) -> Self {
        Settings {
            listeners,
            authentication_timeout: Duration::from_secs(30),
            connection_idle_max: Duration::from_secs(600),
            auto_create_topics: true,
            default_partitions: 1,
            default_readers: Vec::new(),
            retention_check_interval: Duration::from_secs(300),
            cleaner_backoff: Duration::from_secs(15),
            ledger_retention: None,
            events: events::Settings::default(),
            detector: detector::Settings::default(),
            load_policy: Policy::default(),
            plain_names: PlainNames::All,
            permissions: Permissions::default(),
            connections_max: 10_000,
            queued_requests_bytes_max: 256 << 20,
            batches_in_flight_bytes: 256 << 20,
            groups: group::Limits::default(),
            txn_timeout_ms_max: 900_000,
            metadata_log_bytes: METADATA_LOG_BYTES,
            connector: None,
            payloads: waybill_connector::Options::default(),
            keeps_erased: None,
        }
    }
}

/// Everything needed to start a node.
pub struct BrokerParts {
    /// The node's keys.
    pub identity: Arc<Identity>,
    /// The network's genesis.
    pub genesis: Arc<Genesis>,
    /// The network's organisations and nodes, as known before the node has contacted any other.
    pub roster: Arc<Roster>,
    /// The identities and addresses of other nodes.
    pub directory: Arc<Directory>,
    /// The node's own directory.
    pub dir: PathBuf,
    /// Accepts connections from other nodes.
    pub peer_listener: TcpListener,
    /// Accepts pulls from other organisations. `None` for a witness.
    pub connector_listener: Option<TcpListener>,
    /// The gateway's settings.
    pub settings: Settings,
}

/// Why a node does not start.
#[derive(Debug, thiserror::Error)]
pub enum BrokerError {
    /// Another process runs in its directory.
    #[error(transparent)]
    InUse(#[from] data_dir::InUse),
    /// Consensus failed to start.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The connector's stores failed to open.
    #[error("the connector's stores: {0}")]
    Connector(#[from] waybill_connector::store::disk::OpenError),
    /// A file in its directory cannot be used.
    #[error("{path}: {source}")]
    File {
        /// The file.
        path: String,
        /// The I/O error.
        source: std::io::Error,
    },
}

/// A running node, made up of the services that clients and operators use.
pub struct Broker {
    /// Its data directory.
    pub dir: PathBuf,
    /// Its settings.
    pub settings: Arc<Settings>,
    /// Access to its ledgers.
    pub ledgers: Ledgers,
    /// The topics that clients see, by their names.
    pub topics: Arc<Topics>,
    /// Partitions and payloads.
    pub exchange: Exchange,
    /// Consumer groups.
    pub groups: Arc<Coordinator>,
    /// Transactions.
    pub txns: Arc<TxnCoordinator>,
    /// Commits waiting to go on the partitions' ledgers.
    pub commits: Arc<Commits>,
    /// Users and their credentials.
    pub users: Arc<Users>,
    /// How much clients may send and read.
    pub quotas: Quotas,
    /// Ids for idempotent producers.
    pub producer_ids: ProducerIds,
    /// Failed checks and unusual behaviour.
    pub alerts: Alerts,
    /// What partners and consumer groups have not read yet.
    pub lag: Lag,
    /// Whether this node and other replicas keep up.
    pub health: Monitor,
    group_key: GroupKey,
    stop: watch::Sender<bool>,
    tasks: parking_lot::Mutex<Vec<tokio::task::JoinHandle<()>>>,
}

impl Broker {
    /// Starts the node: everything but its Kafka and HTTP ports.
    pub async fn start(parts: BrokerParts) -> Result<Arc<Self>, BrokerError> {
        let BrokerParts { identity, genesis, roster, directory, dir, peer_listener, connector_listener, settings } =
            parts;
        data_dir::check_unused(&dir)?;
        let consensus = Node::start(NodeParts {
            identity: identity.clone(),
            genesis: genesis.clone(),
            roster,
            directory: directory.clone(),
            dir: dir.clone(),
            listener: peer_listener,
            limits: LinkLimits::default(),
            timing: waybill_pbft::Timing { checkpoint_idle_ms: CHECKPOINT_IDLE_MS, ..waybill_pbft::Timing::default() },
            metadata_log_bytes: settings.metadata_log_bytes,
        })
        .await?;
        if let Err(error) = data_dir::record_network(&dir, &genesis) {
            tracing::warn!(%error, dir = %dir.display(), "cannot record the network in the data directory");
        }
        let stop = watch::Sender::new(false);
        let mut tasks = Vec::new();
        let context = NetworkContext {
            identity: identity.clone(),
            directory,
            network: genesis.network_id(),
            tasks: Default::default(),
        };
        let checker = contracts::payloads::Checker::new(consensus.clone());
        let detection = Detection::new(&dir, settings.detector);
        let connector = match (connector_listener, settings.connector) {
            (None, None) => None,
            (None, Some(node)) => {
                let ledgers = Arc::new(EvidenceLedgers(consensus.clone()));
                Some(Payloads::Separate(SeparateConnector::new(&context, node, ledgers, settings.payloads.clone())))
            }
            (Some(listener), _) => {
                let sink = Arc::new(EvidenceLedgers(consensus.clone()));
                let connector = Connector::open(&dir, context, sink, settings.payloads.clone()).await?;
                detection.count_pulls(&connector);
                connector.serve(listener, Arc::new(OwnLedgers(consensus.clone())));
                let announcing = evidence::announce_all(consensus.clone(), connector.clone(), stop.subscribe());
                tasks.push(tokio::spawn(announcing));
                let checking = contracts::payloads::follow(
                    consensus.clone(),
                    connector.clone(),
                    checker.clone(),
                    stop.subscribe(),
                );
                tasks.push(tokio::spawn(checking));
                let (keeps, backoff) = (&settings.keeps_erased, settings.cleaner_backoff);
                tasks.extend([
                    tokio::spawn(forgetting::follow(consensus.clone(), connector.clone(), stop.subscribe())),
                    tokio::spawn(erasing::follow(
                        consensus.clone(),
                        connector.clone(),
                        keeps.clone(),
                        stop.subscribe(),
                    )),
                    tokio::spawn(cleaner::follow(
                        consensus.clone(),
                        connector.clone(),
                        backoff,
                        keeps.is_some(),
                        stop.subscribe(),
                    )),
                ]);
                Some(Payloads::Embedded(connector))
            }
        };
        #[cfg(feature = "misbehave")]
        tasks.push(tokio::spawn(crate::misbehave::follow(consensus.clone(), connector.clone(), stop.subscribe())));
        tasks.push(tokio::spawn(policies::follow(consensus.clone(), stop.subscribe())));
        tasks.push(tokio::spawn(contracts::upkeep::follow(consensus.clone(), stop.subscribe())));
        let checks = settings.retention_check_interval;
        tasks.push(tokio::spawn(retention::follow(consensus.clone(), checks, stop.subscribe())));
        if let Some(retention) = settings.ledger_retention {
            let embedded =
                if let Some(Payloads::Embedded(connector)) = &connector { Some(connector.clone()) } else { None };
            tasks.push(tokio::spawn(cutting::follow(
                consensus.clone(),
                embedded,
                retention,
                settings.events.enabled,
                stop.subscribe(),
            )));
        }
        tasks.push(tokio::spawn(disk::watch(dir.clone(), stop.subscribe())));
        tasks.push(tokio::spawn(coordinator::forget_deleted_topics(consensus.clone(), stop.subscribe())));
        let group_key = GroupKey::of(&dir);
        let failed = |source| BrokerError::File { path: group_key.path().display().to_string(), source };
        let secret = group_key.load().map_err(failed)?;
        let users = Arc::new(Users::new(consensus.organisation().clone(), &secret));
        let who = (identity.node, !settings.listeners.is_empty());
        let groups = Arc::new(Coordinator::start(consensus.clone(), who, settings.groups, stop.subscribe()));
        tasks.push(tokio::spawn(groups.clone().expire(stop.subscribe())));
        let commits = Arc::new(Commits::default());
        let driven = {
            let (commits, node, id, coordinator_state) =
                (commits.clone(), consensus.clone(), identity.node, groups.state());
            let (listeners, stop) = (settings.listeners.clone(), stop.subscribe());
            async move {
                if introduction::introduce(&node, id, &listeners, secret, stop.clone()).await {
                    commits.drive(node, coordinator_state, stop).await;
                }
            }
        };
        tasks.push(tokio::spawn(driven));
        let settings = Arc::new(settings);
        let ledgers =
            Ledgers { org: identity.org.clone(), node: identity.node, trades: connector.is_some(), consensus };
        let txns = TxnCoordinator::new(
            ledgers.clone(),
            groups.clone(),
            commits.clone(),
            settings.txn_timeout_ms_max,
            stop.subscribe(),
        );
        tasks.push(tokio::spawn(txns.clone().run_upkeep()));
        if settings.load_policy != Policy::Fixed {
            ledgers.consensus.balance_load();
        }
        tasks.push(tokio::spawn(leaders::follow(
            ledgers.clone(),
            settings.load_policy,
            groups.state(),
            stop.subscribe(),
        )));
        let topics = Arc::new(Topics::new(ledgers.clone(), settings.clone(), detection));
        tasks.push(tokio::spawn(detector::follow(topics.clone(), stop.subscribe())));
        tasks.push(tokio::spawn(events::follow(topics.clone(), groups.state(), stop.subscribe())));
        tasks.push(tokio::spawn(alerts::follow(topics.clone(), stop.subscribe())));
        tasks.push(tokio::spawn(crate::holds::follow(ledgers.clone(), stop.subscribe())));
        let (lag, health) = (Lag::default(), Monitor::new(ledgers.clone()));
        tasks.push(tokio::spawn(lag.clone().follow(topics.clone(), stop.subscribe())));
        tasks.push(tokio::spawn(health.clone().follow(stop.subscribe())));
        Ok(Arc::new(Broker {
            lag,
            health,
            dir,
            topics,
            exchange: Exchange::new(ledgers.clone(), connector, checker, settings.batches_in_flight_bytes),
            quotas: Quotas::new(ledgers.clone()),
            producer_ids: ProducerIds::new(ledgers.clone()),
            alerts: Alerts::new(ledgers.clone()),
            settings,
            ledgers,
            groups,
            txns,
            commits,
            users,
            group_key,
            stop,
            tasks: parking_lot::Mutex::new(tasks),
        }))
    }

    /// Replaces the key that hides group names, if an operator has deleted the old key's file.
    pub async fn renew_group_key(&self) {
        let failed =
            |error| tracing::error!(file = %self.group_key.path().display(), %error, "the key was not renewed");
        let key = match self.group_key.renew() {
            Ok(None) => return,
            Ok(Some(key)) => key,
            Err(error) => return failed(error),
        };
        introduction::replace_group_key(&self.ledgers.consensus, key.clone()).await;
        match self.group_key.keep(&key) {
            Ok(()) => tracing::info!("the names of consumer groups go on ledgers under a new key"),
            Err(error) => failed(error),
        }
    }

    /// Stops everything. All acknowledged data is durable.
    pub async fn shutdown(&self) {
        self.stop.send_replace(true);
        let tasks = std::mem::take(&mut *self.tasks.lock());
        for task in tasks {
            if let Err(error) = task.await {
                tracing::error!(%error, "a task of the node failed");
            }
        }
        self.exchange.shutdown().await;
        self.ledgers.consensus.shutdown().await;
    }
}
