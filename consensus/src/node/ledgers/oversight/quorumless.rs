//! Follows quorumless ledgers to their successors.
//!
//! A ledger is *quorumless* if its replicas all belong to one organisation, which has dismissed so many of them that no
//! quorum is left. Those replicas can no longer announce anything, so every node that keeps such a ledger polls the
//! organisation's nodes until one has [taken it over](super::takeover). Each side then learns whether the takeover has
//! left certified blocks out. A former reader cannot follow, but learns of a takeover that has left out its blocks, so
//! that it can show the successor the erasures in them.
//!
//! The system ledger is treated in the same way while no quorum of its replicas responds. Any node of the core may have
//! re-created it.

use super::wire::{Enquiry, TakeoverStatus};
use super::{Context, ROUND};
use crate::node::{Movements, Services};
use crate::replica::ReplicaHandle;
use crate::replica::catch_up::comparing;
use futures_util::stream::{self, StreamExt};
use std::sync::Arc;
use waybill_identity::Peer;
use waybill_ledger::epochs::taken_over;
use waybill_ledger::evidence::LedgerSource;
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_ledger::global::CheckedListing;
use waybill_links::{CallError, Service};
use waybill_storage::hint::Hint;
use waybill_types::{Certificate, Codec, Epoch, Header, Height, LedgerId, Membership, NodeId, Takeover};

/// How many ledgers are asked about concurrently.
pub(super) const LEDGERS_AT_A_TIME: usize = 32;
/// How many of our newest epochs are checked for a takeover that ends them. A branch may have begun epochs of its own.
const EPOCHS_ASKED_MAX: usize = 4;

/// A ledger whose takeover this node cannot follow from its present state. Our blocks after the last shared one are its
/// *branch*. The branch is empty if the replica has merely stopped because of a fork.
#[derive(Clone, Debug)]
pub struct Diverged {
    /// The takeover, which has been verified.
    pub takeover: Takeover,
    /// The last block that the successor has too.
    pub shared: Height,
    /// At a hidden member whose system ledger was taken over: the extract that is to replace its own.
    pub extract: Option<Arc<CheckedListing>>,
}

/// Selects the replicas whose ledgers are quorumless. Each comes with the membership that is lost.
pub(super) fn among(context: &Context, replicas: Vec<ReplicaHandle>) -> Vec<(ReplicaHandle, Arc<Membership>)> {
    let roster = context.network.roster();
    let mut quorumless = Vec::new();
    let system = context.network.system();
    for replica in replicas {
        let lost = replica.reader.membership();
        // A frozen topic is not quorumless. Nobody else would trust a successor that our root admitted after our
        // removal, so receipts must not name one.
        if replica.ledger != LedgerId::SYSTEM && roster.has_lost(&lost) && !system.is_frozen(replica.ledger.topic) {
            quorumless.push((replica, lost));
        }
    }
    quorumless
}

pub(super) fn register(context: &Context, services: &Services) {
    let context = context.clone();
    services.register_blocking(Service::Standing, move |from, request| {
        Some(answer(&context, &from, &Enquiry::from_bytes(&request).ok()?)?.to_bytes())
    });
}

pub(super) async fn run(context: Context) {
    let mut movements = Movements::of(&context.replicas).of_upkeep();
    let mut quorumless = Vec::new();
    loop {
        waybill_tasks::tick(ROUND).await;
        look_for_founder(&context).await;
        if context.network.roster().revision() == 0 {
            continue;
        }
        let found = among(&context, movements.take(quorumless).into_values().flatten().collect());
        quorumless = found.iter().map(|(replica, _)| replica.ledger).collect();
        let mut looks = Vec::new();
        for (replica, lost) in found.into_iter().filter(|(replica, _)| may_follow(&context, replica)) {
            looks.push(look_for_successor(&context, replica, lost));
        }
        stream::iter(looks).buffer_unordered(LEDGERS_AT_A_TIME).count().await;
    }
}

async fn look_for_founder(context: &Context) {
    let Some(replica) = context.replicas.get(LedgerId::SYSTEM).filter(|_| !context.network.is_hidden()) else { return };
    let lost = replica.reader.membership();
    let roster = context.network.roster();
    if context.reaches_quorum(&lost)
        || !may_follow(context, &replica)
        || !context.network.system().rules().know_takeovers()
    {
        return;
    }
    let is_core = |node: &NodeId| roster.member(*node).is_some_and(|member| roster.is_core(&member.org));
    for node in context.responding().into_iter().filter(is_core) {
        let ours = replica.reader.latest_certificate().map_or(0, |newest| newest.checkpoint.height);
        match takeover_at(context, node, &replica).await {
            Ok(TakeoverStatus { takeover: Some(takeover), .. }) => {
                return follow(context, node, &replica, takeover).await;
            }
            Ok(TakeoverStatus { height, .. }) if height > ours => replica.inbox.fetch_from(node),
            _ => {}
        }
    }
}

