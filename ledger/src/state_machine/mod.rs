//! These deterministic state machines decide each entry's outcome, and who may read.
//!
//! A state machine reads only its own chain: configuration arrives as a sequenced [`Config`], and the time is the
//! block's. Every replica therefore computes the same outcomes and the same state root.
//!
//! | ledger | state machine |
//! |---|---|
//! | a topic's partition | [`exchange`], which calls the topic's WebAssembly contract if it has one (`custom`) |
//! | `__system` | [`system`] |
//!
//! An organisation's private topics are registered in its [`home`] instead of on the system ledger. The home also keeps
//! the organisation's [`decisions`] about the others.
//!
//! Two kinds of entry work the same on every ledger and are handled first: proofs of equivocation (`evidence`), and
//! votes for the next epoch or on who may submit (`epochs`, `admissions`).

mod acceptance;
mod access;
mod admissions;
mod append_times;
mod cards;
mod custom;
pub mod decisions;
mod demands;
mod differences;
mod directory;
mod epochs;
mod erasures;
mod evidence;
pub mod exchange;
mod hiding;
pub mod home;
mod left_out;
mod member_limits;
mod modules;
mod moves;
mod notice;
mod ordering;
mod partner_holds;
mod producers;
mod publication;
mod quarantine;
mod read_permit;
mod repetition;
mod requests;
mod retention;
mod rights;
mod schemas;
mod seats;
mod settings;
mod sharded;
pub mod system;
#[cfg(test)]
mod tests;
mod topic;
mod topic_table;
mod topics;
mod txns;
mod unaccepted;
mod uploads;

pub use acceptance::TOPIC_RESPONSES_MAX;
pub(crate) use access::patterns_matching;
pub use access::{EXPLANATION_BYTES_MAX, LABEL_BYTES_MAX, Offer, Request, can_be_asked_for};
pub use admissions::Submitters;
pub use cards::CARDS_PER_ORGANISATION_MAX;
pub(crate) use custom::Custom;
pub use custom::{FetchDenied, Fuel};
pub use demands::{DEMANDS_PER_READER_MAX, Demands};
pub use erasures::{ERASURES_MAX, Erasure, Erasures};
pub use exchange::{
    BATCHES_PER_REWRITE_MAX, ERASE_REASON_BYTES_MAX, Exchange, Involved, RECORDS_PER_BATCH_MAX, TIMESTAMP_AFTER_MAX_MS,
};
pub use hiding::{MEMBERS, Meeting, allows_meeting};
pub use left_out::{CertifiedLeaf, LeftOutLeaf};
pub use member_limits::Usage;
pub use modules::{MODULE_BYTES_PER_ORGANISATION_MAX, Modules};
pub use notice::{Notice, NoticeKind};
pub use ordering::{DEFAULT_ORDERING, ORDERING, Orderer, Ordering};
pub use partner_holds::{PARTNER_HOLDS_MAX, PartnerHold};
pub use producers::{LastBatch, PRODUCER_BATCHES_REMEMBERED, PRODUCER_EXPIRATION_MS, PRODUCERS_PER_ORGANISATION_MAX};
pub use quarantine::{
    DECISION_REASON_BYTES_MAX, QUARANTINE_MAX_MS, QUARANTINED_PER_ORGANISATION_MAX, Quarantine, QuarantinedBatch,
};
pub use read_permit::{Denied, ReadPermit, RefuseReason, authorise, authorise_sender};
pub use retention::Marks;
pub use rights::{may_read, may_write};
pub use schemas::{SCHEMAS, described_by, registry_in, schema_topic_name};
pub use settings::{
    BATCH_BYTES_LIMIT_DEFAULT, CONTENT, Settings, SettingsError, Visibility, conditions, has_files, parse_binding,
};
pub use system::{SystemEvent, SystemState};
pub use topic::Topic;
pub use topics::{TopicNameError, check_topic_name};
pub use txns::{PendingTxns, TXN_OPEN_MAX_MS};
pub use unaccepted::Unaccepted;
pub use uploads::{UPLOADS_PER_ORGANISATION_MAX, Upload, UploadStage, Uploads};

