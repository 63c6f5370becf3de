//! Assembles and starts a node. `waybill node` and `waybill connector` build it from a configuration file, and
//! `waybill dev` and the simulator from ready-made parts.
//!
//! ```text
//! sockets bound -> consensus and connector start -> HTTP answers -> the node can serve reads -> Kafka clients are let
//! in
//! ```
//!
//! A separate connector process is a node that serves no Kafka clients, and stores payloads for gateways that have no
//! connector.
//!
//! A new node waits for the other nodes without a time limit, so nodes may start in any order. A node that already has
//! its ledgers serves reads without waiting for them.

use crate::renewal::Configured;
use metrics_exporter_prometheus::PrometheusHandle;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use waybill_admin::{http, remote};
use waybill_auth::certificates::Trust;
use waybill_auth::tls::Keystore;
use waybill_broker::broker::{Broker, BrokerError, BrokerParts};
use waybill_broker::settings::Settings;
use waybill_folders::Folders;
use waybill_kafka::server;
use waybill_kafka::server::{BoundListener, NoCertificate};
use waybill_node::listener::{Address, Listener};
use waybill_s3::S3Listener;
use waybill_schemas::SchemaListener;
use waybill_setup::config::{ConnectorConfig, Mistakes, NodeConfig, Prepared, ProcessConfig, TlsConfig};
use waybill_setup::credentials::Root;
use waybill_setup::credentials::certificates::{Certificates, ListenerCertificate};
use waybill_setup::credentials::renewal::Current;
use waybill_setup::directory::administrator;
use waybill_tasks::{BoxFuture, Tasks};
use waybill_transport::{Port, TcpListener};
use waybill_web::WebListener;

pub use crate::renewal::Renewal;
pub use waybill_consensus::node::Stop;

/// The longest that the node delays opening to clients while it creates a new administrator. That can succeed only
/// while most of the organisation's nodes run.
const ADMINISTRATOR_WAIT: Duration = Duration::from_secs(10);

