//! An organisation's *home* is what it registers on its own ledger, without needing any partner.
//!
//! The home holds the private topics with their contracts, and a queue of changes to partners' access. Both take the
//! same [`SystemChange`]s as the system ledger. A gateway checks each change against its
//! [directory](super::SystemState::with_home) first. The home repeats only the checks that two gateways can race on,
//! since a command's outcome must not depend on how far a node has followed the system ledger.
//!
//! For the same reason, nothing is removed from the home when the system ledger takes it over: a node that has not
//! learnt of that yet would miss a topic or a revocation. A published topic stays until it is deleted, and a forwarded
//! change stays until many others have followed it.
//!
//! The home also keeps the organisation's [`Decisions`] on the system ledger, in case a takeover leaves them out.

use super::decisions::{self, DecisionStep, Decisions};
use super::modules::Modules;
use super::moves::Moves;
use super::system::DELETED_TOPICS_PER_ORGANISATION_MAX;
use super::topic_table::Topics;
use super::{Topic, conditions};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::conditions::InstallContract;
use waybill_types::entry::{Numbered, PublishTopic};
use waybill_types::entry::{Policy, SystemChange};
use waybill_types::{Digest, NodeId, OrgId, Outcome, Rejection, Rules, TopicId, codec_enum, codec_struct};

/// How many changes of access can wait for the system ledger.
pub const QUEUED_MAX: usize = 4096;
/// The limit on the total encoded size of the changes that wait for the system ledger, in bytes.
const QUEUED_BYTES_MAX: usize = 16 << 20;
/// How many changes stay in the queue after the system ledger has taken or refused them.
const SETTLED_KEPT: usize = 256;

/// A change of an organisation's [`Home`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HomeCommand {
    /// The organisation whose home is changed.
    pub owner: OrgId,
    /// The node that submits the command.
    pub node: NodeId,
    /// The time at which the node made the command, in milliseconds since 1970.
    pub time_ms: u64,
    /// The number of the last change that this node has seen on the system ledger.
    pub forwarded: u64,
    /// What changes.
    pub step: HomeStep,
}
codec_struct!(HomeCommand { owner, node, time_ms, forwarded, step });

/// What a [`HomeCommand`] does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HomeStep {
    /// Changes a private topic, installs a contract, or queues a change that [is numbered](SystemChange::is_numbered).
    Change(SystemChange),
    /// A topic is about to be published, and takes no more changes here.
    Leave(TopicId),
    /// The system ledger has refused to publish the topic, so the topic takes changes here again.
    Stay(TopicId),
    /// The topic was published and has since been deleted, so the home forgets it.
    Forget(TopicId),
    /// The system ledger has refused a queued change.
    Refused {
        /// The change's number.
        number: u64,
        /// The outcome with which the system ledger refused the change.
        outcome: Outcome,
    },
    /// All other writers know of the queued changes up to this number.
    Informed(u64),
    /// Changes the organisation's decisions. Needs rules 0.5.
    Decide(DecisionStep),
    /// Moves the lost changes of access with these serial numbers from the decisions to the queue, unless something
    /// newer has replaced them. Needs rules 0.5.
    Requeue(Vec<u64>),
}
codec_enum!(HomeStep {
    1 => Change(it),
    2 => Leave(it),
    3 => Stay(it),
    4 => Forget(it),
    5 => Refused { number, outcome },
    6 => Informed(it),
    7 => Decide(it),
    8 => Requeue(it),
});

/// The result of a [`HomeCommand`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HomeAnswer {
    /// The outcome that the system ledger would give. [`Rejection::StaleVersion`] can also mean that the topic is being
    /// published.
    Decided(Outcome),
    /// The change was queued under this number.
    Queued(u64),
}
codec_enum!(HomeAnswer { 1 => Decided(it), 2 => Queued(it) });

