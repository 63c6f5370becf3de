//! Takes part in the current epoch: runs its PBFT core, queues the core's inputs, and sends its messages.
//!
//! A core exists only while this node is one of the epoch's replicas.

use super::records::Recovered;
use super::term::{Signer, Term};
use super::wake::CoreNumber;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use waybill_identity::Identity;
use waybill_ledger::partition::Partition;
use waybill_links::Peers;
use waybill_pbft::failure_detector::FailureDetector;
use waybill_pbft::{self as pbft, Input, Output, PersistId, Replica, ReplicaIndex, Restored, StartError, To, View};
use waybill_types::{Certificate, Envelope, Epoch, Membership, NodeId};

/// The PBFT core with its inputs. The task performs the outputs, in order.
pub(super) struct Voting {
    /// None while this node is not a replica.
    core: Option<Replica<Signer>>,
    core_number: CoreNumber,
    /// The configuration of the current epoch. Without a vote, its field `me` has no meaning.
    config: pbft::Config,
    identity: Arc<Identity>,
    peers: Peers,
    /// Shared by all replicas of the node.
    failure_detector: Arc<Mutex<FailureDetector>>,
    /// Identifies the machine's boot.
    boot: [u8; 16],
    /// Until this time, an epoch that seems new to us may be one that we have voted in and forgotten.
    outdated_until_ms: u64,
    inputs: VecDeque<Input>,
    /// The records for the first core that starts.
    promises: Promises,
}

/// The journal's records from earlier runs. If the archive was lost, they may belong to a later epoch than the ledger
/// has reached.
#[derive(Default)]
pub(super) struct Promises {
    /// The newest epoch among them.
    epoch: Epoch,
    stable: Option<Certificate>,
    records: Vec<Bytes>,
}

impl From<Recovered> for Promises {
    fn from(recovered: Recovered) -> Self {
        let stable = recovered.certificates().next_back().cloned();
        let records = recovered.into_core_records();
        let epochs =
            records.last().and_then(pbft::record::epoch).max(stable.as_ref().map(|stable| stable.checkpoint.epoch));
        Promises { epoch: epochs.unwrap_or_default(), stable, records }
    }
}

impl Voting {
    /// Creates the role without a core. It does not vote until [`Voting::start`].
    pub(super) fn new(
        config: pbft::Config,
        identity: Arc<Identity>,
        peers: Peers,
        failure_detector: Arc<Mutex<FailureDetector>>,
        boot: [u8; 16],
        outdated_until_ms: u64,
        promises: Promises,
    ) -> Self {
        Voting {
            core: None,
            core_number: 0,
            config,
            identity,
            peers,
            failure_detector,
            boot,
            outdated_until_ms,
            inputs: VecDeque::new(),
            promises,
        }
    }

    /// Starts a core, whose first requests are added to `outputs`.
    pub(super) fn start(
        &mut self,
        config: pbft::Config,
        restored: Restored,
        now_ms: u64,
        outputs: &mut Vec<Output>,
    ) -> Result<(), StartError> {
        self.config = config;
        let signer = Signer::new(self.identity.clone(), &self.config);
        let Promises { stable, records, .. } = std::mem::take(&mut self.promises);
        let stable = stable.into_iter().chain(restored.stable).max_by_key(|stable| stable.checkpoint.height);
        let may_be_outdated = now_ms < self.outdated_until_ms;
        let restored = Restored { boot: self.boot, may_be_outdated, stable, records, ..restored };
        self.core = Some(Replica::start(self.config.clone(), signer, restored, now_ms, outputs)?);
        Ok(())
    }

    /// Drops the core at the end of its epoch. Its unexecuted envelopes go to the front of the inputs.
    pub(super) fn end(&mut self) {
        let waiting = self.core.take().map(Replica::into_submissions).unwrap_or_default();
        waiting.into_iter().rev().for_each(|envelope| self.inputs.push_front(Input::Submit(envelope)));
        self.core_number += 1;
    }

