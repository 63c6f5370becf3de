//! Defines the top-level commands, and dispatches each to the module that runs it.

use super::node::{Kind, NodeCommand};
use super::{
    CliError, Output, access, alerts, apply, approve, audit, backup, clerk, config, contract, delivery, dev, feed,
    file, find, fork, group, help, hold, init, install, invite, keys, manual, network, node, org, partner, password,
    payload, receipt, recover, restore, s3, secure, statement, status, topic,
};
use clap::Parser;

/// A Kafka-compatible broker for organisations that exchange data and do not trust each other.
#[derive(Debug, Parser)]
#[command(name = "waybill", version)]
pub(super) struct Cli {
    #[command(subcommand)]
    pub command: Command,
    /// Print JSON, for programs.
    #[arg(long, global = true, display_order = 900)]
    pub json: bool,
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Try Waybill: run four organisations in one process.
    Dev(dev::Arguments),
    /// Found a network, with your root key and first node.
    Init(init::InitArguments),
    /// Print a code that invites a partner, or another node of yours.
    Invite(invite::Arguments),
    /// Join a network with an invitation code.
    Join(init::JoinArguments),
    /// Run a node under systemd, with TLS, logins and a daily backup.
    ///
    /// It does what `waybill secure` does, moves the node to /etc/waybill and /var/lib/waybill, starts it, and prints a
    /// client's properties. Run it as root, while the node does not run in a terminal. It can be repeated.
    Install(install::Arguments),
    /// Make a node demand TLS and a login, and create its administrator.
    ///
    /// It changes node.toml, closes the listeners that need no login, and prints a client's properties. It can be
    /// repeated.
    Secure(secure::Arguments),
    /// Show who is connected, what is pending, and what to do.
    Status(status::Arguments),
    /// Approve or decline a pending change to the network.
    Approve(approve::ApproveArguments),
    /// Make an organisation part of the core, a member, or a voter.
    Role(approve::RoleArguments),
    /// Remove an organisation from the network, or one of your nodes.
    Remove(approve::RemoveArguments),
    /// Set or change this node's address.
    Address(approve::AddressArguments),
    /// Run your node, or create its keys.
    #[command(args_conflicts_with_subcommands = true)]
    Node {
        #[command(subcommand)]
        command: Option<NodeCommand>,
        #[command(flatten)]
        run: node::RunArguments,
    },
    /// Run a connector beside its storage, for gateways without one.
    Connector(node::RunArguments),
    /// Manage your root key, and your organisation's legal name.
    ///
    /// The root admits the organisation's nodes, and signs for it in networks. It can stay offline.
    #[command(subcommand)]
    Org(org::OrgCommand),
    /// Change a network by passing files round; show its rules and limits.
    ///
    /// Files suit roots that stay offline. Otherwise `init`, `invite`, `join`, `role` and `remove` are shorter.
    #[command(subcommand)]
    Network(network::NetworkCommand),
    /// Create and manage topics; produce and consume records.
    Topic(topic::Arguments),
    /// Show the lag of consumer groups and share groups; reset them.
    Group(group::Arguments),
    /// Send, fetch, list and remove files of any size.
    File(file::FileArguments),
    /// Manage the access keys of the S3 endpoint.
    S3(s3::S3Arguments),
    /// Create a user, or change their password.
    ///
    /// Users log in with Kafka clients and on the web page. The password is asked for, or read from standard input. It
    /// is sent to the node, so use TLS from another machine.
    Password(password::Arguments),
    /// Create a user who sends and receives on the web page, for chosen partners.
    ///
    /// A clerk sees and writes only the topics whose other parties are all hers, and has no right on the cluster.
    Clerk(clerk::Arguments),
    /// Share topics with partners, and list what they share with you.
    Access(access::AccessArguments),
    /// List failed checks and unusual behaviour.
    Alerts(alerts::AlertsArguments),
    /// List partners, accept or decline their grants, and set budgets.
    Partner(partner::Arguments),
    /// Make the node agree with a TOML file, or export one.
    ///
    /// The file has partners, topics, grants, budgets, feeds, requests, ACLs and quotas. The command can be repeated,
    /// deletes no topic, and takes nothing away without --prune.
    Apply(apply::Arguments),
    /// Get an alert when a topic is silent for too long.
    ///
    /// It can also give a topic's consumers a header with each record's sender.
    Feed(feed::Arguments),
    /// Pause a partner's pulls or writes in a topic, or list such holds.
    Hold(hold::HoldArguments),
    /// Write and install contracts, and decide what they quarantine.
    #[command(subcommand)]
    Contract(contract::ContractCommand),
    /// Handle batches that their sender did not serve in time.
    #[command(subcommand)]
    Delivery(delivery::DeliverySubcommand),
    /// Erase records everywhere, or give up lost ones.
    #[command(subcommand)]
    Payload(payload::PayloadCommand),
    /// Back a running node up into a folder or a bucket.
    ///
    /// A later run brings that copy up to date. Only the organisation's root can read it.
    Backup(backup::Arguments),
    /// Test a backup with --check. To replace a lost node, begin with `recover`.
    ///
    /// The successor is made in the directory --dir.
    Restore(restore::RestoreArguments),
    /// After any accident: say what happened and what helps, and do it.
    ///
    /// It also says what would be lost, and changes nothing without --yes.
    Recover(recover::Arguments),
    /// List, encrypt or decrypt the keys of a node, connector or root.
    #[command(subcommand)]
    Keys(keys::KeysCommand),
    /// Check a configuration, or print an example.
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Find records by key, header, text or time.
    ///
    /// It searches all partitions, says how far it has looked, and fails if a match may be missing. On a lazy topic it
    /// signs for nothing without --pull.
    Find(find::Arguments),
    /// Export proofs of delivery, and verify them offline.
    #[command(subcommand)]
    Receipt(receipt::ReceiptCommand),
    /// Write what you and a partner sent each other in a month.
    ///
    /// The folder has totals, a table, the receipts, and what is missing.
    Statement(statement::Arguments),
    /// Export and verify proof that two histories were signed.
    #[command(subcommand)]
    Fork(fork::ForkCommand),
    /// Show past deliveries, past permissions, or replicas caught lying.
    Audit(audit::Arguments),
    /// List all commands, by job.
    Commands,
    /// Print a script that completes commands in a shell.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Print a man page, or write all of them into a directory.
    Man(manual::ManArguments),
}

