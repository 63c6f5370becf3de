//! This module holds byzantine behaviour that tests can switch on, to check that other nodes contain and report it.
//!
//! This module is never part of a release build.

#[cfg(not(debug_assertions))]
compile_error!("the feature `misbehave` is for tests, without `--release`");

use bytes::Bytes;
use parking_lot::Mutex;
use ring::signature::Ed25519KeyPair;
use std::collections::BTreeSet;
use std::time::Duration;
use waybill_identity::Identity;
use waybill_ledger::global::Command;
use waybill_ledger::state_machine::system::SystemState;
use waybill_pbft::message::{Message, PrePrepare};
use waybill_pbft::vote::{Kind, Scope, preimage};
use waybill_pbft::{self as pbft, To, View};
use waybill_raft::Group;
use waybill_tasks::misbehave::{Misdeed, instructions_file};
use waybill_types::{Body, Codec, Digest, LedgerEntry, LedgerId, NodeId, OrgId, Rules, Signature, Takeover};

/// As primary, proposes two different bodies for one sequence, and sends each backup one of them.
pub const EQUIVOCATE: Misdeed = Misdeed("equivocate");
/// Ignores the submissions of node [`CENSORED`], and others' complaints about them.
pub const CENSOR: Misdeed = Misdeed("censor");
/// Submits uncertified blocks to the global ledger.
pub const FORGE: Misdeed = Misdeed("forge");
/// Votes for rules that no release supports.
pub const FORESEE: Misdeed = Misdeed("foresee");
/// Tells followers that its takeover of a partition keeps only the first block's certificate.
pub const UNDERSTATE_TAKEOVER: Misdeed = Misdeed("understate-takeover");
/// Names one of the follower's own partitions in that takeover.
pub const MISDIRECT_TAKEOVER: Misdeed = Misdeed("misdirect-takeover");
/// Does not sign for the batches that it receives.
pub const WITHHOLD_RECEIPTS: Misdeed = Misdeed("withhold-receipts");
/// Does not sign again for a batch whose rewrite it has checked.
pub const WITHHOLD_RECHECKS: Misdeed = Misdeed("withhold-rechecks");
/// Does not sign for the single records of batches.
pub const WITHHOLD_RECORD_ROOTS: Misdeed = Misdeed("withhold-record-roots");
/// Does not confirm the erasures that it has carried out.
pub const WITHHOLD_CONFIRMATIONS: Misdeed = Misdeed("withhold-confirmations");

const CENSORED: NodeId = NodeId(1);

/// Once in this many sequences, most backups get the second body instead of just one. That forces a view change.
const MOST_ARE_LIED_TO_EVERY: u64 = 32;

const FORGERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The digests of the second bodies. The node would halt if it were shown its own signature on one.
static SECOND_BODIES: Mutex<BTreeSet<Digest>> = Mutex::new(BTreeSet::new());

/// The unknown rules to vote for, if that misdeed is switched on.
pub(crate) fn foreseen_rules() -> Option<Rules> {
    const NEVER: NodeId = NodeId(0x8000_0903);
    FORESEE.is_on().then(|| Rules::from_node(NEVER)).flatten()
}

/// Whether this node was told not to submit such an entry.
pub(crate) fn withholds(entry: &LedgerEntry) -> bool {
    match entry {
        LedgerEntry::Receive(_) => WITHHOLD_RECEIPTS.is_on(),
        LedgerEntry::ReceiveAgain(_) => WITHHOLD_RECHECKS.is_on(),
        LedgerEntry::RecordRoots(_) => WITHHOLD_RECORD_ROOTS.is_on(),
        LedgerEntry::Destroy(_) => WITHHOLD_CONFIRMATIONS.is_on(),
        _ => false,
    }
}

/// The messages to send in place of this one, with their recipients.
pub(crate) fn instead_of(config: &pbft::Config, identity: &Identity, to: To, message: Bytes) -> Vec<(To, Bytes)> {
    let lies = EQUIVOCATE.is_on() && to == To::All;
    let Some((sequence, second)) = lies.then(|| second_proposal(config, identity, &message)).flatten() else {
        return vec![(to, message)];
    };
    EQUIVOCATE.count();
    let lied_to = if sequence.is_multiple_of(MOST_ARE_LIED_TO_EVERY) { config.n() - 2 } else { 1 };
    let told = |(place, peer)| (To::One(peer), if place < lied_to { second.clone() } else { message.clone() });
    config.peers().enumerate().map(told).collect()
}

