//! Gets witnesses to countersign the checkpoints of ledgers that our organisation sequences alone.
//!
//! ```text
//! each round, at the ledger's primary:  the newest certificate -> up to three witnesses -> the nodes of the topic's
//! parties
//! ```
//! A round makes one call to each node, which covers all ledgers. A ledger costs nothing once every responding node has
//! its newest checkpoint.

use super::wire::{LEDGERS_PER_CALL_MAX, Offer, Verdict};
use super::{Context, ROUND, registered};
use crate::node::Movements;
use crate::replica::ReplicaHandle;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::Notify;
use waybill_ledger::partition::Reader;
use waybill_ledger::roster::Roster;
use waybill_ledger::state_machine::Topic;
use waybill_ledger::witness::{Countersigned, Extension};
use waybill_links::Service;
use waybill_storage::hint::Hint;
use waybill_tasks::spawn_blocking;
use waybill_types::{Certificate, Checkpoint, Height, LedgerId, NodeId, OrgId};

/// The most organisations that are asked to countersign one ledger.
const WITNESSES_MAX: usize = 3;
/// For how many rounds a witness must be ahead of a ledger's only replica before that replica stops. Just after a
/// start, the replica may still be executing its blocks.
const ROUNDS_BEHIND_MAX: u32 = 3;

/// Where the countersigning of one ledger stands.
#[derive(Default)]
struct Ledger {
    /// The height and tree size that each witness has signed last.
    signed: BTreeMap<NodeId, (Height, u64)>,
    /// The newest checkpoint with countersignatures, and the nodes that have them all.
    newest: Option<Countersigned>,
    told: BTreeSet<NodeId>,
    /// The last round that had room for this ledger.
    served_in: u64,
    rounds_behind: u32,
}

/// One ledger's part in a round.
struct Turn {
    replica: ReplicaHandle,
    certificate: Certificate,
    /// The witnesses that have yet to sign the certificate.
    witnesses: Vec<NodeId>,
    /// The nodes that export receipts of the ledger.
    keepers: BTreeSet<NodeId>,
}

struct Offering {
    context: Context,
    ledgers: BTreeMap<LedgerId, Ledger>,
    movements: Movements,
    /// The ledgers that had work to do in the last round.
    unsettled: Vec<LedgerId>,
    /// The responding nodes from which witnesses and keepers were chosen in the last round.
    responding: BTreeSet<NodeId>,
}

pub(super) async fn run(context: Context, hurried: Arc<Notify>) {
    let movements = Movements::of(&context.replicas).of_upkeep();
    let mut offering =
        Offering { context, ledgers: BTreeMap::new(), movements, unsettled: Vec::new(), responding: BTreeSet::new() };
    for round in 1.. {
        let is_timed = tokio::select! {
            () = waybill_tasks::tick(ROUND) => true,
            () = hurried.notified() => false,
        };
        let turns = offering.turns(round);
        if !turns.is_empty() {
            offering.collect(&turns, is_timed).await;
            offering.hand_out(&turns).await;
        }
    }
}

impl Offering {
    /// Selects the ledgers that have work in this round. If there are too many, those that have waited longest come
    /// first.
    fn turns(&mut self, round: u64) -> BTreeMap<LedgerId, Turn> {
        let network = self.context.network.clone();
        if !network.system().rules().know_countersignatures() || network.roster().organisations().nth(1).is_none() {
            return BTreeMap::new();
        }
        let mut further = self.follow_responding();
        further.append(&mut self.unsettled);
        let moved = self.movements.take(further);
        let system = network.system();
        let roster = network.roster();
        let mut due = Vec::new();
        for (ledger, replica) in moved {
            let Some(replica) = replica else {
                self.ledgers.remove(&ledger);
                continue;
            };
            let progress = *replica.progress.borrow();
            if progress.primary
                && !progress.halted
                && replica.membership().is_only_of(network.org())
                && let Some(topic) = registered(&system, ledger)
            {
                due.push((self.ledgers.get(&ledger).map_or(0, |state| state.served_in), replica, topic));
            }
        }
        due.sort_by_key(|(served_in, ..)| *served_in);
        let responding = &self.responding;
        let mut turns = BTreeMap::new();
        for (_, replica, topic) in due {
            let Some(certificate) = replica.reader.latest_certificate() else { continue };
            let height = certificate.checkpoint.height;
            let state = self.ledgers.entry(replica.ledger).or_default();
            let mut witnesses = witnesses(topic, &roster, network.org(), responding, system.hides_members());
            let parties = topic.parties().flat_map(|org| roster.nodes_of(org)).map(|node| node.id);
            let keepers: BTreeSet<_> =
                parties.filter(|node| responding.contains(node)).chain(witnesses.clone()).collect();
            witnesses.retain(|node| state.signed.get(node).is_none_or(|(signed, _)| *signed != height));
            if witnesses.is_empty() && (state.newest.is_none() || keepers.is_subset(&state.told)) {
                continue;
            }
            self.unsettled.push(replica.ledger);
            if turns.len() < LEDGERS_PER_CALL_MAX {
                state.served_in = round;
                turns.insert(
                    replica.ledger,
                    Turn { replica, certificate: certificate.as_ref().clone(), witnesses, keepers },
                );
            }
        }
        turns
    }

