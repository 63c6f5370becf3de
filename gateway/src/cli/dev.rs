//! `waybill dev` runs a network of four organisations in one process, for trying Waybill out.

use super::{CliError, Output};
use crate::dev::{Dev, Options, User};
use crate::logging::{self, LogFormat};
use serde_json::json;
use std::path::PathBuf;
use tokio::signal::unix::{SignalKind, signal};
use waybill_admin::telemetry;

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// The first organisation's Kafka port; the others follow in steps of 100, and each node's HTTP port is one above
    /// its Kafka port. 0 lets the system choose.
    #[arg(long, default_value_t = 9092)]
    port: u16,
    /// The network's data directory.
    #[arg(long, default_value = "./waybill-data")]
    data_dir: PathBuf,
    /// Keep the network in a temporary directory and remove it at the end.
    #[arg(long, conflicts_with = "data_dir")]
    ephemeral: bool,
    /// Leave this organisation's node off, to see that the others keep working. May be repeated.
    #[arg(long, value_name = "ORG")]
    without: Vec<String>,
    /// Run only this organisation's node. Other processes with the same data directory run the others. May be repeated.
    #[arg(long, value_name = "ORG", conflicts_with = "ephemeral")]
    only: Vec<String>,
    /// The default number of partitions, for example for a topic that a client creates by writing to it.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(i32).range(1..=10_000))]
    num_partitions: i32,
    /// Who sequences topics that are created without waybill.ordering: network, owner or auto.
    #[arg(long, default_value = "network", value_name = "ORDERING")]
    default_ordering: waybill_ledger::state_machine::Ordering,
    /// Do not create a topic when a client asks for its metadata, as with Kafka's auto.create.topics.enable=false.
    #[arg(long)]
    no_auto_create_topics: bool,
    /// How long an empty consumer group waits for more members before its first generation, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 0, value_parser = clap::value_parser!(u64).range(..=60_000))]
    group_initial_rebalance_delay_ms: u64,
    /// Also open listeners with TLS and authentication: SSL, SASL_PLAINTEXT and SASL_SSL are two, three and four ports
    /// above each Kafka port, and the web page with a sign-in is five above. The CA certificate is
    /// DATA_DIR/ORG/tls/ca.pem.
    #[arg(long)]
    secure: bool,
    /// Create a user, or set a user's password. May be repeated. The password is visible in the process list, so set
    /// real ones with `waybill password`.
    #[arg(long, value_name = "ORG:NAME:PASSWORD", requires = "secure")]
    user: Vec<String>,
    /// Send an organisation's events to this URL, signed with the secret in DATA_DIR/ORG/webhook.secret. May be
    /// repeated for other organisations.
    #[arg(long, value_name = "ORG=URL")]
    webhook: Vec<String>,
    /// An organisation's own schema registry, for its topics with `waybill.schemas`. May be repeated for other
    /// organisations.
    #[arg(long, value_name = "ORG=URL")]
    schema_registry: Vec<String>,
    /// The log format. --json means json, and prints the addresses as JSON too.
    #[arg(long, value_enum, default_value = "human")]
    log_format: LogFormat,
}

/// Runs until Ctrl-C or SIGTERM.
pub(super) fn run(arguments: Arguments, out: &Output) -> Result<(), CliError> {
    let log_format = if out.is_json() { LogFormat::Json } else { arguments.log_format };
    out.claim();
    logging::log(log_format);
    // Keep the log quiet at first: messages from four nodes connecting to each other would bury the banner.
    let is_for_people = log_format == LogFormat::Human;
    logging::set_quiet(is_for_people);
    let metrics = telemetry::metrics();
    // Kept until the end, because dropping it deletes the directory.
    let temporary = if arguments.ephemeral {
        Some(tempfile::Builder::new().prefix("waybill-").tempdir().map_err(CliError::System)?)
    } else {
        None
    };
    let data_dir = temporary.as_ref().map_or(arguments.data_dir, |dir| dir.path().to_path_buf());
    let users: Result<Vec<User>, _> = arguments.user.iter().map(|user| user.parse()).collect();
    let options = Options {
        port: arguments.port,
        without: arguments.without,
        only: arguments.only,
        default_partitions: arguments.num_partitions,
        default_ordering: arguments.default_ordering,
        auto_create_topics: !arguments.no_auto_create_topics,
        initial_rebalance_delay_ms: arguments.group_initial_rebalance_delay_ms,
        secure: arguments.secure,
        webhooks: arguments.webhook,
        schema_registries: arguments.schema_registry,
        users: users.map_err(CliError::usage)?,
        ..Options::new(data_dir)
    };
    let runtime = super::node_runtime()?;
    runtime.block_on(async {
        let mut interrupt = signal(SignalKind::interrupt()).map_err(CliError::System)?;
        let mut terminate = signal(SignalKind::terminate()).map_err(CliError::System)?;
        let dev = tokio::select! {
            started = Dev::start(options, metrics) => started.map_err(|error| CliError::NotStarted(error.into()))?,
            _ = interrupt.recv() => return Ok(()),
            _ = terminate.recv() => return Ok(()),
        };
        // The JSON is printed on one line, so that a script can wait for it.
        let _ = out.document(if out.is_json() { json!(dev.endpoints()).to_string() } else { dev.banner() });
        logging::set_quiet(false);
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        logging::set_quiet(is_for_people);
        dev.shutdown().await;
        Ok(())
    })
}
