//! Misbehaviour that tests can switch on, to check that partners contain and report it. Never in a release build.

#[cfg(not(debug_assertions))]
compile_error!("the feature `misbehave` is for tests, without `--release`");

use crate::connector::Connector;
use crate::consignment::Consignment;
use crate::payload::Verified;
use crate::permissions::Refusal;
use crate::pull::PullError;
use crate::request::SignedPullRequest;
use crate::wire::{ErrorCode, SALT_BYTES};
use bytes::Bytes;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::contract::Grant;
use waybill_types::{NodeId, Salt};

/// Serves bytes that differ from those it committed to.
pub static SERVE_WRONG_BYTES: AtomicBool = AtomicBool::new(false);
/// Refuses every pull as not permitted.
pub static REFUSE_PULLS: AtomicBool = AtomicBool::new(false);
/// Serves sealed batches, but not their keys.
pub static WITHHOLD_KEYS: AtomicBool = AtomicBool::new(false);

tokio::task_local! {
    static REPLAYED: Option<SignedPullRequest>;
}

fn did(what: &'static str) {
    metrics::counter!("waybill_misdeeds_total", "kind" => what).increment(1);
}

/// Corrupts an outgoing piece of a payload. Short pieces, such as frame heads and salts, are left alone.
pub(crate) fn spoil(piece: &mut Bytes) {
    if !SERVE_WRONG_BYTES.load(Ordering::Relaxed) || piece.len() <= SALT_BYTES {
        return;
    }
    let mut wrong = piece.to_vec();
    wrong.last_mut().into_iter().for_each(|last| *last ^= 1);
    *piece = wrong.into();
    did("serve-wrong-bytes");
}

/// Refuses what the ledger allows.
pub(crate) fn refuse() -> Result<(), ErrorCode> {
    if !REFUSE_PULLS.load(Ordering::Relaxed) {
        return Ok(());
    }
    did("refuse-pulls");
    Err(ErrorCode::Refused(Refusal::Denied))
}

/// Whether to refuse the key of a batch that was served.
pub(crate) fn withholds_key() -> bool {
    WITHHOLD_KEYS.load(Ordering::Relaxed)
}

/// Asks any node of the network for a batch, on our own request or on a replayed one.
pub async fn pull(
    connector: &Connector,
    grant: &Grant,
    from: NodeId,
    replayed: Option<SignedPullRequest>,
) -> Option<Result<Verified, PullError>> {
    let (wanted, mut outcome) = ([Consignment { connector: from, ..Consignment::from(grant) }], None);
    let take = |_, pulled: Result<crate::pull::Pulled, _>| outcome = Some(pulled.map(|pulled| pulled.payload));
    REPLAYED
        .scope(replayed, connector.delivery.puller.pull(&wanted, Instant::now() + Duration::from_secs(20), take))
        .await;
    outcome
}

/// The request to send instead of our own.
pub(crate) fn replayed() -> Option<SignedPullRequest> {
    REPLAYED.try_with(Clone::clone).ok().flatten()
}

/// A payload's salt.
pub fn salt(payload: &Verified) -> Salt {
    payload.salt()
}
