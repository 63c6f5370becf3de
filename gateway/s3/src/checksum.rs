//! Computes ETags and S3's checksums. Parts and files store a checksum in their metadata, with the name and value of
//! its header.

use crate::headers::text;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use crc_fast::CrcAlgorithm;
use hyper::HeaderMap;
use md5::{Digest, Md5};
use ring::digest;
use s3s::dto::ChecksumType;
use s3s::{S3Result, s3_error};
use std::collections::BTreeSet;
use waybill_ledger::manifest::Metadata;
use waybill_types::hex;

const PREFIX: &str = "x-amz-checksum-";
pub const ALGORITHM: &str = "x-amz-checksum-algorithm";
pub const SDK_ALGORITHM: &str = "x-amz-sdk-checksum-algorithm";
pub const TYPE: &str = "x-amz-checksum-type";

/// Fills in the checksums from some metadata, in any of the many `s3s` outputs that have a field for each algorithm.
macro_rules! with_checksums {
    ($metadata:expr, $output:expr) => {{
        let mut it = $output;
        [it.checksum_crc32, it.checksum_crc32c, it.checksum_crc64nvme, it.checksum_sha1, it.checksum_sha256] =
            $crate::checksum::Algorithm::ALL.map(|algorithm| algorithm.kept($metadata).cloned());
        it
    }};
}
pub(crate) use with_checksums;

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "UPPERCASE")]
pub enum Algorithm {
    Crc32,
    Crc32c,
    Crc64Nvme,
    Sha1,
    Sha256,
}

impl Algorithm {
    pub const ALL: [Self; 5] = [Self::Crc32, Self::Crc32c, Self::Crc64Nvme, Self::Sha1, Self::Sha256];

    pub fn named(name: &str) -> S3Result<Self> {
        let found = Self::ALL.into_iter().find(|it| it.to_string().eq_ignore_ascii_case(name));
        found.ok_or_else(|| s3_error!(InvalidRequest, "the checksums are CRC32, CRC32C, CRC64NVME, SHA1 and SHA256"))
    }

    /// Returns the algorithm of the checksum that a request sends in a header, or announces as a trailer.
    pub fn sent(headers: &HeaderMap) -> S3Result<Option<Self>> {
        let trailers = ["x-amz-trailer", "trailer"].into_iter().filter_map(|name| text(headers, name));
        let names = headers.keys().map(|name| name.as_str()).chain(trailers.flat_map(|list| list.split(',')));
        let checksums: BTreeSet<_> =
            names.map(|name| name.trim().to_ascii_lowercase()).filter(|name| is_checksum(name)).collect();
        let mut names = checksums.iter().filter_map(|name| name.strip_prefix(PREFIX));
        match (names.next(), names.next()) {
            (name, None) => name.map(Self::named).transpose(),
            _ => Err(s3_error!(InvalidRequest, "a request can have one checksum")),
        }
    }

    /// Returns the algorithm that a request names, whether or not it also sends a checksum.
    pub fn asked(headers: &HeaderMap) -> S3Result<Option<Self>> {
        let name = text(headers, ALGORITHM).or(text(headers, SDK_ALGORITHM));
        name.filter(|name| !name.is_empty()).map(Self::named).transpose()
    }

    /// The checksum of no bytes.
    pub fn of_nothing(self) -> String {
        Sum::new(self).finish()
    }

    pub fn header(self) -> String {
        format!("{PREFIX}{self}").to_ascii_lowercase()
    }

    /// Returns this algorithm's checksum from a file's metadata. The metadata may come from a partner, so a value with
    /// unexpected characters is ignored.
    pub fn kept(self, metadata: &Metadata) -> Option<&String> {
        metadata
            .get(&self.header())
            .filter(|it| it.bytes().all(|it| it.is_ascii_alphanumeric() || b"+/=-".contains(&it)))
    }

    /// Returns the CRC and its size in bytes, or `None` if the algorithm is not a CRC.
    pub fn crc(self) -> Option<(CrcAlgorithm, usize)> {
        match self {
            Self::Crc32 => Some((CrcAlgorithm::Crc32IsoHdlc, 4)),
            Self::Crc32c => Some((CrcAlgorithm::Crc32Iscsi, 4)),
            Self::Crc64Nvme => Some((CrcAlgorithm::Crc64Nvme, 8)),
            Self::Sha1 | Self::Sha256 => None,
        }
    }

