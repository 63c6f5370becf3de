//! The command line.

/// Prints a line. Unlike with the standard one, a reader that has read enough (`| head`) is no error.
macro_rules! println {
    ($($words:tt)*) => {{
        let _ = $crate::cli::say(format_args!($($words)*));
    }};
}

mod access;
mod alerts;
mod client;
mod contract;
mod delivery;
mod dev;
mod evidence;
mod hold;
mod network;
mod node;
mod output;
mod payload;
mod receipt;

use clap::{Parser, Subcommand};
use node::Kind;
use output::{say, unwritten};
use std::path::PathBuf;
use std::process::ExitCode;
use waybill_gateway::config::Example;
use waybill_gateway::telemetry::LogFormat;
use waybill_ledger::genesis::split_address;
use waybill_types::Rules;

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
    /// Run one organisation's node, or make its keys.
    #[command(args_conflicts_with_subcommands = true)]
    Node {
        #[command(subcommand)]
        command: Option<NodeCommand>,
        #[command(flatten)]
        run: Option<RunArguments>,
    },
    /// Run an organisation's connector beside its storage, for gateways that have none.
    Connector(RunArguments),
    /// An organisation's offline root: it says who the organisation's nodes are, and agrees to networks.
    #[command(subcommand)]
    Org(OrgCommand),
    /// Make a network of organisations; join and leave one.
    #[command(subcommand)]
    Network(NetworkCommand),
    /// Show what partners offer and who asks for access; offer, ask, approve and decline.
    Access(access::AccessArguments),
    /// List failed checks and unusual behaviour; mark an alert as expected.
    Alerts(alerts::AlertsArguments),
    /// Pause a partner's pulls or writes in a topic; show such holds, release or revoke.
    Hold(hold::HoldArguments),
    /// Write, test and install a topic's rules; release or reject the batches that they hold.
    #[command(subcommand)]
    Contract(contract::ContractCommand),
    /// Batches that were not served in time: show claims, answer one, wait or skip.
    #[command(subcommand)]
    Delivery(delivery::DeliveryCommand),
    /// Erase what must not stay.
    #[command(subcommand)]
    Payload(payload::PayloadCommand),
    /// Configuration files.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Proofs of delivery that verify offline.
    #[command(subcommand)]
    Receipt(receipt::ReceiptCommand),
    /// Tell the story of a topic's offsets from the global ledger, or which replicas were caught signing two contents.
    Audit(AuditArguments),
}

#[derive(Debug, clap::Args)]
struct RunArguments {
    /// Its configuration file. `waybill config example` prints one with every setting.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// How log lines look.
    #[arg(long, value_enum, default_value = "human")]
    log_format: LogFormat,
}

#[derive(Debug, Subcommand)]
enum NodeCommand {
    /// Make a node's keys on its own machine, and a request for its organisation's root.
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
    /// Where the keys are to be.
    #[arg(long, value_name = "DIR", default_value = "keys")]
    keys: PathBuf,
    /// Where other nodes reach this one.
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    peer_address: String,
    /// Where other organisations pull what this one sends. A node without it is a witness.
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    connector_address: Option<String>,
    /// Make another key for the certificate, where the node has keys. It needs the new certificate at once.
    #[arg(long)]
    new_tls_key: bool,
    /// The request's file.
    #[arg(short, long, value_name = "FILE", default_value = "request.json")]
    output: PathBuf,
}

#[derive(Debug, Subcommand)]
enum OrgCommand {
    /// Make the root of a new organisation.
    Init {
        /// The organisation: 1 to 63 of a-z, 0-9 and '-'.
        org: String,
        /// Its directory: on a medium that is connected only when it is needed.
        #[arg(long, value_name = "DIR")]
        root: PathBuf,
    },
    /// Admit a node, and write its certificate.
    Admit {
        /// What `waybill node init` has written.
        request: PathBuf,
        /// The root's directory.
        #[arg(long, value_name = "DIR")]
        root: PathBuf,
        /// The certificate's file, or its directory. It belongs beside the node's keys, as tls.crt.der.
        #[arg(short, long, value_name = "FILE", default_value = "tls.crt.der")]
        output: PathBuf,
    },
    /// Stand for a node no longer: it was replaced, or lost with its keys.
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
    /// Put a genesis together from the organisations' public parts.
    Create(CreateArguments),
    /// Show who is in a genesis, and who has signed it: to be compared with the others before signing.
    Show {
        /// The genesis.
        genesis: PathBuf,
    },
    /// Agree to a genesis, or to the change that waits in it. Nodes start when all organisations have signed the genesis.
    Sign {
        /// The genesis.
        genesis: PathBuf,
        /// The root's directory.
        #[arg(long, value_name = "DIR")]
        root: PathBuf,
        /// The change gives the organisation another root than this one.
        #[arg(long)]
        hand_over: bool,
    },
    /// Propose that an organisation joins, or has other nodes, keys or addresses.
    Join {
        /// The genesis.
        genesis: PathBuf,
        /// Its organisation.json.
        organisation: PathBuf,
    },
    /// Propose that an organisation leaves.
    Leave {
        /// The genesis.
        genesis: PathBuf,
        /// Its name.
        organisation: String,
    },
    /// Bring a genesis and the running network together: signed changes take effect, and those of others are noted.
    Sync {
        /// The genesis.
        genesis: PathBuf,
        #[command(flatten)]
        node: NodeArguments,
    },
    /// Show which rules are in force, and which nodes have to be upgraded before newer ones are.
    Rules(RulesArguments),
}

