//! Runs the network of `waybill dev`: four organisations with one node each, in one process.
//!
//! Two organisations trade, which means that they have connectors and exchange records, and two are witnesses. The
//! nodes share nothing but the process: links use mutual TLS over loopback, connectors pull over HTTPS, and each node
//! has its own directory.
//!
//! With `--only`, several processes that use one data directory form one network, because all nodes' ports are chosen
//! once and saved there ([`ports`]).

mod certificates;
mod endpoints;
mod listeners;
pub mod network;
mod ports;
mod users;
mod webhooks;

use crate::node::{ClientListeners, Listeners, Node, Parts};
pub use endpoints::{Endpoint, Endpoints, Secured};
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use listeners::KafkaListeners;
use metrics_exporter_prometheus::PrometheusHandle;
use network::{DevNetwork, DevOrg, NetworkError, ORGANISATIONS};
use ports::{NodePorts, Ports, Sockets};
use std::fmt::Write as _;
use std::fs::{self, TryLockError};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use waybill_auth::tls::TlsError;
use waybill_broker::access::Permissions;
use waybill_broker::audit;
use waybill_broker::broker::{Broker, BrokerError, BrokerParts};
use waybill_broker::schemas::{Source, SourceSettings};
use waybill_broker::settings::Settings;
use waybill_consensus::wall_ms;
use waybill_groups::group;
use waybill_identity::Directory;
use waybill_kafka::server::NoCertificate;
use waybill_ledger::state_machine::Ordering;
use waybill_node::names::PlainNames;
use waybill_observe::events;
use waybill_observe::events::Webhook;
use waybill_s3::{ANONYMOUS_KEY, S3Listener};
use waybill_schemas::SchemaListener;
use waybill_storage::lock::FileLock;
use waybill_tasks::Tasks;
use waybill_transport::TcpListener;
use waybill_types::OrgId;

pub use users::{NotAUser, User};

/// How long the network may take to form.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a node that can work alone waits for the others at its start.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(3);
/// The default time that a client has to log in.
const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(30);
/// Kafka's default.
const CONNECTION_IDLE_MAX: Duration = Duration::from_secs(600);

/// The interval of retention checks and compaction. It is short, so that users can watch them at work.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The options of `waybill dev`.
#[derive(Clone, Debug)]
pub struct Options {
    /// The first organisation's Kafka port; 0 lets the system choose every port.
    pub port: u16,
    /// The data directory.
    pub data_dir: PathBuf,
    /// Organisations whose node stays off.
    pub without: Vec<String>,
    /// If not empty, the only organisations whose nodes this process runs. Other processes run the rest.
    pub only: Vec<String>,
    /// The default number of partitions: Kafka's `num.partitions`.
    pub default_partitions: i32,
    /// Every node's `default.ordering`.
    pub default_ordering: Ordering,
    /// Kafka's `auto.create.topics.enable`.
    pub auto_create_topics: bool,
    /// How long an empty group waits for more members: Kafka's `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay_ms: u64,
    /// How long an unused consumer group is kept: Kafka's `offsets.retention.minutes`.
    pub offsets_retention: Duration,
    /// Whether there are listeners with TLS and with log-in besides the plain ones.
    pub secure: bool,
    /// Users to create, or to give new passwords. They can log in on SASL listeners.
    pub users: Vec<User>,
    /// Where organisations' events are sent, each as `ORG=URL`.
    pub webhooks: Vec<String>,
    /// Organisations' own schema registries, each as `ORG=URL`.
    pub schema_registries: Vec<String>,
    /// How long a client may take for the TLS handshake and to log in.
    pub authentication_timeout: Duration,
    /// How long a client may be idle: Kafka's `connections.max.idle.ms`.
    pub connection_idle_max: Duration,
    /// Every node's `audit.log.level`.
    pub audit_level: audit::Level,
}

