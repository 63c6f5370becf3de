//! `waybill restore`: makes the successor of an organisation's lost nodes.
//!
//! ```text
//! keys and ledgers, on this machine -> ask the others -> the root signs the successor in, and the lost nodes out
//!     -> the system ledger has that change, or is founded anew with it -> the organisation ledger -> takeovers -> payloads
//! ```
//! The successor's consensus runs inside the command, with the root at hand. No connector and no Kafka listener does, so nothing is
//! served meanwhile. Every step can be repeated, so a restore that has failed goes on when it is run again.

use super::Failure;
use super::backup_files::BackupFiles;
use super::directory::Directory;
use super::payloads::{self, Imported, Missing};
use super::rejoin::client::{RejoinClient, with_successor};
use super::rejoin::protocol;
use super::source::Source;
use crate::config::Prepared;
use crate::credentials::Root;
use crate::setup::{Listening, NodeDir};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use waybill_connector::Stores;
use waybill_consensus::node::{Node, NodeParts, Obstacle};
use waybill_identity::Identity;
use waybill_ledger::genesis::Agreement;
use waybill_ledger::organisation::{Answer, Inheritance};
use waybill_node::backup::{RestoreCatchUp, RestoreState, describe, may_have_sent, takeovers_since};
use waybill_node::health::{Monitor, Startup};
use waybill_node::ledgers::Ledgers;
use waybill_tasks::Tasks;
use waybill_transport::Port;
use waybill_types::calendar::utc;
use waybill_types::{Codec, LedgerId, NodeEntry, NodeId, OrgId, Takeover};

const LOOK_EVERY: Duration = Duration::from_millis(100);
const ASK_EVERY: Duration = Duration::from_secs(1);
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// Prints a line for the operator.
pub type Say<'a> = &'a dyn Fn(String);

/// What the operator has asked for.
pub struct Restore {
    /// Where the backup is.
    pub backup_files: BackupFiles,
    /// The root's directory.
    pub root: PathBuf,
    /// The successor's directory.
    pub dir: NodeDir,
    /// What differs from the lost node's address and ports.
    pub listening: Listening,
    /// The successor's number, unless it is to be drawn.
    pub id: Option<NodeId>,
    /// Whether the organisation's other nodes are lost too.
    pub dismisses_all: bool,
    /// The organisations that are not waited for.
    pub without: BTreeSet<OrgId>,
    /// Whether what damaged pieces held is given up.
    pub skips_damaged: bool,
    /// How long each step waits for other nodes.
    pub patience: Duration,
}

/// A restore whose node runs.
#[derive(Clone, Copy)]
struct Running<'a> {
    restore: &'a Restore,
    source: &'a Source,
    directory: &'a Directory,
    rejoin: &'a RejoinClient,
    successor: &'a NodeEntry,
    node: &'a Node,
    say: Say<'a>,
}

impl Restore {
    /// Restores, and says what was lost.
    pub async fn run(&self, say: Say<'_>) -> Result<(), Failure> {
        let tasks = Tasks::default();
        let restored = self.restore(&tasks, say).await;
        tasks.shutdown().await;
        restored
    }

