//! Opens and closes the node's journal and archive.

use super::NodeError;
use super::recovery::{self, Recovery, applied_by_stream};
use std::path::Path;
use std::sync::Arc;
use waybill_identity::Identity;
use waybill_ledger::genesis::Genesis;
use waybill_ledger::global::{GlobalLedger, StoreError};
use waybill_ledger::partition::applied_heights;
use waybill_storage::archive::Archive;
use waybill_storage::derived;
use waybill_storage::journal::Journal;
use waybill_storage::table::TableError;
use waybill_tasks::spawn_blocking;

/// What all ledgers of a node share on disk.
#[derive(Clone)]
pub(super) struct Storage {
    pub(super) journal: Arc<Journal>,
    pub(super) archive: Archive,
}

impl Storage {
    /// Also returns the global ledger, and what the journal holds beyond the archive.
    pub(super) fn open(
        dir: &Path,
        genesis: &Arc<Genesis>,
        identity: &Identity,
        segment_bytes: u64,
        preallocate: bool,
    ) -> Result<(Self, GlobalLedger, Recovery), NodeError> {
        let (archive, global) = open_archive(&dir.join("archive"), genesis)?;
        remove_old_state(&dir.join("state"));
        let failed = |reason| NodeError::State { dir: dir.join("archive"), reason };
        let applied = applied_by_stream(applied_heights(&archive).map_err(|error| failed(error.to_string()))?);
        let (journal, recovery) =
            recovery::open_journal(&dir.join("journal"), identity, &applied, segment_bytes, preallocate)?;
        Ok((Storage { journal, archive }, global, recovery))
    }

    pub(super) async fn close(&self) {
        let Storage { journal, archive } = self.clone();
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

/// Opens the archive. One that is damaged or has another format is put aside, and rebuilt from the journal, Raft's
/// snapshot and log, and other nodes.
fn open_archive(dir: &Path, genesis: &Arc<Genesis>) -> Result<(Archive, GlobalLedger), NodeError> {
    let open = || {
        let archive = Archive::open(dir)?.reading_through(waybill_tasks::off_worker);
        let global = GlobalLedger::open(archive.clone(), genesis.clone())?;
        Ok::<_, StoreError>((archive, global))
    };
    let failed = |reason: String| NodeError::State { dir: dir.to_path_buf(), reason };
    match open() {
        Ok(opened) => Ok(opened),
        Err(StoreError::NewerRules(rules)) => Err(NodeError::Outdated(rules)),
        Err(error @ (StoreError::Archive(TableError::Damaged { .. }) | StoreError::Corrupt { .. })) => {
            let aside = derived::put_aside(dir).map_err(|error| failed(error.to_string()))?;
            tracing::error!(%error, dir = %dir.display(), aside = %aside.display(), "derived state moved aside, rebuilding it");
            open().map_err(|error| failed(error.to_string()))
        }
        Err(error) => Err(failed(error.to_string())),
    }
}

/// Deletes the derived state of releases before 0.2, which used a different database.
fn remove_old_state(dir: &Path) {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            tracing::warn!(%error, dir = %dir.display(), "this derived state of an earlier release can be deleted");
        }
        _ => {}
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
        let (key, peer_address) = (PublicKey([1; 32]), "127.0.0.1:1".into());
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
        let (archive, global) = open_archive(&state, &genesis).unwrap();
        // The key of the global ledger's row for each ledger.
        let mut key = vec![waybill_ledger::keys::GLOBAL + 3];
        key.extend(LedgerId::SYSTEM.to_bytes());
        archive.write([(key, Some(b"something else".to_vec()))]);
        archive.flush().unwrap();
        drop((archive, global));
        let (_archive, global) = open_archive(&state, &genesis).unwrap();
        assert_eq!(global.ledgers(), []);
        assert!(state.with_extension("broken").exists());
    }
}
