//! These tests connect two organisations' connectors over real sockets. They check that payloads arrive, that both
//! sides get evidence, and that every failure names the side at fault.

use crate::network::raw::{Scripted, relay};
use crate::network::*;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::time::{Instant, timeout};
use waybill_connector::evidence::receive_digest;
use waybill_connector::pull::PullError;
use waybill_connector::store::Disposal;
use waybill_connector::store::disk::DiskOptions;
use waybill_connector::{DeliverError, Lack, Options, Removal, Stores};
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::RefuseReason;
use waybill_ledger::versions::Version;
use waybill_types::entry::{Receive, Refuse, SendEntry};
use waybill_types::{Digest, LedgerEntry, NodeId};

fn pull_error(outcome: Result<waybill_connector::Verified, DeliverError>) -> PullError {
    match outcome {
        Err(DeliverError::Pull(error)) => error,
        other => panic!("{other:?} is no failed pull"),
    }
}

#[tokio::test]
async fn what_one_organisation_sends_another_receives_and_both_can_prove_it() {
    let [acme, globex] = network(["acme", "globex"]);
    let sender = Site::serve(&acme, &["globex"], quick());
    let receiver = Site::start(&globex, &["globex"], quick());
    let batch = bytes(1, 300_000);
    sender.send(0, 10, batch.clone(), &[&receiver]).await;
    let payload = receiver.connector.payload(&receiver.permit(0), soon()).await.unwrap();
    assert_eq!(payload.to_bytes(), batch);

    let received = receiver.reports.wait(|reports| !reports.is_empty()).await;
    let [LedgerEntry::Receive(Receive { first: 0, last: 9, salts, .. })] = received[..] else { panic!("{received:?}") };
    let ours = [sender.permit(0)];
    let theirs = org("globex");
    assert_eq!(sender.connector.check_receive(&theirs, &ours, &salts, soon()).await, Some(true));
    assert_eq!(sender.connector.check_receive(&org("initech"), &ours, &salts, soon()).await, Some(false));
    assert_eq!(sender.connector.check_receive(&theirs, &ours, &Digest([1; 32]), soon()).await, Some(false));
    assert_ne!(salts, receive_digest(&theirs, []));

    let served = sender.reports.wait(|reports| !reports.is_empty()).await;
    let [LedgerEntry::Retrieve(retrieve)] = &served[..] else { panic!("{served:?}") };
    assert_eq!((&retrieve.receiver, retrieve.first, retrieve.last), (&theirs, 0, 9));
    let signed = retrieve.signed_request(acme.context.network, LEDGER, acme.node()).unwrap();
    let request = sender.connector.pull_request(&signed.digest()).await.unwrap().unwrap();
    assert_eq!((request.request.signer, request.request.connector), (globex.node(), acme.node()));

    let questions = sender.view.questions();
    assert_eq!(receiver.connector.payload(&receiver.permit(0), soon()).await.unwrap().to_bytes(), batch);
    assert_eq!(sender.connector.payload(&sender.permit(0), soon()).await.unwrap().to_bytes(), batch);
    assert_eq!(sender.view.questions(), questions, "nothing was pulled twice, and nobody pulls from himself");
}

