//! Chooses the ports of all nodes of a `waybill dev` network once, and saves them in its data directory.
//!
//! A restart reuses them, so that clients find their brokers again. With `--only`, the processes of one network use
//! them to find each other.

use super::{DevError, file_error};
use serde::{Deserialize, Serialize};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::{fs, io};
use tokio::net::TcpSocket;
use waybill_node::listener::SecurityProtocol;
use waybill_transport::TcpListener;

/// The distance between consecutive organisations' Kafka ports.
const PORT_STEP: u16 = 100;
/// The HTTP port's distance above the plain Kafka port. The following constants give the distances of the other ports
/// for clients.
const HTTP_ABOVE: u16 = 1;
const SSL_ABOVE: u16 = 2;
const SASL_PLAINTEXT_ABOVE: u16 = 3;
const SASL_SSL_ABOVE: u16 = 4;
const WEB_ABOVE: u16 = 5;
const S3_ABOVE: u16 = 6;
const SCHEMAS_ABOVE: u16 = 7;

/// One node's ports. 0 where none is chosen yet.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct NodePorts {
    kafka: u16,
    http: u16,
    /// For the other nodes: PBFT and Raft.
    pub(super) peers: u16,
    /// For the other connectors.
    pub(super) connector: u16,
    #[serde(default)]
    ssl: u16,
    #[serde(default)]
    sasl_plaintext: u16,
    #[serde(default)]
    sasl_ssl: u16,
    #[serde(default)]
    web: u16,
    #[serde(default)]
    s3: u16,
    #[serde(default)]
    schemas: u16,
}

/// One node's open sockets.
pub(super) struct Sockets {
    pub(super) kafka: TcpListener,
    pub(super) http: TcpListener,
    pub(super) peers: TcpListener,
    pub(super) connector: TcpListener,
    /// The Kafka sockets for SSL, SASL_PLAINTEXT and SASL_SSL, which exist only with `--secure`.
    pub(super) secured: Vec<(SecurityProtocol, TcpListener)>,
    /// The web page over HTTPS; with `--secure` only.
    pub(super) web: Option<TcpListener>,
    /// The S3 endpoint's socket, or `None` if its port is taken.
    pub(super) s3: Option<TcpListener>,
    /// The socket of the schema registry's API, or `None` if its port is taken.
    pub(super) schemas: Option<TcpListener>,
}

/// The content of `ports.json`.
pub(super) struct Ports {
    /// The first organisation's Kafka port, or 0 if the system chooses.
    first: u16,
    nodes: Vec<NodePorts>,
    /// The sockets of nodes that this process does not run. They stay open until all ports are chosen, since the system
    /// may hand out a closed port again.
    reserved: Vec<Sockets>,
}

impl Ports {
    const FILE: &str = "ports.json";

    /// Loads the ports that were chosen earlier for this data directory, if any.
    pub(super) fn load(data_dir: &Path, first: u16) -> Self {
        let saved = fs::read_to_string(data_dir.join(Self::FILE)).ok();
        let nodes = saved.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default();
        Ports { first, nodes, reserved: Vec::new() }
    }

    /// Saves the chosen ports, and closes the reserved ones.
    pub(super) fn save(self, data_dir: &Path) -> Result<(), DevError> {
        drop(self.reserved);
        let path = data_dir.join(Self::FILE);
        let text = serde_json::to_string(&self.nodes).map_err(|error| file_error(&path, io::Error::other(error)))?;
        // Replace the file atomically, since another process may be reading it.
        let draft = path.with_extension("draft");
        fs::write(&draft, text).and_then(|()| fs::rename(&draft, &path)).map_err(|source| file_error(&path, source))
    }

    /// The ports of the node with this index, if chosen.
    pub(super) fn of(&self, index: usize) -> NodePorts {
        self.nodes.get(index).copied().unwrap_or_default()
    }

