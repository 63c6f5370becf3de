//! Describes a node's Kafka listeners, and the addresses that each advertises to clients.

use std::fmt;

/// A listener's security protocol, as in Kafka's `listener.security.protocol.map`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::Display, strum::IntoStaticStr)]
#[strum(serialize_all = "SCREAMING_SNAKE_CASE")]
pub enum SecurityProtocol {
    /// Neither encrypted nor authenticated.
    Plaintext,
    /// TLS.
    Ssl,
    /// SASL without encryption.
    SaslPlaintext,
    /// SASL over TLS.
    SaslSsl,
}

impl SecurityProtocol {
    /// Kafka's name for it.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// The protocol of this name.
    pub fn named(name: &str) -> Option<Self> {
        let all = [Self::Plaintext, Self::Ssl, Self::SaslPlaintext, Self::SaslSsl];
        all.into_iter().find(|protocol| protocol.name() == name)
    }

    /// Whether the connection is encrypted.
    pub const fn uses_tls(self) -> bool {
        matches!(self, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl)
    }

    /// Whether a client logs in first.
    pub const fn uses_sasl(self) -> bool {
        matches!(self, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl)
    }
}

/// A host and port, as advertised to clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// A host name or IP address.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl From<std::net::SocketAddr> for Address {
    fn from(address: std::net::SocketAddr) -> Self {
        Address { host: address.ip().to_string(), port: address.port() }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

/// One of a node's listeners. Its clients are given the address of the same-named listener on every node of the
/// organisation. On another listener they could not log in, or would send records unencrypted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The listener's name, which is the same at all nodes of the organisation.
    pub name: String,
    /// Whether the listener uses TLS, SASL, both or neither.
    pub protocol: SecurityProtocol,
    /// Where clients reach it at this node.
    pub address: Address,
}

impl Listener {
    /// A listener that is named after its protocol, as Kafka's are by default.
    pub fn new(protocol: SecurityProtocol, address: Address) -> Self {
        Listener { name: protocol.name().into(), protocol, address }
    }
}
