//! Investigates certificates that do not fit our copy of a ledger.
//!
//! If they prove a fork, this node keeps the proof, raises an alert and stops its replica. It also tells the topic's
//! other parties, which react in the same way.
//!
//! Each proof is stored in a file, so the replica stops again after a restart, until the ledger has a later epoch or an
//! operator removes the file.

use super::wire::Stretch;
use super::{Context, ROUND, doubt, registered};
use crate::node::Services;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};
use waybill_identity::Peer;
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_ledger::fork::{Fork, HEADERS_MAX};
use waybill_ledger::scrutiny::Suspect;
use waybill_links::Service;
use waybill_storage::files::{self, Readers};
use waybill_storage::hint::Hint;
use waybill_tasks::spawn_blocking;
use waybill_types::{Certificate, Checkpoint, Codec, Epoch, Height, LedgerId, NodeId};

/// How many proofs can wait for the next round. Further proofs are refused, and their senders try again.
const REPORTED_MAX: usize = 16;
/// An answer has this many headers below the height that was asked for.
const HEADERS_BELOW: Height = 512;

pub(super) struct Forks {
    context: Context,
    dir: PathBuf,
    known: Mutex<BTreeMap<LedgerId, Known>>,
    /// Verified proofs, each with a node that may have the other history.
    reported: Mutex<BTreeMap<LedgerId, (Fork, NodeId)>>,
}

struct Known {
    epoch: Epoch,
    /// Why the replica stops.
    reason: String,
    /// The nodes that have accepted the proof since this node started.
    told: BTreeSet<NodeId>,
}

impl Forks {
    pub fn open(context: Context, dir: PathBuf) -> Arc<Self> {
        let listed = match fs::read_dir(&dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            listed => listed.and_then(Iterator::collect),
        };
        let files: Vec<fs::DirEntry> =
            listed.or_log("earlier forks are unknown until a peer proves them").unwrap_or_default();
        let stored = files.into_iter().filter_map(|file| read(&file.path()));
        let known = stored.map(|(fork, reason)| {
            let Checkpoint { ledger, epoch, .. } = fork.earlier.checkpoint;
            (ledger, Known { epoch, reason, told: BTreeSet::new() })
        });
        Arc::new(Forks { context, known: Mutex::new(known.collect()), dir, reported: Mutex::default() })
    }

    pub fn register(self: &Arc<Self>, services: &Services) {
        let [taking, serving] = std::array::from_fn(|_| self.clone());
        services.register_blocking(Service::Fork, move |from, request| {
            taking.report(Fork::from_bytes(&request).ok()?, from.node).then(|| true.to_bytes())
        });
        services.register_blocking(Service::Headers, move |from, request| serving.headers(&from, &request));
    }

    /// Whether a ledger is proved to have forked in this epoch or a later one.
    pub fn has(&self, ledger: LedgerId, epoch: Epoch) -> bool {
        self.known.lock().get(&ledger).is_some_and(|known| known.epoch >= epoch)
    }

    pub fn proof(&self, ledger: LedgerId) -> Option<Fork> {
        read(&self.dir.join(ledger.to_string())).map(|(fork, _)| fork)
    }

    /// Queues a proof for the next round. Returns false if it does not prove a fork, or if the queue is full.
    pub fn report(&self, fork: Fork, by: NodeId) -> bool {
        let Checkpoint { ledger, epoch, .. } = fork.earlier.checkpoint;
        if self.has(ledger, epoch) {
            return true;
        }
        let signers = self.context.signers_of(&fork.earlier);
        let is_proof = fork.headers.len() <= HEADERS_MAX
            && signers.is_some_and(|signers| fork.later.verify(&signers).is_ok())
            && fork.conflicts();
        let mut reported = self.reported.lock();
        let is_taken = is_proof && reported.len() < REPORTED_MAX;
        if is_taken {
            reported.insert(ledger, (fork, by));
        }
        is_taken
    }

    pub async fn run(self: Arc<Self>) {
        loop {
            self.stop_replicas();
            for suspect in self.context.network.global().scrutiny().take_suspects() {
                self.look_into(suspect).await;
            }
            let reported = std::mem::take(&mut *self.reported.lock());
            for (fork, by) in reported.into_values() {
                self.accept(fork, by).await;
                self.stop_replicas();
            }
            self.tell_parties().await;
            waybill_tasks::tick(ROUND).await;
        }
    }

    async fn look_into(&self, Suspect { certificate, headers }: Suspect) {
        let Checkpoint { ledger, epoch, .. } = certificate.checkpoint;
        let Some(signers) = self.context.signers_of(&certificate).filter(|_| !self.has(ledger, epoch)) else { return };
        let context = self.context.clone();
        let theirs = certificate.clone();
        let found =
            spawn_blocking("forks", move || context.in_history(ledger, |ours| Fork::find(ours, &theirs, &headers)));
        let replicas: Vec<NodeId> = signers.members.iter().map(|member| member.node).collect();
        if let Ok(Some(fork)) = found.await {
            self.report(fork, self.context.network.me());
            return;
        }
        // Our own headers do not reach from one certificate to the other, but the replicas' headers may.
        let newest = self.context.in_history(ledger, |ours| ours.newest_certificate());
        for earlier in [certificate].into_iter().chain(newest) {
            for node in &replicas {
                if self.fork_at(*node, &earlier).await.is_some_and(|fork| self.report(fork, *node)) {
                    return;
                }
            }
        }
    }

