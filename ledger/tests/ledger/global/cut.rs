//! These tests check what a cut removes, what can still be proved, and how other nodes continue from a cut.

use super::feed::feed;
use super::parties::{headers, tell, tells_of_batches, told};
use super::*;
use waybill_ledger::fixture::{advance, four_upgraded, handed_over};
use waybill_ledger::partition::{Cut, SnapshotError as Refused};
use waybill_receipts::receipt::{ExportError, stories, verify};
use waybill_types::Offset;

pub(super) const ALL: CutLimits = CutLimits { time_ms: u64::MAX, offset: Offset::MAX };

/// A ledger in its second epoch that goes on for as long as a test likes.
struct Story {
    system: Chain,
    orders: Chain,
}

impl Story {
    /// Offsets 0 to 1019, of which globex takes all but 220 to 819; the log starts at 930.
    fn new() -> Self {
        let (system, orders) = handed_over(&four_upgraded());
        let mut story = Story { system, orders };
        story.trade(4, true);
        story.trade(12, false);
        story.trade(4, true);
        story.block(vec![(1, vec![advance(930)])]);
        story
    }

    fn block(&mut self, envelopes: Vec<(u32, Vec<LedgerEntry>)>) {
        let outcomes = self.orders.execute(START_MS + 1000 * (self.orders.blocks.len() as u64 + 1), envelopes);
        assert!(!outcomes.iter().any(|outcome| matches!(outcome, Outcome::Rejected(_))), "{outcomes:?}");
        self.orders.certify(&[0, 1, 2]);
    }

    /// Each round is a block of fifty batches, and one of evidence if globex takes them.
    fn trade(&mut self, rounds: usize, is_taken: bool) {
        for _ in 0..rounds {
            let first = self.orders.blocks.last().unwrap().header.next_offset;
            self.block(vec![(1, vec![send(1, 1); 50])]);
            if is_taken {
                self.block(vec![
                    (1, vec![retrieve("globex", first, first + 49)]),
                    (2, vec![receive(first, first + 49)]),
                ]);
            }
        }
    }

    fn empty_node(&self) -> GlobalLedger {
        open(&Archive::temporary(), &self.orders.genesis)
    }

    fn node(&self) -> GlobalLedger {
        let global = self.empty_node();
        self.bring(&global, Height::MAX);
        global
    }

    /// Anchors what a node lacks, up to a height.
    fn bring(&self, global: &GlobalLedger, last: Height) {
        apply(global, 1, &whole(&self.system));
        for certificate in &self.orders.certificates {
            let from = global.height(ORDERS_0);
            let to = certificate.checkpoint.height;
            if from < to && to <= last {
                assert_eq!(
                    apply(global, to, &anchor(&self.orders, from as usize, to as usize, certificate)),
                    Answer::Anchored(to)
                );
            }
        }
    }

    fn partition(&self, archive: &Archive) -> (Partition, Reader) {
        let Chain { genesis, cluster, membership, .. } = &self.orders;
        Partition::open(archive.clone(), genesis.network_id(), ORDERS_0, *cluster, membership.clone(), 8).unwrap()
    }

    /// Executes what a partition lacks, up to a height. Each certificate has to be about the state that it has.
    fn execute(&self, partition: &mut Partition, last: usize) {
        for block in self.orders.blocks.iter().take(last).skip(partition.executed_height() as usize) {
            let height = block.header.height;
            assert_eq!(partition.apply(height, block.body.clone()).unwrap().header, block.header);
            let certificate =
                self.orders.certificates.iter().find(|certificate| certificate.checkpoint.height == height);
            certificate.into_iter().for_each(|certificate| partition.certified(certificate).unwrap());
        }
    }
}

pub(super) fn cut(global: &GlobalLedger, name: &str, limits: CutLimits) -> Offset {
    while global.cut(ORDERS_0, &org(name), limits).unwrap() {}
    global.cut_at(ORDERS_0).next_offset
}

fn flush(partition: &mut Partition) {
    let flushed = partition.take_flush().unwrap().write().unwrap();
    partition.flushed(flushed);
}

