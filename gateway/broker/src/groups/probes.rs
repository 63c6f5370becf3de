//! This module finds out whether a group's members begin at the end of a partition for which they have no offset.
//!
//! No request carries `auto.offset.reset`. It shows only in what a consumer does after it has been told that its group
//! has no offset: it asks ListOffsets for the latest offset, or for another. A *probe* watches for that, and changes no
//! answer of ListOffsets. It makes the consumer's fetches wait, since the consumer is about to be given another
//! position.
//!
//! ListOffsets names no group, so a client is recognised by its id and address, which others may share. Whatever is in
//! doubt therefore counts as "not the end", which can repeat records but skips none.

use crate::session::Context;
use parking_lot::RwLock;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::Instant;
use waybill_types::{LedgerId, TopicId};

/// How long a client gets for ListOffsets, even if other members are back sooner.
const WATCHED_MIN: Duration = Duration::from_secs(2);
/// How long requests wait for members that have not joined again. Their next heartbeats are due much sooner.
const AWAITED_MAX: Duration = Duration::from_secs(30);
/// After this time a result is dropped, since the group's next members may be another application's.
const VALID_FOR: Duration = Duration::from_secs(300);
/// The most probes at a time. Each fetch looks at all of them.
const PROBES_MAX: usize = 1024;

/// The probes at this node, by group. There are none except after a restore.
#[derive(Default)]
pub struct Probes(RwLock<BTreeMap<String, Probe>>);

/// A client, as far as its requests to different APIs can be matched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Client {
    id: String,
    address: IpAddr,
}

struct Probe {
    client: Client,
    partitions: BTreeSet<LedgerId>,
    /// For each topic in which the client has looked up an offset, whether that was always the latest.
    asks_for_latest: BTreeMap<TopicId, bool>,
    /// Whether the group's members have been removed, so that the client can be told that there is no offset.
    is_watching: bool,
    since: Instant,
}

/// What a request for a group's missing offsets gets from the group's probe.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// The group has no probe.
    Unprobed,
    /// The client is watched, and is told that there is no offset.
    Watched,
    /// The client must ask again.
    Wait,
    /// The probe is over. For each of its topics, this says whether the members begin at the end.
    Result(BTreeMap<TopicId, bool>),
}

impl Client {
    pub(crate) fn of(context: &Context) -> Self {
        Client { id: context.client_id.to_string(), address: context.address.ip() }
    }
}

impl Probes {
    /// Notes that a client has looked up an offset of a partition.
    pub fn on_list_offsets(&self, context: &Context, ledger: LedgerId, is_latest: bool) {
        if !self.0.read().is_empty() {
            self.note_lookup(&Client::of(context), ledger, is_latest);
        }
    }

    /// Whether a client's fetch from a partition must wait.
    pub fn holds_up(&self, context: &Context, ledger: LedgerId) -> bool {
        let is_running = |probe: &&Probe| probe.since.elapsed() < AWAITED_MAX && probe.partitions.contains(&ledger);
        self.0.read().values().filter(is_running).any(|probe| probe.client == Client::of(context))
    }

    /// Delays a heartbeat from a group's watched client. Its answer says that the client is no member any more, after
    /// which the client would look nothing up. Under KIP-848 that heartbeat follows the assignment at once.
    pub async fn delay_heartbeat(&self, context: &Context, group: &str) {
        let since = self.0.read().get(group).filter(|probe| probe.client == Client::of(context)).map(|it| it.since);
        if let Some(since) = since {
            tokio::time::sleep_until(since + WATCHED_MIN).await;
        }
    }

    /// Decides on a client's request for offsets that its group lacks in these partitions.
    pub(crate) fn step(
        &self,
        group: &str,
        client: &Client,
        partitions: &BTreeSet<LedgerId>,
        has_members: bool,
    ) -> Step {
        self.forget_outdated();
        let mut probes = self.0.write();
        let Some(probe) = probes.get_mut(group) else { return Step::Unprobed };
        let age = probe.since.elapsed();
        if age >= AWAITED_MAX || probe.is_watching && has_members && age >= WATCHED_MIN {
            let topics = probe.partitions.iter().map(|ledger| ledger.topic);
            Step::Result(topics.map(|topic| (topic, probe.asks_for_latest.get(&topic) == Some(&true))).collect())
        } else if probe.is_watching && !has_members && probe.client == *client {
            // Some clients ask for each partition separately, and any client asks again if an answer was lost.
            probe.partitions.extend(partitions);
            Step::Watched
        } else {
            Step::Wait
        }
    }

    /// Reserves a group's probe, while the caller removes the members. False if there is one already, or too many.
    pub(crate) fn reserve(&self, group: &str, client: Client, partitions: BTreeSet<LedgerId>) -> bool {
        let mut probes = self.0.write();
        let is_free = probes.len() < PROBES_MAX && !probes.contains_key(group);
        if is_free {
            let asks_for_latest = BTreeMap::new();
            let probe = Probe { client, partitions, asks_for_latest, is_watching: false, since: Instant::now() };
            probes.insert(group.to_owned(), probe);
        }
        is_free
    }

    /// Begins to watch the client of a reserved probe.
    pub(crate) fn watch(&self, group: &str) {
        if let Some(probe) = self.0.write().get_mut(group) {
            probe.is_watching = true;
            probe.since = Instant::now();
        }
    }

    /// Ends a group's probe.
    pub(crate) fn end(&self, group: &str) {
        self.0.write().remove(group);
    }

    /// Drops the probes whose members have not come back.
    pub(crate) fn forget_outdated(&self) {
        self.0.write().retain(|_, probe| probe.since.elapsed() < VALID_FOR);
    }

    fn note_lookup(&self, client: &Client, ledger: LedgerId, is_latest: bool) {
        for probe in self.0.write().values_mut() {
            let is_running = probe.is_watching && probe.since.elapsed() < AWAITED_MAX;
            if is_running && probe.client == *client && probe.partitions.contains(&ledger) {
                *probe.asks_for_latest.entry(ledger.topic).or_insert(true) &= is_latest;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_begin_at_the_end_only_if_their_client_has_asked_for_nothing_else() {
        let client = |id: &str| Client { id: id.into(), address: [127, 0, 0, 1].into() };
        let [latest, both, silent] = [1, 2, 3].map(|topic| LedgerId::new(TopicId([topic; 16]), 0));
        let partitions = BTreeSet::from([latest, both, silent]);
        let probes = Probes::default();
        assert!(probes.reserve("billing", client("app"), partitions.clone()));
        assert_eq!(probes.step("billing", &client("app"), &partitions, true), Step::Wait, "it can still commit");

        probes.watch("billing");
        for (id, ledger, is_latest) in
            [("app", latest, true), ("app", both, false), ("app", both, true), ("tool", silent, true)]
        {
            probes.note_lookup(&client(id), ledger, is_latest);
        }
        assert_eq!(probes.step("billing", &client("app"), &partitions, false), Step::Watched);
        assert_eq!(probes.step("billing", &client("tool"), &partitions, false), Step::Wait);

        probes.0.write().get_mut("billing").unwrap().since -= WATCHED_MIN;
        let result = [(latest.topic, true), (both.topic, false), (silent.topic, false)].into();
        assert_eq!(probes.step("billing", &client("app"), &partitions, true), Step::Result(result));
    }
}
