//! Implements [`Machine`] for the global and the organisation ledger.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use waybill_ledger::global::{GlobalLedger, SnapshotError};
use waybill_ledger::organisation::Organisation;
use waybill_storage::archive::Archive;
use waybill_storage::fault::{Cause, Fault};
use waybill_storage::files::remove_dir;

use super::machine::Machine;

/// The largest organisation ledger snapshot that we accept. Its own limits keep it far smaller.
const ORGANISATION_SNAPSHOT_BYTES_MAX: u64 = 4 << 30;

/// The global ledger, which stores its state and its `meta` in the archive.
pub struct GlobalMachine {
    ledger: Arc<GlobalLedger>,
    /// The directory in which snapshots are verified. They can be as large as the whole ledger.
    scratch: PathBuf,
}

impl GlobalMachine {
    /// Wraps the node's global ledger. `scratch` must be a directory that nothing else uses.
    pub fn new(ledger: Arc<GlobalLedger>, scratch: PathBuf) -> Self {
        GlobalMachine { ledger, scratch }
    }
}

impl Machine for GlobalMachine {
    fn applied(&self) -> Option<Bytes> {
        self.ledger.applied()
    }

    fn apply(&self, meta: Bytes, command: Option<&Bytes>) -> io::Result<Bytes> {
        match command {
            Some(command) => Ok(self.ledger.apply(&meta, command).map_err(Fault::of)?),
            None => {
                self.ledger.advance(&meta);
                Ok(Bytes::new())
            }
        }
    }

    fn write_snapshot(&self, out: &mut dyn Write) -> io::Result<Bytes> {
        let meta = self.ledger.write_snapshot(out).map_err(io::Error::other)?;
        meta.ok_or_else(|| io::Error::other("nothing was applied yet"))
    }

    /// Installs the snapshot into a scratch ledger, which checks every block against its cluster's certificate. So a
    /// member of another organisation can neither inject data nor stop this member with a bad snapshot.
    fn verify_snapshot(&self, meta: &Bytes, input: &mut dyn Read) -> io::Result<Vec<BTreeSet<u64>>> {
        // Remove whatever a killed process left behind.
        remove_dir(&self.scratch)?;
        let archive = Archive::open(&self.scratch).map_err(io::Error::other)?;
        let ledger = GlobalLedger::open(archive, self.ledger.genesis().clone()).map_err(io::Error::other)?;
        let proved = ledger.install_snapshot(input).map_err(io::Error::other);
        let generations = generations_of(&ledger);
        drop(ledger);
        remove_dir(&self.scratch)?;
        if proved?.as_ref() != Some(meta) {
            return Err(io::Error::other("the snapshot does not match its log id"));
        }
        Ok(generations)
    }

    fn install_snapshot(&self, meta: Bytes, input: &mut dyn Read) -> io::Result<()> {
        let installed = self.ledger.install_snapshot(input).map_err(|error| match error {
            SnapshotError::Io(error) => error,
            SnapshotError::Store(error) => Fault::of(error).into(),
            other => io::Error::other(other),
        })?;
        if installed == Some(meta) { Ok(()) } else { Err(io::Error::other("the snapshot does not match its log id")) }
    }
}

/// The generations of the core's nodes according to a global ledger. They are the members of its Raft group.
fn generations_of(ledger: &GlobalLedger) -> Vec<BTreeSet<u64>> {
    let system = ledger.system();
    let generations = system.roster().generations().iter();
    generations.map(|nodes| nodes.iter().map(|node| u64::from(node.0)).collect()).collect()
}

/// An organisation's own ledger. It lives in memory, and is restored from snapshot and log when the node starts.
pub struct OrganisationMachine {
    ledger: Arc<Organisation>,
    /// The global ledger, which is told of changes to our private topics and erasures before their commands are
    /// answered.
    directory: Arc<GlobalLedger>,
    /// Held while state and `meta` change together.
    applied: Mutex<Option<Bytes>>,
}

impl OrganisationMachine {
    /// Wraps the node's copy of its organisation's ledger, which must be empty.
    pub fn new(ledger: Arc<Organisation>, directory: Arc<GlobalLedger>) -> Self {
        OrganisationMachine { ledger, directory, applied: Mutex::new(None) }
    }
}

impl Machine for OrganisationMachine {
    fn applied(&self) -> Option<Bytes> {
        self.applied.lock().clone()
    }

    fn apply(&self, meta: Bytes, command: Option<&Bytes>) -> io::Result<Bytes> {
        let mut applied = self.applied.lock();
        let answer = command.map(|command| self.ledger.apply(command)).unwrap_or_default();
        *applied = Some(meta);
        Ok(answer)
    }

    /// Publishes the organisation's own erasures and private topics to the global ledger. This happens once per batch
    /// rather than per command, because the global ledger then shares the tables, and the next change has to copy them.
    fn end_batch(&self) {
        self.directory.follow_own_erasures(self.ledger.own_erasures());
        self.directory.follow_home(self.ledger.home());
    }

    fn write_snapshot(&self, out: &mut dyn Write) -> io::Result<Bytes> {
        let (meta, snapshot) = {
            let applied = self.applied.lock();
            (applied.clone(), self.ledger.snapshot())
        };
        out.write_all(&snapshot)?;
        meta.ok_or_else(|| io::Error::other("nothing was applied yet"))
    }

    /// Nothing to verify: all members belong to one organisation, and installing a malformed snapshot changes nothing.
    /// The list of members is on another ledger.
    fn verify_snapshot(&self, _meta: &Bytes, _input: &mut dyn Read) -> io::Result<Vec<BTreeSet<u64>>> {
        Ok(Vec::new())
    }

    fn install_snapshot(&self, meta: Bytes, input: &mut dyn Read) -> io::Result<()> {
        let snapshot = read(input)?;
        let mut applied = self.applied.lock();
        // The snapshot's digest has been verified, so what does not decode is no damage.
        self.ledger.install(&snapshot).map_err(|error| Fault::new(Cause::OtherFormat, error))?;
        self.end_batch();
        *applied = Some(meta);
        Ok(())
    }
}

fn read(input: &mut dyn Read) -> io::Result<Bytes> {
    let mut snapshot = Vec::new();
    input.take(ORGANISATION_SNAPSHOT_BYTES_MAX).read_to_end(&mut snapshot)?;
    Ok(snapshot.into())
}
