//! Answers other nodes' calls about the ledgers that this node keeps.

use super::late_receipts;
use super::replicas::Replicas;
use crate::node::network::roster::Network;
use crate::node::network::services::Services;
use crate::replica::{Progress, catch_up};
use bytes::Bytes;
use std::future::ready;
use std::sync::Arc;
use waybill_identity::Peer;
use waybill_ledger::global::GlobalLedger;
use waybill_ledger::state_machine::Visibility;
use waybill_links::Service;
use waybill_storage::hint::Hint;
use waybill_types::{Codec, LedgerId, NodeId, OrgId};

pub(crate) fn register(services: &Services, network: &Arc<Network>, replicas: &Arc<Replicas>) {
    let org = network.org().clone();
    let global = network.global().clone();
    let serving = Serving { org, replicas: replicas.clone(), global, network: network.clone() };
    let [blocks, cut, snapshot, height] = std::array::from_fn(|_| serving.clone());
    services.register_blocking(Service::Blocks, move |from, request| blocks.blocks(&from, &request));
    services.register_blocking(Service::Cut, move |from, request| cut.cut(&from, &request));
    services.register_blocking(Service::Snapshot, move |from, request| snapshot.snapshot(from.node, &request));
    services.register(Service::Height, move |_, request| ready(height.height(&request)));
}

#[derive(Clone)]
struct Serving {
    /// Our organisation. Its nodes may fetch all that this node has, whatever a topic's owner allows now.
    org: OrgId,
    replicas: Arc<Replicas>,
    global: Arc<GlobalLedger>,
    network: Arc<Network>,
}

impl Serving {
    fn blocks(&self, from: &Peer, request: &Bytes) -> Option<Bytes> {
        let request = catch_up::Request::from_bytes(request).ok()?;
        if from.org == self.org && self.global.system().is_deleted(request.ledger.topic) {
            return catch_up::deleted::serve(&request, &self.global);
        }
        let Some(replica) = self.replicas.get(request.ledger) else {
            return catch_up::serve_shared(&request, &self.global);
        };
        // A former reader's replica gets no more blocks, but its global ledger does. A restored owner needs those
        // blocks.
        let Progress { executed, member, learner, .. } = *replica.progress.borrow();
        if request.ledger != LedgerId::SYSTEM
            && !member
            && !learner
            && request.from > executed
            && let Some(shared) = catch_up::serve_shared(&request, &self.global)
        {
            return Some(shared);
        }
        if from.org != self.org
            && !replica.may_copy(from.node, request.from)
            && !replica.may_be_taken_over_by(&from.org)
        {
            let limit = late_receipts::shown_through(&self.global, &replica.reader, &from.org)?;
            return (request.from <= limit).then(|| catch_up::serve_through(&request, &replica.reader, limit))?;
        }
        // The list of learners follows the decision to hide members only after a moment.
        let is_withheld = request.ledger == LedgerId::SYSTEM
            && self.global.system().is_hidden(&from.org)
            && replica.reader.membership_at(request.from).index_of(from.node).is_none();
        if is_withheld {
            return None;
        }
        let cut_height = replica.reader.skipped_height().max(self.global.cut_at(request.ledger).height);
        let is_cut_off = (1..=cut_height).contains(&request.from);
        catch_up::serve(&request, &replica.reader).or_else(|| is_cut_off.then(catch_up::cut_off))
    }

    fn cut(&self, from: &Peer, request: &Bytes) -> Option<Bytes> {
        let ledger = LedgerId::from_bytes(request).ok()?;
        let is_public =
            self.global.visibility(ledger) == Visibility::Network && !self.global.system().is_at_home(ledger.topic);
        let is_open = is_public || from.org == self.org;
        match self.replicas.get(ledger) {
            Some(replica) if is_open || replica.keeps_it(from.node) || replica.may_be_taken_over_by(&from.org) => {
                catch_up::serve_cut(&self.global, &replica.reader)
            }
            None if is_open => Some(self.global.cut_of(ledger).or_log("a request for a cut is refused")??.to_bytes()),
            _ => None,
        }
    }

    fn snapshot(&self, from: NodeId, request: &Bytes) -> Option<Bytes> {
        let replica = self.replicas.get(LedgerId::from_bytes(request).ok()?)?;
        replica.keeps_it(from).then(|| replica.reader.snapshot())?
    }

    fn height(&self, request: &Bytes) -> Option<Bytes> {
        let ledger = LedgerId::from_bytes(request).ok()?;
        if ledger == LedgerId::SYSTEM && self.network.is_hidden() {
            // The caller waits for a block that may not concern us.
            self.network.renew_extract();
            return Some(self.global.height(ledger).to_bytes());
        }
        let progress = *self.replicas.get(ledger)?.progress.borrow();
        (!progress.halted).then(|| progress.executed.to_bytes())
    }
}
