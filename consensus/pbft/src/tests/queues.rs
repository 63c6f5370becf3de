//! Tests `Submissions` in isolation: which of an origin's envelopes are held, and which go into a body.

use super::cluster::envelope;
use crate::config::{Config, Limits};
use crate::simulator::Plan;
use crate::simulator::keys::Keys;
use crate::submissions::{Submissions, Taken};
use alloc::vec::Vec;
use waybill_types::{Codec, Envelope, NodeId, Origins};

struct Queues {
    config: Config,
    held: Submissions,
    done: Origins,
    limits: Limits,
}

impl Queues {
    fn new() -> Queues {
        let config = Plan::from_seed(0, 4).config(0);
        Queues { config, held: Submissions::default(), done: Origins::default(), limits: Limits::default() }
    }

    fn envelope(&self, origin: u32, incarnation: u64, number: u64) -> Envelope {
        let mut envelope = envelope(&self.config, &Keys::of(origin as u8, false), origin, number);
        envelope.header.incarnation = incarnation;
        envelope
    }

    /// Brings an envelope; whether it is held now.
    fn take(&mut self, envelope: &Envelope, ours: bool, complained: bool) -> Taken {
        let bytes = envelope.to_bytes().len();
        let taken = self.held.judge(&envelope.header, bytes, &self.done, &self.limits);
        if matches!(taken, Taken::New | Taken::Known) {
            self.held.insert(envelope.clone(), bytes, ours, complained);
        }
        taken
    }

    fn bring(&mut self, origin: u32, incarnation: u64, number: u64) -> Taken {
        let envelope = self.envelope(origin, incarnation, number);
        self.take(&envelope, false, false)
    }

    fn execute(&mut self, origin: u32, incarnation: u64, number: u64) {
        let header = self.envelope(origin, incarnation, number).header;
        assert!(self.done.advance(&header));
        self.held.on_executed(NodeId(origin), &self.done);
    }

    /// What a body after `tip` would hold.
    fn batch(&mut self, tip: &Origins, bytes: usize, count: usize) -> Vec<(u32, u64, u64)> {
        let batch = self.held.next_batch(tip, 0, bytes, count);
        let name =
            |envelope: &Envelope| (envelope.header.origin.0, envelope.header.incarnation, envelope.header.number);
        batch.iter().map(name).collect()
    }

    fn all(&mut self) -> Vec<(u32, u64, u64)> {
        let done = self.done.clone();
        self.batch(&done, usize::MAX, usize::MAX)
    }
}

#[test]
fn a_new_life_of_an_origin_ends_the_one_before_and_begins_at_zero() {
    let mut queues = Queues::new();
    assert_eq!(queues.bring(1, 1, 0), Taken::New);
    assert_eq!(queues.bring(1, 1, 1), Taken::New);
    assert_eq!(queues.bring(1, 2, 1), Taken::Refused("its predecessor is not known"), "of another life");
    assert_eq!(queues.bring(1, 2, 0), Taken::New);
    assert_eq!(queues.all(), [(1, 2, 0)]);
    assert_eq!(queues.bring(1, 1, 0), Taken::Stale, "the earlier life is over");
    assert_eq!(queues.bring(1, 1, 2), Taken::Stale);
    assert_eq!(queues.all(), [(1, 2, 0)]);
    queues.execute(1, 2, 0);
    assert_eq!(queues.bring(1, 2, 0), Taken::Stale, "executed");
    assert_eq!(queues.bring(1, 1, 7), Taken::Stale);
    assert_eq!((queues.bring(1, 2, 1), queues.all()), (Taken::New, [(1, 2, 1)].to_vec()));
}

#[test]
fn two_contents_of_one_number_are_not_both_held() {
    let mut queues = Queues::new();
    let first = queues.envelope(1, 1, 0);
    let mut second = first.clone();
    second.header.root.0[0] ^= 1;
    assert_eq!(queues.take(&first, false, false), Taken::New);
    assert_eq!(queues.take(&first, false, false), Taken::Known);
    assert_eq!(queues.take(&second, false, false), Taken::Refused("its origin has signed another one of this number"));
}

#[test]
fn an_origins_quota_of_bytes_is_free_again_when_its_envelopes_are_executed() {
    let mut queues = Queues::new();
    let bytes = queues.envelope(1, 1, 0).to_bytes().len();
    queues.limits.origin_bytes = 2 * bytes;
    for number in 0..50 {
        let held = if number == 0 { Taken::New } else { Taken::Known };
        assert_eq!(queues.bring(1, 1, number), held);
        assert_eq!(queues.bring(1, 1, number + 1), Taken::New);
        assert_eq!(queues.bring(1, 1, number + 2), Taken::Refused("too many bytes of its origin wait"));
        queues.execute(1, 1, number);
    }
    queues.limits.origin_envelopes = 3;
    assert_eq!(queues.bring(2, 1, 3), Taken::Refused("too far ahead of what is executed"));
}

