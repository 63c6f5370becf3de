//! `waybill approve`, `role`, `remove` and `address` each propose or approve a change of the network.
//!
//! The command itself computes the bytes that the root signs, and the words that operators compare, from the change and
//! the genesis. A compromised node therefore cannot make an offline root sign anything other than the change that the
//! operator has named.

use super::client::{Preferred, Target, ask, fetch_report, send, show_report};
use super::confirm::Repeated;
use super::error::AskError;
use super::network::{check_same_network, rules_in_force};
use super::node::organisation;
use super::output::complain;
use super::{CliError, NodeArguments, Output, runtime};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};
use waybill_admin::dispatch::Format;
use waybill_admin::operations::invitations::{Inviter, ShowInviter};
use waybill_admin::operations::network::ListChanges;
use waybill_admin::operations::network::proposals::{ListProposals, ProposalCommand, Proposed};
use waybill_admin::operations::network::unpulled::ListUnpulled;
use waybill_admin::wire::Hex;
use waybill_identity::proposal::{describe, words};
use waybill_ledger::genesis::{Agreement, parse_changes};
use waybill_ledger::roster::{ChangeError, Roster};
use waybill_node::joining::Approval;
use waybill_setup::config::ProcessConfig;
use waybill_setup::credentials::{CredentialsError, IF_THE_ROOT_IS_LOST, NodeKeys, Root};
use waybill_setup::directory::{Listening, node_address};
use waybill_tasks::Runtime;
use waybill_types::network::Role;
use waybill_types::{NetworkChange, NodeId, OrgId, OrganisationNodes};

/// How long the node may take to write a change to its genesis file.
const FILE_TIMEOUT: Duration = Duration::from_secs(15);
const FILE_POLL: Duration = Duration::from_millis(50);

#[derive(Debug, clap::Args)]
pub(super) struct Signing {
    /// The organisation's root, if it has been taken offline.
    #[arg(long, value_name = "DIR")]
    root: Option<PathBuf>,
    /// With a login: your copy of the network's genesis file, of any age. The node's answer is checked against it.
    #[arg(long, value_name = "FILE")]
    genesis: Option<PathBuf>,
    #[command(flatten)]
    pub node: NodeArguments,
}

#[derive(Debug, clap::Args)]
pub(super) struct ApproveArguments {
    /// The organisation that the change is about.
    org: String,
    /// The change's words, as that organisation has read them to you. Only a change with these words is signed.
    words: Vec<String>,
    /// Refuse the change instead, or withdraw it if you have proposed it.
    #[arg(long, conflicts_with = "root")]
    decline: bool,
    /// Dismiss a node of yours even if it has the only copy of some batches.
    #[arg(long, conflicts_with = "decline")]
    force: bool,
    #[command(flatten)]
    signing: Signing,
}

#[derive(Debug, clap::Args)]
pub(super) struct RoleArguments {
    /// The organisation.
    org: String,
    /// core, member, or voter: a member that also votes on the topics to which it is a party.
    role: Role,
    #[command(flatten)]
    signing: Signing,
}

#[derive(Debug, clap::Args)]
pub(super) struct RemoveArguments {
    /// The organisation.
    org: String,
    /// Remove only this node of your own organisation.
    #[arg(value_name = "NODE")]
    number: Option<u32>,
    /// Remove the node even if it has the only copy of some batches.
    #[arg(long, requires = "number", conflicts_with = "check")]
    force: bool,
    /// Only say which batches between you and the organisation have not been pulled, and remove nothing.
    #[arg(long, conflicts_with = "number")]
    check: bool,
    #[command(flatten)]
    signing: Signing,
}

#[derive(Debug, clap::Args)]
pub(super) struct AddressArguments {
    /// Where others reach this node from now on. With internal:HOST:PORT, only your own nodes do.
    #[arg(value_name = "HOST:PORT", value_parser = node_address)]
    address: String,
    #[command(flatten)]
    signing: Signing,
}

