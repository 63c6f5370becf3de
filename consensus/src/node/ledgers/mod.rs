//! Runs the node's ledgers: it starts their replicas, votes on their epochs, and keeps their evidence.
//!
//! | module | job |
//! |---|---|
//! | `replicas` | knows the running replicas |
//! | `placement`, `following` | decides which replicas run here, and which are beyond a partner's budget |
//! | `starter` | starts one replica |
//! | `groups` | runs the two Raft groups |
//! | `feed` | copies certified blocks into our copy of the global ledger |
//! | `anchor`, `sharing` | shares those blocks with the core |
//! | `barrier` | waits for evidence, and says what may still be missing |
//! | `hurrying` | asks nodes to flush deferred evidence |
//! | `catching_up` | brings a replica up to date for a command that must miss nothing |
//! | `late_receipts` | puts a former reader's signatures on a ledger that it no longer follows |
//! | `succession`, `admission` | votes for a ledger's next epoch, and on who may submit |
//! | `rules` | decides when newer rules apply |
//! | `hand_over`, `reclaim` | gives up views under load; asks for the views of our own partitions back |
//! | `oversight` | countersigns what one organisation sequences alone; proves forks; takes over from lost replicas |
//! | `extract` | lets a hidden member follow and change the system ledger without a replica |
//! | `serving` | answers other nodes' calls about ledgers |
//! | `selection` | finds the replicas that the periodic work of upper layers concerns |

pub(super) mod admission;
pub(super) mod anchor;
pub(super) mod barrier;
pub(super) mod catching_up;
pub(super) mod extract;
pub(super) mod feed;
pub(super) mod following;
pub(super) mod groups;
pub(super) mod hand_over;
pub(super) mod hurrying;
pub(super) mod late_receipts;
pub(crate) mod oversight;
pub(super) mod placement;
pub(super) mod reclaim;
pub(super) mod replicas;
pub(super) mod rules;
pub(super) mod selection;
pub(super) mod serving;
pub(super) mod sharing;
pub(super) mod starter;
pub(super) mod succession;
