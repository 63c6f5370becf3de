//! The command line.

/// Prints a line. Unlike the standard macro, it does not treat a closed pipe (`| head`) as an error.
macro_rules! println {
    ($($words:tt)*) => {{
        let _ = $crate::cli::say(format_args!($($words)*));
    }};
}

mod access;
mod alerts;
mod apply;
mod approve;
mod backup;
mod card;
mod client;
mod contract;
mod delivery;
mod dev;
mod error;
mod evidence;
mod feed;
mod file;
mod find;
mod fork;
mod found_anew;
mod hold;
mod init;
mod invite;
mod keys;
mod manual;
mod member_limits;
mod network;
mod node;
mod output;
mod partner;
mod password;
mod payload;
mod receipt;
mod recover;
#[cfg(test)]
mod reference;
mod remote;
mod s3;
mod statement;
mod status;
mod take_over;

pub use client::request;

use crate::config::Example;
use crate::logging::LogFormat;
use clap::{Parser, Subcommand};
use error::CliError;
use node::Kind;
use output::{say, unwritten};
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use waybill_tasks::Runtime;
use waybill_types::Rules;
use waybill_types::address::check_node_address;

/// A Kafka-compatible broker for organisations that exchange data and do not trust each other.
#[derive(Debug, Parser)]
#[command(name = "waybill", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a network of four organisations in one process, to try Waybill.
    Dev(DevArguments),
    /// Found a network: create your organisation's root key and its first node.
    Init(init::InitArguments),
    /// Print an invitation code for another organisation, or for another node of yours.
    Invite(invite::Arguments),
    /// Join a network with an invitation code.
    Join(init::JoinArguments),
    /// Show who is connected, what is pending, and what to do about it.
    Status(status::Arguments),
    /// Approve or decline a pending change to the network.
    Approve(approve::ApproveArguments),
    /// Make an organisation part of the core, a member, or a voting member.
    Role(approve::RoleArguments),
    /// Remove an organisation from the network, or one of your nodes.
    Remove(approve::RemoveArguments),
    /// Set or change this node's address.
    Address(approve::AddressArguments),
    /// Run an organisation's node, or create its keys.
    #[command(args_conflicts_with_subcommands = true)]
    Node {
        #[command(subcommand)]
        command: Option<NodeCommand>,
        #[command(flatten)]
        run: Option<RunArguments>,
    },
    /// Run an organisation's connector beside its storage, for gateways that have none.
    Connector(RunArguments),
    /// Manage an organisation's offline root key, which admits its nodes and signs for it in networks.
    #[command(subcommand)]
    Org(OrgCommand),
    /// Create, join or leave a network by passing files round, for roots that stay offline.
    #[command(subcommand)]
    Network(NetworkCommand),
    /// Send, fetch, list and remove files of any size.
    File(file::FileArguments),
    /// Manage the access keys of the S3 endpoint.
    S3(s3::S3Arguments),
    /// Create a user or change their password, for Kafka clients and the web page.
    ///
    /// The password is asked for, or read from standard input. It is sent to the node, so use TLS from another machine.
    Password(password::Arguments),
    /// Grant and revoke access to topics; list, offer, request, approve and decline it.
    Access(access::AccessArguments),
    /// List failed checks and unusual behaviour; mark an alert as expected.
    Alerts(alerts::AlertsArguments),
    /// Accept or decline what other organisations grant; drop their copies; set their budgets.
    Partner(partner::Arguments),
    /// Make partners, topics, grants, budgets, feeds, ACLs and quotas agree with a TOML file, or write one of today's state.
    ///
    /// It can be repeated, deletes no topic, and takes nothing away without --prune.
    Apply(apply::Arguments),
    /// Say when a topic expects something, and get an alert otherwise; give its consumers a header with each record's sender.
    Feed(feed::Arguments),
    /// Pause a partner's pulls or writes in a topic; show such holds, release or revoke.
    Hold(hold::HoldArguments),
    /// Write, test, install, list and remove contracts; release or reject quarantined batches.
    #[command(subcommand)]
    Contract(contract::ContractCommand),
    /// Handle batches that were not served in time: show or answer claims, wait or skip.
    #[command(subcommand)]
    Delivery(delivery::DeliverySubcommand),
    /// Erase records everywhere, or show the status of erasures.
    #[command(subcommand)]
    Payload(payload::PayloadCommand),
    /// Copy a running node into a folder or a bucket, or bring that copy up to date. Only the organisation's root can read it.
    Backup(backup::BackupArguments),
    /// Create the successor of a lost node from its backup, in the directory --dir.
    Restore(backup::RestoreArguments),
    /// After any accident: say what happened to a node, what would help, and what would be lost. With --yes, do it.
    Recover(recover::Arguments),
    /// Encrypt the keys of a node, a connector or a root; list them, or decrypt them.
    #[command(subcommand)]
    Keys(keys::KeysCommand),
    /// Check a configuration file, or print an example.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Find records by key, header, text or time, in all partitions of a topic.
    ///
    /// It says how far it has looked, and fails if a match may be missing. On a lazy topic it signs for nothing without --pull.
    Find(find::Arguments),
    /// Export and verify proofs of delivery. Verification works offline.
    #[command(subcommand)]
    Receipt(receipt::ReceiptCommand),
    /// Write what you and a partner have sent each other in a month: totals, a table, the receipts, and what is missing.
    Statement(statement::Arguments),
    /// Export and verify the proof that two histories of a partition were signed.
    #[command(subcommand)]
    Fork(fork::ForkCommand),
    /// Show the delivery history of topics, past permissions, or replicas caught signing conflicting messages.
    Audit(AuditArguments),
    /// Print a script that completes commands and options in a shell.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Print a man page, or write all of them into a directory.
    Man(manual::ManArguments),
}