fn may_follow(context: &Context, replica: &ReplicaHandle) -> bool {
    let progress = *replica.progress.borrow();
    (!progress.halted || progress.forked) && !context.diverged.lock().contains_key(&replica.ledger)
}

async fn look_for_successor(context: &Context, replica: ReplicaHandle, lost: Arc<Membership>) {
    let roster = context.network.roster();
    let responding = context.responding();
    let nodes = lost.members.first().into_iter().flat_map(|member| roster.nodes_of(&member.org));
    let nodes: Vec<NodeId> = nodes.map(|node| node.id).collect();
    for node in nodes.into_iter().filter(|node| responding.contains(node)) {
        let Ok(TakeoverStatus { takeover, height }) = takeover_at(context, node, &replica).await else { continue };
        if let Some(takeover) = takeover {
            if height > takeover.last.height {
                context.left_behind.lock().remove(&replica.ledger);
                return follow(context, node, &replica, takeover).await;
            }
            stay_behind(context, &replica, takeover);
            continue;
        }
        // Our copy may merely be so old that all its replicas have been replaced since. For a private topic, no other
        // ledger would tell us that.
        if context.network.system().is_at_home(replica.ledger.topic) && height > replica.reader.executed_height() {
            replica.inbox.fetch_from(node);
        }
    }
}

/// Asks a node how far it has the ledger. The result includes a takeover only if that is valid and new to us. The
/// takeover may end an epoch earlier than our last.
async fn takeover_at(context: &Context, node: NodeId, replica: &ReplicaHandle) -> Result<TakeoverStatus, CallError> {
    let terms = replica.reader.terms();
    let mut epochs: Vec<_> = terms.iter().map(|term| term.membership.clone()).collect();
    let last = terms.current().membership.clone();
    let mut height = 0;
    for _ in 0..EPOCHS_ASKED_MAX {
        let Some(lost) = epochs.pop().filter(|lost| lost.has_organisations_of(&last)) else { break };
        let status = ask(context, node, replica, &lost).await?;
        let is_valid = |takeover: &Takeover| {
            takeover.last.ledger == replica.ledger
                && terms.of(takeover.epoch).is_none_or(|ours| *ours.membership != takeover.membership())
                && context.network.global().scrutiny().keyring().knows_parties_of(takeover)
                && takeover.follows(replica.cluster, &lost)
        };
        if status.takeover.as_ref().is_some_and(is_valid) {
            return Ok(status);
        }
        height = status.height;
    }
    Ok(TakeoverStatus { height, takeover: None })
}

/// Fetches the takeover, unless it leaves out blocks that we have.
async fn follow(context: &Context, node: NodeId, replica: &ReplicaHandle, takeover: Takeover) {
    let ours = replica.reader.executed_height();
    let both_have = ours.min(takeover.last.height);
    let Ok(shared) = comparing::last_shared(&context.peers, node, &replica.reader, both_have).await else { return };
    // The replica may have fetched the takeover while we compared histories.
    if replica.reader.terms().of(takeover.epoch).is_some_and(|term| *term.membership == takeover.membership()) {
        return;
    }
    if shared == ours && !replica.progress.borrow().halted {
        return replica.inbox.fetch_from(node);
    }
    if let Some(reached) = reached(context, replica) {
        report_if_longer(context, &takeover, &reached, context.network.me());
    }
    // Without its system ledger the node could not even serve its own topics.
    if replica.ledger != LedgerId::SYSTEM {
        replica.stop_on_branch();
    }
    context.diverged.lock().insert(replica.ledger, Diverged { takeover, shared, extract: None });
}

/// Notes a takeover after which we are shown no blocks, if our ledger goes on from its last block.
fn stay_behind(context: &Context, replica: &ReplicaHandle, takeover: Takeover) {
    let shared = takeover.last.height;
    if shared < replica.reader.executed_height() && header_at(context, replica, shared).as_ref() == Some(&takeover.last)
    {
        context.left_behind.lock().insert(replica.ledger, Diverged { takeover, shared, extract: None });
    }
}

/// Asks a node how far it has a ledger, and tells it how far we have it.
pub(super) async fn ask(
    context: &Context,
    node: NodeId,
    replica: &ReplicaHandle,
    lost: &Membership,
) -> Result<TakeoverStatus, CallError> {
    let enquiry = Enquiry { ledger: replica.ledger, epoch: lost.epoch, reached: reached(context, replica) };
    context.call(node, Service::Standing, &enquiry).await
}

