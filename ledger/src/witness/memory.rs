//! This module stores the last checkpoint that a witness has signed for each ledger.
//!
//! Unlike the archive, this record cannot be rebuilt, so it has a file of its own. The file is a sequence of frames
//! `length: u32 | list of Countersigned | CRC-32C: u32`, one for each sync. Later entries replace earlier ones, and the
//! file is rewritten when most of it is outdated.

use super::Countersigned;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{self, ErrorKind, Write};
use std::path::PathBuf;
use waybill_storage::files::{self, Readers};
use waybill_types::codec::Reader;
use waybill_types::{Codec, LedgerId};

/// The file may hold this many outdated entries, or as many as current ones if those are more.
const OUTDATED_MAX: usize = if cfg!(test) { 4 } else { 1024 };

/// A witness's durable memory.
#[derive(Debug)]
pub struct SignedCheckpoints {
    path: PathBuf,
    signed: BTreeMap<LedgerId, Countersigned>,
    /// How many entries the file has. `None` if nothing can be appended, because it is missing or its end may be torn.
    entries: Option<usize>,
}

impl SignedCheckpoints {
    /// Reads the file, if there is one. A torn last frame is ignored, because its signatures never left the node. Any
    /// other damage is an error.
    pub fn open(path: PathBuf) -> io::Result<Self> {
        let mut input = Reader::new(match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Bytes::new(),
            read => read?.into(),
        });
        let mut signed = BTreeMap::new();
        let mut is_first = true;
        while input.remaining() > 0 {
            let frame = <(Bytes, u32)>::decode(&mut input).ok();
            let is_cut_short = frame.is_none();
            let body = frame.filter(|(body, checksum)| crc32c::crc32c(body) == *checksum);
            let Some(entries) = body.and_then(|(body, _)| Vec::<Countersigned>::from_bytes(&body).ok()) else {
                let rest = input.take(input.remaining()).unwrap_or_default();
                // The first frame is written atomically, so it cannot be torn.
                if is_first || !is_cut_short && rest.iter().any(|byte| *byte != 0) {
                    return Err(io::Error::new(ErrorKind::InvalidData, "it is damaged"));
                }
                break;
            };
            signed.extend(entries.into_iter().map(|entry| (entry.certificate.checkpoint.ledger, entry)));
            is_first = false;
        }
        Ok(SignedCheckpoints { path, signed, entries: None })
    }

    /// The highest checkpoint of a ledger that was signed.
    pub fn last(&self, ledger: LedgerId) -> Option<&Countersigned> {
        self.signed.get(&ledger)
    }

    /// Makes new countersignatures durable. They must not leave the node unless this succeeds. Ledgers for which
    /// `deleted` is true are forgotten when the file is next rewritten.
    pub fn remember(&mut self, new: Vec<Countersigned>, deleted: impl Fn(LedgerId) -> bool) -> io::Result<()> {
        let count = new.len();
        let limit = self.signed.len() + self.signed.len().max(OUTDATED_MAX);
        let by_ledger = |entry: Countersigned| (entry.certificate.checkpoint.ledger, entry);
        if let Some(entries) = self.entries.take().filter(|entries| entries + count <= limit) {
            let mut file = OpenOptions::new().append(true).open(&self.path)?;
            file.write_all(&frame(&new))?;
            file.sync_data()?;
            self.signed.extend(new.into_iter().map(by_ledger));
            self.entries = Some(entries + count);
        } else {
            let mut all = self.signed.clone();
            all.retain(|ledger, _| !deleted(*ledger));
            all.extend(new.into_iter().map(by_ledger));
            files::replace(&self.path, &frame(&all.values().cloned().collect::<Vec<_>>()), Readers::All)?;
            self.entries = Some(all.len());
            self.signed = all;
        }
        Ok(())
    }
}

fn frame(entries: &impl Codec) -> Bytes {
    let body = entries.to_bytes();
    let checksum = crc32c::crc32c(&body);
    (body, checksum).to_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::TopicId;
    use waybill_types::fuzzing::sample_certificate;

    fn ledger(partition: u32) -> LedgerId {
        LedgerId::new(TopicId([1; 16]), partition)
    }

    fn entry(partition: u32, height: u64) -> Vec<Countersigned> {
        let mut certificate = sample_certificate();
        certificate.checkpoint.ledger = ledger(partition);
        certificate.checkpoint.height = height;
        vec![certificate.into()]
    }

    #[test]
    fn it_survives_restarts_and_torn_writes_stays_small_and_reports_damage() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("countersigned");
        let heights = || {
            let memory = SignedCheckpoints::open(path.clone())?;
            io::Result::Ok([0, 1, 2].map(|at| memory.last(ledger(at)).map(|last| last.certificate.checkpoint.height)))
        };
        let mut memory = SignedCheckpoints::open(path.clone()).unwrap();
        memory.remember([entry(0, 7), entry(2, 1)].concat(), |_| false).unwrap();
        for height in 1..=50 {
            memory.remember(entry(1, height), |other| other == ledger(2)).unwrap();
            assert_eq!(heights().unwrap()[..2], [Some(7), Some(height)]);
        }
        assert_eq!(heights().unwrap()[2], None, "its topic is deleted");
        let whole = std::fs::read(&path).unwrap();
        assert!(whole.len() < 8 * frame(&entry(0, 0)).len());

        for torn in [&frame(&entry(1, 51))[..40], &[0; 64]] {
            std::fs::write(&path, [&whole[..], torn].concat()).unwrap();
            assert_eq!(heights().unwrap(), [Some(7), Some(50), None]);
        }
        SignedCheckpoints::open(path.clone()).unwrap().remember(entry(1, 52), |_| false).unwrap();
        assert_eq!(heights().unwrap(), [Some(7), Some(52), None]);

        let mut damaged = whole;
        damaged[20] ^= 1;
        std::fs::write(&path, damaged).unwrap();
        assert_eq!(heights().unwrap_err().kind(), ErrorKind::InvalidData);
    }
}
