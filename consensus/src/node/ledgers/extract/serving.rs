//! Answers hidden members' requests for their extracts of the system ledger. It runs on the nodes of the core.

use super::{RENEW_EVERY, UNHIDDEN_WAIT};
use crate::node::network::roster::Network;
use crate::node::network::services::Services;
use bytes::Bytes;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use waybill_identity::{Identity, Peer};
use waybill_ledger::findings::{Check, Finding, Findings, Subject};
use waybill_ledger::global::{Completeness, GlobalLedger, ListingWanted};
use waybill_links::Service;
use waybill_storage::hint::Hint;
use waybill_tasks::spawn_blocking;
use waybill_types::{Certificate, Codec, LedgerId, OrgId, Signature};

/// How long a request for a signature waits for blocks that another node of the core already has.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(2);

pub(crate) fn register(services: &Services, network: &Arc<Network>, identity: &Arc<Identity>, findings: &Findings) {
    let serving = Serving { network: network.clone(), identity: identity.clone(), findings: findings.clone() };
    let [listing, leaves, complete] = std::array::from_fn(|_| serving.clone());
    services.register(Service::Listing, move |from, request| listing.clone().listing(from, request));
    services.register(Service::Leaves, move |from, request| leaves.clone().leaves(from, request));
    services.register(Service::Complete, move |from, request| complete.clone().complete(from, request));
}

#[derive(Clone)]
struct Serving {
    network: Arc<Network>,
    identity: Arc<Identity>,
    findings: Findings,
}

impl Serving {
    async fn listing(self, from: Peer, request: Bytes) -> Option<Bytes> {
        let (wanted, waits) = <(ListingWanted, bool)>::from_bytes(&request).ok()?;
        let wanted = Arc::new(wanted);
        let mut changes = self.network.changes();
        if waits {
            let decided = changes.wait_for(|_| self.network.system().hides_members());
            timeout(UNHIDDEN_WAIT, decided).await.ok()?.ok()?;
            let news = async {
                loop {
                    let org = from.org.clone();
                    let wanted = wanted.clone();
                    if self.read(move |global| global.has_news_for(&org, &wanted)).await? {
                        return Some(());
                    }
                    changes.changed().await.ok()?;
                }
            };
            timeout(RENEW_EVERY, news).await.unwrap_or(Some(()))?;
        }

        wanted.last.iter().for_each(|last| self.report_if_left_out(&from.org, last));
        let org = from.org.clone();
        let listing = self.read(move |global| global.listing_for(&org, &wanted)).await??;
        let signature = self.sign(&listing.completeness(&from.org))?;
        Some((listing, signature).to_bytes())
    }

    async fn leaves(self, from: Peer, request: Bytes) -> Option<Bytes> {
        let indices = Vec::<u64>::from_bytes(&request).ok()?;
        Some(self.read(move |global| global.prove_for(&from.org, &indices)).await?.to_bytes())
    }

    async fn complete(self, from: Peer, request: Bytes) -> Option<Bytes> {
        let tree_size = u64::from_bytes(&request).ok()?;
        let mut changes = self.network.changes();
        let has_tree =
            |_: &u64| self.network.global().head(LedgerId::SYSTEM).is_some_and(|tip| tip.tree.size() >= tree_size);
        timeout(CATCH_UP_WITHIN, changes.wait_for(has_tree)).await.ok()?.ok()?;
        let statement = self.read(move |global| global.completeness_for(&from.org, tree_size)).await??;
        Some(self.sign(&statement)?.to_bytes())
    }

    /// Reads the global ledger on a blocking thread. Returns `None` if that fails, or if the network does not hide its
    /// members.
    async fn read<T: Send + 'static, E: Display + Send + 'static>(
        &self,
        read: impl FnOnce(&GlobalLedger) -> Result<T, E> + Send + 'static,
    ) -> Option<T> {
        let global = Some(self.network.global().clone()).filter(|global| global.system().hides_members())?;
        let found = spawn_blocking("extracts", move || read(&global)).await.ok()?;
        found.inspect_err(|error| tracing::error!(%error, "the system ledger cannot be read for a member")).ok()
    }

    fn sign(&self, statement: &Completeness) -> Option<Signature> {
        let key = self.network.system().node(self.network.me())?.key;
        Some(self.identity.sign_as(&key, &statement.preimage()))
    }

    /// Raises an alert if a member's checkpoint proves that a takeover has left changes out.
    fn report_if_left_out(&self, member: &OrgId, theirs: &Certificate) {
        let global = self.network.global();
        let last = &theirs.checkpoint;
        let Some(terms) = global.terms_of(LedgerId::SYSTEM) else { return };
        let Some((signers, end)) = terms.of(last.epoch).zip(terms.last_of(last.epoch)) else { return };
        let is_left_out = last.height > end
            && last.cluster == global.genesis().system_cluster()
            && global
                .header(LedgerId::SYSTEM, end)
                .or_log("a member's checkpoint is compared at its next request")
                .is_some_and(|ours| ours.is_some_and(|ours| ours.tree_size < last.tree_size))
            && theirs.verify(&signers.membership).is_ok();
        if is_left_out {
            let finding = Finding::failed(Check::LongerHistory, Subject::Topic).on(LedgerId::SYSTEM);
            self.findings
                .raise(finding.with("blocks", format!("{} to {}", end + 1, last.height)).with("proved by", member));
        }
    }
}
