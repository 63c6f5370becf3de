//! `waybill node` and `waybill connector` run an organisation's processes. This module also creates a node's keys, and
//! checks a configuration.

use super::output::path;
use super::{CliError, DirArgument, Output};
use crate::logging::{self, LogFormat};
use crate::node::{Node, NodeError};
use serde_json::json;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use waybill_admin::telemetry;
use waybill_broker::broker::BrokerError;
use waybill_broker::settings::Review;
use waybill_consensus::node as consensus;
use waybill_consensus::node::Stop;
use waybill_identity::key_file;
use waybill_setup::config::{ConnectorConfig, NodeConfig};
use waybill_setup::credentials::{NodeKeys, Request};
use waybill_setup::directory::NodeDir;
use waybill_storage::fault::{Cause, Diagnose};
use waybill_tasks::Tasks;
use waybill_types::address::check_node_address;
use waybill_types::{NodeEntry, NodeId, OrgId};

#[derive(Debug, clap::Args)]
pub(super) struct RunArguments {
    /// Its configuration file. `waybill config example` prints one with every setting. By default, the one in its
    /// directory.
    #[arg(long, value_name = "FILE", conflicts_with = "dir")]
    config: Option<PathBuf>,
    #[command(flatten)]
    dir: DirArgument,
    /// The log format. --json means json.
    #[arg(long, value_enum, default_value = "human")]
    log_format: LogFormat,
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum NodeCommand {
    /// Create a node's keys on its own machine, and a request for its organisation's root to admit it.
    Init(InitArguments),
}

#[derive(Debug, clap::Args)]
pub(super) struct InitArguments {
    /// The organisation.
    #[arg(long)]
    org: String,
    /// The node's number: unique in the network, and its Kafka broker id.
    /// Other nodes cannot use the connector of node 0, because connector.node = 0 means a node's own.
    #[arg(long, value_parser = clap::value_parser!(u32).range(..=2_147_483_647))]
    id: u32,
    /// The directory for the keys.
    #[arg(long, value_name = "DIR", default_value = "keys")]
    keys: PathBuf,
    /// The one address at which other nodes reach this one and pull its payloads. With internal:HOST:PORT, only those
    /// of its own organisation do. A node without any address only dials out.
    #[arg(long, value_name = "HOST:PORT", value_parser = node_address, conflicts_with_all = ["peer_address", "connector_address"])]
    address: Option<String>,
    /// Instead of --address: the address at which other nodes reach this one.
    #[arg(long, value_name = "HOST:PORT", value_parser = node_address)]
    peer_address: Option<String>,
    /// With --peer-address: the address from which other organisations pull this node's payloads. A node without one is
    /// a witness.
    #[arg(long, value_name = "HOST:PORT", value_parser = node_address, requires = "peer_address")]
    connector_address: Option<String>,
    /// Replace the TLS key of a node that already has keys. The node then needs the new certificate at once.
    #[arg(long)]
    new_tls_key: bool,
    /// The request file to write.
    #[arg(short, long, value_name = "FILE", default_value = "request.json")]
    output: PathBuf,
}

/// The kind of process that a configuration file describes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Node,
    Connector,
}

impl Kind {
    /// Returns the path of this kind's configuration file in `dir`.
    pub fn config_in(self, dir: &NodeDir) -> PathBuf {
        match self {
            Kind::Node => dir.config(),
            Kind::Connector => dir.path().join("connector.toml"),
        }
    }
}

/// The time limit for a clean shutdown. It leaves a margin within the ten seconds that a node is given to stop.
const SHUTDOWN_MAX: Duration = Duration::from_secs(8);

/// Runs a node or a connector until Ctrl-C or SIGTERM. SIGHUP reloads keys, certificates, sources and sinks.
pub(super) fn run(kind: Kind, arguments: &RunArguments, out: &Output) -> Result<(), CliError> {
    let config = match &arguments.config {
        Some(config) => config.clone(),
        None => kind.config_in(&arguments.dir.find("its configuration with --config FILE")?),
    };
    out.claim();
    logging::log(if out.is_json() { LogFormat::Json } else { arguments.log_format });
    let runtime = super::node_runtime()?;
    // Read the program's path now, for a later restart, since an upgrade may replace the file in the meantime.
    let program = std::env::current_exe();
    let mut restarts = false;
    let ended = runtime.block_on(async {
        let mut interrupt = signal(SignalKind::interrupt()).map_err(CliError::System)?;
        let mut terminate = signal(SignalKind::terminate()).map_err(CliError::System)?;
        let mut hangup = signal(SignalKind::hangup()).map_err(CliError::System)?;
        // Start in a separate task, because reading a long journal blocks a thread, and a stop signal must not wait for
        // that.
        let starting = Tasks::default().job("start", async move { start(kind, &config).await });
        let started = tokio::select! {
            started = starting => started.map_err(|error| CliError::NotStarted(format!("the start failed: {error}").into()))?,
            _ = interrupt.recv() => return Ok(()),
            _ = terminate.recv() => return Ok(()),
        };
        let mut node = started.map_err(|error| match error {
            // If the key command has failed, allow a restart: the service that holds the secret may be back by then.
            NodeError::Config(mistakes) if key_file::command().is_some_and(|command| command.has_failed()) => {
                CliError::Config(mistakes)
            }
            NodeError::Config(mistakes) => CliError::Misconfigured(mistakes.to_string()),
            NodeError::Broker(BrokerError::Node(
                error @ (consensus::NodeError::Outdated(_) | consensus::NodeError::Superseded(_)),
            )) => CliError::Misconfigured(error.to_string()),
            NodeError::Broker(BrokerError::Node(error)) if matches!(error.diagnose(), Cause::JournalDamaged { .. }) => {
                CliError::NotStarted(format!("{error}. Run `waybill recover`").into())
            }
            other => CliError::NotStarted(other.into()),
        })?;
        tell_systemd(&[sd_notify::NotifyState::Status("waiting for the other organisations")]);
        let renewal = node.renewal();
        let broker = node.broker().clone();
        let renew = async {
            while hangup.recv().await.is_some() {
                renewal.start();
            }
            std::future::pending::<()>().await;
        };
        let open = async {
            node.open().await;
            tell_systemd(&[sd_notify::NotifyState::Ready, sd_notify::NotifyState::Status("takes part")]);
            std::future::pending::<()>().await;
        };
        let outdated = broker.ledgers.consensus.outdated();
        let ended = tokio::select! {
            () = open => Ok(()),
            () = renew => Ok(()),
            _ = interrupt.recv() => Ok(()),
            _ = terminate.recv() => Ok(()),
            reason = outdated => Err(CliError::Misconfigured(reason)),
            stop = broker.ledgers.consensus.must_stop() => match stop {
                Stop::Superseded(reason) => Err(CliError::Misconfigured(reason.to_string())),
                Stop::Restart => {
                    restarts = true;
                    Ok(())
                }
            },
        };
        if !restarts { tell_systemd(&[sd_notify::NotifyState::Stopping]); }
        if tokio::time::timeout(SHUTDOWN_MAX, node.shutdown()).await.is_err() {
            tracing::warn!("shutdown timed out: the next start will recover from disk");
        }
        ended
    });
    // Give remaining writers a moment to finish.
    runtime.shutdown_timeout(Duration::from_secs(1));
    if restarts {
        // Restart with `exec`, which keeps the process id, so no supervisor is needed.
        return Err(CliError::System(
            Command::new(program.map_err(CliError::System)?).args(std::env::args_os().skip(1)).exec(),
        ));
    }
    ended
}

