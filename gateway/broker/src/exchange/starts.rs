//! This module holds back an idempotent producer's later batches until its first batch is on the partition's ledger.
//!
//! As in Kafka, the state machine lets an unknown producer start at any sequence number. If its first batch were
//! refused and its second accepted, the retry of the first would look like an old duplicate, and clients would report
//! it as delivered. Kafka's brokers prevent that by remembering a `lowestSequence`. Here the second batch also has to
//! wait, because the first can still be refused after it has been submitted. If the first is refused, the second gets
//! an error that clients retry, because OUT_OF_ORDER_SEQUENCE_NUMBER would make librdkafka abort its transaction.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use waybill_protocol::batch::Header;
use waybill_protocol::error::Refusal;
use waybill_types::TopicId;

/// A producer that is silent for this long is treated as new. The state machine forgets a producer only much later.
const FORGET_AFTER: Duration = Duration::from_secs(600);
/// A producer that has not retried a refused first batch for this long is assumed to have given it up. Not all clients
/// begin a new epoch when they give up.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(60);
/// The limit on remembered producers. Beyond it, the producers whose first batch is on the ledger are forgotten, which
/// costs each of them one wait.
const REMEMBERED_MAX: usize = 1 << 18;

/// The producers that have written through this gateway.
#[derive(Default)]
pub struct Starts {
    hasher: RandomState,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    producers: HashMap<u64, Started>,
    /// The number of producers at which the silent ones are next forgotten.
    sweep_at: usize,
}

struct Started {
    /// The epoch and sequence number of the earliest batch that the producer has sent.
    lowest: (i16, i32),
    /// The sequence number after that batch.
    next: i32,
    /// The fate of the first batch. The channel closes once that batch has its answer.
    fate: watch::Receiver<Fate>,
    /// The topic that the name last stood for. A new topic of the same name does not know the producer.
    topic: Option<TopicId>,
    seen_at: Instant,
}

/// What has become of a producer's first batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The batch is under way, or was refused and will be retried.
    Open,
    /// It is on the ledger.
    Ordered,
    /// It was refused for good, so the producer's next batch is its first.
    Rejected,
}

impl Fate {
    /// The fate of a batch that gets this answer.
    pub fn of<T>(answer: &Result<T, Refusal>) -> Self {
        match answer {
            Ok(_) => Fate::Ordered,
            Err(refusal) if refusal.kafka().is_retriable() => Fate::Open,
            Err(_) => Fate::Rejected,
        }
    }
}

/// A batch's position among its producer's batches, which decides whether it must wait.
pub enum Start {
    /// The batch may proceed, because the state machine checks its sequence number or it has no sequence number.
    Free,
    /// No earlier batch of the producer is known. The caller reports the batch's fate on this sender, or drops the
    /// sender to leave the fate open.
    First(watch::Sender<Fate>),
    /// The batch may proceed once the producer's first batch is sequenced, or the ledger turns out to know the
    /// producer.
    Later(watch::Receiver<Fate>, Key),
}

/// A producer on one partition.
#[derive(Clone, Copy)]
pub struct Key(u64);

impl Starts {
    /// Notes a batch as it arrives, before anything can refuse it. `partition` identifies the partition as the request
    /// names it, and `topic` is the topic that this name stands for now.
    pub fn arrive(&self, partition: impl Hash, topic: Option<TopicId>, header: &Header, now: Instant) -> Start {
        if header.producer_id < 0 {
            return Start::Free;
        }
        let key = self.hasher.hash_one((header.producer_id, partition));
        let place = (header.producer_epoch, header.base_sequence);
        let mut known = self.known.lock();
        if let Some(started) = known.producers.get_mut(&key).filter(|started| started.applies(topic, now)) {
            started.topic = topic;
            let fate = *started.fate.borrow();
            if fate == Fate::Ordered {
                started.seen_at = now;
                return Start::Free;
            }
            let lowest = if fate == Fate::Rejected { started.next } else { started.lowest.1 };
            if place.0 == started.lowest.0 && place.1 > lowest {
                return Start::Later(started.fate.clone(), Key(key));
            }
            // The state machine fences an older epoch, or will do so once the newer epoch is on the ledger.
            if place.0 < started.lowest.0 {
                return Start::Free;
            }
        }
        known.sweep(now);
        let (first, fate) = watch::channel(Fate::Open);
        let next = place.1.saturating_add(header.record_count);
        known.producers.insert(key, Started { lowest: place, next, fate, topic, seen_at: now });
        Start::First(first)
    }

    /// Notes that the ledger knows a producer, whose first batch has gone through another gateway or was only late.
    pub fn on_known(&self, Key(key): Key) {
        self.known.lock().producers.entry(key).and_modify(|started| started.fate = watch::channel(Fate::Ordered).1);
    }
}