use crate::epochs::Terms;
use epochs::Epochs;
use evidence::Evidence;
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_types::digest::Hasher;
use waybill_types::entry::{Config, SystemChange};
use waybill_types::{
    Admission, ClusterId, Codec, Digest, Equivocation, Height, LedgerEntry, LedgerId, Member, Membership, NetworkId,
    NodeId, Offset, OrgId, Origins, Outcome, PublicKey, Reconfiguration, Rejection, Rules, Takeover, codec_enum,
    codec_struct,
};

/// The context in which an entry executes.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    /// The node that signed the envelope.
    pub origin: NodeId,
    /// The height of the block that contains the entry.
    pub height: Height,
    /// The block's executed time, in milliseconds since 1970.
    pub time_ms: u64,
    /// The offset that the next batch gets.
    pub next_offset: Offset,
}

/// Why a ledger's first configuration is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BeginError {
    /// The first body has no configuration.
    #[error("the first body has no configuration")]
    Missing,
    /// The configuration belongs to a different ledger.
    #[error("the first configuration belongs to a different ledger")]
    OtherLedger,
    /// The configuration's version is not 1.
    #[error("the first configuration is not version 1")]
    NotTheFirst,
    /// A list is too long, or a node appears twice.
    #[error("the first configuration exceeds a limit or names a node twice")]
    Malformed,
    /// The configuration names rules that this build does not support.
    #[error("{}", .0.needed_by("the ledger"))]
    NewerRules(Rules),
}

/// A ledger's identity and first replicas: what is needed to verify their signatures.
#[derive(Clone, Debug)]
pub(crate) struct Cluster {
    pub network: NetworkId,
    pub id: ClusterId,
    /// The replicas of the first epoch.
    pub membership: Arc<Membership>,
}

/// The state machine of one ledger, with its state.
#[derive(Debug)]
pub(crate) struct StateMachine {
    cluster: Cluster,
    state: State,
    evidence: Evidence,
    epochs: Epochs,
    /// Derived from the configuration and the epochs.
    submitters: Arc<Submitters>,
}

#[derive(Debug)]
enum State {
    Exchange(Box<Exchange>),
    System(Box<SystemState>),
}

/// An entry's effects beyond its outcome.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    pub config_changed: bool,
    pub system: Option<SystemEvent>,
}

/// The result of the state machine's end-of-block processing.
#[derive(Debug)]
pub(crate) struct BlockEnd {
    /// The next epoch's membership, if the current epoch ends with this block.
    pub next_membership: Option<Arc<Membership>>,
    /// The first offsets of the transactions that the state machine aborted because they had expired.
    pub expired_txns: Vec<Offset>,
    /// The notices from the topic's WebAssembly contract in this block.
    pub notices: Vec<Notice>,
}

impl StateMachine {
    /// Creates the state machine from a ledger's first configuration.
    pub fn begin(cluster: Cluster, ledger: LedgerId, config: Config) -> Result<Self, BeginError> {
        if config.ledger != ledger {
            return Err(BeginError::OtherLedger);
        }
        if config.version != 1 {
            return Err(BeginError::NotTheFirst);
        }
        if !rights::well_formed(&config, config.rules) {
            return Err(BeginError::Malformed);
        }
        if !config.rules.are_known() {
            return Err(BeginError::NewerRules(config.rules));
        }
        let config = Arc::new(config);
        let epochs = Epochs::new(cluster.membership.clone());
        let submitters = Arc::new(epochs.submitters(&config.origins));
        let state = if ledger == LedgerId::SYSTEM {
            State::System(Box::new(SystemState::new(config)))
        } else {
            State::Exchange(Box::new(Exchange::new(config)))
        };
        Ok(StateMachine { cluster, state, evidence: Evidence::default(), epochs, submitters })
    }

