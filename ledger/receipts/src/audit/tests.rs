//! These tests audit the fixture's standard story on a global ledger that holds only blocks.

use super::*;
use waybill_ledger::fixture;
use waybill_ledger::fixture::{Chain, ORDERS_0, START_MS, equivocation, four, member, receive, retrieve, send, story};
use waybill_ledger::genesis::Genesis;
use waybill_ledger::global::{Anchor, Answer, Command};
use waybill_storage::archive::Archive;
use waybill_types::{Codec, LedgerEntry, Membership, OrgId, Outcome, Rejection, Rules};

fn global_of(genesis: &Genesis) -> GlobalLedger {
    GlobalLedger::open(Archive::temporary(), Arc::new(genesis.clone())).unwrap()
}

fn global(chains: &[&Chain]) -> GlobalLedger {
    let global = global_of(&chains[0].genesis);
    for chain in chains {
        let certificate = chain.certificates.last().unwrap().clone();
        let anchor = Anchor { ledger: chain.ledger, blocks: chain.blocks.clone(), certificate };
        let answer = global.apply(b"", &Command::Anchor(anchor).to_bytes()).unwrap();
        assert!(matches!(Answer::from_bytes(&answer), Ok(Answer::Anchored(_))));
    }
    global
}

fn told(global: &GlobalLedger, asked: &Query) -> Vec<Row> {
    query(global, asked).unwrap().collect::<Result<_, _>>().unwrap()
}

#[test]
fn golden_table() {
    let (system, orders) = story(&four());
    let global = global(&[&system, &orders]);
    let mut table = Vec::new();
    let count = write_table(query(&global, &Query::topic("orders")).unwrap(), &mut table).unwrap();
    let table = String::from_utf8(table).unwrap();
    assert_eq!((count, table.as_str()), (3, include_str!("golden_table.txt")), "\n{table}");
}

#[test]
fn golden_json() {
    let (system, orders) = story(&four());
    let global = global(&[&system, &orders]);
    let mut json = Vec::new();
    let asked = Query { offsets: 5..=5, ..Query::topic("orders") };
    assert_eq!(write_json(query(&global, &asked).unwrap(), &mut json).unwrap(), 1);
    let row: serde_json::Value = serde_json::from_slice(&json).unwrap();
    let event = |time_ms: u64, time: &str| serde_json::json!({"time_ms": time_ms, "time": time, "records": 1, "complete": true});
    let mut refused = event(START_MS + 4_000, "2023-11-14T22:13:24.000Z");
    refused["reason"] = "the organisation may not read this topic".into();
    let expected = serde_json::json!({
        "topic": "orders",
        "owner": "acme",
        "full_name": "acme.orders",
        "partition": 0,
        "first_offset": 5,
        "last_offset": 5,
        "sender": "acme",
        "sent_ms": START_MS + 2_000,
        "sent": "2023-11-14T22:13:22.000Z",
        "size_bytes": 100,
        "record_count": 1,
        "commitment": "8c6768ec164ae7f8bac3fef6d14a0885873d168a5ce59b5525860552dad568b4",
        "organisations": {
            "globex": {
                "retrieved": event(START_MS + 3_000, "2023-11-14T22:13:23.000Z"),
                "received": event(START_MS + 3_000, "2023-11-14T22:13:23.000Z"),
                "committed": event(START_MS + 4_000, "2023-11-14T22:13:24.000Z"),
            },
            "initech": { "refused": refused },
        },
    });
    assert_eq!(row, expected);
    assert!(json.ends_with(b"}\n"));
}

#[test]
fn who_had_copies_of_what_was_erased_has_answered_or_is_silent() {
    let (system, orders) = fixture::erased(&Genesis { rules: Rules::NEWEST, ..four() });
    let global = global(&[&system, &orders]);
    let told = answers(&global, ORDERS_0, 0..=5, START_MS + 5_000).unwrap();
    let told: Vec<_> = told.iter().map(|it| (it.organisation.as_str(), it.copies, it.reason.as_deref())).collect();
    assert_eq!(told, [("acme", Copies::Destroyed, None), ("globex", Copies::Kept, Some("a court wants them"))]);
    let silent = answers(&global, ORDERS_0, 5..=6, START_MS).unwrap();
    let silent: Vec<_> = silent.iter().map(|it| (it.organisation.as_str(), it.copies, it.since.as_str())).collect();
    let since = "2023-11-14T22:13:20.000Z";
    assert_eq!(silent, [("acme", Copies::Silent, since), ("globex", Copies::Silent, since)]);
    let rows: Vec<Row> = query(&global, &Query::topic("orders")).unwrap().collect::<Result<_, _>>().unwrap();
    let row = &rows[0];
    assert!(row.organisations["acme"].erased.is_some() && row.organisations["globex"].kept.is_some());
}

