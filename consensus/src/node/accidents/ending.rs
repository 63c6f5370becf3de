//! Why a running node must stop: for good, or to start again.

use std::fmt;
use std::path::{Path, PathBuf};

use tokio::sync::watch;
use waybill_storage::files;
use waybill_tasks::Tasks;
use waybill_types::{Codec, codec_enum};

use crate::node::storage::small_file::SmallFile;

const FILE: &str = "superseded";

/// What the node's process is to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stop {
    /// Exit.
    Superseded(Superseded),
    /// Shut down, and start again.
    Restart,
}

/// Why a node must never run again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Superseded {
    /// A statement by its key is outside its chain.
    #[error(
        "this node was reset to an older copy of its disk, or runs twice: {0} knows of a history that it lacks. It has stopped, so \
             that it undoes nothing. Run `waybill recover`"
    )]
    Reset(ShownBy),
    /// Its root has dismissed it in its absence.
    #[error(
        "this node was dismissed by its organisation's root, so nothing that it acknowledged would reach anybody. Point its clients \
             at the node that has replaced it. `waybill recover` says more"
    )]
    Dismissed,
}
codec_enum!(Superseded { 1 => Reset(it), 2 => Dismissed });

/// Who has shown a node the statement of another instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShownBy {
    /// The node of this name.
    Peer(String),
    /// Its backup.
    Backup,
}

codec_enum!(ShownBy { 1 => Peer(it), 2 => Backup });

impl fmt::Display for ShownBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ShownBy::Peer(name) => name,
            ShownBy::Backup => "its backup",
        })
    }
}

impl Superseded {
    /// What the node in this directory has found out earlier.
    pub fn noted_in(dir: &Path) -> Option<Self> {
        SmallFile::new(dir.join(FILE)).load()
    }
}

#[derive(Clone)]
pub(crate) struct Ending {
    dir: PathBuf,
    /// The replicas, and all else that signs.
    work: Tasks,
    stop: watch::Sender<Option<Stop>>,
}

impl Ending {
    pub fn new(dir: &Path, work: Tasks) -> Self {
        Ending { dir: dir.to_owned(), work, stop: watch::Sender::new(None) }
    }

    pub fn supersede(&self, reason: Superseded) -> Superseded {
        self.work.stop();
        if self.superseded().is_none() {
            tracing::error!("{reason}");
            // Whoever has shown the proof may be off at the next start.
            if let Err(error) = files::store(&self.dir.join(FILE), &reason.to_bytes()) {
                tracing::error!(%error, "cannot note that this node must not start again");
            }
            self.stop.send_replace(Some(Stop::Superseded(reason.clone())));
        }
        reason
    }

    pub fn superseded(&self) -> Option<Superseded> {
        match &*self.stop.borrow() {
            Some(Stop::Superseded(reason)) => Some(reason.clone()),
            _ => None,
        }
    }

    pub fn restart(&self, reason: &str) {
        tracing::warn!(reason, "the node starts again");
        self.stop.send_modify(|stop| _ = stop.get_or_insert(Stop::Restart));
    }

    pub async fn wait(&self) -> Stop {
        let mut changes = self.stop.subscribe();
        loop {
            if let Some(stop) = changes.borrow_and_update().clone() {
                return stop;
            }
            // We hold the sender.
            let _ = changes.changed().await;
        }
    }
}
