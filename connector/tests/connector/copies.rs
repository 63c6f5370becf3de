//! These tests use an organisation with three connectors. They check which nodes have a batch when it is acknowledged,
//! and what each node reports about a batch that it lacks.

use crate::network::*;
use std::sync::Arc;
use waybill_connector::store::choice::Choice;
use waybill_connector::store::{Disposal, Label, Origin};
use waybill_connector::{Acks, KeepError, Keeping, Lack, Options, Removal};
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::versions::Version;
use waybill_types::conditions::Sealing;
use waybill_types::entry::SendEntry;

fn three() -> [Site; 3] {
    siblings(&quick())
}

fn siblings<const N: usize>(options: &Options) -> [Site; N] {
    let members = network(["acme"; N]);
    members.each_ref().map(|member| {
        let site = Site::serve(member, &["acme"], options.clone());
        site.reports.copy_takers.write().extend(members.iter().map(Member::node).filter(|node| *node != site.node));
        site
    })
}

async fn whole_copies(sites: &[Site], entry: &Arc<BatchEntry>) -> usize {
    let mut count = 0;
    for site in sites {
        count += usize::from(site.connector.holdings(std::slice::from_ref(entry)).await.unwrap()[0].is_whole());
    }
    count
}

#[tokio::test]
async fn an_acknowledged_batch_and_its_key_are_on_as_many_nodes_as_asked_for() {
    let sites = three();
    let cases = [(Acks::One, 1), (Acks::All(1), 2), (Acks::All(3), 3), (Acks::All(4), 2)];
    for (acks, at_least) in cases {
        for sealing in [None, Some(Sealing::KeyOnPull)] {
            let keeping = Keeping { acks, is_sealed: sealing.is_some(), ..PLAIN };
            let stored = sites[0].connector.keep(vec![bytes(1, 100_000).into()], keeping.clone()).await.unwrap();
            let send = SendEntry { attributes: sealing.map_or(0, Sealing::attributes), ..metadata(&stored, 1) };
            let copies = whole_copies(&sites, &Arc::new(entry(&sites[0].org, 0, send))).await;
            assert!(copies >= at_least, "{copies} with {keeping:?}");
        }
    }
}

#[tokio::test]
async fn with_too_few_nodes_up_a_batch_is_refused_before_it_is_stored() {
    let [site, second, third] = three();
    let keep = async |acks| site.connector.keep(vec![bytes(1, 10).into()], Keeping { acks, ..PLAIN }).await.map(drop);
    site.reports.down.write().extend([second.node, third.node]);
    assert_eq!(keep(Acks::All(1)).await, Err(KeepError::TooFewCopies));
    let all = Label { ledger: LEDGER, origin: Origin::Ordered { first: 0, last: 0 } }.start();
    assert_eq!(site.connector.list(all, 10).await.unwrap(), []);
    assert_eq!(keep(Acks::One).await, Ok(()));
    site.reports.down.write().pop();
    assert_eq!((keep(Acks::All(2)).await, keep(Acks::All(3)).await), (Ok(()), Err(KeepError::TooFewCopies)));
}

#[tokio::test]
async fn a_copy_that_comes_after_its_proposal_was_decided_is_not_stored() {
    let [site, others @ ..] = three();
    others.iter().for_each(|other| other.connector.close_proposals(LEDGER, site.node, 1).unwrap());
    assert_eq!(site.connector.keep(vec![bytes(1, 10).into()], PLAIN).await.map(drop), Err(KeepError::TooFewCopies));
    let all = Label { ledger: LEDGER, origin: Origin::Ordered { first: 0, last: 0 } }.start();
    for other in &others {
        assert_eq!(other.connector.list(all, 10).await.unwrap(), []);
    }
}

#[tokio::test]
async fn a_rewrite_needs_a_second_node_even_where_a_database_spares_a_new_batch_its_copies() {
    // Only the choice counts here. The stores are in memory, and nothing connects to this address.
    let store = Choice::parse("postgresql://waybill@127.0.0.1/payloads", &|_| None).unwrap();
    let [site, second, third] = &siblings(&Options { store, ..quick() });
    site.reports.down.write().extend([second.node, third.node]);
    let sent = site.send(0, 10, bytes(1, 1000), &[]).await;
    assert_eq!(site.rewrite(&sent, bytes(2, 500)).await, Err(KeepError::TooFewCopies));
    assert_eq!(site.connector.pending_rewrite(LEDGER), None);

    site.reports.down.write().pop();
    let rewritten = site.rewrite(&sent, bytes(2, 500)).await.unwrap();
    for site in [site, third] {
        assert_eq!(site.connector.has(&site.org, rewritten.commitment).await, Ok(true));
    }
}

