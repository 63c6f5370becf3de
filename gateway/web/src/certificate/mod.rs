//! This module makes delivery certificates, and the checker that verifies them in a browser.
//!
//! A certificate is one HTML page that contains a receipt and says in words what the receipt proves.
//!
//! ```text
//! receipt -> verified stories -> words, for readers without scripts ---.
//!    |       genesis, first bodies, marks -> context ------------------+-> page <- checker (assets/*.js)
//!    '-----------------------------------------------------------------'
//! ```
//!
//! # Invariants
//! - The page depends only on the receipts, the signed genesis and the marks, so a verifier can detect edits by
//!   [writing it again](compare).
//! - The checker parses the same receipt as `waybill receipt verify`. The context repeats no fact of the receipt, and
//!   everything in it except the marks can be verified.
//! - Where scripts run, the page shows no content that its script has not checked.
//! - The page is ASCII and does not depend on the style of line endings, so that sending it by email cannot break it.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | `batches` | the parts of the stories that the page shows |
//! | `schemas` | choosing and verifying the schemas by which records are read |
//! | `records` | the marked records, in legible form |
//! | `signed` | who signed for what, which the checker renders again from the verified bytes |
//! | `summary` | the first sentence, which the checker also renders again |
//! | `ledger` | the times and the witnesses, which only `waybill receipt verify` checks |
//! | `document` | the certificate's page and the checker's page, with their script and style |

mod batches;
mod document;
mod ledger;
mod records;
mod schemas;
mod signed;
mod summary;

pub use document::{checker, policy};
pub use schemas::{FoundSchemas, WantedSchemas, schemas_in};

use batches::{Batch, Room, take_records};
use bytes::Bytes;
use std::collections::btree_map::{BTreeMap, Entry};
use waybill_ledger::genesis::{Agreement, Genesis};
use waybill_receipts::receipt;
use waybill_receipts::receipt::{Page, ReadBatch, Story, VerifyError};
use waybill_types::{Codec, Offset, OrgId, Signature, codec_struct};

/// The size of the largest receipt that goes into a certificate. Email allows little more.
pub const RECEIPT_BYTES_MAX: usize = 16 << 20;
const BATCHES_MAX: usize = 100;
/// The number of marks is limited because each record is compared with every mark.
const MARKS_MAX: usize = 256;

/// A range of records that the certificate is about, as opposed to their neighbours in a batch. A certificate without
/// marks is about all of its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The records' partition, or `None` for every partition.
    pub partition: Option<u32>,
    /// The first offset.
    pub first: Offset,
    /// The last offset.
    pub last: Offset,
}
codec_struct!(Mark { partition, first, last });

impl Mark {
    /// Whether a certificate with these marks is about the record at an offset.
    fn any_covers(marks: &[Mark], partition: u32, offset: Offset) -> bool {
        let covers = |mark: &Mark| {
            mark.partition.is_none_or(|only| only == partition) && (mark.first..=mark.last).contains(&offset)
        };
        marks.is_empty() || marks.iter().any(covers)
    }
}

/// Why no certificate can be made from a receipt.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// The receipt is invalid.
    #[error("the receipt proves nothing: {0}")]
    Invalid(#[from] VerifyError),
    /// The receipt is too large for a page, or there are too many batches or marks.
    #[error(
        "a certificate takes {BATCHES_MAX} batches, {MARKS_MAX} matches and {} MiB at most: choose fewer records, or use a \
         plain receipt",
        RECEIPT_BYTES_MAX >> 20
    )]
    TooLarge,
    /// The receipt is in the text format, format 1.
    #[error("a certificate needs a receipt of format 2 or later: export it again, without `--format 1`")]
    InText,
    /// The receipt lacks a root's signature for a key, so a browser could not trace that key to its root.
    #[error("a certificate needs the roots' signatures for all keys, which receipts have from rules 0.3 on")]
    KeysNotCertified,
    /// This founder's root has not signed the genesis, so a browser could not trace the founder's keys to it.
    #[error(
        "the root of {0} has not signed this genesis file, so no browser could check its keys. Use a node's own copy or, for \
         `waybill dev`, a new data directory"
    )]
    GenesisNotSigned(OrgId),
}

/// A verifier's finding on the text of a certificate whose receipt is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wording {
    /// The text says exactly what the receipt proves.
    Intact,
    /// The text differs from what this release writes, and the page claims to come from another release.
    OfAnotherRelease,
}

impl Wording {
    /// Returns the sentence with which a verifier ends its output.
    pub fn sentence(self) -> &'static str {
        match self {
            Wording::Intact => "The certificate's page is unchanged: it says what its receipt proves.",
            Wording::OfAnotherRelease => {
                "PAGE NOT CHECKED: its text differs from what this release writes. It claims another release, and may have been \
                 edited. Rely only on what is shown here."
            }
        }
    }
}

/// What a browser needs besides the receipt.
struct Context {
    /// The encoded genesis, whose hash is in the receipt.
    genesis: Bytes,
    /// The founders' signatures on the genesis, which tie their first keys to their roots.
    signatures: Vec<(OrgId, Signature)>,
    /// The first body of each partition's ledger. The browser needs it because every envelope signs its hash.
    first_bodies: Vec<Bytes>,
    marks: Vec<Mark>,
}
codec_struct!(Context { genesis, signatures, first_bodies, marks });

