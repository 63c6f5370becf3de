//! Builds the responses of the HTTP port, and the responses to commands that have logged in.

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use waybill_broker::audit::Explain;
use waybill_broker::files::FileError;
use waybill_kafka::api::direct::ChangeError;
use waybill_kafka::api::direct::records::is_transient;
use waybill_ledger::state_machine::Visibility;
use waybill_node::ledgers::Ledgers;
use waybill_node::lookup::LookupError;
use waybill_protocol::error::{Failure, Refusal};
use waybill_receipts::audit::AuditError;
use waybill_tasks::Failed;

pub(crate) const TEXT: &str = "text/plain; charset=utf-8";
pub(crate) const JSON: &str = "application/json";

pub(crate) type Reply = Result<Response, Refused>;

/// An error status, and the reason, which is sent as text.
pub struct Refused(pub StatusCode, pub String);

impl Refused {
    /// Status 400: the request is malformed.
    pub fn bad_request(reason: impl ToString) -> Self {
        Refused(StatusCode::BAD_REQUEST, reason.to_string())
    }

    /// Status 403: the caller may not ask this.
    pub fn forbidden(reason: impl ToString) -> Self {
        Refused(StatusCode::FORBIDDEN, reason.to_string())
    }

    /// Converts a denial by the gate into status 403. The gate also refuses an ambiguous name, which gets 409.
    pub fn denied(failure: Failure) -> Self {
        match failure.refusal {
            Refusal::InvalidRequest => Refused::conflict(failure.explain()),
            _ => Refused::forbidden(failure.explain()),
        }
    }

    /// Status 404: the route, or the thing that the request names, does not exist.
    pub fn not_found(reason: impl ToString) -> Self {
        Refused(StatusCode::NOT_FOUND, reason.to_string())
    }

    /// A well-formed command was not applied, for whatever reason.
    pub fn conflict(reason: impl ToString) -> Self {
        Refused(StatusCode::CONFLICT, reason.to_string())
    }

    /// Status 500: the node has failed, and the caller is not to blame.
    pub fn internal(reason: impl ToString) -> Self {
        Refused(StatusCode::INTERNAL_SERVER_ERROR, reason.to_string())
    }
}

impl From<AuditError> for Refused {
    fn from(error: AuditError) -> Self {
        match error {
            AuditError::Store(_) => Refused::internal(error),
            AuditError::UnknownTopic(_) | AuditError::AtHome(_) | AuditError::UnknownPartition { .. } => {
                Refused::not_found(error)
            }
        }
    }
}

impl From<LookupError> for Refused {
    fn from(error: LookupError) -> Self {
        match error {
            LookupError::Unknown(_) => Refused::not_found(error),
            LookupError::Ambiguous(_) => Refused::conflict(error),
        }
    }
}

impl From<Failed> for Refused {
    fn from(error: Failed) -> Self {
        Refused::internal(error)
    }
}

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        (self.0, self.1).into_response()
    }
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
            // A missing upload counts as temporary, so that the command begins a new one.
            FileError::Unavailable(_) | FileError::NoUpload => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::CONFLICT,
        };
        Refused(status, error.to_string())
    }
}

/// Converts a failure into a response for a command. A failure without a reason gets a stock text, or the name of
/// Kafka's error.
pub(crate) fn refused(Failure { refusal, reason }: Failure) -> Refused {
    let status = match refusal {
        Refusal::TopicDenied | Refusal::GroupDenied | Refusal::ClusterDenied => StatusCode::FORBIDDEN,
        Refusal::UnknownTopicOrPartition | Refusal::UnknownGroup => StatusCode::NOT_FOUND,
        _ if is_transient(refusal) => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::CONFLICT,
    };
    let usual = || match refusal {
        Refusal::GatewayBehind | Refusal::NotLeader => "this node is still catching up".into(),
        Refusal::NotRejoined => waybill_node::ledgers::NOT_REJOINED.into(),
        Refusal::StoreUnavailable => "the node's store has failed: its log says why".into(),
        _ => format!("the node answers with Kafka's error {}", refusal.kafka()),
    };
    Refused(status, reason.unwrap_or_else(usual))
}

pub(crate) fn text(body: impl Into<Body>) -> Reply {
    typed(TEXT, body)
}

pub(crate) fn json(value: &impl Serialize) -> Reply {
    typed(JSON, serde_json::to_string_pretty(value).unwrap_or_default() + "\n")
}

/// Answers in JSON without indentation, for requests whose answers only the command line reads.
pub(crate) fn compact(answer: &impl Serialize) -> Reply {
    typed(JSON, serde_json::to_vec(answer).map_err(Refused::internal)?)
}

pub(crate) fn typed(content_type: &'static str, body: impl Into<Body>) -> Reply {
    let mut response = Response::new(body.into());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    Ok(response)
}

/// Refuses a request for partitions of which this node lacks blocks, because those go only to the topic's parties, or
/// to its parties and the core.
pub(crate) fn check_not_withheld(ledgers: &Ledgers, name: &str, partition: Option<u32>) -> Result<(), Refused> {
    let global = ledgers.consensus.global();
    let Some(known) = global.topic(name) else { return Ok(()) };
    let topic = &known.topic;
    let is_here = |ledger| {
        let kept = ledgers.consensus.replica(ledger).is_some_and(|replica| replica.progress().borrow().takes_part());
        // A deleted topic has no replicas, but the blocks that we had are still here.
        kept || global.height(ledger) > 0 && global.whole_height(ledger) == global.height(ledger)
    };
    let asked = || topic.ledgers().filter(|ledger| partition.is_none_or(|only| only == ledger.partition));
    // A former party has nothing of a partition that began after it had last followed the topic.
    let is_over = global.system().topic(topic.id).is_none_or(|now| now.parties().all(|party| *party != ledgers.org));
    let is_missed = |ledger| is_over && global.height(ledger) == 0;
    let has_all = asked().any(is_here) && asked().all(|ledger| is_here(ledger) || is_missed(ledger));
    let is_for_core = topic.visibility() == Visibility::Network;
    if is_for_core && !ledgers.consensus.is_member() || has_all || asked().next().is_none() {
        return Ok(());
    }
    if is_for_core {
        let org = &ledgers.org;
        let owner = &topic.owner;
        let reason =
            format!("{org} is a member, and not a party to topic {name}: ask a node of {owner}, or of the core");
        return Err(Refused::forbidden(reason));
    }
    let parties = topic.parties().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let reason = format!("what happens in topic {name} is for its parties: ask a node of one of them ({parties})");
    Err(Refused::forbidden(reason))
}
