//! Limits how much one member can make the core and the system ledger hold.
//!
//! | a member's change | is refused |
//! |---|---|
//! | adds something: a topic, partitions, a grant, an offer, a request, a contract | beyond a limit |
//! | maintains what the member has: settings, moves, nodes, answers | beyond twice a limit of bytes |
//! | takes something away | never |
//!
//! Each organisation of the core states its own figures, and the highest figure that a majority of them reaches
//! applies. One organisation in four can therefore neither stop a member nor commit the others' disks.

use super::{Call, SystemState};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use waybill_types::acceptance::{Respond, Response};
use waybill_types::entry::{CreateTopic, SystemChange};
use waybill_types::limits::{LimitMember, Measure, MeasureMember};
use waybill_types::{Codec, Leaf, LedgerEntry, OrgId, Rejection, codec_struct};

/// The default limit on a member's shared partitions. That many take about 160 MB of memory at a node that sequences
/// them all.
const PARTITIONS_DEFAULT: u64 = 2_000;
/// The default limit on a member's bytes on the system ledger, which is enough for about 50,000 grants.
const SYSTEM_BYTES_DEFAULT: u64 = 32 << 20;
/// The overhead charged for each entry, in bytes. It stands for the envelope, and usually a block and a certificate.
const ENTRY_BYTES: u64 = 512;
/// The overhead charged, in bytes, for an entry that causes further entries on other organisations' partitions: a
/// change of nodes, or an acceptance after a decline.
const SPREADING_ENTRY_BYTES: u64 = 16 << 10;

/// How much of one measure a member uses, or would use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The member whose use is measured.
    pub member: OrgId,
    /// What is measured.
    pub measure: Measure,
    /// How much of the measure the member uses.
    pub used: u64,
    /// How much the member may use. This is [`Usage::UNSTATED`] while its ledgers are too small for the core to have
    /// stated a limit.
    pub limit: u64,
}

impl Usage {
    /// The limit until the core has stated one.
    pub const UNSTATED: u64 = u64::MAX;

    /// Whether at least four fifths of the limit are used, so that operators should be warned.
    pub fn is_near(&self) -> bool {
        self.used > 0 && self.used >= self.limit - self.limit / 5
    }

    /// Whether the member may add nothing more.
    pub fn is_over(&self) -> bool {
        self.used > self.limit
    }

    /// Whether the member uses more than twice its limit, and so has also used up the reserve for maintaining what it
    /// has.
    pub fn is_far_over(&self) -> bool {
        self.used > self.limit.saturating_mul(2)
    }
}

/// The system ledger's account of a member. It is opened by the first entry by or about the member under rules 0.4.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Account {
    /// The number of shared partitions that the member had when the account was opened.
    first_partitions: u64,
    system_bytes: u64,
    /// The limits set for the member, keyed by the core organisation that set them and by measure.
    limits: BTreeMap<(OrgId, Measure), u64>,
    /// The latest measurement of the member's ledgers by each organisation of the core.
    measured: BTreeMap<OrgId, MeasureMember>,
}
codec_struct!(Account { first_partitions, system_bytes, limits, measured });

/// What a change does to a member's usage. The variants are the rows of the table in the module's documentation.
#[derive(Clone, Copy)]
enum Purpose {
    Adds { partitions: usize },
    LooksAfter,
    TakesAway,
}

impl SystemState {
    /// What a member uses of its limit. `None` for the core, and before rules 0.4.
    pub fn usage(&self, member: &OrgId, measure: Measure) -> Option<Usage> {
        if !self.is_limited(member) {
            return None;
        }
        let used = match measure {
            Measure::Partitions => self.shared_partitions(member),
            Measure::SystemBytes => self.accounts.get(member).map_or(0, |account| account.system_bytes),
            Measure::LedgerBytes => self.agreed(|core| self.measured_by(core, member).map_or(0, |it| it.held_bytes)),
        };
        let limit = self.agreed(|core| self.allowed_by(core, member, measure));
        Some(Usage { member: member.clone(), measure, used, limit })
    }

    /// What one organisation of the core allows a member.
    pub fn allowed_by(&self, core: &OrgId, member: &OrgId, measure: Measure) -> u64 {
        let account = self.accounts.get(member);
        let set = account.and_then(|account| account.limits.get(&(core.clone(), measure)));
        set.copied().unwrap_or_else(|| match measure {
            Measure::Partitions => {
                let first = account.map_or_else(|| self.shared_partitions(member), |it| it.first_partitions);
                PARTITIONS_DEFAULT.max(first.saturating_mul(4))
            }
            Measure::SystemBytes => SYSTEM_BYTES_DEFAULT,
            Measure::LedgerBytes => self.measured_by(core, member).map_or(Usage::UNSTATED, |it| it.room_bytes),
        })
    }