#[test]
fn a_body_holds_as_much_as_it_may_and_nothing_out_of_order() {
    let mut queues = Queues::new();
    let bytes = queues.envelope(1, 1, 0).to_bytes().len();
    for number in 0..10 {
        queues.bring(1, 1, number);
        queues.bring(2, 1, number);
    }
    let done = queues.done.clone();
    assert_eq!(queues.batch(&done, usize::MAX, 3).len(), 3);
    assert_eq!(queues.batch(&done, 5 * bytes, usize::MAX).len(), 5);
    assert_eq!(queues.batch(&done, bytes - 1, usize::MAX).len(), 0);
    // Proposals under way are followed, and a life that has ended in one of them is not gone on with.
    let mut tip = done;
    (0..4).for_each(|number| assert!(tip.advance(&queues.envelope(1, 1, number).header)));
    assert!(tip.advance(&queues.envelope(2, 2, 0).header));
    let batch = queues.batch(&tip, usize::MAX, usize::MAX);
    assert_eq!(batch, (4..10).map(|number| (1, 1, number)).collect::<Vec<_>>());
    assert!(!queues.held.is_empty_after(&tip, 0));
}

#[test]
fn a_new_life_is_proposed_from_its_beginning() {
    let mut queues = Queues::new();
    (0..3).for_each(|number| queues.execute(1, 1, number));
    for number in 0..5 {
        assert_eq!(queues.bring(1, 2, number), Taken::New);
    }
    assert_eq!(queues.all(), (0..5).map(|number| (1, 2, number)).collect::<Vec<_>>());
}

#[test]
fn what_was_executed_is_forgotten_with_its_timers() {
    let mut queues = Queues::new();
    for number in 0..3 {
        let envelope = queues.envelope(1, 1, number);
        queues.take(&envelope, true, true);
    }
    let arm = |queues: &mut Queues| {
        for (_, queue) in queues.held.queues_mut() {
            queue.complain_at = Some(5);
            queue.expire_at = Some(7);
        }
    };
    arm(&mut queues);
    queues.held.on_executed(NodeId(1), &queues.done.clone());
    assert_eq!(queues.held.next_timeout(0), Some(5), "nothing of it was executed");
    queues.execute(1, 1, 0);
    assert_eq!(queues.held.next_timeout(0), None, "it gets its full time again");
    assert_eq!(queues.held.count(NodeId(1)), 2);
    arm(&mut queues);
    queues.held.on_executed(NodeId(1), &queues.done.clone());
    assert_eq!(queues.held.next_timeout(0), Some(5), "the same once more is no progress");
    queues.execute(1, 2, 0);
    assert_eq!((queues.held.count(NodeId(1)), queues.held.next_timeout(0)), (0, None), "its life has ended");
}

#[test]
fn a_complaint_is_about_a_limited_number_and_starts_time_for_the_next_to_execute_only() {
    let mut queues = Queues::new();
    for number in 0..5 {
        let envelope = queues.envelope(1, 1, number);
        queues.take(&envelope, true, false);
        let of_another = queues.envelope(2, 1, number);
        queues.take(&of_another, false, number == 1);
    }
    let done = queues.done.clone();
    let complained = |queues: &mut Queues| {
        let states = queues.held.queues_mut().map(|(origin, queue)| queue.is_complained(origin, &done));
        states.collect::<Vec<_>>()
    };
    assert_eq!(complained(&mut queues), [false, false]);
    let said: Vec<_> = queues.held.queues_mut().map(|(_, queue)| queue.complain(3).len()).collect();
    assert_eq!(said, [3, 0], "of what we are in charge of");
    assert_eq!(complained(&mut queues), [true, false]);
}

#[test]
fn what_waits_of_a_paused_origin_is_not_proposed_and_keeps_no_queue_from_running_empty() {
    let mut queues = Queues::new();
    queues.bring(1, 1, 0);
    queues.bring(2, 1, 0);
    queues.held.pauses.charge(NodeId(1), 3 << 20, 0);
    assert_eq!(queues.all(), [(2, 1, 0)]);
    queues.execute(2, 1, 0);
    let over = queues.held.next_timeout(0).expect("the end of the pause");
    assert!(queues.held.is_empty_after(&queues.done, over - 1));
    assert!(!queues.held.is_empty_after(&queues.done, over));
    assert_eq!(queues.held.next_batch(&queues.done, over, usize::MAX, usize::MAX).len(), 1);
}
