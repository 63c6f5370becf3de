//! Acts as each organisation's operator, who changes its topics and their grants at random moments, whichever nodes are
//! down.
//!
//! An operator does one thing at a time, and repeats it until a node has confirmed it. Each act enters the history at
//! the moment that demands least of the network. An act that allows more is noted before it begins, and an act that
//! forbids more is noted when it is confirmed.

use super::{Activity, Flow, RETRY_FOR, Workload, any_of, groups, one_in};
use crate::command::{self, Echo};
use crate::http;
use crate::kafka::{Client, KafkaError, NewTopic, Reset};
use crate::sim::organisation_of;
use crate::system::{Machine, elapsed, random, trace};
use kafka_protocol::ResponseError;
use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_checker::groups::GroupType;
use waybill_checker::topics::{Deletion, Topic, Writer};

/// How many topics with a trickle the whole network has at a time. Each costs as much as one of the plan's topics.
const TRICKLES_MAX: usize = 2;
/// A trickle is deleted no sooner, so that its evidence is deferred by then.
const DELETED_AFTER_RECORDS: usize = 15;
const PARTITIONS_MAX: i32 = 3;
const SHORT_RETENTION_MS: u64 = 5_000;
/// Longer than a run, even one in which years pass.
const LONG_RETENTION_MS: u64 = 10 * 365 * 24 * 3_600_000;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// What an operator does to one of its organisation's topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
    /// Creates it.
    Create,
    /// Deletes it.
    Delete,
    /// Lets this partner read it.
    Grant(&'static str),
    /// Ends this partner's access.
    Revoke(&'static str),
    /// Gives it so many partitions.
    Grow(i32),
    /// Sets its `retention.ms`.
    Retain(u64),
}

/// One organisation's operator.
pub struct Operator {
    pub workload: Arc<Workload>,
    pub organisation: &'static str,
    /// The organisations that it shares new topics with.
    pub partners: Vec<&'static str>,
    /// The machines of all organisations.
    pub machines: Vec<&'static Machine>,
}

/// The means by which an act is carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Means {
    /// `waybill access`, or a request of Kafka's admin client.
    Directly,
    /// `waybill apply`, with a file of all the organisation's grants. That deletes no topic.
    Apply,
}

impl Operator {
    /// Acts at intervals of up to `pause_ms_max`, until the workload is over.
    pub async fn begin(self, pause_ms_max: u64) {
        self.workload.clone().spawn(async move {
            while self.workload.goes_on() {
                sleep(random(|random| random.millis(1_000, pause_ms_max))).await;
                let _operating = self.workload.enter(Activity::Operating, self.organisation).await;
                match self.choose().filter(|_| self.workload.goes_on()) {
                    Some((flow, Act::Create)) => self.open(flow).await,
                    Some((flow, act)) => carry_out(&self.workload, &flow, act, any_means(act)).await,
                    None => {}
                }
            }
        });
    }

    /// Creates and shares a topic, and starts its writer and a group at its reader.
    async fn open(&self, flow: Arc<Flow>) {
        let reader = flow.partners[0];
        for act in [Act::Create, Act::Grant(reader)] {
            carry_out(&self.workload, &flow, act, any_means(act)).await;
        }
        self.workload.clone().begin(flow.clone()).await;
        let machines = self.machines_of(reader).iter().map(|machine| machine.name).collect();
        groups::begin(self.workload.clone(), flow, machines, GroupType::Consumer, Reset::Earliest, 1).await;
    }

    /// Draws a kind of act, and then one of the topics that allow it. `None` if none does.
    fn choose(&self) -> Option<(Arc<Flow>, Act)> {
        let all = self.workload.flows();
        let trickles = all.iter().filter(|flow| flow.topic.writer == Writer::Trickle && !flow.is_deleted()).count();
        let is_own = |flow: &&Arc<Flow>| {
            flow.owner() == self.organisation && flow.topic.writer != Writer::Once && !flow.is_deleted()
        };
        let mut by_kind = BTreeMap::<_, Vec<_>>::new();
        for flow in all.iter().filter(is_own) {
            for (kind, act) in self.possible_acts(flow) {
                by_kind.entry(kind).or_default().push((flow.clone(), act));
            }
        }
        if trickles < TRICKLES_MAX && !self.workload.would_lose_topics(self.organisation) {
            let name = format!("feed-{}-{}", self.organisation, all.len()).leak();
            let topic = Topic { is_ordered_by_owner: one_in(3), ..Topic::plain(name, 0, Writer::Trickle) };
            let flow = Flow::new(topic, self.machines_of(self.organisation), vec![*any_of(&self.partners)?]);
            by_kind.insert("create", vec![(Arc::new(flow), Act::Create)]);
        }
        any_of(any_of(by_kind.into_values())?)
    }

