//! Keeps a hidden member's extract of the system ledger up to date.

use super::{RENEW_EVERY, UNHIDDEN_WAIT};
use crate::events::EventSender;
use crate::node::Diverged;
use crate::node::ledgers::replicas::Replicas;
use crate::node::network::roster::Network;
use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use waybill_ledger::findings::{Check, Finding, Findings, Subject};
use waybill_ledger::global::{CheckedListing, ExtractError, Listing};
use waybill_links::{CallError, Peers, Service};
use waybill_tasks::blocking;
use waybill_types::codec::DecodeError;
use waybill_types::{Codec, Height, LedgerId, NodeId, OrgId, Signature, Takeover};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// The shortest and the longest pause after a failed request. The pause doubles with each failure.
const PAUSES: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(5));
/// The minimum time between requests for the newest checkpoint. It is needed because others can trigger these requests.
const RENEWAL_PAUSE: Duration = Duration::from_millis(100);
/// How many leaves one call asks for.
const LEAVES_PER_CALL: usize = 1024;
/// Proofs are held in memory until the whole list is checked. This is room for some 100,000 leaves at once.
const NEWS_BYTES_MAX: usize = 256 << 20;

#[derive(Clone)]
pub(crate) struct Follower {
    pub network: Arc<Network>,
    pub replicas: Arc<Replicas>,
    pub peers: Peers,
    /// Changes whenever a link has come up.
    pub connected: watch::Receiver<()>,
    pub events: EventSender,
    pub findings: Findings,
    pub diverged: Arc<Mutex<BTreeMap<LedgerId, Diverged>>>,
}

