//! This module defines the HTTP protocol between connectors: its paths, error codes and multi-get frames.
//!
//! The requests and their responses are:
//! - `GET /v1/ledgers/{topic-hex}/{partition}/batches/{offset}` returns `batch`, `salt[32]`. RFC 9110 ranges cover both
//!   together, with the commitment as `ETag`.
//! - `POST /v1/ledgers/{topic-hex}/{partition}/batches` takes ascending first offsets, each a big-endian `i64`. It
//!   returns `offset i64`, `length u32`, `batch`, `salt[32]` for each batch.
//! - `POST /v2/open-pulls` takes signed requests for the offsets to come, and returns their batches as they are
//!   sequenced: see [`open`].
//! - `POST /v1/ledgers/{topic-hex}/{partition}/keys` takes offsets and commitments of sealed batches, and returns their
//!   data keys, wrapped for the caller.
//! - `POST /v2/outbox` takes `commitment[32]`, `length u32`, `label[41]`, `acks u8`, `sealed u8`, `key[32]`, `batch`,
//!   `salt[32]` for each batch. It returns one status byte for each batch, once that is durable and copied: 0 for
//!   success, or the reason for its failure.
//! - `POST /v2/copies` takes the same body as `/v2/outbox`, and returns one status byte for each batch, once that is
//!   durable.
//! - `POST /v1/outbox/keys` takes commitments and their data keys. Its empty response follows once all are durable.
//! - `POST /v1/outbox` takes `commitment[32]`, `length u32`, `batch`, `salt[32]` for each batch. Its empty response
//!   follows once all are durable.
//! - `POST /v1/ledgers/{topic-hex}/{partition}/sends` takes the entries for handed-over batches, encoded as on the
//!   ledger. It returns the outcome of each entry, once they are sequenced.
//!
//! The first two requests carry the header [`PULL_HEADER`](crate::request::PULL_HEADER). A batch is named by the offset
//! of its first record. A multi-get that cannot continue ends after a whole batch, and a new request from there gets
//! the reason as its status. An error carries its code in the header [`ERROR_HEADER`], and in a JSON body with a
//! readable message.
//!
//! The last five requests are only for the connector's own organisation. `/v1/outbox` is how releases up to 0.2 hand
//! over batches. The organisation's gateways may also ask for batches that others sent, which the connector fetches for
//! them.

pub(crate) mod open;

use crate::model::{Acks, KeepError, Label, Refusal, StoreError, Verified};
use crate::sealing::cipher::DataKey;
use bytes::Bytes;
use hyper::StatusCode;
use waybill_types::{Codec, Commitment, LedgerId, Offset, TopicId};

/// The ALPN name by which a node's peer port recognises a connection for its connector. Releases before 0.3 offer no
/// name.
pub(crate) const PULL_ALPN: &[u8] = b"waybill-pull/1";
/// The ALPN name of a connection that a connector opens so that the accepting node can pull from it.
pub(crate) const DIAL_BACK_ALPN: &[u8] = b"waybill-dial-back/1";

/// The header with the code of an error.
pub(crate) const ERROR_HEADER: &str = "waybill-error";

/// The header that lists, comma-separated, how many rewrites of each requested batch the caller knows of. Without it,
/// all are 0. A caller that is behind could not verify a newer payload, and would report it as wrong.
pub(crate) const REVISIONS_HEADER: &str = "waybill-revisions";

/// The header that says how many ledger entries were submitted. It is sent at once, and the outcomes follow in the
/// body.
pub(crate) const SUBMITTED_HEADER: &str = "waybill-submitted";

/// `offset i64 | length u32` in front of each batch of a multi-get.
pub(crate) const FRAME_HEAD_BYTES: usize = 12;

/// `commitment[32] | length u32` in front of each batch that is handed over.
pub(crate) const HANDOVER_HEAD_BYTES: usize = 36;

/// The length of the salt that follows each batch.
pub(crate) const SALT_BYTES: usize = 32;

