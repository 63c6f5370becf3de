//! Remembers which of this node's invitations are for a node that replaces another.
//!
//! The list has a file of its own, so that release 0.4 can still read the invitations.

use super::file::{ListFile, SaveError};
use parking_lot::Mutex;
use std::path::Path;
use waybill_identity::invitation::Invitation;
use waybill_types::digest::Hasher;
use waybill_types::{Codec, Digest, NodeId, PublicKey, codec_struct};

/// What `waybill invite --replace` adds to an invitation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replacement {
    /// The node that the guest replaces.
    pub old: NodeId,
    /// Whether that node is dismissed, if it is down, even though batches or partitions depend on it.
    pub is_forced: bool,
}
codec_struct!(Replacement { old, is_forced });

impl Replacement {
    /// Returns the digest that the node's key signs in place of [`Invitation::signed`]. It covers the replacement,
    /// because a root in `root.dir` signs the dismissal unasked.
    pub fn signed(&self, invitation: &Invitation) -> Digest {
        Hasher::digest(b"waybill-replacement-v1", &(invitation.clone(), *self).to_bytes())
    }
}

/// The unfinished replacements, each with the key of its invitation. There is at most one for each node, and every
/// change is on the disk before it takes effect.
pub struct Replacements {
    file: ListFile,
    all: Mutex<Vec<(PublicKey, Replacement)>>,
}

impl Replacements {
    pub(super) fn open(dir: &Path) -> Self {
        let file = ListFile(dir.join("replacements"));
        Replacements { all: Mutex::new(file.load()), file }
    }

    /// Returns all replacements, each with the key of its invitation.
    pub fn all(&self) -> Vec<(PublicKey, Replacement)> {
        self.all.lock().clone()
    }

    /// Returns the replacement that the invitation with this key is for.
    pub fn find(&self, code: &PublicKey) -> Option<Replacement> {
        self.all().into_iter().find(|(key, _)| key == code).map(|(_, replacement)| replacement)
    }

    /// Notes what an invitation is for, in place of an earlier replacement of the same node.
    pub fn add(&self, code: PublicKey, replacement: Replacement) -> Result<(), SaveError> {
        self.set(replacement.old, Some((code, replacement)))
    }

    /// Forgets the replacement of a node, because it is finished or withdrawn.
    pub fn end(&self, old: NodeId) -> Result<(), SaveError> {
        self.set(old, None)
    }

    fn set(&self, old: NodeId, entry: Option<(PublicKey, Replacement)>) -> Result<(), SaveError> {
        let mut all = self.all.lock();
        let next: Vec<_> = all.iter().copied().filter(|(_, other)| other.old != old).chain(entry).collect();
        self.file.save(next.clone())?;
        *all = next;
        Ok(())
    }
}
