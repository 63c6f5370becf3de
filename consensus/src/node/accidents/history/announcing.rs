//! Gives the statements of this node's history to its peers, and checks the ones that they keep.
//!
//! Whenever a link comes up, the node asks the peer which statement it has. Newer statements then go to the peers in
//! turn.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use waybill_types::{Codec, NodeId};

use super::{Exchange, History, Statement};
use crate::node::ShownBy;
use crate::node::network::roster::Network;
use waybill_links::{CallError, Peers, Service};

/// The time between two rounds of announcements. A reset that loses less time than this can go unnoticed.
const ROUND: Duration = Duration::from_secs(1);
/// How many peers get a statement in one round, so that a hub's cost does not grow with its members.
const TOLD_PER_ROUND: usize = 8;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// How much longer a start waits for peers that are finding out whether another instance of this node still runs.
const DECIDED_WITHIN: Duration = Duration::from_secs(4);
const LOOK_FOR_LINK_EVERY: Duration = Duration::from_millis(20);

pub struct Announcer {
    history: Arc<History>,
    network: Arc<Network>,
    /// The peers that have answered since their link came up.
    known: Mutex<BTreeMap<NodeId, Known>>,
    new_contact: Notify,
}

#[derive(Clone)]
enum Known {
    /// The statement that the peer keeps, and when the peer was last called.
    Keeps(Option<Statement>, Instant),
    /// The peer keeps no statements, because it runs release 0.3 or older.
    Unable,
}

impl Announcer {
    pub fn new(history: Arc<History>, network: Arc<Network>) -> Arc<Self> {
        Arc::new(Announcer { history, network, known: Mutex::default(), new_contact: Notify::new() })
    }

    pub fn on_connected(&self, peer: NodeId) {
        self.known.lock().remove(&peer);
        self.new_contact.notify_one();
    }

    /// Checks what a peer has shown us in place of a link.
    pub fn on_turned_away(&self, peer: NodeId, answer: &Bytes) {
        if let Ok(Some(statement)) = Option::<Statement>::from_bytes(answer) {
            // The check itself stops the node.
            let _ = self.history.check(&statement, ShownBy::Peer(self.network.name_of(peer)));
        }
    }

    /// Waits up to `limit` for answers from most of the nodes that are likely to have our last statement. This runs
    /// before the node signs anything.
    pub async fn ask_at_start(&self, peers: &Peers, limit: Duration) {
        let roster = self.network.roster();
        let own = self.network.org();
        let organisations: BTreeSet<_> = roster.must_be_heard(own).chain([own]).collect();
        let mut awaited = self.network.linked();
        awaited.retain(|member| member.node != peers.me() && organisations.contains(&member.org));
        let ask = |node| async move {
            while !peers.is_connected(node) || !self.exchange(peers, node, Exchange::default()).await {
                sleep(LOOK_FOR_LINK_EVERY).await;
            }
        };
        let answers: FuturesUnordered<_> = awaited.iter().map(|member| ask(member.node)).collect();
        // Peers that are offline now are asked when they return.
        let _ = timeout(limit, answers.take(TOLD_PER_ROUND.min(awaited.len() / 2 + 1)).count()).await;

        // A peer that holds our link back has a link to an earlier instance. Whether that still runs or not, the peer
        // is likely to have a statement that we lack.
        let deciding = awaited.iter().map(|member| member.node).filter(|node| peers.is_deciding(*node));
        let _ = timeout(DECIDED_WITHIN, join_all(deciding.map(ask))).await;
    }

    pub async fn run(self: Arc<Self>, peers: Peers) {
        let asking = async {
            loop {
                let mut unasked = peers.connected();
                unasked.retain(|peer| !self.known.lock().contains_key(peer));
                let mut calls = Vec::new();
                for peer in unasked {
                    calls.push(self.exchange(&peers, peer, Exchange::default()));
                }
                join_all(calls).await;
                let _ = tokio::time::timeout_at(waybill_tasks::next_tick(ROUND), self.new_contact.notified()).await;
            }
        };
        let announcing = async {
            loop {
                self.announce(&peers).await;
                waybill_tasks::tick(ROUND).await;
            }
        };
        tokio::join!(asking, announcing);
    }

    /// Gives the newest statement to those peers that lack it and have waited longest.
    pub async fn announce(&self, peers: &Peers) {
        if !self.known.lock().keys().any(|peer| peers.is_connected(*peer)) {
            return;
        }
        let newest = match self.history.statement().await {
            Ok(newest) => Some(newest),
            Err(error) => return tracing::debug!(%error, "this node's history cannot be stored now"),
        };
        let mut due = Vec::new();
        for (peer, known) in self.known.lock().iter() {
            if let Known::Keeps(kept, since) = known
                && *kept != newest
                && peers.is_connected(*peer)
            {
                due.push((*since, *peer, kept.clone()));
            }
        }
        due.sort_by_key(|(since, ..)| *since);
        let mut calls = Vec::new();
        for (_, peer, replaces) in due.into_iter().take(TOLD_PER_ROUND) {
            calls.push(self.exchange(peers, peer, Exchange { newest: newest.clone(), replaces }));
        }
        join_all(calls).await;
    }

    /// Exchanges statements with a peer, and returns false if it does not answer. Such a peer gets no statement until
    /// it answers again, so it delays no further round.
    async fn exchange(&self, peers: &Peers, peer: NodeId, exchange: Exchange) -> bool {
        let known = match peers.call(peer, Service::History, exchange.to_bytes(), ANSWER_TIMEOUT).await {
            Ok(answer) => Codec::from_bytes(&answer).map_or(Known::Unable, |kept| Known::Keeps(kept, Instant::now())),
            Err(CallError::Refused) => Known::Unable,
            Err(CallError::NoAnswer | CallError::NoLink) => {
                self.known.lock().remove(&peer);
                return false;
            }
        };
        if let Known::Keeps(Some(kept), _) = &known
            && self.history.check(kept, ShownBy::Peer(self.network.name_of(peer))).is_err()
        {
            return true;
        }
        self.known.lock().insert(peer, known);
        true
    }
}