impl Context {
    const BLOCK: &str = "waybill-context";
}

/// Verifies a receipt, and returns its certificate. `schemas` are the receipts of the schemas to carry.
pub fn write(
    receipt: &[u8],
    schemas: &[Bytes],
    agreement: &Agreement,
    marks: &[Mark],
    read: ReadBatch,
) -> Result<String, CertificateError> {
    let signatures = agreement.signatures().map(|(org, signature)| (org.clone(), *signature)).collect();
    assemble(receipt, schemas, &agreement.genesis, signatures, marks, read)
}

/// Verifies the schemas that a page carries, and checks that the page has not been edited since its export. Line
/// ends and empty lines do not count.
pub fn compare(page: &Page, genesis: &Genesis, read: ReadBatch) -> Result<Wording, VerifyError> {
    fn lines(text: &str) -> impl Iterator<Item = &str> {
        text.lines().filter(|line| !line.is_empty() && document::release_in(line).is_none())
    }
    let receipt = page.block(Page::RECEIPT)?;
    let schemas = schemas_in(page)?;
    // The schemas are evidence, so they must hold whichever release has worded the page.
    if !schemas.is_empty() {
        let stories = receipt::stories(&receipt[..], genesis)?;
        schemas::Block::verified(&schemas, stories.topic().ok_or(VerifyError::EditedPage)?, genesis, read)?;
    }
    let is_intact = page.block(Context::BLOCK).is_ok_and(|context| {
        Context::from_bytes(&context).is_ok_and(|Context { signatures, marks, .. }| {
            assemble(&receipt, &schemas, genesis, signatures, &marks, read)
                .is_ok_and(|own| lines(&own).eq(lines(page.text())))
        })
    });
    match page.text().lines().find_map(document::release_in) {
        _ if is_intact => Ok(Wording::Intact),
        Some(release) if release != document::RELEASE => Ok(Wording::OfAnotherRelease),
        _ => Err(VerifyError::EditedPage),
    }
}

fn check_size(receipt: &[u8], marks: &[Mark]) -> Result<(), CertificateError> {
    if receipt.len() > RECEIPT_BYTES_MAX || marks.len() > MARKS_MAX {
        return Err(CertificateError::TooLarge);
    }
    Ok(())
}

fn assemble(
    receipt: &[u8],
    schemas: &[Bytes],
    genesis: &Genesis,
    signatures: Vec<(OrgId, Signature)>,
    marks: &[Mark],
    read: ReadBatch,
) -> Result<String, CertificateError> {
    check_size(receipt, marks)?;
    let stories = receipt::stories(receipt, genesis)?.reading(read);
    let topic = stories.topic().ok_or(CertificateError::InText)?.clone();
    let (schema_block, schemas) = schemas::Block::verified(schemas, &topic, genesis, read)?;
    // A browser must be able to trace the key of each of these organisations to its root.
    let check_keys = |story: &Story, also: Option<&OrgId>| {
        let has_signed = |org: &OrgId| signatures.iter().any(|(signer, _)| signer == org);
        let is_founder = |org: &OrgId| genesis.organisations.iter().any(|founder| founder.id == *org);
        match story.parties.iter().map(|party| &party.org).chain(also).find(|org| is_founder(org) && !has_signed(org)) {
            _ if !story.keys_are_certified => Err(CertificateError::KeysNotCertified),
            Some(org) => Err(CertificateError::GenesisNotSigned(org.clone())),
            None => Ok(()),
        }
    };
    schemas.iter().try_for_each(|schema| check_keys(&schema.story, Some(&topic.owner)))?;

    let mut batches: Vec<Batch> = Vec::new();
    let mut room = Room::of_printout();
    let mut schemas_of = BTreeMap::new();
    for story in stories {
        let mut story = story?;
        check_keys(&story, None)?;
        let records = take_records(&mut story);
        let of_sender = match schemas_of.entry(story.events[0].org.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => unknown.insert(schemas::of_sender(&schemas, &story.events[0].org)?),
        };
        let batch = match batches.last_mut().filter(|batch| batch.has(&story)) {
            Some(batch) => {
                batch.merge(story);
                batch
            }
            None => batches.push_mut(Batch::new(story)),
        };
        batch.add_records(&records, marks, of_sender, &mut room);
        if batches.len() > BATCHES_MAX {
            return Err(CertificateError::TooLarge);
        }
    }

    let mut partitions: Vec<u32> = batches.iter().map(|batch| batch.story.partition).collect();
    partitions.dedup();
    let first_body = |partition| topic.first_body(partition, &genesis.founders()).to_bytes();
    let first_bodies = partitions.into_iter().map(first_body).collect();
    let context = Context { genesis: genesis.to_bytes(), signatures, first_bodies, marks: marks.to_vec() };
    let context = context.to_bytes();
    let schema_block = schema_block.to_bytes();
    let mut blocks = vec![(Page::RECEIPT, receipt), (Context::BLOCK, &context)];
    blocks.extend((!schemas.is_empty()).then_some((schemas::Block::NAME, &schema_block[..])));
    Ok(document::certificate(&batches, &schemas, &blocks))
}
