//! The connector's HTTPS server serves outbox payloads to the organisations that its own node's ledgers allow.
//!
//! Gateways of its own organisation may also hand over their clients' batches, and fetch batches that others sent.
//!
//! The protocol is HTTP/1.1 over mutual TLS, and only the peer's certificate identifies the caller. Paths and frames
//! are described in [`wire`](crate::wire).

use crate::deliver::Delivery;
use crate::intake::Intake;
use crate::model::{NetworkContext, Permissions};
use crate::options::ServeOptions;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use metrics::{counter, gauge};
use parking_lot::Mutex;
use std::fmt::Display;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{sleep, timeout};
use waybill_identity::{Directory, Identity, Peer};
use waybill_tasks::{Job, Tasks};
use waybill_transport::http::{Closing, Protocol};
use waybill_types::NetworkId;

mod answer;
mod body;
mod entrances;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod gate;
mod handover;
mod keys;
mod limits;
mod observer;
mod open;
mod outgoing;
mod range;

pub use entrances::Entrances;

use answer::Caller;
use entrances::Opening;
use gate::Gate;
use limits::{Limits, try_take};
use observer::PullObserver;

/// The pause after a failed accept, for example when file descriptors run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Requests to dial back that the server has not looked at yet.
const DIAL_BACKS_QUEUED: usize = 256;

/// How long responses in flight may take at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The extra time at shutdown for the tasks that feed those responses to note what they have served.
const EVIDENCE_TIMEOUT: Duration = Duration::from_secs(1);

/// The smallest buffer that hyper accepts for a request head.
const HEAD_BYTES_MIN: usize = 8192;

/// The serving side of a connector. It exists from the start, and accepts connections once `serve` is called.
#[derive(Debug)]
pub(crate) struct Port {
    context: NetworkContext,
    delivery: Arc<Delivery>,
    intake: Arc<Intake>,
    options: ServeOptions,
    pub observer: PullObserver,
    /// The queue of requests to dial back. It is `None` until the connector serves.
    dial_backs: Mutex<Option<mpsc::Sender<Peer>>>,
}

impl Port {
    pub fn new(context: &NetworkContext, delivery: Arc<Delivery>, intake: Arc<Intake>, options: ServeOptions) -> Self {
        let context = NetworkContext { tasks: context.tasks.group(), ..context.clone() };
        Port { context, delivery, intake, options, observer: PullObserver::default(), dial_backs: Mutex::default() }
    }

    /// Listeners, connections and responses. When these are told to stop, they drain.
    pub fn tasks(&self) -> &Tasks {
        &self.context.tasks
    }

    pub fn serve(&self, entrances: Entrances, permissions: Arc<dyn Permissions>) {
        let (sender, dial_backs) = mpsc::channel(DIAL_BACKS_QUEUED);
        *self.dial_backs.lock() = Some(sender);
        self.tasks().graceful("connector-listener", self.server(permissions).run(entrances, dial_backs));
    }

    pub fn dial_back(&self, peer: Peer) -> bool {
        self.dial_backs.lock().as_ref().is_some_and(|server| server.try_send(peer).is_ok())
    }

    fn server(&self, permissions: Arc<dyn Permissions>) -> Arc<Server> {
        let NetworkContext { identity, directory, network, tasks } = self.context.clone();
        let delivery = self.delivery.clone();
        let observer = self.observer.clone();
        let options = self.options.clone();
        let limits = Limits::new(&options, &identity.org);
        let intake = self.intake.clone();
        Arc::new(Server {
            identity,
            directory,
            network,
            delivery,
            intake,
            permissions,
            observer,
            options,
            limits,
            tasks,
        })
    }
}

/// State shared by all connections of a listener.
struct Server {
    identity: Arc<Identity>,
    directory: Arc<Directory>,
    network: NetworkId,
    delivery: Arc<Delivery>,
    intake: Arc<Intake>,
    permissions: Arc<dyn Permissions>,
    observer: PullObserver,
    options: ServeOptions,
    limits: Limits,
    tasks: Tasks,
}

