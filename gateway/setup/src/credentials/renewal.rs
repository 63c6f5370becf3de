//! Renews a node's certificate for links, if the organisation's root is available on this machine.

use std::fs;
use std::path::Path;
use std::time::Duration;

use waybill_identity::expiry_unix_s;
use waybill_ledger::roster::Roster;

use super::{CredentialsError, DAY, NODE_DAYS, NodeKeys, Root, file_error, from_now};

/// A certificate is renewed this many days before it expires, which is before the operator would be warned.
const RENEWAL_DAYS: u32 = 90;
/// How long a provisional certificate lasts. Any doubt about the clock is resolved sooner than that.
const PROVISIONAL_DAYS: u32 = 30;

/// The certificate of the key that the network lists for a node.
pub struct Current<'a> {
    roster: &'a Roster,
    dir: &'a Path,
    keys: NodeKeys,
    /// When the certificate expires, in seconds since 1970.
    pub expiry_s: u64,
}

/// Returns whether a certificate with this expiry should be replaced. That is so if it expires soon, or if it lasts too
/// long because the clock was ahead when it was issued.
pub fn is_due(expiry_s: u64) -> bool {
    !(from_now(RENEWAL_DAYS).end..from_now(NODE_DAYS + 2).end).contains(&Duration::from_secs(expiry_s))
}

impl<'a> Current<'a> {
    /// Finds the certificate in a key directory, or in one of its subdirectories.
    pub fn find(dir: &'a Path, roster: &'a Roster) -> Result<Self, CredentialsError> {
        let listed = roster.member(NodeKeys::owner(dir)?.1).map(|member| member.key);
        let below = fs::read_dir(dir).map_err(file_error(dir))?.flatten().map(|entry| entry.path());
        for place in [dir.to_owned()].into_iter().chain(below) {
            if let Some(keys) = NodeKeys::find(&place)?.filter(|keys| Some(keys.public_key()) == listed) {
                let path = place.join(NodeKeys::CERTIFICATE);
                let expiry_s = expiry_unix_s(&fs::read(&path).map_err(file_error(&path))?.into());
                return Ok(Current {
                    roster,
                    dir,
                    keys,
                    expiry_s: expiry_s.ok_or(CredentialsError::InvalidKey(path))?,
                });
            }
        }
        Err(CredentialsError::NoKeys(dir.to_owned()))
    }

    /// Returns whether the certificate has expired or will within an hour, after which links refuse it.
    pub fn has_expired(&self) -> bool {
        Duration::from_secs(self.expiry_s) < from_now(0).end + DAY / 24
    }

    /// Issues a new certificate that is valid for two years.
    pub fn renew(&self, root: &Root) -> Result<(), CredentialsError> {
        self.issue(root, NODE_DAYS)
    }

    /// Issues a certificate for a few weeks, while the clock is in doubt. Without a valid certificate, the node could
    /// reach no peer that might tell it whether its clock is right.
    pub fn renew_provisionally(&self, root: &Root) -> Result<(), CredentialsError> {
        self.issue(root, PROVISIONAL_DAYS)
    }

    fn issue(&self, root: &Root, days: u32) -> Result<(), CredentialsError> {
        let (org, node) = NodeKeys::owner(self.dir)?;
        if self.roster.part(&org).is_none_or(|part| part.org != root.part().org) {
            return Err(CredentialsError::Unsigned("the network knows another root for this organisation"));
        }
        // The validity starts in 1970, so that the certificate stays valid if the clock turns out to have been ahead.
        let validity = Duration::ZERO..from_now(days).end;
        self.keys.certify(&root.authority.certify_for(
            validity,
            &org,
            node,
            &self.keys.public_key(),
            self.keys.tls_key(),
        )?)
    }
}
