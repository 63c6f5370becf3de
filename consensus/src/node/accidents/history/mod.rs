//! Detects whether this node is the newest and only instance of itself.
//!
//! ```text
//! the journal has grown -> it is synced -> the chain is stored -> a statement is signed -> peers and backups keep it
//! next contact: they show it -> our current key has signed it, and our chain lacks it -> this node is a copy, and
//! stops
//! ```
//! Only the node's own key can sign such a statement, so no partner can stop a node. While a node is connected, its
//! peers give no link to another instance, and show that one a fresh statement of the first.
//!
//! | module | job |
//! |---|---|
//! | `chain` | the chain and its statements |
//! | `announcing` | gives our statements to peers, and checks which ones they have kept |
//! | `keeping` | keeps the peers' statements |
//! | `restating` | makes a fresh statement for a peer that a clone has dialled |

mod announcing;
mod chain;
mod keeping;
mod restating;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use ring::rand::{SystemRandom, generate};
use tokio::sync::oneshot;
use tokio::time::Instant;
use waybill_identity::Identity;
use waybill_storage::fault::Fault;
use waybill_storage::journal::Journal;
use waybill_types::NetworkId;

use super::stop_signal::{ShownBy, StopSignal, Superseded};
use crate::node::storage::small_file::SmallFile;
pub(crate) use announcing::Announcer;
use chain::Chain;
pub use chain::Statement;
pub(crate) use keeping::{Exchange, PeerStatements};
pub(crate) use restating::Restater;

/// The chain of this node's own history, from which it signs statements.
pub struct History {
    file: SmallFile,
    network: NetworkId,
    identity: Arc<Identity>,
    journal: Arc<Journal>,
    stop_signal: StopSignal,
    /// The chain as it is stored on disk.
    chain: Mutex<Chain>,
    run: AtomicU64,
    newest: tokio::sync::Mutex<Option<Newest>>,
}

struct Newest {
    statement: Statement,
    made_at: Instant,
    run: u64,
    journal_appends: u64,
}

impl History {
    pub(crate) fn open(
        dir: &Path,
        network: NetworkId,
        identity: Arc<Identity>,
        journal: Arc<Journal>,
        stop_signal: StopSignal,
    ) -> Result<Self, Fault> {
        let file = SmallFile::new(dir.join("history"));
        let chain = Mutex::new(file.load_or_replace(|| Chain::forgotten(crate::wall_ms()))?.unwrap_or_default());
        Ok(History {
            file,
            network,
            identity,
            journal,
            stop_signal,
            chain,
            run: AtomicU64::new(0),
            newest: Default::default(),
        })
    }

    /// A statement that covers all that the node has written so far.
    pub async fn statement(&self) -> io::Result<Statement> {
        self.state(false).await
    }

    /// A new statement, even if the node has written nothing since the last. No earlier copy of the node has it.
    pub async fn fresh_statement(&self) -> io::Result<Statement> {
        self.state(true).await
    }

    async fn state(&self, is_fresh: bool) -> io::Result<Statement> {
        let mut newest = self.newest.lock().await;
        let run = self.run();
        let journal_appends = self.journal.appends();
        let mut chain = self.chain.lock().clone();
        match newest.as_ref().filter(|newest| newest.run == run) {
            Some(newest) if newest.journal_appends == journal_appends && !is_fresh => {
                return Ok(newest.statement.clone());
            }
            Some(newest) => chain.advance(newest.made_at.elapsed().as_secs()),
            None => {
                let random: [u8; 16] =
                    generate(&SystemRandom::new()).map_err(|_| io::Error::other("no random numbers"))?.expose();
                // Add the time, because a process that is resumed from a memory snapshot may repeat random numbers.
                chain.begin_run(&[&random[..], &crate::wall_ms().to_be_bytes()].concat());
            }
        }
        let (synced, is_synced) = oneshot::channel();
        self.journal.sync(move || _ = synced.send(())).map_err(io::Error::other)?;
        is_synced.await.map_err(io::Error::other)?;
        self.file.store(&chain).await?;

        let (number, hash) = chain.head();
        *self.chain.lock() = chain;
        let signature = self.identity.sign(&chain::preimage((self.network, self.identity.node), (number, hash)));
        let statement = Statement { number, hash, signature };
        *newest = Some(Newest { statement: statement.clone(), made_at: Instant::now(), run, journal_appends });
        Ok(statement)
    }

    /// Whether this statement was made by another instance of this node.
    pub fn is_of_another_instance(&self, statement: &Statement) -> bool {
        let head = (statement.number, statement.hash);
        !self.chain.lock().contains(head)
            && self
                .identity
                .public_key()
                .verifies(&chain::preimage((self.network, self.identity.node), head), &statement.signature)
    }

    /// Stops the node for good if another instance has made this statement.
    pub fn check(&self, statement: &Statement, shown_by: ShownBy) -> Result<(), Superseded> {
        if self.is_of_another_instance(statement) {
            Err(self.stop_signal.supersede(Superseded::Reset(shown_by)))
        } else {
            Ok(())
        }
    }

    /// A counter that changes whenever the process may have been resumed from a snapshot.
    pub fn run(&self) -> u64 {
        self.run.load(Ordering::Relaxed)
    }

    pub(crate) fn on_clock_jump(&self) {
        self.run.fetch_add(1, Ordering::Relaxed);
    }
}
