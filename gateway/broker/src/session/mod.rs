//! This module holds the context of a client's connection and of each of its requests, and the reasons why connections
//! end.

mod error;
mod idle;
mod placeholders;
mod software;

pub use error::ConnectionError;
pub use idle::{IdlePartitions, Watched};
pub use placeholders::Placeholders;
pub use software::Software;

use kafka_protocol::protocol::{Encodable, StrBytes};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use waybill_auth::Principal;
use waybill_node::listener::{Listener, SecurityProtocol};
use waybill_protocol::fetch::FetchSession;
use waybill_protocol::text::plain;
use waybill_protocol::wire::frame::RequestHeader;
use waybill_protocol::wire::response::{EncodeError, Response};
use waybill_protocol::wire::versions::Api;

/// How many characters of a client id are kept beyond its request.
const CLIENT_ID_CHARACTERS_MAX: usize = 200;

/// The client of a connection.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The client's address.
    pub address: SocketAddr,
    /// The listener it came through.
    pub listener: Arc<Listener>,
    /// The authenticated user.
    pub principal: Principal,
    /// The connection's fetch session.
    pub fetch_session: FetchSession,
    /// The awaited topics that the connection has fetched from.
    pub placeholders: Placeholders,
    /// The partitions in which its last fetches have found nothing.
    pub idle: IdlePartitions,
    /// Ends with the connection.
    pub lifetime: Lifetime,
    /// Which client library it uses.
    pub software: Software,
}

impl Caller {
    /// The key for per-client limits before authentication: the IP address. An IPv6 client controls a whole /64, so
    /// that counts as one host.
    pub fn host(&self) -> IpAddr {
        waybill_transport::host_of(self.address.ip())
    }
}

/// A request's header and connection details.
#[derive(Clone, Debug)]
pub struct Context {
    /// The API version of request and response.
    pub version: i16,
    /// Ties the response to the request.
    pub correlation_id: i32,
    /// The client's self-chosen id.
    pub client_id: StrBytes,
    /// The client's address.
    pub address: SocketAddr,
    /// The listener that it connected to, which determines the addresses that are advertised to it.
    pub listener: Arc<Listener>,
    /// The authenticated user.
    pub principal: Principal,
    /// How long the client is throttled after this request.
    pub throttle_time: Duration,
    /// The connection's fetch session.
    pub fetch_session: FetchSession,
    /// The awaited topics that the connection has fetched from.
    pub placeholders: Placeholders,
    /// The partitions in which its last fetches have found nothing.
    pub idle: IdlePartitions,
    /// Ends with the connection.
    pub lifetime: Lifetime,
    /// The client library of its connection.
    pub software: Software,
}

impl Context {
    /// From the request's header and what is known of its connection.
    pub fn new(header: &RequestHeader, caller: &Caller) -> Self {
        Context {
            version: header.api_version,
            correlation_id: header.correlation_id,
            client_id: header.client_id.clone().unwrap_or_default(),
            address: caller.address,
            listener: caller.listener.clone(),
            principal: caller.principal.clone(),
            throttle_time: Duration::ZERO,
            fetch_session: caller.fetch_session.clone(),
            placeholders: caller.placeholders.clone(),
            idle: caller.idle.clone(),
            lifetime: caller.lifetime.clone(),
            software: caller.software.clone(),
        }
    }

    /// For a request that has not come in Kafka's protocol. The gate and the quotas read only what is given here.
    pub fn outside(principal: Principal, address: SocketAddr, client_id: &'static str) -> Self {
        Context {
            version: 0,
            correlation_id: 0,
            client_id: client_id.into(),
            address,
            listener: Arc::new(Listener::new(SecurityProtocol::SaslSsl, address.into())),
            principal,
            throttle_time: Duration::ZERO,
            fetch_session: Default::default(),
            placeholders: Default::default(),
            idle: Default::default(),
            lifetime: Default::default(),
            software: Default::default(),
        }
    }

    /// Whether the node's own machine asks. A user who has logged in asks as that user, perhaps through a proxy on this
    /// machine.
    pub fn is_own_machine(&self) -> bool {
        self.principal == Principal::Anonymous && self.address.ip().to_canonical().is_loopback()
    }

    /// The client id in a form that is safe to keep and to print. A client can send 32 kB of any characters.
    pub fn short_client_id(&self) -> String {
        plain(&format!("{:.CLIENT_ID_CHARACTERS_MAX$}", self.client_id.as_str()))
    }

    /// Encodes the response.
    pub fn answer<T: Encodable>(&self, api: Api, body: &T) -> Result<Response, EncodeError> {
        Response::encode(api, self.version, self.correlation_id, body)
    }

    /// Encodes a response that has [one array](Response::encode_each).
    pub fn answer_each<T: Encodable>(
        &self,
        api: Api,
        results: impl ExactSizeIterator<Item = T>,
    ) -> Result<Response, EncodeError> {
        Response::encode_each(api, self.version, self.correlation_id, results)
    }

    /// The client's address as Kafka shows it for a group's member, with all eight groups of an IPv6 address.
    pub fn client_host(&self) -> String {
        match self.address.ip().to_canonical() {
            IpAddr::V4(address) => format!("/{address}"),
            IpAddr::V6(address) => format!("/{}", address.segments().map(|group| format!("{group:x}")).join(":")),
        }
    }
}

/// A handle that shows whether a connection is still alive. The connection and its requests each hold a clone, and the
/// lifetime ends when all are dropped.
#[derive(Clone, Debug, Default)]
pub struct Lifetime(watch::Sender<()>);

impl Lifetime {
    /// Resolves when all clones are dropped.
    pub fn ended(&self) -> impl Future<Output = ()> + use<> {
        let mut alive = self.0.subscribe();
        async move { _ = alive.changed().await }
    }
}
