//! Explores all reachable states breadth first, so that it finds a shortest path to a bad one.

use super::rules::{Rules, Steps};
use super::state::{State, VIEWS, Value};
use crate::{ReplicaIndex, View};
use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use std::collections::{BTreeSet, HashSet};
use std::hash::{BuildHasherDefault, Hasher};

/// What was found.
pub(super) struct Report {
    /// How many states can be reached, or were until the bad one was found.
    pub states: usize,
    /// Each committed value that was seen, with its view.
    pub committed: BTreeSet<(View, Value)>,
    /// There can be certificates of two values in one view.
    pub certified_twice: bool,
    /// The steps to a state in which two values are committed, and which.
    pub broken: Option<Vec<String>>,
}

/// Explores what the rules allow.
pub(super) fn explore(rules: &Rules) -> Report {
    let faulty = rules.faulty;
    let mut steps = Steps::new(rules);
    let mut states = vec![State::default().pack(faulty)];
    // Where each state came from first.
    let mut parents = vec![0_u32];
    let mut known: HashSet<u64, BuildHasherDefault<Mixer>> = HashSet::default();
    known.insert(states[0]);
    let mut report = Report { states: 1, committed: BTreeSet::new(), certified_twice: false, broken: None };
    let mut at = 0;
    while let Some(packed) = states.get(at).copied() {
        let state = State::unpack(packed, faulty);
        if let Some(bad) = report.look(rules, &state) {
            report.broken = Some(way(faulty, &states, &parents, at, bad));
            break;
        }
        steps.after(&state, |next| {
            let packed = next.pack(faulty);
            if known.insert(packed) {
                states.push(packed);
                parents.push(at as u32);
            }
        });
        at += 1;
    }
    report.states = states.len();
    report
}

impl Report {
    /// Notes what is committed in a state, and says if that is two values.
    fn look(&mut self, rules: &Rules, state: &State) -> Option<String> {
        let mut first: Option<(View, Value)> = None;
        for view in 0..VIEWS {
            let certifiable = Value::ALL.into_iter().filter(|value| rules.is_certifiable(state, view, *value));
            self.certified_twice |= certifiable.count() > 1;
            for value in Value::ALL.into_iter().filter(|value| rules.is_committed(state, view, *value)) {
                self.committed.insert((view, value));
                let (other_view, other) = *first.get_or_insert((view, value));
                if other != value {
                    return Some(format!("{other:?} is committed in v{other_view}, and {value:?} in v{view}"));
                }
            }
        }
        None
    }
}

/// The steps from the beginning.
fn way(faulty: ReplicaIndex, states: &[u64], parents: &[u32], at: usize, bad: String) -> Vec<String> {
    let mut way = vec![at];
    while let Some(last) = way.last().copied().filter(|last| *last > 0) {
        way.push(parents[last] as usize);
    }
    way.reverse();
    let state = |at: usize| State::unpack(states[at], faulty);
    let pairs = way.windows(2).map(|pair| (state(pair[0]), state(pair[1])));
    pairs.flat_map(|(before, after)| before.difference(&after)).chain([bad]).collect()
}

/// A quick hash of one number.
#[derive(Default)]
struct Mixer(u64);

impl Hasher for Mixer {
    fn finish(&self) -> u64 {
        self.0
    }
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }
    fn write_u64(&mut self, number: u64) {
        let mixed = (self.0 ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.0 = mixed ^ (mixed >> 32);
    }
}
