//! Notices accidents, and provides the ways back from them. A healthy node needs little of this.
//!
//! | module | job |
//! |---|---|
//! | `history` | finds out whether the node is its newest and only instance |
//! | `time` | decides whether the clock is good enough for what cannot be undone |
//! | `waits` | knows which work is stalled |
//! | `stop_signal` | stops the node, and says why |
//! | `repair` | scrubs the archive, and fetches lost blocks |
//! | `stranded` | gets partners' ledgers from other nodes when their replicas give us no blocks |
//! | `copies` | copies certified ledgers for a backup, and into the archive of a successor |
//! | `survey` | questions peers on behalf of a node that must not run |
//! | `scout` | reads the system ledger for a node that must not open its links yet |
//! | `recovering` | offers all this as methods of [`Node`](super::Node) |

pub(super) mod copies;
pub(super) mod history;
pub(super) mod recovering;
pub(super) mod repair;
pub(super) mod scout;
pub(super) mod stop_signal;
pub(super) mod stranded;
pub(super) mod survey;
pub(super) mod time;
pub(super) mod waits;
