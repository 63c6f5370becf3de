//! Opens and closes the node's journal and archive.

pub(super) mod recovery;
pub(super) mod small_file;

use super::NodeError;
use crate::replica::{stream_of, void_record};
use recovery::{Recovery, applied_by_stream};
use small_file::SmallFile;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_identity::Identity;
use waybill_ledger::genesis::Genesis;
use waybill_ledger::global::{GlobalLedger, StoreError};
use waybill_ledger::partition::applied_heights;
use waybill_ledger::rebuild;
use waybill_storage::archive::Archive;
use waybill_storage::fault::Fault;
use waybill_storage::files;
use waybill_storage::journal::Journal;
use waybill_storage::table::{Table, TableError};
use waybill_tasks::spawn_blocking;
use waybill_types::{Codec, Height, LedgerId};

/// The name of the file with the [`Rewinds`] that the next start carries out.
pub const REWINDS_FILE: &str = "rewinds";
const CLOSED_WITHIN: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// For each ledger that is to be rewound, the last block to keep.
pub type Rewinds = BTreeMap<LedgerId, Height>;

/// Reads the rewinds that the next start in this directory carries out. If their file is damaged, the node keeps its
/// branches for now, and finds them again.
pub fn pending_rewinds(dir: &Path) -> Result<Rewinds, Fault> {
    Ok(SmallFile::new(dir.join(REWINDS_FILE)).load_or_replace(Rewinds::new)?.unwrap_or_default())
}

/// What all ledgers of a node share on disk.
#[derive(Clone)]
pub(crate) struct Storage {
    pub(crate) journal: Arc<Journal>,
    pub(crate) archive: Archive,
    /// Whether the archive was damaged, and has been rebuilt.
    pub(crate) was_salvaged: bool,
}

impl Storage {
    /// Opens the archive and the journal. Also returns the global ledger, and what the journal holds beyond the
    /// archive.
    pub(crate) fn open(
        dir: &Path,
        genesis: &Arc<Genesis>,
        identity: &Identity,
        segment_bytes: u64,
        preallocate: bool,
    ) -> Result<(Self, GlobalLedger, Recovery), NodeError> {
        let rewinds = pending_rewinds(dir).map_err(NodeError::File)?;
        let (archive, global, was_salvaged) = open_archive(&dir.join("archive"), genesis, &rewinds)?;
        remove_old_state(&dir.join("state"));
        let failed = |reason| NodeError::State { dir: dir.join("archive"), reason };
        let applied = applied_by_stream(applied_heights(&archive).map_err(|error| failed(Fault::of(error)))?);
        let deleted = global.deleted_ledgers(None).into_iter().map(stream_of).collect();
        let (journal, mut recovery) =
            recovery::open_journal(&dir.join("journal"), identity, &applied, &deleted, segment_bytes, preallocate)?;
        if !rewinds.is_empty() {
            void_records(&journal, &mut recovery, &rewinds).map_err(failed)?;
            files::store(&dir.join(REWINDS_FILE), &Rewinds::new().to_bytes())
                .map_err(|error| failed(Fault::of(error)))?;
        }
        Ok((Storage { journal, archive, was_salvaged }, global, recovery))
    }

    pub(crate) async fn close(&self) {
        let Storage { journal, archive, .. } = self.clone();
        let closed = spawn_blocking("storage", move || {
            journal.close();
            archive.flush()
        });
        if let Ok(Err(error)) = closed.await {
            // Not fatal: the state can be rebuilt from the journal.
            tracing::warn!(%error, "the derived state could not be flushed");
        }
    }
}

/// Waits a while for the archive in a node's directory to be closed. Raft's own tasks may hold it for a moment after a
/// shutdown.
pub(crate) async fn wait_until_closed(dir: &Path) {
    // This polls because the archive's lock is a file lock. Another process may hold it, and the system offers no way
    // to wait for such a lock with a time limit.
    let deadline = Instant::now() + CLOSED_WITHIN;
    while Table::is_open(&dir.join("archive")) && Instant::now() < deadline {
        sleep(LOOK_EVERY).await;
    }
}

