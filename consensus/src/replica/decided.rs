//! Remembers decided blocks that the ledger has not executed yet.
//!
//! A replica that votes ahead of its ledger signs checkpoints over blocks that are only in its journal, and perhaps in
//! no other node's. It therefore remembers, across restarts, which bodies were decided, so that the ledger can execute
//! them from the journal once it has caught up to them.

use super::records::Recovered;
use std::collections::BTreeMap;
use waybill_types::{Certificate, Digest, Height};

/// Digests of the decided bodies, and the certificates that cover them.
#[derive(Debug, Default)]
pub(super) struct Decided {
    bodies: BTreeMap<Height, Digest>,
    certificates: BTreeMap<Height, Certificate>,
}

impl Decided {
    /// The decided blocks that the journal holds beyond the ledger's last block. After a restart, the blocks in between
    /// may be missing.
    pub(super) fn beyond(executed: Height, recovered: &Recovered) -> Self {
        let certificates =
            recovered.certificates().map(|certificate| (certificate.checkpoint.height, certificate.clone()));
        Decided {
            bodies: recovered.executed_after(executed),
            certificates: certificates.filter(|(height, _)| *height > executed).collect(),
        }
    }

    pub(super) fn add(&mut self, height: Height, body: Digest) {
        self.bodies.insert(height, body);
    }

    pub(super) fn certify(&mut self, certificate: &Certificate) {
        self.certificates.insert(certificate.checkpoint.height, certificate.clone());
    }

    /// Forgets the bodies up to this height, which the ledger has executed.
    pub(super) fn forget_bodies(&mut self, height: Height) {
        self.bodies = self.bodies.split_off(&(height + 1));
    }

    /// Forgets the certificates up to this height, for which the ledger has a certificate.
    pub(super) fn forget_certificates(&mut self, height: Height) {
        self.certificates = self.certificates.split_off(&(height + 1));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bodies.is_empty()
    }

    pub(super) fn body(&self, height: Height) -> Option<Digest> {
        self.bodies.get(&height).copied()
    }

    /// Whether all bodies from `executed + 1` to `last` are known.
    pub(super) fn reaches(&self, executed: Height, last: Height) -> bool {
        self.bodies.range(executed + 1..=last).count() as u64 == last - executed
    }

    /// The next certificate after `executed`, if all bodies up to it are known.
    pub(super) fn next_certified(&self, executed: Height) -> Option<&Certificate> {
        let (height, certificate) = self.certificates.range(executed + 1..).next()?;
        self.reaches(executed, *height).then_some(certificate)
    }
}