#[test]
fn partitions_and_offsets_narrow_an_audit() {
    let (system, orders) = story(&four());
    let mut second = Chain::partition(&four(), &system, LedgerId { partition: 1, ..ORDERS_0 });
    second.execute(START_MS + 2_000, vec![(1, vec![send(1, 2), send(1, 2)])]);
    second.certify(&[0, 1, 2]);
    let global = global(&[&system, &orders, &second]);
    let offsets = |asked: &Query| -> Vec<(u32, Offset)> {
        told(&global, asked).iter().map(|row| (row.partition, row.first_offset)).collect()
    };
    let all = Query::topic("orders");
    assert_eq!(offsets(&all), [(0, 0), (0, 5), (0, 6), (1, 0), (1, 2)]);
    assert_eq!(offsets(&Query { partition: Some(1), ..all.clone() }), [(1, 0), (1, 2)]);
    assert_eq!(offsets(&Query { offsets: 3..=5, ..all.clone() }), [(0, 0), (0, 5), (1, 2)]);
    assert_eq!(offsets(&Query { offsets: 10..=10, ..all.clone() }), [(0, 6)], "a batch is told whole");
    assert_eq!(offsets(&Query { offsets: 16..=Offset::MAX, ..all.clone() }), []);
    let passed = Some(BTreeMap::from([(ORDERS_0, 6)]));
    assert_eq!(
        offsets(&Query { passed, ..all.clone() }),
        [(0, 0), (0, 5)],
        "a group that has read nothing of partition 1"
    );
    let organisation = Some("initech".into());
    let initechs = Query { organisation, ..Query::everything() };
    assert_eq!((offsets(&Query::everything()), offsets(&initechs)), (offsets(&all), vec![(0, 5)]));
    let error = query(&global, &Query { partition: Some(2), ..all }).unwrap_err();
    assert!(matches!(error, AuditError::UnknownPartition { partitions: 2, asked: 2, .. }));
    assert!(matches!(query(&global, &Query::topic("x")), Err(AuditError::UnknownTopic(_))));
}

#[test]
fn times_and_organisations_narrow_an_audit() {
    let (system, mut orders) = story(&four());
    orders.execute(START_MS + 5_000, vec![(1, vec![send(1, 2)])]);
    orders.certify(&[0, 1, 2]);
    let global = global(&[&system, &orders]);
    let all = Query::topic("orders");
    let rows = told(&global, &all);
    let offsets = |asked: Query| told(&global, &asked).iter().map(|row| row.first_offset).collect::<Vec<_>>();
    let expected = |wanted: &dyn Fn(&Row) -> bool| {
        rows.iter().filter(|row| wanted(row)).map(|row| row.first_offset).collect::<Vec<_>>()
    };
    let first = rows[0].sent_ms;
    let last = rows[rows.len() - 1].sent_ms;
    assert!(first < last, "the story takes a while");
    assert_eq!(offsets(Query { sent_ms: first..=last - 1, ..all.clone() }), expected(&|row| row.sent_ms < last));
    assert_eq!(offsets(Query { sent_ms: first + 1..=last, ..all.clone() }), expected(&|row| row.sent_ms > first));
    for org in ["acme", "globex", "initech", "nobody"] {
        let asked = Query { organisation: Some(org.into()), ..all.clone() };
        assert_eq!(offsets(asked), expected(&|row| row.sender == org || row.organisations.contains_key(org)), "{org}");
    }
}

#[test]
fn a_batch_that_came_in_pieces_is_told_as_partly_delivered() {
    let (system, mut orders) = story(&four());
    orders.execute(START_MS + 5_000, vec![(2, vec![receive(8, 9)]), (1, vec![retrieve("globex", 6, 15)])]);
    orders.execute(START_MS + 6_000, vec![(2, vec![receive(12, 12)])]);
    orders.certify(&[0, 1, 2]);
    let global = global(&[&system, &orders]);
    let asked = Query { offsets: 6..=6, ..Query::topic("orders") };
    let row = told(&global, &asked).remove(0);
    let delivery = &row.organisations["globex"];
    let received = delivery.received.as_ref().unwrap();
    assert_eq!((received.records, received.complete, received.time_ms), (3, false, START_MS + 6_000));
    assert!(delivery.retrieved.as_ref().unwrap().complete);
    assert_eq!(delivery.committed, None);
    let mut table = Vec::new();
    write_table(query(&global, &asked).unwrap(), &mut table).unwrap();
    assert!(String::from_utf8(table).unwrap().contains("received by globex, partly: 3 of 10 records"));
}