pub(super) fn install(from: &GlobalLedger, into: &GlobalLedger) {
    let mut snapshot = Vec::new();
    from.write_snapshot(&mut snapshot).unwrap();
    into.install_snapshot(&mut &snapshot[..]).unwrap();
}

/// The leaves that an offset's receipt proves; none if it was cut off.
pub(super) fn proved(global: &GlobalLedger, offset: Offset) -> Option<Vec<Leaf>> {
    match export(global.genesis(), &global.view(LedgerId::SYSTEM), &global.view(ORDERS_0), "orders", offset) {
        Err(ExportError::CutOff(_)) => None,
        receipt => {
            let story = verify(&receipt.unwrap().to_text(), global.genesis()).unwrap();
            // With its neighbours, which may lie beyond a cut or a gap.
            let bundle = waybill_receipts::receipt::content_fixture::bundle(global, offset - 1..=offset + 1);
            let bundled: Vec<_> = stories(&bundle[..], global.genesis()).unwrap().map(Result::unwrap).collect();
            assert_eq!(bundled.iter().find(|bundled| bundled.last_offset >= offset).unwrap().events, story.events);
            Some(story.events.into_iter().map(|event| event.leaf).collect())
        }
    }
}

fn bytes(archive: &Archive) -> usize {
    archive.scan(&[]).map(Result::unwrap).map(|(key, row)| key.len() + row.len()).sum()
}

#[test]
fn only_old_blocks_of_deleted_batches_go() {
    let story = Story::new();
    let global = story.node();
    assert_eq!(cut(&global, "acme", CutLimits { time_ms: START_MS + 7_500, ..ALL }), 70);
    assert_eq!(cut(&global, "acme", CutLimits { offset: 300, ..ALL }), 270, "later payloads are not removed yet");
    assert_eq!(cut(&global, "acme", ALL), 920, "the next block has live batches");
    let height = global.cut_at(ORDERS_0).height;
    assert_eq!(
        [1, height, height + 1].map(|height| global.block(ORDERS_0, height).unwrap().is_some()),
        [false, false, true]
    );
    assert!(!global.cut(LedgerId::SYSTEM, &org("acme"), ALL).unwrap());
    let late = anchor(&story.orders, 0, 2, &story.orders.certificates[1]);
    assert_eq!(apply(&global, 99, &late), apply(&story.node(), 99, &late), "commands are answered as everywhere");
}

#[test]
fn each_organisation_keeps_the_receipts_that_are_about_it_wherever_a_cut_is_interrupted() {
    let story = Story::new();
    let uncut = story.node();
    let offsets = [0, 5, 16, 20, 219, 220, 500, 819, 820, 919, 920, 1019];
    for (name, kept) in [
        ("acme", &offsets[..]),
        ("globex", &[0, 5, 20, 219, 820, 919, 920, 1019]),
        ("initech", &[5, 920, 1019]),
        ("umbrella", &[920, 1019]),
    ] {
        let archive = story.node().archive_for_tests().clone();
        while open(&archive, uncut.genesis()).cut(ORDERS_0, &org(name), ALL).unwrap() {}
        let global = open(&archive, uncut.genesis());
        for offset in offsets {
            assert_eq!(
                proved(&global, offset),
                proved(&uncut, offset).filter(|_| kept.contains(&offset)),
                "{name} {offset}"
            );
        }
    }
}

#[test]
fn a_witness_needs_no_more_room_as_the_ledger_goes_on() {
    let mut story = Story::new();
    let global = story.empty_node();
    let (mut partition, _) = story.partition(global.archive_for_tests());
    let sizes = [1, 2, 3].map(|round| {
        // 1,024 leaves each time.
        story.trade(19, true);
        story.block(vec![(2, vec![commit(950 * round); 35]), (1, vec![advance(930 + 950 * round)])]);
        story.execute(&mut partition, usize::MAX);
        flush(&mut partition);
        story.bring(&global, Height::MAX);
        cut(&global, "umbrella", ALL);
        bytes(global.archive_for_tests())
    });
    assert!(sizes[2] < sizes[0] + 2048, "{sizes:?}: only the tree's upper hashes grow");
    let (_, reader) = story.partition(global.archive_for_tests());
    assert_eq!(
        (
            reader.pages(reader.log_start_offset()..).page_size(100).next_page().unwrap().len(),
            reader.log_bytes().unwrap()
        ),
        (90, 9000)
    );
    assert!(
        reader.last_of_epoch(1).unwrap().is_some() && !reader.receives(reader.log_start_offset()).unwrap().is_empty()
    );
}

