//! The fuzz targets of this crate. Only built with the feature `fuzzing`, and not part of the API.
//!
//! | target | what comes from another organisation |
//! |---|---|
//! | [`messages`] | one message, decoded |
//! | [`cluster`] | any sequence of messages of one Byzantine member, to a replica that two correct ones keep going |

mod cluster;
mod messages;
mod peers;

use waybill_types::fuzzing::Target;

/// All of them.
pub const TARGETS: [Target; 2] = [messages::MESSAGES, cluster::REPLICA];
