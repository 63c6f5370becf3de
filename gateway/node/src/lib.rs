//! This crate holds the work that a node does without a Kafka client. It reads the ledgers, stores and delivers
//! payloads, and runs the background loops that keep both in step. Nothing here knows of Kafka's requests or sessions.
//!
//! # Terms
//! - An entry is *sequenced* when its ledger's replicas have agreed on its position, and *executed* when a replica has
//!   applied it.
//! - A *payload* is the bytes of a record batch. The ledger holds only a salted hash of them, the *commitment*.
//! - A *partner* is any other organisation of the network. A *witness* keeps ledgers but no payloads.
//!
//! | term | meaning |
//! |---|---|
//! | to trade | to store payloads, which an organisation that only witnesses does not |
//! | sibling | another node of our own organisation |
//! | at home | said of a private topic, which only its owner knows of |
//! | in force | said of a topic's ordering once a partition's replicas meet it, so that batches may be acknowledged |
//! | choice | a named value on the organisation ledger that we have set as the reader of a topic |
//! | to hurry | to flush deferred evidence, because somebody is about to read it or it could not be submitted later |
//! | reconciler | a partition's task that makes the stores hold what the ledger says, and nothing else |
//! | to fill | to get the batches that this node must hold and lacks |
//! | lane | the offsets at which one sender's batches may be missing here, and when to try each again |
//! | run | in a lane, a range of batches that are still open for the same reason; in `backup`, one backup being taken |
//! | orphan | a payload that was stored for a `Send` or a `Rewrite` that can never take effect |
//! | to adopt | to move a dismissed node's payloads in a bucket or a database to this node's own part of it |
//! | stale payload | a payload that is still stored although the step that removes it has passed |
//!
//! A background loop is named `run`, or `run_` and a noun where there are several. It runs until it is cancelled, and
//! may be called again after a panic.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | [`ledgers`] | reading the node's ledgers, and submitting changes |
//! | [`payloads`] | the organisation's connector, embedded or separate |
//! | [`names`] | which topic a client means by a name |
//! | [`lookup`] | finding topics for commands and pages, including topics that clients do not see |
//! | [`acceptance`] | accepting the partners that are invited, configured or used |
//! | [`policy`] | topics' settings, ordering and placement |
//! | [`registry`] | which ledger a change of topics or access goes to |
//! | [`joining`] | invitations, and changes of the network that wait for signatures |
//! | [`participation`] | whether we read a partition |
//! | [`own_batches`] | the batches that we have sent or signed for, which stay ours without a grant |
//! | [`holds`] | holds on partners: an owner pauses their pulls or writes |
//! | [`budgets`] | how much each partner can make our nodes hold |
//! | [`feeds`] | what we expect of the topics that we read, and whether consumers see who sent each batch |
//! | `choices` | changing one of our choices as the reader of a topic, without undoing another |
//! | [`delivery`] | permission checks, evidence and claims |
//! | [`record_roots`] | signing for each record of a batch, so that a receipt can prove it alone |
//! | [`hurrying`] | when deferred evidence must be flushed, and how missing evidence is reported |
//! | [`contracts`] | topics' own contracts, and the batches that they quarantine |
//! | [`deletion`] | retention, compaction, erasure and cutting ledgers |
//! | [`kept_files`] | dropped files that stay until sinks have written them |
//! | [`wanted`] | which batches a node should hold, and getting those that it lacks |
//! | [`received`] | whether a partner can still supply a lost batch, and which ones an operator has given up |
//! | [`unarchived`] | the payloads and blocks that must stay until the receipt archives have written them |
//! | [`whereabouts`] | which of the organisation's nodes have a batch in their stores |
//! | `erasure_news` | asking other nodes for erasures that this node has missed |
//! | [`absences`] | whether a receipt archive must wait for missed erasures before it writes content |
//! | [`controller`] | which partitions the node has, and the workers that run for each |
//! | [`reconcile`] | making the stores hold what the ledgers say, and nothing else |
//! | [`backup`] | taking backups, and what a restored node must catch up on |
//! | [`backup_ends`] | where partitions ended in a restored backup, which is where groups without offsets start |
//! | [`branch_points`] | where ledgers have gone on with another history, and which of our cursors have gone back there |
//! | [`branches`] | blocks that a takeover has left out: keeping them, and following the takeover |
//! | [`rivals`] | two successors of one node: reporting them, and following their root's choice |
//! | [`siblings`] | which of the organisation's other nodes take copies |
//! | `newcomers` | how many of them count for the majority of copies |
//! | [`health`] | whether the node is ready, its peers and their clocks, which replicas are in sync |
//! | [`listener`], [`introduction`] | the addresses at which clients reach the organisation's gateways |
//! | [`coordination`] | which node coordinates for the organisation |
//! | [`data_dir`] | whether a data directory is free, writable, and of this network |
//! | [`log_limiter`] | keeping recurring events from flooding the log |
//! | `newest` | how far the network's ledgers have come |
//! | `turns` | sharing threads fairly among the partners that cause work on payloads |
//! | `retry` | when to retry work that could not be finished |
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

extern crate alloc;

pub mod absences;
pub mod acceptance;
pub mod backup;
pub mod backup_ends;
pub mod branch_points;
pub mod branches;
pub mod budgets;
mod choices;
pub mod contracts;
pub mod controller;
pub mod coordination;
pub mod data_dir;
pub mod deletion;
pub mod delivery;
mod erasure_news;
pub mod feeds;
pub mod health;
pub mod holds;
pub mod hurrying;
pub mod introduction;
pub mod joining;
pub mod kept_files;
pub mod ledgers;
pub mod listener;
pub mod log_limiter;
pub mod lookup;
#[cfg(feature = "misbehave")]
#[doc(hidden)]
pub mod misbehave;
pub mod names;
mod newcomers;
mod newest;
pub mod own_batches;
pub mod participation;
pub mod payloads;
pub mod policy;
pub mod received;
pub mod reconcile;
pub mod record_roots;
pub mod registry;
mod retry;
pub mod rivals;
pub mod siblings;
mod turns;
pub mod unarchived;
pub mod wanted;
pub mod whereabouts;
