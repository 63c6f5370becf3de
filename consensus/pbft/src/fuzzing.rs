//! Defines this crate's fuzz targets. The module is only built with the `fuzzing` feature, and is not part of the API.
//!
//! | target | what comes from another organisation |
//! |---|---|
//! | [`messages`] | one message, decoded |
//! | [`cluster`] | any sequence of messages from one Byzantine member, sent to a replica that makes progress with two correct peers |

mod cluster;
mod messages;
mod peers;

use waybill_types::fuzzing::Target;

/// All of them.
pub const TARGETS: [Target; 2] = [messages::MESSAGES, cluster::REPLICA];
