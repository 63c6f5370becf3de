//! Defines the protocol between the benchmark and its nodes. Each message is one line of JSON on standard input or
//! output.

use crate::latencies::Latencies;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// One scenario.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setup {
    /// How many nodes, each of an organisation of its own; all of them are replicas.
    pub nodes: usize,
    /// Worker threads of each node.
    pub workers: usize,
}

/// What a node is started with.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeSetup {
    /// The scenario.
    pub setup: Setup,
    /// Which node, from 0.
    pub index: usize,
    /// Where the network's files are.
    pub dir: PathBuf,
}

/// What a node is asked to do.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Start: these are all nodes' addresses.
    Start {
        /// In the order of nodes.
        addresses: Vec<String>,
    },
    /// Create the topic.
    CreateTopic,
    /// Wait until the topic's partition has begun here.
    AwaitTopic,
    /// Submit, and measure.
    Load(Load),
    /// Close everything and exit.
    Stop,
}

/// How to submit.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Load {
    /// How many entries are in flight at a time. With 0 the node only measures itself.
    pub in_flight: usize,
    /// Between the end of one entry and the next, where one is under way at a time.
    pub pause_ms: u64,
    /// Not measured.
    pub warm_up_ms: u64,
    /// Measured.
    pub measured_ms: u64,
}

/// What a node answers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Answer {
    /// It waits for others at this address.
    Listening {
        /// `host:port`.
        address: String,
    },
    /// It has done what it was asked.
    Done,
    /// The result of a load.
    Measured(Measured),
    /// The command failed.
    Failed {
        /// Why.
        reason: String,
    },
}

/// What one node has seen within the measured time.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Measured {
    /// The measured time.
    pub seconds: f64,
    /// Own entries that committed.
    pub committed: u64,
    /// Blocks executed.
    pub blocks: u64,
    /// CPU seconds of the process, its part of the load included.
    pub cpu_seconds: f64,
    /// Syncs of the journal.
    pub syncs: u64,
    /// The time that they took together.
    pub sync_seconds: f64,
    /// Bytes that the journal wrote.
    pub journal_bytes: u64,
    /// Memory held at the end.
    pub resident_bytes: u64,
    /// View changes: there should be none.
    pub view_changes: u64,
    /// Whether the node led the partition's cluster at the end.
    pub primary: bool,
    /// From submission to execution here, of own entries.
    pub latencies: Latencies,
}
