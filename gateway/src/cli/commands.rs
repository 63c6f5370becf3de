//! The top-level commands, and the modules that run them.

use super::node::{Kind, NodeCommand};
use super::{
    CliError, Output, access, alerts, apply, approve, audit, backup, config, contract, delivery, dev, feed, file, find,
    fork, hold, init, install, invite, keys, manual, network, node, org, partner, password, payload, receipt, recover,
    s3, secure, statement, status,
};
use clap::Parser;

/// A Kafka-compatible broker for organisations that exchange data and do not trust each other.
#[derive(Debug, Parser)]
#[command(name = "waybill", version)]
pub(super) struct Cli {
    #[command(subcommand)]
    pub command: Command,
    /// Print JSON, for programs.
    #[arg(long, global = true)]
    pub json: bool,
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Run a network of four organisations in one process, to try Waybill.
    Dev(dev::Arguments),
    /// Found a network: create your organisation's root key and its first node.
    Init(init::InitArguments),
    /// Print an invitation code for another organisation, or for another node of yours.
    Invite(invite::Arguments),
    /// Join a network with an invitation code.
    Join(init::JoinArguments),
    /// Run a node as a systemd service, with TLS, an administrator and a daily backup.
    ///
    /// It does what `waybill secure` does, moves the node to /etc/waybill and /var/lib/waybill, starts it, and prints a client's
    /// properties. Run it as root, while the node does not run in a terminal. It can be repeated.
    Install(install::Arguments),
    /// Make a node demand TLS and a login, and create its administrator.
    ///
    /// It changes node.toml, closes the listeners that need no login, and prints a client's properties. It can be repeated.
    Secure(secure::Arguments),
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
        run: node::RunArguments,
    },
    /// Run an organisation's connector beside its storage, for gateways that have none.
    Connector(node::RunArguments),
    /// Manage an organisation's offline root key, which admits its nodes and signs for it in networks.
    #[command(subcommand)]
    Org(org::OrgCommand),
    /// Create, join or leave a network by passing files round, for roots that stay offline.
    #[command(subcommand)]
    Network(network::NetworkCommand),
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
    Config(config::ConfigCommand),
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
    Audit(audit::Arguments),
    /// Print a script that completes commands and options in a shell.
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
            Command::Backup(arguments) => backup::back_up(&arguments, out),
            Command::Restore(arguments) => backup::restore(arguments, out),
            Command::Recover(arguments) => recover::run(arguments, out),
            Command::Keys(command) => keys::run(command, out),
            Command::Alerts(arguments) => alerts::run(arguments, out),
            Command::File(arguments) => file::run(arguments, out),
            Command::Find(arguments) => find::run(&arguments, out),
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
            Command::Completions { shell } => manual::completions(shell, out),
        }
    }
}
