//! Sets up nodes over real links, and a topic whose replicas a test can change.

use crate::network;
use crate::story::{batch, eventually, in_time};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::watch;
use waybill_consensus::node::{METADATA_LOG_BYTES, Node, NodeError, NodeParts};
use waybill_identity::{Directory, Identity};
use waybill_ledger::genesis::Genesis;
use waybill_links::Limits;
use waybill_pbft::Timing;
use waybill_storage::journal::OpenError;
use waybill_types::entry::{CreateTopic, SendEntry, SystemChange};
use waybill_types::{LedgerEntry, LedgerId, Membership, NodeId, OrgId, Outcome, TopicId};

/// The topic's only partition.
pub const ORDERS: LedgerId = LedgerId::new(TopicId([5; 16]), 0);

/// Organisations with a node each.
pub struct World {
    pub genesis: Arc<Genesis>,
    pub nodes: Vec<Node>,
    identities: Vec<Arc<Identity>>,
    directory: Arc<Directory>,
    dirs: Vec<TempDir>,
    metadata_log_bytes: u64,
    segment_bytes: Option<u64>,
}

impl World {
    /// The first so many nodes sequence the system ledger.
    pub async fn start(names: &[&str], system_replicas: usize) -> Self {
        Self::start_with(names, system_replicas, METADATA_LOG_BYTES, None).await
    }

    pub async fn start_with(
        names: &[&str],
        system_replicas: usize,
        metadata_log_bytes: u64,
        segment_bytes: Option<u64>,
    ) -> Self {
        let (mut genesis, identities) = network::organisations(names);
        genesis.system_replicas.truncate(system_replicas);
        let directory = Directory::from_genesis(&genesis);
        let dirs = identities.iter().map(|_| tempfile::tempdir().unwrap()).collect();
        let genesis = Arc::new(genesis);
        let nodes = Vec::new();
        let mut world = World { genesis, nodes, identities, directory, dirs, metadata_log_bytes, segment_bytes };
        let mut listeners = Vec::new();
        for number in 1..=names.len() as u32 {
            listeners.push(world.listen(number).await);
        }
        for (number, listener) in (1..).zip(listeners) {
            let node = world.start_node(number, listener).await.unwrap();
            world.nodes.push(node);
        }
        world
    }

    async fn listen(&self, number: u32) -> TcpListener {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        self.directory.set_addresses(NodeId(number), listener.local_addr().unwrap().to_string(), None);
        listener
    }

    async fn start_node(&self, number: u32, listener: TcpListener) -> Result<Node, NodeError> {
        let parts = NodeParts {
            identity: self.identities[number as usize - 1].clone(),
            roster: Arc::new(self.genesis.roster()),
            genesis: self.genesis.clone(),
            directory: self.directory.clone(),
            dir: self.dir(number).to_path_buf(),
            listener: listener.into(),
            limits: Limits::default(),
            timing: Timing::default(),
            metadata_log_bytes: self.metadata_log_bytes,
            preallocate: true,
            history_wait: Default::default(),
        };
        Node::start_with_segments(parts, self.segment_bytes).await
    }

    /// Where a node keeps everything.
    pub fn dir(&self, number: u32) -> &Path {
        self.dirs[number as usize - 1].path()
    }

    /// Starts a node again that was shut down.
    pub async fn restart(&mut self, number: u32) -> Result<(), NodeError> {
        drop(self.nodes.remove(number as usize - 1));
        // Its last tasks let go of its files a moment after the shutdown.
        let started = async {
            loop {
                let listener = self.listen(number).await;
                match self.start_node(number, listener).await {
                    Err(NodeError::State { .. } | NodeError::Journal(OpenError::Locked { .. })) => {
                        tokio::time::sleep(Duration::from_millis(10)).await;
                    }
                    started => return started,
                }
            }
        };
        let started = in_time("a node starts again", started).await?;
        self.nodes.insert(number as usize - 1, started);
        Ok(())
    }

    pub fn node(&self, number: u32) -> &Node {
        &self.nodes[number as usize - 1]
    }

    /// The first organisation's topic, which others may read and write.
    pub async fn create_orders(&self, members: &[u32], others: &[&str]) {
        self.create_orders_with(members, others, &[]).await;
    }

    pub async fn create_orders_with(&self, members: &[u32], others: &[&str], settings: &[(&str, &str)]) {
        let others: Vec<OrgId> = others.iter().map(|name| OrgId::new(name).unwrap()).collect();
        let create = CreateTopic {
            name: "orders".into(),
            id: ORDERS.topic,
            partitions: vec![members.iter().copied().map(NodeId).collect()],
            readers: others.clone(),
            writers: others,
            settings: settings.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
            beginnings: Vec::new(),
        };
        let system = self.node(1).replica(LedgerId::SYSTEM).unwrap();
        let created = system.submit(LedgerEntry::System(SystemChange::CreateTopic(create))).unwrap();
        assert_eq!(in_time("the topic", created).await.unwrap().outcome, Outcome::Recorded);
        for number in members {
            eventually("a replica on every member", || self.node(*number).replica(ORDERS)).await;
        }
    }

    /// The members vote for these nodes, and the epoch of these begins on all of them.
    pub async fn hand_over(&self, to: &[u32]) {
        let now = self.node(1).replica(ORDERS).unwrap().membership();
        let genesis = self.genesis.members();
        let members = to.iter().map(|number| genesis.iter().find(|member| member.node.0 == *number).unwrap().clone());
        let next = Membership { epoch: now.epoch + 1, members: members.collect() };
        for member in &now.members {
            let replica = self.node(member.node.0).replica(ORDERS).unwrap();
            // Its outcome is of no interest: the votes after the quorum's are too late.
            drop(replica.submit(LedgerEntry::Reconfigure(next.clone().into())).unwrap());
        }
        for number in to {
            let arrived = || {
                let replica = self.node(*number).replica(ORDERS)?;
                let executed = replica.progress().borrow().executed;
                (replica.membership().as_ref() == &next && executed > 0).then_some(())
            };
            eventually(&format!("epoch {} on node {number}", next.epoch), arrived).await;
        }
    }

    /// These nodes' ledgers come to hold as much as the first one's do now, and the same.
    pub async fn agree(&self, members: &[u32]) {
        let first = self.node(members[0]).replica(ORDERS).unwrap().reader.clone();
        let height = first.executed_height();
        let head = first.header(height).unwrap().unwrap().hash();
        for number in &members[1..] {
            let header = || self.node(*number).replica(ORDERS)?.reader.header(height).unwrap();
            assert_eq!(eventually("the same block everywhere", header).await.hash(), head, "node {number}");
        }
    }
}

/// Sends batch after batch until it is told to stop; each gets the next offset. Returns the one after the last.
pub async fn send_all_the_while(node: Node, stop: watch::Receiver<bool>) -> i64 {
    let replica = node.replica(ORDERS).unwrap();
    let connector = node.links().me();
    let mut next = replica.reader.high_watermark();
    while !*stop.borrow() {
        let sent = replica.submit(LedgerEntry::Send(SendEntry { connector, ..batch() })).unwrap();
        let outcome = in_time("a batch while replicas change", sent).await.unwrap().outcome;
        assert_eq!(outcome, Outcome::Appended { base_offset: next });
        next += 1;
    }
    next
}
