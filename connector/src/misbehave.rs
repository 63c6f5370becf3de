//! Misbehaviour that tests can switch on, to check that partners contain and report it. Never in a release build.

#[cfg(not(debug_assertions))]
compile_error!("the feature `misbehave` is for tests, without `--release`");

use crate::model::{Refusal, Verified};
use crate::request::SignedPullRequest;
use crate::wire::{ErrorCode, SALT_BYTES};
use bytes::Bytes;
use std::sync::atomic::{AtomicBool, Ordering};
use waybill_types::Salt;

/// Serves bytes that differ from those it committed to.
pub static SERVE_WRONG_BYTES: AtomicBool = AtomicBool::new(false);
/// Refuses every pull as not permitted.
pub static REFUSE_PULLS: AtomicBool = AtomicBool::new(false);
/// Serves sealed batches, but not their keys.
pub static WITHHOLD_KEYS: AtomicBool = AtomicBool::new(false);
/// Answers every request for keys with "not yet".
pub static DELAY_KEYS: AtomicBool = AtomicBool::new(false);

tokio::task_local! {
    pub(crate) static REPLAYED: Option<SignedPullRequest>;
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

/// Whether to claim that a request for keys is too early.
pub(crate) fn delays_key() -> bool {
    DELAY_KEYS.load(Ordering::Relaxed)
}

/// The request to send instead of our own.
pub(crate) fn replayed() -> Option<SignedPullRequest> {
    REPLAYED.try_with(Clone::clone).ok().flatten()
}

/// A payload's salt.
pub fn salt(payload: &Verified) -> Salt {
    payload.salt()
}
