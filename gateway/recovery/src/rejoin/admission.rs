//! Gets a node that runs alone admitted to the network. This needs the root, so it runs either in the node or in
//! `waybill recover`, and leaves its result in a file for the node.
//!
//! The changes that the root signed at the restore are not used, since the network may have had other changes of ours
//! by then. The root signs new ones, for this node and for every predecessor that ran alone: their keys have signed
//! blocks of private topics, which partners must be able to verify if such a topic is ever shared.

use super::client::{RejoinClient, SystemCopy};
use crate::Failure;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_consensus::node::SmallFile;
use waybill_ledger::genesis::Agreement;
use waybill_ledger::roster::Roster;
use waybill_node::backup::AloneState;
use waybill_setup::config::ProcessConfig;
use waybill_setup::credentials::Root;
use waybill_transport::Route;
use waybill_types::{NetworkChange, NodeEntry, Rules, TopicId, codec_struct};

const FILE: &str = "admission";
/// How long a node that was taken for lost gets to connect to a core that has just come back.
const RECONNECTED_WITHIN: Duration = Duration::from_secs(10);
/// How often the core is asked whether it has recorded the changes, and the pause before each time.
const CONFIRMATIONS_MAX: usize = 10;
const ASK_EVERY: Duration = Duration::from_secs(1);

/// Tells a node that runs alone that its genesis file has its admission.
pub(crate) struct Admission {
    /// Whether the organisation has been removed meanwhile, so that the file has that removal instead.
    pub is_removed: bool,
    /// The [conflicts](AloneState::conflicts) that the operator has seen and accepted.
    pub accepted: BTreeSet<TopicId>,
}
codec_struct!(Admission { is_removed, accepted });

impl Admission {
    pub fn load(data_dir: &Path) -> io::Result<Option<Self>> {
        Ok(SmallFile::new(data_dir.join(FILE)).try_load()?)
    }

    pub fn remove(data_dir: &Path) -> io::Result<()> {
        match std::fs::remove_file(data_dir.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }
}

/// A request to admit the node that runs alone with this configuration.
pub struct Rejoin<'a> {
    /// The node's settings.
    pub config: &'a ProcessConfig,
    /// The root's directory.
    pub root: &'a Path,
    /// Whether nodes that the organisation has added since the backup are lost too.
    pub dismisses_all: bool,
    /// The [conflicts](AloneState::conflicts) that the operator has seen and accepted.
    pub accepted: BTreeSet<TopicId>,
}