#[derive(Debug, clap::Args)]
struct RunArguments {
    /// Its configuration file. `waybill config example` prints one with every setting.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// The log format.
    #[arg(long, value_enum, default_value = "human")]
    log_format: LogFormat,
}

#[derive(Debug, Subcommand)]
enum NodeCommand {
    /// Create a node's keys on its own machine, and a request for its organisation's root to admit it.
    Init(InitArguments),
}

#[derive(Debug, clap::Args)]
struct InitArguments {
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
    /// The one address at which other nodes reach this one and pull its payloads. With internal:HOST:PORT, only those of its own
    /// organisation do. A node without any address only dials out.
    #[arg(long, value_name = "HOST:PORT", value_parser = node_address, conflicts_with_all = ["peer_address", "connector_address"])]
    address: Option<String>,
    /// Instead of --address: the address at which other nodes reach this one.
    #[arg(long, value_name = "HOST:PORT", value_parser = node_address)]
    peer_address: Option<String>,
    /// With --peer-address: the address from which other organisations pull this node's payloads. A node without one is a witness.
    #[arg(long, value_name = "HOST:PORT", value_parser = node_address, requires = "peer_address")]
    connector_address: Option<String>,
    /// Replace the TLS key of a node that already has keys. The node then needs the new certificate at once.
    #[arg(long)]
    new_tls_key: bool,
    /// The request file to write.
    #[arg(short, long, value_name = "FILE", default_value = "request.json")]
    output: PathBuf,
}

#[derive(Debug, Subcommand)]
enum OrgCommand {
    /// Create the root of a new organisation.
    Init {
        /// The organisation: 1 to 63 of a-z, 0-9 and '-'.
        org: String,
        /// The root's directory. Keep it on a medium that is connected only when needed.
        #[arg(long, value_name = "DIR")]
        root: PathBuf,
    },
    /// Admit a node, and write its certificate.
    Admit {
        /// The request file from `waybill node init`.
        request: PathBuf,
        /// The root's directory.
        #[arg(long, value_name = "DIR")]
        root: PathBuf,
        /// The certificate's file, or its directory. It belongs beside the node's keys, as tls.crt.der.
        #[arg(short, long, value_name = "FILE", default_value = "tls.crt.der")]
        output: PathBuf,
    },
    /// State your organisation's legal name, address and register number for receipts, or list everybody's with their roots' fingerprints.
    Card(card::Arguments),
    /// Remove a node from the organisation, because it was replaced or lost with its keys.
    Dismiss {
        /// The node's number.
        node: u32,
        /// The root's directory.
        #[arg(long, value_name = "DIR")]
        root: PathBuf,
    },
}

