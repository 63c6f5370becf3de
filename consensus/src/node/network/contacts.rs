//! Tracks what pings reveal about peers: whether they still respond, and how their clocks differ from ours.
//!
//! A ping carries the sender's time. Any delay on the way makes the sender's clock look slower than it is, never
//! faster, so the best estimate is the highest offset seen. A busy link or a stall of this node therefore does not look
//! like a wrong clock.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use waybill_types::NodeId;

/// A peer that has sent no ping for this long counts as hung, even if its link is up. Kafka's
/// `broker.session.timeout.ms` is 9 s.
const SILENT_MS_MAX: u64 = 10_000;
/// The highest offset is reduced by 1 ms each time that this long passes, so the estimate follows clocks that drift
/// apart by up to 1,000 ppm.
const MS_PER_DRIFT_MS: u64 = 1_000;

/// A peer whose link is up and that responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Contact {
    /// The peer's node id.
    pub node: NodeId,
    /// The peer's clock minus ours, underestimated by the latency of the link. `None` before its first ping; release
    /// 0.1 sends no pings.
    pub clock_offset_ms: Option<i64>,
}

/// One entry for each peer that has pinged us.
#[derive(Debug, Default)]
pub(crate) struct Contacts(Mutex<BTreeMap<NodeId, Pings>>);

/// What one peer's pings have shown. Times are by our clock.
#[derive(Clone, Copy, Debug)]
struct Pings {
    last_ms: u64,
    highest_offset_ms: i64,
    highest_at_ms: u64,
}

impl Pings {
    fn offset_ms(&self) -> i64 {
        let drift_ms = self.last_ms.saturating_sub(self.highest_at_ms) / MS_PER_DRIFT_MS;
        self.highest_offset_ms.saturating_sub_unsigned(drift_ms)
    }
}

impl Contacts {
    pub(crate) fn on_ping(&self, peer: NodeId, sent_ms: u64, now_ms: u64) {
        let offset_ms = i64::try_from(sent_ms).unwrap_or(i64::MAX).saturating_sub_unsigned(now_ms);
        let newest = Pings { last_ms: now_ms, highest_offset_ms: offset_ms, highest_at_ms: now_ms };
        let mut peers = self.0.lock();
        let known = peers.entry(peer).or_insert(newest);
        known.last_ms = now_ms;
        if offset_ms >= known.offset_ms() {
            *known = newest;
        }
    }

    /// Forgets a peer's pings when its link is new, since it may have restarted with another clock or release.
    pub(crate) fn forget(&self, peer: NodeId) {
        self.0.lock().remove(&peer);
    }

    pub(crate) fn contact(&self, node: NodeId, now_ms: u64) -> Option<Contact> {
        let pings = self.0.lock().get(&node).copied();
        let responds = pings.is_none_or(|pings| now_ms.saturating_sub(pings.last_ms) < SILENT_MS_MAX);
        responds.then(|| Contact { node, clock_offset_ms: pings.map(|pings| pings.offset_ms()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId(2);
    const START: u64 = 1_800_000_000_000;

    fn offset(contacts: &Contacts, now_ms: u64) -> Option<i64> {
        contacts.contact(PEER, now_ms).unwrap().clock_offset_ms
    }

    #[test]
    fn a_late_ping_is_not_taken_for_a_slow_clock() {
        let contacts = Contacts::default();
        contacts.on_ping(PEER, START + 500, START);
        contacts.on_ping(PEER, START + 750, START + 60_000);
        assert_eq!(offset(&contacts, START + 60_000), Some(440));
        contacts.on_ping(PEER, START + 60_501, START + 60_001);
        assert_eq!(offset(&contacts, START + 60_001), Some(500));
    }

    #[test]
    fn a_drifting_clock_is_followed_in_both_directions() {
        for drift_ms_per_10_s in [-5, 5] {
            let contacts = Contacts::default();
            for step in 0..=1_000 {
                let now_ms = START + step * 10_000;
                contacts.on_ping(PEER, now_ms.saturating_add_signed(step as i64 * drift_ms_per_10_s), now_ms);
            }
            assert_eq!(offset(&contacts, START + 10_000_000), Some(1_000 * drift_ms_per_10_s));
        }
    }

    #[test]
    fn silence_counts_only_for_a_peer_that_has_pinged_over_this_link() {
        let contacts = Contacts::default();
        assert_eq!(offset(&contacts, START), None);
        contacts.on_ping(PEER, u64::MAX, START);
        assert_eq!(contacts.contact(PEER, START + SILENT_MS_MAX), None);
        contacts.forget(PEER);
        assert_eq!(offset(&contacts, START + SILENT_MS_MAX), None);
        contacts.on_ping(PEER, START - 3_600_000, START);
        assert_eq!(offset(&contacts, START), Some(-3_600_000));
    }
}