impl Rejoin<'_> {
    /// Gets the node admitted, and the lost ones dismissed. This can be repeated, and does nothing if the node
    /// has already rejoined.
    pub async fn admit(&self) -> Result<(), Failure> {
        let data = &self.config.data_dir;
        let Some(state) = AloneState::load(data)?.filter(|state| !state.is_admitted()) else { return Ok(()) };
        let file = Agreement::load(&self.config.genesis)?;
        let alone = state.agreement(&file)?;
        let nodes = nodes_that_ran_alone(&alone);
        let ours = nodes.last().ok_or("the file `alone` names no node")?;
        let route = self.config.route_of(ours);

        let client = self.client(&alone, &file, ours)?;
        ask_core(&client, ours, route).await?;
        if client.agreement().roster().node(ours.id) != Some(ours) {
            self.check(client.agreement().roster(), alone.roster(), &nodes)?;
            sleep(RECONNECTED_WITHIN).await;
            ask_core(&client, ours, route).await?;
            self.check(client.agreement().roster(), alone.roster(), &nodes)?;
        }
        for node in &nodes {
            if client.agreement().roster().owner(node.id).is_none() {
                client.sign_in(node)?;
            }
        }
        // This also tells a core that has lost changes of ours, which the genesis file still has.
        let refusals = client.call_others(ours, route).await;
        let agreement = match client.are_we_removed() {
            true => client.agreement(),
            false => self.recorded(&alone, ours, route, &refusals).await?,
        };
        // A connector's service may not write its genesis file, but the command may.
        let unwritten = |error| format!("{error}. `waybill recover --yes --root DIR` can write it");
        self.config.save_agreement(&agreement).map_err(unwritten)?;
        let earlier = Admission::load(data)?.map(|earlier| earlier.accepted).unwrap_or_default();
        let admission = Admission { is_removed: client.are_we_removed(), accepted: &earlier | &self.accepted };
        Ok(SmallFile::new(data.join(FILE)).store(&admission).await?)
    }

    /// Creates a client that knows the network as the restore knew it, and what the genesis file adds to that.
    fn client(&self, alone: &Agreement, file: &Agreement, ours: &NodeEntry) -> Result<Arc<RejoinClient>, Failure> {
        let root = Root::load(self.root)?;
        if !alone.roster().has_root(&ours.org, root.part().org.root_key) {
            return Err(format!("{} is not the root of {}: check --root", self.root.display(), ours.org).into());
        }
        let known = alone.with_changes(alone.split_changes().0.to_vec())?;
        // A member never re-creates the system ledger, so the state of its copy does not matter.
        let replicas = known.genesis.system_membership();
        let system = SystemCopy { replicas, size: 0, hides_members: false, rules: Rules::NEWEST };
        let client = RejoinClient::new(root, BTreeSet::new(), known, system);
        client.learn(file.changes());
        Ok(Arc::new(client))
    }

    /// Checks that `nodes` can take the place of those that the `network` lists for their organisation.
    fn check(&self, network: &Roster, alone: &Roster, nodes: &[NodeEntry]) -> Result<(), Failure> {
        let Some(NodeEntry { id, org, .. }) = nodes.last() else { return Ok(()) };
        if let Some(taken) = nodes.iter().find(|node| network.owner(node.id).is_some_and(|owner| owner != org)) {
            return Err(format!(
                "another organisation has taken the number {}, so this node can never rejoin. Restore a backup from before it ran \
                 alone into another directory, and copy the new records of private topics there",
                taken.id
            )
            .into());
        }
        if network.owner(*id).is_some() {
            return Err(
                "this node has rejoined before, and has been replaced since: point its clients at its successor".into(),
            );
        }
        if network.is_core(org) {
            return Err(format!(
                "{org} has entered the core since the backup, and only a member can rejoin: have the core make it a member again"
            )
            .into());
        }
        let later = network.nodes_of(org).iter().filter(|node| alone.owner(node.id).is_none());
        let later: Vec<_> = later.map(|node| node.id.to_string()).collect();
        if later.is_empty() || self.dismisses_all {
            return Ok(());
        }
        Err(format!(
            "{org} has had node {} since the backup, which may have more than this one. If it is lost too, run `waybill recover \
             --yes --dismiss-all --root DIR`",
            later.join(" and ")
        )
        .into())
    }

    /// Returns the network's agreement once a node of the core says that it lists our node. A client that has signed
    /// the changes would list it in any case.
    async fn recorded(
        &self,
        alone: &Agreement,
        ours: &NodeEntry,
        route: Route,
        refusals: &str,
    ) -> Result<Agreement, Failure> {
        let file = Agreement::load(&self.config.genesis)?;
        let lists_it = |change: &NetworkChange| change.part.nodes.contains(ours);
        let file = file.with_changes(file.changes().iter().take_while(|it| !lists_it(it)).cloned().collect())?;
        let client = self.client(alone, &file, ours)?;
        for _ in 0..CONFIRMATIONS_MAX {
            client.call_others(ours, route).await;
            if client.agreement().roster().node(ours.id) == Some(ours) {
                return Ok(client.agreement());
            }
            sleep(ASK_EVERY).await;
        }
        Err(format!("the system ledger has not admitted node {}.{refusals}", ours.id).into())
    }
}

/// Returns the nodes that the root has admitted without the network, oldest first. The last one runs now.
pub(super) fn nodes_that_ran_alone(alone: &Agreement) -> Vec<NodeEntry> {
    alone.split_changes().1.iter().flat_map(|change| change.part.nodes.clone()).collect()
}

/// Fails unless the core answers, and no other node of ours runs.
async fn ask_core(client: &RejoinClient, ours: &NodeEntry, route: Route) -> Result<(), Failure> {
    client.ask_around(ours, route, |_, _| false, Instant::now()).await?;
    let agreement = client.agreement();
    match client.are_we_removed() || client.heard().iter().any(|org| agreement.roster().is_core(org)) {
        true => Ok(()),
        false => Err(format!("no node of the core answers:{}", client.call_others(ours, route).await).into()),
    }
}
