//! These tests check that receipts say how a batch's transaction ended.

use super::cut::{ALL, cut, install, proved};
use super::*;
use Level::{TxnAborted, TxnCommitted, TxnContradicted};
use waybill_ledger::fixture::{advance, expired, four_upgraded, marker, send_in_txn};
use waybill_ledger::state_machine::TXN_OPEN_MAX_MS;
use waybill_receipts::receipt::{self, Evidence, ExportError, Receipt, verify};
use waybill_types::Offset;
use waybill_types::txn::TxnOutcome::{Abort, Commit};

/// Each batch's offset, which is also its producer's id, and what its receipt says.
const ENDS: [(Offset, &[Level], &str); 7] = [
    (16, &[TxnCommitted], "transaction is committed"),
    (17, &[TxnAborted], "transaction is aborted"),
    (18, &[TxnAborted], "open for too long"),
    (19, &[TxnAborted, TxnContradicted], "the ledger had ABORTED it"),
    (20, &[TxnContradicted], "transaction is aborted"),
    (21, &[TxnAborted], "transaction is aborted"),
    (22, &[], "does not show its end"),
];

/// A node after the standard story and the transactions of [`ENDS`]. globex has received offsets 16 and 19 of them.
fn node(certifies_each_block: bool) -> GlobalLedger {
    let (system, mut orders) = story(&four_upgraded());
    let global = open(&Archive::temporary(), &orders.genesis);
    apply(&global, 1, &whole(&system));
    let early_ms = START_MS + 5_000;
    let late_ms = START_MS + 5_000 + TXN_OPEN_MAX_MS;
    let blocks = [
        (early_ms, 1, ENDS.map(|(id, ..)| send_in_txn(1, id, 1, 0)).to_vec()),
        (early_ms, 2, vec![receive(16, 16), receive(19, 19)]),
        (late_ms, 1, vec![marker(16, 1, Commit), marker(17, 1, Abort)]),
        (late_ms, 2, vec![expired("acme", 18, 1), expired("acme", 19, 1)]),
        (late_ms, 1, vec![marker(18, 1, Abort), marker(19, 1, Commit), marker(20, 1, Commit), marker(21, 1, Abort)]),
        (late_ms, 1, vec![send_in_txn(1, 17, 2, 1), marker(17, 2, Commit)]),
        (late_ms, 1, vec![send(1, 1), advance(27)]),
    ];
    let count = blocks.len();
    for (number, (time_ms, node, entries)) in (1..).zip(blocks) {
        orders.execute(time_ms, vec![(node, entries)]);
        if certifies_each_block || number == count {
            let height = orders.certify(&[0, 1, 2]).checkpoint.height;
            assert_eq!(apply(&global, height, &whole(&orders)), Answer::Anchored(height));
        }
    }
    global
}

fn exported(global: &GlobalLedger, offset: Offset) -> Result<Receipt, ExportError> {
    export(global.genesis(), &global.view(LedgerId::SYSTEM), &global.view(ORDERS_0), "orders", offset)
}

#[test]
fn a_receipt_says_committed_aborted_or_contradicted_also_after_a_snapshot() {
    let global = node(true);
    let other = open(&Archive::temporary(), global.genesis());
    install(&global, &other);
    for (offset, levels, words) in ENDS {
        let story = verify(&exported(&global, offset).unwrap().to_text(), global.genesis()).unwrap();
        let found = story.events.iter().map(|event| event.level).filter(|level| level.is_of_txn());
        assert_eq!(Vec::from_iter(found), levels, "{offset}");
        assert!(story.to_string().contains(words), "{story}");
        assert_eq!(proved(&other, offset), proved(&global, offset));
    }
    assert!(matches!(exported(&global, 23), Err(ExportError::UnknownOffset(23))), "a marker");
}

#[test]
fn no_end_passes_for_another_or_for_that_of_another_transaction() {
    // Under one certificate every proof holds in every receipt.
    let global = node(false);
    for (what, offset, end_of, level, name) in [
        ("", 16, 16, TxnCommitted, "acme"),
        ("a commit as an abort", 16, 16, TxnAborted, "acme"),
        ("a marker as a group's commit", 16, 16, Level::Committed, "acme"),
        ("an abort as a commit", 17, 17, TxnCommitted, "acme"),
        ("an expiry as a commit", 18, 18, TxnCommitted, "acme"),
        ("a late commit as a commit", 20, 20, TxnCommitted, "acme"),
        ("another producer's commit", 17, 16, TxnCommitted, "acme"),
        ("the producer's next commit", 17, 25, TxnCommitted, "acme"),
        ("a batch without a transaction", 6, 17, TxnAborted, "acme"),
        ("under the reporter's name", 18, 18, TxnAborted, "globex"),
    ] {
        let mut forged = exported(&global, offset).unwrap();
        let end = exported(&global, end_of).unwrap().evidence.pop().unwrap();
        forged.evidence.truncate(1);
        forged.evidence.push(Evidence { level, org: org(name), ..end });
        match verify(&forged.to_text(), global.genesis()) {
            Ok(_) => assert_eq!(what, ""),
            Err(error) => {
                assert!(!what.is_empty() && matches!(error, receipt::VerifyError::Evidence { .. }), "{what}: {error}");
            }
        }
    }
}

#[test]
fn sender_and_receiver_keep_the_end_when_a_cut_falls_before_it_and_after_it() {
    let uncut = node(true);
    for (name, kept) in [("acme", &ENDS.map(|end| end.0)[..]), ("globex", &[16, 19]), ("umbrella", &[])] {
        let global = node(true);
        for end in [23, 27] {
            assert_eq!(cut(&global, name, CutLimits { offset: end, ..ALL }), end);
            for (offset, ..) in ENDS {
                let expected = proved(&uncut, offset).filter(|_| kept.contains(&offset));
                assert_eq!(proved(&global, offset), expected, "{name}: {offset}, cut at {end}");
            }
        }
        assert_eq!(global.keeps_txn_ends(ORDERS_0), !kept.is_empty(), "{name}");
    }
}
