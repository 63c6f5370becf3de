//! These tests check who gets the key of a sealed batch, and when. Each node has its own view of the ledgers, so a test
//! can give one node a false view.

use crate::network::*;
use metrics_exporter_prometheus::PrometheusBuilder;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use waybill_connector::pull::PullError;
use waybill_connector::store::Progress;
use waybill_connector::store::{Disposal, Store, memory::MemoryStore};
use waybill_connector::{DeliverError, Removal, Stored, Stores};
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::RefuseReason;
use waybill_types::conditions::Sealing::{self, KeyOnPull, KeyOnReceipt};
use waybill_types::entry::SendEntry;
use waybill_types::{LedgerEntry, Offset};

const BATCH: &str = "a batch that is long enough to be taken for a sealed one";

struct Pair {
    sender: Site,
    receiver: Site,
    keys: [Arc<MemoryStore>; 2],
}

impl Pair {
    fn new() -> Self {
        let members = network(["acme", "globex"]);
        let keys = <[Arc<MemoryStore>; 2]>::default();
        let [sender, receiver] = [0, 1].map(|at| {
            let memory = || Arc::new(MemoryStore::default());
            let progress = Progress::temporary().unwrap();
            let stores =
                Stores { outbox: memory(), inbox: memory(), keys: keys[at].clone(), requests: memory(), progress };
            let site = Site::on(stores, &members[at], &["acme", "globex"], quick());
            site.connector.serve(members[at].listener(), site.view.clone());
            site
        });
        Pair { sender, receiver, keys }
    }

    async fn send(&self, offset: Offset, sealing: Sealing) -> Arc<BatchEntry> {
        self.announce(offset, sealing, &self.sender.connector.keep(vec![BATCH.into()], SEALED).await.unwrap())
    }

    fn announce(&self, offset: Offset, sealing: Sealing, stored: &Stored) -> Arc<BatchEntry> {
        let entry = Arc::new(entry(
            &self.sender.org,
            offset,
            SendEntry { attributes: sealing.attributes(), ..metadata(stored, 1) },
        ));
        self.append(&entry);
        let connector = self.receiver.connector.clone();
        let permit = self.receiver.permit(offset);
        tokio::spawn(async move { connector.obtain(&[permit]).await });
        entry
    }

    fn append(&self, entry: &Arc<BatchEntry>) {
        [&self.sender, &self.receiver].iter().for_each(|site| site.view.append(entry.clone()));
    }

    async fn publish(&self, of: &Site) {
        publish(of, &self.sender).await;
        publish(of, &self.receiver).await;
    }
}

/// Waits until a node submits its key, and shows it on another one's ledger.
async fn publish(of: &Site, to: &Site) {
    let key = timeout(PATIENCE, of.reports.submitted_key.subscribe().wait_for(Option::is_some))
        .await
        .unwrap()
        .unwrap()
        .unwrap();
    to.reports.sealing_keys.write().insert(of.node, key);
}

async fn read(site: &Site, offset: Offset, deadline: Instant) -> Result<String, DeliverError> {
    let payload = site.connector.payload(&site.permit(offset), deadline).await?;
    Ok(String::from_utf8_lossy(payload.plaintext().unwrap()).into())
}

async fn receipts(site: &Site, count: usize) {
    site.reports.wait(|all| all.iter().filter(|one| matches!(one, LedgerEntry::Receive(_))).count() >= count).await;
}

#[tokio::test]
async fn a_key_is_wrapped_only_for_a_published_key_and_goes_with_its_payload() {
    let pair @ Pair { sender, receiver, keys } = &Pair::new();
    let first = pair.send(0, KeyOnPull).await;
    publish(receiver, receiver).await;
    assert_eq!(
        read(receiver, 0, Instant::now() + Duration::from_millis(500)).await,
        Err(DeliverError::Late { node: sender.node })
    );
    assert_eq!(receiver.reports.now(), [], "no receipt for what cannot be opened");
    publish(receiver, sender).await;
    receipts(receiver, 1).await;
    let second = pair.send(1, KeyOnPull).await;
    receipts(receiver, 2).await;
    for (site, keys) in [sender, receiver].into_iter().zip(keys) {
        let both = keys.used_bytes();
        site.dispose(Removal::all_of(&first), Disposal::Remove).await;
        assert!(both > 0 && keys.used_bytes() == both / 2);
        assert_eq!(read(site, 1, soon()).await.unwrap(), BATCH);
        site.dispose(Removal::all_of(&second), Disposal::Destroy).await;
        assert_eq!(keys.used_bytes(), 0);
    }
}

#[tokio::test]
async fn keys_are_fetched_again_after_a_panic() {
    let pair @ Pair { receiver, .. } = &Pair::new();
    pair.send(0, KeyOnPull).await;
    pair.publish(receiver).await;
    receipts(receiver, 1).await;
    receiver.reports.panic_once_in("sealing_key");
    let stored = pair.sender.connector.keep(vec![BATCH.into()], SEALED).await.unwrap();
    let second = SendEntry { attributes: KeyOnPull.attributes(), ..metadata(&stored, 1) };
    pair.append(&Arc::new(entry(&pair.sender.org, 1, second)));
    // Storing the payload asks for its key too, so the panic may be over before this reader waits.
    assert!(read(receiver, 1, soon()).await.err().is_none_or(|error| error.is_retriable()));
    assert!(receiver.reports.has_panicked());
    assert_eq!(read(receiver, 1, soon()).await.unwrap(), BATCH);
}