#[tokio::test]
async fn a_rewritten_batch_is_served_to_those_who_know_of_it_and_a_copy_counts_until_it_is_removed() {
    let [acme, globex, initech] = network(["acme", "globex", "initech"]);
    let readers = ["globex", "initech"];
    let sender = Site::serve(&acme, &readers, quick());
    let [early, late] = [&globex, &initech].map(|member| Site::start(member, &readers, quick()));
    let read = async |site: &Site| site.connector.payload(&site.permit(0), soon()).await;
    let whole = bytes(1, 3000);
    let thinned = bytes(2, 1000);
    let sent = sender.send(0, 10, whole.clone(), &[&early, &late]).await;
    read(&early).await.unwrap();
    let reports = early.reports.wait(|reports| !reports.is_empty()).await;
    let [LedgerEntry::Receive(Receive { salts, .. })] = &reports[..] else { panic!("{reports:?}") };
    let check = async |name| sender.connector.check_receive(&org(name), &[sender.permit(0)], salts, soon()).await;
    assert_eq!([check("globex").await, check("initech").await], [Some(true), Some(false)]);

    let commitment = sender.rewrite(&sent, thinned.clone()).await.unwrap().commitment;
    let versions = Some([sent.version(), Version { commitment, size_bytes: 1000, erased_through: 0 }].into());
    let send = SendEntry { commitment, size_bytes: 1000, ..sent.send.clone() };
    let rewritten = Arc::new(BatchEntry { send, versions, ..(*sent).clone() });
    sender.view.append(rewritten.clone());
    assert_eq!(check("globex").await, None, "a receipt for the earlier payload is not called false");
    assert_eq!(pull_error(read(&late).await), PullError::Rewritten { node: acme.node() }, "nobody has misbehaved");

    early.view.append(rewritten.clone());
    let pair = early.connector.replacements(&[early.permit(0)], soon()).await.remove(0).unwrap().unwrap();
    assert!(pair.former.to_bytes() == whole && pair.current.to_bytes() == thinned);
    assert_eq!(read(&early).await.unwrap().to_bytes(), whole);
    for (only_at, expected) in [(None, &thinned), (Some(globex.node()), &whole)] {
        let copy = early.connector.own_copies(&[early.permit(0)], only_at, soon()).await.remove(0).unwrap().unwrap();
        assert_eq!(copy.to_bytes(), *expected, "a receipt archive can ask for the earliest form");
    }
    let versions = Some([sent.version(), sent.version()].into());
    let unchanged = Arc::new(BatchEntry { versions, ..(*sent).clone() });
    assert_eq!(early.dispose(Removal::former_of(&unchanged), Disposal::Destroy).await, 0, "it replaces itself");
    early.dispose(Removal::former_of(&rewritten), Disposal::Destroy).await;
    assert_eq!(read(&early).await.unwrap().to_bytes(), thinned);
}

#[tokio::test]
async fn many_small_batches_are_one_request_and_one_line_on_each_ledger() {
    let [acme, globex] = network(["acme", "globex"]);
    let sender = Site::serve(&acme, &["globex"], quick());
    let receiver = Site::start(&globex, &["globex"], quick());
    for number in 0..500 {
        sender.send(2 * number, 2, bytes(number as u64, 100 + number as usize), &[&receiver]).await;
    }
    let permits: Vec<_> = (0..500).map(|number| receiver.permit(2 * number)).collect();
    let payloads = receiver.connector.payloads(&permits, soon()).await;
    for (number, payload) in payloads.into_iter().enumerate() {
        assert_eq!(payload.unwrap().to_bytes(), bytes(number as u64, 100 + number));
    }
    let served = sender.reports.wait(|reports| !reports.is_empty()).await;
    assert!(matches!(&served[..], [LedgerEntry::Retrieve(retrieve)] if (retrieve.first, retrieve.last) == (0, 999)));
    let covers = |reports: &[LedgerEntry]| -> i64 {
        let ranges = reports.iter().map(|report| match report {
            LedgerEntry::Receive(receive) => receive.last - receive.first + 1,
            other => panic!("{other:?}"),
        });
        ranges.sum()
    };
    receiver.reports.wait(|reports| covers(reports) == 1000).await;
}

#[tokio::test]
async fn whoever_may_not_read_gets_nothing_whatever_his_own_node_says() {
    let [acme, initech] = network(["acme", "initech"]);
    let sender = Site::serve(&acme, &["globex"], quick());
    let stranger = Site::start(&initech, &["initech"], quick());
    sender.send(0, 1, bytes(1, 1000), &[&stranger]).await;
    let error = pull_error(stranger.connector.payload(&stranger.permit(0), soon()).await);
    assert_eq!(error, PullError::PeerRefused { node: acme.node(), reason: "denied" });
    let reports = sender.reports.wait(|reports| !reports.is_empty()).await;
    let refuse = Refuse { to: org("initech"), offset: 0, reason: RefuseReason::NotAReader as u16 };
    assert_eq!(reports, vec![LedgerEntry::Refuse(refuse)]);
    assert!(stranger.reports.now().is_empty());
}