/// Signs or declines a pending change.
pub(super) fn approve(
    ApproveArguments { org, words: typed, decline, force, signing }: ApproveArguments,
    out: &Output,
) -> Result<(), CliError> {
    let org = organisation(&org)?;
    let context = NetworkChangeContext::open(&signing)?;
    let roster = context.roster();
    let network = context.agreement.genesis.network_id();
    let typed = typed.join(" ");
    let mut all: Vec<Proposed> = context.runtime.block_on(ask(&context.address, &ListProposals))?;
    all.retain(|proposed| proposed.change.0.part.org.id == org);
    let listed = |it: &Proposed| format!("\n  {}: {}", describe(roster, &it.change.0), words(network, &it.change.0));
    let chosen: Vec<_> = all.iter().filter(|it| typed.is_empty() || words(network, &it.change.0).are(&typed)).collect();
    let all: String = all.iter().map(listed).collect();
    let Proposed { id, change: Hex(change), admission, needs_us, waits_for } = match chosen[..] {
        [one] => one.clone(),
        [] if all.is_empty() => {
            return Err(CliError::Usage(format!("no change of {org} waits for approval: see `waybill status`")));
        }
        [] => {
            return Err(CliError::Usage(format!(
                "the words differ, so nothing was signed. Ask {org} again. This is pending:{all}"
            )));
        }
        _ => {
            return Err(CliError::Usage(format!(
                "several changes of {org} are pending: add the words of one to the command:{all}"
            )));
        }
    };
    let what = describe(roster, &change);
    out.fields(json!({ "organisation": org.as_str(), "change": what, "words": words(network, &change).to_string() }));
    if decline {
        return context.post(&format!("Declined: {what}."), &ProposalCommand::Decline { id }, out);
    }
    if !needs_us {
        say!(out, "{what}: this needs no further signature of {}. It waits for {waits_for}.", context.org);
        return Ok(());
    }
    context.warn_of_unpulled(&change.part, out);
    let approval = context.root(&signing)?.approve(roster, &change, admission.as_ref().map(|it| &it.0));
    let Approval { consent, certificate } = approval?;
    let command = ProposalCommand::Approve { id, consent: Hex(consent), certificate: certificate.map(Hex), force };
    context.post(&format!("Approved: {what}.\nIts words: {}", words(network, &change)), &command, out)
}

/// Proposes another role for an organisation.
pub(super) fn role(RoleArguments { org, role, signing }: RoleArguments, out: &Output) -> Result<(), CliError> {
    let org = organisation(&org)?;
    let context = NetworkChangeContext::open(&signing)?;
    if context.roster().role(&org) == Some(role) {
        return Err(CliError::Usage(format!("the role of {org} is {role} already")));
    }
    context.propose(&signing, context.roster().change_with_role(context.part(&org)?, role), false, out)
}

/// Proposes that an organisation leaves, or one of our nodes.
pub(super) fn remove(
    RemoveArguments { org, number, force, check, signing }: RemoveArguments,
    out: &Output,
) -> Result<(), CliError> {
    let org = organisation(&org)?;
    let context = NetworkChangeContext::open(&signing)?;
    let mut part = context.part(&org)?;
    match number.map(NodeId) {
        None => part.nodes.clear(),
        Some(_) if org != context.org => {
            return Err(CliError::Usage(format!("only {org} itself removes one of its nodes")));
        }
        Some(id) if part.nodes.iter().all(|node| node.id != id) => {
            return Err(CliError::Usage(format!("{org} has no node {id}")));
        }
        Some(id) if part.nodes.len() == 1 => {
            return Err(CliError::Usage(format!("node {id} is the last of {org}: to leave, name no node")));
        }
        Some(id) => part.nodes.retain(|node| node.id != id),
    }
    if part.nodes.is_empty() && context.roster().organisations().count() == 1 {
        return Err(CliError::Usage(format!("{org} is the only organisation in the network: stop its nodes instead")));
    }
    if check {
        let request = ListUnpulled { organisation: org.clone(), format: out.format() };
        context.runtime.block_on(show_report(&context.address, &request, out))?;
        return Repeated::typed(out).without_flag("--check").say(&format!("To remove {org}, run"), out);
    }
    context.warn_of_unpulled(&part, out);
    context.propose(&signing, context.change_to(part)?, force, out)
}

