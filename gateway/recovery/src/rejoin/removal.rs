//! Keeps what a running node learns outside the system ledger about its organisation's removal, and about the nodes
//! that its root has replaced since.

use std::io;
use std::path::Path;
use tokio::sync::Mutex;
use waybill_consensus::node::{Node, SmallFile};
use waybill_ledger::genesis::Agreement;
use waybill_ledger::roster::{Departure, Roster};
use waybill_node::backup::REMOVAL_FILE;
use waybill_tasks::blocking;
use waybill_types::NetworkChange;

/// The changes that have removed this node's organisation, as far as the node has learned them from outside the system
/// ledger.
pub struct Removal {
    founders: Roster,
    file: SmallFile,
    /// The [`Departure::changes`] that the node follows. Empty unless the node has learned of a removal from its files
    /// or from another node.
    changes: Mutex<Vec<NetworkChange>>,
}

impl Removal {
    /// `agreement` is the one that the node has started with, and `dir` its data directory.
    pub fn new(agreement: &Agreement, dir: &Path) -> Self {
        let changes = if agreement.roster().are_we_removed() { agreement.changes().to_vec() } else { Vec::new() };
        let file = SmallFile::new(dir.join(REMOVAL_FILE));
        Removal { founders: agreement.genesis.roster(), file, changes: changes.into() }
    }

    pub(super) async fn changes(&self) -> Vec<NetworkChange> {
        self.changes.lock().await.clone()
    }

    /// Stores the removal in the data directory, so that backups include it even if the node learned of it only from
    /// the genesis file.
    pub(super) async fn keep(&self) -> io::Result<()> {
        let changes = self.changes.lock().await;
        if changes.is_empty() { Ok(()) } else { self.file.store(&*changes).await }
    }

    /// The removal that these changes prove, unless the node's organisation has been admitted again since.
    pub(super) async fn find(&self, node: &Node, changes: Vec<NetworkChange>) -> Option<Departure> {
        let founders = self.founders.clone();
        let org = node.org().clone();
        let ours = node.roster();
        let departure = blocking(move || Departure::find(founders, &org, &changes)).await?;
        let is_news = match node.global().system().hides_members() {
            true => !departure.roster.lacks_changes_of(node.org(), &ours),
            false => departure.network_changes as u64 > ours.revision(),
        };
        (ours.are_we_removed() || is_news).then_some(departure)
    }

    /// Stores a departure and adopts its roster, if it has more changes than the node knew.
    pub(super) async fn follow(&self, node: &Node, departure: Departure) -> io::Result<()> {
        let mut changes = self.changes.lock().await;
        if departure.changes.len() > changes.len() {
            self.file.store(&departure.changes).await?;
            *changes = departure.changes;
            node.adopt_roster(departure.roster);
        }
        Ok(())
    }
}