impl Options {
    /// The whole network in this directory, on ports that the system chooses.
    pub fn new(data_dir: PathBuf) -> Self {
        Options {
            port: 0,
            data_dir,
            without: Vec::new(),
            only: Vec::new(),
            default_partitions: 1,
            default_ordering: Ordering::Network,
            auto_create_topics: true,
            initial_rebalance_delay_ms: 0,
            offsets_retention: Duration::from_millis(group::Limits::default().offsets_retention_ms),
            secure: false,
            users: Vec::new(),
            webhooks: Vec::new(),
            schema_registries: Vec::new(),
            authentication_timeout: AUTHENTICATION_TIMEOUT,
            connection_idle_max: CONNECTION_IDLE_MAX,
            audit_level: audit::Level::Changes,
        }
    }
}

/// Why the network does not start. Each is one sentence that says what to do.
#[derive(Debug, thiserror::Error)]
pub enum DevError {
    /// The options leave this process nothing to run.
    #[error("--without leaves out every organisation that --only names, so no node would run")]
    NoNodes,
    /// A port is taken.
    #[error("port {port} is in use: stop what uses it, or choose other ports with --port ({source})")]
    Port {
        /// The port that could not be bound.
        port: u16,
        /// The I/O error.
        source: io::Error,
    },
    /// Another `waybill dev` is already running a node that this process should run.
    #[error(
        "another `waybill dev` runs {org} in {dir}: stop that one, or start this one with --data-dir or --ephemeral"
    )]
    Running {
        /// The organisation whose node is already running.
        org: &'static str,
        /// The data directory.
        dir: String,
    },
    /// The data directory cannot be written.
    #[error("the data directory {0}. Choose another with --data-dir, or use --ephemeral")]
    Unwritable(String),
    /// No such organisation.
    #[error("there is no organisation {0}: they are acme, globex, notary and observer")]
    UnknownOrganisation(String),
    /// A file cannot be read or written.
    #[error("{path}: {source}")]
    File {
        /// The path of the file or directory.
        path: String,
        /// The I/O error.
        source: io::Error,
    },
    /// The network's keys, certificates or genesis cannot be created or loaded.
    #[error(transparent)]
    Network(#[from] NetworkError),
    /// A user of an organisation whose node this process does not run.
    #[error("{0} has no node in this process, so its users cannot be created")]
    UserWithoutNode(String),
    /// Users cannot be made.
    #[error("users of {org}: {reason}")]
    Users {
        /// The organisation whose users could not be created.
        org: OrgId,
        /// Why the users could not be created.
        reason: String,
    },
    /// A webhook cannot be used.
    #[error("--webhook: {0}")]
    Webhook(String),
    /// A schema registry cannot be used.
    #[error("--schema-registry: {0}")]
    SchemaRegistry(String),
    /// A listener's certificate cannot be loaded.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A TLS listener has no certificate.
    #[error(transparent)]
    NoCertificate(#[from] NoCertificate),
    /// A node does not start.
    #[error("{org}: {source}")]
    Node {
        /// The organisation whose node did not start.
        org: OrgId,
        /// The error with which the node failed.
        source: BrokerError,
    },
    /// The network did not form in time.
    #[error("the network did not form within {} s: {missing}", READY_TIMEOUT.as_secs())]
    NotReady {
        /// The nodes that are not ready.
        missing: String,
    },
}

/// Which nodes this process is responsible for.
#[derive(Clone, Debug)]
struct Hosts {
    without: Vec<String>,
    only: Vec<String>,
}

impl Hosts {
    fn new(without: Vec<String>, only: Vec<String>) -> Result<Self, DevError> {
        let known = |name: &str| ORGANISATIONS.iter().any(|(known, _)| *known == name);
        match without.iter().chain(&only).find(|name| !known(name)) {
            Some(unknown) => Err(DevError::UnknownOrganisation(unknown.clone())),
            None if !only.is_empty() && only.iter().all(|name| without.contains(name)) => Err(DevError::NoNodes),
            None => Ok(Hosts { without, only }),
        }
    }

    /// Whether no other process runs nodes of this network.
    fn alone(&self) -> bool {
        self.only.is_empty()
    }

    /// Whether this process is responsible for the organisation's node, even if it is left off.
    fn own(&self, organisation: &str) -> bool {
        self.alone() || self.only.iter().any(|name| name == organisation)
    }

    fn run(&self, organisation: &str) -> bool {
        self.own(organisation) && !self.without.iter().any(|name| name == organisation)
    }

    /// Locks a file for each node that this process runs. A second process must fail here, before it replaces the first
    /// one's `ports.json` and `dev.json`.
    fn claim(&self, data_dir: &Path) -> Result<Vec<FileLock>, DevError> {
        let claim = |org: &'static str| {
            let path = data_dir.join(format!("{org}.lock"));
            let file = fs::File::create(&path).map_err(|source| file_error(&path, source))?;
            match FileLock::acquire(&file) {
                Ok(lock) => Ok(lock),
                Err(TryLockError::WouldBlock) => Err(DevError::Running { org, dir: data_dir.display().to_string() }),
                Err(TryLockError::Error(source)) => Err(file_error(&path, source)),
            }
        };
        ORGANISATIONS.into_iter().map(|(org, _)| org).filter(|org| self.run(org)).map(claim).collect()
    }
}

