//! `waybill config` checks a configuration file, or prints an example.

use super::node::{self, Kind};
use super::{CliError, DirArgument, Output};
use std::path::PathBuf;
use waybill_setup::config::Example;

#[derive(Debug, clap::Subcommand)]
pub(super) enum ConfigCommand {
    /// Check a node's configuration and the files that it names, and print each problem.
    Check {
        /// The file is a connector's configuration.
        #[arg(long)]
        connector: bool,
        /// The file. By default, the one in the node's directory.
        #[arg(conflicts_with = "dir")]
        file: Option<PathBuf>,
        #[command(flatten)]
        dir: DirArgument,
    },
    /// Print a node.toml that explains every setting and has its default.
    Example {
        /// Print a connector.toml instead.
        #[arg(long)]
        connector: bool,
    },
}

pub(super) fn run(command: ConfigCommand, out: &Output) -> Result<(), CliError> {
    match command {
        ConfigCommand::Check { connector, file: Some(file), .. } => {
            node::check(if connector { Kind::Connector } else { Kind::Node }, &file, out)
        }
        ConfigCommand::Check { connector, file: None, dir } => {
            let dir = dir.find("a configuration file")?;
            let kind = if connector || dir.connector_config().is_some() { Kind::Connector } else { Kind::Node };
            node::check(kind, &kind.config_in(&dir), out)
        }
        ConfigCommand::Example { connector } => {
            out.say(if connector { Example::CONNECTOR } else { Example::NODE }.text.trim_end())
        }
    }
}
