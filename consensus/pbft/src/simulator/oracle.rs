//! Checks the invariants that must always hold. A violation ends the run.

use super::keys::Keys;
use super::ledger::Ledger;
use super::node::Node;
use super::plan::Plan;
use super::world::World;
use crate::config::Config;
use crate::io::{Evidence, Signatures, To};
use crate::message::{Message, NewView, NewViewContent, ViewChange};
use crate::new_view::{prove, verify_opening};
use crate::replica::Replica;
use crate::vote::{self, preimage};
use crate::{Sequence, View};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use waybill_types::digest::Hasher;
use waybill_types::{Certificate, Digest, Epoch, Membership, NodeId, Rules};

/// An envelope by origin, incarnation and number.
type Name = (NodeId, u64, u64);

/// Everything that correct replicas have sent and executed, across restarts.
#[derive(Debug)]
pub struct Oracle {
    plan: Plan,
    keys: Keys,
    /// The one digest per height.
    executed: BTreeMap<Sequence, Digest>,
    /// Whatever was committed to: one digest per epoch, view and sequence, among all correct replicas.
    prepared: BTreeMap<(Epoch, View, Sequence), Digest>,
    /// Each node's votes, by kind of message.
    votes: BTreeMap<(u8, Epoch, u8, View, Sequence), Digest>,
    /// Envelopes that took effect, and where.
    effective: BTreeMap<Name, Sequence>,
    /// Envelopes that a correct node has submitted and executed: whoever waited for them was told so.
    acknowledged: BTreeMap<Name, Sequence>,
    /// Who decides in each epoch.
    memberships: BTreeMap<Epoch, Membership>,
    /// Certificates and openings that have been verified.
    verified: BTreeSet<Digest>,
}

impl Oracle {
    /// Before anything has happened.
    pub fn new(plan: &Plan) -> Oracle {
        Oracle {
            keys: Keys::of(0, plan.real_keys),
            executed: BTreeMap::new(),
            prepared: BTreeMap::new(),
            votes: BTreeMap::new(),
            effective: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            memberships: BTreeMap::from([(1, plan.genesis())]),
            verified: BTreeSet::new(),
            plan: plan.clone(),
        }
    }

    /// A correct replica has executed a body.
    pub fn on_execute(&mut self, sequence: Sequence, digest: Digest) -> Result<(), String> {
        match self.executed.insert(sequence, digest) {
            Some(other) if other != digest => Err(format!("two bodies at height {sequence}: {other:?} and {digest:?}")),
            _ => Ok(()),
        }
    }