impl Started {
    fn applies(&self, topic: Option<TopicId>, now: Instant) -> bool {
        let fate = *self.fate.borrow();
        match fate {
            Fate::Ordered => self.topic == topic && now < self.seen_at + FORGET_AFTER,
            _ => self.fate.has_changed().is_ok() || now < self.seen_at + GIVEN_UP_AFTER,
        }
    }
}

impl Known {
    fn sweep(&mut self, now: Instant) {
        if self.producers.len() < self.sweep_at {
            return;
        }
        self.producers.retain(|_, started| now < started.seen_at + FORGET_AFTER);
        if self.producers.len() >= REMEMBERED_MAX {
            self.producers.retain(|_, started| *started.fate.borrow() != Fate::Ordered);
        }
        // Only a flood of refused producers gets here.
        if self.producers.len() >= REMEMBERED_MAX {
            self.producers.clear();
        }
        self.sweep_at = (2 * self.producers.len()).max(1024);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_protocol::batch::build::Builder;

    fn header(epoch: i16, base_sequence: i32) -> Header {
        let header = Header::read(&Builder::new(0).record(0, None, None).build()).unwrap();
        Header { producer_id: 7, producer_epoch: epoch, base_sequence, ..header }
    }

    fn arrive(starts: &Starts, partition: i32, epoch: i16, base_sequence: i32, now: Instant) -> Start {
        starts.arrive(partition, None, &header(epoch, base_sequence), now)
    }

    #[test]
    fn later_batches_wait_for_the_first_until_that_is_ordered() {
        let starts = Starts::default();
        let now = Instant::now();
        let Start::First(refused) = arrive(&starts, 0, 0, 0, now) else { panic!("it is the first") };
        let Start::Later(second, _) = arrive(&starts, 0, 0, 1, now) else { panic!("it must wait") };
        drop(refused);
        assert!(second.has_changed().is_err() && *second.borrow() == Fate::Open);
        assert!(matches!(arrive(&starts, 0, 0, 2, now), Start::Later(..)), "the refusal is remembered");
        assert!(matches!(arrive(&starts, 1, 0, 2, now), Start::First(_)), "another partition");

        let Start::First(retried) = arrive(&starts, 0, 0, 0, now) else { panic!("the retry is the first") };
        retried.send_replace(Fate::Ordered);
        assert!(matches!(arrive(&starts, 0, 0, 1, now), Start::Free));
        assert!(matches!(arrive(&starts, 0, 1, 0, now), Start::Free), "the contract checks a new epoch's start");
        assert!(matches!(arrive(&starts, 0, 1, 5, now + FORGET_AFTER), Start::First(_)));
    }

    #[test]
    fn the_next_batch_is_the_first_when_that_will_not_come_again() {
        let starts = Starts::default();
        let now = Instant::now();
        let Start::First(first) = arrive(&starts, 0, 0, 0, now) else { panic!("it is the first") };
        first.send_replace(Fate::of(&Err::<(), _>(Refusal::BatchTooLarge)));
        assert!(matches!(arrive(&starts, 0, 0, 2, now), Start::Later(..)));
        assert!(matches!(arrive(&starts, 0, 0, 1, now), Start::First(_)));
        assert!(matches!(arrive(&starts, 0, 0, 2, now + GIVEN_UP_AFTER / 2), Start::Later(..)));
        assert!(matches!(arrive(&starts, 0, 0, 2, now + GIVEN_UP_AFTER), Start::First(_)));
    }

    #[test]
    fn a_new_topic_of_the_same_name_starts_anew() {
        let starts = Starts::default();
        let now = Instant::now();
        let arrive = |topic: Option<u8>, sequence| {
            starts.arrive(0, topic.map(|id| TopicId([id; 16])), &header(0, sequence), now)
        };
        let Start::First(first) = arrive(Some(1), 0) else { panic!("it is the first") };
        first.send_replace(Fate::Ordered);
        assert!(matches!(arrive(Some(1), 1), Start::Free));
        assert!(matches!(arrive(None, 2), Start::First(_)), "between the two topics");
        assert!(matches!(arrive(Some(2), 3), Start::Later(..)));
    }

    #[test]
    fn a_new_epoch_starts_anew_and_the_ledger_can_end_the_wait() {
        let starts = Starts::default();
        let now = Instant::now();
        drop(arrive(&starts, 0, 0, 0, now));
        assert!(matches!(arrive(&starts, 0, 1, 0, now), Start::First(_)));
        let Start::Later(_, key) = arrive(&starts, 0, 1, 1, now) else { panic!("it must wait") };
        starts.on_known(key);
        assert!(matches!(arrive(&starts, 0, 1, 2, now), Start::Free));
    }
}