    /// Notes which nodes respond now. Returns the ledgers that may have other witnesses or keepers because of that.
    fn follow_responding(&mut self) -> Vec<LedgerId> {
        let before = std::mem::replace(&mut self.responding, self.context.responding());
        let system = self.context.network.system();
        let roster = self.context.network.roster();
        let orgs: BTreeSet<_> =
            before.symmetric_difference(&self.responding).filter_map(|node| roster.owner(*node)).collect();
        if orgs.is_empty() {
            return Vec::new();
        }
        let has_core = orgs.iter().any(|org| roster.is_core(org));
        let is_concerned = |ledger: &LedgerId| {
            has_core
                || system.topic(ledger.topic).is_some_and(|topic| topic.parties().any(|party| orgs.contains(party)))
        };
        self.ledgers.keys().copied().filter(is_concerned).collect()
    }

    /// Asks the witnesses. Only timed rounds count towards [`ROUNDS_BEHIND_MAX`].
    async fn collect(&mut self, turns: &BTreeMap<LedgerId, Turn>, is_timed: bool) {
        let mut wanted = Vec::new();
        for (ledger, Turn { replica, certificate, witnesses, .. }) in turns {
            for witness in witnesses {
                let signed = self.ledgers.get(ledger).and_then(|state| state.signed.get(witness)).copied();
                wanted.push((*witness, replica.reader.clone(), certificate.clone(), signed));
            }
        }
        let global = self.context.network.global().clone();
        let offers = spawn_blocking("countersigning", move || {
            let mut offers: BTreeMap<NodeId, Vec<Offer>> = BTreeMap::new();
            for (witness, reader, certificate, signed) in wanted {
                let prove = |(height, size)| Some((height, extension(&reader, size, &certificate.checkpoint)?));
                // If we have cut the block that the witness signed last, prove the extension from the checkpoint in the
                // witness's global ledger instead.
                let anchored = || {
                    let shared = global.certificate(reader.ledger(), global.shared_height(reader.ledger()));
                    shared
                        .or_log("a witness is offered no proof in this round")?
                        .map(|shared| place(&shared.checkpoint))
                };
                let extends = signed.and_then(|signed| prove(signed).or_else(|| prove(anchored()?)));
                offers.entry(witness).or_default().push(Offer { certificate, extends });
            }
            offers
        });
        let offers = offers.await.unwrap_or_default();
        let calls =
            offers.iter().map(|(node, offers)| self.context.call::<Vec<Verdict>>(*node, Service::Countersign, offers));
        let answers = join_all(calls).await;
        let mut ahead = BTreeMap::new();
        for ((witness, offers), verdicts) in offers.into_iter().zip(answers) {
            for (Offer { certificate, .. }, verdict) in offers.into_iter().zip(verdicts.unwrap_or_default()) {
                let ledger = certificate.checkpoint.ledger;
                let Some(turn) = turns.get(&ledger) else { continue };
                ahead.extend(self.on_verdict(turn, witness, verdict).map(|height| (ledger, height)));
            }
        }
        for (ledger, turn) in turns {
            let state = self.ledgers.entry(*ledger).or_default();
            state.rounds_behind =
                if ahead.contains_key(ledger) { state.rounds_behind + u32::from(is_timed) } else { 0 };
            if let Some(height) = ahead.get(ledger).filter(|_| state.rounds_behind >= ROUNDS_BEHIND_MAX) {
                turn.replica.inbox.forked(format!(
                    "a witness has countersigned block {height}, which this node has lost, perhaps with a restored backup: \
                     continuing would sign a second history. Stop the node, and run `waybill recover --was-reset`"
                ));
            }
        }
    }

