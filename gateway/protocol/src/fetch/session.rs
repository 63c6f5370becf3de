//! Implements fetch sessions (KIP-227): after a first full fetch, requests and responses name only the partitions that
//! have changed.
//!
//! A session belongs to its connection, so there is no cache to size and no client can evict another's session. A
//! client that reconnects is told that its session is unknown and starts a new one, as after an eviction in Kafka.

use super::encode::{Ends, FetchedTopic};
use crate::error::Refusal;
use crate::wire::request::ELEMENTS_MAX;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, TopicName};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use uuid::Uuid;

/// A topic as the client names it, and a partition.
type Key = (TopicName, Uuid, i32);

/// The longest topic name that a session keeps. Every valid full name, with the owner in front, is shorter.
const NAME_BYTES_MAX: usize = 320;

/// A connection's fetch session, if it has one. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct FetchSession(Arc<Mutex<Option<State>>>);

#[derive(Debug)]
struct State {
    id: i32,
    version: i16,
    next_epoch: i32,
    partitions: HashMap<Key, Followed>,
    next_turn: u64,
}

#[derive(Debug)]
struct Followed {
    wanted: FetchPartition,
    /// The partition's ends as they were last reported to the client.
    told: Option<Ends>,
    /// Partitions are read in this order. One that returned batches moves to the back, so that none starves.
    turn: u64,
}

impl FetchSession {
    /// Starts, continues or ends the session, and expands an incremental request into a full one.
    pub fn expand(&self, request: &mut FetchRequest, version: i16) -> Result<(), Refusal> {
        let mut session = self.0.lock();
        let mut state = match request.session_epoch {
            ..0 => {
                *session = None;
                return Ok(());
            }
            0 => State::new(version),
            epoch => {
                let known = session.take_if(|state| (state.id, state.version) == (request.session_id, version));
                Some(known.ok_or(Refusal::FetchSessionUnknown)?)
                    .filter(|state| state.next_epoch == epoch)
                    .ok_or(Refusal::FetchSessionEpoch)?
            }
        };
        state.update(request);
        let fits = state.partitions.len() <= ELEMENTS_MAX
            && request.topics.iter().all(|topic| topic.topic.len() <= NAME_BYTES_MAX);
        if request.session_epoch > 0 {
            request.topics = state.topics();
        }
        *session = (fits && !state.partitions.is_empty()).then_some(state);
        Ok(())
    }

    /// Drops from a response what the client already knows. Returns the session id, or 0 if there is none.
    pub fn reduce(&self, topics: &mut Vec<FetchedTopic>) -> i32 {
        let mut session = self.0.lock();
        let Some(state) = session.as_mut() else { return 0 };
        topics.retain_mut(|topic| {
            topic.partitions.retain(|fetched| {
                let Some(followed) = state.partitions.get_mut(&(topic.name.clone(), topic.id, fetched.index)) else {
                    return true;
                };
                if !fetched.batches.is_empty() {
                    state.next_turn += 1;
                    followed.turn = state.next_turn;
                }
                let told = fetched.refusal.is_none().then_some(fetched.ends);
                std::mem::replace(&mut followed.told, told) != told || told.is_none() || !fetched.batches.is_empty()
            });
            !topic.partitions.is_empty()
        });
        state.id
    }
}

impl State {
    fn new(version: i16) -> Self {
        static BEGUN: AtomicU32 = AtomicU32::new(0);
        let id = (BEGUN.fetch_add(1, Ordering::Relaxed) % i32::MAX as u32) as i32 + 1;
        State { id, version, next_epoch: 0, partitions: HashMap::new(), next_turn: 0 }
    }

    fn update(&mut self, request: &FetchRequest) {
        self.next_epoch = self.next_epoch.checked_add(1).unwrap_or(1);
        for topic in &request.topics {
            // Copy the name, so that the session does not keep the request's frame alive.
            let name = TopicName(topic.topic.to_string().into());
            for wanted in &topic.partitions {
                self.next_turn += 1;
                let new = Followed { wanted: FetchPartition::default(), told: None, turn: self.next_turn };
                let followed = self.partitions.entry((name.clone(), topic.topic_id, wanted.partition)).or_insert(new);
                followed.wanted = wanted.clone().with_unknown_tagged_fields(Default::default());
            }
        }
        for topic in &request.forgotten_topics_data {
            for index in &topic.partitions {
                self.partitions.remove(&(topic.topic.clone(), topic.topic_id, *index));
            }
        }
    }

    /// Lists the session's partitions in the order of their turns. As in Kafka, a topic appears more than once if its
    /// partitions are not adjacent in that order.
    fn topics(&self) -> Vec<FetchTopic> {
        let mut partitions = Vec::from_iter(&self.partitions);
        partitions.sort_unstable_by_key(|(_, followed)| followed.turn);
        let runs = partitions.chunk_by(|(one, _), (next, _)| (&one.0, one.1) == (&next.0, next.1));
        let topic = |run: &[(&Key, &Followed)]| {
            let (name, id, _) = run[0].0;
            let wanted = run.iter().map(|(_, followed)| followed.wanted.clone());
            FetchTopic::default().with_topic(name.clone()).with_topic_id(*id).with_partitions(wanted.collect())
        };
        runs.map(topic).collect()
    }
}
