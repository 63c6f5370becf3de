//! Implements both sides of an [invitation](waybill_identity::invitation), and keeps the genesis file up to date with
//! the network.
//!
//! | Module | Purpose |
//! |---|---|
//! | `host` | Answers guests at the inviter's node, and signs for them while the root is online |
//! | `replacing` | Dismisses the node that a guest replaces |
//! | `guest` | Implements `waybill join` |
//! | `wire` | Provides the TLS connection and the frames between the two |
//! | `genesis` | Tracks the genesis with all changes that are in force |

mod genesis;
mod guest;
mod host;
pub mod mail;
mod replacing;
pub mod wire;

pub use guest::{Guest, JoinError, Joined, Progress};

use crate::config::ProcessConfig;
use genesis::Current;
use std::sync::Arc;
use waybill_broker::broker::Broker;
use waybill_identity::Identity;
use waybill_ledger::genesis::Agreement;
use waybill_tasks::Tasks;

/// Lets a node answer guests, and keep its genesis file current if it is configured to.
pub fn start(
    config: &ProcessConfig,
    agreement: &Agreement,
    broker: Arc<Broker>,
    identity: Arc<Identity>,
    tasks: &Tasks,
) {
    let current = Arc::new(Current::new(agreement, broker.ledgers.consensus.clone()));
    if config.follows_genesis {
        let file = config.genesis.clone();
        tasks.restarting("genesis", current.clone(), move |current| current.run(file.clone()));
    }
    let config_file = (!broker.settings.listeners.is_empty()).then(|| config.file.clone());
    host::Host { broker, identity, current, root: config.root.clone(), config_file }.serve(tasks);
}
