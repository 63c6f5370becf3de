//! This module defines the messages that a guest and the inviter's node exchange.
//!
//! The first message of each side signs the TLS session, so it cannot be replayed on another connection.

use super::{Code, Invitation, Pin};
use crate::identity::Identity;
use bytes::Bytes;
use rustls::ConnectionCommon;
use waybill_types::digest::Hasher;
use waybill_types::{Digest, NetworkChange, NetworkId, NodeEntry, PublicKey, Signature, codec_enum, codec_struct};

/// The ALPN protocol name with which a guest asks for this exchange in its TLS handshake.
pub const ALPN: &[u8] = b"waybill-join/1";

/// A secret that only the two ends of one TLS connection share.
#[derive(Clone, Copy)]
pub struct Session([u8; 32]);

impl Session {
    /// Exports the secret from a connection. The handshake must be complete.
    pub fn of<Side>(connection: &ConnectionCommon<Side>) -> Result<Self, rustls::Error> {
        connection.export_keying_material([0; 32], b"EXPERIMENTAL waybill-join", None).map(Session)
    }

    /// Returns the token with which the guest answers on its own port, to prove to the inviter that the guest's address
    /// is right.
    pub fn token(&self) -> Digest {
        self.signed(b"waybill-join-token-v1")
    }

    fn signed(&self, tag: &[u8]) -> Digest {
        Hasher::digest(tag, &self.0)
    }
}

const BY_GUEST: &[u8] = b"waybill-join-guest-v1";
const BY_INVITER: &[u8] = b"waybill-join-inviter-v1";

/// The guest's first message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The invitation's key.
    pub invitation: PublicKey,
    signature: Signature,
    /// The signature of the guest's node, once it has keys. The public key is left out, because the inviter is not
    /// authenticated yet.
    by_node: Option<Signature>,
}
codec_struct!(Hello { invitation, signature, by_node });

impl Hello {
    /// Signs the session with the code's key and the node's key. `sign_as_node` returns `None` while the guest has no
    /// keys.
    pub fn new(code: &Code, session: &Session, sign_as_node: impl FnOnce(&[u8]) -> Option<Signature>) -> Self {
        let signed = session.signed(BY_GUEST).0;
        Hello { invitation: code.key(), signature: code.sign(&signed), by_node: sign_as_node(&signed) }
    }

    /// Whether the other end of this very session has the code.
    pub fn has_code(&self, session: &Session) -> bool {
        self.invitation.verifies(&session.signed(BY_GUEST).0, &self.signature)
    }

    /// Whether the other end of this session holds the private key that belongs to `node`.
    pub fn is_from(&self, node: &PublicKey, session: &Session) -> bool {
        self.by_node.is_some_and(|signature| node.verifies(&session.signed(BY_GUEST).0, &signature))
    }
}

/// The inviter's first message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Greeting {
    /// The `Hello` was signed for another TLS session.
    Intercepted,
    /// The node has not issued this code, or has forgotten it.
    Unknown,
    /// The node knows the code.
    Known(Box<Welcome>),
}
codec_enum!(Greeting { 1 => Intercepted, 2 => Unknown, 3 => Known(it) });

/// The message that authenticates the inviter's node and tells the guest the state of its application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Welcome {
    /// The network that the inviter belongs to.
    pub network: NetworkId,
    key: PublicKey,
    signature: Signature,
    /// The time on the inviter's clock, in milliseconds since 1970.
    pub now_ms: u64,
    /// The invitation that the code belongs to.
    pub invitation: Invitation,
    /// The state of the guest's application.
    pub answer: Answer,
}
codec_struct!(Welcome { network, key, signature, now_ms, invitation, answer });

impl Welcome {
    /// Signs the session with the node's key.
    pub fn new(
        identity: &Identity,
        network: NetworkId,
        session: &Session,
        now_ms: u64,
        invitation: Invitation,
        answer: Answer,
    ) -> Self {
        let key = identity.public_key();
        let signature = identity.sign_as(&key, &session.signed(BY_INVITER).0);
        Welcome { network, key, signature, now_ms, invitation, answer }
    }

    /// Whether the other end of this very session is the node that the code pins.
    pub fn is_pinned_by(&self, code: &Code, session: &Session) -> bool {
        Pin::new(self.network, &self.key) == code.pin
            && self.key.verifies(&session.signed(BY_INVITER).0, &self.signature)
    }
}