    /// Returns the height that the witness has signed, if we are the only replica and lack it.
    fn on_verdict(&mut self, turn: &Turn, witness: NodeId, verdict: Verdict) -> Option<Height> {
        let context = &self.context;
        let offered = &turn.certificate.checkpoint;
        let state = self.ledgers.entry(offered.ledger).or_default();
        match verdict {
            Verdict::Signed(signed) => {
                let global = context.network.global();
                let orderers = turn.replica.reader.membership_at(offered.height);
                if signed.node == witness && signed.verifies(offered, &orderers, &global.scrutiny().keyring()) {
                    let new = Countersigned { certificate: turn.certificate.clone(), countersignatures: vec![signed] };
                    state.newest = Some(global.keep_countersigned(new).or_log("the witness is asked again")?);
                    state.told.clear();
                    state.signed.insert(witness, place(offered));
                }
                None
            }
            Verdict::HasSigned(certificate) => {
                let last = &certificate.checkpoint;
                let signers = context.signers_of(&certificate)?;
                if last.ledger != offered.ledger || context.contradicts(&certificate) && last.height <= offered.height {
                    return None;
                }
                if last.height < offered.height {
                    state.signed.insert(witness, place(last));
                }
                let is_lost = last.epoch == offered.epoch && last.height > turn.replica.reader.executed_height();
                (is_lost && signers.size() == 1).then_some(last.height)
            }
            Verdict::Refused => None,
        }
    }

    /// Gives the newest countersignatures to the nodes that lack them.
    async fn hand_out(&mut self, turns: &BTreeMap<LedgerId, Turn>) {
        let mut parcels: BTreeMap<NodeId, Vec<Countersigned>> = BTreeMap::new();
        for (ledger, turn) in turns {
            let Some(Ledger { newest: Some(newest), told, .. }) = self.ledgers.get(ledger) else { continue };
            turn.keepers.difference(told).for_each(|node| parcels.entry(*node).or_default().push(newest.clone()));
        }
        let calls =
            parcels.iter().map(|(node, parcel)| self.context.call::<bool>(*node, Service::Countersigned, parcel));
        let answers = join_all(calls).await;
        for ((node, parcel), _) in parcels.iter().zip(answers).filter(|(_, answer)| answer.is_ok()) {
            for record in parcel {
                self.ledgers.entry(record.certificate.checkpoint.ledger).or_default().told.insert(*node);
            }
        }
    }
}

/// Builds the proof that `new` extends the tree of `old_size`. Returns `None` if we lack the last leaf of that tree,
/// for example because it has been cut.
fn extension(reader: &Reader, old_size: u64, new: &Checkpoint) -> Option<Extension> {
    let index = old_size.checked_sub(1)?;
    let proof = reader.leaf(index).and_then(|leaf| Ok(leaf.zip(reader.inclusion(index, new.tree_size)?)));
    let (leaf, path) = proof.or_log("a witness is offered no proof in this round")??;
    Some(Extension { leaf: leaf.hash(), path })
}

fn place(checkpoint: &Checkpoint) -> (Height, u64) {
    (checkpoint.height, checkpoint.tree_size)
}

/// Chooses a topic's witnesses: one responding node from each of a few other organisations. Readers come first, then
/// writers, then organisations of the core in an order that varies by topic.
///
/// With `is_core_first`, an organisation of the core comes before all others, so that a receipt has a witness that is
/// not another member.
pub(super) fn witnesses(
    topic: &Topic,
    roster: &Roster,
    own: &OrgId,
    responding: &BTreeSet<NodeId>,
    is_core_first: bool,
) -> Vec<NodeId> {
    let mut others: Vec<&OrgId> = roster.core().collect();
    let turn = usize::from(topic.id.0[0]) % others.len().max(1);
    others.rotate_left(turn);
    let node_of = |org: &OrgId| roster.nodes_of(org).iter().map(|node| node.id).find(|node| responding.contains(node));
    let first = others.iter().copied().find(|org| is_core_first && *org != own && node_of(org).is_some());
    let mut seen = BTreeSet::from([own]);
    let organisations = first.into_iter().chain(topic.parties()).chain(others).filter(|org| seen.insert(*org));
    organisations.filter_map(node_of).take(WITNESSES_MAX).collect()
}
