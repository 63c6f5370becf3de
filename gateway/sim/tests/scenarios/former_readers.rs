//! Tests that a reader whose access has ended still fulfils its duties for the batches that it has received.

use crate::common::{GAP, assert_lacks, forgets, holds, trade, wait_for_first_flush};
use std::time::Duration;
use waybill_sim::{Sim, scenario};

const TABLES: &str = "data/archive/tables";
/// Long enough for an idle ledger to be certified, and for every node to act on it.
const SETTLED: Duration = Duration::from_secs(5);

#[test]
fn a_former_reader_carries_out_erasures_of_what_it_got_just_before_a_crash() {
    scenario(|sim| {
        sim.two_companies();
        wait_for_first_flush(sim, "globex");
        let flushed = sim.files("globex", TABLES);
        trade(sim, "acme", "globex", "orders");
        sim.send("acme", "orders", "b=top-secret");
        sim.reads("globex", "orders", "0:a=first 1:b=top-secret");
        sim.eventually("globex has a copy", |sim| holds(sim.is_on_disk("globex", "top-secret"), "it has none"));
        sim.revoke("acme", "globex", "orders");
        sim.kill("globex");
        assert_eq!(sim.files("globex", TABLES), flushed, "the crash has come after the next flush");
        sim.erase("acme", "orders", 1);
        sim.start(&["globex"]);
        forgets(sim, "globex", "top-secret");
    });
}

/// An erasure names an upload by its first piece that can still be erased. After a cut, that is a middle piece.
#[test]
fn a_former_reader_destroys_the_later_pieces_of_an_erased_upload_whose_start_is_cut_off() {
    const CHUNK_BYTES: usize = 1 << 20;
    const FILES_PER_ROUND: i64 = 100;
    const ROUNDS: i64 = 7;
    // Each small file has a chunk and a manifest.
    const FILLER_BATCHES: i64 = 2 * FILES_PER_ROUND * ROUNDS;
    const LATER_PIECE: &str = "chunk-11";
    scenario(|sim| {
        sim.configure("acme", "ledger.retention", "0s");
        sim.two_companies();
        sim.share("acme", "scans", &[("waybill.content", "files"), ("file.delete.delay.ms", "0")], &["globex"]);
        let chunks = (0..24).map(|number| format!("chunk-{number:02}") + &" ".repeat(CHUNK_BYTES - 8));
        std::fs::write("scan", String::from_iter(chunks)).expect("a file of the run");
        let upload_until = |sim: &mut Sim, chunk| {
            sim.interrupt("acme", "file send scans scan", |sim| sim.is_on_disk("acme/data/outbox", chunk));
            sim.sleep(SETTLED);
        };
        upload_until(sim, "chunk-01");
        // A cut removes only batches that the replica has archived, and it archives them once it has enough.
        std::fs::create_dir("filler").expect("a folder of the run");
        for number in 0..FILES_PER_ROUND {
            std::fs::write(format!("filler/{number}"), "small").expect("a file of the run");
        }
        for round in 0..ROUNDS {
            sim.waybill("acme", &format!("file send scans filler --prefix {round}/"));
            sim.sleep(SETTLED);
        }
        upload_until(sim, "chunk-13");
        sim.eventually("globex has a copy", |sim| holds(sim.is_on_disk("globex", LATER_PIECE), "it has none"));
        sim.revoke("acme", "globex", "scans");
        sim.sleep(SETTLED);

        sim.delete_records("acme", "scans", FILLER_BATCHES / 2);
        sim.counts("acme", "waybill_ledger_cut_blocks_total");
        sim.sleep(SETTLED);
        let erase_start = "payload erase --topic scans --partition 0 --offsets 0 --reason asked";
        sim.refuses("acme", erase_start, "the partition has the offsets from");
        assert!(sim.is_on_disk("globex", LATER_PIECE), "the piece has gone before the erasure");

        // Any offset of the resumed part stands for the whole upload.
        sim.erase("acme", "scans", FILLER_BATCHES + 10);
        forgets(sim, "globex", LATER_PIECE);
    });
}

#[test]
fn a_successor_fetches_from_a_reader_that_was_revoked_after_the_backup() {
    scenario(|sim| {
        sim.two_companies();
        wait_for_first_flush(sim, "globex");
        let flushed = sim.files("globex", TABLES);
        let topics = ["before-restart", "after-restart"];
        topics.iter().for_each(|topic| trade(sim, "acme", "globex", topic));
        sim.back_up("acme");
        for topic in topics {
            sim.send("acme", topic, "b=second");
            sim.reads("globex", topic, "0:a=first 1:b=second");
            sim.receipt_says("acme", topic, 1, "received ");
            sim.receipt_says("acme", topic, 1, "Countersigned by globex");
            sim.revoke("acme", "globex", topic);
            if topic == "before-restart" {
                assert_eq!(sim.files("globex", TABLES), flushed, "the crash would come after the next flush");
                sim.kill_and_restart(&["globex"]);
            }
        }
        assert_lacks(&sim.restore("acme"), &["NOT taken over", "LOST"]);
        for topic in topics {
            sim.send("acme", topic, "c=third");
            sim.reads("acme", topic, &format!("0:a=first 1:b=second {}:c=third", GAP + 2));
        }
    });
}

#[test]
fn a_successor_fetches_from_a_former_reader_what_only_its_global_ledger_has() {
    scenario(|sim| {
        sim.two_companies();
        trade(sim, "globex", "acme", "orders");
        sim.back_up("globex");
        sim.revoke("globex", "acme", "orders");
        sim.sleep(Duration::from_secs(5));
        sim.delete_records("globex", "orders", 1);
        // The owner shares its blocks with the core after at most 25 s.
        sim.sleep(Duration::from_secs(30));
        assert_lacks(&sim.restore("globex"), &["NOT taken over"]);
        sim.grant("globex", "acme", "orders");
        sim.send("globex", "orders", "b=second");
        sim.reads("acme", "globex.orders", &format!("{}:b=second", GAP + 1));
    });
}
