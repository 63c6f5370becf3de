//! Tests switch on this misbehaviour to check that partners contain and report it. It is never part of a release build.

#[cfg(not(debug_assertions))]
compile_error!("the feature `misbehave` is for tests, without `--release`");

use crate::model::{Refusal, Verified};
use crate::request::SignedPullRequest;
use crate::wire::{ErrorCode, SALT_BYTES};
use bytes::Bytes;
use waybill_tasks::misbehave::Misdeed;
use waybill_types::Salt;

/// Serves bytes that differ from those it committed to.
pub const SERVE_WRONG_BYTES: Misdeed = Misdeed("serve-wrong-bytes");
/// Refuses every pull as not permitted.
pub const REFUSE_PULLS: Misdeed = Misdeed("refuse-pulls");
/// Serves sealed batches, but not their keys.
pub const WITHHOLD_KEYS: Misdeed = Misdeed("withhold-keys");
/// Answers every request for keys with "not yet".
pub const DELAY_KEYS: Misdeed = Misdeed("delay-keys");

tokio::task_local! {
    pub(crate) static REPLAYED: Option<SignedPullRequest>;
}

/// Corrupts an outgoing piece of a payload. Short pieces, such as frame heads and salts, are left alone.
pub(crate) fn spoil(piece: &mut Bytes) {
    if !SERVE_WRONG_BYTES.is_on() || piece.len() <= SALT_BYTES {
        return;
    }
    let mut wrong = piece.to_vec();
    wrong.last_mut().into_iter().for_each(|last| *last ^= 1);
    *piece = wrong.into();
    SERVE_WRONG_BYTES.count();
}

/// Refuses what the ledger allows.
pub(crate) fn refuse() -> Result<(), ErrorCode> {
    if !REFUSE_PULLS.is_on() {
        return Ok(());
    }
    REFUSE_PULLS.count();
    Err(ErrorCode::Refused(Refusal::Denied))
}

/// Whether to refuse the key of a batch that was served.
pub(crate) fn withholds_key() -> bool {
    WITHHOLD_KEYS.is_on()
}

/// Whether to claim that a request for keys is too early.
pub(crate) fn delays_key() -> bool {
    DELAY_KEYS.is_on()
}

/// The request to send instead of our own.
pub(crate) fn replayed() -> Option<SignedPullRequest> {
    REPLAYED.try_with(Clone::clone).ok().flatten()
}

/// Returns a payload's salt, for use in tests.
pub fn salt(payload: &Verified) -> Salt {
    payload.salt()
}
