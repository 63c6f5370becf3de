//! Tests the decision: `table` has a row for each rule, and `invariants` holds for all combinations of facts.

mod invariants;
mod table;

use std::collections::BTreeSet;

use waybill_consensus::node::{Obstacle, ShownBy, Superseded};
use waybill_node::health::Kind;
use waybill_storage::fault::{Cause, Fault};
use waybill_types::takeover::GAP;
use waybill_types::{Height, LedgerId, NodeId, OrgId, TopicId};

use super::{Decision, decide};
use crate::recover::facts::*;
use crate::recover::plan::*;

const ME: NodeId = NodeId(1);
const SIBLING: NodeId = NodeId(2);
const PARTNER: NodeId = NodeId(3);
/// The backup that the node knows of, and the one that the operator names.
const LAST: &str = "/last";
const NAMED: &str = "/named";

fn sibling() -> Peer {
    Peer { node: SIBLING, org: OrgId::new("acme").unwrap() }
}

fn partner() -> Peer {
    Peer { node: PARTNER, org: OrgId::new("globex").unwrap() }
}

fn orders() -> Ledger {
    Ledger { id: LedgerId::new(TopicId([1; 16]), 0), name: "orders".into() }
}

fn fault(cause: Cause) -> Fault {
    Fault::new(cause, "it fails")
}

fn standing() -> Standing {
    Standing {
        node: ME,
        data_dir: "/data".into(),
        is_listed: true,
        has_run: true,
        superseded: None,
        last_backup: Ok(None),
    }
}

fn status(kinds: &[Kind]) -> Status {
    let problems = kinds.iter().map(|kind| Problem { kind: kind.to_string(), text: kind.to_string() });
    Status { problems: problems.collect(), ..Status::default() }
}

/// Blocks of `orders` from `first` to 9 are missing, with the offsets from 100 to 149.
fn lost_blocks(first: Height, height_at_peers: Height) -> LostBlocks {
    LostBlocks {
        ledger: orders(),
        heights: first..=9,
        height_at_peers,
        kept_height: first - 1,
        kept_end: 100,
        known_end: 150,
    }
}

/// The blocks of `orders` after `shared`, with 50 offsets.
fn branch(shared: Height) -> Branch {
    Branch { ledger: orders(), shared, offsets: 100..150, summary: "some blocks".into() }
}

/// The disk has 10 blocks of `orders`, and no other copy has any.
fn copies() -> Copies {
    Copies {
        ledger: orders(),
        height_on_disk: 10,
        height_at_peers: None,
        height_in_backup: 0,
        backup_parts_after: None,
        contradicted: Vec::new(),
    }
}