    /// Each act with a name for its kind. Only trickles are deleted and begin to expire, so that the plan's topics keep
    /// records which nothing excuses.
    fn possible_acts(&self, flow: &Flow) -> Vec<(&'static str, Act)> {
        let would_be_lost = self.workload.would_lose_changes(flow) || self.workload.would_lose_topics(flow.owner());
        let log = flow.log.lock();
        let is_trickle = flow.topic.writer == Writer::Trickle;
        let mut acts = Vec::new();
        for partner in &flow.partners {
            if log.readers.contains(partner) {
                acts.push(("revoke", Act::Revoke(partner)));
            } else {
                // Twice as likely as other acts, so that most topics have a reader most of the time.
                acts.extend([("grant", Act::Grant(partner)), ("grant again", Act::Grant(partner))]);
            }
        }
        if would_be_lost {
            return acts;
        }
        if log.partitions < PARTITIONS_MAX && (is_trickle || flow.topic.writer == Writer::Steady) {
            acts.push(("grow", Act::Grow(log.partitions + 1)));
        }
        if is_trickle || flow.topic.deletion == Deletion::ByAge {
            // No value is used twice, so `apply` changes it even at a node that has missed the last change.
            let base_ms = if log.is_expiring() { LONG_RETENTION_MS } else { SHORT_RETENTION_MS };
            acts.push(("retain", Act::Retain(base_ms + elapsed().as_secs())));
        }
        if is_trickle && log.writes.len() >= DELETED_AFTER_RECORDS {
            acts.push(("delete", Act::Delete));
        }
        acts
    }

    fn machines_of(&self, organisation: &str) -> Vec<&'static Machine> {
        self.machines.iter().copied().filter(|machine| organisation_of(machine.name) == organisation).collect()
    }
}

/// Repeats an act until a node of the topic's owner has confirmed it, and notes it in the topic's history.
pub async fn carry_out(workload: &Workload, flow: &Flow, act: Act, means: Means) {
    let name = flow.topic.name;
    trace::note(format_args!("ACT {act:?} of {}.{name}, {means:?}", flow.owner()));
    // Between a backup and the loss of the node, a change must not come just after the last reader has left.
    let awaits_changes = act == Act::Delete || workload.is_backed_up(flow.owner());
    let _alone = if awaits_changes { Some(flow.changing.write().await) } else { None };
    match act {
        Act::Delete => flow.log.lock().is_deleted = true,
        Act::Grant(reader) => flow.log.lock().begin_grant(reader, elapsed()),
        Act::Retain(time_ms) if time_ms < LONG_RETENTION_MS => flow.log.lock().begin_short_retention(),
        _ => {}
    }
    let deadline = Instant::now() + RETRY_FOR;
    let mut informed = None;
    while let Err(reason) = attempt(workload, flow, act, means, &mut informed).await {
        trace::note(format_args!("{act:?} of {name} has failed: {}", reason.trim()));
        if Instant::now() >= deadline {
            flow.log.lock().is_stuck = true;
            return;
        }
        sleep(RETRY_PAUSE).await;
    }
    trace::note(format_args!("{act:?} of {name} is confirmed"));
    let mut log = flow.log.lock();
    match act {
        Act::Revoke(reader) => log.confirm_revocation(reader),
        Act::Grow(partitions) => log.partitions = partitions,
        Act::Retain(time_ms) => {
            log.retention_ms = Some(time_ms);
            if time_ms >= LONG_RETENTION_MS {
                log.confirm_long_retention();
            }
        }
        _ => {}
    }
}

fn any_means(act: Act) -> Means {
    if act != Act::Delete && one_in(3) { Means::Apply } else { Means::Directly }
}