/// The state of a guest's application, as the inviter reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The guest may apply.
    Open {
        /// The network's genesis file, with all changes so far that the guest may know.
        agreement: String,
    },
    /// The guest has applied, but is not in the network yet.
    Waiting {
        /// The change that would admit the guest.
        change: Box<NetworkChange>,
        /// A description, for people, of what the change is waiting for.
        waits_for: String,
    },
    /// The guest is in the network.
    Admitted {
        /// The genesis file, with the guest in it.
        agreement: String,
        /// For a further node of the inviter's organisation: its certificate, DER.
        certificate: Option<Bytes>,
    },
    /// The inviter cannot reach the guest at its address, for the given reason. The code is not used up.
    Unreachable(String),
    /// The guest cannot apply now, for the given reason, and should ask again.
    Later(String),
    /// The guest cannot join, for the given reason.
    Refused(String),
    /// The guest's node number is already used by a member that is hidden from the guest. It may apply with another
    /// number.
    NumberTaken,
}
codec_enum!(Answer {
    1 => Open { agreement },
    2 => Waiting { change, waits_for },
    3 => Admitted { agreement, certificate },
    4 => Unreachable(it),
    5 => Later(it),
    6 => Refused(it),
    7 => NumberTaken,
});

/// The guest's second message. If `listens` is set, the guest answers on its address with the session's
/// [token](Session::token).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Application {
    /// A new organisation.
    Organisation {
        /// The change that adds the organisation, signed by its root.
        change: NetworkChange,
        /// Whether the inviter should check that the guest answers on its address.
        listens: bool,
    },
    /// A further node of the inviter's organisation.
    Node {
        /// The new node's number, signing key and address.
        node: NodeEntry,
        /// The node's public TLS key, for the root to certify.
        tls_key: Bytes,
        /// Whether the inviter should check that the guest answers on its address.
        listens: bool,
    },
}
codec_enum!(Application { 1 => Organisation { change, listens }, 2 => Node { node, tls_key, listens } });

#[cfg(feature = "fuzzing")]
pub(crate) fn samples(code: &Code, change: &NetworkChange) -> (Hello, Vec<Greeting>, Vec<Application>) {
    let key = code.key();
    let signature = code.sign(b"a sample");
    let role = waybill_types::network::Role::Member;
    let invitation = Invitation { key, org: change.part.org.id.clone(), role, expires_ms: 1 };
    let answers = [
        Answer::Open { agreement: "{}".into() },
        Answer::Waiting { change: Box::new(change.clone()), waits_for: "acme".into() },
        Answer::Admitted { agreement: "{}".into(), certificate: Some(Bytes::from_static(b"certificate")) },
        Answer::Unreachable("closed".into()),
        Answer::Later("busy".into()),
        Answer::Refused("used".into()),
    ];
    let network = NetworkId(Digest::ZERO);
    let now_ms = 1;
    let welcome = |answer| Welcome { network, key, signature, now_ms, invitation: invitation.clone(), answer };
    let known = answers.map(|answer| Greeting::Known(Box::new(welcome(answer))));
    let node = |node: &NodeEntry| Application::Node {
        node: node.clone(),
        tls_key: Bytes::copy_from_slice(&key.0),
        listens: false,
    };
    let organisation = Application::Organisation { change: change.clone(), listens: true };
    (
        Hello::new(code, &Session([1; 32]), |_| Some(signature)),
        known.into_iter().chain([Greeting::Intercepted, Greeting::Unknown]).collect(),
        change.part.nodes.iter().map(node).chain([organisation]).collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_ledger::fixture::{member, org, sign};
    use waybill_types::NodeId;
    use waybill_types::network::Role;

    const NETWORK: NetworkId = NetworkId(Digest([7; 32]));
    const OURS: Session = Session([1; 32]);
    const ANOTHER: Session = Session([2; 32]);

    fn code() -> Code {
        Code::generate(Pin::new(NETWORK, &member(1, "acme").key), "acme.example:9094".into()).unwrap()
    }

    #[test]
    fn a_hello_counts_only_in_its_own_session() {
        let hello = Hello::new(&code(), &OURS, |bytes| Some(sign(NodeId(2), bytes)));
        let ours = member(2, "globex").key;
        let other = member(3, "globex").key;
        assert!(hello.has_code(&OURS) && hello.is_from(&ours, &OURS));
        assert!(!hello.has_code(&ANOTHER) && !hello.is_from(&ours, &ANOTHER) && !hello.is_from(&other, &OURS));
        assert!(!Hello { invitation: code().key(), ..hello }.has_code(&OURS));
    }

    #[test]
    fn a_welcome_counts_only_from_the_pinned_node_and_network_in_its_own_session() {
        let code = code();
        let welcome = |network, node: u32| Welcome {
            network,
            key: member(node, "acme").key,
            signature: sign(NodeId(node), &OURS.signed(BY_INVITER).0),
            now_ms: 0,
            invitation: Invitation { key: code.key(), org: org("globex"), role: Role::Member, expires_ms: 1 },
            answer: Answer::Later(String::new()),
        };
        assert!(welcome(NETWORK, 1).is_pinned_by(&code, &OURS));
        assert!(!welcome(NETWORK, 1).is_pinned_by(&code, &ANOTHER));
        assert!(!welcome(NETWORK, 2).is_pinned_by(&code, &OURS));
        assert!(!welcome(NetworkId(Digest::ZERO), 1).is_pinned_by(&code, &OURS));
    }
}
