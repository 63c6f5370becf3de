//! Organisations with more than one node.

use crate::common::{BY_NETWORK, holds, refused};
use kafka_protocol::ResponseError::{NotLeaderOrFollower, OffsetOutOfRange};
use waybill_sim::scenario;

/// Clients can hear of a partition's first move before its new leader does. An offset that is out of range makes them start over.
#[test]
fn a_gateway_with_siblings_takes_time_to_catch_up_before_it_calls_an_offset_out_of_range() {
    scenario(|sim| {
        sim.core_of_four();
        sim.add_node("acme-2");
        sim.create("acme", "orders", &[BY_NETWORK]);
        for name in ["acme-2", "acme"] {
            sim.eventually("the node is settled", |sim| {
                holds(sim.try_fetch(name, "orders", 5) == refused(OffsetOutOfRange), name)
            });
            assert_eq!(sim.try_fetch(name, "orders", 6), refused(NotLeaderOrFollower), "clients retry after this one");
        }
    });
}