    /// What one organisation of the core has last said of a member's ledgers.
    pub fn measured_by(&self, core: &OrgId, member: &OrgId) -> Option<&MeasureMember> {
        self.accounts.get(member)?.measured.get(core)
    }

    /// The limit that keeps the system ledger from taking a change that this organisation submits, if any.
    pub fn exceeded_by(&self, submitter: &OrgId, change: &SystemChange) -> Option<Usage> {
        let member = self.payer(submitter, change)?;
        let after = |measure, more: u64| {
            self.usage(member, measure).map(|usage| Usage { used: usage.used.saturating_add(more), ..usage })
        };
        let system = after(Measure::SystemBytes, self.cost_bytes(member, change));
        // Other writers also fill a member's ledgers, and must not be able to keep the member from replacing a key.
        let ledgers = after(Measure::LedgerBytes, 0).filter(|_| !matches!(change, SystemChange::ChangeNetwork(_)));
        let mut bytes = system.into_iter().chain(ledgers);
        match self.purpose(member, change) {
            Purpose::Adds { partitions } => bytes
                .chain(after(Measure::Partitions, partitions as u64).filter(|_| partitions > 0))
                .find(Usage::is_over),
            Purpose::LooksAfter => bytes.find(Usage::is_far_over),
            Purpose::TakesAway => None,
        }
    }

    /// Charges an entry to its member before it is executed, since it stays on the ledger whatever its outcome. Fails
    /// if the entry exceeds a limit.
    pub(super) fn charge(&mut self, call: &Call, entry: &LedgerEntry) -> Result<(), Rejection> {
        let (Some(submitter), LedgerEntry::System(change)) = (self.org_of(call.origin), entry) else {
            return Ok(());
        };
        let Some(member) = self.payer(submitter, change).cloned() else { return Ok(()) };
        let exceeded = self.exceeded_by(submitter, change);
        let cost_bytes = self.cost_bytes(&member, change);
        let account = self.account(&member);
        account.system_bytes = account.system_bytes.saturating_add(cost_bytes);
        exceeded.map_or(Ok(()), |_| Err(Rejection::OverLimit))
    }

    /// Charges a replayed leaf in the same way as the replicas did when they executed it.
    pub(super) fn replay_charge(&mut self, leaf: &Leaf) {
        let Some((header, _)) = &leaf.origin else { return };
        let call = Call { origin: header.origin, height: leaf.height, time_ms: leaf.time_ms, next_offset: 0 };
        if self.rules_of(&call).bound_organisations() {
            // The result is not needed, because the leaf already holds the outcome.
            let _ = self.charge(&call, &leaf.entry);
        }
    }

    /// Checks that `core` may state a figure about `member`.
    pub(super) fn check_statement(&self, core: &OrgId, member: &OrgId) -> Result<(), Rejection> {
        if !self.roster().is_core(core) {
            return Err(Rejection::NotAuthorised);
        }
        if self.is_limited(member) { Ok(()) } else { Err(Rejection::Invalid) }
    }

    pub(super) fn note_limit(&mut self, core: OrgId, LimitMember { member, measure, limit }: &LimitMember) {
        let limits = &mut self.account(member).limits;
        match limit {
            Some(limit) => limits.insert((core, *measure), *limit),
            None => limits.remove(&(core, *measure)),
        };
    }

    pub(super) fn note_measured(&mut self, core: OrgId, measured: &MeasureMember) {
        self.account(&measured.member).measured.insert(core, measured.clone());
    }

    fn account(&mut self, member: &OrgId) -> &mut Account {
        self.root = None;
        let new = Account { first_partitions: self.shared_partitions(member), ..Account::default() };
        Arc::make_mut(&mut self.accounts).entry(member.clone()).or_insert(new)
    }

    fn is_limited(&self, org: &OrgId) -> bool {
        self.rules().bound_organisations() && self.roster().is_member(org) && !self.roster().are_we_removed()
    }

    fn shared_partitions(&self, org: &OrgId) -> u64 {
        self.on_ledger().topics.totals(org).partitions as u64
    }

    /// The highest figure that more than half of the core reaches.
    fn agreed(&self, figure: impl Fn(&OrgId) -> u64) -> u64 {
        let mut figures: Vec<u64> = self.roster().core().map(figure).collect();
        figures.sort_unstable_by(|left, right| right.cmp(left));
        figures.get(figures.len() / 2).copied().unwrap_or(0)
    }