/// A batch on its way to another node of its organisation.
#[derive(Clone, Debug)]
pub(crate) struct Parcel {
    pub payload: Verified,
    pub key: Option<DataKey>,
    /// The payload's label. In a parcel from a gateway only the label's ledger is used, because it is the connector
    /// that proposes the batch.
    pub label: Label,
    pub acks: Acks,
}

impl Parcel {
    /// The length of the fields that `/v2` sends between a batch's length and its bytes: label, acks, sealed flag and
    /// key.
    pub const TERMS_BYTES: usize = Label::BYTES + 34;

    pub fn terms(&self) -> Vec<u8> {
        let acks = if let Acks::All(min) = self.acks { min.max(1) } else { 0 };
        let key = self.key.map_or_else(|| Bytes::from_static(&[0; 32]), |key| key.to_bytes());
        [&self.label.to_bytes()[..], &[acks, self.key.is_some().into()], &key].concat()
    }

    pub fn new(payload: Verified, terms: &[u8; Self::TERMS_BYTES]) -> Option<Self> {
        let (label, [acks, is_sealed, key @ ..]) = terms.split_at(Label::BYTES) else { return None };
        let key = match is_sealed {
            0 if key == [0; 32] => None,
            1 => Some(DataKey::from_bytes(&Bytes::copy_from_slice(key)).ok()?),
            _ => return None,
        };
        let acks = if *acks == 0 { Acks::One } else { Acks::All(*acks) };
        Some(Parcel { payload, key, label: Label::from_bytes(label)?, acks })
    }

    /// The byte with which a node answers for a parcel.
    pub fn status(kept: &Result<(), KeepError>) -> u8 {
        match kept {
            Ok(()) => 0,
            Err(KeepError::NoRandomness | KeepError::Store(StoreError::Corrupt(_) | StoreError::Unavailable(_))) => 1,
            Err(KeepError::ClientSent { .. } | KeepError::Store(StoreError::TooLarge { .. })) => 2,
            Err(KeepError::TooFewCopies) => 3,
            Err(KeepError::TooLate) => 4,
        }
    }

    /// The inverse of [`status`](Self::status). An unknown status, from a later release, counts as an unavailable
    /// store.
    pub fn outcome(&self, status: u8) -> Result<(), KeepError> {
        match status {
            0 => Ok(()),
            2 => Err(StoreError::TooLarge { size_bytes: self.payload.size_bytes() }.into()),
            3 => Err(KeepError::TooFewCopies),
            4 => Err(KeepError::TooLate),
            _ => Err(StoreError::Unavailable("the other node's store has failed".into()).into()),
        }
    }
}

/// What a path asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// One batch.
    Batch(LedgerId, Offset),
    /// Several batches, named in the body.
    Batches(LedgerId),
    /// The coming batches of any ledgers.
    OpenPulls,
    /// Gateways hand over their clients' batches.
    Parcels,
    /// Connectors send each other copies of their organisation's batches.
    Copies,
    /// The older form of `Parcels`, without labels and keys. Gateways use it for a connector that does not know labels.
    Outbox,
    /// Gateways ask for handed-over batches to be sequenced.
    Sends(LedgerId),
    /// Gateways hand over the keys of batches that they sealed.
    OutboxKeys,
    /// The keys of sealed batches, named in the body.
    Keys(LedgerId),
}

impl Route {
    /// Accepts only the canonical form that [`path`](Self::path) produces.
    pub fn parse(path: &str) -> Option<Self> {
        let fixed = [Route::OpenPulls, Route::Parcels, Route::Copies, Route::Outbox, Route::OutboxKeys];
        let Some(rest) = path.strip_prefix("/v1/ledgers/") else {
            return fixed.into_iter().find(|route| route.path() == path);
        };
        let mut segments = rest.split('/');
        let topic = TopicId(waybill_types::hex::decode_array(segments.next()?)?);
        let partition = segments.next()?.parse().ok()?;
        let ledger = LedgerId::new(topic, partition);
        let route = match (segments.next()?, segments.next()) {
            ("keys", None) => Route::Keys(ledger),
            ("sends", None) => Route::Sends(ledger),
            ("batches", None) => Route::Batches(ledger),
            ("batches", Some(offset)) => Route::Batch(ledger, offset.parse().ok().filter(|offset| *offset >= 0)?),
            _ => return None,
        };
        Some(route).filter(|route| route.path() == path)
    }

