//! Asks other nodes what has been erased or deleted on a ledger whose blocks this node may have missed.
//!
//! Answers carry proofs, so the worst that another node can do is to leave something out.

use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use waybill_consensus::node::Node;
use waybill_ledger::evidence::SourceError;
use waybill_ledger::global::{Deletions, DeletionsWanted, ProvedDeletions, StoreError};
use waybill_ledger::state_machine::Visibility;
use waybill_links::Service;
use waybill_storage::hint::Hint;
use waybill_tasks::spawn_blocking;
use waybill_types::{Codec, LedgerId, NodeId, Offset, OrgId};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Registers the service that answers such questions from our global ledger, even for deleted topics.
pub(crate) fn answer_others(node: &Node) {
    let ours = node.clone();
    node.services().register_blocking(Service::Deletions, move |from, request| {
        let mut wanted = DeletionsWanted::from_bytes(&request).ok()?;
        let mut prove = || -> Result<_, SourceError> {
            let Some(end) = known_to(&ours, wanted.ledger, &from.org)? else { return Ok(None) };
            wanted.end = wanted.end.min(end);
            Ok(Some(ours.global().prove_deletions(&wanted)?.to_bytes()))
        };
        prove().or_log("another node does not hear of erasures")?
    });
}

/// The offset before which an organisation may hear of erasures. Of a parties-only topic, a former party hears only of
/// batches that it has sent or got. `None` if it may hear nothing.
fn known_to(node: &Node, ledger: LedgerId, org: &OrgId) -> Result<Option<Offset>, StoreError> {
    let global = node.global();
    let system = global.system();
    let is_open = match system.topic(ledger.topic) {
        Some(topic) if topic.is_at_home() => return Ok(None),
        Some(topic) => topic.is_open_to(org),
        None if system.is_deleted(ledger.topic) => global.visibility(ledger) == Visibility::Network,
        None => return Ok(None),
    };
    let replica = node.replica(ledger);
    if is_open || replica.as_ref().is_some_and(|replica| replica.reader.involved().senders.contains(org)) {
        return Ok(Some(Offset::MAX));
    }
    Ok(match global.last_obtained(ledger, org)? {
        Some(last) => Some(last + 1),
        // Without a replica, only the global ledger shows who has sent.
        None => (replica.is_none() && global.has_evidence_of(ledger, org)?).then_some(Offset::MAX),
    })
}

/// The other nodes that may know of a ledger's erasures, whether they respond or not.
pub(crate) fn informants(node: &Node, ledger: LedgerId) -> BTreeSet<NodeId> {
    let global = node.global();
    let system = global.system();
    let mut nodes = node.sources(ledger);
    if let Some(known) = global.topic_by_id(ledger.topic) {
        nodes.extend(system.roster().nodes_of(&known.topic.owner).iter().map(|owners| owners.id));
    }
    nodes.retain(|other| *other != node.id() && system.roster().member(*other).is_some());
    nodes
}

/// Asks one node, and returns `before` extended by its answer. Returns `None` if the node gives no answer, or the
/// answer is not proved.
pub(crate) async fn ask(
    node: &Node,
    other: NodeId,
    wanted: &DeletionsWanted,
    before: Arc<ProvedDeletions>,
) -> Option<ProvedDeletions> {
    let answer = node.call(other, Service::Deletions, wanted.to_bytes(), ANSWER_TIMEOUT).await.ok()?;
    let global = node.global().clone();
    let ledger = wanted.ledger;
    let hear = move || {
        let heard = global.hear(ledger, &Deletions::from_bytes(&answer).ok()?, &before);
        let log = |error: &_| tracing::info!(%ledger, peer = %other, %error, "an answer about erasures is not proved");
        heard.inspect_err(log).ok()
    };
    spawn_blocking("former-ledgers", hear).await.ok()?
}

/// Learns of the erasures that our copy of a ledger lacks, so that [`Erased`](crate::own_batches::Erased) has them.
/// False if nobody who could know of some has answered.
pub(crate) async fn catch_up(node: &Node, ledger: LedgerId) -> bool {
    let global = node.global();
    let Some(tip) = global.head(ledger) else { return true };
    // Nothing is sequenced while the only replica is away.
    let is_only_replica =
        global.membership_of(ledger).is_some_and(|it| it.size() == 1 && it.index_of(node.id()).is_some());
    let informants = informants(node, ledger);
    if is_only_replica || informants.is_empty() || global.system().is_frozen(ledger.topic) {
        return true;
    }
    let before = Arc::new(ProvedDeletions::default());
    let wanted = DeletionsWanted { ledger, first_leaf: tip.tree.size(), end: tip.next_offset, known: before.digest };
    let responding = informants.into_iter().filter(|other| node.responds(*other));
    let answers = join_all(responding.map(|other| ask(node, other, &wanted, before.clone()))).await;
    answers.iter().any(Option::is_some)
}