#[tokio::test]
async fn a_revocation_stops_a_pull_between_two_chunks() {
    let [acme, globex] = network(["acme", "globex"]);
    let mut options = quick();
    options.serve.chunk_bytes = 64 << 10;
    let sender = Site::serve(&acme, &["globex"], options);
    let receiver = Site::start(&globex, &["globex"], quick());
    sender.send(0, 1, bytes(1, 4 << 20), &[&receiver]).await;
    sender.view.at_question(10, |view| view.revoke("globex"));
    let error = pull_error(receiver.connector.payload(&receiver.permit(0), soon()).await);
    assert_eq!(error, PullError::PeerRefused { node: acme.node(), reason: "denied" });
    assert!(sender.view.questions() < 20, "it ended soon after");
    receiver.connector.shutdown().await;
    sender.connector.shutdown().await;
    assert!(receiver.reports.now().is_empty());
    assert!(sender.reports.now().iter().all(|report| matches!(report, LedgerEntry::Refuse(_))), "nothing was served");
}

#[tokio::test]
async fn a_revocation_at_any_question_but_the_last_keeps_the_salt_back() {
    for question in 1.. {
        let [acme, globex] = network(["acme", "globex"]);
        let mut options = quick();
        options.serve.chunk_bytes = 64 << 10;
        let sender = Site::serve(&acme, &["globex"], options);
        let receiver = Site::start(&globex, &["globex"], quick());
        sender.send(0, 1, bytes(1, 128 << 10), &[&receiver]).await;
        sender.view.at_question(question, |view| view.revoke("globex"));
        let outcome = receiver.connector.payload(&receiver.permit(0), soon()).await;
        if outcome.is_ok() {
            assert!(question > 4, "one question for the batch, and at least one for each chunk and the salt");
            return;
        }
        assert_eq!(pull_error(outcome), PullError::PeerRefused { node: acme.node(), reason: "denied" });
        sender.connector.shutdown().await;
        let served = |report: &LedgerEntry| matches!(report, LedgerEntry::Retrieve(_));
        assert!(!sender.reports.now().iter().any(served), "nothing was served: revoked at question {question}");
    }
}

#[tokio::test]
async fn a_broken_connection_is_taken_up_where_it_broke() {
    let [acme, globex] = network(["acme", "globex"]);
    let hidden = TcpListener::bind("127.0.0.1:0").await.unwrap();
    relay(acme.listener(), hidden.local_addr().unwrap().to_string(), vec![Some(1_000_000), Some(500_000), Some(2_000)]);
    let sender = Site::start(&acme, &["globex"], quick());
    let receiver = Site::start(&globex, &["globex"], quick());
    sender.connector.serve(hidden, sender.view.clone());
    let sizes = [700_000, 900_000, 1_000_000, 10];
    for (number, size) in sizes.into_iter().enumerate() {
        sender.send(number as i64, 1, bytes(number as u64, size), &[&receiver]).await;
    }
    let permits: Vec<_> = (0..sizes.len()).map(|number| receiver.permit(number as i64)).collect();
    let payloads = receiver.connector.payloads(&permits, soon()).await;
    for (number, (payload, size)) in payloads.into_iter().zip(sizes).enumerate() {
        assert_eq!(payload.unwrap().to_bytes(), bytes(number as u64, size));
    }
}

/// Puts a batch of acme, of these bytes, on globex's ledger, without acme's connector knowing.
async fn announced_batch(acme: &Member, receiver: &Site, batch: &[u8]) -> waybill_types::Commitment {
    let sender = Site::start(acme, &["globex"], quick());
    sender.send(0, 1, batch.to_vec(), &[receiver]).await.send.commitment
}

fn answer(status: &str, headers: &str, body: &[u8]) -> Vec<u8> {
    [format!("HTTP/1.1 {status}\r\n{headers}\r\n").as_bytes(), body].concat()
}

