//! This module estimates what a partition costs at a gateway, as the milliseconds that the gateway adds to a request.

/// A batch waits for a processor on its way in, in consensus, and on its way out.
const PROCESSOR_WAITS: f64 = 3.0;
/// A batch waits for the disk twice: it is synced in the outbox and in the journal.
const DISK_WAITS: f64 = 2.0;
/// A gateway without a vote hears of a block only with its certificate, which takes up to 100 ms while blocks keep
/// coming.
const LEARNER_MS: f64 = 50.0;
/// The penalty for a gateway that lacks partners' batches. Consumers that are behind would have to wait while it pulls
/// what the old leader already has.
const LACKS_PAYLOAD_MS: f64 = 5.0;

/// What is known of one gateway and one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Signals {
    /// How long tasks wait for a processor.
    pub processor_ms: f64,
    /// How long records wait in the journal's queue.
    pub disk_ms: f64,
    /// The round trip to the PBFT primary.
    pub to_primary_ms: f64,
    /// The median round trip to the other replicas.
    pub to_replicas_ms: f64,
    /// Whether the gateway follows the partition's ledger without a vote.
    pub is_learner: bool,
    /// The round trip to the connector that holds the newest batch, if a partner sent that.
    pub to_payload_ms: f64,
    /// Whether partners' batches have been pulled by another gateway.
    pub lacks_payload: bool,
}

impl Signals {
    pub(super) fn cost_ms(self) -> f64 {
        let waits_ms = PROCESSOR_WAITS * self.processor_ms + DISK_WAITS * self.disk_ms;
        let ordering_ms = self.to_primary_ms + self.to_replicas_ms + if self.is_learner { LEARNER_MS } else { 0.0 };
        // The round trip to the payload counts only half, because only consumers wait for it.
        let payload_ms = self.to_payload_ms / 2.0 + if self.lacks_payload { LACKS_PAYLOAD_MS } else { 0.0 };
        waits_ms + ordering_ms + payload_ms
    }
}
