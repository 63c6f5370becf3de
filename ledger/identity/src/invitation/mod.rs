//! Invitations: how an organisation, or a further node of one, joins with a single code.
//!
//! ```text
//! guest                                                     the inviter's node
//!   Hello     the invitation's key signs this TLS session  ->
//!           <-  Welcome   the node's key signs it too; the network, or what has become of the application
//!   Application   the guest's keys and address             ->
//!           <-  Answer    waiting, admitted or refused
//! ```
//! The [`Code`] pins the network and the node's key. Both sides sign a value that only the two ends of one TLS session share
//! (RFC 8446, section 7.5), so whoever sits between them gets no further than the `Hello`, which tells nothing. The node never has
//! the code's secret.
//!
//! A guest repeats the talk until it is admitted, and may be interrupted anywhere.

mod code;
mod messages;
mod words;

pub use code::{Code, CodeError, Pin};
#[cfg(feature = "fuzzing")]
pub(crate) use messages::samples;
pub use messages::{ALPN, Answer, Application, Greeting, Hello, Session, Welcome};
pub use words::Words;

use waybill_types::digest::Hasher;
use waybill_types::network::Role;
use waybill_types::{Codec, Digest, OrgId, PublicKey, codec_struct};

/// The longest time for which a code can be used.
pub const VALID_MS_MAX: u64 = 7 * 24 * 60 * 60 * 1000;

/// What the inviter's node knows of a code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invitation {
    /// Verifies that a guest has the code.
    pub key: PublicKey,
    /// Who is invited. The inviter's own name invites a further node.
    pub org: OrgId,
    /// The role that a new organisation gets.
    pub role: Role,
    /// From when on the code cannot be used, in milliseconds since 1970.
    pub expires_ms: u64,
}
codec_struct!(Invitation { key, org, role, expires_ms });

impl Invitation {
    /// What the node's key signs to issue it. So it takes the node's keys to invite, and not just an account on its machine.
    pub fn signed(&self) -> Digest {
        Hasher::digest(b"waybill-invitation-v1", &self.to_bytes())
    }

    /// The words by which both sides see that the code was not replaced on its way.
    pub fn words(&self, pin: &Pin) -> Words {
        Words::of(b"invitation", &(pin.0, self.clone()).to_bytes())
    }
}