#[tokio::test]
async fn wrong_bytes_are_never_delivered_kept_or_acknowledged() {
    let [acme, globex] = network(["acme", "globex"]);
    let receiver = Site::start(&globex, &["globex"], quick());
    announced_batch(&acme, &receiver, &bytes(1, 1000)).await;
    let forged = [bytes(2, 1000), vec![0; 32]].concat();
    Scripted::start(&acme, vec![answer("200 OK", "content-length: 1032\r\n", &forged)]);
    let error = pull_error(receiver.connector.payload(&receiver.permit(0), soon()).await);
    assert!(matches!(error, PullError::PeerMisbehaved { node: NodeId(1), .. }), "{error}");
    assert!(receiver.connector.inbox().read(&receiver.permit(0)).await.unwrap().is_none());
    receiver.connector.shutdown().await;
    assert!(receiver.reports.now().is_empty());
}

#[tokio::test]
async fn more_bytes_than_the_ledger_says_are_not_taken() {
    let [acme, globex] = network(["acme", "globex"]);
    let receiver = Site::start(&globex, &["globex"], quick());
    announced_batch(&acme, &receiver, &bytes(1, 1000)).await;
    Scripted::start(&acme, vec![answer("200 OK", "content-length: 5000\r\n", &[0; 5000])]);
    let error = pull_error(receiver.connector.payload(&receiver.permit(0), soon()).await);
    assert!(matches!(error, PullError::PeerMisbehaved { .. }), "{error}");
}

#[tokio::test]
async fn a_resumed_pull_asks_for_the_missing_range_of_the_same_payload() {
    let [acme, globex] = network(["acme", "globex"]);
    let receiver = Site::start(&globex, &["globex"], quick());
    let commitment = announced_batch(&acme, &receiver, &bytes(1, 1000)).await;
    let half = answer("200 OK", "content-length: 1032\r\n", &bytes(1, 1000)[..400]);
    let misplaced =
        answer("206 Partial Content", "content-range: bytes 7-1031/1032\r\ncontent-length: 1025\r\n", &[0; 1025]);
    let server = Scripted::start(&acme, vec![half, misplaced]);
    let error = pull_error(receiver.connector.payload(&receiver.permit(0), soon()).await);
    assert!(matches!(error, PullError::PeerMisbehaved { .. }), "{error}");
    let requests = server.requests.lock().clone();
    assert!(!requests[0].contains("range: "), "{}", requests[0]);
    assert!(requests[1].contains("range: bytes=400-\r\n"), "{}", requests[1]);
    assert!(requests[1].contains(&format!("if-range: \"{commitment}\"\r\n")), "{}", requests[1]);
}

#[tokio::test]
async fn many_who_ask_at_once_cause_one_pull() {
    let [acme, globex] = network(["acme", "globex"]);
    let sender = Site::serve(&acme, &["globex"], quick());
    let receiver = Site::start(&globex, &["globex"], quick());
    sender.send(0, 1, bytes(1, 5000), &[&receiver]).await;
    let tasks: Vec<_> = (0..50)
        .map(|_| {
            let connector = receiver.connector.clone();
            let permit = receiver.permit(0);
            tokio::spawn(async move { connector.payload(&permit, soon()).await })
        })
        .collect();
    assert_eq!(receiver.connector.obtain(&[receiver.permit(0)]).await, [Ok(())]);
    for task in tasks {
        assert_eq!(task.await.unwrap().unwrap().to_bytes(), bytes(1, 5000));
    }
    receiver.reports.wait(|reports| !reports.is_empty()).await;
    receiver.connector.shutdown().await;
    sender.connector.shutdown().await;
    assert_eq!(receiver.reports.now().len(), 1, "one Receive");
    assert_eq!(sender.reports.now().len(), 1, "one Retrieve");
}

#[tokio::test]
async fn batches_that_are_obtained_ahead_are_kept_and_acknowledged() {
    let [acme, globex] = network(["acme", "globex"]);
    let sender = Site::serve(&acme, &["globex"], quick());
    let receiver = Site::start(&globex, &["globex"], quick());
    for number in 0..100 {
        sender.send(number, 1, bytes(number as u64, 500), &[&receiver]).await;
    }
    let permits: Vec<_> = (0..100).map(|number| receiver.permit(number)).collect();
    assert_eq!(receiver.connector.obtain(&permits).await, [Ok(()); 100]);
    let covers = |reports: &Vec<LedgerEntry>| {
        reports.iter().any(|report| matches!(report, LedgerEntry::Receive(receive) if receive.last == 99))
    };
    receiver.reports.wait(covers).await;
    sender.connector.shutdown().await;
    for number in 0..100 {
        let kept = receiver.connector.inbox().read(&receiver.permit(number)).await.unwrap().unwrap();
        assert_eq!(kept.to_bytes(), bytes(number as u64, 500));
    }
}

