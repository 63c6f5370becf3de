//! Dismisses the node that a guest of `waybill invite --replace` replaces.
//!
//! | The old node, when the guest joins | Its dismissal |
//! |---|---|
//! | is down | is part of the change that admits the guest |
//! | runs | is a second change, which the inviter's node proposes once the guest has caught up |
//!
//! An organisation that swaps one node for another needs nobody's approval. But a node that runs may hold what only it
//! can hand over, and until its successor has caught up, it is what lets a further node fail.

use super::host::Host;
use std::sync::Arc;
use std::time::Duration;
use waybill_identity::invitation::{Answer, Application};
use waybill_ledger::genesis::is_same_change;
use waybill_node::health::{Kind, Problem};
use waybill_node::joining::{Issued, Replacement, StillNeeded, Usage, check_dispensable, dismissal_of, hand_over};
use waybill_types::NodeId;

/// The pause between two attempts to finish a replacement.
const LOOK_EVERY: Duration = Duration::from_secs(3);

impl Host {
    /// Returns the node that the guest's admission must dismiss, if there is one. Fails, so that the guest asks again,
    /// while batches or partitions would be lost with that node.
    pub(super) async fn dismissed_with(
        &self,
        issued: &Issued,
        application: &Application,
    ) -> Result<Option<NodeId>, Answer> {
        let node = &self.broker.ledgers.consensus;
        let replacement = self.broker.invitations.replacements.find(&issued.invitation.key);
        let (Some(Replacement { old, is_forced }), Application::Node { node: guest, .. }) = (replacement, application)
        else {
            return Ok(None);
        };
        let Some(entry) = node.roster().node(old).cloned() else { return Ok(None) };
        // A node that has only just failed may still seem to respond. If it ran, the guest could not have its address.
        let has_its_address = !guest.peer_address.is_empty() && guest.peer_address == entry.peer_address;
        if node.responds(old) && !has_its_address {
            return Ok(None);
        }
        if !is_forced && let Err(need) = check_dispensable(node, self.broker.reconciler.as_deref(), old).await {
            return Err(Answer::Later(format!(
                "node {old} is down, and {need}. Start it, or ask for a code with `--replace {old} --force`"
            )));
        }
        Ok(Some(old))
    }

    /// Finishes the replacements of running nodes, and reports what they wait for. Runs until the node stops.
    pub(super) async fn run_replacements(self: Arc<Self>) {
        let broker = &self.broker;
        let mut changes = broker.ledgers.consensus.system_changed();
        loop {
            changes.mark_unchanged();
            let mut waits = Vec::new();
            for (code, Replacement { old, .. }) in broker.invitations.replacements.all() {
                waits.extend(self.advance(broker.invitations.find(&code), old).await);
            }
            broker.health.notices.set(Kind::Replacing, (!waits.is_empty()).then(|| Problem::replacing(waits.clone())));
            tokio::select! {
                Ok(()) = changes.changed(), if waits.is_empty() => {}
                () = tokio::time::sleep(LOOK_EVERY), if !waits.is_empty() => {}
                else => return,
            }
        }
    }

    /// Takes the next step of one replacement. Returns what it waits for, unless it has ended or has not begun.
    async fn advance(&self, issued: Option<Issued>, old: NodeId) -> Option<String> {
        let broker = &self.broker;
        let roster = broker.ledgers.consensus.roster();
        // After a start, the roster may be too old to have the node.
        roster.owner(old)?;
        let (Some(issued), Some(dismissal)) = (issued, dismissal_of(&roster, old)) else { return self.end(old) };
        let Usage::Used { node: new, key, .. } = issued.usage else { return None };
        roster.owner(new)?;
        if roster.member(new).is_none_or(|member| member.key != key) {
            return self.end(old);
        }
        let mut proposed = broker.proposals.all();
        proposed.retain(|filed| is_same_change(&filed.proposal.change, &dismissal));
        if let Some(filed) = proposed.iter().find(|filed| filed.can_pass()) {
            let pending = broker.proposals.explain(filed.clone());
            let command = format!("`waybill approve {}` with the root", broker.ledgers.org);
            let awaited = if pending.needs_us { command } else { pending.waits_for };
            return Some(format!("node {new} has caught up, and the dismissal of node {old} waits for {awaited}"));
        }
        if !proposed.is_empty() {
            // The operator has declined the dismissal.
            return self.end(old);
        }
        if let Err(need) = self.relieve(old, new).await {
            return Some(format!("node {new} replaces node {old}, which {need}"));
        }
        // The operator may have withdrawn the replacement during the checks.
        broker.invitations.replacements.find(&issued.invitation.key)?;
        match broker.proposals.propose(dismissal, None) {
            Ok(id) if issued.is_signed => self.sign(&id, roster).await,
            Ok(_) => {}
            Err(error) => return Some(format!("the dismissal of node {old} cannot be proposed: {error}")),
        }
        Some(format!("node {new} has caught up, and node {old} is being dismissed"))
    }

    async fn relieve(&self, old: NodeId, new: NodeId) -> Result<(), StillNeeded> {
        let broker = &self.broker;
        hand_over(&broker.ledgers, old, new).await?;
        check_dispensable(&broker.ledgers.consensus, broker.reconciler.as_deref(), old).await
    }

    /// Forgets a replacement. Returns why that has failed, if it has.
    fn end(&self, old: NodeId) -> Option<String> {
        let error = self.broker.invitations.replacements.end(old).err()?;
        Some(format!("the replacement of node {old} has ended, but {error}"))
    }
}
