//! Defines the model's transitions. The quorum size and an opening's proposals come from the core.

use super::state::{Certified, REPLICAS, Replica, State, VIEWS, Value, correct};
use crate::config::Config;
use crate::log::Content;
use crate::message::Prepared;
use crate::new_view::{self, Claim};
use crate::{ReplicaIndex, Sequence, View};
use alloc::vec;
use alloc::vec::Vec;
use std::collections::{BTreeMap, HashMap};
use waybill_types::{Digest, Signature};

/// The sequence that the model is about. It is the first of an epoch that has one before it, so it can be null.
pub(super) const SEQUENCE: Sequence = BASE + 1;
pub(super) const BASE: Sequence = 10;

/// What a view proposes, by the claims of a quorum.
pub(super) type Choose = fn(&Config, &[Claim]) -> Vec<(Sequence, Digest)>;

/// The protocol's rules, to be broken one at a time.
#[derive(Clone)]
pub(super) struct Rules {
    pub config: Config,
    /// The faulty replica.
    pub faulty: ReplicaIndex,
    /// Of each view.
    primaries: [ReplicaIndex; VIEWS as usize],
    /// How many votes make a prepared certificate, the proposal among them.
    pub prepare_quorum: usize,
    pub commit_quorum: usize,
    pub view_change_quorum: usize,
    /// A primary's prepare counts beside its proposal.
    pub primary_prepares: bool,
    /// Correct replicas send the certificates that they have with their view changes.
    pub view_changes_prove: bool,
    /// A correct replica that has asked for a view votes in no view below.
    pub leaves_views: bool,
    /// What an opening proposes.
    pub choose: Choose,
}

impl Rules {
    /// The core's.
    pub(super) fn of_the_core(faulty: ReplicaIndex) -> Rules {
        let mut config = super::config();
        config.base = BASE;
        let quorum = config.quorum();
        Rules {
            primaries: core::array::from_fn(|view| config.primary(view as View)),
            config,
            faulty,
            prepare_quorum: quorum,
            commit_quorum: quorum,
            view_change_quorum: quorum,
            primary_prepares: false,
            view_changes_prove: true,
            leaves_views: true,
            choose: |config, claims| new_view::choose(config, claims).1,
        }
    }

    /// Whether the signatures of a prepared certificate are there: the proposal's, and enough backups' prepares. The
    /// faulty replica signs whatever is its to sign.
    pub(super) fn is_certifiable(&self, state: &State, view: View, value: Value) -> bool {
        let primary = self.primaries[view as usize];
        let accepts = |index: u8| {
            index == self.faulty || state.replicas[usize::from(index)].slots[view as usize].accepted == Some(value)
        };
        let votes = (0..REPLICAS).filter(|index| (self.primary_prepares || *index != primary) && accepts(*index));
        accepts(primary) && votes.count() + 1 >= self.prepare_quorum
    }

    /// Whether a replica can come to execute the value: a quorum of commits of one view, the faulty one's among them.
    pub(super) fn is_committed(&self, state: &State, view: View, value: Value) -> bool {
        let commits = correct(self.faulty).filter(|index| {
            let slot = state.replicas[*index].slots[view as usize];
            slot.prepared && slot.accepted == Some(value)
        });
        commits.count() + 1 >= self.commit_quorum
    }

    /// What the rule proposes at the sequence, if anything, with a certificate above it or without.
    pub(super) fn chosen(&self, claims: &[Certified], above: bool) -> Option<Value> {
        let mut claims: Vec<Claim> = claims.iter().map(|certified| claim(*certified)).collect();
        if above && let Some(first) = claims.first_mut() {
            first.prepared.push(prepared(0, SEQUENCE + 1, Value::A));
        }
        let proposals = (self.choose)(&self.config, &claims);
        let (_, proposed) = proposals.into_iter().find(|(sequence, _)| *sequence == SEQUENCE)?;
        let value = Value::ALL.into_iter().find(|value| digest(*value) == proposed);
        Some(value.expect("a view opens with what was certified, or with null"))
    }
}

/// Finds what can happen next.
pub(super) struct Steps<'a> {
    rules: &'a Rules,
    /// What follows from the claims of a quorum, once asked of the core.
    outcomes: BTreeMap<Vec<Certified>, Values>,
    /// What follows from all requests for a view, and the certificates there are below it.
    openings: HashMap<(Requests, Vec<Values>), Values>,
}

/// What each replica has said in its request for a view.
type Requests = [Option<Certified>; REPLICAS as usize];

/// A set of values, a bit for each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Values(u8);

impl Values {
    pub(super) fn insert(&mut self, value: Value) {
        self.0 |= 1 << value as u8;
    }
    pub(super) fn contains(self, value: Value) -> bool {
        self.0 >> value as u8 & 1 == 1
    }
    fn iter(self) -> impl Iterator<Item = Value> {
        Value::ALL.into_iter().filter(move |value| self.contains(*value))
    }
}

impl<'a> Steps<'a> {
    pub(super) fn new(rules: &'a Rules) -> Self {
        Steps { rules, outcomes: BTreeMap::new(), openings: HashMap::new() }
    }

