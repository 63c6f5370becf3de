//! Tracks the invitation codes that this node has issued. The node keeps only their public keys.

use super::file::{ListFile, SaveError};
use super::replacements::Replacements;
use parking_lot::Mutex;
use std::path::Path;
use waybill_identity::invitation::{Invitation, Pin, VALID_MS_MAX};
use waybill_identity::proposal::LIFETIME_MS;
use waybill_types::{Digest, NodeId, OrgId, PublicKey, codec_enum, codec_struct};

/// The most codes that a node remembers, including used and withdrawn ones. After a code expires, it is remembered for
/// the lifetime of a proposal.
const ISSUED_MAX: usize = 4096;
/// The tolerance on a code's expiry, because the command reads its clock at another moment than the node.
const CLOCK_SLACK_MS: u64 = 60 * 60 * 1000;

/// A code, and what has become of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Issued {
    /// The invitation that the code stands for.
    pub invitation: Invitation,
    /// The invitation's [words](Invitation::words), as text.
    pub words: String,
    /// Who has used it.
    pub usage: Usage,
    /// Whether it was issued with the node's key. Only then does a root in `root.dir` sign for its guest unasked.
    pub is_signed: bool,
}
codec_struct!(Issued { invitation, words, usage, is_signed });

/// Whether a code is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// The code has not been used yet. It may have expired.
    Unused,
    /// The operator has taken it back.
    Withdrawn,
    /// A guest has used the code, which from now on works only for this node of the guest.
    Used {
        /// The guest's node.
        node: NodeId,
        /// That node's key.
        key: PublicKey,
        /// When it first applied, in milliseconds since 1970.
        at_ms: u64,
        /// The digest that roots sign for its last application.
        change: Digest,
    },
}
codec_enum!(Usage { 1 => Unused, 2 => Withdrawn, 3 => Used { node, key, at_ms, change } });

/// Why a code was not issued, withdrawn or marked as used.
#[derive(Debug, thiserror::Error)]
pub enum CodeError {
    /// The operator's time has passed, or is too far ahead.
    #[error("an invitation must expire within a week from now, by the node's clock")]
    InvalidExpiry,
    /// The command was repeated.
    #[error("this code has been issued before")]
    AlreadyIssued,
    /// This node has reached its limit.
    #[error("this node has issued {ISSUED_MAX} codes in five weeks: ask another one")]
    TooMany,
    /// Another guest, or the operator, was first.
    #[error("the code was used or withdrawn just now")]
    Overtaken,
    /// Our disk has failed.
    #[error(transparent)]
    NotSaved(#[from] SaveError),
}

/// The codes that this node has issued. Every change is on the disk before it takes effect.
pub struct Invitations {
    /// Which of the codes are for a node that replaces another.
    pub replacements: Replacements,
    file: ListFile,
    issued: Mutex<Vec<Issued>>,
}

impl Invitations {
    /// Loads the issued codes from a data directory.
    pub fn open(dir: &Path) -> Self {
        let file = ListFile(dir.join("invitations"));
        Invitations { replacements: Replacements::open(dir), issued: Mutex::new(file.load()), file }
    }

    /// Returns all issued codes, oldest first.
    pub fn all(&self) -> Vec<Issued> {
        self.issued.lock().clone()
    }

    /// Returns the code with this public key.
    pub fn find(&self, key: &PublicKey) -> Option<Issued> {
        self.issued.lock().iter().find(|issued| issued.invitation.key == *key).cloned()
    }

    /// Adds a code. With `replaces`, unused ones for the same organisation are withdrawn; returns whether there were
    /// any.
    pub fn issue(
        &self,
        invitation: Invitation,
        is_signed: bool,
        pin: &Pin,
        replaces: bool,
        now_ms: u64,
    ) -> Result<bool, CodeError> {
        if !(now_ms + 1..=now_ms + VALID_MS_MAX + CLOCK_SLACK_MS).contains(&invitation.expires_ms) {
            return Err(CodeError::InvalidExpiry);
        }
        let words = invitation.words(pin).to_string();
        self.change(|all| {
            all.retain(|issued| now_ms < issued.invitation.expires_ms + LIFETIME_MS);
            if all.iter().any(|issued| issued.invitation.key == invitation.key) {
                return Err(CodeError::AlreadyIssued);
            }
            if all.len() >= ISSUED_MAX {
                return Err(CodeError::TooMany);
            }
            let earlier =
                all.iter_mut().filter(|it| replaces && it.invitation.org == invitation.org && it.is_open(now_ms));
            let replaced = earlier.map(|issued| issued.usage = Usage::Withdrawn).count();
            all.push(Issued { invitation, words, usage: Usage::Unused, is_signed });
            Ok(replaced > 0)
        })
    }

    /// Withdraws the codes for an organisation that `is_unfinished` selects, and returns them as they were.
    pub fn withdraw(&self, org: &OrgId, is_unfinished: impl Fn(&Issued) -> bool) -> Result<Vec<Issued>, CodeError> {
        self.change(|all| {
            let chosen = all.iter_mut().filter(|issued| issued.invitation.org == *org && is_unfinished(issued));
            let withdraw = |it: &mut Issued| std::mem::replace(it, Issued { usage: Usage::Withdrawn, ..it.clone() });
            Ok(chosen.map(withdraw).collect())
        })
    }

    /// Marks a code as used, unless it has changed since it was read as `before`.
    pub fn take(&self, before: &Issued, usage: Usage) -> Result<(), CodeError> {
        self.change(|all| {
            let issued = all.iter_mut().find(|issued| *issued == before);
            issued.map(|issued| issued.usage = usage).ok_or(CodeError::Overtaken)
        })
    }

    fn change<T>(&self, change: impl FnOnce(&mut Vec<Issued>) -> Result<T, CodeError>) -> Result<T, CodeError> {
        let mut issued = self.issued.lock();
        let mut next = issued.clone();
        let result = change(&mut next)?;
        self.file.save(next.clone())?;
        *issued = next;
        Ok(result)
    }
}

impl Issued {
    /// Whether anybody who has the code can use it.
    pub fn is_open(&self, now_ms: u64) -> bool {
        self.usage == Usage::Unused && now_ms < self.invitation.expires_ms
    }
}
