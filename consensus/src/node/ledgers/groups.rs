//! Starts this node's members of the global and the organisation's Raft group, on top of its journal and links.

use crate::node::NodeError;
use crate::node::network::roster::Network;
use crate::node::network::services::Services;
use bytes::Bytes;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use waybill_ledger::organisation::Organisation;
use waybill_links::{Peers, Service};
use waybill_raft::machines::{GlobalMachine, OrganisationMachine};
use waybill_raft::{Group, GroupId, LogRecovery, Machine, Options, Setup, Transport, Unreachable};
use waybill_storage::fault::Fault;
use waybill_storage::journal::{Journal, StreamId};
use waybill_tasks::Tasks;
use waybill_types::NodeId;

/// How long a node that is its organisation's only one may take to elect itself.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(crate) struct Groups {
    pub(crate) global: Group,
    pub(crate) organisation: Group,
}

/// The logs of the two groups, as recovered from the journal.
pub(crate) struct RecoveredLogs {
    /// The journal to which both groups continue to append.
    pub(crate) journal: Arc<Journal>,
    /// The log of the group that replicates the global ledger.
    pub(crate) global: LogRecovery,
    /// The log of the group that replicates the organisation's ledger.
    pub(crate) organisation: LogRecovery,
}

impl Groups {
    pub(crate) async fn start(
        network: &Network,
        organisation: &Arc<Organisation>,
        dir: &Path,
        logs: RecoveredLogs,
        metadata_log_bytes: u64,
        peers: &Peers,
        tasks: &Tasks,
    ) -> Result<Self, NodeError> {
        let RecoveredLogs { journal, global: global_log, organisation: organisation_log } = logs;
        let id = u64::from(network.me().0);
        let org = network.org();
        let snapshots = dir.join("snapshots");
        let start = |name, group: GroupId, log: LogRecovery, members, machine, options| {
            let failed = move |reason| NodeError::Raft { group: name, reason };
            let log = log.finish(journal.clone(), StreamId(group.0), &options);
            let snapshots = snapshots.join(name);
            let transport = Links(peers.clone());
            let tasks = tasks.clone();
            async move {
                let log = log.map_err(|error| failed(Fault::of(error)))?;
                let setup = Setup { id, group, members, log, machine, snapshots, transport, options, tasks };
                Group::start(setup).await.map_err(|error| failed(Fault::of(error)))
            }
        };
        let (everyone, ours) = network.generations();
        let options = Options {
            snapshot_after_bytes: metadata_log_bytes,
            kept_bytes: metadata_log_bytes / 4,
            ..Options::new(format!("global/{org}"))
        };
        let machine = Arc::new(GlobalMachine::new(network.global().clone(), snapshots.join("checked")));
        let global =
            start("global", GroupId::GLOBAL, global_log, everyone, machine as Arc<dyn Machine>, options).await?;
        let machine = Arc::new(OrganisationMachine::new(organisation.clone(), network.global().clone()));
        let group = GroupId::organisation(org);
        let options = Options::new(format!("organisation/{org}"));
        let organisation = start("organisation", group, organisation_log, ours, machine, options).await?;
        // After a crash, the newest entries are applied only once there is a leader again. Wait for them, because they
        // may include a revocation or a private topic.
        let status = organisation.watch().current();
        if status.applied_index < status.last_index && network.organisation_size() == 1 {
            let _ = organisation.barrier(RECOVERY_TIMEOUT).await;
        }
        Ok(Groups { global, organisation })
    }

    /// Registers the services through which the two groups answer their other members.
    pub(crate) fn register(&self, services: &Services) {
        let Groups { global, organisation } = self.clone();
        for (service, group) in [(Service::GlobalRaft, global), (Service::OrganisationRaft, organisation)] {
            services.register(service, move |from, request| {
                let group = group.clone();
                async move { Some(group.handle(u64::from(from.node.0), request).await) }
            });
        }
    }
}

/// Carries Raft's requests over the node's links.
#[derive(Clone)]
struct Links(Peers);

impl Transport for Links {
    async fn call(&self, to: u64, group: GroupId, request: Bytes, timeout: Duration) -> Result<Bytes, Unreachable> {
        let service = if group == GroupId::GLOBAL { Service::GlobalRaft } else { Service::OrganisationRaft };
        let node = NodeId(u32::try_from(to).unwrap_or(u32::MAX));
        let answer = self.0.call(node, service, request, timeout).await;
        answer.map_err(|error| Unreachable { to, why: error.to_string() })
    }
}
