//! Implements `waybill restore`, which makes a successor for an organisation's lost nodes.
//!
//! ```text
//! keys and ledgers, on this machine -> ask the others -> the root signs the successor in, and the lost nodes out
//!     -> the system ledger has that change, or is re-created with it -> the organisation ledger -> takeovers ->
//!     payloads
//! ```
//! The successor's consensus runs inside the command, where the root is available. No connector or Kafka listener runs,
//! so nothing is served during the restore. Every step can be repeated, so a restore that has failed continues when it
//! is run again.
//!
//! If the core is off, a member's successor takes the same steps without the network, as that of a removed organisation
//! does. It takes over only the private topics, and [rejoins](crate::rejoin::alone) later.

use super::Failure;
use super::backup_files::BackupFiles;
use super::directory::Directory;
use super::groups;
use super::later_nodes::LaterNodes;
use super::payloads::{self, Imported};
use super::rejoin::admission::Admission;
use super::rejoin::client::{CoreAway, RejoinClient, SystemCopy, with_successor};
use super::rejoin::protocol;
use super::report::Report;
use super::request::{Restore, Say};
use super::running::{NEEDS_OTHER_ROOTS, RestoringNode};
use super::source::Source;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use waybill_consensus::node::{Node, Seeding};
use waybill_consensus::wall_ms;
use waybill_identity::Identity;
use waybill_ledger::genesis::Agreement;
use waybill_ledger::organisation::{Answer, Command, Inheritance};
use waybill_ledger::roster::Roster;
use waybill_node::backup::{AloneState, LastBackup, RestoreCatchUp, RestoreState, may_have_sent};
use waybill_node::health::some_of;
use waybill_node::wanted::Origin;
use waybill_node::{data_dir, hurrying, kept_files};
use waybill_setup::config::{Ports, Prepared};
use waybill_setup::credentials::{NodeKeys, Root, SigningKey};
use waybill_setup::directory::{UNCONTESTED_NUMBERS, free_number};
use waybill_storage::files::is_present;
use waybill_tasks::Tasks;
use waybill_transport::Port;
use waybill_types::calendar::utc;
use waybill_types::plural::{agreeing, count};
use waybill_types::{Codec, LedgerId, NetworkChange, NodeEntry, NodeId, OrgId};

const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

impl Restore {
    /// Restores, and says what was lost.
    pub async fn run(&self, backup_files: BackupFiles, say: Say<'_>) -> Result<(), Failure> {
        let source = self.open(backup_files, say).await?;
        let directory = Directory::configure(self, &source, say)?;
        directory.check_listening(&self.listening, say)?;
        let state = directory.claim(&source)?;
        // The batches are read here and again when they are imported. Damage must show before the root signs anything,
        // and the ledgers that say which batches are still wanted are complete only afterwards.
        source.check_batches().await?;
        self.succeed(&source, &directory, state, say).await
    }

