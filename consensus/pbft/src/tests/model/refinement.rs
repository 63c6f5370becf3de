//! Checks the core against the model: random runs of real replicas, viewed at one sequence at a time. Every message of
//! a correct replica must be a step that the model allows at that point, so the model covers everything that these runs
//! do.

use super::Break;
use super::chaos::Chaos;
use super::rules::{Rules, Steps, digest};
use super::state::{Replica, Slot, State, VIEWS, Value};
use crate::io::Output;
use crate::message::{Message, ViewChange, ViewChangeContent};
use crate::tests::cluster::Step;
use crate::{Sequence, View};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use waybill_types::{Codec, Digest};

/// How many runs there are for each faulty replica.
const SEEDS: u64 = 24;

#[test]
fn whatever_the_core_does_in_a_random_run_the_model_allows() {
    let mut seen = BTreeSet::new();
    for (faulty, seed) in (0..4).flat_map(|faulty| (0..SEEDS).map(move |seed| (faulty, seed))) {
        let rules = Rules::of_the_core(faulty);
        let followed = follow(&rules, seed);
        assert_eq!(followed.astray, None, "{faulty} is faulty, seed {seed}");
        seen.extend(followed.seen);
    }
    let votes = (0..VIEWS).flat_map(|view| ["accepts A", "accepts B", "commits A"].map(|what| (view, what)));
    let requests = (1..VIEWS).flat_map(|view| ["shows nothing", "shows a certificate"].map(|what| (view, what)));
    let wanted: BTreeSet<_> = votes.chain(requests).chain([(1, "accepts Null")]).collect();
    let missing: Vec<_> = wanted.difference(&seen).collect();
    assert!(missing.is_empty(), "the runs never do this: {missing:?}");
}

#[test]
fn a_model_that_allows_less_than_the_core_does_is_found_out() {
    let stricter: [(&str, Break); 4] = [
        ("certificates of all four", |rules| rules.prepare_quorum = 4),
        ("views opened by all four", |rules| rules.view_change_quorum = 4),
        ("view changes prove nothing", |rules| rules.view_changes_prove = false),
        ("null everywhere", |rules| rules.choose = super::nulls),
    ];
    for (what, change) in stricter {
        let found = (0..4).flat_map(|faulty| (0..SEEDS).map(move |seed| (faulty, seed))).any(|(faulty, seed)| {
            let mut rules = Rules::of_the_core(faulty);
            change(&mut rules);
            follow(&rules, seed).astray.is_some()
        });
        assert!(found, "{what}");
    }
}

/// What came of following a run.
struct Followed {
    /// What correct replicas have done, by view.
    seen: BTreeSet<(View, &'static str)>,
    /// What the model does not allow.
    astray: Option<String>,
}

fn follow(rules: &Rules, seed: u64) -> Followed {
    let mut chaos = Chaos::new(rules.faulty, seed);
    let mut followed = Followed { seen: BTreeSet::new(), astray: None };
    let mut steps = Steps::new(rules);
    let mut places: BTreeMap<Sequence, Place> = BTreeMap::new();
    let mut told = chaos.cluster.steps.len();
    let first = chaos.cluster.heights().into_iter().max().unwrap_or(0) + 1;
    let watched = first..first + 4;
    let mut over = false;
    while !over && chaos.act() {
        let covered = chaos.covered();
        let all = &chaos.cluster.steps[told..];
        let said: Vec<(usize, Message)> = all.iter().filter_map(said).collect();
        told = chaos.cluster.steps.len();
        for (index, message) in &said {
            for sequence in watched.clone() {
                let place = places.entry(sequence).or_default();
                // Below a stable checkpoint certificates are dropped, and the model has no checkpoints.
                place.over |= covered >= sequence;
                for (view, change) in changes(rules, *index, message, sequence) {
                    if let Err(why) = place.follow(&mut steps, *index, view, change, &mut followed.seen) {
                        followed.astray = Some(format!("{index} at s{sequence}: {why}"));
                        return followed;
                    }
                }
            }
        }
        over = watched.clone().all(|sequence| places.get(&sequence).is_some_and(|place| place.over));
    }
    followed
}

/// What a node has sent.
fn said(step: &Step) -> Option<(usize, Message)> {
    match step {
        Step::Performed(index, Output::Send { message, .. }) => Some((*index, Message::from_wire(message).ok()?.1)),
        _ => None,
    }
}

/// What a message tells of its sender's state at one sequence.
#[derive(Clone, Copy, Debug)]
enum Change<T> {
    Accepts(T),
    Commits(T),
    Asks(Option<(View, T)>),
}

impl Change<Value> {
    fn apply(self, replica: &mut Replica, view: View) {
        let slot = &mut replica.slots[view as usize];
        match self {
            Change::Accepts(value) if slot.accepted == Some(value) => return,
            Change::Accepts(value) => *slot = Slot { accepted: Some(value), prepared: false },
            Change::Commits(value) => *slot = Slot { accepted: Some(value), prepared: true },
            Change::Asks(shown) => replica.asked[view as usize] = Some(shown),
        }
        replica.view = replica.view.max(view);
    }