/// A change of access in the queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Queued {
    /// The change, as it goes to the system ledger.
    pub numbered: Numbered,
    /// The node that queued it.
    pub node: NodeId,
    /// When the change was queued, in milliseconds since 1970.
    pub time_ms: u64,
    /// The system ledger's answer, if it has refused the change.
    pub refused: Option<Outcome>,
}
codec_struct!(Queued { numbered, node, time_ms, refused });

/// One organisation's private topics and queue. A clone shares everything with the original until one of them changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Home {
    /// The organisation that the home belongs to. `None` before the first command.
    owner: Option<OrgId>,
    pub(super) topics: Arc<Topics>,
    pub(super) moves: Arc<Moves>,
    pub(super) modules: Arc<Modules>,
    /// The contracts that each topic has ever had. The topic's future readers need them to check old batches.
    bound: Arc<BTreeMap<TopicId, BTreeSet<(String, Digest)>>>,
    leaving: Arc<BTreeSet<TopicId>>,
    /// The queued changes of access, in ascending order of number.
    queue: Arc<Vec<Queued>>,
    informed: u64,
    /// Encoded apart from the rest, because only later snapshots of the organisation ledger have them.
    pub(crate) decisions: Arc<Decisions>,
}

impl Home {
    /// The organisation, once it has registered anything.
    pub fn owner(&self) -> Option<&OrgId> {
        self.owner.as_ref()
    }

