//! Countersigns the checkpoints of ledgers that another organisation sequences alone.
//!
//! It also keeps the countersignatures that such an organisation hands out. A witness needs no blocks, but if it has
//! some, the checkpoint must agree with them too.

use super::forks::Forks;
use super::{Context, quorumless, registered};

use super::wire::{LEDGERS_PER_CALL_MAX, Offer, Verdict};
use crate::node::Services;
use bytes::Bytes;
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use waybill_identity::{Identity, Peer};
use waybill_ledger::fork::{Fork, History};
use waybill_ledger::witness::{
    CLOCK_TOLERANCE_MS, COUNTERSIGNATURES_MAX, Countersignature, Countersigned, SignedCheckpoints,
};
use waybill_links::Service;
use waybill_storage::hint::Hint;
use waybill_types::{Certificate, Checkpoint, Codec, Digest, Height, LedgerId, Member, Membership};

pub(super) struct Witness {
    context: Context,
    identity: Arc<Identity>,
    forks: Arc<Forks>,
    /// Locked from the check of an offer until its signature is durable. `None` if the file cannot be read.
    memory: Option<Mutex<SignedCheckpoints>>,
}

impl Witness {
    pub fn open(context: Context, identity: Arc<Identity>, forks: Arc<Forks>, path: PathBuf) -> Arc<Self> {
        let memory = SignedCheckpoints::open(path.clone()).inspect_err(|error| {
            tracing::error!(file = %path.display(), %error,
                "this node countersigns nothing, since it cannot read what it has signed: restore the file, or remove it to start again");
        });
        Arc::new(Witness { context, identity, forks, memory: memory.ok().map(Mutex::new) })
    }

    pub fn register(self: &Arc<Self>, services: &Services) {
        let [signing, keeping, telling] = std::array::from_fn(|_| self.clone());
        services.register_blocking(Service::Countersign, move |from, request| signing.countersign(&from, &request));
        services.register_blocking(Service::Countersigned, move |from, request| keeping.keep(&from, &request));
        services.register_blocking(Service::Witnessed, move |_, request| {
            Some(telling.highest(LedgerId::from_bytes(&request).ok()?)?.to_bytes())
        });
    }

    /// The last checkpoint of a ledger that we have countersigned, if any. The outer `None` means that we cannot tell.
    pub fn highest(&self, ledger: LedgerId) -> Option<Option<Countersigned>> {
        Some(self.memory.as_ref()?.lock().last(ledger).cloned())
    }

    fn countersign(&self, from: &Peer, request: &Bytes) -> Option<Bytes> {
        let offers = Vec::<Offer>::from_bytes(request).ok()?;
        let ledger = |offer: &Offer| offer.certificate.checkpoint.ledger;
        // Refuse two offers for one ledger, because each would be checked without regard to the other.
        if offers.len() > LEDGERS_PER_CALL_MAX || !offers.is_sorted_by(|left, right| ledger(left) < ledger(right)) {
            return None;
        }
        let mut memory = self.memory.as_ref()?.lock();
        let system = self.context.network.system();
        let mut verdicts = Vec::with_capacity(offers.len());
        let mut new = Vec::new();
        for offer in offers {
            let last = memory.last(ledger(&offer));
            verdicts.push(self.check(from, &offer, last).err().unwrap_or_else(|| {
                let signed = self.sign(&offer.certificate.checkpoint);
                new.push(Countersigned { certificate: offer.certificate, countersignatures: vec![signed.clone()] });
                Verdict::Signed(signed)
            }));
        }
        let count = new.len() as u64;
        if count > 0
            && let Err(error) = memory.remember(new, |ledger| system.is_deleted(ledger.topic))
        {
            tracing::error!(%error, "countersignatures are withheld, because they cannot be stored");
            return None;
        }
        metrics::counter!("waybill_countersignatures_total").increment(count);
        Some(verdicts.to_bytes())
    }

