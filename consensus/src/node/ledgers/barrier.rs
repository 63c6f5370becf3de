//! The barrier is the only way to wait for evidence.
//!
//! It is used before evidence is read, and before a party loses the means to submit its own.
//!
//! ```text
//! flush our evidence, and that of the nodes that respond -> wait for our global ledger -> who else may have some?
//! ```
//! The wait has a deadline, because a partner may be slow or may lie. The result therefore says what may still be
//! missing. The barrier never waits for a node that does not respond, nor for a ledger that has too few nodes left to
//! sequence it.

use super::hurrying::{Flushed, flush};
use crate::node::Node;
use crate::replica::ReplicaHandle;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use waybill_ledger::global::StoreError;
use waybill_ledger::state_machine::Visibility;
use waybill_links::BoxFuture;
use waybill_types::{Height, LedgerId, NodeId, OrgId};

/// How often the global ledger is polled for missing blocks or a countersignature. It sends no notice when they arrive.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// What the barrier waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// Our copy of the global ledger has this node's evidence, and the blocks that our replicas know to be certified.
    OwnEvidence,
    /// Our copy of the global ledger also has the evidence of all other nodes.
    Evidence,
    /// Our copy also has a countersignature that covers the outstanding evidence, if the ledger is countersigned at
    /// all.
    Countersignature,
}

/// What our copy of the global ledger may still lack after a wait for evidence.
#[must_use = "evidence may be missing, and whoever reads it must be told"]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outstanding {
    /// The ledgers that each reason applies to. It is empty if the evidence is complete.
    pub lacks: BTreeMap<Lack, BTreeSet<LedgerId>>,
}

/// Whose evidence may be missing from a ledger, and why.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lack {
    /// A node of this party does not respond, and the ledger shows a delivery that the party has yet to report.
    Silent(OrgId),
    /// The evidence of this party, which may be our own organisation, was not sequenced in time.
    Unsequenced(OrgId),
    /// This party has evidence to submit, and too few of the nodes that sequence the ledger respond.
    NoQuorum(OrgId),
    /// No other organisation has countersigned the newest evidence in time.
    Countersignature,
    /// Any party's evidence may be missing, because this node has not received, certified or stored the newest blocks
    /// in time, or its replica has halted.
    Behind,
    /// Any party's evidence may be missing, because our copy of the global ledger cannot be read. The text says why.
    Unreadable(String),
}

impl Lack {
    /// The party whose evidence may be missing. `None` if this applies to all parties.
    pub fn party(&self) -> Option<&OrgId> {
        match self {
            Lack::Silent(party) | Lack::Unsequenced(party) | Lack::NoQuorum(party) => Some(party),
            Lack::Countersignature | Lack::Behind | Lack::Unreadable(_) => None,
        }
    }
}

impl Outstanding {
    /// Whether nothing is known to be missing.
    pub fn is_complete(&self) -> bool {
        self.lacks.is_empty()
    }

    /// Keeps only what is relevant to a reader, or what that reader may know.
    pub fn retain(&mut self, keeps: impl Fn(&Lack, LedgerId) -> bool) {
        self.lacks.retain(|lack, ledgers| {
            ledgers.retain(|ledger| keeps(lack, *ledger));
            !ledgers.is_empty()
        });
    }

    fn add(&mut self, ledger: LedgerId, lacks: Result<impl IntoIterator<Item = Lack>, StoreError>) {
        let lacks = lacks.map_or_else(|error| vec![Lack::Unreadable(error.to_string())], Vec::from_iter);
        for lack in lacks {
            self.lacks.entry(lack).or_default().insert(ledger);
        }
    }
}

/// The nodes' answers to a request to flush their evidence on one ledger.
#[derive(Default)]
struct Answers {
    /// The height by which all outstanding evidence was sequenced. `None` if there was no such evidence.
    height: Option<Height>,
    unsequenced: BTreeSet<NodeId>,
    unanswered: BTreeSet<NodeId>,
}

impl Answers {
    fn note(&mut self, node: NodeId, flushed: Flushed) {
        match flushed {
            Flushed::Nothing => {}
            Flushed::Through(height) => self.height = self.height.max(Some(height)),
            Flushed::Unsequenced => _ = self.unsequenced.insert(node),
            Flushed::Unknown => _ = self.unanswered.insert(node),
        }
    }
}

