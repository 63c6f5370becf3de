//! The fuzz targets of this crate. Only built with the feature `fuzzing`, and not part of the API.

use crate::replica::catch_up;
use crate::{node, peers, raft};
use waybill_types::fuzzing::Target;

/// All of them.
pub const TARGETS: [Target; 6] = [
    peers::fuzzing::FRAMES,
    catch_up::fuzzing::CATCH_UP,
    raft::fuzzing::MESSAGES,
    raft::fuzzing::SNAPSHOT,
    peers::fuzzing::ABOUT,
    node::oversight::wire::fuzzing::OVERSIGHT,
];