#[test]
fn a_walk_finds_what_single_lookups_find() {
    let (system, mut orders) = story(&four());
    // The offsets 16 to 75, with confirmations that split batches, span them and leave some out.
    orders.execute(START_MS + 5_000, vec![(1, (0..12).map(|_| send(1, 5)).collect())]);
    let confirmed = [(16, 16), (18, 18), (20, 33), (34, 34), (35, 35), (36, 36), (37, 37), (40, 41), (60, 70)];
    orders.execute(START_MS + 6_000, vec![(2, confirmed.map(|(first, last)| receive(first, last)).into())]);
    orders.certify(&[0, 1, 2]);
    let global = global(&[&system, &orders]);
    let globex = OrgId::new("globex").unwrap();
    for (from, ranges_max) in (0..78).flat_map(|from| [1, 2, 3, 64].map(|ranges_max| (from, ranges_max))) {
        let mut walk = global.walk(ORDERS_0, from);
        let mut next = from;
        while let Some(batch) = global.sent_from(ORDERS_0, next).unwrap() {
            assert_eq!(walk.next_batch().unwrap().as_ref(), Some(&batch));
            let expected = global.covered(ORDERS_0, &batch, Level::Received, &globex, ranges_max).unwrap();
            assert_eq!(walk.covered(&batch, Level::Received, &globex, ranges_max).unwrap(), expected, "from {from}");
            next = batch.offsets().end() + 1;
        }
        assert_eq!(walk.next_batch().unwrap(), None);
    }
    assert_eq!(global.received(ORDERS_0, &globex, 16..=75).unwrap().len(), confirmed.len());
}

#[test]
fn a_topic_without_batches_says_so() {
    let (system, _) = story(&four());
    let global = global(&[&system]);
    let mut table = Vec::new();
    assert_eq!(write_table(query(&global, &Query::topic("orders")).unwrap(), &mut table).unwrap(), 0);
    assert_eq!(table, b"nothing was sent\n");
}

/// The standard story, and two replicas that signed twice: one on `orders-0`, one on the system ledger.
fn with_evidence() -> GlobalLedger {
    let (mut system, mut orders) = story(&four());
    let on_orders = equivocation(&orders, 2);
    let on_system = equivocation(&system, 3);
    let twice = vec![(4, vec![on_orders.clone()]), (1, vec![on_orders])];
    let recorded_before = Outcome::Rejected(Rejection::AlreadyRecorded);
    assert_eq!(orders.execute(START_MS + 5_000, twice), [Outcome::Recorded, recorded_before]);
    orders.certify(&[0, 1, 3]);
    assert_eq!(system.execute(START_MS + 6_000, vec![(2, vec![on_system])]), [Outcome::Recorded]);
    system.certify(&[0, 1, 2]);
    global(&[&system, &orders])
}

fn evidence_table(global: &GlobalLedger, asked: &EvidenceQuery) -> (u64, String) {
    let mut table = Vec::new();
    let count = write_evidence_table(evidence(global, asked).unwrap(), &mut table).unwrap();
    (count, String::from_utf8(table).unwrap())
}

#[test]
fn golden_evidence_table() {
    let (count, table) = evidence_table(&with_evidence(), &EvidenceQuery::default());
    assert_eq!((count, table.as_str()), (2, include_str!("golden_evidence.txt")), "\n{table}");
}