/// A running network.
pub struct Dev {
    data_dir: PathBuf,
    hosts: Hosts,
    endpoints: Endpoints,
    nodes: Vec<Node>,
    _claims: Vec<FileLock>,
}

/// An organisation whose sockets are bound.
struct Bound {
    org: DevOrg,
    kafka: KafkaListeners,
    http: TcpListener,
    s3: Option<TcpListener>,
    schemas: Option<TcpListener>,
    peers: TcpListener,
    connector: Option<TcpListener>,
}

impl Dev {
    /// Makes or loads the network, starts its nodes, and waits until each answers.
    pub async fn start(options: Options, metrics: PrometheusHandle) -> Result<Self, DevError> {
        let Options { data_dir, secure, users, .. } = options;
        let hosts = Hosts::new(options.without, options.only)?;
        if let Some(user) = users.iter().find(|user| !hosts.run(&user.organisation)) {
            return Err(DevError::UserWithoutNode(user.organisation.clone()));
        }
        let mut urls = webhooks::parse(&options.webhooks, &hosts, Webhook::url).map_err(DevError::Webhook)?;
        let registry = |url: &str| Source::new(SourceSettings { urls: vec![Source::url(url)?], ..Default::default() });
        let mut registries =
            webhooks::parse(&options.schema_registries, &hosts, registry).map_err(DevError::SchemaRegistry)?;
        let shared = SharedSettings {
            default_partitions: options.default_partitions,
            default_ordering: options.default_ordering,
            auto_create_topics: options.auto_create_topics,
            groups: group::Limits {
                initial_rebalance_delay_ms: options.initial_rebalance_delay_ms,
                offsets_retention_ms: options.offsets_retention.as_millis() as u64,
                ..group::Limits::default()
            },
            authentication_timeout: options.authentication_timeout,
            connection_idle_max: options.connection_idle_max,
            audit_level: options.audit_level,
        };
        waybill_node::data_dir::check_writable(&data_dir).map_err(DevError::Unwritable)?;
        fs::create_dir_all(&data_dir).map_err(|source| file_error(&data_dir, source))?;
        let claims = hosts.claim(&data_dir)?;
        Endpoints::withdraw(&data_dir, &hosts)?;
        let lock = Endpoints::lock(&data_dir)?;
        let DevNetwork { agreement, organisations } = DevNetwork::open(&data_dir, wall_ms())?;
        let agreement = Arc::new(agreement);
        let mut ports = Ports::load(&data_dir, options.port);
        let mut bound = Vec::new();
        let mut addresses = Vec::new();
        for (index, org) in organisations.into_iter().enumerate() {
            let node = org.identity.node;
            let trades = org.trades;
            if hosts.run(org.id.as_str()) {
                let sockets = ports.bind(index, hosts.alone(), secure).await?;
                let Sockets { kafka, http, peers, connector, secured, web, s3, schemas } = sockets;
                let kafka = KafkaListeners::new(&org, kafka, secured, web)?;
                let s3 = s3.filter(|_| trades);
                let connector = trades.then_some(connector);
                bound.push(Bound { kafka, http, s3, schemas: schemas.filter(|_| trades), peers, connector, org });
            } else {
                ports.reserve(index).await?;
            }
            let NodePorts { peers, connector, .. } = ports.of(index);
            let at = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)).to_string();
            addresses.push((node, at(peers), trades.then(|| at(connector))));
        }
        ports.save(&data_dir)?;
        drop(lock);
        let tasks = Tasks::default();
        let mut starting = FuturesUnordered::new();
        for bound in bound {
            let directory = Directory::from_genesis(&agreement.genesis);
            directory.accept_expired();
            for (node, peers, connector) in &addresses {
                directory.set_addresses(*node, peers.clone(), connector.clone());
            }
            let webhook = urls.remove(bound.org.id.as_str()).map(|url| webhooks::open(&bound.org, url)).transpose()?;
            let schema_registry = registries.remove(bound.org.id.as_str());
            let start =
                start_node(bound, agreement.clone(), directory, shared, webhook, schema_registry, metrics.clone());
            starting.push(tasks.job("start", start));
        }
        let mut started = Vec::new();
        while let Some(node) = starting.next().await {
            started.push(node.map_err(|error| file_error(&data_dir, io::Error::other(error)))??);
        }
        started.sort_by_key(|(_, endpoint)| endpoint.node);
        wait_until_ready(&started, shared.default_ordering).await?;
        let (mut nodes, organisations): (Vec<_>, Vec<_>) = started.into_iter().unzip();
        if secure {
            for node in &nodes {
                users::write(&node.broker().ledgers, &users).await?;
            }
        }
        join_all(nodes.iter_mut().map(Node::open)).await;
        let endpoints = Endpoints::announce(organisations, &data_dir, &hosts)?;
        Ok(Dev { data_dir, hosts, endpoints, nodes, _claims: claims })
    }

    /// The addresses of all nodes.
    pub fn endpoints(&self) -> &Endpoints {
        &self.endpoints
    }

    /// The nodes in this process, in the order of their endpoints.
    pub fn brokers(&self) -> Vec<Arc<Broker>> {
        self.nodes.iter().map(|node| node.broker().clone()).collect()
    }

    /// The text printed at start-up.
    pub fn banner(&self) -> String {
        let processes = if self.hosts.alone() {
            "in one process".to_owned()
        } else {
            format!("here: {}", self.hosts.only.join(", "))
        };
        let mut text = format!("\nwaybill dev: a network of four organisations, {processes}\n\n");
        for endpoint in &self.endpoints.organisations {
            let role = if endpoint.trades { "trades" } else { "witnesses" };
            // Writing to a string does not fail.
            let _ = writeln!(text, "  {:9} {role:10} kafka {}   http {}", endpoint.name, endpoint.kafka, endpoint.http);
        }
        if let Some(Endpoint { name, http, .. }) =
            self.endpoints.organisations.iter().find(|at| self.hosts.run(&at.name))
        {
            let _ =
                writeln!(text, "\nThe web page of {name}: http://{http}/ (read-only; every HTTP port above has one)");
        }
        text.push_str(&self.s3_banner());
        text.push_str(&self.schemas_banner());
        text.push_str(&self.secured_banner());
        let at = |name: &str| {
            // If one trader is off, the other both writes and reads.
            let traders = self.endpoints.organisations.iter().filter(|endpoint| endpoint.trades);
            let found = traders.max_by_key(|endpoint| endpoint.name == name);
            found.map_or_else(|| format!("({name} is off)"), |endpoint| endpoint.kafka.to_string())
        };
        let _ = write!(
            text,
            "\nIn this network acme and globex may read each other's topics. Elsewhere nothing is readable across\n\
             organisations unless its owner says so.\n\n\
             Three things to try, in another terminal:\n\n  \
             echo hello | waybill topic produce orders --bootstrap-server {acme}\n  \
             waybill topic consume orders --bootstrap-server {globex} --count 1\n  \
             kcat -b {globex} -G audit orders\n\n\
             Data in {dir}, genesis in {genesis}. Ctrl-C stops the network.\n",
            acme = at("acme"),
            globex = at("globex"),
            dir = self.data_dir.display(),
            genesis = self.data_dir.join("genesis.json").display(),
        );
        text.push_str("ready\n");
        text
    }

    fn s3_banner(&self) -> String {
        let traders = self.endpoints.organisations.iter().filter(|endpoint| endpoint.trades);
        let line = |Endpoint { name, s3, .. }: &Endpoint| match s3 {
            Some(s3) => format!("  {name:9} aws --endpoint-url http://{s3} --no-sign-request s3 ls\n"),
            None => format!("  {name:9} off, since its port is taken: choose others with --port\n"),
        };
        match traders.map(line).collect::<String>() {
            lines if lines.is_empty() => lines,
            lines => format!("\nFiles over S3, unsigned or with `{ANONYMOUS_KEY}` as key and secret:\n\n{lines}"),
        }
    }

    fn schemas_banner(&self) -> String {
        let traders = self.endpoints.organisations.iter().filter(|endpoint| endpoint.trades);
        let line = |Endpoint { name, schemas, .. }: &Endpoint| match schemas {
            Some(address) => format!("  {name:9} schema.registry.url=http://{address}\n"),
            None => format!("  {name:9} off, since its port is taken: choose others with --port\n"),
        };
        match traders.map(line).collect::<String>() {
            lines if lines.is_empty() => lines,
            lines => format!("\nSchemas that have travelled with records, for deserialisers:\n\n{lines}"),
        }
    }

    fn secured_banner(&self) -> String {
        let mut text = String::new();
        for endpoint in &self.endpoints.organisations {
            let Some(Secured { ssl, sasl_plaintext, sasl_ssl, web, ca }) = &endpoint.secured else { continue };
            // Writing to a string does not fail.
            let _ = writeln!(
                text,
                "\n  {:9} SSL {ssl}   SASL_PLAINTEXT {sasl_plaintext}   SASL_SSL {sasl_ssl}\n            certificate authority {}",
                endpoint.name,
                ca.display()
            );
            if let Some(web) = web {
                let _ = writeln!(text, "            web page with sign-in https://{web}/");
            }
        }
        text
    }

    /// Stops serving, answers what is in flight, flushes.
    pub async fn shutdown(self) {
        if let Err(error) = Endpoints::withdraw(&self.data_dir, &self.hosts) {
            tracing::warn!(%error, "dev.json still names the nodes that stop now");
        }
        // Close all nodes before shutting any down, because requests in flight at one node need the votes of the
        // others.
        join_all(self.nodes.iter().map(Node::close)).await;
        join_all(self.nodes.into_iter().map(Node::shutdown)).await;
    }
}