impl Command {
    pub fn execute(self, out: &Output) -> Result<(), CliError> {
        match self {
            Command::Node { command: Some(NodeCommand::Init(arguments)), .. } => node::init(&arguments, out),
            Command::Node { run, .. } => node::run(Kind::Node, &run, out),
            Command::Connector(arguments) => node::run(Kind::Connector, &arguments, out),
            Command::Config(command) => config::run(command, out),
            Command::Org(command) => org::run(command, out),
            Command::Network(command) => network::run(command, out),
            Command::Init(arguments) => init::init(arguments, out),
            Command::Invite(arguments) => invite::run(arguments, out),
            Command::Join(arguments) => init::join(arguments, out),
            Command::Install(arguments) => install::run(arguments, out),
            Command::Secure(arguments) => secure::run(arguments, out),
            Command::Status(arguments) => status::run(&arguments, out),
            Command::Approve(arguments) => approve::approve(arguments, out),
            Command::Role(arguments) => approve::role(arguments, out),
            Command::Remove(arguments) => approve::remove(arguments, out),
            Command::Address(arguments) => approve::address(arguments, out),
            Command::Access(arguments) => access::run(arguments, out),
            Command::Backup(arguments) => backup::run(&arguments, out),
            Command::Restore(arguments) => restore::restore(arguments, out),
            Command::Recover(arguments) => recover::run(arguments, out),
            Command::Keys(command) => keys::run(command, out),
            Command::Alerts(arguments) => alerts::run(arguments, out),
            Command::Topic(arguments) => topic::run(arguments, out),
            Command::Group(arguments) => group::run(arguments, out),
            Command::File(arguments) => file::run(arguments, out),
            Command::Find(arguments) => find::run(&arguments, out),
            Command::Clerk(arguments) => clerk::run(arguments, out),
            Command::Password(arguments) => password::run(arguments, out),
            Command::S3(arguments) => s3::run(arguments, out),
            Command::Partner(arguments) => partner::run(arguments, out),
            Command::Apply(arguments) => apply::run(arguments, out),
            Command::Feed(arguments) => feed::run(arguments, out),
            Command::Hold(arguments) => hold::run(arguments, out),
            Command::Contract(command) => contract::run(command, out),
            Command::Delivery(command) => delivery::run(command, out),
            Command::Payload(command) => payload::run(command, out),
            Command::Dev(arguments) => dev::run(arguments, out),
            Command::Fork(command) => fork::run(&command, out),
            Command::Receipt(command) => receipt::run(&command, out),
            Command::Statement(arguments) => statement::run(arguments, out),
            Command::Audit(arguments) => audit::run(&arguments, out),
            Command::Man(arguments) => manual::man(arguments, out),
            Command::Commands => help::list(out),
            Command::Completions { shell } => manual::completions(shell, out),
        }
    }
}