    /// Checks a backup without restoring it: reads all of it, executes its ledgers in a temporary directory, and calls
    /// the other organisations. The node may be running.
    pub async fn check(&self, backup_files: BackupFiles, say: Say<'_>) -> Result<(), Failure> {
        let source = Source::open(backup_files, &Root::load(&self.root)?, self.skips_damaged).await?;
        say(source.describe());

        let batches = source.check_batches().await?;
        Inheritance::of(&source.state.organisation)?;
        let scratch = tempfile::tempdir()?;
        let seed = source.seed(scratch.path(), |_| true).await?;
        source.later_nodes(&Root::load(&self.root)?, None).check_gap(self.gap, seed.rules, say)?;
        let is_whole = |ledger: &LedgerId| !seed.shortened.contains(ledger);
        let ledgers =
            source.index.ledgers.iter().filter(|(ledger, kept)| kept.chain.is_some() && is_whole(ledger)).count();
        say(format!(
            "It can be read with this root: {}, and {} that {} to what was certified.",
            count(batches, "batch"),
            count(ledgers, "ledger"),
            agreeing(ledgers, "executes", "execute")
        ));

        let rejoin =
            RejoinClient::new(Root::load(&self.root)?, source.kept.clone(), source.agreement.clone(), seed.system);
        let route = Ports::of(&source.lost, None).route;
        let failures = rejoin.call_others(&placeholder(&source.lost), route).await;
        with_successor(
            &rejoin.agreement(),
            &NodeEntry {
                id: free_number(rejoin.agreement().roster())?,
                key: SigningKey::make()?.public_key(),
                ..source.lost.clone()
            },
            &source.kept,
            &rejoin.root,
        )?;
        say(format!(
            "{} {} answered. Those without an address are not called.{failures}",
            count(rejoin.heard().len(), "other organisation"),
            agreeing(rejoin.heard().len(), "has", "have")
        ));
        loss_to_system_ledger(&rejoin).into_iter().for_each(say);
        say(format!(
            "A restore would lose what only the node knows after {}. Nothing was changed.",
            utc(source.index.time_ms)
        ));
        source.lacks().into_iter().chain(source.skipped()).for_each(say);
        let kept = source.index.ledgers.values().chain(source.index.received.values());
        match kept.flat_map(|kept| &kept.batches).map(|batches| batches.lacking).sum::<u64>() {
            0 if source.is_incomplete() => Err("the backup can be restored, but is incomplete".into()),
            0 if !seed.shortened.is_empty() && !self.skips_damaged => {
                Err(format!("the evidence of {} cannot be restored", count(seed.shortened.len(), "partition")).into())
            }
            0 => Ok(()),
            lacking => Err(format!(
                "the backup lacks {} that the node could not read when it was taken",
                count(lacking, "batch")
            )
            .into()),
        }
    }

    async fn open(&self, backup_files: BackupFiles, say: Say<'_>) -> Result<Source, Failure> {
        let source = Source::open(backup_files, &Root::load(&self.root)?, self.skips_damaged).await?;
        say(source.describe());
        self.check_dismissal(&source.agreement, &source, None)?;
        Ok(source)
    }

    /// Makes the successor in a directory that is claimed for it.
    pub(super) async fn succeed(
        &self,
        source: &Source,
        directory: &Directory,
        state: RestoreState,
        say: Say<'_>,
    ) -> Result<(), Failure> {
        let attempt = async |is_alone| {
            let tasks = Tasks::default();
            let restored = Box::pin(self.restore(source, directory, state.clone(), is_alone, &tasks, say)).await;
            tasks.shutdown().await;
            restored
        };
        let Err(failure) = attempt(false).await else { return Ok(()) };
        let successor = NodeKeys::find_owner(&directory.process().keys)?.map(|(_, node)| node);
        say(self.excuse(failure, source, successor)?);
        attempt(true).await
    }

    /// Returns why the successor is to run alone, if this failure allows that. Otherwise it passes the failure on.
    ///
    /// Only a member's only node can run alone. Nodes of ours that stay would have to learn of it from the network.
    pub(super) fn excuse(
        &self,
        failure: Failure,
        source: &Source,
        successor: Option<NodeId>,
    ) -> Result<String, Failure> {
        let away = failure.downcast::<CoreAway>()?;
        if !source.agreement.roster().is_member(&source.lost.org) || !source.kept.is_empty() {
            return Err(format!("{away}\nRun this again when the others are back").into());
        }
        match successor.or(self.id).filter(|node| !UNCONTESTED_NUMBERS.contains(&node.0)) {
            None => Ok(format!("Going on without the network, since {away}")),
            Some(node) => Err(format!(
                "{away}\nRun this again when the others are back. Only they know whether the number {node} is free: to run alone \
                 meanwhile, restore into an empty directory, and leave out --id"
            )
            .into()),
        }
    }