#[derive(Debug, Subcommand)]
enum NetworkCommand {
    /// Build a genesis from the organisations' organisation.json files.
    Create(CreateArguments),
    /// Show who is in a genesis and who has signed it. Compare this with the other organisations before signing.
    Show {
        /// The genesis.
        genesis: PathBuf,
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
        role: Option<waybill_types::network::Role>,
    },
    /// Propose that an organisation enters or leaves the core, or that a member votes on its partners' topics.
    Role {
        /// The genesis.
        genesis: PathBuf,
        /// Its name.
        organisation: String,
        /// core, member or voter.
        role: waybill_types::network::Role,
    },
    /// Propose that an organisation leaves.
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
    HideMembers(network::HideArguments),
    /// Continue the partitions that lost nodes of this organisation ordered. Dismiss those nodes first.
    TakeOver(take_over::Arguments),
    /// Continue the system ledger on one node of the core, after its quorum is permanently lost.
    FoundAnew(found_anew::Arguments),
}

#[derive(Debug, clap::Args)]
struct RulesArguments {
    /// Make the node vote for newer rules without this node, which is down and may not know them. The vote lapses if
    /// that node returns before they are in force; afterwards it must be upgraded. May be repeated. The operators of a
    /// quorum must do the same.
    #[arg(long, value_name = "NODE")]
    without: Vec<u32>,
    /// Print JSON instead of a table.
    #[arg(long, conflicts_with = "without")]
    json: bool,
    #[command(flatten)]
    node: NodeArguments,
}

#[derive(Debug, clap::Args)]
struct CreateArguments {
    /// The network's name.
    #[arg(long)]
    name: String,
    /// Each organisation's organisation.json.
    #[arg(required = true)]
    organisations: Vec<PathBuf>,
    /// Allow fewer than four organisations. One that runs several replicas, or the only one, must then be trusted by
    /// the others.
    #[arg(long)]
    allow_shared_trust: bool,
    /// An organisation joins or leaves once more than this percentage of all have signed: 50 means a majority, 99
    /// everyone.
    #[arg(long, value_name = "PERCENT", default_value_t = 50, value_parser = clap::value_parser!(u8).range(..=99))]
    approval_percent: u8,
    /// The initial rules, named after a release. Choose older ones if an organisation has not upgraded yet.
    #[arg(long, value_name = "RELEASE", default_value_t = Rules::NEWEST)]
    rules: Rules,
    /// The file to write.
    #[arg(short, long, value_name = "FILE", default_value = "genesis.json")]
    output: PathBuf,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Check a node's configuration and the files that it names, and print each problem.
    Check {
        /// The file is a connector's configuration.
        #[arg(long)]
        connector: bool,
        /// The file.
        file: PathBuf,
    },
    /// Print a node.toml that explains every setting and has its default.
    Example {
        /// Print a connector.toml instead.
        #[arg(long)]
        connector: bool,
    },
}

#[derive(Debug, clap::Args)]
struct DevArguments {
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
    /// Who orders topics that are created without waybill.ordering: network, owner or auto.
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
    /// Send an organisation's events to this URL, signed with the secret in DATA_DIR/ORG/webhook.secret. May be repeated for other
    /// organisations.
    #[arg(long, value_name = "ORG=URL")]
    webhook: Vec<String>,
    /// An organisation's own schema registry, for its topics with `waybill.schemas`. May be repeated for other organisations.
    #[arg(long, value_name = "ORG=URL")]
    schema_registry: Vec<String>,
    /// The log format.
    #[arg(long, value_enum, default_value = "human")]
    log_format: LogFormat,
}

