//! Makes a running node's passes, and tells the partitions' workers what has come of them.
//!
//! Passes go on for as long as the node runs, since a dismissed node that is cut off from its peers, or is started
//! again, may write at any time.

use super::{Adoption, strays};
use crate::reconcile::{Reconciler, looks};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_tasks::Backoff;

const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// The longest pause between passes while erasures wait for them.
const URGENT_PAUSE: Duration = Duration::from_secs(4);
/// The longest pause otherwise. A pass over an empty part costs four requests to a bucket.
const IDLE_PAUSE: Duration = Duration::from_secs(300);
/// A pass that has changed nothing is followed by a pause of this many times its duration, within the next limit. It
/// may have listed much that it cannot adopt.
const REST: u32 = 4;
const REST_MAX: Duration = Duration::from_secs(60);

/// Makes passes until it is cancelled.
pub(in crate::reconcile) async fn run(reconciler: Arc<Reconciler>, adoption: Arc<Adoption>) {
    let mut seen = None;
    let mut pauses = Backoff::new(FIRST_PAUSE, IDLE_PAUSE);
    let mut due = Instant::now();
    let mut looks = looks();
    loop {
        // The confirmation of an erasure makes passes too, so the situation can change at any time.
        let round = adoption.round();
        let situation = Some((adoption.dismissed(), round, adoption.has_all(), adoption.is_complete_in(round)));
        if situation != seen {
            seen = situation;
            pauses.reset();
            due = Instant::now();
            reconciler.partitions().iter().for_each(|partition| partition.wake.send_replace(()));
            reconciler.hurry.send_replace(());
        }
        if Instant::now() >= due {
            let began = Instant::now();
            let earlier_obstacle = adoption.known.lock().obstacle.clone();
            if let Err(error) = adoption.pass().await
                && earlier_obstacle.is_none()
            {
                tracing::warn!(%error, "cannot adopt the payloads of dismissed nodes now, and will try again");
            }
            let has_no_strays = strays::destroy(&reconciler, &adoption).await.unwrap_or_else(|error| {
                tracing::debug!(%error, "adopted payloads that belong to no batch are not destroyed yet");
                false
            });
            let pause = match (adoption.is_complete_in(adoption.round()), has_no_strays) {
                (false, _) => pauses.whole_pause().min(URGENT_PAUSE),
                (true, false) => pauses.whole_pause(),
                (true, true) => IDLE_PAUSE,
            };
            due = Instant::now() + pause.max((began.elapsed() * REST).min(REST_MAX));
        }
        looks.tick().await;
    }
}
