//! Sets up the process's log on standard error, as lines for people or as JSON.

use std::io::IsTerminal;
use std::sync::atomic::{AtomicBool, Ordering};
use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::writer::MakeWriterExt;
use waybill_tasks::span;

static IS_QUIET: AtomicBool = AtomicBool::new(false);

/// The log format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormat {
    /// Human-readable lines.
    Human,
    /// One JSON object per line.
    Json,
}

/// Starts logging to standard error. `RUST_LOG` chooses what; the default is `info`.
pub fn log(format: LogFormat) {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| {
        // These libraries' info logs are noise to an operator. openraft also logs an error each time a member does not
        // respond, even for each read. Our links report that once, and the node says why a Raft group has stopped.
        EnvFilter::new("info,openraft=error,openraft::replication=off,openraft::core::raft_core=off,sled=warn")
    });

    let is_urgent = |line: &Metadata| *line.level() <= Level::WARN;
    let writer = std::io::stderr.with_filter(move |line| is_urgent(line) || !IS_QUIET.load(Ordering::Relaxed));
    let logs = tracing_subscriber::fmt().with_env_filter(with_fixed_directives(filter)).with_writer(writer);
    // Otherwise the subscriber would report a closed standard error on standard error, and panic.
    let logs = logs.log_internal_errors(false);
    // A second call changes nothing: tests start several networks in one process.
    let _ = match format {
        LogFormat::Human => logs.with_ansi(std::io::stderr().is_terminal()).try_init().map_err(drop),
        LogFormat::Json => logs.json().flatten_event(true).with_current_span(false).try_init().map_err(drop),
    };
}

/// While it is quiet, the log has only warnings and errors. `RUST_LOG` takes precedence.
pub fn set_quiet(is_quiet: bool) {
    IS_QUIET.store(is_quiet && std::env::var_os(EnvFilter::DEFAULT_ENV).is_none(), Ordering::Relaxed);
}

/// Adds the directives that apply whatever `RUST_LOG` says.
fn with_fixed_directives(filter: EnvFilter) -> EnvFilter {
    // s3s would log files' names at every level. A filter by module would hide the spans that name node and partition.
    let fixed = ["s3s=off".parse(), format!("{}=error", span::TARGET).parse()];
    fixed.into_iter().flatten().fold(filter, EnvFilter::add_directive)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use std::fs;

    #[test]
    fn a_filter_that_shows_one_module_keeps_the_node_and_the_partition() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let filter = with_fixed_directives(EnvFilter::new(concat!(module_path!(), "=warn")));
        let logs = tracing_subscriber::fmt().with_env_filter(filter).with_writer(file.reopen().unwrap());

        tracing::subscriber::with_default(logs.json().finish(), || {
            let node = span::node(2, "globex");
            span::partition(&node, "acme.orders", 7).in_scope(|| tracing::warn!("shown"));
        });

        let line: Value = serde_json::from_str(&fs::read_to_string(file.path()).unwrap()).unwrap();
        let node = json!({"name": "node", "id": "2", "org": "globex"});
        assert_eq!(line["spans"], json!([node, {"name": "partition", "topic": "acme.orders", "partition": 7}]));
    }
}