#[tokio::test]
async fn a_batch_that_cannot_be_obtained_says_whether_it_is_worth_asking_again() {
    let [acme, globex, initech] = network(["acme", "globex", "initech"]);
    drop(acme.listener());
    let mut options = quick();
    options.pull.deadline = Duration::from_millis(300);
    let receiver = Site::start(&globex, &["globex"], options);
    announced_batch(&acme, &receiver, &bytes(1, 10)).await;
    assert_eq!(receiver.connector.obtain(&[receiver.permit(0)]).await, [Err(Lack::Unavailable)]);
    let sender = Site::serve(&initech, &[], quick());
    sender.send(1, 1, bytes(2, 10), &[&receiver]).await;
    // The short deadline may pass first.
    let deadline = soon();
    while receiver.connector.obtain(&[receiver.permit(1)]).await != [Err(Lack::Refused)] {
        assert!(Instant::now() < deadline);
    }
}

#[tokio::test]
async fn a_batch_in_the_inbox_that_was_never_acknowledged_is_when_it_is_obtained_again() {
    let [acme, globex] = network(["acme", "globex"]);
    let sender = Site::serve(&acme, &["globex"], quick());
    let receiver = Site::start(&globex, &["globex"], quick());
    sender.send(0, 1, bytes(1, 500), &[&receiver]).await;
    let payload = sender.connector.payload(&sender.permit(0), soon()).await.unwrap();
    receiver.connector.inbox().keep(&org("acme"), &payload, None).await.unwrap();
    receiver.connector.payload(&receiver.permit(0), soon()).await.unwrap();
    assert!(receiver.reports.now().is_empty());
    assert_eq!(receiver.connector.obtain(&[receiver.permit(0)]).await, [Ok(())]);
    let reports = receiver.reports.wait(|reports| !reports.is_empty()).await;
    assert!(matches!(reports[..], [LedgerEntry::Receive(Receive { first: 0, last: 0, .. })]));
    assert_eq!(sender.view.questions(), 0, "nothing was pulled");
}

#[tokio::test]
async fn a_node_that_lags_is_asked_again_until_it_has_the_batch() {
    let [acme, globex] = network(["acme", "globex"]);
    let sender = Site::serve(&acme, &["globex"], quick());
    let receiver = Site::start(&globex, &["globex"], quick());
    let entry = sender.send(0, 1, bytes(1, 500), &[&receiver]).await;
    sender.view.forget(0);
    sender.view.at_question(4, move |view| view.append(entry));
    assert!(receiver.connector.payload(&receiver.permit(0), soon()).await.is_ok());
    assert!(sender.view.questions() >= 4);
}

#[tokio::test]
async fn who_is_refused_for_its_certificate_is_told_why() {
    let [acme, mut globex] = network(["acme", "globex"]);
    globex.context.identity = Arc::new(stranger("globex", globex.node()));
    let mut options = quick();
    options.pull.deadline = Duration::from_secs(2);
    let sender = Site::serve(&acme, &["globex"], quick());
    let receiver = Site::start(&globex, &["globex"], options);
    sender.send(0, 1, bytes(1, 500), &[&receiver]).await;
    // The short deadline may pass first.
    let deadline = soon();
    loop {
        let error = pull_error(receiver.connector.payload(&receiver.permit(0), soon()).await).to_string();
        if error.contains("it refuses our certificate: no organisation in its network has issued it") {
            break;
        }
        assert!(Instant::now() < deadline, "{error}");
    }
}

