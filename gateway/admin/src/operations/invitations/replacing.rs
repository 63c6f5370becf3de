//! Issues and withdraws the invitations with which a new node replaces one of ours.

use super::{InvitationError, check_issuer, make_valid};
use waybill_broker::broker::Broker;
use waybill_identity::invitation::Invitation;
use waybill_node::joining::{CodeError, Issued, Replacement, StillNeeded, Usage, check_dispensable};
use waybill_types::{NodeId, OrgId, Signature};

/// Why a node cannot be replaced. Its text is for the operator.
#[derive(Debug, thiserror::Error)]
pub enum ReplaceError {
    /// The operator has named another organisation.
    #[error("only {0} itself replaces one of its nodes")]
    NotOurs(OrgId),
    /// The operator has given a wrong number.
    #[error("{0} has no node {1}: `waybill status` lists its nodes")]
    NoSuchNode(OrgId, NodeId),
    /// The inviter's node sees the replacement through, so it must stay.
    #[error(
        "this is node {0} itself: run the command at a node that stays. An only node is replaced from its backup, with \
         `waybill recover`"
    )]
    Inviter(NodeId),
    /// A guest has used an earlier code for the same node.
    #[error("node {new} is replacing node {old} already: see `waybill status`, or add --withdraw")]
    UnderWay {
        /// The node that is being replaced.
        old: NodeId,
        /// The guest's node.
        new: NodeId,
    },
    /// No change of the network can be sequenced without the node.
    #[error(
        "node {0} is down, and is needed to sequence the system ledger. Start it or, if it is lost, stop this node \
         and run `waybill recover`"
    )]
    SystemLedger(NodeId),
    /// Batches or partitions would be lost with the node.
    #[error("node {0} is down, and {1}. Start it, so that it can hand that over. If it is lost, add --force")]
    Needed(NodeId, StillNeeded),
}

/// Issues the invitation, and returns what will happen, for the operator to read along with the code.
pub(super) async fn issue(
    broker: &Broker,
    invitation: Invitation,
    signature: Option<Signature>,
    replacement: Replacement,
) -> Result<String, InvitationError> {
    let org = invitation.org.clone();
    let old = replacement.old;
    check_issuer(broker, &replacement.signed(&invitation), signature)?;
    let outlook = check(broker, &org, replacement).await?;
    let mut withdrawn = Vec::new();
    if let Some(earlier) = code_for(broker, old) {
        if let Some(new) = guest_of(broker, &earlier) {
            return Err(ReplaceError::UnderWay { old, new }.into());
        }
        withdrawn = broker.invitations.withdraw(&org, |issued| *issued == earlier)?;
    }
    // Issue first, which refuses a known code. Otherwise a login could add a dismissal to a code that the node's key
    // has signed.
    let code = invitation.key;
    make_valid(broker, invitation, signature.is_some())?;
    broker.invitations.replacements.add(code, replacement).map_err(CodeError::from)?;
    Ok(if withdrawn.is_empty() { outlook } else { format!("{outlook}\nThe earlier code for node {old} is withdrawn.") })
}

/// Ends all replacements, and withdraws the dismissals that they have proposed. Returns the nodes whose successors have
/// joined already. Call it after withdrawing the codes, which would otherwise admit a node without dismissing one.
pub(super) fn withdraw(broker: &Broker) -> Result<Vec<NodeId>, InvitationError> {
    let Broker { ledgers, invitations, proposals, .. } = broker;
    let roster = ledgers.consensus.roster();
    let mut kept = Vec::new();
    for (code, Replacement { old, .. }) in invitations.replacements.all() {
        invitations.replacements.end(old).map_err(CodeError::from)?;
        let has_begun = invitations.find(&code).is_some_and(|issued| guest_of(broker, &issued).is_some());
        kept.extend((has_begun && roster.member(old).is_some()).then_some(old));
    }
    for pending in proposals.pending() {
        let proposal = &pending.filed.proposal;
        let is_dismissed = |old: &NodeId| proposal.change.part.nodes.iter().all(|node| node.id != *old);
        if proposal.sponsor == ledgers.node && *proposal.subject() == ledgers.org && kept.iter().any(is_dismissed) {
            proposals.decline(&pending.filed.id)?;
        }
    }
    Ok(kept)
}

/// Tells the operator who invites a further node about those of our nodes that are down.
pub(super) fn suggest(broker: &Broker) -> Vec<String> {
    let node = &broker.ledgers.consensus;
    let roster = node.roster();
    let down = roster.nodes_of(node.org()).iter().map(|other| other.id).filter(|other| !node.responds(*other));
    down.map(|old| format!("Node {old} is down. To have the new node replace it, invite again with --replace {old}."))
        .collect()
}

/// Checks that a node can be replaced, and describes how that will go.
async fn check(broker: &Broker, org: &OrgId, replacement: Replacement) -> Result<String, ReplaceError> {
    let Replacement { old, is_forced } = replacement;
    let node = &broker.ledgers.consensus;
    if org != node.org() {
        return Err(ReplaceError::NotOurs(org.clone()));
    }
    if node.roster().nodes_of(org).iter().all(|other| other.id != old) {
        return Err(ReplaceError::NoSuchNode(org.clone(), old));
    }
    if old == node.id() {
        return Err(ReplaceError::Inviter(old));
    }
    if node.responds(old) {
        return Ok(format!(
            "Node {old} runs. Leave it running: this node dismisses it once the new one has caught up, and \
             `waybill status` here shows what that waits for. Then wipe its disk, unless that has your root."
        ));
    }
    let dismissal = format!("Node {old} is down, so the join dismisses it at once.");
    match check_dispensable(node, broker.reconciler.as_deref(), old).await {
        Ok(()) => Ok(dismissal),
        Err(StillNeeded::SystemLedger) => Err(ReplaceError::SystemLedger(old)),
        Err(need) if is_forced => Ok(format!(
            "{dismissal} It {need}. Afterwards, run `waybill network take-over --root DIR` for the partitions that it \
             sequenced alone, and see `waybill payload lost`."
        )),
        Err(need) => Err(ReplaceError::Needed(old, need)),
    }
}

/// Returns the code that this node has issued for replacing a node.
fn code_for(broker: &Broker, old: NodeId) -> Option<Issued> {
    let (code, _) = broker.invitations.replacements.all().into_iter().find(|(_, it)| it.old == old)?;
    broker.invitations.find(&code)
}

/// Returns the node that has used a code, if it is in the network or waits for approval.
fn guest_of(broker: &Broker, issued: &Issued) -> Option<NodeId> {
    let Usage::Used { node, .. } = issued.usage else { return None };
    let mut admissions = broker.proposals.pending().into_iter().filter_map(|it| it.filed.proposal.admission);
    let is_guest = broker.ledgers.consensus.roster().member(node).is_some() || admissions.any(|it| it.node == node);
    is_guest.then_some(node)
}
