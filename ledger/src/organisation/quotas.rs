//! This module stores the quotas of users and clients (KIP-13, KIP-546).
//!
//! Each gateway enforces the byte rates. The other kinds of quota have no effect, and can be stored only under rules
//! 0.3 or later.

use super::command::{Answer, Refusal};
use std::collections::BTreeMap;
use waybill_types::{codec_enum, codec_struct};

/// How many quotas an organisation can keep.
pub const QUOTAS_MAX: usize = 10_000;
/// The longest name of a user or client with a quota, in bytes.
pub const QUOTA_NAME_BYTES_MAX: usize = 1024;

/// What is limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, strum::FromRepr)]
#[repr(u8)]
pub enum QuotaKey {
    /// Kafka's `producer_byte_rate`: bytes per second sent to one gateway.
    ProducerByteRate = 1,
    /// Kafka's `consumer_byte_rate`: bytes per second fetched from one gateway.
    ConsumerByteRate = 2,
    /// Kafka's `request_percentage`.
    RequestPercentage = 3,
    /// Kafka's `controller_mutation_rate`.
    ControllerMutationRate = 4,
    /// Kafka's `connection_creation_rate`. It applies to an address, which stands in the place of the user.
    ConnectionCreationRate = 5,
}
codec_enum!(QuotaKey as u8);

impl QuotaKey {
    /// All variants.
    pub const ALL: [QuotaKey; 5] = [
        QuotaKey::ProducerByteRate,
        QuotaKey::ConsumerByteRate,
        QuotaKey::RequestPercentage,
        QuotaKey::ControllerMutationRate,
        QuotaKey::ConnectionCreationRate,
    ];

    /// Whether gateways enforce it.
    pub fn is_byte_rate(self) -> bool {
        matches!(self, QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate)
    }
}

/// What a quota applies to: a user, a client id, or a combination of both.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QuotaEntity {
    /// `None` if the quota does not depend on the user. `Some(None)` is the default for users without a quota of their
    /// own.
    pub user: Option<Option<String>>,
    /// `None` if the quota does not depend on the client id. `Some(None)` is the default for client ids without a quota
    /// of their own.
    pub client_id: Option<Option<String>>,
}
codec_struct!(QuotaEntity { user, client_id });

/// Adds, changes or removes one quota.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaChange {
    /// The user, client id or combination whose quota changes.
    pub entity: QuotaEntity,
    /// The rate to limit.
    pub key: QuotaKey,
    /// Bytes per second, or for other keys the bits of a double. `None` removes the quota.
    pub limit: Option<u64>,
}
codec_struct!(QuotaChange { entity, key, limit });

/// The limit that a client has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quota {
    /// Bytes per second.
    pub limit: u64,
    /// The user and client id that share this limit. `None` for a part that the quota does not depend on.
    pub shared_by: (Option<String>, Option<String>),
}

/// Every quota.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Quotas(BTreeMap<(QuotaEntity, QuotaKey), u64>);
codec_struct!(Quotas(_));

impl Quotas {
    /// Applies all changes or none.
    pub fn alter(&mut self, changes: Vec<QuotaChange>) -> Result<Answer, Refusal> {
        let names = |entity: &QuotaEntity| {
            let mut named = [&entity.user, &entity.client_id].into_iter().flatten().flatten();
            named.all(|name| (1..=QUOTA_NAME_BYTES_MAX).contains(&name.len()))
        };
        let is_valid = |change: &QuotaChange| {
            let QuotaEntity { user, client_id } = &change.entity;
            (user.is_some() || client_id.is_some()) && names(&change.entity) && change.limit != Some(0)
        };
        if !changes.iter().all(is_valid) {
            return Err(Refusal::InvalidQuota);
        }
        let new = changes.iter().filter(|change| change.limit.is_some()).count();
        if self.0.len() + new > QUOTAS_MAX {
            return Err(Refusal::TooManyQuotas);
        }
        let count = changes.len() as u32;
        for QuotaChange { entity, key, limit } in changes {
            match limit {
                Some(limit) => drop(self.0.insert((entity, key), limit)),
                None => drop(self.0.remove(&(entity, key))),
            }
        }
        Ok(Answer::QuotasAltered(count))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&QuotaEntity, QuotaKey, u64)> {
        self.0.iter().map(|((entity, key), limit)| (entity, *key, *limit))
    }

