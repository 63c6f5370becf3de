//! Measures the round trip to each peer with the pings that nodes send anyway.
//!
//! A ping is `sent_ms u64 | echoed_ms u64 | held_ms u32`: the sender's time, the time in the last ping that it got from
//! us, and how long ago that ping arrived. The calculation therefore never compares two clocks. Releases up to 0.2 send
//! and read only the first field, and are not measured.

use bytes::{Buf, BufMut, Bytes};
use std::collections::{BTreeMap, VecDeque};
use waybill_types::NodeId;

/// The round trip is the shortest of this many samples, which cover about four seconds. Queues and stalls can lengthen
/// a sample, but never shorten it.
const SAMPLES_MAX: usize = 16;
/// The cap on a measured round trip, because a peer can claim any distance.
const ROUND_TRIP_MS_MAX: u64 = 1_000;

/// One entry for each peer that has pinged us. Times are in milliseconds.
#[derive(Debug, Default)]
pub(crate) struct RoundTrips(BTreeMap<NodeId, Peer>);

#[derive(Debug, Default)]
struct Peer {
    /// The time in the peer's last ping, and our time when that ping arrived.
    last: (u64, u64),
    samples: VecDeque<u64>,
}

impl RoundTrips {
    /// Our next ping to a peer.
    pub(crate) fn ping(&self, peer: NodeId, now_ms: u64) -> Bytes {
        let mut ping = now_ms.to_be_bytes().to_vec();
        if let Some(Peer { last: (sent_ms, arrived_ms), .. }) = self.0.get(&peer) {
            ping.put_u64(*sent_ms);
            ping.put_u32(u32::try_from(now_ms.saturating_sub(*arrived_ms)).unwrap_or(u32::MAX));
        }
        ping.into()
    }

    /// Handles a peer's ping, and returns the round trip if the ping has the fields to measure it.
    pub(crate) fn on_ping(&mut self, from: NodeId, mut ping: &[u8], now_ms: u64) -> Option<u64> {
        let sent_ms = ping.try_get_u64().ok()?;
        let peer = self.0.entry(from).or_default();
        peer.last = (sent_ms, now_ms);
        let echoed_ms = ping.try_get_u64().ok()?;
        let held_ms = ping.try_get_u32().ok()?;
        if peer.samples.len() == SAMPLES_MAX {
            peer.samples.pop_front();
        }
        peer.samples.push_back(now_ms.saturating_sub(echoed_ms).saturating_sub(held_ms.into()).min(ROUND_TRIP_MS_MAX));
        peer.samples.iter().copied().min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: NodeId = NodeId(1);
    const THERE: NodeId = NodeId(2);
    /// How far the other clock is ahead.
    const AHEAD_MS: u64 = 3_600_000;

    /// One ping each way. The other node waits 70 ms before it sends its own.
    fn exchange([here, there]: &mut [RoundTrips; 2], at_ms: u64, one_way_ms: u64) -> Option<u64> {
        there.on_ping(HERE, &here.ping(THERE, at_ms), at_ms + one_way_ms + AHEAD_MS);
        here.on_ping(THERE, &there.ping(HERE, at_ms + one_way_ms + 70 + AHEAD_MS), at_ms + 2 * one_way_ms + 70)
    }

    #[test]
    fn a_stall_does_not_count_and_a_longer_route_does() {
        let mut nodes = Default::default();
        assert_eq!(exchange(&mut nodes, 1_000, 40), Some(80));
        let later: Vec<_> = (2..=SAMPLES_MAX as u64 + 1).map(|step| exchange(&mut nodes, step * 1_000, 150)).collect();
        assert_eq!(later[SAMPLES_MAX - 2..], [Some(80), Some(300)]);
        assert_eq!(exchange(&mut nodes, 99_000, 1), Some(2));
    }

    #[test]
    fn a_short_ping_tells_nothing_and_a_false_one_no_more_than_the_limit() {
        let mut trips = RoundTrips::default();
        assert!((0..20).all(|length| trips.on_ping(THERE, &[0; 20][..length], 50_000).is_none()));
        assert_eq!(trips.on_ping(THERE, &[0; 20], 50_000), Some(ROUND_TRIP_MS_MAX));
        assert_eq!(trips.on_ping(THERE, &[0xff; 30], 50_000), Some(0));
    }
}