    /// Returns the member that a change counts against. Any node may submit a change of the network, so for such a
    /// change the signatures decide, and not the submitter.
    fn payer<'a>(&self, submitter: &'a OrgId, change: &'a SystemChange) -> Option<&'a OrgId> {
        let SystemChange::ChangeNetwork(change) = change else {
            return Some(submitter).filter(|it| self.is_limited(it));
        };
        let subject = &change.part.org.id;
        let is_its_own = self.is_limited(subject)
            && !change.consents.iter().any(|(signer, _)| self.roster().is_core(signer))
            && self.roster().check_under(self.rules(), change).is_ok();
        is_its_own.then_some(subject)
    }

    fn purpose(&self, member: &OrgId, change: &SystemChange) -> Purpose {
        let adds_if = |adds| if adds { Purpose::Adds { partitions: 0 } } else { Purpose::TakesAway };
        let enlarges = |enlarged: &CreateTopic| {
            let now = self.on_ledger().topic(enlarged.id).map_or(0, |topic| topic.partitions.len());
            Purpose::Adds { partitions: enlarged.partitions.len().saturating_sub(now) }
        };
        match change.unnumbered() {
            _ if change.only_restricts() && !self.is_restricted_already(member, change) => Purpose::TakesAway,
            // A new sealing key counts as taking away, because it retires the previous key and needs a restart of its
            // node.
            SystemChange::DeleteTopic(_) | SystemChange::PublishSealingKey(_) => Purpose::TakesAway,
            SystemChange::Consent(consent) if !consent.given => Purpose::TakesAway,
            SystemChange::ChangeNetwork(change) if change.part.nodes.len() < self.roster().nodes_of(member).len() => {
                Purpose::TakesAway
            }
            // Another of the member's nodes has already published the topic. This node must be told so, rather than be
            // refused for a limit.
            SystemChange::PublishTopic(publish) if self.on_ledger().topic(publish.topic.id).is_some() => {
                Purpose::LooksAfter
            }
            SystemChange::CreateTopic(create) => Purpose::Adds { partitions: create.partitions.len() },
            SystemChange::PublishTopic(publish) => Purpose::Adds { partitions: publish.topic.partitions.len() },
            SystemChange::AddPartitions(add) => enlarges(&add.topic),
            SystemChange::RepeatTopic(repeat) => enlarges(&repeat.topic),
            SystemChange::AlterAccess(change) if change.removed.is_empty() => Purpose::Adds { partitions: 0 },
            SystemChange::InstallContract(_) => Purpose::Adds { partitions: 0 },
            SystemChange::OfferTopics(offer) => adds_if(offer.description.is_some()),
            SystemChange::OfferTo(addressed) => adds_if(addressed.offer.description.is_some()),
            SystemChange::AskAccess(ask) => adds_if(ask.purpose.is_some()),
            _ => Purpose::LooksAfter,
        }
    }

    /// Whether the change only forbids or declines what is already forbidden or declined. Such a change could be
    /// repeated without end, so it is not exempt from the limits.
    fn is_restricted_already(&self, member: &OrgId, change: &SystemChange) -> bool {
        match change.unnumbered() {
            SystemChange::AlterAccess(change) if change.removed.is_empty() => {
                let grants: BTreeSet<_> = self.access.grants(member).map(|(grant, _)| grant).collect();
                change.added.iter().all(|grant| grants.contains(grant))
            }
            SystemChange::Respond(respond) => respond.topic.is_some() && self.has_declined(member, respond),
            _ => false,
        }
    }

    fn has_declined(&self, member: &OrgId, Respond { owner, topic, .. }: &Respond) -> bool {
        let declined = Some(Response::Declined);
        match topic {
            Some(topic) => self.response_to_topic(member, owner, topic) == declined,
            None => {
                self.response(member, owner) == declined
                    || self.topic_responses(member, owner).any(|(_, it)| !it.accepts())
            }
        }
    }

    /// Returns the bytes that a change is charged. The change's number is not counted, because a gateway does not know
    /// it yet when it checks the limit.
    fn cost_bytes(&self, member: &OrgId, change: &SystemChange) -> u64 {
        let besides = match change.unnumbered() {
            SystemChange::ChangeNetwork(_) => SPREADING_ENTRY_BYTES,
            SystemChange::Respond(respond) if respond.response.accepts() && self.has_declined(member, respond) => {
                SPREADING_ENTRY_BYTES
            }
            _ => ENTRY_BYTES,
        };
        change.unnumbered().to_bytes().len() as u64 + besides
    }
}