/// Gives this node another address, or its first.
pub(super) fn address(AddressArguments { address, signing }: AddressArguments, out: &Output) -> Result<(), CliError> {
    let context = NetworkChangeContext::open(&signing)?;
    if let Some(answering) = context.answering.filter(|answering| *answering != context.node) {
        return Err(CliError::Usage(format!(
            "{} is node {answering}, but the directory is that of node {}: name the right one with --dir",
            context.address, context.node
        )));
    }
    let mut part = context.part(&context.org)?;
    for node in part.nodes.iter_mut().filter(|node| node.id == context.node) {
        if let Some(apart) = node.connector_address.as_ref().filter(|it| **it != node.peer_address) {
            say!(out, "Partners will pull payloads at the new address too, and no longer at {apart}.");
        }
        node.peer_address.clone_from(&address);
        node.connector_address = node.connector_address.as_ref().map(|_| address.clone());
    }
    context.propose(&signing, context.change_to(part)?, false, out)?;
    let listener =
        Listening { address: Some(address.clone()), ..Listening::default() }.peer_listener().unwrap_or_default();
    out.fields(json!({ "address": address, "peer_listener": listener }));
    // The node reads its address from the genesis file at startup, and updates that file shortly after each change.
    let first = match &context.config {
        None => Some("make sure that it has the change: by follow.genesis, or `waybill network sync`"),
        Some(config) if !config.follows_genesis => {
            Some("run `waybill network sync` on that file, once the change is in force")
        }
        Some(config) if context.wait_for_address_in(&config.genesis, &address) => None,
        Some(_) => Some("wait until that file has it"),
    };
    say!(
        out,
        "Set peer.listener = \"{listener}\" in node.toml, or whatever that address leads to, and restart the node."
    );
    if let Some(first) = first {
        let file = context.config.map_or("its genesis file".into(), |config| config.genesis.display().to_string());
        say!(out, "It reads its address from {file}, so first {first}.");
    }
    Ok(())
}

/// The context of a command that changes the network: the node that it talks to, and the network's current membership.
pub(super) struct NetworkChangeContext {
    /// The node's configuration. It is `None` if the command uses a login, because it may then run on another machine.
    config: Option<ProcessConfig>,
    pub address: Target,
    pub org: OrgId,
    node: NodeId,
    /// The node at `address`, if it has said who it is. With `--node`, that can be another of the organisation's nodes.
    answering: Option<NodeId>,
    pub agreement: Agreement,
    pub runtime: Runtime,
}

impl NetworkChangeContext {
    pub fn open(signing: &Signing) -> Result<Self, CliError> {
        let runtime = runtime()?;
        let (config, address) = match signing.node.login.is_given() {
            true => (None, signing.node.address(Preferred::Trader)?),
            false => signing.node.configured().map(|(config, address)| (Some(config.process), address))?,
        };
        let genesis = signing.genesis.as_ref().or(config.as_ref().map(|config| &config.genesis));
        let genesis = genesis.ok_or_else(|| {
            CliError::usage("name a copy of the node's genesis.json with --genesis: it says which network is meant")
        })?;
        let mut agreement = Agreement::load(genesis)?.unchanged();
        let (org, node) = match &config {
            Some(config) => NodeKeys::owner(&config.keys)?,
            None => {
                let Inviter { node: Hex(entry), .. } = runtime.block_on(ask(&address, &ShowInviter))?;
                (entry.org, entry.id)
            }
        };
        let answering = runtime.block_on(check_same_network(&address, &agreement.genesis))?;
        if let Some(other) = answering.as_ref().filter(|entry| entry.org != org) {
            return Err(CliError::Usage(format!(
                "{address} is a node of {}, but the directory is one of {org}: name the right one with --dir",
                other.org
            )));
        }
        let answering = answering.map(|entry| entry.id);
        let changes = runtime.block_on(send(&address, &ListChanges))?;
        let changes =
            parse_changes(&changes).map_err(|error| AskError::InvalidResponse(address.to_string(), error.into()))?;
        agreement
            .catch_up(&changes)
            .map_err(|error| CliError::Usage(format!("{address} runs another network: {error}")))?;
        Ok(NetworkChangeContext { config, address, org, node, answering, agreement, runtime })
    }

