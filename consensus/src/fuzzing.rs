//! Lists the fuzz targets of this crate. The module is only built with the feature `fuzzing`, and is not part of the
//! API.

use crate::node;
use crate::replica::catch_up;
use waybill_types::fuzzing::Target;

/// All of them.
pub const TARGETS: [Target; 6] = [
    waybill_links::fuzzing::FRAMES,
    catch_up::fuzzing::CATCH_UP,
    waybill_raft::fuzzing::MESSAGES,
    waybill_raft::fuzzing::SNAPSHOT,
    waybill_links::fuzzing::ABOUT,
    node::ledgers::oversight::wire::fuzzing::OVERSIGHT,
];