/// If the message is our proposal, an equally acceptable but different one for the same sequence.
fn second_proposal(config: &pbft::Config, identity: &Identity, message: &Bytes) -> Option<(u64, Bytes)> {
    let (epoch, Message::PrePrepare(first)) = Message::from_wire(message).ok()? else { return None };
    let mut body = Body::from_bytes(&first.body).ok()?;
    body.proposed_time_ms += 1;
    let body = body.to_bytes();
    let PrePrepare { view, sequence, .. } = first;
    let digest = Body::digest(&body);
    SECOND_BODIES.lock().insert(digest);
    let scope = Scope { network: config.network, cluster: config.cluster, epoch };
    let signature = identity.sign(&preimage(Kind::PrePrepare, scope, view, sequence, &digest));
    let second = PrePrepare { view, sequence, digest, signature, body };
    Some((sequence, Message::PrePrepare(second).to_wire(epoch)))
}

/// Whether our replica should ignore this message.
pub(crate) fn ignores(config: &pbft::Config, view: View, message: &Bytes) -> bool {
    let censors = CENSOR.is_on();
    if !censors && SECOND_BODIES.lock().is_empty() {
        return false;
    }
    let (view, digest) = match Message::from_wire(message) {
        Ok((_, Message::Submit(envelope) | Message::Complain(envelope))) => {
            let ignored = censors && envelope.header.origin == CENSORED;
            if ignored && config.primary(view) == config.me {
                CENSOR.count();
            }
            return ignored;
        }
        Ok((_, Message::PrePrepare(proposal))) => (proposal.view, proposal.digest),
        Ok((_, Message::Prepare(prepare))) => (prepare.view, prepare.digest),
        _ => return false,
    };
    config.primary(view) == config.me && SECOND_BODIES.lock().contains(&digest)
}

/// Submits a ledger's next blocks to the global ledger with their entries removed, under the real blocks'
/// signatures.
pub(crate) async fn offer_forged(global: &Group, next: impl FnOnce() -> Option<Command>) {
    if !FORGE.is_on() {
        return;
    }
    let Some(Command::Anchor(mut anchor)) = next() else { return };
    let Some(last) = anchor.blocks.last_mut() else { return };
    let checkpoint = &mut anchor.certificate.checkpoint;
    let Ok(body) = Body::from_bytes(&last.body) else { return };
    last.body = Body { envelopes: Vec::new(), ..body }.to_bytes();
    last.header.body = Body::digest(&last.body);
    checkpoint.head = last.header.hash();
    let answer = global.write(Command::Anchor(anchor).to_bytes(), FORGERY_TIMEOUT).await;
    if answer.is_ok() {
        FORGE.count();
    }
}

/// The takeover to show to a follower in place of the real one. Its root is in `NAME.root`, beside the instructions.
pub(crate) fn false_takeover(real: &Takeover, system: &SystemState, follower: &OrgId) -> Option<Takeover> {
    let mut takeover = (real.last.ledger != LedgerId::SYSTEM).then(|| real.clone())?;
    let misdeed = if UNDERSTATE_TAKEOVER.is_on() {
        takeover.certified = 1;
        UNDERSTATE_TAKEOVER
    } else if MISDIRECT_TAKEOVER.is_on() {
        takeover.last.ledger = LedgerId::new(system.topics().find(|topic| topic.owner == *follower)?.id, 0);
        MISDIRECT_TAKEOVER
    } else {
        return None;
    };
    let key = std::fs::read(instructions_file()?.with_extension("root").join("root.pk8")).ok()?;
    let signature = Ed25519KeyPair::from_pkcs8(&key).ok()?.sign(&takeover.signed().0);
    takeover.signature = Signature(signature.as_ref().try_into().ok()?);
    misdeed.count();
    Some(takeover)
}
