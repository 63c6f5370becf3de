//! A command's request, as its handler gets it.

use super::Question;
use super::files::staging::Staged;
use crate::reply::{JSON, Refused, Reply, typed};
use axum::body::{Body, HttpBody};
use axum::http::StatusCode;
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use tokio::time::timeout;
use waybill_broker::access::Session;
use waybill_broker::broker::Broker;
use waybill_broker::files::{FileError, FileTopic, Writer};
use waybill_kafka::api::direct::ChangeError;
use waybill_kafka::api::direct::records::is_transient;
use waybill_protocol::error::{Failure, Refusal};
use waybill_protocol::wire::frame::{Place, Share};
use waybill_tasks::{BoxFuture, Tasks};

/// The most JSON in a request. As with Kafka's requests, so much needs no share of the node's memory.
const JSON_BYTES_MAX: usize = 64 << 10;

/// What the requests of one connection share.
pub(super) struct Connection {
    pub share: Share,
    /// Stops when the node does.
    pub stop: Tasks,
    /// The file that it is sending.
    pub upload: Mutex<Option<Writer>>,
    /// The files that it has sent, and not yet submitted.
    pub staged: Mutex<Option<Vec<Staged>>>,
}

pub(super) struct Call {
    pub broker: Arc<Broker>,
    pub session: Session,
    pub connection: Arc<Connection>,
    body: Body,
    /// The memory of a large body.
    place: Option<Place>,
}

impl Call {
    pub fn new(broker: Arc<Broker>, session: Session, connection: Arc<Connection>, body: Body) -> Self {
        Call { broker, session, connection, body, place: None }
    }

    /// Reads a question, and writes the handler's answer.
    pub fn answer<Q, E, F>(mut self, handler: fn(Call, Q) -> F) -> BoxFuture<'static, Reply>
    where
        Q: Question + Send + 'static,
        E: Into<Refused>,
        F: Future<Output = Result<Q::Answer, E>> + Send + 'static,
    {
        Box::pin(async move {
            let question = self.json().await?;
            compact(&handler(self, question).await.map_err(Into::into)?)
        })
    }

    /// A topic of files, as the user may use it.
    pub fn files<'a>(&self, topic: &'a str) -> BoxFuture<'a, Result<FileTopic, FileError>> {
        let files = self.broker.files.clone();
        let session = self.session.clone();
        Box::pin(async move { files.open(Some(&session), topic).await })
    }

    pub async fn json<T: DeserializeOwned>(&mut self) -> Result<T, Refused> {
        serde_json::from_slice(&self.read(JSON_BYTES_MAX).await?).map_err(Refused::bad_request)
    }

    /// Takes the body, which must have a `Content-Length`.
    pub async fn read(&mut self, bytes_max: usize) -> Result<Bytes, Refused> {
        let too_long =
            || Refused(StatusCode::PAYLOAD_TOO_LARGE, format!("this request is limited to {bytes_max} bytes"));
        let length = self.body.size_hint().exact().filter(|it| *it <= bytes_max as u64).ok_or_else(too_long)? as usize;
        let share = &self.connection.share;
        let idle_max = self.broker.settings.connection_idle_max;
        if length > JSON_BYTES_MAX {
            self.place = Some(share.room_for(length).await);
        }
        let mut body = std::mem::take(&mut self.body).into_data_stream();
        let mut bytes = BytesMut::with_capacity(length);
        while bytes.len() < length {
            let place = self.place.as_ref();
            let displaced = async {
                share.displaced(place?).await;
                Some(())
            };
            let more = tokio::select! {
                biased;
                more = timeout(idle_max, body.next()) => more.ok().flatten().and_then(Result::ok),
                Some(()) = displaced => None,
            };
            let stalled = || Refused(StatusCode::SERVICE_UNAVAILABLE, "the request did not arrive in time".into());
            bytes.extend_from_slice(&more.ok_or_else(stalled)?);
            self.place.iter_mut().for_each(|place| place.on_arrived(bytes.len()));
        }
        Ok(bytes.freeze())
    }
}

pub(super) fn compact(answer: &impl Serialize) -> Reply {
    typed(JSON, serde_json::to_vec(answer).map_err(Refused::internal)?)
}

/// A refusal as it is told to a command: in its own words, or else as Kafka's error.
pub(super) fn refused(Failure { refusal, reason }: Failure) -> Refused {
    let status = match refusal {
        Refusal::TopicDenied | Refusal::GroupDenied | Refusal::ClusterDenied => StatusCode::FORBIDDEN,
        Refusal::UnknownTopicOrPartition | Refusal::UnknownGroup => StatusCode::NOT_FOUND,
        _ if is_transient(refusal) => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::CONFLICT,
    };
    let usual = || match refusal {
        Refusal::GatewayBehind | Refusal::NotLeader => "this node is still catching up".into(),
        Refusal::StoreUnavailable => "the node's store has failed: its log says why".into(),
        _ => format!("the node answers with Kafka's error {}", refusal.kafka()),
    };
    Refused(status, reason.unwrap_or_else(usual))
}

impl From<ChangeError> for Refused {
    fn from(error: ChangeError) -> Self {
        refused(Failure::new(error.refusal, &error))
    }
}

impl From<FileError> for Refused {
    fn from(error: FileError) -> Self {
        let status = match error {
            FileError::NoTopic(_) | FileError::NoFile => StatusCode::NOT_FOUND,
            FileError::Denied(_) => StatusCode::FORBIDDEN,
            // The command then begins another upload.
            FileError::Unavailable(_) | FileError::NoUpload => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::CONFLICT,
        };
        Refused(status, error.to_string())
    }
}