    /// Succeeds if the offer is to be signed. Otherwise returns the answer to give instead.
    fn check(&self, from: &Peer, offer: &Offer, last: Option<&Countersigned>) -> Result<(), Verdict> {
        let context = &self.context;
        let new = &offer.certificate.checkpoint;
        let is_current = context.terms(new.ledger).is_some_and(|terms| terms.current().membership.epoch == new.epoch);
        let may_ask = from.org != self.identity.org
            && context
                .signers_of(&offer.certificate)
                .is_some_and(|signers| self.orders_alone(from, new.ledger, &signers));
        if !is_current || !may_ask || self.forks.has(new.ledger, new.epoch) || context.contradicts(&offer.certificate) {
            return Err(Verdict::Refused);
        }
        let Some(Countersigned { certificate: last, countersignatures }) = last else { return Ok(()) };
        if self.is_left_out(last) {
            return Ok(());
        }
        let signed_ms = countersignatures.first().map_or(0, |signed| signed.time_s * 1000);
        if new.height > last.checkpoint.height
            && new.time_ms.saturating_add(CLOCK_TOLERANCE_MS) < signed_ms.min(last.checkpoint.time_ms)
        {
            // The ledger's time was set back to before our countersignature.
            return Err(Verdict::Refused);
        }
        // Check our last countersignature too: our own copy of the ledger may have reached that height only after we
        // signed.
        if context.contradicts(last) {
            return Err(Verdict::Refused);
        }
        if last.checkpoint == *new {
            return Err(countersignatures.first().cloned().map_or(Verdict::Refused, Verdict::Signed));
        }
        if let Some(fork) = Fork::between(last.clone(), [], offer.certificate.clone()) {
            self.forks.report(fork, from.node);
            return Err(Verdict::Refused);
        }
        let extends = offer.extends.as_ref().filter(|_| new.height > last.checkpoint.height);
        let Some(((old_size, old_root), proof)) =
            extends.and_then(|(height, proof)| Some((self.tree_at(last, *height)?, proof)))
        else {
            return Err(Verdict::HasSigned(last.clone().into()));
        };
        if !proof.proves(old_size, old_root, new) {
            context.suspect(last);
            return Err(Verdict::Refused);
        }
        Ok(())
    }

    /// Whether a takeover that we follow has left out a checkpoint that we have signed.
    fn is_left_out(&self, signed: &Certificate) -> bool {
        let checkpoint = &signed.checkpoint;
        let Some(terms) = self.context.terms(checkpoint.ledger) else { return false };
        let epoch = terms.at(checkpoint.height).membership.epoch;
        // We sign only in epochs that we know, and forget one only by leaving its branch.
        let is_forgotten = terms
            .of(checkpoint.epoch)
            .map_or(epoch < checkpoint.epoch, |term| checkpoint.epoch > 0 && signed.verify(&term.membership).is_err());
        let mut takeovers = (checkpoint.epoch + 1..=epoch)
            .filter_map(|epoch| quorumless::takeover_of(&self.context, checkpoint.ledger, epoch));
        is_forgotten || takeovers.any(|takeover| takeover.set_back_to_ms.is_none())
    }

    /// The size and root of a tree that a new checkpoint may be proved to extend: the tree that we signed last, or a
    /// later one whose blocks we have verified. The sequencer needs the later tree once it has cut the earlier one.
    fn tree_at(&self, last: &Certificate, height: Height) -> Option<(u64, Digest)> {
        let last = &last.checkpoint;
        let global = self.context.network.global();
        if height == last.height {
            return Some((last.tree_size, last.tree_root));
        }
        let is_verified = (last.height..=global.whole_height(last.ledger)).contains(&height);
        let certificate = global.view(last.ledger).certificate_from(height).filter(|_| is_verified)?;
        (certificate.checkpoint.height == height)
            .then_some((certificate.checkpoint.tree_size, certificate.checkpoint.tree_root))
    }

    fn sign(&self, checkpoint: &Checkpoint) -> Countersignature {
        let identity = &self.identity;
        let me = Member { node: identity.node, org: identity.org.clone(), key: identity.public_key() };
        // Rounded up, so that it is never before the checkpoint was seen.
        let time_s = self.context.liveness.clock().now_ms().div_ceil(1000);
        Countersignature::new(checkpoint, &me, time_s, |message| identity.sign_as(&me.key, message))
    }

    /// Stores the countersignatures that a ledger's sequencer hands out. Only the sequencer may do that, and it could
    /// withhold them anyway, so they are not verified until they are used.
    fn keep(&self, from: &Peer, request: &Bytes) -> Option<Bytes> {
        let all = Vec::<Countersigned>::from_bytes(request).ok().filter(|all| all.len() <= LEDGERS_PER_CALL_MAX)?;
        let mut is_complete = true;
        for record in all {
            let Checkpoint { ledger, epoch, .. } = record.certificate.checkpoint;
            let orderers = self.context.terms(ledger).and_then(|terms| Some(terms.of(epoch)?.membership.clone()));
            let is_usable = |orderers: Arc<Membership>| {
                self.orders_alone(from, ledger, &orderers)
                    && record.certificate.signatures.len() <= orderers.size()
                    && record.countersignatures.len() <= COUNTERSIGNATURES_MAX
            };
            if !orderers.is_some_and(is_usable) {
                is_complete = false;
            } else if !self.context.contradicts(&record.certificate) {
                self.context
                    .network
                    .global()
                    .keep_countersigned(record)
                    .or_log("countersignatures are refused for now")?;
            }
        }
        is_complete.then(|| true.to_bytes())
    }

    fn orders_alone(&self, caller: &Peer, ledger: LedgerId, orderers: &Membership) -> bool {
        registered(&self.context.network.system(), ledger).is_some() && orderers.is_only_of(&caller.org)
    }
}