impl Node {
    /// Asks for the deferred evidence of these ledgers to be submitted, and waits until our copy of the global ledger
    /// has it, but not beyond the deadline. A ledger without a recent batch costs no call and no wait.
    pub fn await_evidence(
        &self,
        mut ledgers: Vec<LedgerId>,
        awaited: Awaited,
        deadline: Instant,
    ) -> BoxFuture<'_, Outstanding> {
        Box::pin(async move {
            let system = self.global().system();
            // Neither a deleted ledger nor a hidden member's extract of the system ledger gets blocks from a replica.
            ledgers.retain(|ledger| match *ledger {
                LedgerId::SYSTEM => !self.is_hidden(),
                partition => !system.is_deleted(partition.topic),
            });
            let replicas: Vec<_> = ledgers.iter().filter_map(|ledger| self.replica(*ledger)).collect();
            let mut answers = self.flush_all(&replicas, awaited, deadline).await;

            let mut outstanding = Outstanding::default();
            let height_of = |replica: &ReplicaHandle| answers.get(&replica.ledger).and_then(|said| said.height);
            let arrivals = replicas.iter().map(|it| self.await_blocks(it, height_of(it), awaited, deadline));
            for (replica, lack) in replicas.iter().zip(join_all(arrivals).await) {
                outstanding.add(replica.ledger, lack);
            }
            for ledger in ledgers {
                let answers = answers.remove(&ledger).unwrap_or_default();
                outstanding.add(ledger, self.lacks_of_parties(ledger, &answers, awaited));
                tokio::task::coop::consume_budget().await;
            }
            outstanding
        })
    }

    /// Whether a replica can count on getting new blocks. Its role is not enough to tell: a former writer regards
    /// itself as a learner until it sees the configuration that excludes it, which it may never receive.
    pub fn follows(&self, replica: &ReplicaHandle) -> bool {
        let progress = *replica.progress.borrow();
        let is_wanted = || {
            let system = self.global().system();
            system.topic(replica.ledger.topic).is_none_or(|topic| topic.parties().any(|party| party == self.org()))
                || system.wanted(replica.ledger).is_some_and(|nodes| nodes.contains(&self.id()))
        };
        !progress.halted && (progress.member || progress.learner && is_wanted())
    }

    async fn flush_all(
        &self,
        replicas: &[ReplicaHandle],
        awaited: Awaited,
        deadline: Instant,
    ) -> BTreeMap<LedgerId, Answers> {
        let is_recent = |replica: &&ReplicaHandle| {
            let progress = *replica.progress.borrow();
            replica.upkeep.is_recent() && progress.high_watermark > 0 && progress.takes_part() && !progress.halted
        };
        let own = replicas.iter().filter(|replica| is_recent(replica) || self.follows(replica));
        let own = own.map(|replica| async move {
            (self.id(), replica.ledger, flush(replica, self.deadline_for(replica, deadline)).await)
        });
        let shared = Vec::from_iter(replicas.iter().filter(is_recent).filter(|_| awaited != Awaited::OwnEvidence));
        let (own, others) = tokio::join!(join_all(own), self.flush_others(&shared, deadline));
        let mut answers: BTreeMap<LedgerId, Answers> = BTreeMap::new();
        for (node, ledger, flushed) in own.into_iter().chain(others) {
            answers.entry(ledger).or_default().note(node, flushed);
        }
        answers
    }

    /// The deadline for a wait that needs the ledger's replicas. It expires at once if too few of them respond.
    fn deadline_for(&self, replica: &ReplicaHandle, deadline: Instant) -> Instant {
        if self.reaches_sequencers(replica) { deadline } else { Instant::now() }
    }

    /// Waits until the global ledger has the replica's certified blocks, and those up to `flushed`.
    async fn await_blocks(
        &self,
        replica: &ReplicaHandle,
        flushed: Option<Height>,
        awaited: Awaited,
        deadline: Instant,
    ) -> Result<Option<Lack>, StoreError> {
        let global = self.global();
        let ledger = replica.ledger;
        let mut progress = replica.progress();
        let mut is_behind = progress.borrow().behind && self.follows(replica);
        if is_behind {
            // A learner of a busy ledger is briefly behind at every block, so polling could miss the moments when it
            // has caught up.
            let caught_up = progress.wait_for(|progress| !progress.behind || progress.halted);
            is_behind = !matches!(timeout_at(self.deadline_for(replica, deadline), caught_up).await, Ok(Ok(_)));
        }
        let certified = progress.borrow().stable;
        if progress.borrow().halted {
            return Ok(Some(Lack::Behind));
        }
        let countersigned = flushed.filter(|_| awaited == Awaited::Countersignature);
        loop {
            let stored = global.whole_height(ledger);
            let lack = if stored < certified.max(flushed.unwrap_or(0)) {
                Lack::Behind
            } else if let Some(height) = countersigned
                && self.0.oversight.expects_countersignature(ledger)
                && global.countersigned_within(ledger, height..=Height::MAX, 1)?.is_empty()
            {
                self.0.oversight.hurry();
                Lack::Countersignature
            } else {
                return Ok(is_behind.then_some(Lack::Behind));
            };
            // Storing what is certified already needs no other node.
            let is_hopeless = stored >= certified && !self.reaches_sequencers(replica);
            if is_hopeless || Instant::now() >= deadline {
                return Ok(Some(lack));
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// The parties whose evidence is not on a ledger yet, or may not be.
    fn lacks_of_parties(&self, ledger: LedgerId, answers: &Answers, awaited: Awaited) -> Result<Vec<Lack>, StoreError> {
        let roster = self.roster();
        let has_quorum = self.replica(ledger).is_none_or(|replica| self.reaches_sequencers(&replica));
        let stuck =
            |party: &OrgId| if has_quorum { Lack::Unsequenced(party.clone()) } else { Lack::NoQuorum(party.clone()) };
        let mut lacks = Vec::from_iter(answers.unsequenced.iter().filter_map(|node| roster.owner(*node)).map(stuck));
        if awaited == Awaited::OwnEvidence {
            return Ok(lacks);
        }
        // Only connectors have evidence of deliveries. This says, for each connector of a party, whether it is silent.
        let silences = |party: &OrgId| -> Vec<bool> {
            let connectors = roster.nodes_of(party).iter().filter(|node| node.connector_address.is_some());
            connectors.map(|node| !self.responds(node.id) || answers.unanswered.contains(&node.id)).collect()
        };
        let is_away = |party: &OrgId| !silences(party).contains(&false);
        let global = self.global();
        for (sender, reader) in self.deliveries_on(ledger) {
            let is_unobserved = || -> Result<bool, StoreError> {
                Ok(is_away(&sender) && is_away(&reader) && global.ends_unsigned(ledger, &sender, &reader)?)
            };
            for party in [&sender, &reader] {
                let silences = silences(party);
                let lack = match silences.contains(&true) {
                    true => Lack::Silent(party.clone()),
                    false if !has_quorum && !silences.is_empty() => Lack::NoQuorum(party.clone()),
                    false => continue,
                };
                let is_one_sided = || match *party == reader {
                    true => global.lacks_received(ledger, &sender, &reader),
                    false => global.lacks_retrieved(ledger, &sender, &reader),
                };
                if !lacks.contains(&lack) && (is_one_sided()? || is_unobserved()?) {
                    lacks.push(lack);
                }
            }
        }
        Ok(lacks)
    }

    /// Lists the pairs of an organisation that may send on a ledger and another that may have pulled from it. The list
    /// is empty unless this node gets the ledger's new blocks, because without them it cannot tell what has been
    /// reported since.
    fn deliveries_on(&self, ledger: LedgerId) -> Vec<(OrgId, OrgId)> {
        let system = self.global().system();
        let replica = self.replica(ledger).filter(|replica| self.follows(replica));
        let is_shared_with_us = !self.is_member() && self.global().visibility(ledger) == Visibility::Network;
        let Some(topic) = system.topic(ledger.topic).filter(|_| replica.is_some() || is_shared_with_us) else {
            return Vec::new();
        };
        let involved = replica.map(|replica| replica.reader.involved());
        let senders: BTreeSet<_> = match &involved {
            Some(involved) => involved.senders.iter().collect(),
            None => topic.policy.writers.iter().chain([&topic.owner]).collect(),
        };
        let former_readers = involved.iter().flat_map(|involved| involved.former_readers.keys());
        let readers: BTreeSet<_> = topic.policy.readers.iter().chain([&topic.owner]).chain(former_readers).collect();
        let pairs = senders.iter().flat_map(|sender| readers.iter().map(move |reader| (*sender, *reader)));
        pairs
            .filter(|(sender, reader)| sender != reader)
            .map(|(sender, reader)| (sender.clone(), reader.clone()))
            .collect()
    }
}