    /// Finds the most specific quota, in Kafka's order: user before client id, and a name before the default.
    pub fn find(&self, user: &str, client_id: &str, key: QuotaKey) -> Option<Quota> {
        if self.is_empty() {
            return None;
        }
        let from_specific = |name: &str| [Some(Some(name.to_owned())), Some(None), None];
        for user_part in from_specific(user) {
            for client_part in from_specific(client_id) {
                let entity = QuotaEntity { user: user_part.clone(), client_id: client_part };
                let shared_by =
                    (entity.user.is_some().then(|| user.into()), entity.client_id.is_some().then(|| client_id.into()));
                if let Some(limit) = self.0.get(&(entity, key)).copied() {
                    return Some(Quota { limit, shared_by });
                }
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::Codec;

    fn change(user: Option<Option<&str>>, client_id: Option<Option<&str>>, limit: Option<u64>) -> QuotaChange {
        let part = |part: Option<Option<&str>>| part.map(|name| name.map(str::to_owned));
        let entity = QuotaEntity { user: part(user), client_id: part(client_id) };
        QuotaChange { entity, key: QuotaKey::ProducerByteRate, limit }
    }

    #[test]
    fn the_most_specific_quota_counts_and_is_shared_by_whom_it_is_about() {
        let mut quotas = Quotas::default();
        let find = |quotas: &Quotas, user, client_id| {
            quotas.find(user, client_id, QuotaKey::ProducerByteRate).map(|quota| (quota.limit, quota.shared_by))
        };
        assert_eq!(find(&quotas, "alice", "etl"), None);
        let alice = Some(Some("alice"));
        let etl = Some(Some("etl"));
        // From the least to the most specific.
        for (limit, (user, client_id)) in (1..).zip([
            (None, Some(None)),
            (None, etl),
            (Some(None), None),
            (Some(None), Some(None)),
            (Some(None), etl),
            (alice, None),
            (alice, Some(None)),
            (alice, etl),
        ]) {
            assert_eq!(quotas.alter(vec![change(user, client_id, Some(limit))]), Ok(Answer::QuotasAltered(1)));
            let shared_by = (user.is_some().then(|| "alice".into()), client_id.is_some().then(|| "etl".into()));
            assert_eq!(find(&quotas, "alice", "etl"), Some((limit, shared_by)));
        }
        assert_eq!(find(&quotas, "bob", "web"), Some((4, (Some("bob".into()), Some("web".into())))));
        assert_eq!(quotas.find("alice", "etl", QuotaKey::ConsumerByteRate), None);
        assert_eq!(Quotas::from_bytes(&quotas.to_bytes()).as_ref(), Ok(&quotas));
        quotas.alter(vec![change(alice, etl, None), change(alice, Some(None), None)]).unwrap();
        assert_eq!(find(&quotas, "alice", "etl"), Some((6, (Some("alice".into()), None))));
    }

    #[test]
    fn one_wrong_change_leaves_all_as_it_was() {
        let mut quotas = Quotas::default();
        let good = change(Some(None), None, Some(5));
        let nobody = change(None, None, Some(5));
        let nothing = change(Some(None), None, Some(0));
        for (wrong, refusal) in [(nobody, Refusal::InvalidQuota), (nothing, Refusal::InvalidQuota)] {
            assert_eq!(quotas.alter(vec![good.clone(), wrong]), Err(refusal));
        }
        assert_eq!(quotas.alter(vec![good; QUOTAS_MAX + 1]), Err(Refusal::TooManyQuotas));
        assert_eq!(quotas.iter().count(), 0);
    }
}