    async fn restore(
        &self,
        source: &Source,
        directory: &Directory,
        state: RestoreState,
        is_alone: bool,
        tasks: &Tasks,
        say: Say<'_>,
    ) -> Result<(), Failure> {
        let root = Root::load(&self.root)?;
        let begun = NodeKeys::find_owner(&directory.process().keys)?.map(|(_, node)| node);
        let later_nodes = source.later_nodes(&root, begun);
        let data = &directory.process().data_dir;
        let genesis = &directory.process().genesis;
        let earlier = if is_present(genesis)? { Agreement::load(genesis)?.changes().to_vec() } else { Vec::new() };
        let successor = directory.make_node(self, source, &root)?;
        // Check everything that can be wrong on this machine before any other node is told anything.
        let known = self.agreement(source)?;
        if known.roster().are_we_unadmitted() {
            // Nobody can say whether a number that the operator has chosen is free.
            let away = CoreAway("its predecessor has run alone, so this successor rejoins once it runs.".into());
            say(self.excuse(away.into(), source, Some(successor.id))?);
        }
        let ports = self.prepare(directory, &with_successor(&known, &successor, &source.kept, &root)?)?.ports;
        let port = directory.port(ports).await?;
        // Once the successor has run, a ledger may have been taken over, so do not seed the ledgers again.
        let has_run = is_present(&data_dir::journal(data))?;
        // A successor that goes on alone needs the system ledger back, which an earlier attempt may have dropped.
        let seed = source.seed(data, |ledger| !has_run || is_alone && ledger == LedgerId::SYSTEM).await?;
        later_nodes.check_gap(self.gap, seed.rules, say)?;

        let rejoin = self.client(source, seed.system.clone())?;
        rejoin.learn(&Vec::from_iter(earlier.into_iter().take_while(|change| !admits(change, &successor))));
        if is_alone {
            rejoin.go_on_alone();
        }
        self.ask_around(&rejoin, &successor, &later_nodes, &port, tasks).await?;
        self.check_dismissal(&rejoin.agreement(), source, Some(successor.id))?;
        if !self.without.is_empty() && rejoin.must_recreate(&successor) {
            // The organisations that are left out may know an earlier successor, and would refuse a change that does
            // not follow its admission.
            let noted = source.noted_changes();
            let admission = noted.iter().position(|change| admits(change, &successor));
            rejoin.append(&noted[..admission.unwrap_or(noted.len())]);
        }
        if !has_run
            && !rejoin.agreement().roster().are_we_alone()
            && !rejoin.must_recreate(&successor)
            && rejoin.agreement().roster().count_among(&seed.system.replicas) < seed.system.replicas.quorum()
        {
            // The system ledger may have been re-created without the end of our copy, so all of it is fetched.
            let seeding = Seeding::open(data, source.index.network).await?;
            seeding.rewind(LedgerId::SYSTEM, 0)?;
            seeding.finish()?;
        }

        let parts = directory.parts(self.prepare(directory, &rejoin.sign_in(&successor)?)?, port.clone());
        let identity = parts.identity.clone();
        let node = Node::start(parts).await?;
        let running = RestoringNode {
            restore: self,
            later_nodes: &later_nodes,
            directory,
            rejoin: &rejoin,
            successor: &successor,
            node: &node,
            started: Instant::now(),
            say,
        };
        let finished = finish(running, source, &port, &identity, state, &seed.shortened).await;
        node.shutdown().await;
        let catch_up = finished?;
        if let Some(backup) = source.whole_backup() {
            LastBackup::open(data).set(backup).await?;
        }
        catch_up.finish().await?;
        self.dir.remember();
        if directory.process().root.is_none() {
            say("The node runs without its root: joins and changes wait for `waybill approve ORG --root DIR`, unless you set root.dir.".into());
        }
        if source.kept.is_empty() {
            say("Back the node up before it takes records: no backup knows of its gaps yet.".into());
        }
        say(format!("Node {} is ready. Start it with:\n  {}", successor.id, directory.command()));
        Ok(())
    }

    pub(super) fn client(&self, source: &Source, system: SystemCopy) -> Result<Arc<RejoinClient>, Failure> {
        Ok(Arc::new(RejoinClient::new(Root::load(&self.root)?, source.kept.clone(), self.agreement(source)?, system)))
    }

    /// Returns the network as the successor finds it.
    ///
    /// If a node has run alone in this directory, or an earlier attempt has, the successor runs alone too. Its ledgers
    /// then have blocks that the network must not see before they have been [checked](crate::rejoin::conflicts).
    fn agreement(&self, source: &Source) -> Result<Agreement, Failure> {
        let directory = Directory::existing(self.dir.path())?;
        let state = directory.map(|it| AloneState::load(&it.process().data_dir)).transpose()?.flatten();
        Ok(match state.filter(|state| !state.is_admitted()) {
            Some(state) => state.agreement(&source.agreement)?,
            None => source.agreement.clone(),
        })
    }