fn answer(context: &Context, from: &Peer, Enquiry { ledger, epoch, reached }: &Enquiry) -> Option<TakeoverStatus> {
    let replica = context.replicas.get(*ledger)?;
    let takeover = || takeover_of(context, *ledger, epoch.checked_add(1)?);
    // Check only a certificate of the lost epoch. From later epochs we can verify only our own blocks, and those are
    // not a branch.
    let reached = reached.as_ref().filter(|(_, certificate)| certificate.checkpoint.epoch == *epoch);
    if !replica.keeps_it(from.node) && !replica.may_be_taken_over_by(&from.org) {
        // A former reader has had the ledger beyond the takeover's last block, and learns nothing of later blocks.
        let theirs = reached.filter(|_| *ledger != LedgerId::SYSTEM)?;
        // An earlier release would try to follow the takeover, and stop its replica.
        context.peers.about(from.node).filter(|about| about.rules.stay_behind_takeovers())?;
        // A second successor must not take this for the height of a copy.
        let takeover = takeover().filter(|it| it.successor.org != from.org && is_longer(context, it, theirs))?;
        return Some(TakeoverStatus { height: takeover.last.height, takeover: Some(takeover) });
    }
    let takeover = takeover();
    if let (Some(takeover), Some(theirs)) = (&takeover, reached) {
        report_if_longer(context, takeover, theirs, from.node);
    }
    #[cfg(feature = "misbehave")]
    let takeover = takeover
        .map(|real| crate::misbehave::false_takeover(&real, &context.network.system(), &from.org).unwrap_or(real));
    Some(TakeoverStatus {
        height: replica.reader.latest_certificate().map_or(0, |newest| newest.checkpoint.height),
        takeover,
    })
}

/// The takeover that has begun an epoch, if one has.
pub(super) fn takeover_of(context: &Context, ledger: LedgerId, epoch: Epoch) -> Option<Takeover> {
    let view = context.network.global().view(ledger);
    let signed = view.leaf_of_epoch(epoch).and_then(|index| index.map_or(Ok(None), |index| view.signed_leaf(index)));
    // Returning `None` is safe: without the takeover, a witness signs nothing new, and a follower asks again.
    let signed = signed.or_log("a takeover is neither shown nor relied on")??;
    taken_over(&signed.leaf).cloned()
}

/// Whether the lost replicas have certified this block, and the takeover has left it out.
fn is_longer(context: &Context, takeover: &Takeover, (header, certificate): &(Header, Certificate)) -> bool {
    let checkpoint = &certificate.checkpoint;
    checkpoint.ledger == takeover.last.ledger
        && checkpoint.height > takeover.last.height
        && checkpoint.head == header.hash()
        && context.certifiers_of(certificate).is_some()
}

/// Raises an alert if the takeover has left out this certified block of `holder`.
fn report_if_longer(context: &Context, takeover: &Takeover, reached: &(Header, Certificate), holder: NodeId) {
    let last = &takeover.last;
    let (header, _) = reached;
    if is_longer(context, takeover, reached) {
        let offsets = match header.next_offset > last.next_offset {
            true => format!("{} to {}", last.next_offset, header.next_offset - 1),
            false => "none: the blocks have no batches".to_owned(),
        };
        let finding =
            Finding::failed(Check::LongerHistory, Subject::Topic).on(last.ledger).with("offsets left out", offsets);
        let blocks = format!("{} to {}", last.height + 1, header.height);
        context.findings.raise(finding.with("blocks", blocks).with("kept by node", holder));
    }
}

fn reached(context: &Context, replica: &ReplicaHandle) -> Option<(Header, Certificate)> {
    let certificate = replica.reader.latest_certificate()?;
    Some((header_at(context, replica, certificate.checkpoint.height)?, certificate.as_ref().clone()))
}

/// The header of a block, even if the ledger has been cut at that block.
pub(super) fn header_at(context: &Context, replica: &ReplicaHandle, height: Height) -> Option<Header> {
    const CONSEQUENCE: &str = "this node offers no copy of the ledger for a takeover";
    replica.reader.header(height).or_log(CONSEQUENCE)?.or_else(|| {
        let cuts = [
            replica.reader.cut().or_log(CONSEQUENCE)?,
            context.network.global().cut_of(replica.ledger).or_log(CONSEQUENCE)?,
        ];
        cuts.iter().flatten().find(|cut| cut.height() == height).map(|cut| cut.header().clone())
    })
}