    fn what(self) -> &'static str {
        match self {
            Change::Accepts(value) => ["accepts A", "accepts B", "accepts Null"][value as usize - 1],
            Change::Commits(value) => ["commits A", "commits B", "commits Null"][value as usize - 1],
            Change::Asks(Some(_)) => "shows a certificate",
            Change::Asks(None) => "shows nothing",
        }
    }
}

fn changes(rules: &Rules, index: usize, message: &Message, at: Sequence) -> Vec<(View, Change<Digest>)> {
    let leads = |view: View| usize::from(rules.config.primary(view)) == index;
    let change = match message {
        Message::PrePrepare(it) if it.sequence == at => (it.view, Change::Accepts(it.digest)),
        Message::Prepare(it) if it.sequence == at => (it.view, Change::Accepts(it.digest)),
        Message::Commit(it) if it.sequence == at => (it.view, Change::Commits(it.digest)),
        Message::ViewChange(it) if usize::from(it.replica) == index => (it.view, Change::Asks(shown(it, at))),
        // Others hand it on.
        Message::NewView(it) if leads(it.view) => {
            let content = crate::message::NewViewContent::from_bytes(&it.content);
            let proposals = content.map(|content| content.proposals).unwrap_or_default();
            let own = proposals.into_iter().find(|proposal| proposal.sequence == at);
            return own.map(|own| (it.view, Change::Accepts(own.digest))).into_iter().collect();
        }
        _ => return Vec::new(),
    };
    alloc::vec![change]
}

fn shown(message: &ViewChange, at: Sequence) -> Option<(View, Digest)> {
    let content = ViewChangeContent::from_bytes(&message.content).ok()?;
    let shown = content.prepared.iter().find(|prepared| prepared.sequence == at)?;
    Some((shown.view, shown.digest))
}

/// How many steps can lie between two that are heard of.
const SILENT_MAX: usize = 3;

/// The state after a change, if the model gets there. Steps of the same replica that nobody heard of may come before
/// it: when it crashes between a record and its message, it goes on after the record.
fn reach(steps: &mut Steps<'_>, from: State, index: usize, view: View, change: Change<Value>) -> Option<State> {
    let mut sources = alloc::vec![from];
    for _ in 0..=SILENT_MAX {
        let mut silent = Vec::new();
        for source in &sources {
            let mut next = *source;
            change.apply(&mut next.replicas[index], view);
            if next == *source {
                return Some(next);
            }
            let mut allowed = false;
            steps.after(source, |possible| {
                allowed |= possible == next;
                if possible.replicas[index] != source.replicas[index] {
                    silent.push(possible);
                }
            });
            if allowed {
                return Some(next);
            }
        }
        sources = silent;
    }
    None
}

/// One sequence, as far as it was followed.
#[derive(Default)]
struct Place {
    state: State,
    /// What primaries have proposed here: A and B.
    fresh: Vec<Digest>,
    /// It has left the model's bounds.
    over: bool,
}

impl Place {
    /// Takes the model along, if it allows that.
    fn follow(
        &mut self,
        steps: &mut Steps<'_>,
        index: usize,
        view: View,
        change: Change<Digest>,
        seen: &mut BTreeSet<(View, &'static str)>,
    ) -> Result<(), String> {
        let Some(change) = self.name(view, change) else {
            self.over = true;
            return Ok(());
        };
        if self.over {
            return Ok(());
        }
        let Some(next) = reach(steps, self.state, index, view, change) else {
            return Err(format!("{change:?} in v{view}, in {:?}", self.state.replicas));
        };
        if next != self.state {
            seen.insert((view, change.what()));
            self.state = next;
        }
        Ok(())
    }

    /// A change in the model's values. None beyond its bounds: of a later view, or with a third value.
    fn name(&mut self, view: View, change: Change<Digest>) -> Option<Change<Value>> {
        if view >= VIEWS {
            return None;
        }
        Some(match change {
            Change::Accepts(digest) => Change::Accepts(self.value(&digest)?),
            Change::Commits(digest) => Change::Commits(self.value(&digest)?),
            Change::Asks(None) => Change::Asks(None),
            Change::Asks(Some((view, digest))) => Change::Asks(Some((view, self.value(&digest)?))),
        })
    }

    fn value(&mut self, of: &Digest) -> Option<Value> {
        if *of == digest(Value::Null) {
            return Some(Value::Null);
        }
        if !self.fresh.contains(of) {
            self.fresh.push(*of);
        }
        let at = self.fresh.iter().position(|known| known == of)?;
        Value::FRESH.get(at).copied()
    }
}