    /// Like [`Directory::prepare`], and notes whether the successor runs alone.
    fn prepare(&self, directory: &Directory, agreement: &Agreement) -> Result<Prepared, Failure> {
        let data = &directory.process().data_dir;
        Admission::remove(data)?;
        match agreement.roster().are_we_unadmitted() {
            true => AloneState::new(agreement, self.gap).save(data)?,
            false => AloneState::remove(data)?,
        }
        directory.prepare(agreement)
    }

    /// Talks to other nodes until it is known that the successor can get in. This changes nothing on any node.
    pub(super) async fn ask_around(
        &self,
        rejoin: &Arc<RejoinClient>,
        successor: &NodeEntry,
        later_nodes: &LaterNodes,
        port: &Port,
        tasks: &Tasks,
    ) -> Result<(), Failure> {
        protocol::serve(rejoin.clone(), port, tasks);
        port.start(tasks);
        let leaves_out_members = later_nodes.let_members_be_left_out(self);
        let is_awaited =
            |roster: &Roster, org: &OrgId| !(self.without.contains(org) || leaves_out_members && roster.is_member(org));
        rejoin.ask_around(successor, port.route(false), is_awaited, Instant::now() + self.patience).await?;
        let agreement = rejoin.agreement();
        if let Some(unknown) =
            self.without.iter().find(|org| agreement.roster().part(org).is_none() || **org == successor.org)
        {
            return Err(format!("--without: {unknown} is not another organisation of the network").into());
        }
        if rejoin.must_recreate(successor) && !rejoin.system().has_quorum(|member| member.org == successor.org) {
            return Err(NEEDS_OTHER_ROOTS.into());
        }
        match loss_to_system_ledger(rejoin).filter(|_| rejoin.must_recreate(successor) && !self.loses_changes) {
            Some(loss) => Err(format!(
                "{loss} Nothing was changed. Use a later backup if there is one. Otherwise add --lose-changes, and repeat afterwards \
                 every change of your own topics, grants, holds and members since the backup"
            )
            .into()),
            None => Ok(()),
        }
    }

    pub(super) fn check_dismissal(
        &self,
        agreement: &Agreement,
        Source { lost, kept, .. }: &Source,
        successor: Option<NodeId>,
    ) -> Result<(), Failure> {
        let nodes = agreement.roster().nodes_of(&lost.org).iter().map(|node| node.id);
        let others: Vec<_> = nodes
            .filter(|id| *id != lost.id && !kept.contains(id) && Some(*id) != successor)
            .map(|id| id.to_string())
            .collect();
        if others.is_empty() || self.dismisses_all {
            return Ok(());
        }
        let org = &lost.org;
        let others = others.join(" and ");
        Err(format!(
            "{org} also has node {others}. While any of its nodes has its disk, that has more than the backup: add a new node to it \
             instead. If all are lost, add --dismiss-all"
        )
        .into())
    }
}

