//! Sets up the Kafka listeners of a `waybill dev` node: the plain one and, with `--secure`, those with TLS and
//! authentication.

use super::certificates::Certificates;
use super::endpoints::Secured;
use super::network::DevOrg;
use super::ports::with_ipv6;
use super::{DevError, file_error};
use std::net::SocketAddr;
use std::sync::Arc;
use waybill_kafka::server::BoundListener;
use waybill_node::listener::{Address, Listener, SecurityProtocol};
use waybill_transport::TcpListener;
use waybill_web::WebListener;

/// The bound listeners of one node.
pub(super) struct KafkaListeners {
    pub(super) all: Vec<BoundListener>,
    /// One entry for each listener, whereas `all` has one for each socket. A listener has an IPv4 socket, and may also
    /// have an IPv6 socket.
    pub(super) listeners: Vec<Arc<Listener>>,
    /// The plain listener's address.
    pub(super) plain: SocketAddr,
    /// The addresses of the other listeners.
    pub(super) secured: Option<Secured>,
    pub(super) web: Option<WebListener>,
}

impl KafkaListeners {
    /// Builds the listeners from bound sockets. The TLS certificate is created on first use, and kept.
    pub(super) fn new(
        org: &DevOrg,
        plain: TcpListener,
        secured: Vec<(SecurityProtocol, TcpListener)>,
        web: Option<TcpListener>,
    ) -> Result<Self, DevError> {
        let bound = |socket: &TcpListener| socket.local_addr().map_err(|source| file_error(&org.dir, source));
        let plain_address = bound(&plain)?;
        let at = |wanted| secured.iter().find(|(protocol, _)| *protocol == wanted).map(|(_, socket)| bound(socket));
        let mut tls = None;
        let mut described = None;
        if let (Some(ssl), Some(sasl_plaintext), Some(sasl_ssl)) =
            (at(SecurityProtocol::Ssl), at(SecurityProtocol::SaslPlaintext), at(SecurityProtocol::SaslSsl))
        {
            let certificates = Certificates::open(&org.dir)?;
            tls = Some(certificates.files.load()?);
            let ca = std::path::absolute(&certificates.ca).map_err(|source| file_error(&certificates.ca, source))?;
            let web = web.as_ref().map(bound).transpose()?;
            described = Some(Secured { ssl: ssl?, sasl_plaintext: sasl_plaintext?, sasl_ssl: sasl_ssl?, web, ca });
        }
        let mut all = Vec::new();
        let mut listeners = Vec::new();
        for (protocol, socket) in std::iter::once((SecurityProtocol::Plaintext, plain)).chain(secured) {
            let listener = Arc::new(Listener::new(protocol, Address::from(bound(&socket)?)));
            for socket in with_ipv6(socket) {
                all.push(BoundListener::new(
                    socket,
                    listener.clone(),
                    tls.as_ref().map(|keystore| keystore.config.clone()),
                )?);
            }
            listeners.push(listener);
        }
        let web =
            web.zip(tls).map(|(socket, keystore)| WebListener { socket, keystore, hosts: Vec::new(), client: None });
        Ok(KafkaListeners { all, listeners, plain: plain_address, secured: described, web })
    }
}