    /// Called once before a block's entries.
    pub fn begin_block(&mut self, time_ms: u64) {
        self.evidence.begin_block();
        if let State::Exchange(exchange) = &mut self.state {
            exchange.begin_block(time_ms);
        }
    }

    /// Called once after a block's entries.
    pub fn end_block(&mut self, height: Height, time_ms: u64) -> BlockEnd {
        let (expired_txns, notices) = match &mut self.state {
            State::Exchange(exchange) => (exchange.end_block(time_ms), exchange.take_notices()),
            State::System(_) => Default::default(),
        };
        let next_membership = self.epochs.end_block(height).inspect(|_| self.admit());
        BlockEnd { next_membership, expired_txns, notices }
    }

    pub fn execute(&mut self, call: &Call, entry: &LedgerEntry) -> (Outcome, Effects) {
        match entry {
            LedgerEntry::Equivocation(proof) => {
                let recorded = self.record(call, proof).map(|()| Outcome::Recorded);
                return (recorded.unwrap_or_else(Outcome::Rejected), Effects::default());
            }
            LedgerEntry::Reconfigure(wanted) => {
                let outcome = self.vote(call, wanted);
                return (outcome.unwrap_or_else(Outcome::Rejected), Effects::default());
            }
            LedgerEntry::Admit(wanted) => {
                let outcome = self.vote_on_origins(call, wanted).unwrap_or_else(Outcome::Rejected);
                return (outcome, Effects { config_changed: outcome == Outcome::Reconfigured, system: None });
            }
            LedgerEntry::TakeOver(takeover) => {
                let outcome =
                    self.take_over(call, takeover).map(|()| Outcome::Appended { base_offset: call.next_offset });
                return (outcome.unwrap_or_else(Outcome::Rejected), Effects::default());
            }
            LedgerEntry::Retrieve(retrieve)
                if self.rules().evidence_is_checked() && !self.was_requested(call, retrieve) =>
            {
                return (Outcome::Rejected(Rejection::NotRequested), Effects::default());
            }
            _ => {}
        }
        match &mut self.state {
            State::Exchange(exchange) => {
                let outcome = exchange.execute(call, entry);
                let config_changed = matches!((entry, outcome), (LedgerEntry::Config(_), Outcome::Recorded));
                (outcome, Effects { config_changed, system: None })
            }
            State::System(system) => {
                if let Err(rejection) = system.charge(call, entry) {
                    return (Outcome::Rejected(rejection), Effects::default());
                }
                let replicas = &self.epochs.terms().current().membership;
                if let ([successor], LedgerEntry::System(change @ SystemChange::ChangeNetwork(_))) =
                    (&replicas.members[..], entry)
                    && successor.node == call.origin
                    && system.roster().owner(successor.node).is_none()
                {
                    let (outcome, system) = system.admit_successor(&successor.org, call, change);
                    return (outcome, Effects { config_changed: false, system });
                }
                if !leaves_a_quorum(system, replicas, entry) {
                    return (Outcome::Rejected(Rejection::Invalid), Effects::default());
                }
                if let LedgerEntry::System(SystemChange::RepeatTopic(repeat)) = entry
                    && !system.is_proved(call, repeat, &self.cluster, self.epochs.terms())
                {
                    return (Outcome::Rejected(Rejection::Invalid), Effects::default());
                }
                let (outcome, system) = system.execute(call, entry);
                (outcome, Effects { config_changed: false, system })
            }
        }
    }

    /// The exchange's state, if this is a topic's partition.
    pub fn exchange(&self) -> Option<&Exchange> {
        match &self.state {
            State::Exchange(exchange) => Some(exchange),
            State::System(_) => None,
        }
    }

    /// The system's state, if this is the system ledger.
    pub fn system(&self) -> Option<&SystemState> {
        match &self.state {
            State::Exchange(_) => None,
            State::System(system) => Some(system),
        }
    }

    pub fn config(&self) -> &Arc<Config> {
        match &self.state {
            State::Exchange(exchange) => exchange.config(),
            State::System(system) => system.config(),
        }
    }

