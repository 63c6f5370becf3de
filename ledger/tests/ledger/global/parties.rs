//! These tests check what other nodes see of a parties-only ledger, and what the parties keep for themselves.

use super::feed::feed;
use super::*;
use waybill_ledger::fixture::{among_parties, member};

pub(super) fn headers(chain: &Chain, from: usize, certificate: &Certificate) -> Command {
    let blocks = &chain.blocks[from..certificate.checkpoint.height as usize];
    let headers = blocks.iter().map(|block| block.header.clone()).collect();
    Command::Headers(Headers { ledger: chain.ledger, headers, certificate: certificate.clone() })
}

/// The vote that has ended the first epoch of the story.
fn succession(chain: &Chain) -> Succession {
    Succession::prove(chain, 2, chain.blocks[4].header.tree_size).unwrap().unwrap()
}

pub(super) fn tell(global: &GlobalLedger, index: u64, command: Command) -> Answer {
    Answer::from_bytes(&global.apply(&index.to_be_bytes(), &command.to_bytes()).unwrap()).unwrap()
}

/// A node that has heard all that is said of the story to everybody.
pub(super) fn told(genesis: &Genesis) -> (Archive, GlobalLedger, Chain) {
    let (system, orders) = among_parties(genesis);
    let archive = Archive::temporary();
    let global = open(&archive, genesis);
    apply(&global, 1, &whole(&system));
    let mut from = 0;
    for (index, certificate) in (2..).zip(&orders.certificates) {
        let end = certificate.checkpoint.height;
        assert_eq!(tell(&global, index, headers(&orders, from, certificate)), Answer::Anchored(end));
        from = end as usize;
        if end == 5 {
            assert_eq!(tell(&global, index, Command::Succession(succession(&orders))), Answer::Anchored(end));
        }
    }
    (archive, global, orders)
}

/// Whether anything is stored of what the story's batches are.
pub(super) fn tells_of_batches(archive: &Archive) -> bool {
    let LedgerEntry::Send(batch) = send(1, 5) else { panic!("no batch") };
    let commitment = batch.commitment.to_bytes();
    archive.scan(&[]).any(|row| row.unwrap().1.windows(commitment.len()).any(|bytes| bytes == commitment))
}

#[test]
fn others_know_how_far_the_ledger_is_and_who_orders_it_but_nothing_of_what_was_sent() {
    let genesis = four();
    let (archive, global, orders) = told(&genesis);
    let check = |global: &GlobalLedger| {
        assert_eq!((global.height(ORDERS_0), global.whole_height(ORDERS_0)), (6, 0));
        assert_eq!(global.ledgers(), [(LedgerId::SYSTEM, 2), (ORDERS_0, 6)]);
        assert_eq!(global.header(ORDERS_0, 3).unwrap().as_ref(), Some(&orders.blocks[2].header));
        assert_eq!(global.latest_certificate(ORDERS_0).unwrap().as_ref(), orders.certificates.last());
        assert_eq!(global.membership_of(ORDERS_0).unwrap().members[3], member(5, "newcomer"));
        assert_eq!((global.head(ORDERS_0), global.blocks(ORDERS_0, 1).count()), (None, 0));
        assert_eq!(global.view(ORDERS_0).deliveries(1).unwrap(), []);
    };
    check(&global);
    assert!(!tells_of_batches(&archive));
    drop(global);
    check(&open(&archive, &genesis));
}

#[test]
fn blocks_are_refused_where_they_are_not_for_everybody_and_headers_where_blocks_are() {
    let genesis = four();
    let (system, orders) = among_parties(&genesis);
    let archive = Archive::temporary();
    let global = open(&archive, &genesis);
    apply(&global, 1, &whole(&system));
    let first = anchor(&orders, 0, 1, &orders.certificates[0]);
    assert_eq!(reason(apply(&global, 2, &first)), (0, Reason::Visibility));
    assert_eq!(global.rejected(ORDERS_0), 1);
    let (_db, open_to_all, _, visible) = filled(&genesis);
    let certificate = visible.certificates.last().unwrap();
    assert_eq!(reason(tell(&open_to_all, 3, headers(&visible, 0, certificate))), (4, Reason::Visibility));
}