impl Server {
    /// Accepts connections until the stop, then drains the open ones.
    async fn run(self: Arc<Self>, mut entrances: Entrances, mut dial_backs: mpsc::Receiver<Peer>) {
        let mut connections = FuturesUnordered::new();
        let open = gauge!("waybill_connector_connections");
        loop {
            tokio::select! {
                opening = entrances.next(&mut dial_backs) => match opening {
                    Ok(opening) => connections.extend(self.admit(opening).inspect(|_| open.increment(1))),
                    Err(error) => {
                        tracing::warn!(%error, "the connector cannot accept a connection");
                        sleep(ACCEPT_PAUSE).await;
                    }
                },
                Some(_) = connections.next() => open.decrement(1),
                () = self.tasks.stopping() => break,
            }
        }
        drop((entrances, dial_backs));
        let draining = connections.len() as f64;
        if timeout(DRAIN_TIMEOUT, async { while connections.next().await.is_some() {} }).await.is_err() {
            tracing::warn!(open = connections.len(), "closing connections at shutdown: their responses took too long");
            connections.iter().for_each(Job::cancel);
        }
        open.decrement(draining);
    }

    fn admit(self: &Arc<Self>, opening: Opening) -> Option<Job<()>> {
        let limit = match &opening {
            Opening::Own(..) => Some(self.limits.handshakes.clone()),
            // The node's peer port limits its handshakes itself.
            Opening::Shared(_) => None,
            Opening::DialBack(peer) => Some(self.limits.of(&peer.org).connections.clone()),
        };
        let place = limit.as_ref().and_then(try_take);
        if limit.is_some() && place.is_none() {
            refused(&opening.to_string(), &"too many concurrent handshakes");
            return None;
        }
        Some(self.tasks.graceful_job("connector-connection", self.clone().run_connection(opening, place)))
    }

    /// Spawns the task that feeds a response's body. The task outlives its connection, so that it can note what was
    /// served. A shutdown waits for it, unless a slow store delays it for too long.
    fn respond(&self, sending: impl Future<Output = ()> + Send + 'static) {
        let tasks = self.tasks.clone();
        self.tasks.graceful_job("pull-response", async move {
            let overdue = async {
                tasks.stopping().await;
                sleep(DRAIN_TIMEOUT + EVIDENCE_TIMEOUT).await;
            };
            tokio::select! {
                () = sending => {}
                () = overdue => {}
            }
        });
    }

    async fn run_connection(self: Arc<Self>, opening: Opening, place: Option<OwnedSemaphorePermit>) {
        let gate = Arc::<Gate>::default();
        let address = &opening.to_string();
        let dials_back = matches!(opening, Opening::DialBack(_));
        let (tls, admitted) = match self.handshake(opening, gate.clone()).await {
            Ok(accepted) => accepted,
            Err(reason) if dials_back => {
                return tracing::warn!(%reason, "{address} cannot pull: dialling it back fails");
            }
            Err(reason) => return refused(address, &reason),
        };
        drop(place);
        let peer = admitted.peer.clone();
        let share = self.limits.of(&peer.org);
        let (Some(_of_org), Some(_of_all)) = (try_take(&share.connections), try_take(&self.limits.connections)) else {
            return refused(address, &format!("too many open connections, from {} or in total", peer.org));
        };
        let protocol = Protocol {
            read_timeout: self.options.request_timeout,
            // No timeout is needed here, because each response detects that its receiver has stopped reading.
            write_timeout: None,
            buffer_bytes: Some(self.options.head_bytes_limit.max(HEAD_BYTES_MIN)),
            headers_max: Some(self.options.headers_limit),
            closing: Closing::AtStop(self.tasks.clone()),
        };
        let caller = Caller { peer: Arc::new(peer), share, gate };
        let serving = protocol.try_serve(Box::new(tls), |request| {
            let admitted = self.directory.still_admits(&admitted).inspect_err(|refusal| refused(address, refusal));
            let answer = answer::answer(self.clone(), caller.clone(), request);
            Box::pin(async move {
                admitted.map_err(io::Error::other)?;
                Ok(answer.await)
            })
        });
        tokio::select! {
            ended = serving => {
                let error = ended.err().map(tracing::field::display);
                tracing::debug!(%address, org = %caller.peer.org, error, "a connection to the connector has ended");
            }
            () = caller.gate.cut.notified() => {
                tracing::info!(%address, org = %caller.peer.org, "closing a connection: its receiver stopped reading");
            }
        }
    }
}

fn refused(address: &str, reason: &dyn Display) {
    counter!("waybill_connector_connections_refused_total").increment(1);
    tracing::info!(%address, %reason, "refused a connection to the connector");
}