#[derive(Debug, clap::Args)]
struct RulesArguments {
    /// Have the node vote for newer rules although this one is away and may not know them. The vote lapses if it comes back before they
    /// are in force; after that it has to be upgraded. May be repeated. Operators of a quorum have to do the same.
    #[arg(long, value_name = "NODE")]
    without: Vec<u32>,
    /// As JSON instead of a table.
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
    /// Fewer than four organisations: whoever runs several replicas, or the only one, is trusted by the others.
    #[arg(long)]
    allow_shared_trust: bool,
    /// An organisation joins or leaves when more than this share of all has signed that: 50 is the majority, 99 everybody.
    #[arg(long, value_name = "PERCENT", default_value_t = 50, value_parser = clap::value_parser!(u8).range(..=99))]
    approval_percent: u8,
    /// The rules to begin with, named after a release: where an organisation has no newer one yet.
    #[arg(long, value_name = "RELEASE", default_value_t = Rules::NEWEST)]
    rules: Rules,
    /// The file to write.
    #[arg(short, long, value_name = "FILE", default_value = "genesis.json")]
    output: PathBuf,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Say what is wrong with a node's configuration, a sentence per mistake, and with what it names.
    Check {
        /// It is a connector's.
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
    /// Where the network is kept.
    #[arg(long, default_value = "./waybill-data")]
    data_dir: PathBuf,
    /// Keep the network in a temporary directory and remove it at the end.
    #[arg(long, conflicts_with = "data_dir")]
    ephemeral: bool,
    /// Leave this organisation's node off, to see that the others go on. May be repeated.
    #[arg(long, value_name = "ORG")]
    without: Vec<String>,
    /// Run only this organisation's node. Other processes with the same data directory run the others. May be repeated.
    #[arg(long, value_name = "ORG", conflicts_with = "ephemeral")]
    only: Vec<String>,
    /// How many partitions a topic gets that does not say, as one that a client creates by writing to it.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(i32).range(1..=10_000))]
    num_partitions: i32,
    /// Do not create a topic when a client asks for its metadata, as with Kafka's auto.create.topics.enable=false.
    #[arg(long)]
    no_auto_create_topics: bool,
    /// How long an empty consumer group waits for more members before its first generation, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 0, value_parser = clap::value_parser!(u64).range(..=60_000))]
    group_initial_rebalance_delay_ms: u64,
    /// Open listeners with TLS and log-in as well: SSL, SASL_PLAINTEXT and SASL_SSL are two, three and four above each
    /// Kafka port, and the web page with a sign-in is five above. The certificates' authority is in DATA_DIR/ORG/tls/ca.pem.
    #[arg(long)]
    secure: bool,
    /// Make a user who can log in, or give one a new password. May be repeated. The list of processes shows it: passwords
    /// that matter are set by kafka-configs.
    #[arg(long, value_name = "ORG:NAME:PASSWORD", requires = "secure")]
    user: Vec<String>,
    /// Send an organisation's events to this URL, signed with the secret in DATA_DIR/ORG/webhook.secret. May be repeated for other
    /// organisations.
    #[arg(long, value_name = "ORG=URL")]
    webhook: Vec<String>,
    /// How log lines look.
    #[arg(long, value_enum, default_value = "human")]
    log_format: LogFormat,
}

/// Which running node to ask.
#[derive(Debug, clap::Args)]
struct NodeArguments {
    /// A node's HTTP address, host:port. The default is a node of the `waybill dev` network in the data directory.
    #[arg(long, value_name = "HOST:PORT", global = true)]
    node: Option<String>,
    /// The data directory of `waybill dev`.
    #[arg(long, default_value = "./waybill-data", global = true)]
    data_dir: PathBuf,
}

/// Which batches an audit tells of.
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
    /// What this organisation has sent, or got, or was refused.
    #[arg(long, value_name = "ORG", conflicts_with = "evidence")]
    organisation: Option<String>,
    /// What this consumer group has passed. Only nodes of its own organisation know that.
    #[arg(long, conflicts_with = "evidence")]
    group: Option<String>,
}