async fn start(kind: Kind, config: &Path) -> Result<Node, NodeError> {
    let metrics = telemetry::metrics();
    match kind {
        Kind::Node => Node::start(&NodeConfig::load(config)?, metrics).await,
        Kind::Connector => Node::start_connector(&ConnectorConfig::load(config)?, metrics).await,
    }
}

/// Does nothing unless systemd is listening.
fn tell_systemd(what: &[sd_notify::NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(what) {
        tracing::warn!(%error, "failed to notify systemd");
    }
}

/// Reports problems in a configuration and in the files that it names.
pub(super) fn check(kind: Kind, config: &Path, out: &Output) -> Result<(), CliError> {
    let (what, checked) = match kind {
        Kind::Node => {
            let checked = |config: NodeConfig| Ok((config.prepare()?, config.weaknesses(), config.process));
            ("node", NodeConfig::load(config).and_then(checked))
        }
        Kind::Connector => {
            let checked =
                |config: ConnectorConfig| Ok((config.prepare()?, config.process.weaknesses(), config.process));
            ("connector", ConnectorConfig::load(config).and_then(checked))
        }
    };
    let (prepared, weaknesses, process) = checked.map_err(|mistakes| CliError::Misconfigured(mistakes.to_string()))?;
    let node = prepared.identity.node.0;
    let org = prepared.identity.org.as_str();
    let network = &prepared.genesis.name;
    out.fields(json!({ "process": what, "node": node, "organisation": org, "network": network, "warnings": [] }));
    for warning in prepared.warnings.iter().chain(&process.doubts(&prepared)) {
        super::output::complain(&format!("warning: {warning}"));
        out.push("warnings", warning.to_string().into());
    }
    say!(out, "{what} {node} of {org} in network {network}");
    super::secure::report(&weaknesses, out);
    Ok(())
}

/// Creates a node's keys, and the request for its organisation's root.
pub(super) fn init(arguments: &InitArguments, out: &Output) -> Result<(), CliError> {
    let org = organisation(&arguments.org)?;
    let id = NodeId(arguments.id);
    let one = arguments.address.clone().unwrap_or_default();
    let (peer, connector) = match arguments.peer_address.clone() {
        Some(peer) => (peer, arguments.connector_address.clone()),
        None => (one.clone(), Some(one)),
    };
    if connector.iter().any(|it| *it != peer && [it, &peer].iter().any(|it| NodeEntry::internal(it).is_some())) {
        return Err(CliError::usage(
            "a node with an internal address has no second one: use --address internal:HOST:PORT",
        ));
    }
    let mut keys = NodeKeys::make(&arguments.keys, org.clone(), id)?;
    if arguments.new_tls_key {
        keys.renew_tls_key()?;
    }
    if peer.is_empty() {
        say!(
            out,
            "This node has no address: it only dials out, and its organisation can only be a member. --address gives it one."
        );
    }
    let request = Request::new(&keys, org, id, peer, connector);
    request.save(&keys, &arguments.output)?;
    let certificate = arguments.keys.join(NodeKeys::CERTIFICATE);
    out.fields(json!({ "node": arguments.id, "keys": path(&arguments.keys), "request": path(&arguments.output) }));
    say!(
        out,
        "keys in {}\nNext, where the organisation's root is:\n  waybill org admit {} --root ROOT -o {}",
        arguments.keys.display(),
        arguments.output.display(),
        certificate.display()
    );
    Ok(())
}

pub(super) fn organisation(name: &str) -> Result<OrgId, CliError> {
    OrgId::new(name).map_err(|error| CliError::Usage(format!("{name}: {error}")))
}

fn node_address(text: &str) -> Result<String, CliError> {
    check_node_address(text).map(|()| text.to_owned()).map_err(CliError::Usage)
}
