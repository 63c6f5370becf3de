//! Invitations. The command or the page makes the code, and the order has only its public key.

use super::{Order, Told};
use crate::wire::Hex;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_identity::invitation::{Code, Invitation, Pin};
use waybill_ledger::roster::{CORE_MAX, Roster};
use waybill_node::joining::{Issued, Usage};
use waybill_protocol::error::Failure;
use waybill_types::address::{CHOSEN_AT_START, to_dial};
use waybill_types::calendar::utc;
use waybill_types::network::Role;
use waybill_types::{Digest, NetworkId, NodeEntry, OrgId, Signature};

/// What a code needs to know of the node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Inviter {
    /// Its network's id.
    pub network: Hex<Digest>,
    /// Its entry there.
    pub node: Hex<NodeEntry>,
}

/// A code that counts once its invitation is [issued](InvitationOrder::Issue).
pub struct Draft {
    /// The guest's secret.
    pub code: Code,
    /// What it is for.
    pub invitation: Invitation,
    /// To compare with the guest.
    pub words: String,
    /// What the guest runs, with `CODE` for the code.
    pub command: String,
}

impl Inviter {
    pub(crate) fn of(broker: &Broker) -> Result<Self, String> {
        let node = &broker.ledgers.consensus;
        Ok(Inviter { network: Hex(node.network().0), node: Hex(node.roster().node(node.id()).cloned().ok_or(LEFT)?) })
    }

    /// Makes a code for an organisation, or with our own name for a further node.
    pub fn draft(&self, org: OrgId, role: Role, expires_ms: u64) -> Result<Draft, String> {
        let Inviter { network: Hex(network), node: Hex(entry) } = self;
        let (is_ours, is_core) = (org == entry.org, role == Role::Core);
        if is_ours && is_core {
            return Err(format!("an additional node has the role of {org}: leave out --core, or see `waybill role`"));
        }
        let pin = Pin::new(NetworkId(*network), &entry.key);
        let code = Code::generate(pin, dialled(entry, &org)?).ok_or("the system's random number generator failed")?;
        let invitation = Invitation { key: code.key(), org, role, expires_ms };
        let command =
            format!("waybill join CODE --dir DIR{}", if is_ours || is_core { " --address HOST:PORT" } else { "" });
        Ok(Draft { code, words: invitation.words(&pin).to_string(), invitation, command })
    }
}

/// An operator's order about invitations.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum InvitationOrder {
    /// Let a code count.
    Issue {
        /// What it is for.
        invitation: Hex<Invitation>,
        /// By the node's own key, over [`Invitation::signed`]. A super user needs none, but a login does not stand for the root:
        /// the guest then waits for `waybill approve`.
        signature: Option<Hex<Signature>>,
    },
    /// Take back the codes for an organisation, and its application if that still waits for approval.
    Withdraw {
        /// Who was invited.
        organisation: String,
    },
}

impl InvitationOrder {
    /// Its route.
    pub const PATH: &str = "/v1/invitations";
}

const LEFT: &str = "this node is not in the network any more";

impl Order for InvitationOrder {
    fn authorise(&self, _: &Broker, session: &Session) -> Result<(), Failure> {
        session.super_user("invite")
    }

    fn change(&self, _: &Broker) -> Change {
        match self {
            Self::Issue { invitation: Hex(Invitation { org, role, expires_ms, .. }), .. } => {
                let change = Change::new("invitation", "issue", org.as_str());
                change.with("role", role.to_string()).with("until", utc(*expires_ms))
            }
            Self::Withdraw { organisation } => Change::new("invitation", "withdraw", organisation),
        }
    }

    fn carry_out(self, broker: Arc<Broker>, session: Session) -> Told {
        Box::pin(async move { order(&broker, &session, self) })
    }
}

