//! Defines and dispatches the subcommands of `waybill network`.

use super::HideArguments;
use crate::cli::{CliError, DirArgument, NodeArguments, Output, choose, member_limits, recreate, take_over};
use std::path::PathBuf;
use waybill_types::Rules;
use waybill_types::network::Role;

#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum NetworkCommand {
    /// Build a genesis from the organisations' organisation.json files.
    Create(CreateArguments),
    /// Show who is in a genesis and who has signed it. Compare this with the other organisations before signing.
    Show {
        /// The genesis. By default, the node's.
        #[arg(conflicts_with = "dir")]
        genesis: Option<PathBuf>,
        #[command(flatten)]
        dir: DirArgument,
    },
    /// Sign a genesis, or the change that is pending in it. Nodes start once all organisations have signed the genesis.
    Sign {
        /// The genesis.
        genesis: PathBuf,
        /// The root's directory.
        #[arg(long, value_name = "DIR")]
        root: PathBuf,
        /// Confirm that the change replaces this organisation's root with another.
        #[arg(long)]
        hand_over: bool,
    },
    /// Propose that an organisation joins, or changes its nodes, keys or addresses.
    Join {
        /// The genesis.
        genesis: PathBuf,
        /// Its organisation.json.
        organisation: PathBuf,
        /// Its role: core, member or voter. By default it keeps its role, and a newcomer joins the core.
        #[arg(long)]
        role: Option<Role>,
    },
    /// Propose that an organisation enters or leaves the core, or that a member votes on its partners' topics.
    ///
    /// `waybill role` does the same without a file.
    #[command(hide = true)]
    Role {
        /// The genesis.
        genesis: PathBuf,
        /// Its name.
        organisation: String,
        /// core, member or voter.
        role: Role,
    },
    /// Propose that an organisation leaves.
    ///
    /// `waybill remove` does the same without a file.
    #[command(hide = true)]
    Leave {
        /// The genesis.
        genesis: PathBuf,
        /// Its name.
        organisation: String,
    },
    /// Synchronise a genesis file with the running network: submit its signed changes, and fetch those made by others.
    Sync {
        /// The genesis.
        genesis: PathBuf,
        /// Dismiss a node even if it has the only copy of some batches.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        node: NodeArguments,
    },
    /// Show which rules are in force, and which nodes have to be upgraded before newer ones are.
    Rules(RulesArguments),
    /// Show how much each member may make the core hold or, in the core, change that.
    Limit(member_limits::Arguments),
    /// Vote, in the core, that members no longer see each other. Lists the topics in which they still do.
    HideMembers(HideArguments),
    /// Continue the partitions that lost nodes of this organisation sequenced. Dismiss those nodes first.
    TakeOver(take_over::Arguments),
    /// Say which successor stays, after two restores from one backup.
    Choose(choose::Arguments),
    /// Re-create the system ledger on one node of the core, after its quorum is permanently lost.
    #[command(alias = "found-anew")]
    Recreate(recreate::Arguments),
}

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct RulesArguments {
    /// Make the node vote for newer rules without this node, which is down and may not know them. The vote lapses if
    /// that node returns before they are in force; afterwards it must be upgraded. May be repeated. The operators of a
    /// quorum must do the same.
    #[arg(long, value_name = "NODE")]
    pub without: Vec<u32>,
    #[command(flatten)]
    pub node: NodeArguments,
}

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct CreateArguments {
    /// The network's name.
    #[arg(long)]
    pub name: String,
    /// Each organisation's organisation.json.
    #[arg(required = true)]
    pub organisations: Vec<PathBuf>,
    /// Allow fewer than four organisations. One that runs several replicas, or the only one, must then be trusted by
    /// the others.
    #[arg(long)]
    pub allow_shared_trust: bool,
    /// An organisation joins or leaves once more than this percentage of all have signed: 50 means a majority, 99
    /// everyone.
    #[arg(long, value_name = "PERCENT", default_value_t = 50, value_parser = clap::value_parser!(u8).range(..=99))]
    pub approval_percent: u8,
    /// The initial rules, named after a release. Choose older ones if an organisation has not upgraded yet.
    #[arg(long, value_name = "RELEASE", default_value_t = Rules::NEWEST)]
    pub rules: Rules,
    /// The file to write.
    #[arg(short, long, value_name = "FILE", default_value = "genesis.json")]
    pub output: PathBuf,
}

pub(in crate::cli) fn run(command: NetworkCommand, out: &Output) -> Result<(), CliError> {
    match command {
        NetworkCommand::Create(arguments) => super::create(arguments, out),
        NetworkCommand::Show { genesis: Some(genesis), .. } => super::show(&genesis, out),
        NetworkCommand::Show { genesis: None, dir } => {
            super::show(&dir.find("a genesis file")?.load()?.process.genesis, out)
        }
        NetworkCommand::Sign { genesis, root, hand_over } => super::sign(&genesis, &root, hand_over, out),
        NetworkCommand::Join { genesis, organisation, role } => super::join(&genesis, &organisation, role, out),
        NetworkCommand::Role { genesis, organisation, role } => super::role(&genesis, &organisation, role, out),
        NetworkCommand::Leave { genesis, organisation } => super::leave(&genesis, &organisation, out),
        NetworkCommand::Sync { genesis, force, node } => super::sync(&genesis, force, &node, out),
        NetworkCommand::Rules(arguments) => super::rules(&arguments, out),
        NetworkCommand::Limit(arguments) => member_limits::run(arguments, out),
        NetworkCommand::HideMembers(arguments) => super::hide_members(&arguments, out),
        NetworkCommand::Choose(arguments) => choose::run(&arguments, out),
        NetworkCommand::TakeOver(arguments) => take_over::run(&arguments, out),
        NetworkCommand::Recreate(arguments) => recreate::run(&arguments, out),
    }
}
