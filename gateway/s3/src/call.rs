//! Defines the context of the endpoint, and of one request before and after it is admitted.

use crate::body::Intake;
use crate::error::refused;
use futures_util::future::BoxFuture;
use hyper::header::HeaderName;
use hyper::http::Extensions;
use percent_encoding::percent_decode_str;
use s3s::{S3Result, s3_error};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};
use waybill_broker::access::Session;
use waybill_broker::broker::Broker;
use waybill_broker::files::{FileError, FileTopic};

/// How long a request waits for memory. It is shorter than the time-outs of the usual clients.
const ROOM_TIMEOUT: Duration = Duration::from_secs(20);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// The return type of the methods of `s3s`'s traits. Build the future outside those methods: under their lifetime
/// bounds, rustc proves again that the broker is `Sync`, which takes five seconds each time.
pub type Answer<'a, T> = BoxFuture<'a, S3Result<T>>;

/// An endpoint's settings.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Whether requests without an access key are accepted, as `User:ANONYMOUS`.
    pub admits_anonymous: bool,
    /// The host names under which browsers may make anonymous requests, in addition to addresses and `localhost`.
    pub hosts: Vec<String>,
    /// How many clients may be connected. One host gets half of that.
    pub connections_max: usize,
    /// How long a client may neither send nor read.
    pub idle_max: Duration,
    /// The memory for all transfers together, in bytes. One transfer needs up to 14 MiB.
    pub buffer_bytes: usize,
}

impl Default for Settings {
    fn default() -> Self {
        let idle_max = Duration::from_secs(60);
        Settings { admits_anonymous: false, hosts: Vec::new(), connections_max: 512, idle_max, buffer_bytes: 256 << 20 }
    }
}

pub struct Endpoint {
    pub broker: Arc<Broker>,
    pub settings: Settings,
    /// Whether there is a handler for the operation of this name.
    pub is_served: fn(&str) -> bool,
    room: Arc<Semaphore>,
}

impl Endpoint {
    pub fn new(broker: Arc<Broker>, settings: Settings, is_served: fn(&str) -> bool) -> Arc<Self> {
        Arc::new(Endpoint { broker, room: Arc::new(Semaphore::new(settings.buffer_bytes)), settings, is_served })
    }

    /// Reserves memory for a transfer, waiting if need be. A request must reserve only once, or requests could
    /// deadlock.
    pub async fn room(&self, size_bytes: u32) -> S3Result<OwnedSemaphorePermit> {
        let room = timeout(ROOM_TIMEOUT, self.room.clone().acquire_many_owned(size_bytes)).await;
        room.ok().and_then(Result::ok).ok_or_else(|| s3_error!(SlowDown, "other transfers use all of s3.buffer.memory"))
    }
}

/// A request whose user is not known yet.
pub struct UnadmittedRequest {
    /// Names the request in its answer and in the log.
    pub id: String,
    pub address: SocketAddr,
    /// The object that the request's path names, unless it only names a bucket.
    pub object: Option<ObjectPath>,
    pub query: Vec<(String, String)>,
    /// The headers that were sent as parameters.
    pub query_headers: Vec<HeaderName>,
    pub intake: Arc<Intake>,
    /// S3's name for the operation, once the request's user is known.
    pub operation: OnceLock<String>,
}

impl UnadmittedRequest {
    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.query.iter().find(|(given, _)| given == name).map(|(_, value)| value.as_str())
    }
}

/// A bucket, and the name of a file there.
#[derive(Clone)]
pub struct ObjectPath {
    pub bucket: String,
    pub name: String,
}

impl ObjectPath {
    /// Reads `BUCKET/KEY`, URL-encoded, with or without a slash before it.
    pub fn parse(path: &str) -> Option<Self> {
        let path = percent_decode_str(path).decode_utf8().ok()?;
        let (bucket, name) = path.strip_prefix('/').unwrap_or(&path).split_once('/')?;
        (!name.is_empty()).then(|| ObjectPath { bucket: bucket.to_owned(), name: name.to_owned() })
    }
}

/// A request that is admitted.
pub struct Call {
    pub endpoint: Arc<Endpoint>,
    pub visit: Arc<UnadmittedRequest>,
    pub session: Session,
    pub _room: OwnedSemaphorePermit,
}

impl Call {
    pub fn broker(&self) -> &Broker {
        &self.endpoint.broker
    }

    pub async fn bucket(&self, name: &str) -> S3Result<FileTopic> {
        self.open(name).await.map_err(refused)
    }

    pub async fn open(&self, name: &str) -> Result<FileTopic, FileError> {
        let Broker { files, ledgers, .. } = self.broker();
        match files.open(Some(&self.session), name).await {
            // Another of our nodes may just have created the topic, so catch up and try again.
            Err(FileError::NoTopic(_)) => {
                let _ = ledgers.organisation_loaded().await;
                let _ = ledgers.system_loaded(Instant::now() + CATCH_UP_TIMEOUT).await;
                files.open(Some(&self.session), name).await
            }
            opened => opened,
        }
    }
}

/// The [`UnadmittedRequest`] or the [`Call`] that travels through `s3s` with a request.
pub fn attached<T: Send + Sync + 'static>(extensions: &Extensions) -> S3Result<Arc<T>> {
    extensions.get().cloned().ok_or_else(|| s3_error!(InternalError))
}