    async fn restore(&self, tasks: &Tasks, say: Say<'_>) -> Result<(), Failure> {
        let root = Root::load(&self.root)?;
        let source = Source::open(self.backup_files.clone(), &root, self.skips_damaged).await?;
        let (lost, network) = (&source.lost, &source.agreement.genesis.name);
        say(format!(
            "The backup shows node {} of {} in the network {network} at {}.",
            lost.id,
            lost.org,
            utc(source.index.time_ms)
        ));
        self.check_dismissal(&source.agreement, lost, None)?;
        let directory = Directory::configure(self, &source)?;
        let state = directory.claim(&source)?;
        let earlier = Agreement::load(&directory.process().genesis).map(|it| it.changes().to_vec()).unwrap_or_default();
        let successor = directory.make_node(self, &source, &root)?;
        // Whatever can be wrong on this machine shows before anybody else is told anything.
        let ports = directory.prepare(&with_successor(&source.agreement, &successor, &root)?)?.ports;
        let port = Port::new(if ports.peer { Some(directory.listen().await?) } else { None }, ports.route);
        let (system, shortened) = directory.seed(&source).await?;

        let rejoin = Arc::new(RejoinClient::new(root, source.agreement.clone(), system));
        let before = earlier.iter().take_while(|change| change.part.nodes.iter().all(|node| node.id != successor.id));
        rejoin.learn(&before.cloned().collect::<Vec<_>>());
        protocol::serve(rejoin.clone(), &port, tasks);
        port.start(tasks);
        rejoin.ask_around(&successor, (ports.route, &self.without), Instant::now() + self.patience).await?;
        let agreement = rejoin.agreement();
        self.check_dismissal(&agreement, lost, Some(successor.id))?;
        if let Some(unknown) =
            self.without.iter().find(|org| agreement.roster().part(org).is_none() || **org == lost.org)
        {
            return Err(format!("--without: {unknown} is not another organisation of the network").into());
        }
        let prepared = directory.prepare(&rejoin.sign_in(&successor)?)?;
        let (node, identity) = start(&directory, prepared, port.clone()).await?;
        let running = Running {
            restore: self,
            source: &source,
            directory: &directory,
            rejoin: &rejoin,
            successor: &successor,
            node: &node,
            say,
        };
        let finished = running.finish(&port, &identity, state, &shortened).await;
        node.shutdown().await;
        finished?.finish().await?;
        self.dir.remember();
        if directory.process().root.is_none() {
            say("The node runs without its root: joins and changes wait for `waybill approve --root`, unless you set root.dir.".into());
        }
        say(format!("Node {} is ready. Start it with:\n  {}", successor.id, directory.command()));
        Ok(())
    }

    fn check_dismissal(
        &self,
        agreement: &Agreement,
        lost: &NodeEntry,
        successor: Option<NodeId>,
    ) -> Result<(), Failure> {
        let nodes = agreement.roster().nodes_of(&lost.org).iter().map(|node| node.id);
        let others: Vec<_> =
            nodes.filter(|id| *id != lost.id && Some(*id) != successor).map(|id| id.to_string()).collect();
        if others.is_empty() || self.dismisses_all {
            return Ok(());
        }
        let (org, others) = (&lost.org, others.join(" and "));
        Err(format!(
            "{org} also has node {others}. While any of its nodes has its disk, that has more than the backup: add a new node to it \
             instead. If all are lost, add --dismiss-all"
        )
        .into())
    }
}

async fn start(directory: &Directory, prepared: Prepared, port: Port) -> Result<(Node, Arc<Identity>), Failure> {
    let identity = Arc::new(prepared.identity);
    let node = Node::start(NodeParts {
        identity: identity.clone(),
        genesis: Arc::new(prepared.genesis),
        roster: Arc::new(prepared.roster),
        directory: prepared.directory,
        dir: directory.process().data_dir.clone(),
        listener: port,
        limits: Default::default(),
        timing: Default::default(),
        metadata_log_bytes: directory.settings().metadata_log_bytes,
        preallocate: true,
    });
    Ok((node.await?, identity))
}