#[tokio::test]
async fn a_rewrite_that_too_few_nodes_have_taken_is_not_submitted_and_is_destroyed() {
    let [site, others @ ..] = three();
    let sent = site.send(0, 10, bytes(1, 1000), &[]).await;
    others.iter().for_each(|other| other.connector.close_proposals(LEDGER, site.node, 1).unwrap());
    assert_eq!(site.rewrite(&sent, bytes(2, 500)).await, Err(KeepError::TooFewCopies));
    assert_eq!(site.connector.pending_rewrite(LEDGER).unwrap().batches, []);

    site.connector.end_rewrite(LEDGER, Vec::new()).await.unwrap();
    let all = Label { ledger: LEDGER, origin: Origin::Ordered { first: 0, last: 0 } }.start();
    let left = site.connector.list(all, 10).await.unwrap();
    assert_eq!(Vec::from_iter(left.iter().map(|listed| listed.key)), [sent.send.commitment]);
}

#[tokio::test]
async fn the_other_of_two_nodes_is_waited_for_but_cannot_stop_a_rewrite() {
    let [site, other] = siblings(&quick());
    let sent = site.send(0, 10, bytes(1, 1000), &[]).await;
    let rewritten = site.rewrite(&sent, bytes(2, 500)).await.unwrap();
    assert_eq!(other.connector.has(&site.org, rewritten.commitment).await, Ok(true));
    site.connector.end_rewrite(LEDGER, Vec::new()).await.unwrap();

    other.connector.close_proposals(LEDGER, site.node, 1).unwrap();
    let rewritten = site.rewrite(&sent, bytes(3, 500)).await.unwrap();
    assert_eq!(other.connector.has(&site.org, rewritten.commitment).await, Ok(false));
}

#[tokio::test]
async fn a_batch_is_lost_only_when_every_node_has_said_that_it_lacks_it() {
    let sites @ [first, second, third] = &three();
    first.reports.copy_takers.write().clear();
    let sent = first.send(0, 1, bytes(1, 1000), &[second, third]).await;
    let obtain = async |site: &Site| site.connector.obtain(&[site.permit(0)]).await[0];
    second.reports.down.write().push(first.node);
    assert_eq!(obtain(second).await, Err(Lack::Unavailable));
    assert_eq!(obtain(third).await, Ok(()));
    assert_eq!(obtain(second).await, Ok(()), "from a node that only has a copy");
    for site in sites {
        assert_eq!(site.dispose(Removal::all_of(&sent), Disposal::Destroy).await, 1);
    }
    assert_eq!((obtain(second).await, obtain(third).await), (Err(Lack::Unavailable), Err(Lack::Lost)));
}

#[tokio::test]
async fn a_restored_payload_of_a_batch_that_was_rewritten_since_is_not_called_lost() {
    let [acme, globex] = network(["acme", "globex"]);
    let site = Site::serve(&acme, &["acme"], quick());
    let sent = site.send(0, 10, bytes(1, 1000), &[]).await;
    let commitment = waybill_types::Commitment(waybill_types::Digest([1; 32]));
    let versions = Some([sent.version(), Version { commitment, size_bytes: 500, erased_through: 0 }].into());
    let send = SendEntry { commitment, size_bytes: 500, ..sent.send.clone() };
    site.view.append(Arc::new(BatchEntry { send, versions, ..(*sent).clone() }));
    assert_eq!(site.connector.obtain(&[site.permit(0)]).await, [Err(Lack::Outdated)]);
    let read = async || site.connector.payload(&site.permit(0), soon()).await.map(|payload| payload.to_bytes());
    assert_eq!(read().await.unwrap(), bytes(1, 1000));

    site.reports.received_by("globex");
    site.reports.down.write().push(globex.node());
    assert_eq!(site.connector.obtain(&[site.permit(0)]).await, [Err(Lack::AtPartners)]);
    assert!(read().await.is_err(), "it may have records that the partner's has not");
}