    /// A correct node's ledger has applied envelopes at a height.
    pub fn on_effective(&mut self, sequence: Sequence, envelopes: &[Name]) -> Result<(), String> {
        for envelope in envelopes {
            match self.effective.insert(*envelope, sequence) {
                Some(other) if other != sequence => {
                    return Err(format!("envelope {envelope:?} took effect at {other} and at {sequence}"));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// A correct node tells its clients of what it has submitted in this incarnation.
    pub fn on_acknowledged(&mut self, sequence: Sequence, node: NodeId, incarnation: u64, envelopes: &[Name]) {
        let own = envelopes.iter().filter(|(origin, of, _)| *origin == node && *of == incarnation);
        self.acknowledged.extend(own.map(|envelope| (*envelope, sequence)));
    }

    /// Checks a correct replica's message: its votes never contradict each other, even across restarts, and every proof
    /// that it sends is valid.
    pub(crate) fn on_send(
        &mut self,
        config: &Config,
        from: u8,
        to: To,
        message: &Message,
        bytes: &Bytes,
    ) -> Result<(), String> {
        let epoch = config.membership.epoch;
        match message {
            Message::PrePrepare(vote) => self.on_vote((from, epoch, 1, vote.view, vote.sequence), vote.digest),
            Message::Prepare(vote) => self.on_vote((from, epoch, 2, vote.view, vote.sequence), vote.digest),
            Message::Commit(vote) => {
                self.on_vote((from, epoch, 3, vote.view, vote.sequence), vote.digest)?;
                match self.prepared.insert((epoch, vote.view, vote.sequence), vote.digest) {
                    Some(other) if other != vote.digest => {
                        Err(format!("two prepared digests in view {} at {}", vote.view, vote.sequence))
                    }
                    _ => Ok(()),
                }
            }
            Message::ViewChange(vote) => {
                self.on_vote((from, epoch, 4, vote.view, 0), compared(&vote.content))?;
                self.on_claim(config, vote, bytes)
            }
            Message::Checkpoint(vote) => {
                let digest = compared(vote.checkpoint.text().as_bytes());
                self.on_vote((from, epoch, 5, 0, vote.checkpoint.height), digest)
            }
            Message::NewView(vote) => self.on_opening(config, from, to, vote, bytes),
            Message::Stable(certificate) => self.on_foreign_certificate(certificate),
            _ => Ok(()),
        }
    }

    fn on_vote(&mut self, place: (u8, Epoch, u8, View, Sequence), digest: Digest) -> Result<(), String> {
        match self.votes.insert(place, digest) {
            Some(other) if other != digest => {
                let (node, epoch, kind, view, sequence) = place;
                Err(format!(
                    "node {node} contradicts itself: epoch {epoch}, kind {kind}, view {view}, sequence {sequence}: \
                     {other:?}, {digest:?}"
                ))
            }
            _ => Ok(()),
        }
    }

    /// A view change of a correct replica proves what it claims.
    fn on_claim(&mut self, config: &Config, vote: &ViewChange, bytes: &Bytes) -> Result<(), String> {
        if vote.replica != config.me || !self.verified.insert(compared(bytes)) {
            return Ok(());
        }
        let mut keys = vote::Keys::new(Keys::of(0, self.plan.real_keys), config);
        match prove(config, &mut keys, vote) {
            Some(_) => Ok(()),
            None => Err(format!("a view change of correct replica {} that proves nothing", config.me)),
        }
    }

    /// Checks that an opening follows from its view changes. Any replica may forward one. Only the view's primary
    /// broadcasts it, and its proposals then count as that primary's votes.
    fn on_opening(&mut self, config: &Config, from: u8, to: To, vote: &NewView, bytes: &Bytes) -> Result<(), String> {
        if self.verified.insert(compared(bytes)) {
            let mut keys = vote::Keys::new(Keys::of(0, self.plan.real_keys), config);
            if let Err(what) = verify_opening(config, &mut keys, vote) {
                return Err(format!("correct replica {} shows {what}", config.me));
            }
        }
        if to != To::All {
            return Ok(());
        }
        let epoch = config.membership.epoch;
        self.on_vote((from, epoch, 6, vote.view, 0), compared(&vote.content))?;
        let content = waybill_types::Codec::from_bytes(&vote.content);
        let NewViewContent { proposals, .. } = content.map_err(|error| format!("new view: {error}"))?;
        for proposal in proposals {
            self.on_vote((from, epoch, 1, vote.view, proposal.sequence), proposal.digest)?;
        }
        Ok(())
    }

    /// A correct replica calls a checkpoint stable: its ledger has it, by the epoch that decided it.
    pub(crate) fn on_certificate(&mut self, certificate: &Certificate, ledger: &Ledger) -> Result<(), String> {
        let checkpoint = &certificate.checkpoint;
        let block = ledger.block(checkpoint.height);
        let same = block.is_some_and(|block| {
            (block.epoch, block.head, block.state_root()) == (checkpoint.epoch, checkpoint.head, checkpoint.state_root)
        });
        if !same {
            return Err(format!("a certificate at {} for another block, epoch or state", checkpoint.height));
        }
        self.on_foreign_certificate(certificate)
    }

    /// Checks that a quorum of its epoch signed a certificate.
    pub(crate) fn on_foreign_certificate(&mut self, certificate: &Certificate) -> Result<(), String> {
        let name = compared(&waybill_types::Codec::to_bytes(certificate));
        if self.verified.contains(&name) {
            return Ok(());
        }
        let height = certificate.checkpoint.height;
        let membership = self.memberships.get(&certificate.checkpoint.epoch);
        let membership = membership.ok_or_else(|| format!("a certificate at {height} of an unknown epoch"))?;
        let text = certificate.checkpoint.text();
        let valid = certificate.signatures.iter().filter(|(index, signature)| {
            let member = membership.members.get(usize::from(*index));
            member.is_some_and(|member| self.keys.verify(&member.key, text.as_bytes(), signature))
        });
        let signers: BTreeSet<_> = valid.map(|(index, _)| *index).collect();
        if signers.len() < membership.quorum() || signers.len() != certificate.signatures.len() {
            return Err(format!("a certificate at {height} that does not verify"));
        }
        self.verified.insert(name);
        Ok(())
    }

    /// Checks a correct replica's accusation: the accused is faulty, and signed both votes.
    pub fn on_evidence(&self, evidence: &Evidence, config: &Config) -> Result<(), String> {
        let accused = &config.membership.members[usize::from(evidence.replica)];
        if self.plan.is_correct(accused.node.0 as u8) {
            return Err(format!("evidence against correct replica {}", evidence.replica));
        }
        let scope = config.vote_scope();
        let signed = [&evidence.first, &evidence.second].into_iter().all(|(digest, signature)| {
            let bytes = preimage(evidence.kind, scope, evidence.view, evidence.sequence, digest);
            self.keys.verify(&accused.key, &bytes, signature)
        });
        let proves = signed && evidence.first.0 != evidence.second.0;
        if proves { Ok(()) } else { Err(format!("evidence that proves nothing: {evidence:?}")) }
    }

    /// What a replica holds is within its limits.
    pub(crate) fn on_footprint(&self, replica: &Replica<Keys>) -> Result<(), String> {
        replica.footprint().within(&replica.config).map_err(|what| format!("replica {}: {what}", replica.config.me))
    }

    /// A correct node enters an epoch: it is the planned one, since no quorum has voted for another.
    pub fn on_epoch(&mut self, next: &Membership, rules: Rules) -> Result<&'static str, String> {
        let planned = self.plan.planned(next.epoch).map(|planned| planned.membership);
        if planned.as_ref() != Some(next) || rules != self.plan.rules(next.epoch) {
            return Err(format!("epoch {} was usurped: {next:?} by the rules {rules}", next.epoch));
        }
        let before = self.memberships.get(&(next.epoch - 1)).cloned();
        self.memberships.insert(next.epoch, next.clone());
        Ok(match (before.as_ref().map_or(0, Membership::size), next.size()) {
            (4, 7) => "core: epochs that grow",
            (7, 4) => "core: epochs that shrink",
            (1, 3) => "core: epochs from one to three",
            (3, 1) => "core: epochs from three to one",
            (3, 4) => "core: epochs from three to four",
            (4, 3) => "core: epochs from four to three",
            _ if before.is_some_and(|before| before.members == next.members) => "core: epochs with newer rules alone",
            _ => "core: epochs with a replica replaced",
        })
    }

    /// Who decides in an epoch that has begun.
    pub fn membership(&self, epoch: Epoch) -> Option<&Membership> {
        self.memberships.get(&epoch)
    }

    /// The highest height that any correct replica has executed.
    pub fn height(&self) -> Sequence {
        self.executed.last_key_value().map_or(0, |(height, _)| *height)
    }

    /// At the end: every planned epoch has begun, and every correct member of the last one has executed everything that
    /// any has, and all that it has submitted in its last incarnation.
    pub(crate) fn converged(&self, world: &World) -> Result<(), String> {
        if world.waiting_requests > 0 {
            return Err(format!("{} requests wait for a node that takes them", world.waiting_requests));
        }
        let last = 1 + self.plan.changes.len() as Epoch;
        let Some(membership) = self.memberships.get(&last) else { return Err(format!("epoch {last} has not begun")) };
        let members = world.nodes.iter().filter(|node| membership.index_of(node.id()).is_some());
        members.filter(|node| node.correct && !node.refused).try_for_each(|node| self.has_converged(node, last))
    }

    fn has_converged(&self, node: &Node, epoch: Epoch) -> Result<(), String> {
        let me = node.number;
        let Some(replica) = &node.replica else { return Err(format!("node {me} is down")) };
        if node.epoch() != epoch {
            return Err(format!("node {me} is in epoch {} of {epoch}", node.epoch()));
        }
        if node.ledger.height() < self.height() {
            return Err(format!("node {me} has executed {} of {}", node.ledger.height(), self.height()));
        }
        if replica.stable() < self.height() {
            return Err(format!("node {me}: {} of {} is covered", replica.stable(), self.height()));
        }
        let executed = node.ledger.origins().next_of(node.id());
        if node.submitted > 0 && executed != (node.incarnation, node.submitted) {
            return Err(format!(
                "node {me} has submitted {} in incarnation {}, executed are {executed:?}",
                node.submitted, node.incarnation
            ));
        }
        Ok(())
    }

    /// At the end: all converged correct nodes hold the same gapless chain, which contains each acknowledged envelope
    /// exactly once, at the acknowledged height.
    pub(crate) fn nothing_lost(&self, nodes: &[Node]) -> Result<(), String> {
        for node in nodes.iter().filter(|node| node.correct && node.ledger.height() >= self.height()) {
            let mut places = BTreeMap::new();
            for (block, height) in node.ledger.blocks().iter().zip(1..) {
                if self.executed.get(&height).is_none_or(|digest| *digest != waybill_types::Body::digest(&block.body)) {
                    return Err(format!("node {} holds another block at {height}", node.number));
                }
                for envelope in &block.effective {
                    if places.insert(*envelope, height).is_some() {
                        return Err(format!("node {} has executed {envelope:?} twice", node.number));
                    }
                }
            }
            if let Some((envelope, height)) = self.acknowledged.iter().find(|(name, at)| places.get(*name) != Some(at))
            {
                return Err(format!("node {} has lost {envelope:?}, acknowledged at {height}", node.number));
            }
        }
        Ok(())
    }
}

/// A digest for comparison only.
fn compared(bytes: &[u8]) -> Digest {
    Hasher::digest(b"oracle", bytes)
}
