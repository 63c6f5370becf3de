//! Runs one node as a separate process. It reads commands from standard input and answers on standard output.

use crate::Failure;
use crate::load::{self, Senders};
use crate::network::{self, node_id};
use crate::protocol::{Answer, Command, Load, Measured, NodeSetup, Setup};
use crate::usage::{self, Metrics};
use std::io::{BufRead, Write};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::runtime::Builder;
use waybill_consensus::node::{METADATA_LOG_BYTES, Node, NodeParts};

use waybill_consensus::replica::ReplicaHandle;
use waybill_identity::Directory;
use waybill_types::entry::{CreateTopic, SystemChange};
use waybill_types::{LedgerEntry, LedgerId, Outcome, TopicId};

const TOPIC: TopicId = TopicId([7; 16]);
const LEDGER: LedgerId = LedgerId::new(TOPIC, 0);
/// How long anything that is not the load may take.
const PATIENCE: Duration = Duration::from_secs(60);
/// The polling interval for changes that have no notification.
const LOOK_INTERVAL: Duration = Duration::from_millis(10);

/// Runs until standard input says so or ends.
pub fn run(setup: NodeSetup) -> Result<(), Failure> {
    let metrics = Metrics::default();
    metrics::set_global_recorder(metrics.clone()).map_err(|error| error.to_string())?;
    let runtime = Builder::new_multi_thread().worker_threads(setup.setup.workers).enable_all().build()?;
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0"))?;
    answer(&Answer::Listening { address: listener.local_addr()?.to_string() })?;
    let mut listener = Some(listener);
    let mut started = None;
    for line in std::io::stdin().lock().lines() {
        let command: Command = serde_json::from_str(&line?)?;
        let result = match (command, listener.take(), &mut started) {
            (Command::Start { addresses }, Some(listener), nothing) => {
                let node = runtime.block_on(start(&setup, &addresses, listener));
                node.map(|node| {
                    *nothing =
                        Some(Bench { node, metrics: metrics.clone(), senders: Senders::new(node_id(setup.index)) });
                    Answer::Done
                })
            }
            (Command::Stop, _, _) => break,
            (Command::CreateTopic, _, Some(bench)) => runtime.block_on(bench.create_topic(&setup.setup)),
            (Command::AwaitTopic, _, Some(bench)) => {
                runtime.block_on(bench.topic(|progress| progress.executed > 0)).map(|_| Answer::Done)
            }
            (Command::Load(load), _, Some(bench)) => runtime.block_on(bench.load(load)),
            (command, ..) => Err(format!("{command:?} came out of turn").into()),
        };
        answer(&result.unwrap_or_else(|error| Answer::Failed { reason: error.to_string() }))?;
    }
    if let Some(bench) = started {
        runtime.block_on(bench.node.shutdown());
    }
    Ok(())
}

fn answer(answer: &Answer) -> Result<(), Failure> {
    let mut line = serde_json::to_vec(answer)?;
    line.push(b'\n');
    let mut out = std::io::stdout().lock();
    out.write_all(&line)?;
    Ok(out.flush()?)
}

async fn start(setup: &NodeSetup, addresses: &[String], listener: TcpListener) -> Result<Node, Failure> {
    let (genesis, identity) = network::load(&setup.dir, setup.index)?;
    let directory = Directory::from_genesis(&genesis);
    for (index, address) in addresses.iter().enumerate() {
        directory.set_addresses(node_id(index), address.clone(), None);
    }
    let parts = NodeParts {
        identity: Arc::new(identity),
        roster: Arc::new(genesis.roster()),
        genesis: Arc::new(genesis),
        directory,
        dir: network::node_dir(&setup.dir, setup.index),
        listener: listener.into(),
        limits: waybill_links::Limits::default(),
        timing: Default::default(),
        metadata_log_bytes: METADATA_LOG_BYTES,
        preallocate: true,
        history_wait: Default::default(),
    };
    Ok(Node::start(parts).await?)
}

