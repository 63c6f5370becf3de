//! These commands issue and withdraw invitations to the network.
//!
//! The command line or the web page generates the secret code. The command carries only the code's public key.

mod replacing;

pub use replacing::ReplaceError;

use crate::dispatch::{AdminCommand, Applying, Authorised, Call, Question, Request};
use crate::reply::Refused;
use crate::wire::Hex;
use serde::{Deserialize, Serialize};
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_identity::invitation::{Code, Invitation, Pin};
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_ledger::roster::{CORE_MAX, Roster};
use waybill_node::joining::terms::{self, TermsError};
use waybill_node::joining::{CodeError, Issued, ProposalError, Replacement, Usage};
use waybill_types::address::{CHOSEN_AT_START, to_dial};
use waybill_types::calendar::utc;
use waybill_types::network::Role;
use waybill_types::{DecodeError, Digest, NetworkId, NodeEntry, NodeId, OrgId, PublicKey, Signature};

/// Asks for what the command line must know of the node to make a code.
#[derive(Clone, Debug)]
pub struct ShowInviter;

impl Request for ShowInviter {}

impl Question for ShowInviter {
    type Answer = Inviter;
}

/// The facts about the inviting node that are needed to generate a code.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Inviter {
    /// The id of the node's network.
    pub network: Hex<Digest>,
    /// The node's entry in the network's roster.
    pub node: Hex<NodeEntry>,
}

/// A new code, which becomes valid once its invitation is [issued](InvitationCommand::Issue).
pub struct Draft {
    /// The guest's secret.
    pub code: Code,
    /// The invitation that the code redeems.
    pub invitation: Invitation,
    /// The words that the operator compares with the guest's.
    pub words: String,
    /// What the guest runs, with `CODE` for the code.
    pub command: String,
}

impl Inviter {
    /// Describes this node as the one that invites. Fails if the node or its organisation has left the network.
    pub fn of(broker: &Broker) -> Result<Self, InvitationError> {
        let node = &broker.ledgers.consensus;
        if node.roster().are_we_removed() {
            return Err(InvitationError::Removed(node.org().clone()));
        }
        if node.roster().are_we_unadmitted() {
            return Err(InvitationError::NotRejoined);
        }
        Ok(Inviter {
            network: Hex(node.network().0),
            node: Hex(node.roster().node(node.id()).cloned().ok_or(InvitationError::NodeLeft)?),
        })
    }

    /// Generates a code that invites `org`. If `org` is our own organisation, the code is for an additional node.
    pub fn draft(&self, org: OrgId, role: Role, expires_ms: u64) -> Result<Draft, InvitationError> {
        let Inviter { network: Hex(network), node: Hex(entry) } = self;
        let is_ours = org == entry.org;
        let is_core = role == Role::Core;
        if is_ours && is_core {
            return Err(InvitationError::RoleOfFurtherNode(org));
        }
        let pin = Pin::new(NetworkId(*network), &entry.key);
        let code = Code::generate(pin, dialled(entry, &org)?).ok_or(InvitationError::NoRandomness)?;
        let invitation = Invitation { key: code.key(), org, role, expires_ms };
        let command =
            format!("waybill join CODE --dir DIR{}", if is_ours || is_core { " --address HOST:PORT" } else { "" });
        Ok(Draft { code, words: invitation.words(&pin).to_string(), invitation, command })
    }
}

/// An operator's command about invitations.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum InvitationCommand {
    /// Make a code valid.
    Issue {
        /// The invitation that the code redeems.
        invitation: Hex<Invitation>,
        /// A signature over [`Invitation::signed`] by the node's own key. A super user may leave it out, but a login
        /// never stands in for the root, so the guest must then wait for `waybill approve`.
        signature: Option<Hex<Signature>>,
    },
    /// Make a code valid with which a further node of ours replaces another.
    Replace {
        /// The invitation that the code redeems.
        invitation: Hex<Invitation>,
        /// The node that is replaced.
        replacement: Hex<Replacement>,
        /// As for `Issue`, but over [`Replacement::signed`].
        signature: Option<Hex<Signature>>,
    },
    /// Take back the codes for an organisation, and its application if that still waits for approval. For our own
    /// organisation, this also ends the replacements of nodes.
    Withdraw {
        /// The organisation that was invited.
        organisation: String,
    },
}