    /// The organisation of a node that is in the current configuration or joined later as a replica.
    pub fn org_of(&self, node: NodeId) -> Option<&OrgId> {
        let configured = match &self.state {
            State::Exchange(exchange) => exchange.org_of(node),
            State::System(system) => system.org_of(node),
        };
        configured.or_else(|| self.epochs.terms().later_member(node).map(|member| &member.org))
    }

    /// The rules for the next block. This build may not support them.
    pub fn rules(&self) -> Rules {
        self.terms().rules(self.config().rules)
    }

    /// Every epoch of the ledger so far.
    pub fn terms(&self) -> &Terms {
        self.epochs.terms()
    }

    /// The nodes that may submit entries, or could earlier.
    pub fn submitters(&self) -> &Arc<Submitters> {
        &self.submitters
    }

    /// The nodes that may submit entries now, with their keys.
    pub fn origins(&self) -> BTreeMap<NodeId, PublicKey> {
        self.submitters.present().iter().map(|(node, member)| (*node, member.key)).collect()
    }

    /// The digest of exactly the state that can affect later outcomes.
    pub fn state_root(&mut self, origins: &Origins) -> Digest {
        let root = match &mut self.state {
            State::Exchange(exchange) => exchange.root(),
            State::System(system) => system.root(),
        };
        let mut hasher = Hasher::new(b"waybill-state-v1");
        hasher.update(&origins.to_bytes());
        hasher.update(&root.0);
        // The evidence is nearly always empty, and is then left out, so that older state roots stay valid.
        if !self.evidence.is_empty() {
            hasher.update(&self.evidence.root().0);
        }
        // The digests of the evidence and the epochs have different domain tags, so one cannot be mistaken for the
        // other.
        if !self.epochs.is_untouched() {
            hasher.update(&self.epochs.root().0);
        }
        hasher.finish()
    }

    /// The current state. Taking a snapshot is cheap; encoding it is left to whoever stores it.
    pub fn snapshot(&self) -> Snapshot {
        let state = match &self.state {
            State::Exchange(exchange) => StateSnapshot::Exchange(Box::new(exchange.snapshot())),
            State::System(system) => StateSnapshot::System(system.clone()),
        };
        Snapshot { state, evidence: self.evidence.clone(), epochs: self.epochs.snapshot() }
    }

    /// Returns `None` if the snapshot's epochs do not follow from the cluster's first.
    pub fn restore(cluster: Cluster, snapshot: Snapshot) -> Option<Self> {
        let epochs = Epochs::restore(cluster.membership.clone(), snapshot.epochs)?;
        let state = match snapshot.state {
            StateSnapshot::Exchange(snapshot) => State::Exchange(Box::new(Exchange::restore(*snapshot))),
            StateSnapshot::System(system) => State::System(system),
        };
        let mut state_machine =
            StateMachine { cluster, state, evidence: snapshot.evidence, epochs, submitters: Arc::default() };
        state_machine.admit();
        Some(state_machine)
    }

    /// Applies the start of an epoch, or an admission. New nodes get the rights of their organisation, and removed
    /// nodes lose theirs. On the system ledger only the rules change here: its origins come from its own state, which
    /// other nodes also compute from its blocks.
    fn admit(&mut self) {
        let rules = self.rules();
        self.submitters = Arc::new(self.epochs.submitters(&self.config().origins));
        match &mut self.state {
            State::Exchange(exchange) => exchange.admit(self.submitters.present().values().cloned().collect(), rules),
            State::System(system) => system.follow(rules),
        }
    }

    fn vote(&mut self, call: &Call, wanted: &Reconfiguration) -> Result<Outcome, Rejection> {
        // Refuse to move a known node to another organisation, because that organisation's key could then sign for the
        // node.
        let moves = |member: &Member| self.org_of(member.node).is_some_and(|org| *org != member.org);
        let moved = wanted.membership.members.iter().chain(&wanted.origins).any(moves);
        let listed = wanted.origins.len().max(wanted.left.len()) <= rights::ORIGINS_MAX
            && wanted.origins.is_sorted_by(|left, right| left.node < right.node);
        if (moved || !listed) && self.terms().current().membership.index_of(call.origin).is_some() {
            return Err(Rejection::Invalid);
        }
        let rules = self.rules();
        self.epochs.vote(call.origin, wanted, rules)
    }