/// Why a node does not start.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// Files that the configuration names are missing or inconsistent.
    #[error(transparent)]
    Config(#[from] Mistakes),
    /// The data directory is not writable. Unlike a mistake in the configuration, this may be temporary, so a restart
    /// is worth trying.
    #[error(transparent)]
    Unwritable(Mistakes),
    /// A socket cannot be bound.
    #[error("{setting}: cannot listen on {address}: {source}. {}", listen_remedy(source))]
    Listen {
        /// The setting that names it.
        setting: &'static str,
        /// The address that could not be bound.
        address: Address,
        /// The I/O error.
        source: io::Error,
    },
    /// A listener without a certificate.
    #[error(transparent)]
    NoCertificate(#[from] NoCertificate),
    /// The broker failed to start.
    #[error(transparent)]
    Broker(#[from] BrokerError),
}

/// Everything that a node is assembled from.
pub struct Parts {
    /// The node's keys, network and settings.
    pub broker: BrokerParts,
    /// The sockets for the organisation's own clients and operators.
    pub listeners: Listeners,
    /// The CAs that are trusted for clients' certificates, if any are configured.
    pub trust: Option<Trust>,
    /// The metrics of its process.
    pub metrics: PrometheusHandle,
}

/// A node's bound sockets for clients and operators.
#[derive(Default)]
pub struct Listeners {
    /// The HTTP port.
    pub http: Vec<TcpListener>,
    /// The host names and the token that the HTTP port requires.
    pub http_access: http::Access,
    /// The web page over HTTPS.
    pub web: Option<WebListener>,
    /// The sockets that accept no connections until the node is [open](Node::open).
    pub clients: ClientListeners,
}

/// The sockets through which records are read and written.
#[derive(Default)]
pub struct ClientListeners {
    /// Kafka's protocol.
    pub kafka: Vec<BoundListener>,
    /// The S3 endpoint.
    pub s3: Option<S3Listener>,
    /// The schema registry's API.
    pub schemas: Option<SchemaListener>,
}

/// A running node.
pub struct Node {
    broker: Arc<Broker>,
    /// The sockets for clients, which are bound but not served until the node opens.
    clients: ClientListeners,
    /// `None` without a configuration file, as in `waybill dev`.
    configured: Option<Configured>,
    serving: Tasks,
}

impl Node {
    /// Starts a node from its parts. It answers operators at once, and clients when it is [open](Self::open).
    pub fn assemble(
        Parts { broker, listeners, trust, metrics }: Parts,
    ) -> BoxFuture<'static, Result<Self, BrokerError>> {
        Box::pin(async move {
            let broker = Broker::start(broker).await?;
            let serving = broker.tasks();
            let Listeners { http, http_access, web, clients } = listeners;
            if let Some(trust) = trust {
                broker.logins.replace_trust(Arc::new(trust));
            }
            // Serve health checks before the node has joined. `/readyz` reports that it has not.
            for socket in http {
                let page = waybill_web::local_page(broker.clone());
                http::serve(broker.clone(), metrics.clone(), page, socket, http_access.clone(), &serving);
            }
            if let Some(listener) = web {
                waybill_web::serve(broker.clone(), listener, &serving);
            }
            Ok(Node { broker, clients, configured: None, serving })
        })
    }

    /// Starts the node of a configuration.
    pub async fn start(config: &NodeConfig, metrics: PrometheusHandle) -> Result<Self, NodeError> {
        config.process.check_data_dir().map_err(NodeError::Unwritable)?;
        renew_if_expired(&config.process);
        let prepared = config.prepare()?;
        let trust = config.trust()?;
        let listeners = bind_for_clients(config, prepared.tls.as_ref()).await?;
        let settings = config.settings(listeners.clients.kafka.iter().map(|bound| bound.listener().clone()).collect());
        let page = config.web.listener.as_ref().filter(|_| listeners.web.is_some());
        let node = Self::start_process(
            &config.process,
            prepared,
            settings,
            listeners,
            Some(trust),
            config.tls.as_ref(),
            metrics,
        )
        .await?;
        if let Some(address) = page {
            node.serving.span().in_scope(|| tracing::info!(%address, "the web page is served over HTTPS"));
        }
        Ok(node)
    }

    /// Starts a separate connector process.
    pub async fn start_connector(config: &ConnectorConfig, metrics: PrometheusHandle) -> Result<Self, NodeError> {
        config.process.check_data_dir().map_err(NodeError::Unwritable)?;
        renew_if_expired(&config.process);
        Self::start_process(
            &config.process,
            config.prepare()?,
            config.settings(),
            Listeners::default(),
            None,
            None,
            metrics,
        )
        .await
    }

    /// Assembles a node, and starts the parts that depend on its configuration's files, such as sources and sinks,
    /// invitations and certificate renewal.
    async fn start_process(
        config: &ProcessConfig,
        prepared: Prepared,
        settings: Settings,
        mut listeners: Listeners,
        trust: Option<Trust>,
        tls_config: Option<&TlsConfig>,
        metrics: PrometheusHandle,
    ) -> Result<Self, NodeError> {
        let Prepared { identity, agreement, roster, directory, tls, ports, warnings, .. } = prepared;
        for warning in warnings {
            tracing::warn!("{warning}");
        }
        let identity = Arc::new(identity);
        listeners.http = vec![bind("http.listener", &config.http.listener).await?];
        listeners.http_access = http::Access {
            hosts: [&config.web_hosts[..], &[config.http.listener.host.to_ascii_lowercase()]].concat(),
            token: config.token()?.as_deref().map(http::Token::new),
        };
        let peer_listener = match ports.peer {
            true => Some(bind("peer.listener", &config.peer_listener).await?),
            false => None,
        };
        let port = Port::new(peer_listener, ports.route);
        let connector_listener = match ports.connector {
            true => Some(bind("connector.listener", &config.connector_listener).await?),
            false => None,
        };
        let broker = BrokerParts {
            directory: directory.clone(),
            identity: identity.clone(),
            signed_genesis: Arc::new(agreement.unchanged()),
            roster: Arc::new(roster),
            dir: config.data_dir.clone(),
            port: port.clone(),
            connector_listener,
            settings,
        };
        let is_connector = trust.is_none();
        let node = Self::assemble(Parts { broker, listeners, trust, metrics }).await?;
        let Node { broker, serving, .. } = &node;
        let file = config.genesis.clone();
        let consensus = broker.ledgers.consensus.clone();
        let certificates = Arc::new(Certificates::new(
            file,
            config.root.clone(),
            broker.health.notices.clone(),
            consensus,
            identity.clone(),
            directory,
            ListenerCertificate { keystore: tls, is_self_issued: matches!(tls_config, Some(TlsConfig::Issuer(_))) },
        ));

        let removal = waybill_recovery::Removal::new(&agreement, &config.data_dir);
        waybill_recovery::serve_successors(broker, identity.clone(), removal, &port, serving).await;
        if let Some(reason) = broker.ledgers.consensus.superseded() {
            node.shutdown().await;
            return Err(BrokerError::Node(reason.into()).into());
        }
        waybill_recovery::rejoin_when_possible(broker, config, port.route(false), serving);
        let folders = Folders::start(broker, &config.folders, serving);
        waybill_setup::joining::start(config, &agreement, broker.clone(), identity, serving);
        serving.restarting("certificates", certificates.clone(), Certificates::run);
        let configured = Configured {
            file: config.file.clone(),
            is_connector,
            keys: config.keys.clone(),
            listener_files: tls_config.map(TlsConfig::files).unwrap_or_default(),
            certificates,
            folders,
        };
        let node = Node { configured: Some(configured), ..node };
        node.serving.restarting("certificate-files", node.renewal(), Renewal::run_reloads);
        Ok(node)
    }

    /// The node's broker.
    pub fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }

    /// A handle for reloading keys and certificates while the node runs.
    pub fn renewal(&self) -> Renewal {
        Renewal { configured: self.configured.clone(), broker: self.broker.clone() }
    }

    /// Waits until the node can serve reads, and lets Kafka clients in, if it has listeners for them.
    pub async fn open(&mut self) {
        self.broker.health.serves_reads().await;
        if let Some(configured) = self.configured.as_ref().filter(|configured| !configured.is_connector)
            && let Some(creating) = administrator::create(&configured.file, self.broker.clone())
        {
            let _ = tokio::time::timeout(ADMINISTRATOR_WAIT, self.serving.job("administrator", creating)).await;
        }
        let ClientListeners { kafka, s3, schemas } = std::mem::take(&mut self.clients);
        let _entered = self.serving.span().enter();
        if let Some(listener) = s3 {
            tracing::info!("accepting S3 clients");
            waybill_s3::serve(self.broker.clone(), listener, &self.serving);
        }
        if let Some(listener) = schemas {
            tracing::info!("accepting schema registry clients");
            waybill_schemas::serve(self.broker.clone(), listener, &self.serving);
        }
        for listener in kafka.iter().map(BoundListener::listener) {
            tracing::info!(listener = %listener.protocol, address = %listener.address, "accepting Kafka clients");
        }
        if !kafka.is_empty() {
            server::serve(&self.broker, kafka, &remote::handler(self.broker.clone()), &self.serving);
        }
    }

    /// Stops serving clients, and answers the requests in flight. The node keeps voting.
    pub async fn close(&self) {
        self.serving.shutdown().await;
    }

    /// Closes, flushes and stops.
    pub async fn shutdown(self) {
        self.close().await;
        self.broker.shutdown().await;
    }
}