/// Why a request has not changed the extract.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("its answer cannot be read: {0}")]
    Garbled(#[from] DecodeError),
    #[error(transparent)]
    Listing(#[from] ExtractError),
    #[error("too few organisations of the core have signed that the list is complete")]
    Unattested,
    #[error("a takeover has left out our own changes, or the creation or deletion of topics that this node has")]
    Diverged,
}

impl Follower {
    pub async fn run(self) {
        let mut changes = self.network.changes();
        loop {
            let sources = self.sources();
            let following = join_all(sources.iter().map(|org| self.run_listing(org)));
            tokio::select! {
                _ = changes.wait_for(|_| self.sources() != sources) => {}
                _ = async { tokio::join!(following, self.renew_on_request(&sources)) } => {}
            }
        }
    }

    /// The organisations of the core that this node follows. The list is empty while this node is in the core, or is
    /// still a replica of the system ledger.
    fn sources(&self) -> Vec<OrgId> {
        let network = &self.network;
        let roster = self.network.roster();
        let is_seated =
            network.global().membership_of(LedgerId::SYSTEM).is_some_and(|it| it.index_of(network.me()).is_some());
        let follows = (network.is_hidden() || network.is_member()) && !is_seated;
        roster.core().filter(|org| follows && *org != network.org()).cloned().collect()
    }

    /// Keeps a `Listing` call open at one of an organisation's nodes.
    async fn run_listing(&self, org: &OrgId) {
        let mut connected = self.connected.clone();
        let mut pause = PAUSES.0;
        let mut turn = self.network.me().0 as usize;
        loop {
            connected.borrow_and_update();
            let Some(node) = self.node_of(org, turn) else {
                // The sender lives as long as the links.
                let _ = connected.changed().await;
                continue;
            };
            let began = tokio::time::Instant::now();
            let Err(failure) = self.ask(node, true).await else {
                pause = PAUSES.0;
                continue;
            };
            self.report(node, &failure);
            turn += 1;
            pause = match failure {
                _ if began.elapsed() >= RENEW_EVERY => PAUSES.0,
                Failure::Listing(ExtractError::Overtaken) => PAUSES.0,
                // The peer runs a release that does not have this call.
                Failure::Call(CallError::Refused) if !self.network.system().hides_members() => UNHIDDEN_WAIT,
                _ => PAUSES.1.min(2 * pause),
            };
            let _ = timeout(pause, connected.changed()).await;
        }
    }

    async fn renew_on_request(&self, sources: &[OrgId]) {
        for turn in 0.. {
            self.network.renewal_wanted().await;
            let nodes = sources.iter().filter_map(|org| self.node_of(org, turn));
            let mut asked: FuturesUnordered<_> = nodes.map(|node| self.ask(node, false)).collect();
            while asked.next().await.is_some_and(|answer| answer.is_err()) {}
            sleep(RENEWAL_PAUSE).await;
        }
    }

    fn node_of(&self, org: &OrgId, turn: usize) -> Option<NodeId> {
        let mut nodes: Vec<_> = self.network.roster().nodes_of(org).iter().map(|node| node.id).collect();
        nodes.retain(|node| self.peers.is_connected(*node));
        nodes.get(turn % nodes.len().max(1)).copied()
    }

    async fn ask(&self, node: NodeId, waits: bool) -> Result<(), Failure> {
        let global = self.network.global().clone();
        let wait = match waits {
            true if global.system().hides_members() => RENEW_EVERY,
            true => UNHIDDEN_WAIT,
            false => Duration::ZERO,
        };
        let wanted = global.listing_wanted();
        let question = (wanted.clone(), waits).to_bytes();
        let answer = self.peers.call(node, Service::Listing, question, wait + ANSWER_TIMEOUT).await?;
        let (listing, signature) = <(Listing, Signature)>::from_bytes(&answer)?;

        let missing = global.missing_leaves(&listing);
        let mut proofs = Vec::<Bytes>::new();
        let mut bytes = 0;
        while proofs.len() < missing.len() {
            let indices: Vec<u64> = missing[proofs.len()..].iter().take(LEAVES_PER_CALL).copied().collect();
            let answer = self.peers.call(node, Service::Leaves, indices.to_bytes(), ANSWER_TIMEOUT).await?;
            let page = Vec::<Bytes>::from_bytes(&answer)?;
            bytes += answer.len();
            if page.is_empty() || bytes > NEWS_BYTES_MAX {
                return Err(ExtractError::Unproved("a leaf").into());
            }
            proofs.extend(page);
        }

        let member = self.network.org().clone();
        let mut checked = blocking(move || global.check_listing(&member, &wanted, listing, &proofs)).await?;
        checked.add_signature(node, signature);
        self.collect_signatures(&mut checked, node).await?;
        self.adopt(checked).await
    }

    async fn collect_signatures(&self, checked: &mut CheckedListing, source: NodeId) -> Result<(), Failure> {
        let state = checked.state().clone();
        let others = state.roster().core().filter(|org| state.org_of(source) != Some(org));
        let nodes = others.flat_map(|org| state.roster().nodes_of(org)).map(|node| node.id);
        let request = checked.tree_size().to_bytes();
        let ask = |node| {
            let answer = self.peers.call(node, Service::Complete, request.clone(), ANSWER_TIMEOUT);
            async move { (node, answer.await) }
        };
        // A call is only sent once it is polled.
        let mut answers: FuturesUnordered<_> = nodes.filter(|node| self.peers.is_connected(*node)).map(ask).collect();
        while !checked.is_attested() {
            let Some((node, answer)) = answers.next().await else {
                // The list may name organisations of the core that we do not link to yet. The replicas have certified
                // them.
                self.network.adopt_roster(state.roster().as_ref().clone());
                return Err(Failure::Unattested);
            };
            if let Ok(signature) = answer.map_err(Failure::from).and_then(|answer| Ok(Signature::from_bytes(&answer)?))
            {
                checked.add_signature(node, signature);
            }
        }
        Ok(())
    }

    async fn adopt(&self, checked: CheckedListing) -> Result<(), Failure> {
        let checked = Arc::new(checked);
        if let Some(takeover) = checked.takeover() {
            self.report_left_out(takeover, checked.left_out().count());
            let after = checked.state().with_home(&self.network.home());
            let is_lost = |ledger: LedgerId| after.membership(ledger).is_none() && !after.is_deleted(ledger.topic);
            let mut partitions = self.replicas.all().into_iter().filter(|replica| replica.ledger != LedgerId::SYSTEM);
            let before = self.network.system();
            let revives_topic = checked.state().topics().any(|topic| before.on_ledger().is_deleted(topic.id));
            if checked.own_left_out().next().is_some() || revives_topic || partitions.any(|it| is_lost(it.ledger)) {
                // After a second restore, the histories may part before the takeover's last block.
                let shared = checked.left_out().map(|leaf| leaf.height - 1).fold(takeover.last.height, Height::min);
                let takeover = takeover.clone();
                self.diverged.lock().insert(LedgerId::SYSTEM, Diverged { takeover, shared, extract: Some(checked) });
                return Err(Failure::Diverged);
            }
        }
        let global = self.network.global().clone();
        blocking(move || global.adopt(&checked)).await?;
        // The owners may have published again all that kept us from following.
        self.diverged.lock().remove(&LedgerId::SYSTEM);
        Ok(())
    }

    fn report_left_out(&self, takeover: &Takeover, count: usize) {
        if count > 0 {
            let finding = Finding::failed(Check::LongerHistory, Subject::Topic).on(LedgerId::SYSTEM);
            self.findings
                .raise(finding.with("after block", takeover.last.height).with("entries that concern us", count));
        }
    }

    fn report(&self, node: NodeId, failure: &Failure) {
        match failure {
            Failure::Listing(ExtractError::NewerRules(rules)) => {
                self.network.note_newer_rules(*rules);
                self.events.anything_changed();
            }
            Failure::Listing(ExtractError::Store(error)) => {
                tracing::error!(%error, "the extract of the system ledger cannot be stored")
            }
            Failure::Listing(ExtractError::Unproved(_) | ExtractError::Fork(..)) | Failure::Garbled(_) => {
                self.findings
                    .raise(Finding::failed(Check::ExtractRefused, Subject::Node(node)).with("reason", failure));
            }
            _ => tracing::debug!(peer = %node, reason = %failure, "the extract of the system ledger stays as it is"),
        }
    }
}
