//! This module assembles one node from its consensus, its connector, and the services that requests use.

mod background;
mod login;

pub use login::Proof;

use crate::access::Gate;
use crate::audit::Audit;
use crate::exchange::Exchange;
use crate::files::Files;
use crate::groups::commits::Commits;
use crate::groups::coordinator::{Candidate, Coordinator};
use crate::groups::key::GroupKey;
use crate::leaders::Policy;
use crate::producer_ids::ProducerIds;
use crate::quotas::Quotas;
use crate::schemas::Schemas;
use crate::settings::Settings;
use crate::shares::Shares;
use crate::topics::Topics;
use crate::txns::TxnCoordinator;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tracing::Instrument;
use waybill_auth::access_keys::AccessKeys;
use waybill_auth::{Logins, Users};
use waybill_connector::{Connector, Entrances, NetworkContext, SeparateConnector, Stores};
use waybill_consensus::node::{Node, NodeError, NodeParts};
use waybill_identity::{Directory, Identity};
use waybill_ledger::genesis::Agreement;
use waybill_ledger::roster::Roster;
use waybill_links::Limits as LinkLimits;
use waybill_node::backup::{Backups, RestoreCatchUp};
use waybill_node::branches::{self, Branches, Follower};
use waybill_node::contracts::payloads::Checker;
use waybill_node::delivery::dial_back;
use waybill_node::delivery::evidence::EvidenceLedgers;
use waybill_node::delivery::permissions::OwnLedgers;
use waybill_node::health::{LastSeen, Monitor, Startup};
use waybill_node::joining::{Invitations, Proposals};
use waybill_node::ledgers::Ledgers;
use waybill_node::names::Naming;
use waybill_node::payloads::{Embedded, Payloads, Separate};
use waybill_node::reconcile::{self, Reconciler};
use waybill_node::rivals::Rivals;
use waybill_node::siblings::CopyRule;
use waybill_node::{data_dir, introduction};
use waybill_observe::alerts::Alerts;
use waybill_observe::detector::Detection;
use waybill_observe::events::Events;
use waybill_observe::lag::Lag;
use waybill_protocol::wire::frame::Budget;
use waybill_tasks::{BoxFuture, Tasks};
use waybill_transport::{Port, TcpListener};

/// The minimum interval between certificates while blocks keep coming. Each costs signatures at every replica and a
/// copy into the global ledger. A lone block is certified at once. Ledgers without learners wait longer, and those with
/// a reader that has no replica wait less.
const CHECKPOINT_IDLE_MS: u64 = 100;
/// How long a starting node waits for its peers to show that it is an outdated copy. Running peers dial every two
/// seconds.
const HISTORY_WAIT: Duration = Duration::from_secs(3);