/// Which running node to ask: at its HTTP port or, with a login, at a Kafka listener.
#[derive(Debug, clap::Args)]
struct NodeArguments {
    /// The node's directory, with its node.toml. Not needed in that directory, or if you have set up only one on this machine.
    #[arg(long, value_name = "DIR", global = true)]
    dir: Option<PathBuf>,
    /// A node's HTTP address, host:port. The default is that of the node's directory, or of a running `waybill dev`.
    #[arg(long, value_name = "HOST:PORT", global = true)]
    node: Option<String>,
    /// The data directory of `waybill dev`.
    #[arg(long, default_value = client::DEV_DATA_DIR, global = true)]
    data_dir: PathBuf,
    #[command(flatten)]
    login: remote::LoginArguments,
}

/// Filters for an audit.
#[derive(Debug, clap::Args)]
struct NarrowedArguments {
    /// From this offset on.
    #[arg(long, value_name = "OFFSET", requires = "topic", conflicts_with = "evidence")]
    from: Option<u64>,
    /// Up to this offset.
    #[arg(long, value_name = "OFFSET", requires = "topic", conflicts_with = "evidence")]
    to: Option<u64>,
    /// Sent at this time or later: 2023-11-14, or 2023-11-14T22:13:20Z.
    #[arg(long, value_name = "TIME", conflicts_with = "evidence")]
    since: Option<String>,
    /// Sent at this time or earlier.
    #[arg(long, value_name = "TIME", conflicts_with = "evidence")]
    until: Option<String>,
    /// Only batches that this organisation sent, received or was refused.
    #[arg(long, value_name = "ORG", conflicts_with = "evidence")]
    organisation: Option<String>,
    /// Only batches that this consumer group has committed past. Ask a node of the group's own organisation.
    #[arg(long, conflicts_with = "evidence")]
    group: Option<String>,
}

#[derive(Debug, clap::Args)]
struct AuditArguments {
    /// The topic. By default, all topics that the node keeps.
    #[arg(long)]
    topic: Option<String>,
    /// Instead of deliveries, list replicas proved to have signed conflicting messages. Covers all ledgers unless a
    /// topic is named (`__system` is the system ledger).
    #[arg(long)]
    evidence: bool,
    /// Instead of deliveries, list who could read and write topics, and when.
    #[arg(long, conflicts_with = "evidence")]
    permissions: bool,
    /// Only the permissions at this time: 2023-11-14, or 2023-11-14T22:13:20Z.
    #[arg(long, value_name = "TIME", requires = "permissions")]
    at: Option<String>,
    /// One partition only.
    #[arg(long, requires = "topic", conflicts_with = "permissions")]
    partition: Option<u32>,
    #[command(flatten)]
    narrowed: NarrowedArguments,
    /// Print JSON instead of a table.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    node: NodeArguments,
}

/// Parses the command line, runs the command, and reports any failure in one sentence.
pub fn run(words: impl IntoIterator<Item = impl Into<OsString>>) -> ExitCode {
    match Cli::try_parse_from(words.into_iter().map(Into::into)) {
        Ok(cli) => execute(cli.command),
        // Also the help and the version.
        Err(error) => {
            let _ = error.print();
            ExitCode::from(error.exit_code() as u8)
        }
    }
}