    /// Calls `visit` with every state that one step of one correct replica leads to.
    pub(super) fn after(&mut self, state: &State, mut visit: impl FnMut(State)) {
        let certifiable = self.certifiable(state);
        let openings = self.openings(state, &certifiable);
        for index in correct(self.rules.faulty) {
            let mut next = |change: &dyn Fn(&mut Replica)| {
                let mut next = *state;
                change(&mut next.replicas[index]);
                visit(next);
            };
            let replica = &state.replicas[index];
            let view = replica.view;
            let changing = replica.is_changing();
            // Its view's proposal comes, or it makes it, in view 0.
            if (view == 0 || !self.rules.leaves_views) && replica.slots[0].accepted.is_none() {
                for value in self.proposed(state, index, 0, Value::FRESH.into_iter()) {
                    next(&|replica| replica.slots[0].accepted = Some(value));
                }
            }
            // Enough prepares come. With the rule broken it takes part in views that it has given up, too.
            let votes_down_to = if self.rules.leaves_views { view } else { 0 };
            for view in votes_down_to..=view {
                let slot = replica.slots[view as usize];
                if slot.accepted.is_some_and(|value| !slot.prepared && certifiable[view as usize].contains(value)) {
                    next(&|replica| replica.slots[view as usize].prepared = true);
                }
            }
            // It times out.
            for view in view + 1..VIEWS {
                let shown = replica.certificate_below(view).filter(|_| self.rules.view_changes_prove);
                next(&|replica| {
                    replica.view = view;
                    replica.asked[view as usize] = Some(shown);
                });
            }
            // A view begins, and it accepts what that opens with, or what is proposed where that is empty.
            for view in (view + u64::from(!changing)).max(1)..VIEWS {
                let leads = usize::from(self.rules.primaries[view as usize]) == index;
                if leads && !(changing && view == replica.view) {
                    continue;
                }
                for value in self.proposed(state, index, view, openings[view as usize].iter()) {
                    next(&|replica| {
                        replica.view = view;
                        replica.slots[view as usize].accepted = Some(value);
                    });
                }
            }
        }
    }

    /// What replica `index` can see proposed in a view: whatever is possible, if the primary is faulty or itself, else
    /// what the primary has proposed.
    fn proposed(
        &self,
        state: &State,
        index: usize,
        view: View,
        possible: impl Iterator<Item = Value>,
    ) -> impl Iterator<Item = Value> {
        let primary = self.rules.primaries[view as usize];
        let free = primary == self.rules.faulty || usize::from(primary) == index;
        let said = state.replicas[usize::from(primary)].slots[view as usize].accepted.filter(|_| !free);
        possible.filter(move |_| free).chain(said)
    }

    /// The values of each view of which a certificate exists or can be made.
    fn certifiable(&self, state: &State) -> [Values; VIEWS as usize] {
        let mut all = [Values::default(); VIEWS as usize];
        for (values, view) in all.iter_mut().zip(0..VIEWS) {
            for value in Value::ALL.into_iter().filter(|value| self.rules.is_certifiable(state, view, *value)) {
                values.insert(value);
            }
        }
        all
    }

    /// What each view can open with.
    fn openings(&mut self, state: &State, certifiable: &[Values; VIEWS as usize]) -> [Values; VIEWS as usize] {
        let mut openings = [Values::default(); VIEWS as usize];
        for view in 1..VIEWS {
            let asked = core::array::from_fn(|index| state.replicas[index].asked[view as usize]);
            if asked.iter().flatten().count() + 1 < self.rules.view_change_quorum {
                continue;
            }
            let key = (asked, certifiable[..view as usize].to_vec());
            let known = self.openings.get(&key).copied();
            openings[view as usize] = known.unwrap_or_else(|| self.opening(&key.0, &key.1));
            self.openings.insert(key, openings[view as usize]);
        }
        openings
    }

    /// What a view can open with, over every quorum of the view changes that there are, and every claim of the faulty
    /// replica that can be proved.
    fn opening(&mut self, asked: &Requests, certifiable: &[Values]) -> Values {
        let below = certifiable.iter().zip(0..);
        let provable = below.flat_map(|(values, view)| values.iter().map(move |value| Some((view, value))));
        let mut opening = Values::default();
        for lie in provable.chain([None]) {
            let mut asked = *asked;
            asked[usize::from(self.rules.faulty)] = Some(lie);
            for quorum in quorums(&asked, self.rules.view_change_quorum) {
                opening.0 |= self.outcome(quorum).0;
            }
        }
        opening
    }

    /// What follows from the claims of a quorum. Where nothing is proposed at the sequence, the primary may propose
    /// anything. Whether something stands above the sequence is left open: it is what makes a gap a null request.
    fn outcome(&mut self, claims: Vec<Certified>) -> Values {
        if let Some(known) = self.outcomes.get(&claims) {
            return *known;
        }
        let mut values = Values::default();
        for above in [false, true] {
            match self.rules.chosen(&claims, above) {
                None => Value::FRESH.into_iter().for_each(|value| values.insert(value)),
                Some(value) => values.insert(value),
            }
        }
        self.outcomes.insert(claims, values);
        values
    }
}

/// The claims of each set of so many replicas that have asked, in the order of their indices.
fn quorums(asked: &Requests, size: usize) -> impl Iterator<Item = Vec<Certified>> {
    let subsets = (0..1_u32 << asked.len()).filter(move |subset| subset.count_ones() as usize == size);
    subsets.filter_map(|subset| {
        let members = asked.iter().enumerate().filter(|(index, _)| subset >> index & 1 == 1);
        members.map(|(_, claim)| *claim).collect()
    })
}

fn claim(certified: Certified) -> Claim {
    let prepared = certified.map(|(view, value)| prepared(view, SEQUENCE, value));
    Claim { low: BASE, stable: None, prepared: prepared.into_iter().collect() }
}

/// The model decides which certificates there are, so that they need no signatures.
fn prepared(view: View, sequence: Sequence, value: Value) -> Prepared {
    Prepared { view, sequence, digest: digest(value), proposal: Signature([0; 64]), prepares: vec![] }
}

pub(super) fn digest(value: Value) -> Digest {
    match value {
        Value::A => Digest([0xa; 32]),
        Value::B => Digest([0xb; 32]),
        Value::Null => Content::null().digest,
    }
}