/// Everything needed to start a node.
pub struct BrokerParts {
    /// The node's keys.
    pub identity: Arc<Identity>,
    /// The network's genesis with its founders' signatures, and without changes.
    pub signed_genesis: Arc<Agreement>,
    /// The network's organisations and nodes, as known before the node has contacted any other.
    pub roster: Arc<Roster>,
    /// The identities and addresses of other nodes.
    pub directory: Arc<Directory>,
    /// The node's own directory.
    pub dir: PathBuf,
    /// Accepts connections from other nodes.
    pub port: Port,
    /// The connector's own listener, if the node has two addresses.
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
    /// `waybill recover` works on the data directory.
    #[error(transparent)]
    BeingRecovered(#[from] data_dir::BeingRecovered),
    /// Consensus failed to start.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The connector's stores failed to open.
    #[error("the connector's stores: {0}")]
    Connector(#[from] waybill_connector::store::disk::OpenError),
    /// The audit log cannot be opened.
    #[error("the audit log: {0}")]
    Audit(std::io::Error),
    /// A file in its directory cannot be used.
    #[error("{path}: {source}")]
    File {
        /// The path of the file or directory.
        path: String,
        /// The I/O error.
        source: std::io::Error,
    },
}

/// A running node, made up of the services that clients and operators use.
pub struct Broker {
    /// The node's data directory.
    pub dir: PathBuf,
    /// The gateway's settings.
    pub settings: Arc<Settings>,
    /// The network's genesis with its founders' signatures, which certificates carry.
    pub signed_genesis: Arc<Agreement>,
    /// Access to its ledgers.
    pub ledgers: Ledgers,
    /// Resolves the names by which clients know topics.
    pub naming: Naming,
    /// Authorises requests.
    pub gate: Arc<Gate>,
    /// Creates, alters and deletes topics.
    pub topics: Arc<Topics>,
    /// The produce and fetch paths.
    pub exchange: Arc<Exchange>,
    /// Topics of files.
    pub files: Arc<Files>,
    /// Schemas that travel with records.
    pub schemas: Arc<Schemas>,
    /// Consumer groups and share groups.
    pub groups: Arc<Coordinator>,
    /// The records of share groups.
    pub shares: Arc<Shares>,
    /// Transactions.
    pub txns: Arc<TxnCoordinator>,
    /// Commits waiting to go on the partitions' ledgers.
    pub commits: Arc<Commits>,
    /// Users and their credentials.
    pub users: Arc<Users>,
    /// The ways to log in.
    pub logins: Arc<Logins>,
    /// Users' keys for the S3 endpoint.
    pub access_keys: Arc<AccessKeys>,
    /// How much clients may send and read.
    pub quotas: Arc<Quotas>,
    /// Ids for idempotent producers.
    pub producer_ids: ProducerIds,
    /// The invitation codes that this node has issued.
    pub invitations: Arc<Invitations>,
    /// Changes of the network that wait for signatures.
    pub proposals: Arc<Proposals>,
    /// Failed checks and unusual behaviour.
    pub alerts: Alerts,
    /// The event log.
    pub events: Arc<Events>,
    /// Counts what clients and partners do, to detect unusual behaviour.
    pub detection: Arc<Detection>,
    /// What partners and consumer groups have not read yet.
    pub lag: Lag,
    /// Whether this node and other replicas keep up.
    pub health: Monitor,
    /// The node's connector, or `None` if no connector runs in this process.
    pub connector: Option<Arc<Connector>>,
    /// Makes the stores agree with the ledgers. `None` without a connector in this process.
    pub reconciler: Option<Arc<Reconciler>>,
    /// Takes backups, and knows their results.
    pub backups: Backups,
    /// When each partner was last connected.
    pub last_seen: Arc<LastSeen>,
    /// Follows takeovers that have left out blocks of this node.
    pub branches: Arc<Follower>,
    /// The other successors that continue the system ledger, after a second restore from one backup.
    pub rivals: Arc<Rivals>,
    /// What the node must catch up on, if it was restored from a backup.
    pub restore_catch_up: RestoreCatchUp,
    /// The memory for requests with many elements, while they are answered.
    pub decoding: Arc<Budget>,
    /// The audit log.
    pub audit: Arc<Audit>,
    group_key: GroupKey,
    tasks: Tasks,
}

impl Broker {
    /// Starts the node: everything but its Kafka and HTTP ports.
    pub fn start(parts: BrokerParts) -> BoxFuture<'static, Result<Arc<Self>, BrokerError>> {
        let span = waybill_tasks::span::node(parts.identity.node, &parts.identity.org);
        Box::pin(Self::assemble(parts).instrument(span))
    }

    async fn assemble(parts: BrokerParts) -> Result<Arc<Self>, BrokerError> {
        let BrokerParts { identity, signed_genesis, roster, directory, dir, port, connector_listener, settings } =
            parts;
        let genesis = Arc::new(signed_genesis.genesis.clone());
        drop(data_dir::reserve(&dir)?);
        data_dir::check_unused(&dir)?;
        let restore_catch_up = RestoreCatchUp::load(&dir)
            .map_err(|source| BrokerError::File { path: dir.display().to_string(), source })?;
        let audit = Audit::open(settings.audit.clone(), &dir, identity.org.clone(), identity.node);
        let audit = audit.map_err(BrokerError::Audit)?;
        let has_connector = roster.node(identity.node).is_some_and(|entry| entry.connector_address.is_some());
        // Register the connector's entrances before the port starts. Otherwise the port would mistake early pulls for
        // links between nodes.
        let entrances = has_connector.then(|| Entrances::new(&port, connector_listener));
        if has_connector {
            reconcile::mark_if_new(&dir)
                .map_err(|source| BrokerError::File { path: dir.display().to_string(), source })?;
        }
        if branches::will_rewind(&dir).map_err(NodeError::File)? {
            Stores::forget_progress(&dir)
                .map_err(|source| BrokerError::File { path: dir.display().to_string(), source })?;
        }
        let consensus = Node::start(NodeParts {
            identity: identity.clone(),
            genesis: genesis.clone(),
            roster,
            directory: directory.clone(),
            dir: dir.clone(),
            listener: port.clone(),
            limits: LinkLimits::default(),
            timing: waybill_pbft::Timing { checkpoint_idle_ms: CHECKPOINT_IDLE_MS, ..waybill_pbft::Timing::default() },
            metadata_log_bytes: settings.metadata_log_bytes,
            preallocate: settings.payloads.disk.preallocate,
            // Do not wait in `waybill dev`, whose nodes share one directory and start one after the other.
            history_wait: if settings.own_files.is_empty() { Duration::ZERO } else { HISTORY_WAIT },
        })
        .await?;
        if let Err(error) = data_dir::record_network(&dir, &genesis) {
            tracing::warn!(%error, dir = %dir.display(), "cannot record the network in the data directory");
        }
        let tasks = consensus.tasks().group();
        let settings = Arc::new(settings);
        let trades = has_connector || settings.connector.is_some();
        let ledgers = Ledgers {
            org: identity.org.clone(),
            node: identity.node,
            trades,
            consensus: consensus.clone(),
            opening: Arc::default(),
            choosing: Arc::default(),
        };
        let proposals = Proposals::open(ledgers.clone(), identity.clone(), &dir);
        let naming = Naming::new(ledgers.clone(), settings.plain_names.clone());
        let detection = Detection::new(&dir, settings.detector, naming.clone());
        let checker = Checker::new(consensus.clone());
        let context = NetworkContext {
            identity: identity.clone(),
            directory,
            network: genesis.network_id(),
            tasks: consensus.tasks().clone(),
        };
        let copy_rule = CopyRule::new(consensus.clone(), &dir);
        tasks.restarting("copy-rule", copy_rule.clone(), CopyRule::run);
        let evidence = Arc::new(EvidenceLedgers(consensus.clone(), copy_rule.clone(), restore_catch_up.clone()));
        let options = settings.payloads.clone();
        let mut embedded = None;
        let startup = Startup::default();
        let payloads: Option<Arc<dyn Payloads>> = match (entrances, settings.connector) {
            (None, None) => None,
            (None, Some(node)) => {
                let connector = SeparateConnector::new(&context, node, evidence, options);
                connector.use_port(&port, dial_back::asking(&consensus));
                Some(Arc::new(Separate { connector, tasks: tasks.clone() }))
            }
            (Some(entrances), _) => {
                let connector = Connector::open(&dir, context, evidence, options).await?;
                detection.count_pulls(&connector);
                connector.use_port(&port, dial_back::asking(&consensus));
                let restore_catch_up = restore_catch_up.clone();
                let startup = startup.clone();
                let node = consensus.clone();
                let permissions = OwnLedgers::new(consensus.clone()).unless_behind(move |ledger| {
                    restore_catch_up.withholds(ledger) || startup.withholds(&node) || node.superseded().is_some()
                });
                connector.serve(entrances, Arc::new(permissions));
                dial_back::answer(&consensus, &connector);
                embedded = Some(connector.clone());
                Some(Arc::new(Embedded(connector)))
            }
        };
        let reconciler = embedded.clone().map(|connector| {
            Reconciler::new(consensus.clone(), connector, settings.keeps_erased.clone(), dir.clone(), tasks.clone())
        });
        let group_key = GroupKey::of(&dir);
        let failed = |source| BrokerError::File { path: group_key.path().display().to_string(), source };
        let secret = group_key.load().map_err(failed)?;
        let me = Candidate { node: ledgers.node, is_reachable: !settings.listeners.is_empty() };
        let commits = Arc::new(Commits::default());
        let timeout_ms_max = settings.txn_timeout_ms_max;
        let branches = Branches::open(ledgers.clone(), embedded.clone(), &dir).map_err(NodeError::File)?;
        let points = branches.points.clone();
        let groups =
            Coordinator::start(consensus.clone(), me, settings.groups, commits.clone(), &points, tasks.clone());
        let groups = Arc::new(groups);
        if settings.load_policy != Policy::Fixed {
            consensus.balance_load();
        }
        let batch_bytes = settings.batches_in_flight_bytes;
        let mut health = Monitor::new(ledgers.clone(), reconciler.clone(), restore_catch_up.clone(), startup);
        health.audit_log_fails = audit.fails.clone();
        let files = settings.own_files.clone();
        let quorums = health.quorums.clone();
        let mut exchange =
            Exchange::new(ledgers.clone(), payloads, checker.clone(), batch_bytes, quorums, points, tasks.clone());
        exchange.alone = restore_catch_up.alone().clone();
        let exchange = Arc::new(exchange);
        let topics = Arc::new(Topics {
            ledgers: ledgers.clone(),
            naming: naming.clone(),
            settings: settings.clone(),
            copy_rule,
            misled: Default::default(),
        });
        let quotas = Arc::new(Quotas::new(ledgers.clone()));
        let users = Arc::new(Users::new(consensus.organisation().clone(), &secret));
        let gate = Arc::new(Gate::new(naming.clone(), settings.permissions.clone(), detection.clone(), audit.clone()));
        let broker = Broker {
            files: Files::new(exchange.clone(), topics.clone(), quotas.clone()),
            schemas: Schemas::new(exchange.clone(), settings.schema_registry.clone()),
            exchange,
            shares: Shares::start(ledgers.clone(), groups.clone(), settings.groups.share_sessions_max, tasks.clone()),
            txns: TxnCoordinator::new(ledgers.clone(), groups.clone(), commits.clone(), timeout_ms_max, tasks.clone()),
            audit,
            topics,
            events: Arc::new(Events { naming: naming.clone(), settings: settings.events.clone() }),
            logins: Logins::new(users.clone(), settings.logins.clone(), &dir, gate.login_noter()),
            users,
            access_keys: AccessKeys::new(ledgers.clone(), identity.dir()),
            decoding: Budget::new(settings.queued_requests_bytes_max),
            quotas,
            producer_ids: ProducerIds::new(ledgers.clone()),
            alerts: Alerts::new(ledgers.clone()),
            invitations: Arc::new(Invitations::open(&dir)),
            proposals,
            backups: Backups::new(
                consensus.clone(),
                identity,
                embedded.clone(),
                restore_catch_up.clone(),
                files,
                dir.clone(),
            ),
            last_seen: Arc::new(LastSeen::open(&dir)),
            branches: Follower::start(
                branches,
                &dir,
                health.notices.clone(),
                settings.keeps_erased.is_some(),
                restore_catch_up.clone(),
                &tasks,
            ),
            rivals: Rivals::start(ledgers.clone(), &dir, health.notices.clone(), &tasks),
            restore_catch_up,
            health,
            connector: embedded.clone(),
            reconciler,
            lag: Lag::default(),
            dir,
            settings,
            signed_genesis,
            ledgers,
            naming,
            detection,
            groups,
            commits,
            gate,
            group_key,
            tasks,
        };
        let broker = Arc::new(broker);
        background::start(&broker, embedded, checker, secret);
        Ok(broker)
    }

    /// A set for tasks that use this node, such as its listeners. Stop them before the node.
    pub fn tasks(&self) -> Tasks {
        self.tasks.group()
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
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        let stopping = async {
            waybill_node::hurrying::before_stop(&self.ledgers.consensus).await;
            self.tasks.shutdown().await;
            self.audit.close().await;
            self.exchange.shutdown().await;
            self.ledgers.consensus.shutdown().await;
        };
        Box::pin(stopping.instrument(self.tasks.span().clone()))
    }
}
