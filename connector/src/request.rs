//! A pull carries a signed request, which the sender puts on the ledger as evidence.
//!
//! The receiver's node signs what it asks for, and sends the request in hexadecimal in the [`PULL_HEADER`] header. The
//! mutual-TLS peer must be the request's signer, so no third party can replay it. The request names the connector that
//! it is addressed to, so that connector cannot replay it elsewhere.

use bytes::Bytes;
use parking_lot::Mutex;
use ring::rand::{SecureRandom, SystemRandom};
use std::collections::HashMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use waybill_identity::{Directory, Identity, Peer};
use waybill_ledger::findings::Check;
use waybill_types::codec::{Codec, DecodeError};
use waybill_types::{LedgerId, NetworkId, NodeId, Offset, hex};

pub use waybill_types::request::{PullRequest, SignedPullRequest};

/// The HTTP header that carries a signed pull request.
pub const PULL_HEADER: &str = "waybill-pull";

/// An upper bound on the encoded request and signature, given that an organisation's name has at most 63 bytes.
const ENCODED_BYTES_MAX: usize = 320;

/// Why a pull request is not served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The header is missing or repeated.
    #[error("the request must have exactly one {PULL_HEADER} header")]
    Missing,
    /// It is not the canonical encoding.
    #[error("the pull request is malformed: {0}")]
    Malformed(DecodeError),
    /// It was made for another network or another connector.
    #[error("the pull request is for another connector")]
    ElsewhereAddressed,
    /// The request's signer is not the TLS peer.
    #[error("the pull request was not signed by the TLS peer")]
    NotThePeers,
    /// The receiver's clock and ours differ too much.
    #[error("the pull request's time is more than {limit_s} s from this node's clock")]
    Stale {
        /// The largest difference that is accepted, in seconds.
        limit_s: u64,
    },
    /// The signature does not verify with the peer's key.
    #[error("the pull request's signature does not verify")]
    BadSignature,
}

impl RequestError {
    /// The alert that it raises.
    pub(crate) fn check(&self) -> Check {
        if matches!(self, RequestError::Stale { .. }) { Check::ClockDiffers } else { Check::BadRequest }
    }
}

/// Signing, encoding and checking a pull request that is sent in an HTTP header.
pub trait HeaderEncoding: Sized {
    /// Signs a request to `connector` for the batches from `first` to `last`. `None` if the random number generator
    /// fails.
    fn sign(
        identity: &Identity,
        network: NetworkId,
        connector: NodeId,
        ledger: LedgerId,
        first: Offset,
        last: Offset,
    ) -> Option<Self>;

    /// The header's value.
    fn to_header(&self) -> String;

    /// The inverse of [`to_header`](Self::to_header).
    fn from_header(text: &[u8]) -> Result<Self, RequestError>;

    /// Checks that `peer` itself signed this request, for us, and recently.
    fn check(
        &self,
        peer: &Peer,
        directory: &Directory,
        network: NetworkId,
        own: NodeId,
        clock_skew_limit: Duration,
    ) -> Result<(), RequestError>;
}

impl HeaderEncoding for SignedPullRequest {
    fn sign(
        identity: &Identity,
        network: NetworkId,
        connector: NodeId,
        ledger: LedgerId,
        first: Offset,
        last: Offset,
    ) -> Option<Self> {
        let mut nonce = [0; 16];
        SystemRandom::new().fill(&mut nonce).ok()?;
        let receiver = identity.org.clone();
        let signer = identity.node;
        let time_ms = now_ms();
        let request = PullRequest { network, ledger, receiver, signer, connector, first, last, time_ms, nonce };
        Some(request.sign(|preimage| identity.sign(preimage)))
    }

    fn to_header(&self) -> String {
        hex::encode(&self.to_bytes())
    }

    fn from_header(text: &[u8]) -> Result<Self, RequestError> {
        if text.len() > 2 * ENCODED_BYTES_MAX {
            return Err(RequestError::Malformed(DecodeError::TrailingBytes));
        }
        let bytes =
            hex::decode(text).ok_or(RequestError::Malformed(DecodeError::Invalid("not lower-case hexadecimal")))?;
        Self::from_bytes(&Bytes::from(bytes)).map_err(RequestError::Malformed)
    }

