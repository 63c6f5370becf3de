//! Simulates the votes on the next membership, and moves nodes from one epoch to the next.

use super::world::{Event, World};
use crate::io::Input;
use waybill_types::{Certificate, Epoch, LedgerEntry, Reconfiguration, Rules};

/// How often members look whether their vote has come through.
const VOTE_US: u64 = 400_000;

impl World {
    /// The members of the epoch before vote for the next one, until it begins.
    pub(super) fn vote(&mut self, epoch: Epoch) -> Result<(), String> {
        if self.epoch >= epoch {
            return Ok(());
        }
        self.after(VOTE_US, Event::Vote { epoch });
        let Some(wanted) = self.plan.planned(epoch).filter(|_| self.epoch + 1 == epoch) else { return Ok(()) };
        for node in 0..self.nodes.len() {
            let voter = &self.nodes[node];
            let ledger = &voter.ledger;
            let due = voter.replica.is_some()
                && ledger.membership().epoch + 1 == epoch
                && voter.membership().is_some_and(|membership| membership.epoch + 1 == epoch)
                && ledger.vote_of(voter.id()) != Some(&wanted)
                && voter.voted < epoch;
            if !due {
                continue;
            }
            let bogus = !voter.correct && self.random.permille(400);
            let vote = if bogus { self.usurpation(epoch, self.nodes[node].number) } else { wanted.clone() };
            self.count(if bogus { "attack: bogus memberships" } else { "core: votes for a membership" });
            if self.submit(node, Some(LedgerEntry::Reconfigure(vote)))? {
                self.nodes[node].voted = epoch;
            }
        }
        Ok(())
    }

    /// A faulty member's vote: to be the only member, or to use rules that not all support.
    fn usurpation(&mut self, epoch: Epoch, number: u8) -> Reconfiguration {
        if self.random.permille(300) {
            let planned = self.plan.planned(epoch).unwrap_or_else(|| self.plan.genesis().into());
            // Said twice, so that it is never what the others vote for.
            return Reconfiguration { left: vec![Rules::NEWEST.as_node(); 2], ..planned };
        }
        let epoch = if self.random.permille(300) { epoch + 1 } else { epoch };
        self.plan.membership(epoch, &[number]).into()
    }

    /// A replica's epoch is over: its node goes on in the next one, or leaves, and the next one's new members hear of
    /// it.
    pub(super) fn end_epoch(&mut self, node: usize, certificate: Certificate) -> Result<(), String> {
        let height = certificate.checkpoint.height;
        self.note(|| format!("{node} ends epoch {} at {height}", certificate.checkpoint.epoch));
        let ending = &mut self.nodes[node];
        ending.ended.insert(certificate.checkpoint.epoch, certificate.clone());
        ending.stable = Some(certificate);
        let waiting = ending.replica.take().map(|replica| replica.into_submissions()).unwrap_or_default();
        let next = ending.ledger.membership().clone();
        if ending.correct && next.epoch > self.epoch {
            self.epoch = next.epoch;
            let change = self.oracle.on_epoch(&next, self.nodes[node].ledger.rules())?;
            self.count(change);
        }
        self.begin_epoch(node)?;
        for envelope in waiting {
            self.input(node, Input::Submit(envelope))?;
        }
        for newcomer in 0..self.nodes.len() {
            self.learn_membership(newcomer);
        }
        Ok(())
    }

    /// Starts the replica of the ledger's epoch, if the node is a member.
    pub(super) fn begin_epoch(&mut self, node: usize) -> Result<(), String> {
        self.ticks[node] = None;
        let outputs =
            self.nodes[node].start_replica(&self.plan, self.now_us).map_err(|error| format!("node {node}: {error}"))?;
        self.perform(node, outputs)?;
        // What was said in this epoch before is lost to it, which the links cannot know.
        let peers: Vec<u8> = match (&self.nodes[node].replica, &self.nodes[node].config) {
            (Some(_), Some(config)) => config.peers().collect(),
            _ => Vec::new(),
        };
        peers.into_iter().try_for_each(|peer| self.input(node, Input::Reconnected { peer }))
    }

    /// A node without a replica fetches what it lacks if it is a member of the newest epoch. (It learns of that from
    /// the global ledger.)
    pub(super) fn learn_membership(&mut self, node: usize) {
        let learner = &self.nodes[node];
        let member = self.oracle.membership(self.epoch).is_some_and(|newest| newest.index_of(learner.id()).is_some());
        if !learner.up || learner.replica.is_some() || learner.syncing || !member {
            return;
        }
        let life = learner.life;
        let height = learner.ledger.height();
        self.nodes[node].syncing = true;
        let from = self.random.index(self.plan.nodes.len()) as u8;
        let delay = self.random.between(10_000, 100_000);
        self.after(delay, Event::Sync { node, life, from, height });
    }
}