#[test]
fn a_new_node_and_one_that_was_away_go_on_from_a_snapshot_with_a_cut() {
    let mut story = Story::new();
    let leader = story.node();
    let new = story.empty_node();
    let away = story.empty_node();
    story.bring(&away, 10);
    let before = proved(&away, 100);
    cut(&leader, "umbrella", ALL);
    story.trade(12, true);
    story.block(vec![(2, vec![commit(1600)]), (1, vec![advance(1500)])]);
    let uncut = story.node();
    for (global, early) in [(&new, None), (&away, before)] {
        install(&leader, global);
        story.bring(global, Height::MAX);
        for _ in ["before its own cut", "after it"] {
            assert_eq!(
                (global.head(ORDERS_0), global.terms_of(ORDERS_0)),
                (uncut.head(ORDERS_0), uncut.terms_of(ORDERS_0))
            );
            assert_eq!((&proved(global, 100), proved(global, 500)), (&early, None));
            assert_eq!([920, 1200, 1619].map(|at| proved(global, at)), [920, 1200, 1619].map(|at| proved(&uncut, at)));
            assert_eq!(cut(global, "acme", ALL), 1470);
        }
    }
    install(&new, &uncut);
    assert_eq!(uncut.cut_at(ORDERS_0).height, 0, "another node's cut takes nothing away");
}

#[test]
fn a_partition_skips_to_a_cut_and_still_knows_the_batches_that_it_had() {
    let story = Story::new();
    let peer = story.node();
    cut(&peer, "umbrella", ALL);
    let given = peer.cut_of(ORDERS_0).unwrap().unwrap().to_bytes();
    let archive = Archive::temporary();
    let (mut partition, reader) = story.partition(&archive);
    story.execute(&mut partition, 3);
    assert_eq!([(); 2].map(|()| partition.skip_to(reader.verify_cut(&given).unwrap()).unwrap()), [true, false]);
    assert_eq!((reader.log_start_offset(), reader.membership().epoch), (920, 2));
    let (mut partition, reader) = story.partition(&archive);
    story.execute(&mut partition, usize::MAX);
    let check = |reader: &Reader| {
        assert_eq!(
            reader
                .pages(0..)
                .page_size(4)
                .next_page()
                .unwrap()
                .iter()
                .map(|entry| entry.base_offset)
                .collect::<Vec<_>>(),
            [0, 5, 6, 920]
        );
        assert_eq!(reader.log_bytes().unwrap(), 9000);
        let leaf = reader.entry_at(920).unwrap().unwrap().leaf_index;
        let size = reader.tree_size();
        assert_eq!(reader.inclusion(leaf, size).unwrap(), story.orders.inclusion(leaf, size).unwrap());
    };
    check(&reader);
    flush(&mut partition);
    check(&story.partition(&archive).1);
}

#[test]
fn a_cut_must_prove_its_state_its_replicas_and_that_its_batches_are_deleted() {
    let mut story = Story::new();
    let peer = story.node();
    cut(&peer, "umbrella", ALL);
    let earlier = peer.cut_of(ORDERS_0).unwrap().unwrap();
    story.block(vec![(1, vec![advance(1020)])]);
    story.bring(&peer, Height::MAX);
    assert_eq!(cut(&peer, "umbrella", ALL), 1020);
    let (_, reader) = story.partition(&Archive::temporary());
    let refusal = |change: &dyn Fn(&mut Cut)| {
        let mut cut = peer.cut_of(ORDERS_0).unwrap().unwrap();
        change(&mut cut);
        reader.verify_cut(&cut.to_bytes()).err()
    };
    let deleted = Some(Refused::Unproved("that its batches are deleted"));
    let epoch = Some(Refused::Unproved("the end of an epoch"));
    assert_eq!(refusal(&|_| ()), None);
    assert_eq!(refusal(&|cut| cut.advance = None), deleted);
    assert_eq!(refusal(&|cut| cut.advance = earlier.advance.clone()), deleted);
    assert_eq!(refusal(&|cut| cut.advance.as_mut().unwrap().signed.leaf.entry = advance(2000)), deleted);
    assert_eq!(refusal(&|cut| cut.epoch_ends.clear()), deleted);
    assert_eq!(refusal(&|cut| cut.epoch_ends[0].certificate.signatures.truncate(2)), epoch);
    assert_eq!(refusal(&|cut| cut.epoch_ends[0].signed.signed.as_mut().unwrap().0.0[0] ^= 1), epoch);
    assert_eq!(refusal(&|cut| cut.tip.next_offset = 0), Some(Refused::Altered("next offset")));
    assert_eq!(refusal(&|cut| cut.tip.origins = earlier.tip.origins.clone()), Some(Refused::Altered("state")));
}

