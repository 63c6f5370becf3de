//! This module stores users' access keys for the S3 endpoint.
//!
//! Checking an S3 signature requires the secret itself, so storing a hash is not enough. Each secret is stored once for
//! each node, encrypted to a key that the node keeps outside its data directory.

use super::Organisation;
use super::users::Users;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_types::{NodeId, codec_enum, codec_struct};

/// How many keys an organisation can have.
pub const KEYS_MAX: usize = 10_000;
/// How many keys a user can have.
pub const KEYS_PER_USER_MAX: usize = 16;
/// The one user who exists without a password.
pub const ANONYMOUS: &str = "ANONYMOUS";

/// The public key to which secrets are encrypted for a node.
pub type Recipient = [u8; 32];
/// The encrypted copies of one secret, one for each node that can read it.
pub type Secrets = BTreeMap<Recipient, Bytes>;

/// One access key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessKey {
    /// The user whose ACLs and quotas apply to the key.
    pub user: String,
    /// When the key was created, in milliseconds since 1970.
    pub created_ms: u64,
    /// The key's secret, encrypted for each node.
    pub secrets: Secrets,
}
codec_struct!(AccessKey { user, created_ms, secrets });

/// An organisation's keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyList {
    /// The keys, by access key id.
    pub keys: BTreeMap<String, Arc<AccessKey>>,
    /// The nodes that have asked for the secrets.
    pub recipients: BTreeMap<NodeId, Recipient>,
}
codec_struct!(KeyList { keys, recipients });

/// A change of the [`KeyList`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyChange {
    /// Adds a key under a random id.
    Create((String, AccessKey)),
    /// Removes a key.
    Revoke(String),
    /// A node asks for the secrets.
    Enrol((NodeId, Recipient)),
    /// Replaces the encrypted secrets of those keys that still exist.
    Share(BTreeMap<String, Secrets>),
}
codec_enum!(KeyChange { 1 => Create(it), 2 => Revoke(it), 3 => Enrol(it), 4 => Share(it) });

/// The result of a [`KeyChange`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::FromRepr)]
#[repr(u8)]
pub enum KeyOutcome {
    /// It is in force.
    Changed = 1,
    /// The key's user does not exist.
    NoUser = 2,
    /// The user or the organisation has reached its limit.
    TooManyKeys = 3,
}
codec_enum!(KeyOutcome as u8);

impl Organisation {
    /// Returns the access keys. A later change copies the list, so the caller's view stays as it is.
    pub fn access_keys(&self) -> Arc<KeyList> {
        self.state.read().access_keys.clone()
    }
}

impl KeyList {
    pub(super) fn apply(&mut self, change: KeyChange, users: &Users) -> KeyOutcome {
        match change {
            KeyChange::Create((id, _)) if self.keys.contains_key(&id) => {}
            KeyChange::Create((_, key)) if !key.has_user(users) => return KeyOutcome::NoUser,
            KeyChange::Create((id, key)) => {
                let of_user = self.keys.values().filter(|other| other.user == key.user).count();
                if self.keys.len() >= KEYS_MAX || of_user >= KEYS_PER_USER_MAX {
                    return KeyOutcome::TooManyKeys;
                }
                self.keys.insert(id, Arc::new(AccessKey { secrets: detached(&key.secrets), ..key }));
            }
            KeyChange::Revoke(id) => _ = self.keys.remove(&id),
            KeyChange::Enrol((node, recipient)) => _ = self.recipients.insert(node, recipient),
            KeyChange::Share(shared) => {
                for (id, secrets) in shared {
                    self.keys.entry(id).and_modify(|key| Arc::make_mut(key).secrets = detached(&secrets));
                }
            }
        }
        KeyOutcome::Changed
    }

    /// Removes the keys of deleted users, so that a later user of the same name does not inherit them.
    pub(super) fn keep_those_of(&mut self, users: &Users) {
        self.keys.retain(|_, key| key.has_user(users));
    }

    /// Copies the secrets, so that they do not keep a whole snapshot in memory.
    pub(super) fn detach(&mut self) {
        self.keys.values_mut().map(Arc::make_mut).for_each(|key| key.secrets = detached(&key.secrets));
    }
}

impl AccessKey {
    fn has_user(&self, users: &Users) -> bool {
        self.user == ANONYMOUS || users.has(&self.user)
    }
}

fn detached(secrets: &Secrets) -> Secrets {
    secrets.iter().map(|(recipient, secret)| (*recipient, Bytes::copy_from_slice(secret))).collect()
}

#[cfg(test)]
mod tests {
    use super::super::{Answer, Command};
    use super::*;
    use waybill_types::Codec;

    fn create(id: &str, user: &str) -> KeyChange {
        let secrets = [([7; 32], Bytes::from("s"))].into();
        KeyChange::Create((id.into(), AccessKey { user: user.into(), created_ms: 5, secrets }))
    }

    fn apply(ledger: &Organisation, change: KeyChange) -> KeyOutcome {
        match Answer::from_bytes(&ledger.apply(&Command::AccessKeys(change).to_bytes())) {
            Ok(Answer::AccessKeys(outcome)) => outcome,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn keys_need_a_user_and_room_and_stay_revoked() {
        let ledger = Organisation::new(1).unwrap();
        assert_eq!(apply(&ledger, create("a", "nobody")), KeyOutcome::NoUser);
        for id in (0..KEYS_PER_USER_MAX).chain([0]) {
            assert_eq!(apply(&ledger, create(&id.to_string(), ANONYMOUS)), KeyOutcome::Changed);
        }
        assert_eq!(apply(&ledger, create("a", ANONYMOUS)), KeyOutcome::TooManyKeys);
        apply(&ledger, KeyChange::Revoke("0".into()));
        apply(&ledger, KeyChange::Share([("0".into(), Secrets::new())].into()));
        assert!(!ledger.access_keys().keys.contains_key("0"));
    }

    #[test]
    fn golden_command_and_snapshot() {
        let key =
            [&b"\0\0\0\x01a\0\0\0\x09ANONYMOUS\0\0\0\0\0\0\0\x05\0\0\0\x01"[..], &[7; 32], b"\0\0\0\x01s"].concat();
        assert_eq!(Command::AccessKeys(create("a", ANONYMOUS)).to_bytes(), [b"\x1f\x01", &key[..]].concat());
        let ledger = Organisation::new(1).unwrap();
        let later = Organisation::new(1).unwrap();
        apply(&ledger, create("a", ANONYMOUS));
        let snapshot = ledger.snapshot();
        assert!(snapshot.starts_with(b"WB-ORG\0\x0c") && snapshot.ends_with(&[&key[..], &[0; 4]].concat()));
        later.install(&snapshot).unwrap();
        assert_eq!(later.access_keys(), ledger.access_keys());
    }
}
