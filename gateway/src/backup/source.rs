//! A backup as its root reads it.

use super::Failure;
use super::backup_files::BackupFiles;
use crate::credentials::Root;
use waybill_connector::backup::RootOpener;
use waybill_ledger::genesis::Agreement;
use waybill_ledger::keyring::Keyring;
use waybill_node::backup::{Index, Piece, Signed, State};
use waybill_storage::text_file;
use waybill_types::{Codec, NodeEntry};

/// A backup that a node of this root's organisation has signed.
pub(super) struct Source {
    pub index: Index,
    pub state: State,
    /// The network, as that node knew it.
    pub agreement: Agreement,
    /// That node.
    pub lost: NodeEntry,
    backup_files: BackupFiles,
    opener: RootOpener,
    skips_damaged: bool,
}

impl Source {
    pub async fn open(backup_files: BackupFiles, root: &Root, skips_damaged: bool) -> Result<Self, Failure> {
        let (Signed { index, signer }, ours) = (backup_files.index().await?, &root.part().org);
        if (&index.org, index.root) != (&ours.id, ours.root_key) {
            let (org, remedy) = (&index.org, "give --root the one that it had when the backup was taken");
            return Err(format!(
                "{backup_files} is a backup of {org}, and is not encrypted to this root of {}: {remedy}",
                ours.id
            )
            .into());
        }
        let opener = root.opener().ok_or("the root's key is not in the form that `waybill org init` writes")?;
        let state = backup_files.piece(index.state.ok_or("the backup's index is that of an unfinished run")?).await?;
        let state =
            state.map_err(|damage| format!("{damage}, and nothing can be restored without it: use another copy"))?;
        let state: State = opener.open(state).ok_or("the backup cannot be decrypted with this root")?;

        let genesis = text_file::decode(state.files.get("genesis").ok_or("the backup has no genesis")?)?;
        let mut agreement = Agreement::parse(&genesis)?.unchanged();
        let mut keyring = Keyring::new(&agreement.genesis.founding());
        for change in &state.changes {
            keyring.learn(change);
            agreement.propose(change.clone())?;
        }
        // Anybody can encrypt to a root. Only a node that it has admitted can sign.
        let is_ours = agreement.missing().is_empty()
            && agreement.genesis.network_id() == index.network
            && agreement.roster().has_root(&ours.id, ours.root_key)
            && keyring.certifies(&signer);
        let lost = agreement.roster().node(index.node).filter(|_| is_ours).cloned();
        let lost =
            lost.ok_or_else(|| format!("{backup_files} was not written by a node of {}: do not trust it", ours.id))?;
        Ok(Source { index, state, agreement, lost, backup_files, opener, skips_damaged })
    }

    /// Reads and decrypts a piece. `None` if it is damaged, and the operator has chosen to skip damaged pieces.
    pub async fn read<T: Codec>(&self, piece: Piece) -> Result<Option<T>, Failure> {
        match self.backup_files.piece(piece).await? {
            Ok(bytes) => Ok(Some(self.opener.open(bytes).ok_or("a piece of the backup cannot be decrypted")?)),
            Err(_) if self.skips_damaged => Ok(None),
            Err(damage) => Err(format!(
                "{damage}: continue with another copy of this backup, or add --skip-damaged to give up what it contained"
            )
            .into()),
        }
    }
}