    /// Binds a node's sockets. If a port that the system chose earlier is now taken, another is chosen, but only if
    /// `may_move`, since other processes of this network would not learn of it.
    pub(super) async fn bind(&mut self, index: usize, may_move: bool, secure: bool) -> Result<Sockets, DevError> {
        let mut known = self.of(index);
        let again = |port| async move {
            match bind(port).await {
                Err(_) if may_move => bind(0).await,
                bound => bound,
            }
        };
        let first = self.first;
        // Client-facing ports follow `--port`, if it is given.
        let known_to_clients = |chosen: u16, above: u16| async move {
            match first {
                0 => again(chosen).await,
                first => bind(first.saturating_add(PORT_STEP * index as u16).saturating_add(above)).await,
            }
        };
        let mut sockets = Sockets {
            kafka: known_to_clients(known.kafka, 0).await?,
            http: known_to_clients(known.http, HTTP_ABOVE).await?,
            peers: again(known.peers).await?,
            connector: again(known.connector).await?,
            secured: Vec::new(),
            web: None,
            s3: known_to_clients(known.s3, S3_ABOVE).await.ok(),
            schemas: known_to_clients(known.schemas, SCHEMAS_ABOVE).await.ok(),
        };
        let port = |listener: &TcpListener| listener.local_addr().map(|address| address.port()).unwrap_or_default();
        if secure {
            for (protocol, chosen, above) in [
                (SecurityProtocol::Ssl, &mut known.ssl, SSL_ABOVE),
                (SecurityProtocol::SaslPlaintext, &mut known.sasl_plaintext, SASL_PLAINTEXT_ABOVE),
                (SecurityProtocol::SaslSsl, &mut known.sasl_ssl, SASL_SSL_ABOVE),
            ] {
                let socket = known_to_clients(*chosen, above).await?;
                *chosen = port(&socket);
                sockets.secured.push((protocol, socket));
            }
            // A taken port does not stop the network: the banner says where the page is.
            let web = match known_to_clients(known.web, WEB_ABOVE).await {
                Ok(web) => web,
                Err(_) => bind(0).await?,
            };
            known.web = port(&web);
            sockets.web = Some(web);
        }
        self.nodes.resize(self.nodes.len().max(index + 1), NodePorts::default());
        self.nodes[index] = NodePorts {
            kafka: port(&sockets.kafka),
            http: port(&sockets.http),
            peers: port(&sockets.peers),
            connector: port(&sockets.connector),
            s3: sockets.s3.as_ref().map_or(known.s3, port),
            schemas: sockets.schemas.as_ref().map_or(known.schemas, port),
            ..known
        };
        Ok(sockets)
    }

    /// Chooses a node's ports, if that is not done yet. For a node that is off or belongs to another process.
    pub(super) async fn reserve(&mut self, index: usize) -> Result<(), DevError> {
        if self.of(index).peers == 0 {
            let sockets = self.bind(index, true, false).await?;
            self.reserved.push(sockets);
        }
        Ok(())
    }
}

/// Returns the socket together with one on the same port of `::1`, to which many clients resolve `localhost`. Without
/// IPv6, returns only the given socket.
pub(super) fn with_ipv6(socket: TcpListener) -> Vec<TcpListener> {
    const BACKLOG: u32 = 1024;
    let twin = socket.local_addr().and_then(|address| {
        let twin = TcpSocket::new_v6()?;
        twin.set_reuseaddr(true)?;
        let listening = twin.bind((Ipv6Addr::LOCALHOST, address.port()).into()).and_then(|()| twin.listen(BACKLOG));
        if listening.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse) {
            tracing::warn!(
                "another program listens on [::1]:{}: connect to {address}, not to localhost",
                address.port()
            );
        }
        listening.map(TcpListener::from)
    });
    std::iter::once(socket).chain(twin).collect()
}

async fn bind(port: u16) -> Result<TcpListener, DevError> {
    TcpListener::bind(&Ipv4Addr::LOCALHOST.to_string(), port).await.map_err(|source| DevError::Port { port, source })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[tokio::test]
    async fn no_two_nodes_get_the_same_port() {
        let dir = tempfile::tempdir().unwrap();
        let mut ports = Ports::load(dir.path(), 0);
        for index in 0..100 {
            ports.reserve(index).await.unwrap();
        }
        let chosen = ports.nodes.iter().flat_map(|node| [node.kafka, node.http, node.peers, node.connector]);
        assert_eq!(chosen.collect::<BTreeSet<_>>().len(), 400);
    }

    #[tokio::test]
    async fn another_process_finds_the_ports_that_the_first_has_chosen_for_it() {
        let dir = tempfile::tempdir().unwrap();
        let mut first = Ports::load(dir.path(), 0);
        first.reserve(1).await.unwrap();
        let chosen = first.of(1);
        first.save(dir.path()).unwrap();
        let mut second = Ports::load(dir.path(), 0);
        second.reserve(1).await.unwrap();
        assert_ne!(chosen.peers, 0);
        assert_eq!((second.of(1).peers, second.of(1).connector), (chosen.peers, chosen.connector));
    }
}
