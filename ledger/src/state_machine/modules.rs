//! Stores the contract modules that organisations have installed.
//!
//! No module is ever removed, because receivers check old batches with the module that the batches were sent under.

use super::check_topic_name;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use waybill_sandbox::{MODULE_BYTES_MAX, hash};
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::conditions::InstallContract;
use waybill_types::digest::Hasher;
use waybill_types::{Digest, OrgId, Rejection};

/// How many bytes of modules one organisation can install. Every node keeps them in memory.
pub const MODULE_BYTES_PER_ORGANISATION_MAX: usize = 16 << 20;
/// Smaller modules count as this size, which bounds their number.
const COUNTED_BYTES_MIN: usize = 4096;

/// Installed modules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Modules {
    installed: BTreeMap<OrgId, BTreeSet<(String, Digest)>>,
    by_hash: BTreeMap<Digest, Arc<[u8]>>,
}

impl Modules {
    /// Returns the module with this hash, regardless of which organisation installed it.
    pub fn get(&self, hash: &Digest) -> Option<&Arc<[u8]>> {
        self.by_hash.get(hash)
    }

    /// Whether an organisation has installed this module under this name.
    pub fn has(&self, org: &OrgId, name: &str, module: Digest) -> bool {
        self.installed.get(org).is_some_and(|own| own.contains(&(name.to_owned(), module)))
    }

    /// The names and hashes of an organisation's modules.
    pub fn of(&self, org: &OrgId) -> impl Iterator<Item = &(String, Digest)> {
        self.installed.get(org).into_iter().flatten()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.installed.is_empty()
    }

    /// Checks that an organisation may install a module. Nothing is compiled here, so that no module can slow down the
    /// system ledger.
    pub(super) fn check(
        &self,
        org: &OrgId,
        InstallContract { name, module }: &InstallContract,
    ) -> Result<(), Rejection> {
        if check_topic_name(name).is_err() || module.len() > MODULE_BYTES_MAX {
            return Err(Rejection::Invalid);
        }
        if self.has(org, name, hash(module)) {
            return Err(Rejection::AlreadyRecorded);
        }
        let sizes = self.installed.get(org).into_iter().flatten().filter_map(|(_, hash)| Some(self.get(hash)?.len()));
        let bytes: usize = sizes.chain([module.len()]).map(|bytes| bytes.max(COUNTED_BYTES_MIN)).sum();
        if bytes > MODULE_BYTES_PER_ORGANISATION_MAX { Err(Rejection::TooLarge) } else { Ok(()) }
    }

    pub(super) fn install(&mut self, org: OrgId, InstallContract { name, module }: &InstallContract) {
        let hash = hash(module);
        self.installed.entry(org).or_default().insert((name.clone(), hash));
        self.by_hash.entry(hash).or_insert_with(|| module[..].into());
    }

    /// Adds all of `other`.
    pub(super) fn extend(&mut self, other: &Modules) {
        for (org, installed) in &other.installed {
            self.installed.entry(org.clone()).or_default().extend(installed.iter().cloned());
        }
        self.by_hash.extend(other.by_hash.iter().map(|(hash, module)| (*hash, module.clone())));
    }

    pub(super) fn root(&self) -> Option<Digest> {
        (!self.is_empty()).then(|| Hasher::digest(b"waybill-modules-v1", &self.installed.to_bytes()))
    }
}

/// The encoding lists the names, and then each module that they name, in the order of the hashes.
impl Codec for Modules {
    fn encode(&self, out: &mut Vec<u8>) {
        self.installed.encode(out);
        self.by_hash.values().for_each(|module| bytes::Bytes::from_owner(module.clone()).encode(out));
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let mut modules = Modules { installed: Codec::decode(input)?, by_hash: BTreeMap::new() };
        for named in modules.installed.values().flatten().map(|(_, hash)| *hash).collect::<BTreeSet<_>>() {
            let module = bytes::Bytes::decode(input)?;
            if hash(&module) != named {
                return Err(DecodeError::Invalid("a module does not match its hash"));
            }
            modules.by_hash.insert(named, module[..].into());
        }
        Ok(modules)
    }
}
