//! What a partition costs at a gateway: an estimate of the milliseconds that the gateway adds to a request.

/// A gateway without a vote hears of a block only with its certificate, which takes up to 100 ms while blocks keep coming.
const LEARNER_MS: f64 = 50.0;
/// Consumers that are behind would wait while a new leader pulls what the old one has.
const LACKS_PAYLOAD_MS: f64 = 5.0;
/// The scale of the term that stands for the time which no choice of leader changes.
const COMMON_MS: f64 = 20.0;
/// The share of an error that one observation corrects.
const LEARNING_RATE: f64 = 0.05;
/// Keeps a signal that has never mattered so far from being ignored when it does, and one outlier from dominating.
const WEIGHT_MIN: f64 = 0.2;
const WEIGHT_MAX: f64 = 10.0;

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
    /// Whether it has no vote.
    pub is_learner: bool,
    /// The round trip to the connector that holds the newest batch, if a partner sent that.
    pub to_payload_ms: f64,
    /// Whether partners' batches have been pulled by another gateway.
    pub lacks_payload: bool,
}

impl Signals {
    /// What a producer's latency depends on.
    fn terms(&self) -> [f64; 5] {
        let learner_ms = if self.is_learner { LEARNER_MS } else { 0.0 };
        [self.processor_ms, self.disk_ms, self.to_primary_ms, self.to_replicas_ms, learner_ms]
    }
}

/// How often a request meets each of the terms.
#[derive(Clone, Debug)]
pub(super) struct Weights {
    terms: [f64; 5],
    common: f64,
}

impl Default for Weights {
    /// A batch waits for a processor on its way in, in consensus and on its way out. It is synced in the outbox and in the journal.
    fn default() -> Self {
        Weights { terms: [3.0, 2.0, 1.0, 1.0, 1.0], common: 1.0 }
    }
}

impl Weights {
    pub(super) fn cost_ms(&self, signals: &Signals) -> f64 {
        let payload_ms = signals.to_payload_ms / 2.0 + if signals.lacks_payload { LACKS_PAYLOAD_MS } else { 0.0 };
        self.produce_ms(signals) + payload_ms
    }

    /// One step of normalised least mean squares towards a producer's latency. Together with the judge this is a greedy contextual bandit:
    /// it never moves a partition only to explore, because clients pay for each move.
    pub(super) fn learn(&mut self, signals: &Signals, latency_ms: f64) {
        let (terms, expected_ms) = (signals.terms(), self.produce_ms(signals) + self.common * COMMON_MS);
        let error_ms = (latency_ms - expected_ms).min(expected_ms);
        let norm = terms.iter().map(|term| term * term).sum::<f64>() + COMMON_MS * COMMON_MS;
        for (weight, term) in self.terms.iter_mut().zip(terms).chain([(&mut self.common, COMMON_MS)]) {
            *weight = (*weight + LEARNING_RATE * error_ms * term / norm).clamp(WEIGHT_MIN, WEIGHT_MAX);
        }
    }

    fn produce_ms(&self, signals: &Signals) -> f64 {
        self.terms.iter().zip(signals.terms()).map(|(weight, term)| weight * term).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn learning_finds_that_a_learner_is_slower_than_a_far_replica() {
        let near = Signals::default();
        let (far, learner) = (Signals { to_primary_ms: 70.0, ..near }, Signals { is_learner: true, ..near });
        let mut weights = Weights::default();
        assert!(weights.cost_ms(&learner) < weights.cost_ms(&far));
        for (signals, latency_ms) in [(near, 10.0), (far, 80.0), (learner, 160.0)].iter().cycle().take(600) {
            weights.learn(signals, *latency_ms);
        }
        assert!((weights.cost_ms(&learner) - 150.0).abs() < 5.0 && (weights.cost_ms(&far) - 70.0).abs() < 5.0);
    }
}
