//! This module defines a manifest, the record that commits a file.
//!
//! The record's key is the file's name, and its value is a `Manifest` in JSON. A manifest is a payload, so no ledger
//! contains it.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use waybill_types::{Digest, Offset};

/// The longest name, as in S3.
pub const NAME_BYTES_MAX: usize = 1024;
/// The maximum size of a file's metadata as JSON, in bytes. S3 allows 2 KB of user metadata, in addition to headers
/// such as `Content-Type`.
pub const METADATA_BYTES_MAX: usize = 4096;
/// Key and value are padded to this size, or to the next power of two, so that the ledger does not show how long a name
/// is.
const PADDED_BYTES: usize = 1024;

/// Names and values that travel with a file. By convention they are its headers in S3, in lower case.
pub type Metadata = BTreeMap<String, String>;

/// The description of a file: its name, size, hash and chunks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The file's name. It may come from another organisation, and need not be safe to use as a path.
    pub name: String,
    /// The file's size in bytes.
    pub size: u64,
    /// The SHA-256 of the whole file, as `sha256sum` prints it.
    #[serde(with = "in_hex")]
    pub sha256: Digest,
    /// The file's metadata. Like the name, it may come from another organisation.
    pub metadata: Metadata,
    /// How many chunks it has.
    pub chunks: u64,
    /// The RFC 6962 root over the commitments of its chunks, in the file's order.
    #[serde(with = "in_hex")]
    pub root: Digest,
    /// The offset of the note that says whose chunks make up the file. Without such a note, the first writer's chunks
    /// do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layout: Option<Offset>,
    /// S3's ETag without its quotes, if the file came that way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etag: Option<String>,
    /// Whether the sender read the file in place from an original, which no erasure touches.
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
        // Require an object, because serde would also accept the fields as an array.
        let is_valid =
            value.starts_with(b"{") && key == manifest.name.as_bytes() && manifest.etag.as_deref().is_none_or(is_etag);
        if is_valid { Ok(manifest) } else { Err(ManifestError::Malformed) }
    }

    /// The record's value as it is stored.
    pub fn padded(&self) -> Vec<u8> {
        padded(self, self.name.len())
    }

    /// Returns the file's ETag for S3. A file that was not uploaded through S3 gets an ETag in the form of a multipart
    /// upload's, so that no client takes it for an MD5.
    pub fn etag(&self) -> String {
        self.etag.clone().unwrap_or_else(|| format!("{}-1", waybill_types::hex::Hex(&self.sha256.0[..16])))
    }
}

/// Checks the name and metadata that a user gives a file.
pub fn check(name: &str, metadata: &Metadata) -> Result<(), ManifestError> {
    match json(metadata).len() {
        _ if !(1..=NAME_BYTES_MAX).contains(&name.len()) => Err(ManifestError::NameLength(name.len())),
        _ if name.contains(char::is_control) => Err(ManifestError::NameControl),
        bytes if bytes > METADATA_BYTES_MAX => Err(ManifestError::MetadataLength(bytes)),
        _ => Ok(()),
    }
}

/// Renders a record's value as JSON and pads it with spaces. The padding takes account of the record's key, which has
/// `key_bytes` bytes.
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
