//! This module reads the status and the error code of a request that a bucket has refused.

use object_store::RetryError;
use std::error::Error;
use std::fmt;
use std::iter::successors;

/// The codes with which S3 and Azure refuse to read an object in an offline tier.
const OFFLINE: [&str; 3] = ["InvalidObjectState", "BlobArchived", "BlobBeingRehydrated"];
/// The codes with which S3, Azure and Google refuse every request, whichever object it is for.
const OF_WHOLE_BUCKET: [&str; 8] = [
    "NoSuchBucket",
    "ContainerNotFound",
    "AuthenticationFailed",
    "ExpiredToken",
    "InvalidAccessKeyId",
    "InvalidToken",
    "RequestTimeTooSkewed",
    "SignatureDoesNotMatch",
];
const CODE_BYTES_MAX: usize = 64;

/// A bucket's answer to a request that has failed. It leaves out the bucket's message, which may quote a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The HTTP status.
    pub status: u16,
    /// The store's own name for the error, such as `AccessDenied`. An answer to `HEAD` has none.
    pub code: Option<String>,
}

impl Refusal {
    /// Returns `None` if the bucket has not answered.
    pub fn of(error: &object_store::Error) -> Option<Self> {
        let mut causes = successors(Some(error as &(dyn Error + 'static)), |error| (*error).source());
        let answer = causes.find_map(|cause| cause.downcast_ref::<RetryError>())?;
        Some(Refusal { status: answer.status()?.as_u16(), code: answer.body().and_then(code_in).map(str::to_owned) })
    }

    /// Whether the object exists, but must be restored from an offline tier before it can be read.
    pub fn is_offline(&self) -> bool {
        self.code.as_deref().is_some_and(|code| OFFLINE.contains(&code))
    }

    /// Whether the store is down, overloaded or full, or rejects our credentials, so that another object would fare no
    /// better. A denial or an internal error may well concern only one key.
    pub fn concerns_whole_bucket(&self) -> bool {
        matches!(self.status, 401 | 429 | 502..=504 | 507)
            || self.code.as_deref().is_some_and(|code| OF_WHOLE_BUCKET.contains(&code))
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "status {}", self.status)?;
        self.code.iter().try_for_each(|code| write!(f, ", {code}"))
    }
}

/// Returns the code in an error's XML, unless it is more than a plain word.
fn code_in(body: &str) -> Option<&str> {
    let (code, _) = body.split_once("<Code>")?.1.split_once("</Code>")?;
    let is_plain = code.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    (is_plain && (1..=CODE_BYTES_MAX).contains(&code.len())).then_some(code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_word_counts_as_a_code() {
        assert_eq!(code_in("<Error><Code>SlowDown</Code><Key>secret.pdf</Key></Error>"), Some("SlowDown"));
        for body in ["", "<html>", "<Code></Code>", "<Code>\u{1b}[2J</Code>", "<Code>no end"] {
            assert_eq!(code_in(body), None, "{body:?}");
        }
    }
}
