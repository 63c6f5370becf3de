//! Defines one state of the model, which records what each correct replica has sent about one sequence. The messages in
//! flight follow from that.

use crate::{ReplicaIndex, View};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

/// How many replicas there are; one of them is faulty.
pub(super) const REPLICAS: u8 = 4;
/// Views 0, 1 and 2.
pub(super) const VIEWS: View = 3;

/// What can stand at the sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Value {
    A = 1,
    B = 2,
    /// The null request: it comes by an opening only.
    Null = 3,
}

impl Value {
    pub(super) const ALL: [Value; 3] = [Value::A, Value::B, Value::Null];
    /// What a primary can propose by itself.
    pub(super) const FRESH: [Value; 2] = [Value::A, Value::B];

    fn of(bits: u64) -> Option<Value> {
        Self::ALL.into_iter().find(|value| *value as u64 == bits)
    }
}

/// What a view change says of the sequence: the view and the value of its certificate, if it has one.
pub(super) type Certified = Option<(View, Value)>;

/// What a replica has said in one view.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Slot {
    /// It has proposed this, or prepared it.
    pub accepted: Option<Value>,
    /// It has a prepared certificate of it, and has committed.
    pub prepared: bool,
}

/// One correct replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Replica {
    /// The view in which it votes, or for which it waits: it votes in view 0, and where it has accepted something.
    pub view: View,
    /// What it has said in a VIEW-CHANGE for each view, if it has sent one.
    pub asked: [Option<Certified>; VIEWS as usize],
    pub slots: [Slot; VIEWS as usize],
}

impl Replica {
    /// It has asked for its view and waits for it to begin.
    pub(super) fn is_changing(&self) -> bool {
        self.view > 0 && self.slots[self.view as usize].accepted.is_none()
    }

    /// The newest certificate that it has of the views below one.
    pub(super) fn certificate_below(&self, view: View) -> Certified {
        let below = self.slots.iter().zip(0..view).filter(|(slot, _)| slot.prepared);
        below.last().and_then(|(slot, view)| Some((view, slot.accepted?)))
    }
}

/// The correct replicas, by index; the faulty one's place is not looked at.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct State {
    pub replicas: [Replica; REPLICAS as usize],
}

/// How many bits a replica takes: its view, two requests, and three slots.
const BITS: u32 = 2 + 2 * 3 + 3 * 3;

impl State {
    /// All of it in one number.
    pub(super) fn pack(&self, faulty: ReplicaIndex) -> u64 {
        correct(faulty).fold(0, |packed, index| {
            let replica = &self.replicas[index];
            let asked = replica.asked[1..].iter().fold(replica.view, |bits, asked| bits << 3 | pack_request(*asked));
            let bits = replica.slots.iter().fold(asked, |bits, slot| {
                bits << 3 | slot.accepted.map_or(0, |value| value as u64) << 1 | u64::from(slot.prepared)
            });
            packed << BITS | bits
        })
    }

    pub(super) fn unpack(mut packed: u64, faulty: ReplicaIndex) -> State {
        let mut state = State::default();
        let mut take = |bits: u32| {
            let taken = packed & ((1 << bits) - 1);
            packed >>= bits;
            taken
        };
        let indices: Vec<usize> = correct(faulty).collect();
        for index in indices.into_iter().rev() {
            let replica = &mut state.replicas[index];
            for slot in replica.slots.iter_mut().rev() {
                *slot = Slot { prepared: take(1) == 1, accepted: Value::of(take(2)) };
            }
            replica.asked[2] = unpack_request(take(3));
            replica.asked[1] = unpack_request(take(3));
            replica.view = take(2);
        }
        state
    }

    /// What one step has changed, for a reader.
    pub(super) fn difference(&self, next: &State) -> Vec<String> {
        let mut lines = Vec::new();
        let pairs = self.replicas.iter().zip(&next.replicas).zip(0..REPLICAS);
        for ((before, after), index) in pairs.filter(|((before, after), _)| before != after) {
            lines.extend(step(index, before, after));
        }
        lines
    }
}

/// The replicas that are not faulty.
pub(super) fn correct(faulty: ReplicaIndex) -> impl Iterator<Item = usize> {
    (0..REPLICAS).filter(move |index| *index != faulty).map(usize::from)
}

/// Not asked, without a certificate, and six certificates: of two views and three values.
fn pack_request(asked: Option<Certified>) -> u64 {
    match asked {
        None => 0,
        Some(None) => 1,
        Some(Some((view, value))) => 1 + 3 * view + value as u64,
    }
}

fn unpack_request(bits: u64) -> Option<Certified> {
    match bits {
        0 => None,
        1 => Some(None),
        bits => Some(Value::of((bits - 2) % 3 + 1).map(|value| ((bits - 2) / 3, value))),
    }
}

fn step(index: ReplicaIndex, before: &Replica, after: &Replica) -> Option<String> {
    let mut slots = before.slots.iter().zip(&after.slots).zip(0..VIEWS);
    if let Some(((_, slot), view)) = slots.find(|((was, is), _)| was != is) {
        let value = slot.accepted?;
        return Some(if slot.prepared {
            format!("{index} has a certificate of {value:?} in v{view} and commits")
        } else {
            format!("{index} accepts {value:?} in v{view}")
        });
    }
    Some(match after.asked[after.view as usize]? {
        Some((view, value)) => format!("{index} asks for v{} and shows {value:?} of v{view}", after.view),
        None => format!("{index} asks for v{} and shows nothing", after.view),
    })
}

#[test]
fn a_state_is_packed_without_loss() {
    let certificates = (0..2).flat_map(|view| Value::ALL.map(|value| Some((view, value))));
    let requests: Vec<_> = certificates.chain([None]).map(Some).chain([None]).collect();
    for (at, asked) in requests.iter().enumerate() {
        let mut state = State::default();
        for (index, replica) in state.replicas.iter_mut().enumerate().filter(|(index, _)| *index != 2) {
            replica.view = (at + index) as u64 % VIEWS;
            replica.asked = [None, *asked, requests[(at + index) % requests.len()]];
            replica.slots[index % 3] = Slot { accepted: Some(Value::ALL[at % 3]), prepared: at % 2 == 1 };
            replica.slots[(index + 1) % 3] = Slot { accepted: Some(Value::ALL[(at + 2) % 3]), prepared: at % 2 == 0 };
        }
        assert_eq!(State::unpack(state.pack(2), 2), state);
    }
    assert_eq!(State::unpack(0, 1), State::default());
}