#[test]
fn evidence_as_json_verifies_with_nothing_but_what_it_says_and_the_network() {
    use waybill_types::vote::{Equivocation, Kind};
    use waybill_types::{ClusterId, Digest, PublicKey, Signature};
    fn bytes<const N: usize>(value: &serde_json::Value) -> [u8; N] {
        waybill_types::hex::decode_array(value.as_str().unwrap()).unwrap()
    }
    let global = with_evidence();
    let asked = EvidenceQuery { topic: Some("orders".into()), partition: Some(0) };
    let mut json = Vec::new();
    assert_eq!(write_json(evidence(&global, &asked).unwrap(), &mut json).unwrap(), 1);
    let row: serde_json::Value = serde_json::from_slice(&json).unwrap();
    assert_eq!((&row["accused"]["org"], &row["accused"]["node"]), (&"initech".into(), &3.into()));
    assert_eq!(row["reporter"], serde_json::json!({"org": "umbrella", "node": 4}));
    assert_eq!((&row["kind"], &row["replica"]), (&"prepare".into(), &2.into()));
    let vote = |at: usize| {
        let vote = &row["votes"][at];
        (Digest(bytes(&vote["digest"])), Signature(bytes(&vote["signature"])))
    };
    let proof = Equivocation {
        epoch: row["epoch"].as_u64().unwrap() as u32,
        replica: 2,
        kind: Kind::Prepare,
        view: row["view"].as_u64().unwrap(),
        sequence: row["sequence"].as_u64().unwrap(),
        first: vote(0),
        second: vote(1),
    };
    let cluster = ClusterId(Digest(bytes(&row["cluster"])));
    let key = PublicKey(bytes(&row["accused"]["key"]));
    assert!(proof.verifies(four().network_id(), cluster, &key));
}

#[test]
fn evidence_is_told_by_topic_and_partition_and_there_may_be_none() {
    let global = with_evidence();
    let count = |topic: Option<&str>, partition| {
        let asked = EvidenceQuery { topic: topic.map(Into::into), partition };
        evidence_table(&global, &asked).0
    };
    assert_eq!([count(None, None), count(Some("orders"), None), count(Some("__system"), None)], [2, 1, 1]);
    assert_eq!([count(Some("orders"), Some(0)), count(Some("orders"), Some(1))], [1, 0]);
    let unknown = EvidenceQuery { topic: Some("x".into()), partition: None };
    assert!(matches!(evidence(&global, &unknown).err(), Some(AuditError::UnknownTopic(_))));
    let beyond = EvidenceQuery { topic: Some("orders".into()), partition: Some(2) };
    assert!(matches!(evidence(&global, &beyond).err(), Some(AuditError::UnknownPartition { .. })));
    let (system, orders) = story(&four());
    let (count, table) = evidence_table(&self::global(&[&system, &orders]), &EvidenceQuery::default());
    assert_eq!((count, table.as_str()), (0, "no replica is proved to have signed two contents for one place\n"));
}

#[test]
fn evidence_names_who_it_was_in_the_epoch_of_the_votes() {
    let (system, mut orders) = story(&four());
    // Umbrella's replica makes room for a newcomer's, who then brings the proof against the one that has left.
    let left = equivocation(&orders, 3);
    let mut next = Membership { epoch: 2, ..orders.membership.clone() };
    next.members[3] = member(9, "newcomer");
    let vote = |node| (node, vec![LedgerEntry::Reconfigure(next.clone().into())]);
    let votes = orders.execute(START_MS + 5_000, vec![vote(1), vote(2), vote(3)]);
    assert_eq!(votes, [Outcome::Recorded, Outcome::Recorded, Outcome::Reconfigured]);
    let ended = (orders.blocks.len(), orders.certify(&[0, 1, 2]));
    assert_eq!(orders.execute(START_MS + 6_000, vec![(9, vec![left])]), [Outcome::Recorded]);
    let certificate = orders.certify(&[0, 1, 3]);
    let global = global(&[&system]);
    // A range does not cross the end of an epoch.
    for (blocks, certificate) in [(&orders.blocks[..ended.0], ended.1), (&orders.blocks[ended.0..], certificate)] {
        let anchor = Anchor { ledger: orders.ledger, blocks: blocks.to_vec(), certificate };
        let answer = global.apply(b"", &Command::Anchor(anchor).to_bytes()).unwrap();
        assert!(matches!(Answer::from_bytes(&answer), Ok(Answer::Anchored(_))), "{answer:?}");
    }
    let rows: Vec<_> = evidence(&global, &EvidenceQuery::default()).unwrap().map(Result::unwrap).collect();
    assert_eq!(rows.len(), 1);
    assert_eq!((rows[0].accused.to_string(), rows[0].epoch), ("umbrella (node 4)".into(), 1));
    assert_eq!(rows[0].reporter.to_string(), "newcomer (node 9)");
}

#[test]
fn a_node_that_took_over_a_snapshot_tells_the_same_evidence() {
    let first = with_evidence();
    let mut snapshot = Vec::new();
    first.write_snapshot(&mut snapshot).unwrap();
    let second = global_of(&four());
    second.install_snapshot(&mut snapshot.as_slice()).unwrap();
    let asked = EvidenceQuery::default();
    assert_eq!(evidence_table(&second, &asked), evidence_table(&first, &asked));
}