/// The settings that all nodes of this process share.
#[derive(Clone, Copy)]
struct SharedSettings {
    default_partitions: i32,
    default_ordering: Ordering,
    auto_create_topics: bool,
    groups: group::Limits,
    authentication_timeout: Duration,
    connection_idle_max: Duration,
    audit_level: audit::Level,
}

async fn start_node(
    bound: Bound,
    signed_genesis: Arc<waybill_ledger::genesis::Agreement>,
    directory: Arc<Directory>,
    shared: SharedSettings,
    webhook: Option<Webhook>,
    schema_registry: Option<Source>,
    metrics: PrometheusHandle,
) -> Result<(Node, Endpoint), DevError> {
    let Bound { org, kafka, http, s3, schemas, peers, connector } = bound;
    let address = |listener: &TcpListener| listener.local_addr().map_err(|source| file_error(&org.dir, source));
    let endpoint = Endpoint {
        name: org.id.to_string(),
        node: org.identity.node.0,
        trades: org.trades,
        kafka: kafka.plain,
        http: address(&http)?,
        s3: s3.as_ref().map(address).transpose()?,
        schemas: schemas.as_ref().map(address).transpose()?,
        secured: kafka.secured,
    };
    let traders = ORGANISATIONS.iter().filter(|(_, trades)| *trades);
    let mut settings = Settings {
        authentication_timeout: shared.authentication_timeout,
        connection_idle_max: shared.connection_idle_max,
        default_partitions: shared.default_partitions,
        default_ordering: shared.default_ordering,
        auto_create_topics: shared.auto_create_topics,
        retention_check_interval: CHECK_INTERVAL,
        cleaner_backoff: CHECK_INTERVAL,
        permissions: Permissions { anyone_shares: true, ..Permissions::default() },
        default_readers: traders.filter_map(|(name, _)| OrgId::new(name).ok()).collect(),
        plain_names: PlainNames::All,
        groups: shared.groups,
        audit: audit::Settings { level: shared.audit_level, ..audit::Settings::default() },
        events: events::Settings { webhooks: Vec::from_iter(webhook), ..events::Settings::default() },
        schema_registry,
        ..Settings::new(kafka.listeners)
    };
    // Do not preallocate. The reserve against a full disk would take half a gigabyte before the first record.
    settings.payloads.disk.preallocate = false;
    let id = org.id.clone();
    let broker = BrokerParts {
        identity: Arc::new(org.identity),
        roster: Arc::new(signed_genesis.genesis.roster()),
        signed_genesis,
        directory,
        dir: org.dir,
        port: peers.into(),
        connector_listener: connector,
        settings,
    };
    let s3 = s3.map(ports::with_ipv6).map(|sockets| {
        let settings = waybill_s3::Settings { admits_anonymous: true, ..Default::default() };
        S3Listener { sockets, keystore: None, settings }
    });
    let schemas = schemas.map(ports::with_ipv6).map(|sockets| {
        let settings = waybill_schemas::Settings { admits_anonymous: true, ..Default::default() };
        SchemaListener { sockets, keystore: None, settings }
    });
    let clients = ClientListeners { kafka: kafka.all, s3, schemas };
    let listeners =
        Listeners { http: ports::with_ipv6(http), http_access: Default::default(), web: kafka.web, clients };
    let node = Node::assemble(Parts { broker, listeners, trust: None, metrics }).await;
    Ok((node.map_err(|source| DevError::Node { org: id, source })?, endpoint))
}

async fn wait_until_ready(nodes: &[(Node, Endpoint)], ordering: Ordering) -> Result<(), DevError> {
    let all = join_all(nodes.iter().map(|(node, _)| async move {
        let health = &node.broker().health;
        if ordering == Ordering::Network {
            health.joined().await;
            return health.serves_reads().await;
        }
        // An organisation that sequences its own topics can work without the others.
        health.serves_reads().await;
        let _ = tokio::time::timeout(OTHERS_TIMEOUT, health.joined()).await;
    }));
    tokio::time::timeout(READY_TIMEOUT, all).await.map(drop).map_err(|_| {
        let missing = nodes
            .iter()
            .filter(|(node, _)| !node.broker().health.has_joined())
            .map(|(_, endpoint)| endpoint.name.as_str());
        DevError::NotReady { missing: missing.collect::<Vec<_>>().join(", ") }
    })
}

fn file_error(path: &Path, source: io::Error) -> DevError {
    DevError::File { path: path.display().to_string(), source }
}