    fn vote_on_origins(&mut self, call: &Call, wanted: &Admission) -> Result<Outcome, Rejection> {
        let stays = |member: &Member| self.submitters.org_of(member.node).is_none_or(|org| *org == member.org);
        let is_valid = self.rules().know_admissions()
            && wanted.origins.len().max(wanted.left.len()) <= rights::ORIGINS_MAX
            && wanted.origins.is_sorted_by(|left, right| left.node < right.node)
            && wanted.origins.iter().all(stays);
        if !is_valid {
            return Err(Rejection::Invalid);
        }
        let outcome = self.epochs.admit(call.origin, wanted, &self.submitters)?;
        if outcome == Outcome::Reconfigured {
            self.admit();
        }
        Ok(outcome)
    }

    fn take_over(&mut self, call: &Call, takeover: &Takeover) -> Result<(), Rejection> {
        let Takeover { successor, last, .. } = takeover;
        let is_valid = self.rules().know_takeovers()
            && (!takeover.has_options() || self.rules().takeovers_have_options())
            && takeover.follows(self.cluster.id, &self.terms().current().membership)
            && (call.origin, call.height - 1, call.next_offset) == (successor.node, last.height, last.next_offset)
            && self.org_of(successor.node).is_none_or(|org| *org == successor.org)
            && self
                .system()
                .map(SystemState::roster)
                .is_none_or(|roster| takeover.roots().all(|(org, root)| roster.has_root(org, root)));
        if !is_valid {
            return Err(Rejection::Invalid);
        }
        self.epochs.take_over(takeover)?;
        self.admit();
        if let (Some(time_ms), State::Exchange(exchange)) = (takeover.set_back_to_ms, &mut self.state) {
            exchange.set_time_back(time_ms);
        }
        Ok(())
    }

    fn record(&mut self, call: &Call, proof: &Equivocation) -> Result<(), Rejection> {
        if self.org_of(call.origin).is_none() {
            return Err(Rejection::NotAuthorised);
        }
        let term = self.epochs.terms().of(proof.epoch);
        let member = term.and_then(|term| term.membership.members.get(usize::from(proof.replica)));
        self.evidence.record(call.origin, &self.cluster, member.map(|member| &member.key), proof)
    }
}

/// Whether a quorum of the system ledger's replicas remains in the network after an entry. Without one, no
/// organisation could ever join and nothing could be repaired.
fn leaves_a_quorum(system: &SystemState, current: &Membership, entry: &LedgerEntry) -> bool {
    let LedgerEntry::System(SystemChange::ChangeNetwork(change)) = entry else { return true };
    let stays = |member: &&Member| match member.org == change.part.org.id {
        true => change.part.nodes.iter().any(|node| node.id == member.node),
        false => system.node(member.node).is_some(),
    };
    current.members.iter().filter(stays).count() >= current.quorum()
}

/// A state machine's state at one height. Unchanged parts are shared with the live state.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    state: StateSnapshot,
    evidence: Evidence,
    epochs: epochs::Snapshot,
}
codec_struct!(Snapshot { state, evidence, epochs });

impl Snapshot {
    /// The idempotent producers, by their ids and organisations.
    pub fn producers(&self) -> BTreeMap<(i64, OrgId), LastBatch> {
        match &self.state {
            StateSnapshot::Exchange(exchange) => exchange.producers.last_batches().collect(),
            StateSnapshot::System(_) => BTreeMap::new(),
        }
    }
}

#[derive(Clone, Debug)]
enum StateSnapshot {
    Exchange(Box<exchange::Snapshot>),
    System(Box<SystemState>),
}
codec_enum!(StateSnapshot { 1 => Exchange(it), 2 => System(it) });
