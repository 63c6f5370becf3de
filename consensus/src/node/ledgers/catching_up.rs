//! Brings a replica up to date before a command acts on a whole ledger, as an erasure by name or by key does.
//!
//! A node that has been cut off does not know that it is behind, so it has to ask the other replicas.

use crate::node::Node;
use crate::replica::ReplicaHandle;
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use waybill_links::BoxFuture;
use waybill_types::Height;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(100);

impl Node {
    /// Waits until our replica has executed what the ledger had at the time of the call. False if that is not certain
    /// by the deadline.
    pub fn catch_up_with_replicas<'a>(&'a self, replica: &'a ReplicaHandle, deadline: Instant) -> BoxFuture<'a, bool> {
        let catching_up = async move {
            let height = loop {
                match self.height_of_replicas(replica).await {
                    Some(height) => break height,
                    None => sleep(ASK_AGAIN_AFTER).await,
                }
            };
            let mut progress = replica.progress();
            progress.wait_for(|now| now.executed >= height || now.halted).await.is_ok_and(|now| !now.halted)
        };
        Box::pin(async move { timeout_at(deadline, catching_up).await == Ok(true) })
    }

    /// How far a ledger's other replicas have executed it. `None` if fewer answer than this node needs to have an entry
    /// sequenced.
    pub async fn height_of_replicas(&self, replica: &ReplicaHandle) -> Option<Height> {
        let membership = replica.membership();
        let others = membership.members.iter().map(|member| member.node);
        let asked = others.filter(|other| *other != self.id() && self.responds(*other));
        let answers = join_all(asked.map(|other| self.height_at(other, replica.ledger, ANSWER_TIMEOUT))).await;
        let mut heights = Vec::from_iter(answers.into_iter().flatten());
        heights.sort_unstable_by(|left, right| right.cmp(left));
        let needed = if membership.index_of(self.id()).is_some() { membership.quorum() - 1 } else { 1 };
        // The highest answers may be lies, which would keep us waiting for blocks that do not exist.
        let believed = heights.get(membership.faults()).or(heights.last());
        (heights.len() >= needed).then(|| believed.copied().unwrap_or(0))
    }
}
