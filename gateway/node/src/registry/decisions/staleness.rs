//! Keeps a node that was off from acting on a policy that its organisation has changed meanwhile.
//!
//! Such a node catches up with the system ledger only once the core answers, and never gets the entries that a takeover
//! has left out. Until then it would delete records by an old retention, or give a partition its old readers back.

use super::is_kept_at_home;
use futures_util::future::join_all;
use std::time::Duration;
use waybill_consensus::node::Node;
use waybill_types::LedgerId;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a node that reaches too few of our others waits for them, before it goes by what it has.
const ALONE_AFTER: Duration = Duration::from_secs(30);

/// Whether this node's directory has all that our other nodes know us to have decided. Read the policy afterwards.
pub async fn knows_own_decisions(node: &Node) -> bool {
    if node.organisation_size() == 1 {
        return true;
    }
    let has_asked = match node.reaches_organisation_majority() {
        true => node.organisation_barrier(ANSWER_TIMEOUT).await.is_ok(),
        false => node.serving_for() >= ALONE_AFTER,
    };
    let global = node.global();
    if !is_kept_at_home(node) {
        // Before rules 0.5, only a longer copy of the system ledger shows that we lack something.
        let roster = node.roster();
        let others = roster.nodes_of(node.org()).iter().filter(|it| it.id != node.id() && node.responds(it.id));
        let heights = join_all(others.map(|it| node.height_at(it.id, LedgerId::SYSTEM, ANSWER_TIMEOUT))).await;
        return has_asked && heights.into_iter().flatten().all(|height| height <= global.height(LedgerId::SYSTEM));
    }
    has_asked
        && !node.organisation().home().decisions().are_ahead_of(&global.lineage(), global.height(LedgerId::SYSTEM))
}
