//! Sources and sinks: folders and buckets as the two ends of a topic of files.
//!
//! # Invariants
//! - **A name stays below its root.** Each step of a path is opened by itself, and none may be a link.
//! - **No name is stored or logged.** The state has keyed hashes, and errors are made without paths.
//! - **Failing is like being killed.** A source or sink that cannot go on starts again from its state and the ledger.
//!
//! # Layout
//! A module uses only those below it.
//!
//! | module | holds |
//! |---|---|
//! | `source` | noticing, sending, withdrawing, moving and deleting originals |
//! | `sink` | writing each file once |
//! | `originals` | reading chunks for the connector |
//! | `session` | opening a topic, pausing, and alerts |
//! | `state` | what outlives the process |
//! | `settings` | what the configuration says |
//! | `medium` | folders and buckets, read in one way |
//! | `root` | other people's names below a folder |
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

extern crate alloc;

mod medium;
mod originals;
mod root;
mod session;
mod settings;
mod sink;
mod source;
mod state;

pub use medium::Medium;
pub use root::{Place, Root, TEMPORARY_PREFIX, check_name};
pub use settings::{AfterDelivery, Settings, SinkSettings, SourceSettings};

use originals::Sources;
use std::sync::Arc;
use waybill_broker::broker::Broker;
use waybill_tasks::Tasks;

/// Starts a node's sources and sinks. Sources need a connector in this process.
pub fn start(broker: &Arc<Broker>, settings: &Settings, tasks: &Tasks) {
    if let Some(connector) = &broker.connector {
        let sources = Arc::new(Sources::new(&settings.sources));
        connector.use_originals(sources.clone());
        for origin in sources.origins() {
            let state = (broker.clone(), origin.clone(), tasks.clone());
            tasks.restarting("source", state, |(broker, origin, tasks)| source::drive(broker, origin, tasks));
        }
    }
    for sink in &settings.sinks {
        tasks.restarting("sink", (broker.clone(), sink.clone()), |(broker, sink)| sink::drive(broker, sink));
    }
}
