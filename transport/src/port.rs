//! This module lets several services share one listener.
//!
//! The ALPN names (RFC 7301) in a connection's ClientHello decide which service gets it.

use crate::arrival::Arrival;
use crate::dial::Route;
use crate::socket::{TcpListener, TcpStream};
use parking_lot::Mutex;
use rustls::ServerConfig;
use std::collections::{HashMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_rustls::server::TlsStream;
use waybill_tasks::Tasks;

/// The maximum number of unauthenticated connections.
const PLACES: usize = 256;
/// The pause after a failed accept. File descriptors have run out, most likely.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Where a node listens for other nodes, and how it dials them. Clones are the same port.
#[derive(Clone, Debug)]
pub struct Port(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// The listener, until `start` takes it.
    listener: Mutex<Option<TcpListener>>,
    listens: bool,
    route: Route,
    services: Mutex<HashMap<AlpnMatch, mpsc::Sender<Arrival>>>,
}

/// Which connections a service takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AlpnMatch {
    /// The service takes connections that offer this ALPN name.
    For(&'static [u8]),
    /// The service takes connections that offer no ALPN name.
    Nothing,
    /// The service takes connections that no other service takes, and those that fail before their ClientHello.
    Otherwise,
}

/// The connections for one service. Once this is dropped, they are closed.
#[derive(Debug)]
pub struct Arrivals(mpsc::Receiver<Arrival>);

impl Arrivals {
    /// Waits for a connection. Cancelling this loses none.
    pub async fn next(&mut self) -> Arrival {
        match self.0.recv().await {
            Some(arrival) => arrival,
            None => std::future::pending().await,
        }
    }
}

impl<Listener: Into<TcpListener>> From<Listener> for Port {
    fn from(listener: Listener) -> Self {
        Port::new(Some(listener.into()), Route::Direct)
    }
}

impl Port {
    /// Creates a port. A node that only dials has no listener: its services may still register, but get no connections.
    pub fn new(listener: Option<TcpListener>, route: Route) -> Self {
        let listens = listener.is_some();
        let services = Mutex::default();
        Port(Arc::new(Shared { listener: Mutex::new(listener), listens, route, services }))
    }

    /// Returns how this node dials another. A node of the same organisation is always dialled directly.
    pub fn route(&self, is_sibling: bool) -> Route {
        if is_sibling { Route::Direct } else { self.0.route }
    }

    /// Whether there is a listener.
    pub fn listens(&self) -> bool {
        self.0.listens
    }

    /// Accepts connections until `tasks` stop, which closes the listener. Only the first call counts.
    pub fn start(&self, tasks: &Tasks) {
        if let Some(listener) = self.0.listener.lock().take() {
            tasks.essential("peer-port", self.clone().run(listener, tasks.clone()));
        }
    }

    /// Registers a service, in the place of an earlier one for the same connections.
    pub fn arrivals(&self, asks: &[AlpnMatch]) -> Arrivals {
        let (sender, receiver) = mpsc::channel(PLACES);
        self.0.services.lock().extend(asks.iter().map(|asks| (*asks, sender.clone())));
        Arrivals(receiver)
    }

    /// Registers a service for clients that have no certificate of the network. A connection counts as unauthenticated
    /// until `talk` ends, which is cancelled after `time_limit`.
    pub fn serve_strangers<Talk: Future<Output = io::Result<()>> + Send + 'static>(
        &self,
        name: &'static [u8],
        tasks: &Tasks,
        time_limit: Duration,
        mut tls: ServerConfig,
        talk: impl Fn(TlsStream<TcpStream>) -> Talk + Send + Sync + 'static,
    ) {
        tls.alpn_protocols = vec![name.to_vec()];
        let tls = Arc::new(tls);
        let talk = Arc::new(talk);
        let mut arrivals = self.arrivals(&[AlpnMatch::For(name)]);
        let jobs = tasks.clone();
        tasks.essential("strangers", async move {
            loop {
                let arrival = arrivals.next().await;
                let tls = tls.clone();
                let talk = talk.clone();
                jobs.job("stranger", async move {
                    let address = arrival.address;
                    let served = async {
                        let (stream, mut place) = arrival.accept_in_place(tls, |socket| socket).await?;
                        place.hold(Instant::now() + time_limit, talk(stream)).await
                    };
                    if let Err(error) = served.await {
                        tracing::debug!(%address, service = %name.escape_ascii(), %error, "an unauthenticated connection failed");
                    }
                });
            }
        });
    }

    async fn run(self, listener: TcpListener, tasks: Tasks) {
        let mut places = VecDeque::new();
        loop {
            let Ok((socket, address)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let this = self.clone();
            let evicted = take_place(&mut places);
            tasks.job("client-hello", async move { this.hand_over(Arrival::read(socket, address, evicted).await) });
        }
    }

    fn hand_over(&self, arrival: Arrival) {
        let services = self.0.services.lock();
        let named =
            |name: &[u8]| services.iter().find(|(asks, _)| matches!(asks, AlpnMatch::For(ours) if *ours == name));
        let service = match arrival.names() {
            Some(names) if names.is_empty() => services.get(&AlpnMatch::Nothing),
            names => names.into_iter().flatten().find_map(named).map(|(_, service)| service),
        };
        if let Some(service) = service.or_else(|| services.get(&AlpnMatch::Otherwise)) {
            // If the service has stopped or its queue is full, the connection is dropped and thus closed.
            let _ = service.try_send(arrival);
        }
    }
}

/// Evicts the oldest connection if all places are taken. A correct peer's handshake takes milliseconds, so it will not
/// be the oldest.
fn take_place(places: &mut VecDeque<oneshot::Sender<()>>) -> oneshot::Receiver<()> {
    places.retain(|place| !place.is_closed());
    if places.len() >= PLACES {
        places.pop_front();
    }
    let (place, evicted) = oneshot::channel();
    places.push_back(place);
    evicted
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::pki_types::PrivateKeyDer;
    use rustls::{ClientConfig, RootCertStore};
    use std::net::SocketAddr;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio_rustls::{TlsConnector, client};
    use waybill_identity::tls_provider;

    const PATIENCE: Duration = Duration::from_secs(60);

    struct World {
        port: Port,
        address: SocketAddr,
        tasks: Tasks,
        server: Arc<ServerConfig>,
        client: ClientConfig,
    }

    impl World {
        async fn start() -> Self {
            let listener = TcpListener::bind("127.0.0.1", 0).await.unwrap();
            let address = listener.local_addr().unwrap();
            let port = Port::from(listener);
            let tasks = Tasks::default();
            port.start(&tasks);
            let made = rcgen::generate_simple_self_signed(["node".to_owned()]).unwrap();
            let key = PrivateKeyDer::try_from(made.signing_key.serialize_der()).unwrap();
            let server = ServerConfig::builder_with_provider(tls_provider())
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_no_client_auth()
                .with_single_cert(vec![made.cert.der().clone()], key);
            let mut roots = RootCertStore::empty();
            roots.add(made.cert.der().clone()).unwrap();
            let client = ClientConfig::builder_with_provider(tls_provider())
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_root_certificates(roots)
                .with_no_client_auth();
            World { port, address, tasks, server: Arc::new(server.unwrap()), client }
        }

        /// A service for strangers that greets, and then waits for ever.
        fn serve(&self, name: &'static [u8], time_limit: Duration) {
            let talk = |mut stream: TlsStream<TcpStream>| async move {
                stream.write_all(b"!").await.unwrap();
                std::future::pending().await
            };
            self.port.serve_strangers(name, &self.tasks, time_limit, ServerConfig::clone(&self.server), talk);
        }

        async fn connect(&self, names: &[&str]) -> io::Result<client::TlsStream<TcpStream>> {
            let mut config = self.client.clone();
            config.alpn_protocols = names.iter().map(|name| name.as_bytes().to_vec()).collect();
            let socket = TcpStream::connect(&self.address.to_string()).await?;
            TlsConnector::from(Arc::new(config)).connect("node".try_into().unwrap(), socket).await
        }

        async fn expect(&self, names: &[&str], service: &mut Arrivals) {
            let accepting = async { service.next().await.accept(self.server.clone()).await };
            let both = tokio::time::timeout(PATIENCE, async { tokio::try_join!(self.connect(names), accepting) });
            both.await.unwrap_or_else(|_| panic!("{names:?} went elsewhere")).unwrap();
        }
    }

    #[tokio::test]
    async fn a_connection_goes_to_the_service_of_its_first_known_name() {
        let world = World::start().await;
        let mut links = world.port.arrivals(&[AlpnMatch::Otherwise]);
        world.expect(&[], &mut links).await;
        let mut pulls = world.port.arrivals(&[AlpnMatch::For(b"pull"), AlpnMatch::Nothing]);
        let mut joins = world.port.arrivals(&[AlpnMatch::For(b"join")]);
        world.expect(&[], &mut pulls).await;
        world.expect(&["later", "pull", "join"], &mut pulls).await;
        world.expect(&["join", "pull"], &mut joins).await;
        world.expect(&["later"], &mut links).await;

        let mut plain = TcpStream::connect(&world.address.to_string()).await.unwrap();
        plain.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        assert!(links.next().await.accept(world.server.clone()).await.is_err());
        drop(joins);
        assert!(world.connect(&["join"]).await.is_err());
    }

    #[tokio::test]
    async fn strangers_are_cut_off_at_their_time_limit_and_the_oldest_when_places_run_out() {
        let world = World::start().await;
        world.serve(b"short", Duration::from_millis(50));
        world.serve(b"long", 10 * PATIENCE);
        let mut strangers = Vec::new();
        for name in ["short", "long"] {
            let mut stranger = world.connect(&[name]).await.unwrap();
            assert_eq!(stranger.read_u8().await.unwrap(), b'!');
            strangers.push(stranger);
        }
        assert!(tokio::time::timeout(PATIENCE, strangers[0].read_u8()).await.unwrap().is_err());
        for _ in 0..PLACES {
            strangers.push(world.connect(&["long"]).await.unwrap());
        }
        assert!(tokio::time::timeout(PATIENCE, strangers[1].read_u8()).await.unwrap().is_err());
        assert_eq!(strangers[2].read_u8().await.unwrap(), b'!');
        assert!(tokio::time::timeout(Duration::from_millis(50), strangers[2].read_u8()).await.is_err());
    }
}