/// Why a code was not made, issued or withdrawn. Its text is for the operator.
#[derive(Debug, thiserror::Error)]
pub enum InvitationError {
    /// The operator has given a name that no organisation can have.
    #[error("{0}: {1}")]
    InvalidOrganisation(String, DecodeError),
    /// The operator has chosen a role for an additional node of ours, which always has our organisation's role.
    #[error("an additional node has the role of {0}: leave out --core, or see `waybill role`")]
    RoleOfFurtherNode(OrgId),
    /// The command has neither a signature nor a login.
    #[error("inviting requires the node's keys, or a super user's login")]
    Unsigned,
    /// The operator has signed with another key than this node's.
    #[error("these are not the keys of node {0} of {1}: check --dir")]
    WrongKeys(NodeId, OrgId),
    /// The guest needs no invitation.
    #[error("{0} is in the network already. It must invite its own additional nodes, and restore lost ones. {1}")]
    AlreadyMember(OrgId, String),
    /// The node that the operator has named cannot be replaced.
    #[error(transparent)]
    Replace(#[from] ReplaceError),
    /// The guest has used an earlier code.
    #[error("{0} has asked to join already, and waits for approval: see `waybill status`")]
    AlreadyApplied(OrgId),
    /// Our organisation is a hidden member. It may not invite another organisation, because it would then know of that
    /// member.
    #[error("the network hides its members, so only its core invites other organisations")]
    OnlyCore,
    /// The core has no room for this guest.
    #[error("the core takes no more than {CORE_MAX} organisations: invite {0} without --core")]
    CoreFull(OrgId),
    /// The withdrawal comes too late.
    #[error("{0} has joined already: `waybill remove {0}` removes it")]
    AlreadyJoined(OrgId),
    /// There is nothing to withdraw.
    #[error("this node has no open invitation for {0}")]
    NotInvited(OrgId),
    /// The code is another node's, so only its terms could be cancelled here.
    #[error(
        "{0} will get no grants when it joins, but its code stays valid: withdraw it at node {1}, which has issued it"
    )]
    IssuedElsewhere(OrgId, NodeId),
    /// What the code's holder was to get could not be cancelled.
    #[error(transparent)]
    Terms(#[from] TermsError),
    /// Some nodes have yet to be upgraded.
    #[error("invitations need rules 0.3: `waybill network rules` shows who must upgrade first")]
    RulesTooOld,
    /// This node was dismissed.
    #[error("this node is not in the network any more")]
    NodeLeft,
    /// Our organisation was removed.
    #[error("{0} has been removed from the network, and can invite neither partners nor nodes")]
    Removed(OrgId),
    /// The network does not know this node yet.
    #[error("this node was restored while the core was off, and can invite nobody until it has rejoined")]
    NotRejoined,
    /// This node's address changes at each start.
    #[error("the network of `waybill dev` takes no guests: found one with `waybill init`")]
    DevNetwork,
    /// This node has no address at which an additional node of ours could dial it.
    #[error(
        "this node has no address, so a new one cannot reach it: give it one that only your own nodes dial, with \
         `waybill address internal:HOST:PORT`"
    )]
    NoInternalAddress,
    /// This node has no address at which the guest could dial it.
    #[error("this node has no address, so {0} cannot reach it: ask an organisation of the core to invite it")]
    NoAddress(OrgId),
    /// The operating system's random number generator has failed.
    #[error("the system's random number generator failed")]
    NoRandomness,
    /// The change to this node's list of codes has failed.
    #[error(transparent)]
    Code(#[from] CodeError),
    /// The codes are withdrawn, but the guest's request to join could not be declined.
    #[error(transparent)]
    NotDeclined(#[from] ProposalError),
}

impl AdminCommand for InvitationCommand {
    type Done = String;
    type Error = InvitationError;

    fn change(&self, _: &Broker) -> Option<Change> {
        let issued = |Invitation { org, role, expires_ms, .. }: &Invitation| {
            let change = Change::new("invitation", "issue", org.as_str());
            change.with("role", role.to_string()).with("until", utc(*expires_ms))
        };
        Some(match self {
            Self::Issue { invitation, .. } => issued(&invitation.0),
            Self::Replace { invitation, replacement: Hex(replacement), .. } => {
                issued(&invitation.0).with("replaces", replacement.old.0).with("force", replacement.is_forced)
            }
            Self::Withdraw { organisation } => Change::new("invitation", "withdraw", organisation),
        })
    }

    fn apply(self, Authorised { broker, session, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(async move { apply(&broker, &session, self).await })
    }
}

async fn apply(broker: &Broker, session: &Session, command: InvitationCommand) -> Result<String, InvitationError> {
    match command {
        InvitationCommand::Issue { signature: None, .. } | InvitationCommand::Replace { signature: None, .. }
            if session.is_operator() =>
        {
            Err(InvitationError::Unsigned)
        }
        InvitationCommand::Issue { invitation, signature } => issue(broker, invitation.0, signature.map(|it| it.0)),
        InvitationCommand::Replace { invitation, replacement, signature } => {
            replacing::issue(broker, invitation.0, signature.map(|it| it.0), replacement.0).await
        }
        InvitationCommand::Withdraw { organisation } => {
            let org =
                OrgId::new(&organisation).map_err(|error| InvitationError::InvalidOrganisation(organisation, error))?;
            let issuer = broker.ledgers.organisation().waiting_terms().get(&org).map(|terms| terms.code.node);
            // The terms of a code of this node end with that code, even if the organisation's ledger does not answer.
            let elsewhere = issuer.filter(|node| *node != broker.ledgers.node);
            let withdrawn = withdraw(broker, &org);
            let Some(node) = elsewhere else { return withdrawn };
            terms::cancel(&broker.ledgers, &org, |_| true).await?;
            Err(InvitationError::IssuedElsewhere(org, node))
        }
    }
}

/// Issues an invitation, and returns remarks for the operator to read along with the code.
fn issue(broker: &Broker, invitation: Invitation, signature: Option<Signature>) -> Result<String, InvitationError> {
    check_issuer(broker, &invitation.signed(), signature)?;
    let roster = broker.ledgers.consensus.roster();
    let org = invitation.org.clone();
    let mut remarks = Vec::new();
    if org == broker.ledgers.org {
        remarks = replacing::suggest(broker);
    } else {
        check_newcomer(broker, &roster, &invitation)?;
        if roster.has_known(&org) {
            let advice = if_its_root_is_lost(broker, &org);
            remarks.push(format!("{org} was removed, so this code WORKS ONLY WITH ITS ROOT. {advice}."));
        }
        if !roster.has_known(&org) && is_forgotten(broker, &org) {
            remarks.push(format!(
                "{org} had joined before the restore. If it still has its node, that is now READMITTED BY ITSELF within a \
                 minute, and needs neither this code nor an approval."
            ));
        }
        remarks.push(what_it_will_see(broker, &invitation));
    }
    let had_terms = terms::waiting(&broker.ledgers, &broker.invitations).contains_key(&org);
    let has_replaced = make_valid(broker, invitation, signature.is_some())?;
    remarks.extend(has_replaced.then(|| format!("The earlier code for {org} is withdrawn.")));
    remarks.extend(had_terms.then(|| {
        "The grants, budget and feeds from `waybill apply` belong to the earlier code: APPLY THE FILE AGAIN to give them to this one."
            .to_owned()
    }));
    Ok(remarks.join("\n"))
}

/// Whether a member that our backup lacks has asked to come back.
fn is_forgotten(broker: &Broker, org: &OrgId) -> bool {
    let is_about_it = |finding: &Finding| {
        finding.kind == Check::ForgottenMember.kind() && finding.subject == Subject::Partner(org.clone())
    };
    broker.ledgers.organisation().alerts(|alerts| alerts.iter().any(|alert| is_about_it(&alert.finding)))
}

/// Checks that this node may invite, and that a signature, if there is one, is its own.
fn check_issuer(broker: &Broker, signed: &Digest, signature: Option<Signature>) -> Result<(), InvitationError> {
    let ledgers = &broker.ledgers;
    let key = own_key(broker)?;
    if signature.is_some_and(|signature| !key.verifies(&signed.0, &signature)) {
        return Err(InvitationError::WrongKeys(ledgers.node, ledgers.org.clone()));
    }
    // A node that has just started may not have executed its genesis yet.
    let rules = ledgers.system().rules().max(ledgers.consensus.global().genesis().rules);
    if rules.know_members() { Ok(()) } else { Err(InvitationError::RulesTooOld) }
}

/// Makes a code valid. Returns whether that has withdrawn an earlier code for the same newcomer.
fn make_valid(broker: &Broker, invitation: Invitation, is_signed: bool) -> Result<bool, InvitationError> {
    let ledgers = &broker.ledgers;
    let pin = Pin::new(ledgers.consensus.network(), &own_key(broker)?);
    let is_newcomer = invitation.org != ledgers.org;
    Ok(broker.invitations.issue(invitation, is_signed, &pin, is_newcomer, ledgers.now_ms())?)
}

fn own_key(broker: &Broker) -> Result<PublicKey, InvitationError> {
    let roster = broker.ledgers.consensus.roster();
    Ok(roster.member(broker.ledgers.node).ok_or(InvitationError::NodeLeft)?.key)
}

/// Tells the inviter how to trade again with a partner that has lost its root. No node can know whether it has.
fn if_its_root_is_lost(broker: &Broker, org: &OrgId) -> String {
    let system = broker.ledgers.system();
    // The parties of a topic see each other, former ones included, so the old topics cannot be granted again.
    let sharing = if system.hides_members() { "new topics, since members are hidden" } else { "your topics again" };
    let removal = match system.roster().part(org) {
        Some(_) => format!(". Once you have pulled what it has sent, run `waybill remove {org}`"),
        None => String::new(),
    };
    format!(
        "If it has lost its root, it needs a new name: run for example `waybill invite {org}2`, grant that name \
         {sharing}, and read its topics as `{org}2.TOPIC`{removal}"
    )
}

fn what_it_will_see(broker: &Broker, Invitation { org, role, .. }: &Invitation) -> String {
    match (broker.ledgers.system().hides_members() || broker.settings.hides_members, role) {
        (true, Role::Core) => {
            format!("As part of the core, {org} will see all members, and their shared topics and grants.")
        }
        (true, _) => format!("{org} will see the core and the parties of its own topics, and no other member."),
        (false, _) => format!(
            "The code shows every organisation of the network with its addresses. Once it has joined, {org} also sees the names, \
             grants and holds of all shared topics. `waybill network hide-members` changes that."
        ),
    }
}

fn check_newcomer(
    broker: &Broker,
    roster: &Roster,
    Invitation { org, role, .. }: &Invitation,
) -> Result<(), InvitationError> {
    if broker.ledgers.system().is_hidden(&broker.ledgers.org) {
        return Err(InvitationError::OnlyCore);
    }
    if roster.part(org).is_some() {
        return Err(InvitationError::AlreadyMember(org.clone(), if_its_root_is_lost(broker, org)));
    }
    if broker.proposals.pending().iter().any(|pending| pending.filed.proposal.subject() == org) {
        return Err(InvitationError::AlreadyApplied(org.clone()));
    }
    if *role == Role::Core && roster.core().count() >= CORE_MAX {
        return Err(InvitationError::CoreFull(org.clone()));
    }
    Ok(())
}

fn withdraw(broker: &Broker, org: &OrgId) -> Result<String, InvitationError> {
    let Broker { ledgers, invitations, proposals, .. } = broker;
    let roster = ledgers.consensus.roster();
    let now_ms = ledgers.now_ms();
    let is_unfinished = |issued: &Issued| match issued.usage {
        Usage::Used { node, .. } => roster.owner(node).is_none(),
        _ => issued.is_open(now_ms),
    };
    let withdrawn = invitations.withdraw(org, is_unfinished)?;
    let is_its = |digest: Digest| {
        withdrawn.iter().any(|issued| matches!(issued.usage, Usage::Used { change, .. } if change == digest))
    };
    let mut applied = proposals.pending();
    applied.retain(|pending| is_its(roster.to_sign(&pending.filed.proposal.change)));
    applied.iter().try_for_each(|pending| proposals.decline(&pending.filed.id))?;
    let kept = if *org == ledgers.org { replacing::withdraw(broker)? } else { Vec::new() };
    if !kept.is_empty() {
        let kept = Vec::from_iter(kept.iter().map(ToString::to_string)).join(" and ");
        return Ok(format!("The replacement of node {kept} is withdrawn. The new node has joined, and both stay."));
    }
    match (withdrawn.is_empty(), applied.is_empty()) {
        (true, _) if roster.part(org).is_some() && *org != ledgers.org => {
            Err(InvitationError::AlreadyJoined(org.clone()))
        }
        (true, _) => Err(InvitationError::NotInvited(org.clone())),
        (false, true) => Ok(format!("The invitation of {org} is withdrawn.")),
        (false, false) => Ok(format!("The invitation of {org} is withdrawn, and so is its request to join.")),
    }
}

/// Returns the address at which the guest should dial the node.
fn dialled(node: &NodeEntry, guest: &OrgId) -> Result<String, InvitationError> {
    match (to_dial(&node.peer_address, *guest == node.org), *guest == node.org) {
        (Some(CHOSEN_AT_START), _) => Err(InvitationError::DevNetwork),
        (Some(address), false) => Ok(address.to_owned()),
        (Some(address), true) => Ok(format!("internal:{address}")),
        (None, true) => Err(InvitationError::NoInternalAddress),
        (None, false) => Err(InvitationError::NoAddress(guest.clone())),
    }
}

/// What `waybill invite` needs to make a code.
pub(super) async fn inviter(call: Call) -> Result<Inviter, Refused> {
    Inviter::of(&call.broker).map_err(Refused::conflict)
}
