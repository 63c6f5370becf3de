//! Submits the equivocations that the core detects to the ledger, which keeps their proofs.

use super::Submission;
use std::collections::BTreeSet;
use tokio::sync::mpsc;
use waybill_pbft::{Evidence, ReplicaIndex};
use waybill_tasks::Tasks;
use waybill_types::{Epoch, Equivocation, LedgerEntry, LedgerId, Outcome, Rejection};

/// Submits proofs as our node's own entries, once per epoch and replica, since the ledger records no more than
/// that.
#[derive(Debug)]
pub(super) struct Accusations {
    ledger: LedgerId,
    submissions: mpsc::Sender<Submission>,
    submitted: BTreeSet<(Epoch, ReplicaIndex)>,
    tasks: Tasks,
}

impl Accusations {
    pub(super) fn new(ledger: LedgerId, submissions: mpsc::Sender<Submission>, tasks: Tasks) -> Self {
        Accusations { ledger, submissions, submitted: BTreeSet::new(), tasks }
    }

    /// Submits a proof. Other replicas may submit the same one; the first is recorded.
    pub(super) fn bring(&mut self, epoch: Epoch, evidence: Evidence) {
        tracing::error!(ledger = %self.ledger, ?evidence, "a replica has signed conflicting votes");
        metrics::counter!("waybill_pbft_equivocations_total").increment(1);
        let Evidence { replica, kind, view, sequence, first, second } = evidence;
        if !self.submitted.insert((epoch, replica)) {
            return;
        }
        let proof = Equivocation { epoch, replica, kind, view, sequence, first, second }.in_order();
        let (submission, executed) = Submission::new(LedgerEntry::Equivocation(Box::new(proof)));
        let ledger = self.ledger;
        let submissions = self.submissions.clone();
        // The queue may be full, so wait in a separate task: the replica's own task is what drains it.
        self.tasks.job("accusation", async move {
            if submissions.send(submission).await.is_err() {
                return;
            }
            match executed.await.map(|executed| executed.outcome) {
                Ok(Outcome::Recorded) => tracing::warn!(%ledger, replica, "the equivocation is on the ledger"),
                Ok(Outcome::Rejected(Rejection::AlreadyRecorded)) => {
                    tracing::debug!(%ledger, replica, "the equivocation was already on the ledger");
                }
                Ok(outcome) => tracing::error!(%ledger, replica, ?outcome, "a proof of equivocation was not recorded"),
                // The replica has stopped.
                Err(_) => {}
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::Executed;
    use waybill_pbft::vote::Kind;
    use waybill_types::{Digest, Signature};

    fn evidence(replica: ReplicaIndex, sequence: u64) -> Evidence {
        let vote = |byte| (Digest([byte; 32]), Signature([byte; 64]));
        Evidence { replica, kind: Kind::PrePrepare, view: 4, sequence, first: vote(9), second: vote(8) }
    }

    #[tokio::test]
    async fn each_replica_is_accused_once_in_an_epoch_also_through_a_full_queue() {
        let (submissions, mut queue) = mpsc::channel(1);
        let mut accusations = Accusations::new(LedgerId::SYSTEM, submissions, Tasks::default());
        for (epoch, replica, sequence) in [(1, 2, 5), (1, 2, 5), (1, 2, 6), (1, 3, 5), (2, 2, 5)] {
            accusations.bring(epoch, evidence(replica, sequence));
        }
        drop(accusations);
        let mut accused = Vec::new();
        while let Some(Submission { entry, outcome, .. }) = queue.recv().await {
            let LedgerEntry::Equivocation(proof) = entry else { panic!("{entry:?}") };
            assert!(proof.first.0 < proof.second.0, "in the order in which the ledger takes them");
            accused.push((proof.epoch, proof.replica, proof.sequence));
            outcome.send(Executed { outcome: Outcome::Recorded, time_ms: 1 }).unwrap();
        }
        accused.sort_unstable();
        assert_eq!(accused, [(1, 2, 5), (1, 3, 5), (2, 2, 5)]);
    }
}