    pub fn path(self) -> String {
        match self {
            Route::Batches(ledger) => format!("/v1/ledgers/{}/{}/batches", ledger.topic, ledger.partition),
            Route::Batch(ledger, offset) => {
                format!("/v1/ledgers/{}/{}/batches/{offset}", ledger.topic, ledger.partition)
            }
            Route::Sends(ledger) => format!("/v1/ledgers/{}/{}/sends", ledger.topic, ledger.partition),
            Route::Keys(ledger) => format!("/v1/ledgers/{}/{}/keys", ledger.topic, ledger.partition),
            Route::OutboxKeys => "/v1/outbox/keys".into(),
            Route::OpenPulls => "/v2/open-pulls".into(),
            Route::Outbox => "/v1/outbox".into(),
            Route::Parcels => "/v2/outbox".into(),
            Route::Copies => "/v2/copies".into(),
        }
    }
}

/// The entity tag of a payload.
pub(crate) fn etag(commitment: &Commitment) -> String {
    format!("\"{commitment}\"")
}

/// Why a connector responds without a payload. The codes are part of the protocol between connectors: never change one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorCode {
    /// The request is malformed.
    BadRequest,
    /// The pull request is missing, forged, stale or somebody else's.
    BadPullRequest,
    /// The serving connector's node does not allow it.
    Refused(Refusal),
    /// Another connector holds this payload.
    Elsewhere,
    /// The payload is damaged.
    Corrupt,
    /// The payload is not there any more.
    Missing,
    /// The store is unavailable.
    Unavailable,
    /// The requesting organisation has too many pulls in flight.
    Busy,
    /// The range asked for is outside the payload.
    Range,
    /// The payload has not come from its sender yet.
    Late,
}

impl ErrorCode {
    const ALL: [ErrorCode; 17] = [
        ErrorCode::BadRequest,
        ErrorCode::BadPullRequest,
        ErrorCode::Refused(Refusal::Denied),
        ErrorCode::Refused(Refusal::ContractDenied),
        ErrorCode::Refused(Refusal::PartnerHeld),
        ErrorCode::Refused(Refusal::UnknownLedger),
        ErrorCode::Refused(Refusal::NotReached),
        ErrorCode::Refused(Refusal::NoBatch),
        ErrorCode::Refused(Refusal::Gone),
        ErrorCode::Refused(Refusal::Rewritten),
        ErrorCode::Elsewhere,
        ErrorCode::Corrupt,
        ErrorCode::Missing,
        ErrorCode::Unavailable,
        ErrorCode::Busy,
        ErrorCode::Range,
        ErrorCode::Late,
    ];