/// Runs the steps of a restore that need the successor's consensus to be running.
async fn finish(
    running: RestoringNode<'_>,
    source: &Source,
    port: &Port,
    identity: &Identity,
    state: RestoreState,
    shortened: &[LedgerId],
) -> Result<RestoreCatchUp, Failure> {
    let RestoringNode { node, directory, successor, say, .. } = running;
    let data = &directory.process().data_dir;
    running.get_admitted(port).await?;
    if let Err(error) = source.note_successor(&running.rejoin.agreement()).await {
        say(format!("Another restore from this backup will not know of this one: {error}"));
    }
    let state = if source.kept.is_empty() { inherit(node, source, state).await? } else { state };
    if source.kept.is_empty() {
        groups::start_at_backups_end(node, source, say).await?;
    }
    running.settle_system_ledger().await?;
    running.catch_up().await;
    let obstacles = running.take_over().await?;

    let written = node.replicas().into_iter().filter(|replica| may_have_sent(&replica.reader, node.org()));
    let backed_up = source.pieces_of_batches().into_iter().map(|(ledger, ..)| ledger);
    let behind = written.map(|replica| replica.ledger).chain(backed_up).collect();
    let mut state = RestoreState { behind, ..state };
    // A backup from after the removal has every erasure that partners could still tell us of.
    if source.agreement.roster().are_we_removed() {
        state.behind.retain(|ledger| !node.global().system().is_frozen(ledger.topic));
    }
    state.save(data)?;
    let catch_up = RestoreCatchUp::new(data, state);
    // If this round times out, the node finishes catching up once it runs.
    let _ = timeout_at(running.deadline(), catch_up.round(node)).await;

    let outstanding = hurrying::before_copying(node, node.replicas().iter().map(|it| it.ledger).collect()).await;
    for what in hurrying::descriptions(node, &outstanding) {
        say(format!("For now, {what}. The node catches up once it runs."));
    }
    source.restore_countersignatures(node.global()).await?;
    if !kept_files::inherit(node, source.lost.id).await {
        return Err(
            "the organisation's ledger has not noted which files its sinks have yet to write: run this again".into()
        );
    }

    let mut imported = Imported::default();
    let mut missing = BTreeMap::new();
    if successor.connector_address.is_some() {
        payloads::with_stores(directory, node, identity, async |importer| {
            let has_adopted = payloads::adopt(node, importer, data, say).await;
            imported = payloads::import(source, node, importer, true).await?;
            // Look for missing payloads only if no other node of ours stays, since those nodes would have them.
            for replica in node
                .replicas()
                .into_iter()
                .filter(|replica| replica.ledger != LedgerId::SYSTEM && source.kept.is_empty() && has_adopted)
            {
                for origin in [Origin::Sent, Origin::Received] {
                    missing
                        .insert((replica.ledger, origin), payloads::missing(node, &replica, origin, importer).await?);
                }
            }
            Ok(())
        })
        .await?;
    }
    Report { node, source, imported, missing, obstacles, shortened, withheld: catch_up.withheld(node).len() }
        .print(say)?;
    Ok(catch_up)
}

/// Writes the lost node's state to the organisation's ledger, which has started empty.
async fn inherit(node: &Node, source: &Source, state: RestoreState) -> Result<RestoreState, Failure> {
    let Inheritance { mut commands, committed } = Inheritance::of(&source.state.organisation)?;
    let can_skip = node.global().system().rules().producer_ids_can_be_skipped();
    commands.extend(can_skip.then(|| Command::SkipProducerIds(wall_ms())));
    for command in commands {
        let answer = Answer::from_bytes(&node.write_organisation(command.to_bytes(), WRITE_TIMEOUT).await?)?;
        if !matches!(answer, Answer::Restored(_) | Answer::ProducerIds(_)) {
            return Err(format!("the organisation's ledger has answered {answer:?}: run this again").into());
        }
    }
    Ok(RestoreState { first_producer_id: node.organisation().next_producer_id(), committed, ..state })
}

/// Describes the changes of the system ledger that hidden members have shown to be missing from our copy, if any.
fn loss_to_system_ledger(rejoin: &RejoinClient) -> Option<String> {
    let ahead = rejoin.members_ahead();
    let missing = ahead.values().max()?;
    let members = some_of(ahead.keys().map(OrgId::to_string).collect());
    let decision = match rejoin.lacks_decision_to_hide() {
        true => {
            " By their word the core has hidden its members since. --lose-changes decides that again, and it cannot be undone."
        }
        false => "",
    };
    Some(format!(
        "{members} can prove that the system ledger had {} than this copy. Hidden members have no copy from \
         which to get them back.{decision}",
        count(*missing, "more change")
    ))
}

fn admits(change: &NetworkChange, node: &NodeEntry) -> bool {
    change.part.nodes.iter().any(|other| other.id == node.id)
}

/// Stands for a successor that has no keys yet. No node has its number.
pub(super) fn placeholder(lost: &NodeEntry) -> NodeEntry {
    NodeEntry { id: NodeId(u32::MAX), ..lost.clone() }
}
