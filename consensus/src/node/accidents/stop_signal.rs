//! Stops a running node, either for good or for a restart, and records the reason.

use std::fmt;
use std::path::{Path, PathBuf};

use tokio::sync::watch;
use waybill_storage::fault::Fault;
use waybill_storage::files;
use waybill_tasks::Tasks;
use waybill_types::{Codec, codec_enum};

use crate::node::storage::small_file::SmallFile;

const FILE: &str = "superseded";

/// What the node's process is to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stop {
    /// The process must exit and never run this node again.
    Superseded(Superseded),
    /// Shut down, and start again.
    Restart,
}

/// Why a node must never run again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Superseded {
    /// A statement signed with this node's key is not part of the history on its disk.
    #[error(
        "this node was reset to an older copy of its disk, or runs twice: {0} knows of a history that it lacks. It has stopped, so \
             that it undoes nothing. Run `waybill recover`"
    )]
    Reset(ShownBy),
    /// The organisation's root has dismissed this node in its absence.
    #[error(
        "this node was dismissed by its organisation's root, so nothing that it acknowledged would reach anybody. Point its clients \
             at the node that has replaced it. `waybill recover` says more"
    )]
    Dismissed,
}
codec_enum!(Superseded { 1 => Reset(it), 2 => Dismissed });

/// The source of the statement that revealed another instance of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShownBy {
    /// The node of this name.
    Peer(String),
    /// The node's own backup.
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
    /// Reads the reason that an earlier run of the node has stored in this directory, if any.
    pub fn noted_in(dir: &Path) -> Result<Option<Self>, Fault> {
        SmallFile::new(dir.join(FILE)).load_or_advise(
            "It says why this node must not run again. Remove it, and run `waybill recover --was-reset` before any start",
        )
    }
}

#[derive(Clone)]
pub(crate) struct StopSignal {
    dir: PathBuf,
    /// The replicas and all other tasks that sign.
    work: Tasks,
    stop: watch::Sender<Option<Stop>>,
}

impl StopSignal {
    pub fn new(dir: &Path, work: Tasks) -> Self {
        StopSignal { dir: dir.to_owned(), work, stop: watch::Sender::new(None) }
    }

    pub fn supersede(&self, reason: Superseded) -> Superseded {
        self.work.stop();
        // The channel's lock lets only one of several simultaneous proofs write the file.
        self.stop.send_if_modified(|stop| {
            if matches!(stop, Some(Stop::Superseded(_))) {
                return false;
            }
            tracing::error!("{reason}");
            // Store the reason, because the peer that showed the proof may be offline at the next start.
            if let Err(error) = files::store(&self.dir.join(FILE), &reason.to_bytes()) {
                tracing::error!(%error, "cannot note that this node must not start again");
            }
            *stop = Some(Stop::Superseded(reason.clone()));
            true
        });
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
            // This cannot fail, because we hold the sender.
            let _ = changes.changed().await;
        }
    }
}