    /// Switches to another epoch. Only submissions stay queued, because all other inputs concern blocks that the next
    /// core's configuration already covers.
    pub(super) fn enter(&mut self, membership: Membership) {
        self.inputs.retain(|input| matches!(input, Input::Submit(_)));
        self.config.membership = membership;
    }

    /// Stops the core on a clean shutdown. Returns its last records, which mark that no earlier record was lost.
    pub(super) fn close(&mut self) -> Vec<Bytes> {
        let mut last = Vec::new();
        self.core.take().into_iter().for_each(|core| core.close(&mut last));
        let record = |output| if let Output::Persist { record, .. } = output { Some(record) } else { None };
        last.into_iter().filter_map(record).collect()
    }

    /// Handles the next input, and adds what the core asks for to `outputs`. Returns false if there is none.
    pub(super) fn handle_next(&mut self, now_ms: u64, outputs: &mut Vec<Output>) -> bool {
        let Some(core) = &mut self.core else {
            self.inputs.clear();
            return false;
        };
        let Some(input) = self.inputs.pop_front() else { return false };
        core.handle_adaptively(|| self.failure_detector.lock(), now_ms, input, outputs);
        true
    }

    /// Gives the core the node's current timeout for its leader.
    pub(super) fn fit_timeout(&mut self, now_ms: u64) {
        if let Some(core) = &mut self.core {
            core.fit_timeout(&self.failure_detector.lock(), now_ms);
            // A silent leader also gets less time for its checkpoint.
            self.inputs.push_back(Input::Tick);
        }
    }

    /// How long work waits in this node.
    pub(super) fn own_delay_ms(&self, now_ms: u64) -> u64 {
        self.failure_detector.lock().own_delay_ms(now_ms)
    }

    /// The round trip from this node to a quorum of the replicas.
    pub(super) fn round_trip(&self) -> Duration {
        Duration::from_millis(self.failure_detector.lock().quorum_round_trip_ms(&self.config.membership))
    }

    /// See [`Replica::set_lazy_checkpoints`] and [`Replica::set_prompt_checkpoints`].
    pub(super) fn pace_checkpoints(&mut self, lazy: bool, prompt: bool) {
        if let Some(core) = &mut self.core {
            core.set_lazy_checkpoints(lazy);
            core.set_prompt_checkpoints(prompt);
        }
    }

    /// See [`Replica::set_busy`].
    pub(super) fn set_busy(&mut self, busy: bool) {
        if let Some(core) = &mut self.core {
            core.set_busy(busy);
        }
    }

    /// Queues an input for the core.
    pub(super) fn tell(&mut self, input: Input) {
        self.inputs.push_back(input);
    }

    /// Tells the core that the links to all other replicas have been re-established.
    pub(super) fn reconnect_all(&mut self) {
        self.inputs.extend(self.config.peers().map(|peer| Input::Reconnected { peer }));
    }

    /// Tells the core that the link to a node has been established.
    pub(super) fn on_connected(&mut self, node: NodeId) {
        if let Some(index) = self.config.membership.index_of(node).filter(|_| self.core.is_some()) {
            self.tell(Input::Reconnected { peer: index as ReplicaIndex });
        }
    }

    /// Tells the core that a node gives up its view.
    pub(super) fn on_handed_over(&mut self, node: NodeId, epoch: Epoch, view: View) {
        if let Some(index) = self.config.membership.index_of(node).filter(|_| epoch == self.epoch()) {
            self.tell(Input::HandedOver { from: index as ReplicaIndex, view });
        }
    }

    /// Tells the core that the owner's node asks to be the primary again.
    pub(super) fn on_reclaimed(&mut self, node: NodeId, epoch: Epoch, view: View) {
        if let Some(index) = self.config.membership.index_of(node).filter(|_| epoch == self.epoch()) {
            self.tell(Input::Reclaimed { from: index as ReplicaIndex, view });
        }
    }