/// One attempt. `informed` is the node that earlier attempts have used.
async fn attempt(
    workload: &Workload,
    flow: &Flow,
    act: Act,
    means: Means,
    informed: &mut Option<&'static Machine>,
) -> Result<(), String> {
    let name = flow.topic.name;
    let machine = informed.or_else(|| any_of(flow.owners.iter().copied())).expect("the owner has a node");
    if informed.is_none() {
        check_informed(machine, flow, act).await?;
        *informed = Some(machine);
    }
    if means == Means::Apply {
        let file = format!("{}.toml", flow.owner());
        fs::write(&file, declaration(workload, flow, act)).expect("a file of the run");
        let prune = if matches!(act, Act::Revoke(_)) { "--prune" } else { "" };
        return run(machine, &format!("apply {file} {prune}")).await;
    }
    let mut client = Client::new([machine.name]);
    let answer = match act {
        Act::Grant(reader) => return run(machine, &format!("access grant {reader} {name}")).await,
        Act::Revoke(reader) => {
            let revoked = run(machine, &format!("access revoke {reader} {name}")).await;
            return revoked.or_else(|said| if said.contains("has no such access") { Ok(()) } else { Err(said) });
        }
        Act::Create => client.create_topic(NewTopic::new(name, 1, &flow.topic.settings())).await,
        Act::Delete => client.delete_topic(name).await,
        Act::Grow(partitions) => client.grow_topic(name, partitions).await,
        Act::Retain(time_ms) => client.alter_topic(name, &[("retention.ms".into(), time_ms.to_string())]).await,
    };
    match (act, answer) {
        // An earlier attempt has taken effect although it got no answer.
        (Act::Create, Err(KafkaError::Refused(ResponseError::TopicAlreadyExists))) => Ok(()),
        (_, answer) => answer.map_err(|error| error.to_string()),
    }
}

/// Fails unless a node knows the state that an act begins from. One that has missed the last change would find nothing
/// to do, which the operator could not tell from the success of an earlier attempt.
async fn check_informed(machine: &'static Machine, flow: &Flow, act: Act) -> Result<(), String> {
    let Some((200, rules)) = http::get(machine, "/v1/access?format=json".into()).await else {
        return Err(format!("{} does not answer", machine.name));
    };
    let lists = |reader| rules.contains(&format!("\"{reader} may read {}\"", flow.topic.name));
    let knows_topic = async || {
        let metadata = Client::new([machine.name]).metadata(Some(flow.topic.name)).await;
        metadata.is_ok_and(|metadata| !metadata.topics[0].partitions.is_empty())
    };
    let is_informed = match act {
        Act::Create => true,
        Act::Grant(reader) => !lists(reader),
        Act::Revoke(reader) => lists(reader),
        Act::Delete | Act::Grow(_) | Act::Retain(_) => knows_topic().await,
    };
    if is_informed { Ok(()) } else { Err(format!("{} has missed the last change", machine.name)) }
}

/// The file for `waybill apply` that makes one change. It has all the owner's grants, or `--prune` would end them.
fn declaration(workload: &Workload, changed: &Flow, act: Act) -> String {
    let name = changed.topic.name;
    let details = match act {
        Act::Create => {
            let settings = changed.topic.settings().into_iter().map(|(name, value)| format!("{name:?} = {value:?}"));
            format!(", settings = {{ {} }}", Vec::from_iter(settings).join(", "))
        }
        Act::Grow(partitions) => format!(", partitions = {partitions}"),
        Act::Retain(time_ms) => format!(", settings = {{ retention.ms = {time_ms} }}"),
        Act::Delete | Act::Grant(_) | Act::Revoke(_) => String::new(),
    };
    let history = workload.history();
    let mut grants = BTreeMap::<_, Vec<_>>::new();
    for log in history.logs.iter().filter(|log| log.owner == changed.owner() && !log.is_deleted) {
        log.readers.iter().for_each(|reader| grants.entry(*reader).or_default().push(log.topic.name));
    }
    for folder in history.folders.iter().filter(|folder| folder.owner == changed.owner()) {
        folder.readers.iter().for_each(|reader| grants.entry(*reader).or_default().push(folder.topic));
    }
    if let Act::Grant(reader) | Act::Revoke(reader) = act {
        let topics = grants.entry(reader).or_default();
        topics.retain(|topic| *topic != name);
        topics.extend((act == Act::Grant(reader)).then_some(name));
    }
    let partners = grants.into_iter().map(|(partner, topics)| {
        let grants = Vec::from_iter(topics.iter().map(|topic| format!("{{ topics = {topic:?}, access = \"read\" }}")));
        format!("[[partner]]\nname = {partner:?}\ngrant = [{}]\n", grants.join(", "))
    });
    format!("topic = [{{ name = {name:?}{details} }}]\n{}", String::from_iter(partners))
}

/// Runs a command on a node's machine. A crash of the machine ends it.
async fn run(machine: &Machine, words: &str) -> Result<(), String> {
    let line = format!("{words} --node 127.0.0.1:{}", http::PORT);
    let finished = command::spawn(machine, &line, Echo::Output).await;
    finished.map_err(|_| format!("{} has crashed", machine.name))?.result().map(drop)
}
