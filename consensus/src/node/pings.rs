//! Keeps the node's [`Patience`](waybill_pbft::patience::Patience) up to date: pings its peers, and probes its own delay.

use super::Shared;
use bytes::Bytes;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use waybill_pbft::patience::PING_INTERVAL_MS;
use waybill_types::{ClusterId, Digest, NodeId};

/// A ping is a message for this cluster, which does not exist. It begins with the sender's time, in milliseconds since 1970.
/// Release 0.1 ignores it, and sends none.
const PING: ClusterId = ClusterId(Digest::ZERO);
const INTERVAL: Duration = Duration::from_millis(PING_INTERVAL_MS);

/// Runs until the node stops.
pub(super) async fn drive(shared: Arc<Shared>) {
    let mut stop = shared.stopped();
    tokio::select! {
        () = shared.ping() => {}
        () = shared.probe() => {}
        _ = stop.wait_for(|stop| *stop) => {}
    }
}

impl Shared {
    /// Every message is a sign of life, so a ping may wait behind others.
    pub(super) fn on_heard(&self, peer: NodeId, cluster: ClusterId, message: &[u8]) {
        let (now, mut patience) = (self.clock.now_ms(), self.patience.lock());
        if cluster == PING {
            if let Some(sent_ms) = message.first_chunk() {
                self.contacts.on_ping(peer, u64::from_be_bytes(*sent_ms), now);
            }
            patience.expect(peer, now);
        }
        patience.on_heard(peer, now);
    }

    async fn ping(&self) {
        let Some(peers) = self.peers.get() else { return };
        let mut were_silent = Vec::new();
        loop {
            tokio::time::sleep(INTERVAL).await;
            let (roster, now, mut patience) = (self.roster(), self.clock.now_ms(), self.patience.lock());
            // Hold the lock, so that a peer that was just exempted for its new link is not taken for a disconnected
            // one.
            let connected = peers.connected();
            let others = roster.members().iter().map(|member| member.node).filter(|node| *node != self.me());
            others.clone().filter(|peer| !connected.contains(peer)).for_each(|peer| patience.expect(peer, now));
            let silent: Vec<_> = others.filter(|peer| patience.is_silent(*peer, now)).collect();
            drop(patience);
            let ping = Bytes::copy_from_slice(&now.to_be_bytes());
            connected.into_iter().for_each(|peer| peers.send(peer, PING, ping.clone()));
            if silent.iter().any(|peer| !were_silent.contains(peer)) {
                self.replicas.iter().for_each(|running| running.handle.inbox.peer_fell_silent());
            }
            were_silent = silent;
        }
    }

    /// A probe takes the same path as a vote: through the journal's sync, and back into the task queue.
    async fn probe(&self) {
        loop {
            self.patience.lock().on_probe(self.clock.now_ms());
            let due = Instant::now() + INTERVAL;
            tokio::time::sleep(INTERVAL).await;
            let (woken, (done, is_done)) = (Instant::now(), oneshot::channel::<()>());
            if self.journal.sync(move || drop(done)).is_ok() {
                let _ = is_done.await;
            }
            self.load.on_own_probe(woken.saturating_duration_since(due), woken.elapsed());
        }
    }
}
