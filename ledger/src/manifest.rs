//! The record that commits a file. Its key is the file's name, and its value this JSON. It is a payload, so no ledger has it.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use waybill_types::{Digest, Offset};

/// The longest name, as in S3.
pub const NAME_BYTES_MAX: usize = 1024;
/// The most metadata of a file, as JSON. S3 allows users 2 KB, beside headers such as `Content-Type`.
pub const METADATA_BYTES_MAX: usize = 4096;
/// Key and value are padded to this size, or to the next power of two, so that the ledger does not show how long a name is.
const PADDED_BYTES: usize = 1024;

/// Names and values that travel with a file. By convention they are its headers in S3, in lower case.
pub type Metadata = BTreeMap<String, String>;

/// What a file is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// Another organisation's text, which need not be a safe path.
    pub name: String,
    /// In bytes.
    pub size: u64,
    /// Of the whole file, as `sha256sum` prints it.
    #[serde(with = "in_hex")]
    pub sha256: Digest,
    /// Also another organisation's text.
    pub metadata: Metadata,
    /// How many chunks it has.
    pub chunks: u64,
    /// The RFC 6962 root over the commitments of its chunks, in the file's order.
    #[serde(with = "in_hex")]
    pub root: Digest,
    /// The note that says whose chunks make up the file. Without one they are the first writer's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layout: Option<Offset>,
    /// S3's ETag without its quotes, if the file came that way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etag: Option<String>,
    /// The sender read it from an original, which no erasure touches.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub in_place: bool,
}

/// Why a file cannot have this manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ManifestError {
    /// The name is empty or too long.
    #[error("a file's name must have 1 to {NAME_BYTES_MAX} bytes, and this one has {0}")]
    NameLength(usize),
    /// The name could not be shown in a terminal or a listing.
    #[error("a file's name cannot have control characters, such as a line break: rename it")]
    NameControl,
    /// There is too much metadata.
    #[error("a file's metadata can have {METADATA_BYTES_MAX} bytes, and this has {0}")]
    MetadataLength(usize),
    /// It is not a manifest, or its key is not its name.
    #[error("the record is not a file's manifest")]
    Malformed,
}

impl Manifest {
    /// Reads a record, with or without its padding.
    pub fn parse(key: &[u8], value: &[u8]) -> Result<Self, ManifestError> {
        let manifest: Manifest = serde_json::from_slice(value).map_err(|_| ManifestError::Malformed)?;
        check(&manifest.name, &manifest.metadata)?;
        let is_etag = |etag: &str| etag.len() <= 40 && etag.bytes().all(|it| it.is_ascii_hexdigit() || it == b'-');
        // serde would also take the fields as an array.
        let is_valid =
            value.starts_with(b"{") && key == manifest.name.as_bytes() && manifest.etag.as_deref().is_none_or(is_etag);
        if is_valid { Ok(manifest) } else { Err(ManifestError::Malformed) }
    }

    /// The record's value as it is stored.
    pub fn padded(&self) -> Vec<u8> {
        padded(self, self.name.len())
    }

    /// S3's ETag. A file that came another way gets one in the form of a multipart upload's, which no client takes for an MD5.
    pub fn etag(&self) -> String {
        self.etag.clone().unwrap_or_else(|| format!("{}-1", waybill_types::hex::Hex(&self.sha256.0[..16])))
    }
}

/// Checks what a user gives a file.
pub fn check(name: &str, metadata: &Metadata) -> Result<(), ManifestError> {
    match json(metadata).len() {
        _ if !(1..=NAME_BYTES_MAX).contains(&name.len()) => Err(ManifestError::NameLength(name.len())),
        _ if name.contains(char::is_control) => Err(ManifestError::NameControl),
        bytes if bytes > METADATA_BYTES_MAX => Err(ManifestError::MetadataLength(bytes)),
        _ => Ok(()),
    }
}

/// JSON followed by spaces, for a record whose key has this length.
pub fn padded(value: &impl Serialize, key_bytes: usize) -> Vec<u8> {
    let mut value = json(value);
    value.resize((key_bytes + value.len()).next_power_of_two().max(PADDED_BYTES) - key_bytes, b' ');
    value
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("all keys are strings")
}

mod in_hex {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};
    use waybill_types::{Digest, hex};

    pub fn serialize<S: Serializer>(digest: &Digest, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(digest)
    }

    pub fn deserialize<'a, D: Deserializer<'a>>(deserializer: D) -> Result<Digest, D::Error> {
        hex::decode_array(&String::deserialize(deserializer)?).map(Digest).ok_or_else(|| Error::custom("not a SHA-256"))
    }
}
