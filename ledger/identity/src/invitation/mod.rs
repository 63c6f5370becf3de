//! An invitation lets an organisation, or a further node of the inviter, join with a single code.
//!
//! ```text
//! guest                                                     the inviter's node
//!   Hello     the invitation's key signs this TLS session  ->
//!           <-  Welcome   the node's key signs it too; the network, or what has become of the application
//!   Application   the guest's keys and address             ->
//!           <-  Answer    waiting, admitted or refused
//! ```
//! The [`Code`] pins the network and the key of the inviter's node. Both sides sign a value that only the two ends of
//! one TLS session share (RFC 8446, section 7.5), so a man in the middle gets no further than the `Hello`, which
//! reveals nothing. The inviter's node never learns the code's secret.
//!
//! The guest repeats this exchange until it is admitted, so an interruption at any point does no harm.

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

/// The part of an invitation that the inviter's node keeps. It does not include the code's secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invitation {
    /// The public key that is derived from the code's secret. It verifies that a guest has the code.
    pub key: PublicKey,
    /// The organisation that is invited. If this is the inviter itself, the invitation is for a further node.
    pub org: OrgId,
    /// The role that a new organisation gets.
    pub role: Role,
    /// When the code expires, in milliseconds since 1970.
    pub expires_ms: u64,
}
codec_struct!(Invitation { key, org, role, expires_ms });

impl Invitation {
    /// Returns the digest that the node's key signs to issue the invitation. Inviting therefore requires the node's
    /// keys, and not just an account on its machine.
    pub fn signed(&self) -> Digest {
        Hasher::digest(b"waybill-invitation-v1", &self.to_bytes())
    }

    /// Returns the words that inviter and guest compare to check that the code was not replaced in transit.
    pub fn words(&self, pin: &Pin) -> Words {
        Words::of(b"invitation", &(pin.0, self.clone()).to_bytes())
    }
}
