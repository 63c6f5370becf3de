//! Defines the options through which every command finds its node. None is needed if the machine has only one node.

use super::CliError;
use super::client::{DEV_DATA_DIR, Target, ask, fetch_report, find_dir};
use super::remote::{LoginArguments, Purpose, Remote};
use crate::dev::Endpoints;
use std::path::{Path, PathBuf};
use waybill_admin::operations::cards::ListCards;
use waybill_admin::operations::health::ShowStatus;
use waybill_setup::directory::NodeDir;

/// Where the help lists these options.
pub(super) const HEADING: &str = "Choosing a node";
const DIR_HELP: &str = "The node's directory. Not needed in that directory, or if this machine has only one node";

/// Which running node to ask: at its HTTP port or, as a user, at a Kafka listener.
#[derive(Debug, clap::Args)]
pub(super) struct NodeArguments {
    #[arg(long, value_name = "DIR", global = true, help = DIR_HELP, help_heading = HEADING)]
    pub dir: Option<PathBuf>,
    /// A node's HTTP address. The default is that of the node's directory, or of a running `waybill dev`.
    #[arg(long, value_name = "HOST:PORT", global = true, help_heading = HEADING)]
    pub node: Option<String>,
    /// The data directory of `waybill dev`. The default is ./waybill-data.
    #[arg(long, value_name = "DIR", global = true, help_heading = HEADING)]
    pub data_dir: Option<PathBuf>,
    #[command(flatten)]
    pub login: LoginArguments,
}

/// Which node is meant, for a command that only reads or writes its files.
#[derive(Debug, clap::Args)]
pub(super) struct DirArgument {
    #[arg(long, value_name = "DIR", help = DIR_HELP, help_heading = HEADING)]
    pub dir: Option<PathBuf>,
}

impl NodeArguments {
    /// Connects to a Kafka listener as a user, for requests that the HTTP port does not serve.
    pub async fn connect(&self) -> Result<Remote, CliError> {
        self.connect_for(Purpose::Using).await
    }

    /// Like `connect`, but chooses the node's address that suits `purpose`.
    pub async fn connect_for(&self, purpose: Purpose) -> Result<Remote, CliError> {
        if !self.names_port() {
            return self.login.connect_for(purpose, self.dir.as_deref()).await;
        }
        // A password is sent only to an address that the user has named, and never to one that an HTTP port reports.
        if self.login.is_given() || self.dir.is_some() {
            return Err(CliError::usage(
                "this command goes to a Kafka listener: name the node with --dir or --bootstrap-server, without --node and --data-dir",
            ));
        }
        let Some(port) = self.node.clone().map(|port| Target::port(port, None)) else {
            let all = Endpoints::load(self.dev_dir()).map_err(CliError::usage)?.organisations;
            let listeners = all.iter().filter(|it| it.trades).take(1).map(|it| it.kafka.to_string());
            return connect_anonymously(listeners.collect(), purpose).await;
        };
        let remote = connect_anonymously(ask(&port, &ShowStatus).await?.listeners, purpose).await?;
        // Check that both addresses lead to the same node. If the HTTP port is reached through a tunnel, the advertised
        // listener may belong to another node on this machine.
        let named = identity(&port).await?;
        let reached = identity(&Target::User(remote.another())).await.ok();
        if reached != Some(named) {
            return Err(CliError::Usage(format!(
                "the node at {port} sends clients to {}, where it cannot be recognised: name its listener with --bootstrap-server",
                remote.server()
            )));
        }
        Ok(remote)
    }
}

async fn connect_anonymously(listeners: Vec<String>, purpose: Purpose) -> Result<Remote, CliError> {
    if listeners.is_empty() {
        return Err(CliError::usage("that node has no Kafka listener: name one with --bootstrap-server"));
    }
    LoginArguments { bootstrap_server: Some(listeners.join(",")), command_config: None }
        .connect_for(purpose, None)
        .await
}

/// Returns what identifies a node: its number, and its network's organisations with their roots' fingerprints.
async fn identity(node: &Target) -> Result<(u32, String), CliError> {
    Ok((ask(node, &ShowStatus).await?.node, fetch_report(node, &ListCards).await?))
}

impl DirArgument {
    /// Finds the node's directory. If there is none, the error asks the user to name `what` instead.
    pub fn find(&self, what: &str) -> Result<NodeDir, CliError> {
        find_dir(self.dir.as_deref())?
            .ok_or_else(|| CliError::Usage(format!("name {what}, or the node's directory with --dir")))
    }

    /// The genesis file that is named, or else the node's.
    pub fn genesis(&self, named: Option<&Path>) -> Result<PathBuf, CliError> {
        let has_only_dev = || {
            let has_no_node = find_dir(self.dir.as_deref()).is_ok_and(|dir| dir.is_none());
            has_no_node && Endpoints::load(Path::new(DEV_DATA_DIR)).is_ok()
        };
        match named {
            Some(named) => Ok(named.to_owned()),
            None if has_only_dev() => Ok(Path::new(DEV_DATA_DIR).join("genesis.json")),
            None => Ok(self.find("the network's genesis file with --genesis")?.load()?.process.genesis),
        }
    }
}