#[tokio::test]
async fn the_sender_waits_for_the_receipt_and_the_receiver_repeats_one_that_is_lost() {
    let pair @ Pair { sender, receiver, .. } = &Pair::new();
    pair.send(0, KeyOnReceipt).await;
    pair.publish(receiver).await;
    receipts(receiver, 2).await;
    assert_eq!(receiver.reports.now()[0], receiver.reports.now()[1]);
    let asked = sender.view.questions();
    receiver.reports.received_by("globex");
    let asks_in_vain = async {
        while sender.view.questions() < asked + 3 {
            sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        () = asks_in_vain => {}
        read = read(receiver, 0, soon()) => panic!("{read:?} without a receipt on the sender's ledger"),
    }
    sender.reports.received_by("globex");
    assert_eq!(read(receiver, 0, soon()).await.unwrap(), BATCH);
}

#[tokio::test]
async fn a_former_reader_gets_no_key_even_if_it_claims_the_ciphertext_as_its_own() {
    let pair @ Pair { sender, receiver, .. } = &Pair::new();
    let sent = pair.send(0, KeyOnPull).await;
    publish(receiver, receiver).await;
    sender.view.revoke("globex");
    publish(receiver, sender).await;
    assert!(matches!(read(receiver, 0, soon()).await, Err(DeliverError::Pull(PullError::PeerRefused { .. }))));

    let claimed = Arc::new(entry(&receiver.org, 1, SendEntry { connector: receiver.node, ..sent.send.clone() }));
    pair.append(&claimed);
    receiver.reports.received_by("acme");
    assert!(read(receiver, 1, soon()).await.is_err());
    sender.dispose(Removal::all_of(&claimed), Disposal::Destroy).await;
    assert_eq!(read(sender, 0, soon()).await.unwrap(), BATCH);
}

#[tokio::test]
async fn a_copy_whose_key_was_replaced_first_gives_way_to_the_rewritten_batch() {
    let pair @ Pair { sender, receiver, .. } = &Pair::new();
    let sent = pair.send(0, KeyOnPull).await;
    publish(receiver, sender).await;
    let stored = sender.connector.keep(vec!["fewer records".into()], SEALED).await.unwrap();
    let mut rewritten = entry(&sender.org, 0, SendEntry { attributes: sent.send.attributes, ..metadata(&stored, 1) });
    rewritten.versions = Some([sent.version(), rewritten.version()].into());
    let rewritten = Arc::new(rewritten);
    pair.append(&rewritten);
    sender.dispose(Removal::former_of(&rewritten), Disposal::Destroy).await;
    publish(receiver, receiver).await;
    let deadline = soon();
    while let Err(error) = read(receiver, 0, deadline).await {
        assert!(error.is_retriable() && Instant::now() < deadline, "{error}");
    }
    assert_eq!(read(receiver, 0, deadline).await.unwrap(), "fewer records");
}

#[tokio::test]
async fn a_rewrite_whose_key_is_lost_gives_way_to_the_earlier_payload() {
    let pair @ Pair { sender, receiver, .. } = &Pair::new();
    // The receiver does not pull the first payload, so all its requests below are about the rewrite.
    let stored = sender.connector.keep(vec![BATCH.into()], SEALED).await.unwrap();
    let sent =
        Arc::new(entry(&sender.org, 0, SendEntry { attributes: KeyOnPull.attributes(), ..metadata(&stored, 1) }));
    pair.append(&sent);
    let keyless = sender.connector.keep(vec![BATCH.to_uppercase().into()], PLAIN).await.unwrap();
    let mut rewritten = entry(&sender.org, 0, SendEntry { attributes: sent.send.attributes, ..metadata(&keyless, 1) });
    rewritten.versions = Some([sent.version(), rewritten.version()].into());
    pair.append(&Arc::new(rewritten));
    // A node submits its own key when it first has to ask for one.
    let (at_sender, ()) = tokio::join!(read(sender, 0, soon()), pair.publish(sender));
    assert_eq!(at_sender.unwrap(), BATCH);
    assert_eq!(sender.connector.obtain(&[sender.permit(0)]).await, [Err(waybill_connector::Lack::Outdated)]);

    // The batch will be rewritten again, so its reader waits, and hears of no loss.
    let permits = [receiver.permit(0)];
    let asks_again = async {
        pair.publish(receiver).await;
        // A second request shows that the sender has answered the first, and that the answer was not final.
        sender.reports.wait_for_key_requests(receiver.node, 2).await;
    };
    tokio::select! {
        obtained = receiver.connector.obtain(&permits) => panic!("the reader has stopped waiting: {obtained:?}"),
        () = asks_again => {}
    }
    assert!(!sender.reports.now().iter().any(|entry| matches!(entry, LedgerEntry::Refuse(_))));
}

#[tokio::test]
async fn batches_that_are_read_together_each_fall_back_to_their_newest_payload_with_a_key() {
    let pair @ Pair { sender, .. } = &Pair::new();
    // For each batch, whether its payloads have keys, oldest first.
    let batches: [&[bool]; 5] = [&[true, false, false], &[true], &[true, true, false], &[false, false], &[true, false]];
    let text = |offset, version| format!("{BATCH}: version {version} at {offset}");
    for (offset, has_keys) in (0..).zip(batches) {
        let mut versions = Vec::new();
        for has_key in has_keys {
            let batch = text(offset, versions.len());
            let keeping = if *has_key { SEALED } else { PLAIN };
            let stored = sender.connector.keep(vec![batch.into()], keeping).await.unwrap();
            let sent =
                entry(&sender.org, offset, SendEntry { attributes: KeyOnPull.attributes(), ..metadata(&stored, 1) });
            versions.push(sent.version());
            pair.append(&Arc::new(BatchEntry { versions: Some(versions.clone().into()), ..sent }));
        }
    }
    let permits: Vec<_> = (0..5).map(|offset| sender.permit(offset)).collect();
    let (read, ()) = tokio::join!(sender.connector.payloads(&permits, soon()), pair.publish(sender));
    let read = read.into_iter().map(|read| Ok(String::from_utf8_lossy(read?.plaintext().unwrap()).into_owned()));
    assert_eq!(
        read.collect::<Vec<_>>(),
        [Ok(text(0, 0)), Ok(text(1, 0)), Ok(text(2, 1)), Err(DeliverError::KeyLost), Ok(text(4, 0))]
    );
}

#[tokio::test]
async fn a_batch_without_a_key_is_a_named_error_on_both_sides_and_on_the_ledger() {
    let pair @ Pair { sender, receiver, .. } = &Pair::new();
    pair.announce(0, KeyOnPull, &sender.connector.keep(vec![BATCH.into()], PLAIN).await.unwrap());
    pair.publish(receiver).await;
    pair.publish(sender).await;
    assert_eq!(read(sender, 0, soon()).await, Err(DeliverError::KeyLost));
    assert_eq!(read(receiver, 0, soon()).await, Err(PullError::KeyLost { node: sender.node }.into()));
    let says_so =
        |one: &LedgerEntry| matches!(one, LedgerEntry::Refuse(refuse) if refuse.reason == RefuseReason::KeyLost as u16);
    sender.reports.wait(|all| all.iter().any(says_so)).await;
}

/// Stores a payload without a key, and returns an entry that announces it as sealed.
async fn keyless(holder: &Site, offset: Offset, version: u32) -> BatchEntry {
    let stored = holder.connector.keep(vec![format!("{BATCH} {offset} {version}").into()], PLAIN).await.unwrap();
    entry(&holder.org, offset, SendEntry { attributes: KeyOnPull.attributes(), ..metadata(&stored, 1) })
}

#[tokio::test]
async fn a_node_that_is_behind_has_not_lost_a_key_that_its_sibling_has_removed() {
    let [behind, ahead] = &network(["acme", "acme"]).map(|member| Site::serve(&member, &["acme"], quick()));
    let [deleted, rewritten, lost] = [0, 1, 2];
    for offset in [deleted, rewritten, lost] {
        let sent = Arc::new(keyless(behind, offset, 0).await);
        [behind, ahead].iter().for_each(|site| site.view.append(sent.clone()));
    }
    let mut rewrite = keyless(behind, rewritten, 1).await;
    rewrite.versions = Some([behind.permit(rewritten).entry().version(), rewrite.version()].into());
    ahead.view.append(Arc::new(rewrite));
    ahead.view.delete_before(rewritten);

    let (of_lost, (), ()) = tokio::join!(read(behind, lost, soon()), publish(behind, behind), publish(behind, ahead));
    assert_eq!(of_lost, Err(DeliverError::KeyLost));
    for offset in [deleted, rewritten] {
        assert_eq!(read(behind, offset, soon()).await, Err(PullError::Rewritten { node: ahead.node }.into()));
    }
}

#[tokio::test]
async fn a_siblings_copy_without_its_key_raises_no_alarm() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let [holder, sibling] = &network(["acme", "acme"]).map(|member| Site::serve(&member, &["acme"], quick()));
    // A queue settles one request for a key before it takes the next, so the second shows that the first is over.
    for offset in [0, 1] {
        let sent = Arc::new(keyless(holder, offset, 0).await);
        [holder, sibling].iter().for_each(|site| site.view.append(sent.clone()));
        let permits = [sibling.permit(offset)];
        let reading = sibling.connector.own_copies(&permits, None, soon());
        let (copies, (), ()) = tokio::join!(reading, publish(sibling, sibling), publish(sibling, holder));
        assert!(matches!(copies[..], [Ok(None)]), "{copies:?}");
    }
    assert!(!recorder.handle().render().contains("waybill_connector_lost_keys_total"));
}
