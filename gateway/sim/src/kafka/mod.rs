//! Gives the raw Kafka client of [`waybill_test_wire`] the habits of a real one, on the simulated network.
//!
//! This client finds leaders and coordinators, and repeats requests that have failed. It has one request under way at a
//! time.

mod admin;
mod consumer;
mod member;
mod producer;
mod worker;

pub use admin::NewTopic;
pub use consumer::{Consumed, Fetched};
pub use member::{Member, Protocol, Reset};
pub use producer::{Batch, Producer};
pub use worker::{Delivered, Verdict, Worker};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{FindCoordinatorRequest, MetadataRequest, MetadataResponse};
use kafka_protocol::protocol::Request;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};
use waybill_transport::TcpStream;

pub const PORT: u16 = 9092;
/// How long a request is repeated. Longer than any fault.
const RETRY_FOR: Duration = Duration::from_secs(300);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// What a request allows the broker.
const BROKER_TIMEOUT_MS: i32 = 10_000;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// A connection has only one request under way, so all requests can have the same correlation id.
const ENVELOPE: Envelope<'static> = Envelope { client_id: "sim", correlation_id: 0 };

/// Why a request has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KafkaError {
    /// The broker could not be reached, or did not answer.
    #[error("{0} does not answer: {1}")]
    NoAnswer(String, io::ErrorKind),
    /// The broker's error code.
    #[error("{0:?}")]
    Refused(ResponseError),
}

impl KafkaError {
    /// Whether a client repeats the request.
    pub fn is_retriable(&self) -> bool {
        match self {
            KafkaError::NoAnswer(..) | KafkaError::Refused(ResponseError::ConcurrentTransactions) => true,
            KafkaError::Refused(error) => error.is_retriable(),
        }
    }
}

/// Connections to one organisation's brokers.
pub struct Client {
    brokers: Vec<String>,
    /// The one that is asked where any will do. It changes after each failure.
    turn: usize,
    connections: BTreeMap<String, TcpStream>,
    /// By topic and partition.
    leaders: BTreeMap<(String, i32), String>,
}

/// The pauses between the attempts of one request.
struct Retries {
    deadline: Instant,
    pause: Duration,
}

impl Client {
    /// For the nodes on these machines.
    pub fn new<'a>(machines: impl IntoIterator<Item = &'a str>) -> Self {
        let brokers = machines.into_iter().map(|machine| format!("{machine}:{PORT}")).collect();
        Client { brokers, turn: 0, connections: BTreeMap::new(), leaders: BTreeMap::new() }
    }

    /// Asks the next broker for one topic's metadata, or for all that it shows.
    pub async fn metadata(&mut self, topic: Option<&str>) -> Result<MetadataResponse, KafkaError> {
        let request = topic.map_or_else(|| MetadataRequest::default().with_topics(None), metadata_request);
        self.ask_any(9, &request.with_allow_auto_topic_creation(false)).await
    }

    async fn leader(&mut self, topic: &str, partition: i32) -> Result<String, KafkaError> {
        let key = (topic.to_owned(), partition);
        if let Some(leader) = self.leaders.get(&key) {
            return Ok(leader.clone());
        }
        let MetadataResponse { brokers, topics, .. } = self.metadata(Some(topic)).await?;
        check(topics[0].error_code)?;
        let found = topics[0].partitions.iter().find(|found| found.partition_index == partition);
        let leader = brokers.iter().find(|broker| found.is_some_and(|found| found.leader_id == broker.node_id));
        let leader = leader.ok_or(KafkaError::Refused(ResponseError::LeaderNotAvailable))?;
        Ok(self.leaders.entry(key).or_insert(format!("{}:{}", leader.host, leader.port)).clone())
    }

    /// `key_type` is 0 for a group, and 1 for a transactional id.
    async fn coordinator(&mut self, key: &str, key_type: i8) -> Result<String, KafkaError> {
        let request = FindCoordinatorRequest::default().with_key(text(key)).with_key_type(key_type);
        let found = self.ask_any(3, &request).await?;
        check(found.error_code).map(|()| format!("{}:{}", found.host, found.port))
    }

    /// One attempt at any request, at the next broker.
    pub async fn ask_any<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response, KafkaError> {
        let broker = self.brokers[self.turn % self.brokers.len()].clone();
        self.ask(&broker, version, request).await
    }

    async fn ask<R: Request>(&mut self, broker: &str, version: i16, request: &R) -> Result<R::Response, KafkaError> {
        let exchanged = self.exchange(broker, &ENVELOPE.request(version, request)).await;
        let answer = exchanged.map_err(|error| KafkaError::NoAnswer(broker.into(), error.kind()))?;
        let (_, response) = frame::response::<R>(version, answer);
        Ok(response)
    }

    /// A connection is kept only after a whole response, so none is mistaken for a later request's.
    async fn exchange(&mut self, broker: &str, request: &[u8]) -> io::Result<Bytes> {
        let mut stream = match self.connections.remove(broker) {
            Some(stream) => stream,
            None => timeout(CONNECT_TIMEOUT, TcpStream::connect(broker)).await??,
        };
        let exchanging = async {
            stream.write_all(&frame::with_length(request)).await?;
            let mut response = vec![0; stream.read_u32().await? as usize];
            stream.read_exact(&mut response).await.map(|_| response)
        };
        let response = timeout(RESPONSE_TIMEOUT, exchanging).await??;
        self.connections.insert(broker.to_owned(), stream);
        Ok(response.into())
    }
}

impl Retries {
    fn new() -> Self {
        Retries { deadline: Instant::now() + RETRY_FOR, pause: Duration::from_millis(100) }
    }

    /// Returns an attempt's result if it is final. Otherwise pauses, and has the client start over with another broker.
    async fn is_over<T>(
        &mut self,
        client: &mut Client,
        attempt: Result<T, KafkaError>,
    ) -> Option<Result<T, KafkaError>> {
        if !attempt.as_ref().is_err_and(KafkaError::is_retriable) || Instant::now() >= self.deadline {
            return Some(attempt);
        }
        client.leaders.clear();
        client.turn += 1;
        sleep(self.pause).await;
        self.pause = Duration::from_secs(1).min(2 * self.pause);
        None
    }
}

/// Evaluates an async block until its result is final.
macro_rules! retrying {
    ($client:expr, $attempt:expr) => {{
        let mut retries = $crate::kafka::Retries::new();
        loop {
            let attempt: Result<_, $crate::kafka::KafkaError> = $attempt.await;
            if let Some(result) = retries.is_over($client, attempt).await {
                break result;
            }
        }
    }};
}
use retrying;
use waybill_test_wire::frame::{self, Envelope};
use waybill_test_wire::requests::{metadata_request, text};

fn check(error_code: i16) -> Result<(), KafkaError> {
    ResponseError::try_from_code(error_code).map_or(Ok(()), |error| Err(KafkaError::Refused(error)))
}