fn execute(command: Command) -> ExitCode {
    let done = match command {
        Command::Node { run: Some(arguments), .. } => return end(node::run(Kind::Node, &arguments)),
        Command::Connector(arguments) => return end(node::run(Kind::Connector, &arguments)),
        Command::Config(ConfigCommand::Check { connector, file }) => {
            return end(node::check(if connector { Kind::Connector } else { Kind::Node }, &file));
        }
        Command::Config(ConfigCommand::Example { connector }) => {
            say(format_args!("{}", if connector { Example::CONNECTOR } else { Example::NODE }.text.trim_end()))
        }
        Command::Node { command: Some(NodeCommand::Init(arguments)), .. } => node::init(&arguments),
        Command::Node { .. } => Err(CliError::usage("node: name its configuration with --config FILE")),
        Command::Org(OrgCommand::Init { org, root }) => node::found(&org, &root),
        Command::Org(OrgCommand::Admit { request, root, output }) => node::admit(&request, &root, &output),
        Command::Org(OrgCommand::Card(arguments)) => card::run(arguments),
        Command::Org(OrgCommand::Dismiss { node, root }) => node::dismiss(node, &root),
        Command::Network(NetworkCommand::Create(arguments)) => network::create(arguments),
        Command::Network(NetworkCommand::Show { genesis }) => network::show(&genesis),
        Command::Network(NetworkCommand::Sign { genesis, root, hand_over }) => {
            network::sign(&genesis, &root, hand_over)
        }
        Command::Network(NetworkCommand::Join { genesis, organisation, role }) => {
            network::join(&genesis, &organisation, role)
        }
        Command::Network(NetworkCommand::Role { genesis, organisation, role }) => {
            network::role(&genesis, &organisation, role)
        }
        Command::Network(NetworkCommand::Leave { genesis, organisation }) => network::leave(&genesis, &organisation),
        Command::Network(NetworkCommand::Sync { genesis, force, node }) => network::sync(&genesis, force, &node),
        Command::Network(NetworkCommand::Rules(arguments)) => network::rules(&arguments),
        Command::Network(NetworkCommand::Limit(arguments)) => member_limits::run(arguments),
        Command::Network(NetworkCommand::HideMembers(arguments)) => network::hide_members(&arguments),
        Command::Network(NetworkCommand::TakeOver(arguments)) => take_over::run(&arguments),
        Command::Init(arguments) => init::init(arguments),
        Command::Invite(arguments) => invite::run(arguments),
        Command::Join(arguments) => init::join(arguments),
        Command::Status(arguments) => status::run(&arguments),
        Command::Approve(arguments) => approve::approve(arguments),
        Command::Role(arguments) => approve::role(arguments),
        Command::Remove(arguments) => approve::remove(arguments),
        Command::Address(arguments) => approve::address(arguments),
        Command::Access(arguments) => access::run(arguments),
        Command::Network(NetworkCommand::FoundAnew(arguments)) => found_anew::run(&arguments),
        Command::Backup(arguments) => backup::back_up(&arguments),
        Command::Restore(arguments) => backup::restore(arguments),
        Command::Recover(arguments) => recover::run(arguments),
        Command::Keys(command) => keys::run(command),
        Command::Alerts(arguments) => alerts::run(arguments),
        Command::File(arguments) => file::run(arguments),
        Command::Find(arguments) => find::run(&arguments),
        Command::Password(arguments) => password::run(arguments),
        Command::S3(arguments) => s3::run(arguments),
        Command::Partner(arguments) => partner::run(arguments),
        Command::Apply(arguments) => apply::run(arguments),
        Command::Feed(arguments) => feed::run(arguments),
        Command::Hold(arguments) => hold::run(arguments),
        Command::Contract(command) => contract::run(command),
        Command::Delivery(command) => delivery::run(command),
        Command::Payload(command) => payload::run(command),
        Command::Dev(arguments) => dev::run(arguments),
        Command::Fork(command) => fork::run(&command),
        Command::Receipt(command) => receipt::run(&command),
        Command::Statement(arguments) => statement::run(arguments),
        Command::Audit(arguments) => evidence::audit(&arguments),
        Command::Completions { shell } => manual::completions(shell),
        Command::Man(arguments) => manual::man(arguments),
    };
    end(done)
}

fn node_address(text: &str) -> Result<String, CliError> {
    check_node_address(text).map(|()| text.to_owned()).map_err(CliError::Usage)
}

/// For commands that ask a node.
fn runtime() -> Result<Runtime, CliError> {
    Runtime::single_threaded().map_err(CliError::NoRuntime)
}

/// For commands that run a node.
fn node_runtime() -> Result<Runtime, CliError> {
    Runtime::multi_threaded().map_err(CliError::NoRuntime)
}

fn end(done: Result<(), CliError>) -> ExitCode {
    let Err(error) = done else { return ExitCode::SUCCESS };
    output::complain(&error.to_string());
    error.exit_code()
}
