//! Defines the registry's errors, with the codes of Confluent's API. The first three digits of each code are its HTTP
//! status.

use hyper::StatusCode;
use waybill_protocol::error::{Failure, Refusal};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    BadRequest = 400,
    Unauthorised = 401,
    NoRoute = 404,
    Ambiguous = 409,
    TooLarge = 413,
    Denied = 40301,
    NoSubject = 40401,
    NoVersion = 40402,
    NoSchema = 40403,
    NoSubjectConfig = 40408,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    ReadOnly = 42205,
    Unavailable = 503,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    pub code: Code,
    pub message: String,
}

impl Code {
    pub fn because(self, message: impl ToString) -> Error {
        Error { code: self, message: message.to_string() }
    }

    pub fn status(self) -> StatusCode {
        let code = self as u16;
        StatusCode::from_u16(if code > 999 { code / 100 } else { code }).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        let (refusal, reason) = failure.into_parts();
        let code = match refusal {
            Refusal::TopicDenied => Code::Denied,
            Refusal::UnknownTopicOrPartition => Code::NoSubject,
            _ => Code::Unavailable,
        };
        code.because(if reason.is_empty() { "the schemas cannot be read now: see this node's log" } else { &reason })
    }
}
