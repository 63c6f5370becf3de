//! Asks an authority for a time stamp on each closed day's checksums (RFC 3161).
//!
//! This runs beside the writing of receipts, and finds its work by listing the archive, so an authority that is down
//! delays nothing else. The response is stored unchanged. Whether its signer is trustworthy is for the verifier to
//! decide, with the authority's root certificate.

#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;

use super::Archive;
use super::days::{CHECKSUMS, is_ours};
use ring::rand::SystemRandom;
use std::io;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_ledger::findings::Check;
use waybill_tasks::{Backoff, blocking};
use waybill_transport::http::client::{Proxies, Settings, Url};
use waybill_types::Digest;
use x509_cert::der::asn1::{AnyRef, ObjectIdentifier, OctetStringRef};
use x509_cert::der::{self, Decode, Encode, ErrorKind, Reader, SliceReader, Tag, Tagged};

const TIME_STAMP: &str = ".tsr";
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(300);
const ALERT_EVERY: Duration = Duration::from_secs(3600);
const TIMEOUT: Duration = Duration::from_secs(10);
/// The size limit of a response, which contains only a few certificates.
const ANSWER_BYTES_MAX: usize = 1 << 20;

const SHA_256: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.1");
const SIGNED_DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.2");
const TST_INFO: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.16.1.4");

/// Gets time stamps for days as they are closed, and retries after failures. Runs until it is cancelled.
pub(super) async fn run(archive: &Archive) {
    let Some(authority) = &archive.settings.authority else { return std::future::pending().await };
    let mut alerted_at = None::<Instant>;
    loop {
        archive.day_closed.notified().await;
        let mut pauses = Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX);
        while let Err(error) = stamp_closed_days(archive, authority).await {
            if alerted_at.is_none_or(|at| at.elapsed() >= ALERT_EVERY) {
                archive.status.alert(Check::TimeStampDelayed, &error, None);
                alerted_at = Some(Instant::now());
            }
            sleep(pauses.pause()).await;
        }
    }
}

async fn stamp_closed_days(archive: &Archive, authority: &Url) -> io::Result<()> {
    let destination = &archive.destination;
    let names = destination.list("").await?;
    for day in Vec::from_iter(names.iter().filter_map(|name| name.strip_suffix(CHECKSUMS))) {
        let name = format!("{day}{TIME_STAMP}");
        if is_ours(archive, day) && names.binary_search(&name).is_err() {
            let query = Query::new(destination.sha256(&format!("{day}{CHECKSUMS}")).await?)?;
            let answer = ask(authority, &query).await;
            let answer =
                answer.map_err(|reason| io::Error::other(format!("the authority, asked for {day}: {reason}")))?;
            destination.put(&name, answer.into()).await?;
            tracing::info!(day, "a day of the receipt archive has its time stamp");
        }
    }
    Ok(())
}

/// Sends the query over HTTP (RFC 3161, section 3.4). Authorities differ in the media type of their responses, so we
/// ignore it.
async fn ask(authority: &Url, query: &Query) -> Result<Vec<u8>, String> {
    let settings = Settings::new(std::slice::from_ref(authority), Proxies::of_process(), TIMEOUT);
    let client = blocking(move || settings.build()).await?;
    let request = client.post(authority, query.to_der().map_err(|error| error.to_string())?);
    let request =
        request.header("content-type", "application/timestamp-query").header("accept", "application/timestamp-reply");
    let response = request.send().await?;
    if !response.status().is_success() {
        return Err(format!("it answered {}", response.status()));
    }
    let answer = response.body(ANSWER_BYTES_MAX).await?;
    let answer = answer.ok_or_else(|| format!("its answer has more than {ANSWER_BYTES_MAX} bytes"))?;
    query.check(&answer).map(|()| answer)
}

struct Query {
    sha256: Digest,
    /// A random number that distinguishes the response from a replayed one.
    nonce: u64,
}

impl Query {
    fn new(sha256: Digest) -> io::Result<Self> {
        let nonce = ring::rand::generate(&SystemRandom::new()).map_err(io::Error::other)?.expose();
        Ok(Query { sha256, nonce: u64::from_be_bytes(nonce) })
    }

    /// Encodes the `TimeStampReq` of section 2.4.1. It asks for the signer's certificate to be included, so that the
    /// root certificate is enough to verify the response.
    fn to_der(&self) -> der::Result<Vec<u8>> {
        let sequence = |fields: &[Vec<u8>]| AnyRef::new(Tag::Sequence, &fields.concat())?.to_der();
        let algorithm = sequence(&[SHA_256.to_der()?, AnyRef::NULL.to_der()?])?;
        let imprint = sequence(&[algorithm, OctetStringRef::new(&self.sha256.0)?.to_der()?])?;
        sequence(&[1_u8.to_der()?, imprint, self.nonce.to_der()?, true.to_der()?])
    }

