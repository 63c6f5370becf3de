//! After our own takeover of the system ledger, asks each partner that may have had more of it for our lost
//! restrictions. A partner is served no payload until it has answered.
//!
//! A hidden member answers with the leaves that its extract had. Any other partner shows its branch's
//! [blocks](super::restrictions) by itself, and answers once it has done so. We take back only restrictions, because a
//! partner could show a grant and leave out its revocation. A partner that lies can still leave out a revocation, which
//! is why the operator's confirmation lists the grants.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use tokio::time::Instant;
use waybill_consensus::node::Node;
use waybill_ledger::global::CheckedListing;
use waybill_ledger::state_machine::LeftOutLeaf;
use waybill_ledger::state_machine::decisions::DecisionStep;
use waybill_links::Service;
use waybill_tasks::blocking;
use waybill_types::entry::SystemChange;
use waybill_types::{Codec, Digest, Leaf, LedgerEntry, LedgerId, Membership, NodeId, OrgId, codec_struct};

use super::branch::restriction;
use super::{Branches, Failure};
use crate::registry::decisions::{self, cannot_answer, is_of_earlier_release};

const TIMEOUT: Duration = Duration::from_secs(10);
/// An answer ends after about this many bytes.
const ANSWER_BYTES: usize = 512 << 10;
/// How many answers we take from one node at a time, so that a partner cannot keep us asking.
const ANSWERS_MAX: usize = 256;
const PARTNERS_AT_ONCE: usize = 16;
/// How long a partner of release 0.4, which cannot answer, gets to show its branch by itself.
const OLD_RELEASE_WAIT: Duration = Duration::from_secs(10);

/// What a successor asks a partner.
pub(super) struct Question {
    /// The replicas of the system ledger now. A partner that does not know them has not compared its copy yet.
    pub replicas: Membership,
    /// Entries before this time are not missing, in milliseconds since 1970.
    since_ms: u64,
    /// How many leaves the earlier answers have had.
    skipped: u32,
}
codec_struct!(Question { replicas, since_ms, skipped });

/// The next leaves, which are none after the last. `None` if the partner cannot tell yet.
pub(super) type Answer = Option<Vec<LeftOutLeaf>>;

/// Since when each connected partner of an earlier release has been unheard.
pub(super) type OldReleases = BTreeMap<OrgId, Instant>;

/// Returns the caller's restrictions among the leaves that takeovers have left out of our extract. `pending` is a list
/// whose takeover we have not followed yet. This blocks.
pub(super) fn answer(
    node: &Node,
    caller: &OrgId,
    question: &Question,
    pending: Option<&CheckedListing>,
) -> Result<Vec<LeftOutLeaf>, Failure> {
    let roster = node.roster();
    let is_wanted = |leaf: &Leaf| {
        leaf.time_ms >= question.since_ms
            && leaf.origin.is_some_and(|(header, _)| roster.owner(header.origin) == Some(caller))
            && restriction_in(leaf).is_some()
    };
    let mut bytes = 0;
    let mut page = Vec::new();
    for proof in node.global().left_out_leaves(pending, is_wanted)?.into_iter().skip(question.skipped as usize) {
        if bytes >= ANSWER_BYTES {
            break;
        }
        bytes += proof.to_bytes().len();
        page.push(proof);
    }
    Ok(page)
}

impl Branches {
    /// Asks the unheard partners that are connected, and takes back what they show.
    ///
    /// A partner of an earlier release cannot answer, so it counts as heard once the operator has confirmed the
    /// restore.
    pub(super) async fn hear_partners(&self, is_confirmed: bool, old: &mut OldReleases) -> Result<(), Failure> {
        let node = &self.ledgers.consensus;
        let system = self.ledgers.system();
        let mut asked = Vec::new();
        let mut heard = Vec::new();
        for (partner, since_ms) in system.decisions().into_iter().flat_map(|decisions| decisions.unheard()) {
            let nodes = system.roster().nodes_of(partner).iter().map(|entry| entry.id);
            let nodes: Vec<_> = nodes.filter(|other| node.responds(*other)).collect();
            if !cannot_answer(node, partner) {
                old.remove(partner);
                asked.extend((!nodes.is_empty()).then(|| (partner.clone(), nodes, *since_ms)));
            } else if old.entry(partner.clone()).or_insert_with(Instant::now).elapsed() >= OLD_RELEASE_WAIT {
                heard.extend(is_confirmed.then(|| partner.clone()));
            }
        }

        let answers = stream::iter(asked)
            .map(|(partner, nodes, since_ms)| async move { (partner, restrictions_at(node, nodes, since_ms).await) });
        for (partner, answer) in answers.buffer_unordered(PARTNERS_AT_ONCE).collect::<Vec<_>>().await {
            if let Some(found) = answer? {
                self.take_back(LedgerId::SYSTEM, found).await?;
                heard.push(partner);
            }
        }
        if heard.is_empty() {
            return Ok(());
        }

        // The restrictions must be in force before the partners are served.
        self.submit_repeated().await?;
        if self.state.lock().await.repeated.iter().all(|(ledger, _)| *ledger != LedgerId::SYSTEM) {
            for partner in heard {
                decisions::decide(&self.ledgers, DecisionStep::Heard(partner)).await?;
            }
        }
        Ok(())
    }
}

/// Returns our lost restrictions that these nodes of one partner can prove, each with its leaf's hash. Returns `None`
/// unless all of them have answered, since one may have been off when we made a restriction.
async fn restrictions_at(
    node: &Node,
    others: Vec<NodeId>,
    since_ms: u64,
) -> Result<Option<Vec<(Digest, Vec<LedgerEntry>)>>, Failure> {
    let mut found = Vec::new();
    for other in others.into_iter().filter(|other| !is_of_earlier_release(node, *other)) {
        let mut question = Question { replicas: Membership::clone(&node.system_replicas()), since_ms, skipped: 0 };
        for count in 1.. {
            let answer = node.call(other, Service::LeftOut, question.to_bytes(), TIMEOUT).await;
            let page = answer.ok().and_then(|answer| Answer::from_bytes(&answer).ok()).flatten();
            let Some(page) = page.filter(|_| count <= ANSWERS_MAX) else { return Ok(None) };
            if page.is_empty() {
                break;
            }
            question.skipped = question.skipped.saturating_add(page.len() as u32);
            let node = node.clone();
            found.extend(blocking(move || proved_restrictions(&node, page, since_ms)).await?);
        }
    }
    Ok(Some(found))
}

fn proved_restrictions(
    node: &Node,
    page: Vec<LeftOutLeaf>,
    since_ms: u64,
) -> Result<Vec<(Digest, Vec<LedgerEntry>)>, Failure> {
    let mut found = Vec::new();
    for proof in page {
        let leaf = &proof.certified.leaf;
        if let Some(entry) = restriction_in(leaf).filter(|_| leaf.time_ms >= since_ms)
            && node.global().has_lost_leaf(node.org(), &proof)?
        {
            found.push((leaf.hash(), vec![entry]));
        }
    }
    Ok(found)
}

/// Returns the part of a leaf that is a [`restriction`]. Of the changes of the network, only a removal is.
fn restriction_in(leaf: &Leaf) -> Option<LedgerEntry> {
    match &leaf.entry {
        LedgerEntry::System(SystemChange::ChangeNetwork(change)) if !change.part.nodes.is_empty() => None,
        entry @ LedgerEntry::System(_) => restriction(entry.clone(), 0),
        _ => None,
    }
}