impl Running<'_> {
    async fn finish(
        &self,
        port: &Port,
        identity: &Identity,
        state: RestoreState,
        shortened: &[LedgerId],
    ) -> Result<RestoreCatchUp, Failure> {
        let (node, data) = (self.node, &self.directory.process().data_dir);
        self.get_admitted(port).await?;
        let Inheritance { commands, committed } = Inheritance::of(&self.source.state.organisation)?;
        for command in commands {
            let answer = Answer::from_bytes(&node.write_organisation(command.to_bytes(), WRITE_TIMEOUT).await?)?;
            if !matches!(answer, Answer::Restored(_)) {
                return Err(format!("the organisation's ledger has answered {answer:?}: run this again").into());
            }
        }
        self.catch_up().await;
        let obstacles = self.take_over().await;

        let written = node.replicas().into_iter().filter(|replica| may_have_sent(&replica.reader, node.org()));
        let backed_up = self.source.index.ledgers.iter().filter(|(_, kept)| !kept.batches.is_empty());
        let behind = written.map(|replica| replica.ledger).chain(backed_up.map(|(ledger, _)| *ledger)).collect();
        let state =
            RestoreState { behind, first_producer_id: node.organisation().next_producer_id(), committed, ..state };
        state.save(data)?;
        let catch_up = RestoreCatchUp::new(data, state);
        // The node goes on with what is left.
        let _ = timeout_at(self.deadline(), catch_up.round(node)).await;

        let (mut imported, mut missing) = (Imported::default(), BTreeMap::new());
        if self.successor.connector_address.is_some() {
            let tasks = node.tasks().group();
            let stores =
                Stores::of_network(data, node.id(), &node.network(), &self.directory.settings().payloads, &tasks)
                    .await?;
            let importer = stores.importer(identity)?;
            let counted = async {
                imported = payloads::import(self.source, node, &importer).await?;
                for replica in node.replicas().into_iter().filter(|replica| replica.ledger != LedgerId::SYSTEM) {
                    missing.insert(replica.ledger, payloads::missing(node, &replica.reader, &importer).await?);
                }
                Ok::<_, Failure>(())
            };
            let counted = counted.await;
            stores.close().await;
            counted?;
        }
        self.report(imported, &missing, &obstacles, shortened, &catch_up)?;
        Ok(catch_up)
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.restore.patience
    }

    /// Returns when our copy of the system ledger has the change that admits the successor.
    async fn get_admitted(&self, port: &Port) -> Result<(), Failure> {
        let (Running { node, rejoin, successor, .. }, deadline) = (*self, self.deadline());
        let is_admitted = || node.global().system().roster().nodes_of(node.org()) == std::slice::from_ref(successor);
        let admitted = async {
            while !is_admitted() {
                sleep(LOOK_EVERY).await;
            }
        };
        let trying = async {
            loop {
                let mut failures = rejoin.call_others(successor, port.route(false)).await;
                let agreement = rejoin.sign_in(successor)?;
                node.adopt_roster(agreement.roster().clone());
                if rejoin.must_found_anew(successor) {
                    failures =
                        self.found_anew(&agreement).await?.map(|reason| format!("\n  {reason}")).unwrap_or_default()
                            + &failures;
                }
                // Nothing is wrong while the system ledger is only being fetched.
                let height = || node.global().height(LedgerId::SYSTEM);
                let before = height();
                sleep(ASK_EVERY).await;
                if Instant::now() >= deadline && height() == before {
                    let remedy = "Run this again when the others are back. If the system ledger's quorum is lost for good, \
                                  `waybill network found-anew` at a node of the core comes first";
                    return Err::<(), Failure>(
                        format!("the network has not admitted the successor yet.{failures}\n{remedy}").into(),
                    );
                }
            }
        };
        tokio::select! {
            () = admitted => {}
            failed = trying => failed?,
        }
        let mut agreement = rejoin.agreement();
        agreement.catch_up(&node.global().network_changes()?)?;
        agreement.save(&self.directory.process().genesis)?;
        let part = agreement.roster().part(node.org()).ok_or("the organisation has left the network")?;
        if let Err(error) = Root::load(&self.restore.root).and_then(|mut root| root.adopt(part.clone())) {
            (self.say)(format!(
                "The root's organisation.json still names the lost nodes, since it cannot be written: {error}"
            ));
        }
        Ok(())
    }

    /// One attempt. Returns what has prevented it.
    async fn found_anew(&self, agreement: &Agreement) -> Result<Option<Obstacle>, Failure> {
        let step = match self.node.plan_founding(self.restore.without.clone()).await {
            Ok(step) => self.sign(step),
            Err(obstacle) => return Ok(Some(obstacle)),
        };
        let lost = self.node.replica(LedgerId::SYSTEM).ok_or("the system ledger has not started")?.reader.membership();
        if !step.lacking_consent(&lost).is_empty() {
            return Err(
                "the system ledger has lost its quorum, and other organisations ordered it too. One of them must run \
                        `waybill network found-anew` at its node, and get this root's signature. Then run this again"
                    .into(),
            );
        }
        // Our replica may have fetched more than the global ledger has yet. The state machine rejects what it has already.
        let mut roster = self.node.global().system().roster().as_ref().clone();
        let mut changes = agreement.changes().to_vec();
        changes.retain(|change| roster.check(change).map(|()| roster.apply(change)).is_ok());
        Ok(self.node.found_anew(step, changes).await.err())
    }

    fn sign(&self, step: Takeover) -> Takeover {
        Takeover { signature: self.rejoin.root.sign(&step.signed().0), ..step }
    }

    /// A takeover should know all that the network knows. Without a leader of the global ledger, the parties' copies must do.
    async fn catch_up(&self) {
        let (node, deadline) = (self.node, self.deadline());
        let ledgers = Ledgers { org: node.org().clone(), node: node.id(), trades: false, consensus: node.clone() };
        let monitor = Monitor::new(ledgers, None, RestoreCatchUp::default(), Startup::default());
        while !monitor.has_joined() && Instant::now() < deadline || node.has_unstarted() {
            sleep(LOOK_EVERY).await;
        }
        monitor.catch_up().await;
    }

    /// Returns what cannot be taken over in time.
    async fn take_over(&self) -> Vec<(LedgerId, Obstacle)> {
        let deadline = self.deadline();
        loop {
            let mut steps = Vec::new();
            for (ledger, step) in self.node.plan_takeovers(self.restore.without.clone()).await {
                steps.push(async move {
                    let done = async { self.node.take_over(self.sign(step?)).await };
                    done.await.err().map(|obstacle| (ledger, obstacle))
                });
            }
            let (count, left) = (steps.len(), Vec::from_iter(join_all(steps).await.into_iter().flatten()));
            if left.is_empty() || left.len() == count && Instant::now() >= deadline {
                return left;
            }
            sleep(ASK_EVERY).await;
        }
    }

    fn report(
        &self,
        Imported { stored, gone }: Imported,
        missing: &BTreeMap<LedgerId, Missing>,
        obstacles: &[(LedgerId, Obstacle)],
        shortened: &[LedgerId],
        catch_up: &RestoreCatchUp,
    ) -> Result<(), Failure> {
        let (Running { node, say, source, .. }, system) = (*self, self.node.global().system());
        let (own, time) = (node.organisation(), utc(source.index.time_ms));
        let private = system.topics().filter(|topic| topic.is_at_home()).count();
        let (users, acls, groups) = (own.users().len(), own.acls().len(), own.groups().len());
        say(format!(
            "Restored: {stored} batch(es), {private} private topic(s), {users} user(s), {acls} ACL(s), {groups} group(s)."
        ));
        if gone > 0 {
            say(format!("Left out: {gone} batch(es) that were erased or deleted after the backup."));
        }
        let mut lines = BTreeSet::new();
        for replica in node.replicas() {
            let name = describe(&system, replica.ledger);
            let mut takeovers = takeovers_since(&replica.reader, source.index.time_ms)?;
            takeovers.retain(|step| step.successor.node == node.id() || replica.ledger == LedgerId::SYSTEM);
            for Takeover { last, .. } in takeovers {
                let (newest, next) = (utc(last.time_ms), last.next_offset);
                lines.insert(match replica.ledger {
                    LedgerId::SYSTEM => {
                        format!("The system ledger is founded anew, from its block {} of {newest}.", last.height)
                    }
                    _ => format!(
                        "{name}: taken over from its block of {newest}. If there were records from offset {next} on, they are lost."
                    ),
                });
            }
            let Some(Missing { at_partners, lost, offsets }) = missing.get(&replica.ledger) else { continue };
            if *at_partners > 0 {
                lines.insert(format!(
                    "{name}: {at_partners} batch(es) are not in the backup, and come back from partners."
                ));
            }
            if let Some((first, last)) = offsets.clone().map(|offsets| offsets.into_inner()) {
                lines.insert(format!(
                    "{name}: {lost} batch(es) within offsets {first} to {last} are LOST. `waybill payload lost` lets consumers skip them."
                ));
            }
        }
        for ledger in shortened {
            lines.insert(format!(
                "{}: its blocks in the backup are damaged from some point on.",
                describe(&system, *ledger)
            ));
        }
        for (ledger, obstacle) in obstacles {
            lines.insert(format!("{}: NOT taken over: {obstacle}.", describe(&system, *ledger)));
        }
        lines.into_iter().for_each(say);
        say(format!(
            "Lost: what only the node knew after {time}. That is changes to users, ACLs and offsets, new records and erasures in private \
             topics, and revocations that were still pending. Make those again, and restart transactional producers."
        ));
        if !obstacles.is_empty() {
            say("Once the node runs, `waybill network take-over` takes over what is left.".into());
        }
        let withheld = catch_up.withheld(node).len();
        if withheld > 0 {
            say(format!(
                "Partners get nothing from {withheld} partition(s) until the node has caught up there: see /readyz."
            ));
        }
        Ok(())
    }
}