fn order(broker: &Broker, session: &Session, order: InvitationOrder) -> Result<String, String> {
    match order {
        InvitationOrder::Issue { signature: None, .. } if session.is_operator() => {
            Err("inviting requires the node's keys, or a super user's login".into())
        }
        InvitationOrder::Issue { invitation, signature } => issue(broker, invitation.0, signature.map(|it| it.0)),
        InvitationOrder::Withdraw { organisation } => {
            withdraw(broker, &OrgId::new(&organisation).map_err(|error| format!("{organisation}: {error}"))?)
        }
    }
}

/// Returns what the operator should know besides the code.
fn issue(broker: &Broker, invitation: Invitation, signature: Option<Signature>) -> Result<String, String> {
    let (ledgers, roster, org) = (&broker.ledgers, broker.ledgers.consensus.roster(), invitation.org.clone());
    let key = roster.member(ledgers.node).ok_or(LEFT)?.key;
    let is_signed = signature.is_some();
    if signature.is_some_and(|signature| !key.verifies(&invitation.signed().0, &signature)) {
        return Err(format!("these are not the keys of node {} of {}: check --dir", ledgers.node, ledgers.org));
    }
    // A node that has just started may not have executed its genesis yet.
    if !ledgers.system().rules().max(ledgers.consensus.global().genesis().rules).know_members() {
        return Err("invitations need rules 0.3: `waybill network rules` shows who must upgrade first".into());
    }
    let is_newcomer = org != ledgers.org;
    if is_newcomer {
        check_newcomer(broker, &roster, &invitation)?;
    }
    let pin = Pin::new(ledgers.consensus.network(), &key);
    let has_replaced = broker.invitations.issue((invitation, is_signed), &pin, is_newcomer, ledgers.now_ms())?;
    Ok(if has_replaced { format!("The earlier code for {org} is withdrawn.") } else { String::new() })
}

fn check_newcomer(broker: &Broker, roster: &Roster, Invitation { org, role, .. }: &Invitation) -> Result<(), String> {
    if roster.part(org).is_some() {
        return Err(format!("{org} is in the network already. It must invite its own additional nodes"));
    }
    if broker.proposals.pending().iter().any(|pending| pending.filed.proposal.subject() == org) {
        return Err(format!("{org} has asked to join already, and waits for approval: see `waybill status`"));
    }
    if *role == Role::Core && roster.core().count() >= CORE_MAX {
        return Err(format!("the core takes no more than {CORE_MAX} organisations: invite {org} without --core"));
    }
    Ok(())
}

fn withdraw(broker: &Broker, org: &OrgId) -> Result<String, String> {
    let Broker { ledgers, invitations, proposals, .. } = broker;
    let (roster, now_ms) = (ledgers.consensus.roster(), ledgers.now_ms());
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
    match (withdrawn.is_empty(), applied.is_empty()) {
        (true, _) if roster.part(org).is_some() && *org != ledgers.org => {
            Err(format!("{org} has joined already: `waybill remove {org}` removes it"))
        }
        (true, _) => Err(format!("this node has no open invitation for {org}")),
        (false, true) => Ok(format!("The invitation of {org} is withdrawn.")),
        (false, false) => Ok(format!("The invitation of {org} is withdrawn, and so is its request to join.")),
    }
}

/// Where a guest dials the node.
fn dialled(node: &NodeEntry, guest: &OrgId) -> Result<String, String> {
    match (to_dial(&node.peer_address, *guest == node.org), *guest == node.org) {
        (Some(CHOSEN_AT_START), _) => {
            Err("the network of `waybill dev` takes no guests: found one with `waybill init`".into())
        }
        (Some(address), false) => Ok(address.to_owned()),
        (Some(address), true) => Ok(format!("internal:{address}")),
        (None, true) => Err("this node has no address, so a new one cannot reach it: give it one that only your own \
                             nodes dial, with `waybill address internal:HOST:PORT`"
            .into()),
        (None, false) => Err(format!(
            "this node has no address, so {guest} cannot reach it: ask an organisation of the core to invite it"
        )),
    }
}