    pub fn code(self) -> &'static str {
        match self {
            ErrorCode::BadRequest => "bad-request",
            ErrorCode::BadPullRequest => "bad-pull-request",
            ErrorCode::Refused(refusal) => refusal.code(),
            ErrorCode::Elsewhere => "elsewhere",
            ErrorCode::Corrupt => "corrupt",
            ErrorCode::Missing => "missing",
            ErrorCode::Unavailable => "unavailable",
            ErrorCode::Busy => "busy",
            ErrorCode::Range => "range",
            ErrorCode::Late => "late",
        }
    }

    pub fn from_code(code: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|error| error.code().as_bytes() == code)
    }

    pub fn status(self) -> StatusCode {
        match self {
            ErrorCode::BadRequest => StatusCode::BAD_REQUEST,
            ErrorCode::BadPullRequest => StatusCode::UNAUTHORIZED,
            ErrorCode::Refused(Refusal::Denied | Refusal::ContractDenied) => StatusCode::FORBIDDEN,
            ErrorCode::Refused(Refusal::UnknownLedger | Refusal::NoBatch) => StatusCode::NOT_FOUND,
            ErrorCode::Refused(Refusal::PartnerHeld) => StatusCode::LOCKED,
            ErrorCode::Refused(Refusal::NotReached) => StatusCode::TOO_EARLY,
            ErrorCode::Refused(Refusal::Gone | Refusal::Rewritten) | ErrorCode::Missing => StatusCode::GONE,
            ErrorCode::Elsewhere => StatusCode::MISDIRECTED_REQUEST,
            ErrorCode::Corrupt => StatusCode::INTERNAL_SERVER_ERROR,
            ErrorCode::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            ErrorCode::Busy => StatusCode::TOO_MANY_REQUESTS,
            ErrorCode::Range => StatusCode::RANGE_NOT_SATISFIABLE,
            ErrorCode::Late => StatusCode::GATEWAY_TIMEOUT,
        }
    }

    /// A readable message, for someone debugging with curl.
    pub fn sentence(self) -> String {
        match self {
            ErrorCode::BadRequest => "the request is malformed".into(),
            ErrorCode::BadPullRequest => "the signed pull request is not valid".into(),
            ErrorCode::Refused(refusal) => refusal.to_string(),
            ErrorCode::Elsewhere => "another connector stores this payload".into(),
            ErrorCode::Corrupt => "the payload is damaged in storage and is not served".into(),
            ErrorCode::Missing => "the payload is not here any more".into(),
            ErrorCode::Unavailable => "the store does not answer".into(),
            ErrorCode::Busy => "your organisation has too many pulls under way".into(),
            ErrorCode::Range => "the range is outside the payload".into(),
            ErrorCode::Late => "the payload has not arrived from its sender yet".into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_parsed_back_and_others_are_refused() {
        let ledger = LedgerId::new(TopicId([0xab; 16]), 7);
        for route in
            [Route::Batches(ledger), Route::Batch(ledger, 42), Route::Sends(ledger), Route::Outbox, Route::Copies]
        {
            assert_eq!(Route::parse(&route.path()), Some(route));
        }
        let topic = "ab".repeat(16);
        for path in [
            "/".to_owned(),
            format!("/v1/ledgers/{topic}/7"),
            format!("/v1/ledgers/{topic}/7/batches/-1"),
            format!("/v1/ledgers/{topic}/7/batches/1/2"),
            format!("/v1/ledgers/{topic}/x/batches/1"),
            format!("/v1/ledgers/{}/7/batches/1", topic.to_uppercase()),
            format!("/v1/ledgers/{topic}ab/7/batches/1"),
            format!("/v1/ledgers/{topic}/+7/batches/1"),
            format!("/v1/ledgers/{topic}/07/batches/1"),
            format!("/v1/ledgers/{topic}/7/batches/01"),
            format!("/v1/ledgers/{topic}/7/batches/"),
        ] {
            assert_eq!(Route::parse(&path), None, "{path}");
        }
    }

    #[test]
    fn whatever_terms_decode_have_exactly_that_encoding() {
        use crate::model::{Origin, Payload};
        let payload = Payload::hash_here(vec!["a batch".into()], waybill_types::Salt([1; 32])).into_own();
        let label = Label { ledger: LedgerId::SYSTEM, origin: Origin::Ordered { first: 1, last: 2 } };
        let key = DataKey::from_bytes(&Bytes::from_static(&[7; 32])).unwrap();
        for (key, acks) in [(None, Acks::One), (Some(key), Acks::All(3))] {
            let terms = Parcel { payload: payload.clone(), key, label, acks }.terms().try_into().unwrap();
            let parcel = Parcel::new(payload.clone(), &terms).unwrap();
            assert_eq!((parcel.key, parcel.label, parcel.acks), (key, label, acks));
            assert!((0..5).all(|status| Parcel::status(&parcel.outcome(status)) == status));
            for bit in 0..8 * terms.len() {
                let mut changed = terms;
                changed[bit / 8] ^= 1 << (bit % 8);
                assert!(Parcel::new(payload.clone(), &changed).is_none_or(|parcel| parcel.terms() == changed));
            }
        }
    }

    #[test]
    fn error_codes_are_parsed_back() {
        for error in ErrorCode::ALL {
            assert_eq!(ErrorCode::from_code(error.code().as_bytes()), Some(error));
            assert!(error.status().is_client_error() || error.status().is_server_error());
        }
        assert_eq!(ErrorCode::from_code(b""), None);
    }
}
