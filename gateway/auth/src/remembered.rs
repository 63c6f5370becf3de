//! This module caches successful password checks, so that returning clients need no hashing.
//!
//! The cache holds no passwords and is never written to disk. Each entry is a MAC over the user, the password and the
//! credentials, under a random key that never leaves this process. Changing a password changes the credentials, so the
//! old entry no longer matches.

use parking_lot::Mutex;
use ring::hmac;
use ring::rand::SystemRandom;
use std::collections::HashSet;
use waybill_ledger::organisation::ScramCredential;

/// More than most organisations have users, in under a megabyte. Above it the cache is cleared.
const REMEMBERED_MAX: usize = 10_000;

const MAC_BYTES: usize = 32;

/// Only correct passwords are cached, so wrong ones cannot evict anything.
#[derive(Debug)]
pub(super) struct Remembered {
    /// `None` if the random number generator failed. Nothing is cached then.
    key: Option<hmac::Key>,
    macs: Mutex<HashSet<[u8; MAC_BYTES]>>,
}

/// A cache entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mac(Option<[u8; MAC_BYTES]>);

impl Remembered {
    pub(super) fn new() -> Self {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new()).ok();
        Remembered { key, macs: Mutex::default() }
    }

    /// The entry for a user's password under their current credentials.
    pub(super) fn mac<'a>(
        &self,
        user: &str,
        password: &str,
        credentials: impl Iterator<Item = &'a ScramCredential>,
    ) -> Mac {
        let mac = |key: &hmac::Key| {
            let mut context = hmac::Context::with_key(key);
            let stored = credentials.map(|credential| credential.stored_key.as_ref());
            for part in [user.as_bytes(), password.as_bytes()].into_iter().chain(stored) {
                context.update(&(part.len() as u64).to_be_bytes());
                context.update(part);
            }
            context.sign().as_ref().try_into().ok()
        };
        Mac(self.key.as_ref().and_then(mac))
    }

    /// Whether this password was verified before. An attacker cannot compute a MAC, so the lookup's timing reveals
    /// nothing.
    pub(super) fn knows(&self, mac: Mac) -> bool {
        mac.0.is_some_and(|mac| self.macs.lock().contains(&mac))
    }

    /// Caches a successful check.
    pub(super) fn remember(&self, mac: Mac) {
        let Some(mac) = mac.0 else { return };
        let mut macs = self.macs.lock();
        if macs.len() >= REMEMBERED_MAX {
            macs.clear();
        }
        macs.insert(mac);
    }
}