#[test]
fn a_deleted_topic_is_cut_whole_once_all_nodes_can_start_from_a_cut() {
    for (genesis, end) in [(four(), 0), (four_upgraded(), 20)] {
        let (mut system, orders) = handed_over(&genesis);
        system.execute(START_MS + 9_000, vec![(1, vec![LedgerEntry::System(SystemChange::DeleteTopic(ORDERS))])]);
        system.certify(&[0, 1, 2]);
        let story = Story { system, orders };
        let global = story.node();
        let new = story.empty_node();
        assert_eq!(cut(&global, "acme", ALL), end);
        install(&global, &new);
        assert_eq!((new.head(ORDERS_0), proved(&global, 7)), (global.head(ORDERS_0), proved(&story.node(), 7)));
    }
}

#[test]
fn the_cut_of_a_ledger_for_its_parties_goes_to_them_alone() {
    let genesis = four_upgraded();
    let (_, party, mut orders) = told(&genesis);
    orders.execute(START_MS + 7_000, vec![(1, vec![advance(16)])]);
    let certificate = orders.certify(&[0, 1, 2]);
    tell(&party, 9, headers(&orders, 6, &certificate));
    feed(&party, &orders, 7);
    let before = proved(&party, 0);
    assert_eq!((cut(&party, "acme", ALL), proved(&party, 0)), (16, before));
    let new = open(&Archive::temporary(), &genesis);
    install(&party, &new);
    assert!(
        new.height(ORDERS_0) == 7
            && new.cut_of(ORDERS_0).unwrap().is_none()
            && !tells_of_batches(new.archive_for_tests())
    );
    new.feed_cut(ORDERS_0, party.cut_of(ORDERS_0).unwrap().unwrap()).unwrap();
    feed(&new, &orders, 7);
    assert_eq!(proved(&new, 16), proved(&party, 16));
}

#[test]
fn an_owners_bytes_count_batches_and_large_entries_until_they_are_cut() {
    let mut story = Story::new();
    let bytes = |global: &GlobalLedger| global.bytes_by_organisation().unwrap()[&org("acme")];
    let of_batches = bytes(&story.node());
    assert!((300_000..400_000).contains(&of_batches), "{of_batches} for a thousand");
    story.orders.execute(START_MS + 900_000, vec![(1, vec![LedgerEntry::LoadContract(vec![0; 200_000].into())])]);
    story.block(vec![(1, vec![advance(1020)])]);
    let global = story.node();
    assert!((200_000..205_000).contains(&(bytes(&global) - of_batches)));
    cut(&global, "notary", ALL);
    assert!(bytes(&global) < 10_000);
}

#[test]
fn batches_in_anothers_topic_count_for_their_sender_until_they_are_cut_and_receipts_do_not() {
    let mut story = Story::new();
    let bytes = |global: &GlobalLedger| global.bytes_by_organisation().unwrap().get(&org("globex")).copied();
    assert_eq!(bytes(&story.node()), None, "it has only read");
    for _ in 0..10 {
        story.orders.execute(START_MS + 900_000, vec![(2, vec![send(2, 1); 10])]);
    }
    story.trade(2, false);
    story.block(vec![(1, vec![advance(1120)])]);
    let global = story.node();
    assert_eq!(bytes(&global), Some(100 * 300 + 10 * 1800));
    cut(&global, "notary", ALL);
    assert_eq!(bytes(&global), None);
}