#[derive(Debug, clap::Args)]
struct AuditArguments {
    /// One topic; all that the node keeps, unless one is named.
    #[arg(long)]
    topic: Option<String>,
    /// The replicas that are proved to have signed two contents for one place, instead of what was delivered; of all
    /// ledgers, unless a topic is named (`__system` is the system ledger).
    #[arg(long)]
    evidence: bool,
    /// Who could read and write topics, and when, instead of what was delivered.
    #[arg(long, conflicts_with = "evidence")]
    permissions: bool,
    /// Only who could at this time: 2023-11-14, or 2023-11-14T22:13:20Z.
    #[arg(long, value_name = "TIME", requires = "permissions")]
    at: Option<String>,
    /// One partition only.
    #[arg(long, requires = "topic", conflicts_with = "permissions")]
    partition: Option<u32>,
    #[command(flatten)]
    narrowed: NarrowedArguments,
    /// As JSON instead of a table.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    node: NodeArguments,
}

/// Parses, does, and says in one sentence what went wrong.
pub fn run() -> ExitCode {
    let done = match Cli::parse().command {
        Command::Node { run: Some(arguments), .. } => return end(node::run(Kind::Node, &arguments)),
        Command::Connector(arguments) => return end(node::run(Kind::Connector, &arguments)),
        Command::Config(ConfigCommand::Check { connector, file }) => {
            return end(node::check(if connector { Kind::Connector } else { Kind::Node }, &file));
        }
        Command::Config(ConfigCommand::Example { connector }) => {
            say(format_args!("{}", if connector { Example::CONNECTOR } else { Example::NODE }.text.trim_end()))
        }
        Command::Node { command: Some(NodeCommand::Init(arguments)), .. } => node::init(&arguments),
        Command::Node { .. } => Err("node: name its configuration with --config FILE".into()),
        Command::Org(OrgCommand::Init { org, root }) => node::found(&org, &root),
        Command::Org(OrgCommand::Admit { request, root, output }) => node::admit(&request, &root, &output),
        Command::Org(OrgCommand::Dismiss { node, root }) => node::dismiss(node, &root),
        Command::Network(NetworkCommand::Create(arguments)) => network::create(arguments),
        Command::Network(NetworkCommand::Show { genesis }) => network::show(&genesis),
        Command::Network(NetworkCommand::Sign { genesis, root, hand_over }) => {
            network::sign(&genesis, &root, hand_over)
        }
        Command::Network(NetworkCommand::Join { genesis, organisation }) => network::join(&genesis, &organisation),
        Command::Network(NetworkCommand::Leave { genesis, organisation }) => network::leave(&genesis, &organisation),
        Command::Network(NetworkCommand::Sync { genesis, node }) => network::sync(&genesis, &node),
        Command::Network(NetworkCommand::Rules(arguments)) => network::rules(&arguments),
        Command::Access(arguments) => access::run(arguments),
        Command::Alerts(arguments) => alerts::run(arguments),
        Command::Hold(arguments) => hold::run(arguments),
        Command::Contract(command) => contract::run(command),
        Command::Delivery(command) => delivery::run(command),
        Command::Payload(command) => payload::run(command),
        Command::Dev(arguments) => dev::run(arguments),
        Command::Receipt(command) => receipt::run(&command),
        Command::Audit(arguments) => evidence::audit(&arguments),
    };
    end(done.map_err(Failure::Failed))
}

fn address(text: &str) -> Result<String, Reason> {
    split_address(text).map(|_| text.to_owned())
}

/// For commands that ask a node.
fn runtime() -> Result<tokio::runtime::Runtime, Reason> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| format!("the runtime does not start: {error}"))
}

/// `EX_CONFIG` of sysexits.h: starting again would not help.
const MISCONFIGURED: u8 = 78;

fn end(done: Result<(), Failure>) -> ExitCode {
    let (reason, code) = match done {
        Ok(()) => return ExitCode::SUCCESS,
        Err(Failure::Failed(reason)) => (reason, ExitCode::FAILURE),
        Err(Failure::Misconfigured(reason)) => (reason, ExitCode::from(MISCONFIGURED)),
    };
    output::complain(&reason);
    code
}

/// What a command that failed says.
type Reason = String;

/// How a command failed.
enum Failure {
    Failed(Reason),
    /// Whoever wrote the configuration has to mend it.
    Misconfigured(Reason),
}

impl From<Reason> for Failure {
    fn from(reason: Reason) -> Self {
        Failure::Failed(reason)
    }
}