#[tokio::test]
async fn a_connector_that_is_away_is_named_and_delays_nobody_else() {
    let [acme, globex, initech] = network(["acme", "globex", "initech"]);
    drop(acme.listener());
    let mut options = quick();
    options.pull.deadline = Duration::from_millis(300);
    let receiver = Site::start(&globex, &["globex"], options);
    announced_batch(&acme, &receiver, &bytes(1, 10)).await;
    let sender = Site::serve(&initech, &["globex"], quick());
    sender.send(1, 1, bytes(2, 10), &[&receiver]).await;
    let permits = [receiver.permit(0), receiver.permit(1)];
    // The short deadline may pass first.
    let deadline = soon();
    let mut payloads = receiver.connector.payloads(&permits, soon()).await;
    while payloads[1].is_err() && Instant::now() < deadline {
        payloads = receiver.connector.payloads(&permits, soon()).await;
    }
    assert_eq!(payloads.pop().unwrap().unwrap().to_bytes(), bytes(2, 10));
    let error = pull_error(payloads.pop().unwrap());
    assert!(matches!(error, PullError::PeerUnavailable { node: NodeId(1), .. }), "{error}");
}

#[tokio::test]
async fn a_pull_that_comes_late_goes_on_for_the_next_who_asks() {
    let [acme, globex] = network(["acme", "globex"]);
    let sender = Site::start(&acme, &["globex"], quick());
    let receiver = Site::start(&globex, &["globex"], quick());
    sender.send(0, 1, bytes(1, 10), &[&receiver]).await;
    let outcome = receiver.connector.payload(&receiver.permit(0), Instant::now() + Duration::from_millis(20)).await;
    assert_eq!(outcome.unwrap_err(), DeliverError::Late { node: acme.node() });
    sender.connector.serve(acme.listener(), sender.view.clone());
    receiver.reports.wait(|reports| !reports.is_empty()).await;
    sender.connector.shutdown().await;
    assert!(receiver.connector.payload(&receiver.permit(0), soon()).await.is_ok());
}

#[tokio::test]
async fn a_payload_damaged_at_the_sender_is_never_served_and_its_neighbours_are() {
    let [acme, globex] = network(["acme", "globex"]);
    let dir = tempfile::tempdir().unwrap();
    let mut options = quick();
    options.disk = DiskOptions { segment_bytes: 1 << 20, ..DiskOptions::default() };
    options.cache_bytes_limit = 0;
    let stores = Stores::open(dir.path(), acme.node(), &options, &acme.context.tasks).await.unwrap();
    let sender = Site::on(stores, &acme, &["globex"], options);
    sender.connector.serve(acme.listener(), sender.view.clone());
    let receiver = Site::start(&globex, &["globex"], quick());
    for number in 0..5 {
        sender.send(number, 1, bytes(number as u64, 2000), &[&receiver]).await;
    }
    flip_a_byte(&dir.path().join("outbox"), &bytes(2, 2000));
    let permits: Vec<_> = (0..5).map(|number| receiver.permit(number)).collect();
    for (number, payload) in receiver.connector.payloads(&permits, soon()).await.into_iter().enumerate() {
        match number {
            2 => assert_eq!(pull_error(payload), PullError::PeerLost { node: acme.node(), reason: "corrupt" }),
            _ => assert_eq!(payload.unwrap().to_bytes(), bytes(number as u64, 2000)),
        }
    }
    let own = sender.connector.payload(&sender.permit(2), soon()).await.unwrap_err();
    assert!(matches!(own, DeliverError::Outbox(waybill_connector::outbox::OutboxError::Corrupt { .. })), "{own}");
    let refused = |reports: &Vec<LedgerEntry>| {
        let refuse = Refuse { to: org("globex"), offset: 2, reason: RefuseReason::PayloadCorrupt as u16 };
        reports.contains(&LedgerEntry::Refuse(refuse))
    };
    sender.reports.wait(refused).await;
}

