//! This module remembers the consumers that were refused a topic which a partner has deleted or no longer shares, so
//! that `waybill status` can say why they have stopped.
//!
//! Some consumers then read none of their topics, and KafkaJS never asks again. So a refusal is remembered until there
//! is a sign that its consumer goes on: the connection reads again, or the client lists all topics, as it does to match
//! a pattern anew. Each gateway knows only its own refusals, and only since its start.

use super::{Gate, Session};
use crate::session::Context;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use waybill_node::health::some_of;
use waybill_node::names::Withdrawal;
use waybill_types::calendar::utc;

/// How long a refusal is remembered without any such sign. A consumer that stops at night must still be shown in the
/// morning.
const REMEMBERED_MS: u64 = 24 * 60 * 60 * 1000;
/// The limit on the connections that are remembered. Beyond it, the one that was refused longest ago is forgotten.
const CONNECTIONS_MAX: usize = 1000;
/// The limit on the names that are remembered for one connection.
const NAMES_MAX: usize = 20;

/// The refused connections, by their clients' addresses.
#[derive(Debug, Default)]
pub(super) struct RefusedReaders(Mutex<BTreeMap<SocketAddr, Refused>>);

#[derive(Debug)]
struct Refused {
    /// The client id and the user. The host is left out, because a restarted consumer may have another.
    client: String,
    names: BTreeSet<String>,
    last_ms: u64,
}

/// A topic that is gone, and the consumers that it may have stopped. It displays as the cause and the remedy.
#[derive(Debug)]
pub struct StoppedReaders {
    name: String,
    withdrawal: Withdrawal,
    clients: BTreeSet<String>,
    last_ms: u64,
}

impl Session {
    /// Notes that the client was refused a name, if the reason is that a partner's topic is gone.
    pub fn note_stopped(&self, name: &str) {
        if self.names().withdrawal(name).is_none() {
            return;
        }
        let mut all = self.gate.refused_readers.0.lock();
        if all.len() >= CONNECTIONS_MAX
            && let Some((&oldest, _)) = all.iter().min_by_key(|(_, refused)| refused.last_ms)
        {
            all.remove(&oldest);
        }
        let new = || Refused { client: client(&self.context), names: BTreeSet::new(), last_ms: 0 };
        let refused = all.entry(self.context.address).or_insert_with(new);
        refused.last_ms = self.gate.ledgers.now_ms();
        if refused.names.len() < NAMES_MAX {
            refused.names.insert(name.to_owned());
        }
    }

    /// Marks the request as a consumer's fetch. It ends the connection's earlier refusals, and notes its own.
    pub fn reading(self) -> Self {
        self.gate.refused_readers.0.lock().remove(&self.context.address);
        Session { is_reading: true, ..self }
    }

    /// Ends the refusals of a client that lists all topics.
    pub fn note_listing(&self) {
        let client = client(&self.context);
        self.gate.refused_readers.0.lock().retain(|_, refused| refused.client != client);
    }
}

impl Gate {
    /// The topics that are still gone, and whose consumers have not been seen to go on.
    pub fn stopped_readers(&self) -> Vec<StoppedReaders> {
        let names = self.naming.names();
        let now_ms = self.ledgers.now_ms();
        let mut all = self.refused_readers.0.lock();
        all.retain(|_, refused| now_ms < refused.last_ms + REMEMBERED_MS);
        let mut by_name = BTreeMap::<String, (BTreeSet<String>, u64)>::new();
        for refused in all.values() {
            for name in &refused.names {
                let (clients, last_ms) = by_name.entry(name.clone()).or_default();
                clients.insert(refused.client.clone());
                *last_ms = refused.last_ms.max(*last_ms);
            }
        }
        drop(all);
        let stopped = by_name.into_iter().filter_map(|(name, (clients, last_ms))| {
            Some(StoppedReaders { withdrawal: names.withdrawal(&name)?, name, clients, last_ms })
        });
        stopped.collect()
    }
}

impl fmt::Display for StoppedReaders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name;
        match &self.withdrawal {
            Withdrawal::Deleted(topic) => write!(f, "{} has deleted {name}", topic.owner)?,
            Withdrawal::Revoked(topic) => write!(f, "{} no longer lets us read {name}", topic.owner)?,
            Withdrawal::Declined(_) => write!(f, "we have declined {name}")?,
        }
        write!(
            f,
            ", which may have stopped the consumers {}, last refused at {}. Restart those that subscribe by a pattern, \
             and take the topic out of the others' subscriptions",
            some_of(Vec::from_iter(self.clients.iter().cloned())),
            utc(self.last_ms)
        )
    }
}

fn client(context: &Context) -> String {
    format!("'{}' of {}", context.short_client_id(), context.principal)
}