#[test]
fn headers_count_only_with_a_certificate_and_the_next_epoch_only_with_the_vote_for_it() {
    let genesis = four();
    let (system, orders) = among_parties(&genesis);
    let archive = Archive::temporary();
    let global = open(&archive, &genesis);
    apply(&global, 1, &whole(&system));
    let [.., last, next] = &orders.certificates[..] else { panic!("too few certificates") };
    let mut forged = headers(&orders, 0, last);
    if let Command::Headers(forged) = &mut forged {
        forged.headers[2].next_offset += 1;
    }
    assert_eq!(reason(tell(&global, 2, forged)), (0, Reason::Unproved));
    assert_eq!(reason(tell(&global, 2, headers(&orders, 1, last))), (0, Reason::Gap));
    assert_eq!(reason(tell(&global, 2, Command::Succession(succession(&orders)))), (0, Reason::Unproved), "too early");
    assert_eq!(tell(&global, 3, headers(&orders, 0, last)), Answer::Anchored(5));
    assert_eq!(tell(&global, 3, headers(&orders, 2, last)), Answer::Anchored(5), "again");
    assert_eq!(reason(tell(&global, 4, headers(&orders, 5, next))), (5, Reason::Unproved), "by whom?");

    let proved = succession(&orders);
    let mut others = proved.clone();
    if let LedgerEntry::Reconfigure(next) = &mut others.leaf.entry {
        next.membership.members[0] = member(6, "impostor");
    }
    let elsewhere = Succession { leaf_index: proved.leaf_index - 1, ..proved.clone() };
    let another_leaf = Succession { leaf: orders.leaves[0].clone(), leaf_index: 0, ..proved.clone() };
    for forged in [others, elsewhere, another_leaf] {
        assert_eq!(reason(tell(&global, 5, Command::Succession(forged))), (5, Reason::Unproved));
    }
    assert_eq!(global.membership_of(ORDERS_0).unwrap().epoch, 1);
    for _ in 0..2 {
        assert_eq!(tell(&global, 6, Command::Succession(proved.clone())), Answer::Anchored(5));
    }
    assert_eq!(tell(&global, 7, headers(&orders, 4, next)), Answer::Anchored(6));
}

#[test]
fn a_party_feeds_itself_the_blocks_and_has_the_same_receipts() {
    let genesis = four();
    let (system, _) = among_parties(&genesis);
    let (archive, global, mut orders) = told(&genesis);
    // The third block is certified by the fourth.
    feed(&global, &orders, 3);
    assert_eq!((global.height(ORDERS_0), global.whole_height(ORDERS_0)), (6, 2));
    let early = export(&genesis, &global.view(LedgerId::SYSTEM), &global.view(ORDERS_0), "orders", 5).unwrap();
    assert_eq!(early.evidence.len(), 1, "as far as it is certified for what is here");
    feed(&global, &orders, 6);
    assert!(tells_of_batches(&archive));
    for offset in [5, 16] {
        let view = (global.view(LedgerId::SYSTEM), global.view(ORDERS_0));
        let receipt = export(&genesis, &view.0, &view.1, "orders", offset).unwrap();
        assert_eq!(receipt, export(&genesis, &system, &orders, "orders", offset).unwrap());
    }

    orders.execute(START_MS + 8_000, vec![(1, vec![send(1, 1)])]);
    let later = orders.certify(&[0, 1, 2]);
    let mut forged = anchor(&orders, 6, 7, &later);
    forged.blocks[0].outcomes[0] = Outcome::Recorded;
    assert_eq!(global.feed(&forged).unwrap().unwrap_err().reason, Reason::Unproved);
    assert_eq!(global.whole_height(ORDERS_0), 6);
    feed(&global, &orders, 7);
}

#[test]
fn a_partys_snapshot_has_no_more_than_everybody_may_know() {
    let genesis = four();
    let (outsiders, outsider, orders) = told(&genesis);
    let (_db, party, _) = told(&genesis);
    feed(&party, &orders, 6);
    let snapshots = [&outsider, &party].map(|global| {
        let mut snapshot = Vec::new();
        global.write_snapshot(&mut snapshot).unwrap();
        snapshot
    });
    assert_eq!(snapshots[0], snapshots[1]);
    let fresh = Archive::temporary();
    let copy = open(&fresh, &genesis);
    copy.install_snapshot(&mut snapshots[1].as_slice()).unwrap();
    assert_eq!(content(&fresh), content(&outsiders));
    assert_eq!(copy.terms_of(ORDERS_0), party.terms_of(ORDERS_0));
    copy.install_snapshot(&mut snapshots[0].as_slice()).unwrap();
    assert_eq!(content(&fresh), content(&outsiders), "again");
    // To one that keeps the blocks it brings what it lacks, and takes nothing.
    party.install_snapshot(&mut snapshots[0].as_slice()).unwrap();
    assert_eq!(party.whole_height(ORDERS_0), 6);
}

#[test]
fn golden_commands() {
    let (_, orders) = among_parties(&four());
    let commands = [headers(&orders, 4, &orders.certificates[3]), Command::Succession(succession(&orders))];
    let encoded = commands.map(|command| command.to_bytes());
    assert_eq!(encoded.each_ref().map(|bytes| bytes[0]), [2, 3]);
    let digests = encoded.map(|bytes| Digest(sha256(&bytes)).to_string());
    let golden = [
        "704140cacddd6a57c688cf0f9ae8eb51bd231f819c23c1da98878e93c02ee174",
        "e0137bb2e346edd0d2dc966f0bfdd983bbcf3274ebc5ebe1eae6c27a2bce4279",
    ];
    assert_eq!(digests, golden);
}