#[tokio::test]
async fn a_payload_lost_at_the_sender_comes_back_from_who_received_it() {
    let [acme, globex, initech] = network(["acme", "globex", "initech"]);
    let dir = tempfile::tempdir().unwrap();
    let mut options = quick();
    options.disk = DiskOptions { segment_bytes: 1 << 20, ..DiskOptions::default() };
    options.cache_bytes_limit = 0;
    let readers = ["acme", "globex", "initech"];
    let sender = Site::on(
        Stores::open(dir.path(), acme.node(), &options, &acme.context.tasks).await.unwrap(),
        &acme,
        &readers,
        options,
    );
    sender.connector.serve(acme.listener(), sender.view.clone());
    let receiver = Site::serve(&globex, &readers, quick());
    let late = Site::start(&initech, &readers, quick());
    for number in 0..4 {
        sender.send(number, 1, bytes(number as u64, 2000), &[&receiver, &late]).await;
    }
    let permits: Vec<_> = (0..4).map(|number| receiver.permit(number)).collect();
    assert!(receiver.connector.payloads(&permits, soon()).await.iter().all(Result::is_ok));
    receiver.reports.wait(|reports| !reports.is_empty()).await;
    sender.reports.received_by("globex");
    let evidence = receiver.reports.now();

    for damaged in [1, 3] {
        flip_a_byte(&dir.path().join("outbox"), &bytes(damaged, 2000));
    }
    let ours: Vec<_> = (0..4).map(|number| sender.permit(number)).collect();
    for (number, payload) in sender.connector.payloads(&ours, soon()).await.into_iter().enumerate() {
        assert_eq!(payload.unwrap().to_bytes(), bytes(number as u64, 2000));
    }
    assert_eq!(receiver.reports.now(), evidence, "nobody has to prove that the sender got its own batch");

    // It is in the outbox again, whoever has it besides.
    receiver.connector.shutdown().await;
    assert_eq!(late.connector.payload(&late.permit(3), soon()).await.unwrap().to_bytes(), bytes(3, 2000));
}

#[tokio::test]
async fn what_the_ledger_has_deleted_is_neither_served_nor_kept_nor_signed_for_when_it_comes_late() {
    let [acme, globex] = network(["acme", "globex"]);
    let sender = Site::serve(&acme, &["globex"], quick());
    let receiver = Site::start(&globex, &["globex"], Options { cache_bytes_limit: 0, ..quick() });
    for number in 0..2 {
        sender.send(number, 1, bytes(number as u64, 2000), &[&receiver]).await;
    }
    let permits = [receiver.permit(0), receiver.permit(1)];
    receiver.reports.delete_before(1);
    let served = receiver.connector.payloads(&permits, soon()).await;
    assert!(matches!(served[..], [Err(DeliverError::Overtaken), Ok(_)]), "{served:?}");
    let received = receiver.reports.wait(|reports| !reports.is_empty()).await;
    assert!(matches!(received[..], [LedgerEntry::Receive(Receive { first: 1, last: 1, .. })]), "{received:?}");
    let [deleted, kept] = permits.each_ref().map(|permit| receiver.connector.inbox().read(permit));
    assert!(deleted.await.unwrap().is_none());
    assert!(kept.await.unwrap().is_some());
}

#[tokio::test]
async fn reading_ahead_pulls_nothing() {
    let [acme, globex] = network(["acme", "globex"]);
    let sender = Site::serve(&acme, &["globex"], quick());
    let receiver = Site::start(&globex, &["globex"], quick());
    for number in 0..2 {
        sender.send(number, 1, bytes(number as u64, 2000), &[&receiver]).await;
    }
    receiver.connector.read_ahead(&[receiver.permit(0), receiver.permit(1)]);
    assert_eq!(receiver.connector.payload(&receiver.permit(1), soon()).await.unwrap().to_bytes(), bytes(1, 2000));
    let received = receiver.reports.wait(|reports| !reports.is_empty()).await;
    assert!(matches!(received[..], [LedgerEntry::Receive(Receive { first: 1, last: 1, .. })]), "{received:?}");
    assert!(receiver.connector.inbox().read(&receiver.permit(0)).await.unwrap().is_none());
}

#[tokio::test]
async fn a_payload_damaged_at_the_receiver_is_pulled_again() {
    let [acme, globex] = network(["acme", "globex"]);
    let dir = tempfile::tempdir().unwrap();
    let mut options = quick();
    options.cache_bytes_limit = 0;
    let stores = Stores::open(dir.path(), globex.node(), &options, &globex.context.tasks).await.unwrap();
    let receiver = Site::on(stores, &globex, &["globex"], options);
    let sender = Site::serve(&acme, &["globex"], quick());
    sender.send(0, 1, bytes(1, 2000), &[&receiver]).await;
    receiver.connector.payload(&receiver.permit(0), soon()).await.unwrap();
    receiver.reports.wait(|reports| !reports.is_empty()).await;
    flip_a_byte(&dir.path().join("inbox"), &bytes(1, 2000));
    let questions = sender.view.questions();
    assert_eq!(receiver.connector.payload(&receiver.permit(0), soon()).await.unwrap().to_bytes(), bytes(1, 2000));
    assert!(sender.view.questions() > questions);
}

