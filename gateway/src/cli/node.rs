//! `waybill node`, `waybill connector`, `waybill org` and `waybill config`: an organisation's processes, keys and configuration.

use super::CliError;
use crate::config::{ConnectorConfig, NodeConfig};
use crate::credentials::{NodeKeys, Request, Root};
use crate::logging;
use crate::node::{Node, NodeError};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use waybill_admin::telemetry;
use waybill_broker::broker::BrokerError;
use waybill_consensus::node as consensus;
use waybill_consensus::node::Stop;
use waybill_identity::key_file;
use waybill_storage::files::{self, Readers};
use waybill_tasks::Tasks;
use waybill_types::{NodeEntry, NodeId, OrgId};

/// What a configuration is for.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Node,
    Connector,
}

/// Leaves a margin within the ten seconds that a node is given to stop.
const SHUTDOWN_MAX: Duration = Duration::from_secs(8);

/// Runs a node or a connector until Ctrl-C or SIGTERM. SIGHUP reloads keys, certificates, sources and sinks.
pub(super) fn run(kind: Kind, arguments: &super::RunArguments) -> Result<(), CliError> {
    logging::log(arguments.log_format);
    let runtime = super::node_runtime()?;
    // Read now, since an upgrade may replace the file.
    let program = std::env::current_exe();
    let mut restarts = false;
    let ended = runtime.block_on(async {
        let mut interrupt = signal(SignalKind::interrupt()).map_err(CliError::System)?;
        let mut terminate = signal(SignalKind::terminate()).map_err(CliError::System)?;
        let mut hangup = signal(SignalKind::hangup()).map_err(CliError::System)?;
        // Reading a long journal blocks a thread, and a stop signal must not wait for that.
        let config = arguments.config.clone();
        let starting = Tasks::default().job("start", async move { start(kind, &config).await });
        let started = tokio::select! {
            started = starting => started.map_err(|error| CliError::NotStarted(format!("the start failed: {error}").into()))?,
            _ = interrupt.recv() => return Ok(()),
            _ = terminate.recv() => return Ok(()),
        };
        let mut node = started.map_err(|error| match error {
            // The service that has the secret may be back at the next start.
            NodeError::Config(mistakes) if key_file::command().is_some_and(|command| command.has_failed()) => {
                CliError::Config(mistakes)
            }
            NodeError::Config(mistakes) => CliError::Misconfigured(mistakes.to_string()),
            NodeError::Broker(BrokerError::Node(
                error @ (consensus::NodeError::Outdated(_) | consensus::NodeError::Superseded(_)),
            )) => CliError::Misconfigured(error.to_string()),
            NodeError::Broker(BrokerError::Node(error)) if error.is_damage() => {
                CliError::NotStarted(format!("{error}. Run `waybill recover`").into())
            }
            other => CliError::NotStarted(other.into()),
        })?;
        tell_systemd(&[sd_notify::NotifyState::Status("waiting for the other organisations")]);
        let (renewal, broker) = (node.renewal(), node.broker().clone());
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
        // The process keeps its id, so whatever supervises it need not help.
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
    if let Err(error) = sd_notify::notify(false, what) {
        tracing::warn!(%error, "failed to notify systemd");
    }
}

/// Reports problems in a configuration and in the files that it names.
pub(super) fn check(kind: Kind, config: &Path) -> Result<(), CliError> {
    let (what, checked) = match kind {
        Kind::Node => ("node", NodeConfig::load(config).and_then(|config| Ok((config.prepare()?, config.process)))),
        Kind::Connector => {
            ("connector", ConnectorConfig::load(config).and_then(|config| Ok((config.prepare()?, config.process))))
        }
    };
    let (prepared, process) = checked.map_err(|mistakes| CliError::Misconfigured(mistakes.to_string()))?;
    for warning in prepared.warnings.iter().chain(&process.doubts(&prepared)) {
        super::output::complain(&format!("warning: {warning}"));
    }
    println!("{what} {} of {} in network {}", prepared.identity.node, prepared.identity.org, prepared.genesis.name);
    Ok(())
}

/// Creates a node's keys, and the request for its organisation's root.
pub(super) fn init(arguments: &super::InitArguments) -> Result<(), CliError> {
    let who = (organisation(&arguments.org)?, NodeId(arguments.id));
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
    let mut keys = NodeKeys::make(&arguments.keys, who.0.clone(), who.1)?;
    if arguments.new_tls_key {
        keys.renew_tls_key()?;
    }
    if peer.is_empty() {
        println!(
            "This node has no address: it only dials out, and its organisation can only be a member. --address gives it one."
        );
    }
    let request = Request::new(&keys, who, peer, connector);
    request.save(&keys, &arguments.output)?;
    let certificate = arguments.keys.join(NodeKeys::CERTIFICATE);
    println!(
        "keys in {}\nNext, where the organisation's root is:\n  waybill org admit {} --root ROOT -o {}",
        arguments.keys.display(),
        arguments.output.display(),
        certificate.display()
    );
    Ok(())
}

/// Makes an organisation's offline root.
pub(super) fn found(org: &str, root: &Path) -> Result<(), CliError> {
    let root = Root::make(root, organisation(org)?)?;
    println!("the root of {org}. Keep it offline; what the others get is {}", root.public_part().display());
    Ok(())
}

/// Removes a node from its organisation.
pub(super) fn dismiss(node: u32, root: &Path) -> Result<(), CliError> {
    let mut root = Root::load(root)?;
    root.dismiss(NodeId(node))?;
    println!("{} no longer lists node {node}: `waybill network join` tells the others", root.public_part().display());
    println!("`waybill network sync` refuses that change while the node has the only copy of any batch");
    Ok(())
}

/// Admits a node to its organisation.
pub(super) fn admit(request: &Path, root: &Path, output: &Path) -> Result<(), CliError> {
    let mut root = Root::load(root)?;
    let output = &if output.is_dir() { output.join(NodeKeys::CERTIFICATE) } else { output.to_owned() };
    let before = root.part().nodes.clone();
    let certificate = root.admit(request)?;
    files::replace(output, &certificate, Readers::All).map_err(|error| CliError::file(output, error))?;
    println!("certificate in {}; {} names the node now", output.display(), root.public_part().display());
    let renewed = |now: &&NodeEntry| before.iter().any(|known| known.id == now.id && known.key != now.key);
    if let Some(node) = root.part().nodes.iter().find(renewed) {
        println!("node {} had another signing key: this one takes effect after `waybill network join`", node.id);
    }
    Ok(())
}

pub(super) fn organisation(name: &str) -> Result<OrgId, CliError> {
    OrgId::new(name).map_err(|error| CliError::Usage(format!("{name}: {error}")))
}