    /// The fork between a certificate and another node's history, if there is one.
    async fn fork_at(&self, node: NodeId, earlier: &Certificate) -> Option<Fork> {
        let asked = (earlier.checkpoint.ledger, earlier.checkpoint.height);
        let Stretch { headers, certificate } = self.context.call(node, Service::Headers, &asked).await.ok()?;
        Fork::between(earlier.clone(), headers, certificate)
    }

    async fn accept(&self, fork: Fork, by: NodeId) {
        let Checkpoint { ledger, epoch, .. } = fork.earlier.checkpoint;
        let Some(signers) = self.context.signers_of(&fork.earlier).filter(|_| !self.has(ledger, epoch)) else { return };
        let sources: Vec<NodeId> = [by].into_iter().chain(signers.members.iter().map(|member| member.node)).collect();
        let offsets = doubt::offsets(&self.context, &fork, &sources).await;
        let reason = format!("two histories of this partition were signed: offsets {offsets} are in doubt");
        tracing::error!(%ledger, epoch, "{reason}");
        let subject = match &signers.members[..] {
            [first, ..] if signers.is_of_one_organisation() && first.org != *self.context.network.org() => {
                Subject::Partner(first.org.clone())
            }
            _ => Subject::Topic,
        };
        let [earlier, later] = [&fork.earlier, &fork.later].map(|certificate| {
            format!("block {} with the hash {}", certificate.checkpoint.height, certificate.checkpoint.head)
        });
        let finding = Finding::failed(Check::Fork, subject).on(ledger).with("offsets in doubt", offsets);
        let dir = self.dir.clone();
        let content = (fork, reason.clone()).to_bytes();
        let write = move || {
            fs::create_dir_all(&dir)
                .and_then(|()| files::replace(&dir.join(ledger.to_string()), &content, Readers::All))
        };
        if let Ok(Err(error)) = spawn_blocking("forks", write).await {
            tracing::error!(%ledger, %error, "the proof of a fork cannot be stored");
        }
        self.known.lock().insert(ledger, Known { epoch, reason, told: BTreeSet::new() });
        self.context.findings.raise(finding.with("one checkpoint", earlier).with("the other", later));
    }

    fn stop_replicas(&self) {
        for (ledger, Known { epoch, reason, .. }) in self.known.lock().iter() {
            if let Some(replica) = self.context.replicas.get(*ledger)
                && self.context.terms(*ledger).is_some_and(|terms| {
                    // Dismissed replicas sign nothing more, and the replica must run to follow their successor.
                    let replicas = &terms.current().membership;
                    replicas.epoch <= *epoch && !self.context.network.roster().has_lost(replicas)
                })
            {
                replica.inbox.forked(reason.clone());
            }
        }
    }

    async fn tell_parties(&self) {
        let system = self.context.network.system();
        let mut untold = Vec::new();
        for (ledger, known) in self.known.lock().iter() {
            let parties = registered(&system, *ledger).into_iter().flat_map(|topic| topic.parties());
            let nodes: BTreeSet<NodeId> =
                parties.flat_map(|org| system.roster().nodes_of(org)).map(|node| node.id).collect();
            let responding = self.context.responding();
            untold.extend(
                nodes.difference(&known.told).filter(|node| responding.contains(node)).map(|node| (*ledger, *node)),
            );
        }
        for (ledger, node) in untold {
            let Some(fork) = self.proof(ledger) else { continue };
            if self.context.call::<bool>(node, Service::Fork, &fork).await.is_ok() {
                self.known.lock().entry(ledger).and_modify(|known| known.told.extend([node]));
            }
        }
    }

    /// Answers a request for headers. Any node may ask about a registered ledger, because every node of the network
    /// gets its headers anyway.
    fn headers(&self, from: &Peer, request: &Bytes) -> Option<Bytes> {
        let (ledger, height) = <(LedgerId, Height)>::from_bytes(request).ok()?;
        if from.org != *self.context.network.org() {
            registered(&self.context.network.system(), ledger)?;
        }
        self.context.in_history(ledger, |ours| {
            let certificate = ours.certificate_from(height)?;
            let heights =
                (height.saturating_sub(HEADERS_BELOW)..=certificate.checkpoint.height).rev().take(HEADERS_MAX);
            let mut headers: Vec<_> = heights.map_while(|height| ours.header_at(height)).collect();
            headers.reverse();
            Some(Stretch { headers, certificate }.to_bytes())
        })
    }
}

fn read(file: &Path) -> Option<(Fork, String)> {
    // A file that was being written when the node stopped has an extension.
    if file.extension().is_some() {
        return None;
    }
    let bytes = files::read_if_present(file).or_log("a fork is unknown until a peer proves it")??;
    let stored = Codec::from_bytes(&bytes.into());
    stored.inspect_err(|error| tracing::error!(file = %file.display(), %error, "the proof of a fork is damaged")).ok()
}