    /// The topics, including those that have been published since.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.topics.by_id.iter().map(|(_, living)| &living.topic)
    }

    /// Looks up a topic of this home, even if it has been published since.
    pub fn topic(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.topics.by_id.get(&id).map(|living| &living.topic)
    }

    /// The topics that are new or have changed since an earlier home.
    pub(crate) fn topics_since<'a>(&'a self, earlier: &'a Home) -> impl Iterator<Item = &'a Arc<Topic>> {
        self.topics.differing(&earlier.topics).filter_map(|id| self.topic(id))
    }

    /// Whether a topic is being published, or has been.
    pub fn is_leaving(&self, topic: TopicId) -> bool {
        self.leaving.contains(&topic)
    }

    /// Returns the queue: the most recently settled changes, followed by the changes that still wait for the system
    /// ledger.
    pub fn queue(&self) -> &[Queued] {
        &self.queue
    }

    /// The number up to which all other writers know the changes.
    pub fn informed(&self) -> u64 {
        self.informed
    }

    /// What the organisation has decided on the system ledger.
    pub fn decisions(&self) -> &Arc<Decisions> {
        &self.decisions
    }

    /// Returns this home with the decisions that a node keeps itself.
    pub(crate) fn with_decisions(&self, owner: OrgId, decisions: Arc<Decisions>) -> Home {
        Home { owner: Some(owner), decisions, ..self.clone() }
    }

    /// Whether a change of access that is newer than all decisions replaces this lost one.
    pub fn has_replaced(&self, lost: &SystemChange) -> bool {
        let newer = self.queue.iter().rev().take_while(|queued| queued.numbered.number > self.decisions.last_number());
        newer.filter(|queued| queued.refused.is_none()).any(|it| decisions::overlap(&it.numbered.change, lost))
    }

    /// The entry that publishes a topic.
    pub fn publication(&self, id: TopicId) -> Option<PublishTopic> {
        let topic = &self.topics.by_id.get(&id)?.topic;
        Some(PublishTopic {
            topic: topic.with_added_partitions([], topic.beginnings.clone()).topic,
            created_ms: topic.created_ms,
            settings: topic.policy.settings.clone(),
            placements: self.moves.of(id),
        })
    }

    /// The names and hashes of the contracts that a topic has ever had.
    pub fn contracts_of(&self, topic: TopicId) -> impl Iterator<Item = &(String, Digest)> {
        self.bound.get(&topic).into_iter().flatten()
    }

    /// The entry that installs a contract of this home on the system ledger.
    pub fn installation(&self, name: &str, module: Digest) -> Option<InstallContract> {
        let module = bytes::Bytes::from_owner(self.modules.get(&module)?.clone());
        Some(InstallContract { name: name.to_owned(), module })
    }

    /// Applies a command.
    pub fn apply(&mut self, command: HomeCommand) -> HomeAnswer {
        let HomeCommand { owner, node, time_ms, forwarded, step } = command;
        self.owner = Some(owner.clone());
        let decided = match step {
            HomeStep::Change(change) if change.is_numbered() => match self.enqueue(change, node, time_ms, forwarded) {
                Some(number) => return HomeAnswer::Queued(number),
                None => Err(Rejection::TooLarge),
            },
            HomeStep::Change(change) => self.change(owner, time_ms, &change),
            HomeStep::Leave(id) if !self.topics.by_id.contains_key(&id) => Err(Rejection::UnknownTopic),
            HomeStep::Leave(id) => {
                Arc::make_mut(&mut self.leaving).insert(id);
                Ok(())
            }
            HomeStep::Stay(id) => {
                Arc::make_mut(&mut self.leaving).remove(&id);
                Ok(())
            }
            HomeStep::Forget(id) => self.delete(id),
            HomeStep::Refused { number, outcome } => {
                let queued = Arc::make_mut(&mut self.queue).iter_mut().find(|it| it.numbered.number == number);
                queued.map(|queued| queued.refused = Some(outcome)).ok_or(Rejection::StaleVersion)
            }
            HomeStep::Informed(number) => {
                self.informed = self.informed.max(number);
                Ok(())
            }
            HomeStep::Decide(step) => {
                Arc::make_mut(&mut self.decisions).apply(step);
                Ok(())
            }
            HomeStep::Requeue(serials) => {
                let mut lost = self.decisions.changes(&serials);
                lost.retain(|(_, change)| change.is_numbered() && !self.has_replaced(change));
                // What a full queue does not take stays lost, and is tried again.
                let queued = lost
                    .into_iter()
                    .map_while(|(serial, change)| self.enqueue(change, node, time_ms, forwarded).map(|_| serial));
                let queued = DecisionStep::GiveUp(queued.collect());
                Arc::make_mut(&mut self.decisions).apply(queued);
                Ok(())
            }
        };
        HomeAnswer::Decided(decided.map_or_else(Outcome::Rejected, |()| Outcome::Recorded))
    }

    /// Queues a change and returns its number, or `None` if the queue is full.
    fn enqueue(&mut self, change: SystemChange, node: NodeId, time_ms: u64, forwarded: u64) -> Option<u64> {
        let settled =
            self.queue.iter().take_while(|it| it.numbered.number <= forwarded || it.refused.is_some()).count();
        let waiting = self.queue[settled..].iter().map(|queued| &*queued.numbered.change).chain([&change]);
        if self.queue.len() - settled >= QUEUED_MAX
            || waiting.map(|change| change.to_bytes().len()).sum::<usize>() > QUEUED_BYTES_MAX
        {
            return None;
        }
        // An organisation ledger that was restored or started afresh has forgotten its earlier numbers. Using the time
        // as a minimum keeps the new numbers above them.
        let last = self.queue.last().map_or(0, |queued| queued.numbered.number).max(forwarded);
        let number = last.saturating_add(1).max(time_ms);
        let queue = Arc::make_mut(&mut self.queue);
        queue.drain(..settled.saturating_sub(SETTLED_KEPT));
        queue.push(Queued { numbered: Numbered { number, change: Box::new(change) }, node, time_ms, refused: None });
        Some(number)
    }

    fn change(&mut self, owner: OrgId, time_ms: u64, change: &SystemChange) -> Result<(), Rejection> {
        match change {
            SystemChange::CreateTopic(create) => {
                if let Some(other) = self.topics.colliding(&create.name).find(|other| !self.is_leaving(other.id)) {
                    return Err(if other.name == create.name { Rejection::TopicExists } else { Rejection::Invalid });
                }
                if self.topics.by_id.contains_key(&create.id) || self.topics.deleted.contains_key(&create.id) {
                    return Err(Rejection::Invalid);
                }
                self.put(Topic::new(owner, create, time_ms, 0), create.settings.clone());
            }
            SystemChange::DeleteTopic(id) => {
                self.staying(*id)?;
                if self.topics.deleted.len() >= DELETED_TOPICS_PER_ORGANISATION_MAX {
                    return Err(Rejection::Invalid);
                }
                self.delete(*id)?;
            }
            SystemChange::AddPartitions(add) => {
                let topic = self.staying(add.topic.id)?;
                let further = add.topic.partitions.strip_prefix(&topic.partitions[..]);
                if further.is_none_or(<[_]>::is_empty) {
                    return Err(Rejection::Invalid);
                }
                self.put(Topic::new(owner, &add.topic, topic.created_ms, 0), topic.policy.settings.clone());
            }
            SystemChange::MovePartitions(moves) => {
                self.staying(moves.topic)?;
                Arc::make_mut(&mut self.moves).want(moves.topic, &moves.placements);
            }
            SystemChange::AlterSettings(change) => {
                let topic = self.staying(change.topic)?;
                self.put((*topic).clone(), change.applied_to(&topic.policy.settings));
            }
            SystemChange::InstallContract(install) => {
                self.modules.check(&owner, install)?;
                Arc::make_mut(&mut self.modules).install(owner, install);
            }
            _ => return Err(Rejection::Invalid),
        }
        Ok(())
    }

    fn staying(&self, id: TopicId) -> Result<Arc<Topic>, Rejection> {
        let living = self.topics.by_id.get(&id).ok_or(Rejection::UnknownTopic)?;
        if self.is_leaving(id) { Err(Rejection::StaleVersion) } else { Ok(living.topic.clone()) }
    }

    /// Adds or replaces a topic, and gives it these settings.
    fn put(&mut self, mut topic: Topic, settings: Vec<(String, String)>) {
        if let Some(bound) = conditions(&settings, Rules::NEWEST).contract {
            Arc::make_mut(&mut self.bound).entry(topic.id).or_default().insert((bound.name, bound.module));
        }
        topic.policy = match settings == topic.created_with.settings {
            true => topic.created_with.clone(),
            false => Arc::new(Policy { settings, ..Policy::default() }),
        };
        let topics = Arc::make_mut(&mut self.topics);
        topics.remove(topic.id);
        topics.add(Arc::new(topic));
    }

    fn delete(&mut self, id: TopicId) -> Result<(), Rejection> {
        Arc::make_mut(&mut self.topics).delete(id).ok_or(Rejection::UnknownTopic)?;
        Arc::make_mut(&mut self.moves).forget(id);
        Arc::make_mut(&mut self.bound).remove(&id);
        Arc::make_mut(&mut self.leaving).remove(&id);
        Ok(())
    }
}

impl Codec for Home {
    fn encode(&self, out: &mut Vec<u8>) {
        self.owner.encode(out);
        Vec::from_iter(self.topics().map(|topic| (topic.clone(), topic.policy.settings.clone()))).encode(out);
        Vec::from_iter(self.topics.deleted.iter().map(|(id, owner)| (*id, owner.clone()))).encode(out);
        self.moves.encode_before(false, out);
        self.modules.encode(out);
        self.bound.encode(out);
        self.leaving.encode(out);
        self.queue.encode(out);
        self.informed.encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let mut home = Home { owner: Codec::decode(input)?, ..Home::default() };
        for (topic, settings) in Vec::<(Topic, _)>::decode(input)? {
            home.put(topic, settings);
        }
        for (id, owner) in Vec::decode(input)? {
            Arc::make_mut(&mut home.topics).bury(id, owner);
        }
        home.moves = Arc::new(Moves::decode_before(input)?.0);
        (home.modules, home.bound) = Codec::decode(input)?;
        (home.leaving, home.queue) = Codec::decode(input)?;
        home.informed = Codec::decode(input)?;
        Ok(home)
    }
}