struct Bench {
    node: Node,
    metrics: Metrics,
    senders: Senders,
}

/// What a node has used and done until now.
struct Sample {
    executed: u64,
    cpu_seconds: f64,
    syncs: u64,
    sync_seconds: f64,
    journal_bytes: u64,
    view_changes: u64,
}

impl Bench {
    async fn create_topic(&self, setup: &Setup) -> Result<Answer, Failure> {
        let replicas = (0..setup.nodes).map(node_id).collect();
        let writers = (1..setup.nodes).map(network::org_id).collect::<Result<_, _>>()?;
        let topic = SystemChange::CreateTopic(CreateTopic {
            name: "bench".into(),
            id: TOPIC,
            partitions: vec![replicas],
            readers: Vec::new(),
            writers,
            settings: Vec::new(),
            beginnings: Vec::new(),
        });
        let system = self.node.replica(LedgerId::SYSTEM).ok_or("the system ledger has no replica here")?;
        let executed = system.submit(LedgerEntry::System(topic))?;
        match tokio::time::timeout(PATIENCE, executed).await??.outcome {
            Outcome::Recorded => Ok(Answer::Done),
            outcome => Err(format!("the topic was not created: {outcome:?}").into()),
        }
    }

    /// Waits until the local replica's progress satisfies the condition, and returns the replica.
    async fn topic(
        &self,
        reached: impl Fn(&waybill_consensus::replica::Progress) -> bool,
    ) -> Result<ReplicaHandle, Failure> {
        let replica = async {
            loop {
                match self.node.replica(LEDGER) {
                    Some(replica) => break replica,
                    None => tokio::time::sleep(LOOK_INTERVAL).await,
                }
            }
        };
        let replica = tokio::time::timeout(PATIENCE, replica).await?;
        tokio::time::timeout(PATIENCE, replica.progress().wait_for(reached)).await??;
        Ok(replica)
    }

    async fn load(&mut self, load: Load) -> Result<Answer, Failure> {
        let replica = self.topic(|_| true).await?;
        let began = tokio::time::Instant::now() + Duration::from_millis(load.warm_up_ms);
        let ended = began + Duration::from_millis(load.measured_ms);
        let metrics = self.metrics.clone();
        let sampled = async {
            tokio::time::sleep_until(began).await;
            let before = sample(&metrics, &replica);
            tokio::time::sleep_until(ended).await;
            (before, sample(&metrics, &replica))
        };
        let loaded = tokio::time::timeout_at(ended + PATIENCE, load::run(&replica, &mut self.senders, load));
        let (loaded, (before, after)) = tokio::join!(loaded, sampled);
        let loaded = loaded.map_err(|_| "transactions were still under way a minute after the load")??;
        Ok(Answer::Measured(Measured {
            seconds: load.measured_ms as f64 / 1000.0,
            committed: loaded.committed,
            blocks: after.executed - before.executed,
            cpu_seconds: after.cpu_seconds - before.cpu_seconds,
            syncs: after.syncs - before.syncs,
            sync_seconds: after.sync_seconds - before.sync_seconds,
            journal_bytes: after.journal_bytes - before.journal_bytes,
            resident_bytes: usage::resident_bytes(),
            view_changes: after.view_changes - before.view_changes,
            primary: replica.progress().borrow().primary,
            latencies: loaded.latencies,
        }))
    }
}

fn sample(metrics: &Metrics, replica: &ReplicaHandle) -> Sample {
    Sample {
        executed: replica.progress().borrow().executed,
        cpu_seconds: usage::cpu_seconds(),
        syncs: metrics.count("waybill_journal_sync_seconds"),
        sync_seconds: metrics.seconds("waybill_journal_sync_seconds"),
        journal_bytes: metrics.count("waybill_journal_bytes_total"),
        view_changes: metrics.count("waybill_pbft_view_changes_total"),
    }
}