/// Binds all listeners for clients. The HTTP port is bound elsewhere, because connector processes have one too.
async fn bind_for_clients(config: &NodeConfig, tls: Option<&Keystore>) -> Result<Listeners, NodeError> {
    let mut listeners = Listeners::default();
    let hosts = || config.process.web_hosts.clone();
    for listener in &config.listeners {
        let socket = bind("listeners", &listener.bind).await?;
        let told = Arc::new(Listener::new(listener.protocol, listener.advertised.clone()));
        listeners.clients.kafka.push(BoundListener::new(socket, told, tls.map(|keystore| keystore.config.clone()))?);
    }
    if let (Some(address), Some(keystore)) = (&config.web.listener, tls.cloned()) {
        let socket = bind("web.listener", address).await?;
        listeners.web = Some(WebListener { socket, keystore, hosts: hosts(), client: config.web.client.clone() });
    }
    if let Some(address) = &config.s3.listener {
        let settings = waybill_s3::Settings { hosts: hosts(), ..config.s3.settings.clone() };
        let sockets = vec![bind("s3.listener", address).await?];
        let keystore = tls.filter(|_| config.s3.uses_tls);
        listeners.clients.s3 = Some(S3Listener { sockets, keystore: keystore.cloned(), settings });
    }
    if let Some(address) = &config.schemas.listener {
        let settings = waybill_schemas::Settings { hosts: hosts(), ..config.schemas.settings.clone() };
        let sockets = vec![bind("schema.listener", address).await?];
        let keystore = tls.filter(|_| config.schemas.uses_tls);
        listeners.clients.schemas = Some(SchemaListener { sockets, keystore: keystore.cloned(), settings });
    }
    Ok(listeners)
}

/// Issues a provisional certificate if the node's own has expired and the root is online. Other problems with the files
/// are ignored here, because the checks that follow report them.
fn renew_if_expired(config: &ProcessConfig) {
    if let (Some(root), Ok(agreement)) = (&config.root, config.own_agreement())
        && let Ok(current) = Current::find(&config.keys, agreement.roster())
        && current.has_expired()
    {
        match Root::load(root).and_then(|root| current.renew_provisionally(&root)) {
            Ok(()) => tracing::warn!(
                "the certificate had expired by this machine's clock, and the root has issued a provisional one"
            ),
            Err(error) => tracing::warn!(%error, "the expired certificate cannot be renewed"),
        }
    }
}

fn listen_remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            "Stop the process that listens there, perhaps another waybill, or choose another port"
        }
        io::ErrorKind::PermissionDenied => "Choose port 1024 or above",
        _ => "Choose an address of this machine, or 0.0.0.0 for all of them",
    }
}

async fn bind(setting: &'static str, address: &Address) -> Result<TcpListener, NodeError> {
    let bound = TcpListener::bind(&address.host, address.port).await;
    bound.map_err(|source| NodeError::Listen { setting, address: address.clone(), source })
}