    /// Computes a file's checksum from the metadata and size of each part. With `is_full` it is the checksum of all
    /// bytes, and otherwise the checksum of the parts' checksums.
    pub async fn of_parts(self, is_full: bool, parts: &[(&Metadata, u64)]) -> Option<String> {
        let sums = parts.iter().map(|(part, size)| Some((BASE64_STANDARD.decode(self.kept(part)?).ok()?, *size)));
        let sums: Vec<_> = sums.collect::<Option<_>>()?;
        if !is_full {
            let mut sum = Sum::new(self);
            sums.iter().for_each(|(part, _)| sum.update(part));
            return Some(format!("{}-{}", sum.finish(), parts.len()));
        }
        let (crc, width) = self.crc()?;
        let number = |bytes: Vec<u8>| bytes.into_iter().fold(0, |number, byte| number << 8 | u64::from(byte));
        let combine = move |sum, (part, size)| crc_fast::checksum_combine(crc, sum, number(part), size);
        // Use a blocking thread, because each of up to 10,000 steps multiplies matrices.
        let whole: u64 = waybill_tasks::blocking(move || sums.into_iter().fold(0, combine)).await;
        Some(BASE64_STANDARD.encode(&whole.to_be_bytes()[8 - width..]))
    }
}

/// Whether the header of this name has a checksum, by any algorithm.
pub fn is_checksum(name: &str) -> bool {
    name.strip_prefix(PREFIX).is_some_and(|rest| !["algorithm", "type", "mode"].contains(&rest))
}

/// Returns the type of the checksum in a file's metadata: composite or full-object.
pub fn kind(metadata: &Metadata) -> Option<ChecksumType> {
    let is_composite = Algorithm::ALL.into_iter().find_map(|it| it.kept(metadata))?.contains('-');
    Some(ChecksumType::from_static(if is_composite { ChecksumType::COMPOSITE } else { ChecksumType::FULL_OBJECT }))
}

/// Computes the ETag of a multipart file from its parts' ETags.
pub fn etag_of_parts(etags: &[&str]) -> Option<String> {
    let mut md5 = Md5::new();
    etags.iter().try_for_each(|etag| hex::decode_array::<16>(etag).map(|bytes| md5.update(bytes)))?;
    Some(format!("{}-{}", hex::encode(&md5.finalize()), etags.len()))
}

/// Hashes the bytes of a file or a part.
pub struct Hashing(Md5, Option<(Algorithm, Sum)>);

/// The result of [`Hashing`].
pub struct Hashes {
    pub etag: String,
    pub checksums: Metadata,
}

impl Hashing {
    pub fn new(algorithm: Option<Algorithm>) -> Self {
        Hashing(Md5::new(), algorithm.map(|algorithm| (algorithm, Sum::new(algorithm))))
    }

    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
        self.1.iter_mut().for_each(|(_, sum)| sum.update(bytes));
    }

    pub fn finish(self) -> Hashes {
        let checksums = self.1.map(|(algorithm, sum)| (algorithm.header(), sum.finish()));
        Hashes { etag: hex::encode(&self.0.finalize()), checksums: checksums.into_iter().collect() }
    }
}

enum Sum {
    Crc(Box<crc_fast::Digest>, usize),
    Sha(Box<digest::Context>),
}

impl Sum {
    fn new(algorithm: Algorithm) -> Self {
        match algorithm.crc() {
            Some((crc, width)) => Sum::Crc(crc_fast::Digest::new(crc).into(), width),
            None if algorithm == Algorithm::Sha1 => {
                Sum::Sha(digest::Context::new(&digest::SHA1_FOR_LEGACY_USE_ONLY).into())
            }
            None => Sum::Sha(digest::Context::new(&digest::SHA256).into()),
        }
    }

    fn update(&mut self, bytes: &[u8]) {
        match self {
            Sum::Crc(crc, _) => crc_fast::Digest::update(crc, bytes),
            Sum::Sha(sha) => sha.update(bytes),
        }
    }

    fn finish(self) -> String {
        match self {
            Sum::Crc(crc, width) => {
                BASE64_STANDARD.encode(&crc_fast::Digest::finalize(&crc).to_be_bytes()[8 - width..])
            }
            Sum::Sha(sha) => BASE64_STANDARD.encode(sha.finish()),
        }
    }
}
