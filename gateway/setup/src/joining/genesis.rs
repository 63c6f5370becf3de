//! Tracks the genesis together with all network changes on this node's system ledger.
//!
//! Guests get it when they join, and the node can keep its genesis file up to date with it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use waybill_consensus::node::Node;
use waybill_ledger::genesis::{Agreement, is_same_change};
use waybill_storage::files::{self, Readers};
use waybill_tasks::blocking;
use waybill_types::OrgId;

/// The pause after a failed attempt to update the genesis file.
const RETRY_AFTER: Duration = Duration::from_secs(60);

pub(super) struct Current {
    node: Node,
    agreement: Mutex<Arc<Agreement>>,
}

impl Current {
    /// Starts from the file's genesis without the file's changes, because the network may not have accepted them.
    pub fn new(file: &Agreement, node: Node) -> Self {
        Current { node, agreement: Mutex::new(Arc::new(file.unchanged())) }
    }

    /// Returns the current agreement. The system ledger is read only if the network has changed since the last call.
    pub async fn agreement(&self) -> Result<Arc<Agreement>, String> {
        let mut known = self.agreement.lock().await;
        let global = self.node.global().clone();
        if known.roster().revision() != global.system().roster().revision() {
            let mut next = Agreement::clone(&known);
            let read = blocking(move || {
                let changes = global.network_changes().map_err(|error| error.to_string())?;
                // A hidden member learns of an organisation's earlier changes only when it first meets that
                // organisation. The known changes may then no longer be a prefix of the ledger's, so start again.
                if changes.len() < next.changes().len()
                    || !next.changes().iter().zip(&changes).all(|(ours, new)| is_same_change(ours, new))
                {
                    next = next.unchanged();
                }
                let mut new = changes.into_iter().skip(next.changes().len());
                new.try_for_each(|change| next.propose(change)).map_err(|error| error.to_string())?;
                Ok::<_, String>(next)
            });
            *known = Arc::new(read.await?);
        }
        Ok(known.clone())
    }

    /// Like `agreement`, but with only the changes that `org` may know of. The organisation need not have joined yet.
    pub async fn shown_to(&self, org: &OrgId) -> Result<Arc<Agreement>, String> {
        let global = self.node.global().clone();
        let org = org.clone();
        if !global.system().is_hidden(&org) {
            return self.agreement().await;
        }
        let founded = self.agreement.lock().await.unchanged();
        blocking(move || {
            let changes = global.network_changes_for(&org).map_err(|error| error.to_string())?;
            founded.with_changes(changes).map(Arc::new).map_err(|error| error.to_string())
        })
        .await
    }

    /// Adds each change to a genesis file, until the node stops.
    pub async fn run(self: Arc<Self>, file: PathBuf) {
        let mut changes = self.node.system_changed();
        let mut written = None::<Written>;
        loop {
            changes.borrow_and_update();
            let followed = match self.agreement().await {
                Ok(current) if written.as_ref().is_none_or(|written| !Arc::ptr_eq(&written.agreement, &current)) => {
                    let file = file.clone();
                    let before = written.take();
                    blocking(move || update(&file, before, current).map(Some)).await
                }
                unchanged_or_failed => unchanged_or_failed.map(|_| written.take()),
            };
            match followed {
                Ok(current) => written = current,
                Err(error) => {
                    tracing::warn!(file = %file.display(), error, "the genesis file does not follow the network");
                    tokio::time::sleep(RETRY_AFTER).await;
                    continue;
                }
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}

/// The state that was last written to the genesis file.
struct Written {
    agreement: Arc<Agreement>,
    /// The agreement as JSON, which is the file's text unless somebody has added to the file. Comparing the file with
    /// it shows whether the file can be replaced without verifying its signatures again.
    text: String,
}

fn update(file: &Path, before: Option<Written>, agreement: Arc<Agreement>) -> Result<Written, String> {
    let text = agreement.to_json();
    // If nobody has touched the file, which is usual, replace it without verifying all its signatures again.
    if before.is_some_and(|before| std::fs::read(file).is_ok_and(|found| found == before.text.as_bytes())) {
        files::replace(file, text.as_bytes(), Readers::All).map_err(|error| error.to_string())?;
    } else {
        merge(file, &agreement)?;
    }
    Ok(Written { agreement, text })
}

/// Adds the network's changes to the file as `waybill network sync` does, keeping any change for which an operator is
/// collecting signatures there.
fn merge(file: &Path, current: &Agreement) -> Result<(), String> {
    let mut found = Agreement::load(file).map_err(|error| error.to_string())?;
    let same = found.changes().iter().zip(current.changes()).take_while(|(left, right)| is_same_change(left, right));
    if same.count() == current.changes().len() {
        return Ok(());
    }
    let mut overtaken = Vec::new();
    for change in found.catch_up(current.changes()).map_err(|error| error.to_string())? {
        if !current.changes().iter().any(|known| is_same_change(known, &change)) {
            let org = change.part.org.id;
            tracing::warn!(file = %file.display(), %org, "another change came before the one in the file: propose it again");
            overtaken.push(org);
        }
    }
    // An organisation's later changes build on its overtaken one. Their numbers may still be free, and they would then
    // bring back the nodes of a successor that the root has dismissed.
    if found.changes()[current.changes().len()..].iter().any(|change| overtaken.contains(&change.part.org.id)) {
        found = current.clone();
    }
    found.save(file).map_err(|error| error.to_string())
}
