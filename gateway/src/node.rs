//! `waybill node` and `waybill connector`: starts one of an organisation's processes from its configuration.
//!
//! ```text
//! sockets bound -> consensus and connector start -> HTTP answers -> the node can serve reads -> Kafka clients are let in
//! ```
//!
//! A connector is a node that serves no Kafka clients, and stores payloads for gateways that have no connector.
//!
//! A new node waits for the others without a time limit, so nodes may start in any order. One that has its ledgers
//! serves reads alone.

use crate::config::{ConnectorConfig, Mistakes, NodeConfig, Prepared, ProcessConfig, reload_trust};
use crate::credentials::certificates::Certificates;
use metrics_exporter_prometheus::PrometheusHandle;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::net::TcpListener;
use waybill_admin::web::WebListener;
use waybill_admin::{http, remote, web};
use waybill_broker::broker::{Broker, BrokerError, BrokerParts};
use waybill_broker::server::{self, BoundListener, NoCertificate};
use waybill_broker::settings::Settings;
use waybill_node::listener::{Address, Listener};
use waybill_s3::S3Listener;
use waybill_schemas::SchemaListener;
use waybill_tasks::Tasks;
use waybill_transport::Port;

/// Why a node does not start.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// Files that the configuration names are missing or inconsistent.
    #[error(transparent)]
    Config(#[from] Mistakes),
    /// The data directory is not writable. Unlike a mistake in the configuration this may pass, so a restart is worth trying.
    #[error(transparent)]
    Unwritable(Mistakes),
    /// A socket cannot be bound.
    #[error("{setting}: cannot listen on {address}: {source}. {}", listen_remedy(source))]
    Listen {
        /// The setting that names it.
        setting: &'static str,
        /// The address.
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

/// A running node.
pub struct Node {
    broker: Arc<Broker>,
    doors: Vec<BoundListener>,
    s3: Option<S3Listener>,
    schemas: Option<SchemaListener>,
    certificates: Arc<Certificates>,
    /// Read again for clients' certificates. A connector has no clients.
    config_file: Option<PathBuf>,
    serving: Tasks,
}

impl Node {
    /// Starts the node. The Kafka listeners are bound, but accept no clients yet.
    pub async fn start(config: &NodeConfig, metrics: PrometheusHandle) -> Result<Self, NodeError> {
        config.process.check_data_dir().map_err(NodeError::Unwritable)?;
        let (prepared, trust) = (config.prepare()?, config.trust()?);
        let mut doors = Vec::new();
        for listener in &config.listeners {
            let socket = bind("listeners", &listener.bind).await?;
            let tls = prepared.tls.as_ref().map(|keystore| keystore.config.clone());
            let told = Listener::new(listener.protocol, listener.advertised.clone());
            doors.push(BoundListener::new(socket, Arc::new(told), tls)?);
        }
        let settings = config.settings(doors.iter().map(|door| door.listener().clone()).collect());
        let mut page = None;
        if let (Some(address), Some(keystore)) = (&config.web.listener, prepared.tls.clone()) {
            let socket = bind("web.listener", address).await?;
            let (hosts, client) = (config.process.web_hosts.clone(), config.web.client.clone());
            page = Some((address, WebListener { socket, keystore, hosts, client }));
        }
        let mut s3 = None;
        if let Some(address) = &config.s3.listener {
            let settings =
                waybill_s3::Settings { hosts: config.process.web_hosts.clone(), ..config.s3.settings.clone() };
            let keystore = prepared.tls.clone().filter(|_| config.s3.uses_tls);
            s3 = Some(S3Listener { sockets: vec![bind("s3.listener", address).await?], keystore, settings });
        }
        let mut schemas = None;
        if let Some(address) = &config.schemas.listener {
            let (hosts, sockets) = (config.process.web_hosts.clone(), vec![bind("schema.listener", address).await?]);
            let settings = waybill_schemas::Settings { hosts, ..config.schemas.settings.clone() };
            let keystore = prepared.tls.clone().filter(|_| config.schemas.uses_tls);
            schemas = Some(SchemaListener { sockets, keystore, settings });
        }
        let node = Self::start_process(&config.process, prepared, settings, doors, metrics).await?;
        node.broker.logins.replace_trust(Arc::new(trust));
        if let Some((address, listener)) = page {
            tracing::info!(%address, "the web page is served over HTTPS");
            web::serve(node.broker.clone(), listener, &node.serving);
        }
        Ok(Node { s3, schemas, config_file: Some(config.process.file.clone()), ..node })
    }

    /// Starts a separate connector process.
    pub async fn start_connector(config: &ConnectorConfig, metrics: PrometheusHandle) -> Result<Self, NodeError> {
        config.process.check_data_dir().map_err(NodeError::Unwritable)?;
        Self::start_process(&config.process, config.prepare()?, config.settings(), Vec::new(), metrics).await
    }

    async fn start_process(
        config: &ProcessConfig,
        prepared: Prepared,
        settings: Settings,
        doors: Vec<BoundListener>,
        metrics: PrometheusHandle,
    ) -> Result<Self, NodeError> {
        let Prepared { identity, genesis, agreement, roster, directory, tls, ports, warnings, .. } = prepared;
        for warning in warnings {
            tracing::warn!("{warning}");
        }
        let identity = Arc::new(identity);
        let http_listener = bind("http.listener", &config.http_listener).await?;
        let peer_listener = match ports.peer {
            true => Some(bind("peer.listener", &config.peer_listener).await?),
            false => None,
        };
        let port = Port::new(peer_listener, ports.route);
        let connector_listener = match ports.connector {
            true => Some(bind("connector.listener", &config.connector_listener).await?),
            false => None,
        };
        let broker = Broker::start(BrokerParts {
            directory: directory.clone(),
            identity: identity.clone(),
            genesis: Arc::new(genesis),
            roster: Arc::new(roster),
            dir: config.data_dir.clone(),
            port: port.clone(),
            connector_listener,
            settings,
        })
        .await?;
        let (file, consensus) = (config.genesis.clone(), broker.ledgers.consensus.clone());
        let certificates = Arc::new(Certificates::new(file, consensus, identity.clone(), directory, tls));
        let serving = broker.tasks();
        // Serve health checks before the node has joined. `/readyz` reports that it has not.
        let hosts = config.web_hosts.iter().cloned().chain([config.http_listener.host.to_ascii_lowercase()]).collect();
        http::serve(broker.clone(), metrics, http_listener, hosts, &serving);
        waybill_folders::start(&broker, &config.folders, &serving);
        crate::backup::start(broker.ledgers.clone(), identity.clone(), &port, &serving);
        crate::joining::start(config, &agreement, (broker.clone(), identity), &serving);
        serving.restarting("certificates", certificates.clone(), Certificates::watch);
        Ok(Node { broker, doors, s3: None, schemas: None, certificates, config_file: None, serving })
    }

    /// The node's broker.
    pub fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }

    /// A handle for reloading keys and certificates while the node runs.
    pub fn renewal(&self) -> Renewal {
        Renewal {
            certificates: self.certificates.clone(),
            config_file: self.config_file.clone(),
            broker: self.broker.clone(),
        }
    }

    /// Waits until the node can serve reads, and lets Kafka clients in, if it has listeners for them.
    pub async fn open(&mut self) {
        self.broker.health.serves_reads().await;
        if let Some(listener) = self.s3.take() {
            tracing::info!("accepting S3 clients");
            waybill_s3::serve(self.broker.clone(), listener, &self.serving);
        }
        if let Some(listener) = self.schemas.take() {
            tracing::info!("accepting schema registry clients");
            waybill_schemas::serve(self.broker.clone(), listener, &self.serving);
        }
        let doors = std::mem::take(&mut self.doors);
        for door in &doors {
            let listener = door.listener();
            tracing::info!(listener = %listener.protocol, address = %listener.address, "accepting Kafka clients");
        }
        if !doors.is_empty() {
            server::serve(&self.broker, doors, &remote::handler(self.broker.clone()), &self.serving);
        }
    }

    /// Stops serving, answers what is in flight, flushes.
    pub async fn shutdown(self) {
        self.serving.shutdown().await;
        self.broker.shutdown().await;
    }
}

/// Reloads the keys and certificates that an operator has renewed.
pub struct Renewal {
    config_file: Option<PathBuf>,
    certificates: Arc<Certificates>,
    broker: Arc<Broker>,
}

impl Renewal {
    /// Reloads the certificates and the provider's keys, and generates a new key for group names if the old key's file was deleted.
    pub fn start(&self) {
        self.certificates.reload();
        if let Some(file) = &self.config_file {
            reload_trust(file, &self.broker.logins);
        }
        self.broker.logins.refresh_keys();
        let broker = self.broker.clone();
        // In the background, since the organisation's other nodes may be down.
        self.broker.tasks().job("group-key", async move { broker.renew_group_key().await });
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
    let bound = TcpListener::bind((address.host.as_str(), address.port)).await;
    bound.map_err(|source| NodeError::Listen { setting, address: address.clone(), source })
}
