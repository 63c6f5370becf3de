//! `waybill dev`.

use super::{CliError, DevArguments};
use crate::dev::{Dev, Options, User};
use crate::logging;
use tokio::signal::unix::{SignalKind, signal};
use waybill_admin::telemetry;

/// Runs until Ctrl-C or SIGTERM.
pub(super) fn run(arguments: DevArguments) -> Result<(), CliError> {
    logging::log(arguments.log_format);
    // Four nodes that find and lose each other would bury the banner.
    let is_for_people = arguments.log_format == logging::LogFormat::Human;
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
        println!("{}", dev.banner());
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