/// Opens the archive. Also returns whether it was damaged beyond repair, and has been salvaged.
fn open_archive(
    dir: &Path,
    genesis: &Arc<Genesis>,
    rewinds: &Rewinds,
) -> Result<(Archive, GlobalLedger, bool), NodeError> {
    let open = || {
        let archive = Archive::open(dir)?.reading_through(waybill_tasks::off_worker);
        for (ledger, last) in rewinds {
            rebuild::reset(&archive, *ledger, *last)?;
        }
        if !rewinds.is_empty() {
            archive.flush()?;
        }
        applied_heights(&archive)?;
        let global = GlobalLedger::open(archive.clone(), genesis.clone())?;
        Ok::<_, StoreError>((archive, global))
    };
    let failed = |reason| NodeError::State { dir: dir.to_path_buf(), reason };
    let salvaged = dir.with_extension("salvaged");
    if !dir.exists() && salvaged.exists() {
        fs::rename(&salvaged, dir).map_err(|error| failed(Fault::of(error)))?;
    }
    // Try twice, because damage that a read has found is repaired by the next opening. If that fails, salvage the
    // readable rows, and as a last resort start with an empty archive.
    let mut opened = open().or_else(|_| open());
    let mut was_salvaged = false;
    for keeps_rows in [true, false] {
        if let Err(error @ (StoreError::Archive(TableError::Damaged { .. }) | StoreError::Corrupt { .. })) = &opened {
            tracing::error!(%error, "the archive is rebuilt from what can be read of it, from the journal, and from other nodes");
            salvage(dir, &salvaged, keeps_rows).map_err(failed)?;
            was_salvaged = true;
            opened = open();
        }
    }
    match opened {
        Ok((archive, global)) => Ok((archive, global, was_salvaged)),
        Err(StoreError::NewerRules(rules)) => Err(NodeError::Outdated(rules)),
        Err(error) => Err(failed(Fault::of(error))),
    }
}

/// Replaces a damaged archive by one that is built in `new`. The old one may have the only copy of something, and is
/// never deleted.
fn salvage(dir: &Path, new: &Path, keeps_rows: bool) -> Result<(), Fault> {
    files::remove_dir(new).map_err(Fault::of)?;
    let archive = Archive::open(new)?;
    match keeps_rows.then(|| Archive::open_damaged(dir)) {
        Some(Ok(damaged)) => {
            let ledgers = rebuild::salvage(&damaged, &archive)?.len();
            tracing::warn!(ledgers, "these ledgers may have lost rows, and are executed again");
        }
        Some(Err(TableError::Damaged { .. })) | None => {
            tracing::error!("nothing of the archive can be used, so all ledgers are affected")
        }
        Some(Err(error)) => return Err(error.into()),
    }
    archive.flush()?;
    drop(archive);
    let aside = dir.with_extension(format!("damaged-{}", crate::wall_ms() + u64::from(!keeps_rows)));
    fs::rename(dir, &aside).map_err(Fault::of)?;
    tracing::warn!(aside = %aside.display(), "the damaged archive is kept: delete it once nothing is missing");
    fs::rename(new, dir).map_err(Fault::of)
}

/// Voids the journal's records of rewound ledgers, so that recovery does not bring back the discarded blocks.
fn void_records(journal: &Journal, recovery: &mut Recovery, rewinds: &Rewinds) -> Result<(), Fault> {
    let (durable, is_durable) = std::sync::mpsc::channel();
    for stream in rewinds.keys().copied().map(stream_of) {
        recovery.ledgers.remove(&stream);
        journal.append(stream, void_record(), |_| {}).map_err(Fault::unknown)?;
    }
    journal.sync(move || _ = durable.send(())).map_err(Fault::unknown)?;
    journal.receive(&is_durable).map_err(Fault::unknown)
}

/// Deletes the derived state of releases before 0.2, which used a different database.
fn remove_old_state(dir: &Path) {
    if let Err(error) = files::remove_dir(dir) {
        tracing::warn!(%error, dir = %dir.display(), "this derived state of an earlier release can be deleted");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use waybill_types::network::{NodeEntry, OrgEntry};
    use waybill_types::{Codec, LedgerId, NodeId, OrgId, PublicKey, Rules};

    #[test]
    fn derived_state_that_another_version_has_written_is_put_aside_and_begun_anew() {
        let org = OrgId::new("acme").unwrap();
        let key = PublicKey([1; 32]);
        let peer_address = "127.0.0.1:1".into();
        let node = NodeEntry { id: NodeId(1), org: org.clone(), key, peer_address, connector_address: None };
        let genesis = Arc::new(Genesis {
            name: "test".into(),
            created_ms: 1,
            organisations: vec![OrgEntry { id: org, ca_certificate: Bytes::new(), root_key: key }],
            nodes: vec![node],
            system_replicas: vec![NodeId(1)],
            approval_percent: 50,
            rules: Rules::NEWEST,
        });
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path().join("archive");
        let (archive, global, _) = open_archive(&state, &genesis, &Rewinds::new()).unwrap();
        // The key of the global ledger's row for each ledger.
        let mut key = vec![waybill_ledger::keys::GLOBAL + 3];
        key.extend(LedgerId::SYSTEM.to_bytes());
        archive.write([(key, Some(b"something else".to_vec()))]);
        archive.flush().unwrap();
        drop((archive, global));
        let (_archive, global, was_salvaged) = open_archive(&state, &genesis, &Rewinds::new()).unwrap();
        assert_eq!(global.ledgers(), []);
        let mut names = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name());
        assert!(was_salvaged && names.any(|name| name.to_string_lossy().starts_with("archive.damaged-")));
    }
}