    fn check(
        &self,
        peer: &Peer,
        directory: &Directory,
        network: NetworkId,
        own: NodeId,
        clock_skew_limit: Duration,
    ) -> Result<(), RequestError> {
        let request = &self.request;
        if request.network != network || request.connector != own {
            return Err(RequestError::ElsewhereAddressed);
        }
        if request.receiver != peer.org || request.signer != peer.node {
            return Err(RequestError::NotThePeers);
        }
        if u128::from(now_ms().abs_diff(request.time_ms)) > clock_skew_limit.as_millis() {
            return Err(RequestError::Stale { limit_s: clock_skew_limit.as_secs() });
        }
        let signed = directory.has_signed(peer.node, &request.preimage(), &self.signature);
        if signed { Ok(()) } else { Err(RequestError::BadSignature) }
    }
}

/// The latest run of consecutive offsets requested from each connector.
///
/// A request names the whole run that it continues. The sender can then report many pulls with the last request alone,
/// and replicas verify one signature per report instead of one per pull.
#[derive(Debug, Default)]
pub(crate) struct Runs(Mutex<HashMap<(NodeId, LedgerId), (Offset, Offset)>>);

impl Runs {
    /// Above this limit all runs are forgotten, which costs one extra `Retrieve` for each.
    const REMEMBERED_MAX: usize = 16_384;

    /// Notes that `first..=last` are asked for, and returns the first offset of their run.
    pub fn extend(&self, connector: NodeId, ledger: LedgerId, first: Offset, last: Offset) -> Offset {
        let mut runs = self.0.lock();
        if runs.len() >= Self::REMEMBERED_MAX {
            runs.clear();
        }
        let run = runs.entry((connector, ledger)).or_insert((first, last));
        let (start, end) = *run;
        *run = if (start..=end.saturating_add(1)).contains(&first) { (start, end.max(last)) } else { (first, last) };
        run.0
    }
}

/// The machine's clock, in milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::{Digest, OrgId, Signature, TopicId};

    fn sample() -> SignedPullRequest {
        let request = PullRequest {
            network: NetworkId(Digest([1; 32])),
            ledger: LedgerId::new(TopicId([2; 16]), 3),
            receiver: OrgId::new("globex").expect("well-formed"),
            signer: NodeId(4),
            connector: NodeId(5),
            first: 6,
            last: 7,
            time_ms: 8,
            nonce: [9; 16],
        };
        SignedPullRequest { request, signature: Signature([10; 64]) }
    }

    #[test]
    fn golden_header_and_digest() {
        let expected = [
            "01".repeat(32),
            "02".repeat(16) + "00000003",
            "00000006676c6f626578".into(),
            "0000000400000005".into(),
            "00000000000000060000000000000007".into(),
            "0000000000000008".into(),
            "09".repeat(16),
            "0a".repeat(64),
        ];
        assert_eq!(sample().to_header(), expected.concat());
        assert_eq!(sample().digest().to_string(), "f368b447ac17a4611ce585b93fbf333bda0da47d1deea8783f7042d4a29ef7ab");
    }

    #[test]
    fn a_header_is_read_back_and_nothing_else_is_read() {
        let header = sample().to_header();
        assert_eq!(SignedPullRequest::from_header(header.as_bytes()), Ok(sample()));
        for bad in
            ["", "0", "zz", &header[2..], &header[..header.len() - 2], &header.to_uppercase(), &(header.clone() + "00")]
        {
            assert!(matches!(SignedPullRequest::from_header(bad.as_bytes()), Err(RequestError::Malformed(_))), "{bad}");
        }
    }

    #[test]
    fn a_request_covers_earlier_ones_but_no_gap() {
        let runs = Runs::default();
        let ledger = sample().request.ledger;
        let asked = [(1, 3, 4), (1, 5, 9), (2, 10, 10), (1, 5, 6), (1, 10, 11), (1, 13, 13), (1, 0, 2)];
        let starts = asked.map(|(node, first, last)| runs.extend(NodeId(node), ledger, first, last));
        assert_eq!(starts, [3, 3, 10, 3, 3, 13, 0]);
    }

    #[test]
    fn the_longest_request_fits() {
        let mut longest = sample();
        longest.request.receiver = OrgId::new(&"x".repeat(63)).expect("well-formed");
        assert!(longest.to_bytes().len() <= ENCODED_BYTES_MAX);
        assert_eq!(SignedPullRequest::from_header(longest.to_header().as_bytes()), Ok(longest));
    }
}