/// Flips a bit of a payload wherever it is on the disk.
fn flip_a_byte(dir: &std::path::Path, batch: &[u8]) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let mut bytes = std::fs::read(&path).unwrap();
        if let Some(at) = bytes.windows(batch.len()).position(|window| window == batch) {
            bytes[at + batch.len() / 2] ^= 1;
            std::fs::write(&path, bytes).unwrap();
            return;
        }
    }
    panic!("the payload is in no file of {}", dir.display());
}

#[tokio::test]
async fn shutdown_ends_idle_connections_and_reports_what_happened() {
    let [acme, globex] = network(["acme", "globex"]);
    let mut options = quick();
    options.evidence.linger = Duration::from_secs(3600);
    let sender = Site::serve(&acme, &["globex"], options.clone());
    let receiver = Site::start(&globex, &["globex"], options);
    sender.send(0, 1, bytes(1, 10), &[&receiver]).await;
    receiver.connector.payload(&receiver.permit(0), soon()).await.unwrap();
    timeout(Duration::from_secs(4), sender.connector.shutdown()).await.expect("no connection holds it up");
    assert_eq!(sender.reports.now().len(), 1, "the Retrieve");
    timeout(PATIENCE, receiver.connector.shutdown()).await.unwrap();
    let late = receiver.connector.payload(&receiver.permit(0), soon()).await;
    assert!(late.is_ok(), "from memory, even now");
    assert!(Arc::strong_count(&sender.connector) == 1);
}

fn copy_tree(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        let target = to.join(path.file_name().unwrap());
        if path.is_dir() { copy_tree(&path, &target) } else { std::fs::copy(&path, &target).map(|_| ()).unwrap() }
    }
}

#[tokio::test]
async fn a_connector_that_was_killed_has_what_it_kept_whatever_became_of_its_index() {
    let [acme] = network(["acme"]);
    let dir = tempfile::tempdir().unwrap();
    let killed = tempfile::tempdir().unwrap();
    let open = |dir: &std::path::Path| {
        let dir = dir.to_owned();
        let context = acme.context.clone();
        async move { waybill_connector::Connector::open(&dir, context, Reports::new(), quick()).await }
    };
    let connector = open(dir.path()).await.unwrap();
    let mut stored = Vec::new();
    for number in 0..50 {
        stored.push(connector.keep(vec![bytes(number, 1000).into()], PLAIN).await.unwrap());
    }
    assert!(open(dir.path()).await.is_err(), "the directory is in use");
    // A copy of a running connector's files is what a kill would leave.
    copy_tree(dir.path(), killed.path());
    for spoil in [None, Some("outbox/index/current"), Some("removed/db")] {
        if let Some(file) = spoil {
            assert!(killed.path().join(file).exists(), "{file}");
            std::fs::write(killed.path().join(file), bytes(9, 5000)).unwrap();
        }
        let again = open(killed.path()).await.unwrap();
        for (number, stored) in stored.iter().enumerate() {
            let view = View::new(&[]);
            let send = waybill_types::entry::SendEntry {
                connector: stored.connector(),
                commitment: stored.commitment(),
                size_bytes: stored.size_bytes(),
                record_count: 1,
                attributes: 0,
                base_timestamp_ms: 0,
                max_timestamp_ms: 0,
                producer: None,
                declaration: None,
                piece: None,
            };
            view.append(Arc::new(entry(&org("acme"), 0, send)));
            let read = again.outbox().read(&view.permit("acme", 0)).await.unwrap();
            assert_eq!(read.to_bytes(), bytes(number as u64, 1000), "index file spoilt: {spoil:?}");
        }
        again.shutdown().await;
    }
}