    pub fn roster(&self) -> &Roster {
        self.agreement.roster()
    }

    fn part(&self, org: &OrgId) -> Result<OrganisationNodes, CliError> {
        self.roster()
            .part(org)
            .cloned()
            .ok_or_else(|| CliError::Usage(format!("there is no organisation {org} in the network")))
    }

    fn change_to(&self, part: OrganisationNodes) -> Result<NetworkChange, CliError> {
        Ok(self.roster().change_under(self.runtime.block_on(rules_in_force(&self.address))?, part))
    }

    /// Asks the node to describe the batches that would never be delivered if `org` left now.
    fn unpulled(&self, org: &OrgId) -> Result<String, CliError> {
        let request = ListUnpulled { organisation: org.clone(), format: Format::Table };
        self.runtime.block_on(fetch_report(&self.address, &request))
    }

    /// Prints the batches that have not been pulled, if the change removes an organisation. A node of an earlier
    /// release cannot report them, so a failure is only a warning.
    fn warn_of_unpulled(&self, next: &OrganisationNodes, out: &Output) {
        if next.nodes.is_empty() {
            match self.unpulled(&next.org.id) {
                Ok(said) => say!(out, "{said}"),
                Err(error) => complain(&format!("warning: the node does not say what has not been pulled: {error}")),
            }
        }
    }

    /// Waits until the genesis file gives this node the address. Returns false on timeout.
    fn wait_for_address_in(&self, genesis: &Path, address: &str) -> bool {
        let has_it = |file: Agreement| file.roster().node(self.node).is_some_and(|node| node.peer_address == address);
        let deadline = Instant::now() + FILE_TIMEOUT;
        while !Agreement::load(genesis).is_ok_and(has_it) {
            if Instant::now() >= deadline {
                return false;
            }
            thread::sleep(FILE_POLL);
        }
        true
    }

    pub fn root(&self, signing: &Signing) -> Result<Root, CliError> {
        let offline = || {
            CliError::Usage(format!(
                "this needs the root of {}, which is not here: name its directory with --root. {IF_THE_ROOT_IS_LOST}",
                self.org
            ))
        };
        let dir: &Path = signing
            .root
            .as_ref()
            .or(self.config.as_ref().and_then(|config| config.root.as_ref()))
            .ok_or_else(offline)?;
        match Root::load(dir) {
            Err(CredentialsError::NoRoot(_)) if signing.root.is_none() => Err(offline()),
            Ok(root) if root.part().org.id != self.org => Err(CliError::Usage(format!(
                "{} has the root of {}, but this node belongs to {}",
                dir.display(),
                root.part().org.id,
                self.org
            ))),
            loaded => Ok(loaded?),
        }
    }

    /// Signs a change if it needs our root's signature, and asks the node to collect the other organisations'
    /// signatures.
    fn propose(&self, signing: &Signing, mut change: NetworkChange, force: bool, out: &Output) -> Result<(), CliError> {
        let roster = self.roster();
        let is_ours = change.part.org.id == self.org;
        if let Err(error @ ChangeError::Invalid(_)) = roster.check(&change) {
            return Err(CliError::usage(error));
        }
        let missing = roster.missing_signatures(&change);
        let counts = missing.own && is_ours || missing.others > 0 && missing.of.contains(&self.org);
        let mut root = counts.then(|| self.root(signing)).transpose()?;
        root.iter().for_each(|root| root.consent(roster, &mut change));
        let done = format!("Proposed: {}.", describe(roster, &change));
        self.post(&done, &ProposalCommand::Propose { change: Hex(change.clone()), force }, out)?;
        let words = words(self.agreement.genesis.network_id(), &change).to_string();
        out.fields(
            json!({ "organisation": change.part.org.id.as_str(), "change": describe(roster, &change), "words": words }),
        );
        Ok(root.as_mut().map_or(Ok(()), |root| root.follow(roster, &change))?)
    }

    fn post(&self, done: &str, command: &ProposalCommand, out: &Output) -> Result<(), CliError> {
        let outcome = self.runtime.block_on(send(&self.address, command))?;
        say!(out, "{done}\n{outcome}");
        Ok(())
    }
}