    /// Fails unless a `TimeStampResp` of section 2.4.2 grants this query.
    fn check(&self, answer: &[u8]) -> Result<(), String> {
        let malformed = |error: der::Error| format!("its answer is no time stamp: {error}");
        let response = AnyRef::from_der(answer).map_err(malformed)?;
        match at(response, &[0, 0]).and_then(AnyRef::decode_as::<u8>).map_err(malformed)? {
            // Granted, or granted with modifications.
            0 | 1 => {}
            status => return Err(format!("it has refused, with status {status}")),
        }
        match self.is_answered_by(response).map_err(malformed)? {
            true => Ok(()),
            false => Err("its time stamp has another hash or nonce than the request".into()),
        }
    }

    fn is_answered_by(&self, response: AnyRef<'_>) -> der::Result<bool> {
        // The token is a `ContentInfo` of RFC 5652, whose `SignedData` has the `TSTInfo` as its third field.
        let token = at(response, &[1])?;
        let content = at(token, &[1, 0, 2])?;
        let is_of_type = |it, wanted| Ok::<_, der::Error>(at(it, &[0])?.decode_as::<ObjectIdentifier>()? == wanted);
        let info = AnyRef::from_der(at(content, &[1, 0])?.decode_as::<&OctetStringRef>()?.as_bytes())?;
        // After version, policy, imprint, serial number and time, the nonce is the only integer.
        let nonce = fields(info)?.into_iter().skip(5).find(|field| field.tag() == Tag::Integer);
        Ok(is_of_type(token, SIGNED_DATA)?
            && is_of_type(content, TST_INFO)?
            && is_of_type(at(info, &[2, 0])?, SHA_256)?
            && at(info, &[2, 1])?.decode_as::<&OctetStringRef>()?.as_bytes() == self.sha256.0
            && nonce.map(AnyRef::decode_as::<u64>).transpose()? == Some(self.nonce))
    }
}

/// Returns a nested field, following one index for each level.
fn at<'a>(value: AnyRef<'a>, places: &[usize]) -> der::Result<AnyRef<'a>> {
    places.iter().try_fold(value, |outer, place| fields(outer)?.get(*place).copied().ok_or(ErrorKind::Failed.into()))
}

fn fields(value: AnyRef<'_>) -> der::Result<Vec<AnyRef<'_>>> {
    let mut reader = SliceReader::new(value.value())?;
    let mut fields = Vec::new();
    while !reader.is_finished() {
        fields.push(reader.decode()?);
    }
    Ok(fields)
}

#[cfg(test)]
mod tests {
    use super::fuzzing::{ANSWER, QUERY};
    use super::*;

    #[test]
    fn only_the_answer_to_this_query_is_taken() {
        assert_eq!(QUERY.check(ANSWER), Ok(()));
        for other in [Query { nonce: 1, ..QUERY }, Query { sha256: Digest([8; 32]), ..QUERY }] {
            assert!(other.check(ANSWER).unwrap_err().contains("another hash or nonce"));
        }
        let rejection = [0x30, 5, 0x30, 3, 2, 1, 2];
        assert_eq!(QUERY.check(&rejection), Err("it has refused, with status 2".into()));
        for other in [&[0x30, 5, 0x30, 3, 2, 1, 0][..], b"<html>", b""] {
            assert!(QUERY.check(other).unwrap_err().contains("no time stamp"), "{other:?}");
        }
    }

    #[test]
    fn no_truncated_answer_is_taken_nor_one_with_a_changed_hash_or_nonce() {
        assert!((0..ANSWER.len()).all(|end| QUERY.check(&ANSWER[..end]).is_err()));
        let place = |part: &[u8]| ANSWER.windows(part.len()).position(|it| it == part).map(|at| at..at + part.len());
        let signed = [place(&QUERY.sha256.0).unwrap(), place(&QUERY.nonce.to_be_bytes()).unwrap()];
        for (at, bit) in (0..ANSWER.len()).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
            let mut changed = ANSWER.to_vec();
            changed[at] ^= 1 << bit;
            let outcome = QUERY.check(&changed);
            assert!(outcome.is_err() || !signed.iter().any(|part| part.contains(&at)), "byte {at}");
        }
    }
}