    /// Tells the core that one of its records is in the journal, either durable or only written.
    pub(super) fn on_recorded(&mut self, core: CoreNumber, id: PersistId, durable: bool) {
        if core == self.core_number {
            self.tell(if durable { Input::Persisted(id) } else { Input::Written(id) });
        }
    }

    /// Whether we have a vote.
    pub(super) fn is_member(&self) -> bool {
        self.core.is_some()
    }

    #[cfg(test)]
    pub(super) fn core(&self) -> &Replica<Signer> {
        self.core.as_ref().unwrap()
    }

    /// Identifies the core whose records are being written.
    pub(super) fn core_number(&self) -> CoreNumber {
        self.core_number
    }

    pub(super) fn config(&self) -> &pbft::Config {
        &self.config
    }

    /// The configuration of a core for an epoch of this ledger, if we have a vote in it.
    pub(super) fn config_in(&self, term: &Term, ledger: &Partition) -> Option<pbft::Config> {
        term.config(&self.config, ledger, &self.identity).filter(|_| term.membership.epoch >= self.promises.epoch)
    }

    /// Whether an earlier run reached a later epoch. If so, we do not vote until the ledger has reached it again.
    pub(super) fn has_been_further(&self) -> bool {
        self.promises.epoch > self.epoch()
    }

    /// The current epoch.
    pub(super) fn epoch(&self) -> Epoch {
        self.config.membership.epoch
    }

    /// The core's view, 0 without a vote.
    pub(super) fn view(&self) -> View {
        self.core.as_ref().map_or(0, Replica::view)
    }

    /// Whether we are the view's primary.
    pub(super) fn is_primary(&self) -> bool {
        self.core.as_ref().is_some_and(|core| core.primary() == self.config.me)
    }

    /// When the core wants its next [`Input::Tick`], in milliseconds since 1970.
    pub(super) fn next_timeout(&self) -> Option<u64> {
        self.core.as_ref().and_then(Replica::next_timeout)
    }

    /// How many envelopes of our own the core accepts now.
    pub(super) fn room(&self) -> Option<usize> {
        self.core.as_ref().map(Replica::room)
    }

    /// Takes the queued submissions, and drops all other inputs.
    pub(super) fn take_submissions(&mut self) -> impl Iterator<Item = Envelope> + use<> {
        let submission = |input| if let Input::Submit(envelope) = input { Some(envelope) } else { None };
        std::mem::take(&mut self.inputs).into_iter().filter_map(submission)
    }

    pub(super) fn submissions_mut(&mut self) -> impl Iterator<Item = &mut Envelope> {
        self.inputs
            .iter_mut()
            .filter_map(|input| if let Input::Submit(envelope) = input { Some(envelope) } else { None })
    }

    /// The nodes of these replicas.
    pub(super) fn nodes(&self, replicas: &[ReplicaIndex]) -> Vec<NodeId> {
        let members = &self.config.membership.members;
        replicas.iter().filter_map(|index| members.get(usize::from(*index))).map(|member| member.node).collect()
    }

    /// Sends a message of the core.
    #[cfg(feature = "misbehave")]
    pub(super) fn send(&self, to: To, message: Bytes) {
        let instead = crate::misbehave::instead_of(&self.config, &self.identity, to, message);
        instead.into_iter().for_each(|(to, message)| self.send_to(to, message));
    }

    /// Sends a message of the core.
    #[cfg(not(feature = "misbehave"))]
    pub(super) fn send(&self, to: To, message: Bytes) {
        self.send_to(to, message);
    }

    fn send_to(&self, to: To, message: Bytes) {
        let config = &self.config;
        let send = |index: ReplicaIndex| {
            if let Some(member) = config.membership.members.get(usize::from(index)) {
                self.peers.send(member.node, config.cluster, message.clone());
            }
        };
        match to {
            To::All => config.peers().for_each(send),
            To::One(index) => send(index),
        }
    }
}
