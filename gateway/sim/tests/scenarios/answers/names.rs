//! Tests that a name means one topic or one file, and that the answer says which.

use super::{json, said};
use crate::common::{assert_has, assert_lacks};
use crate::own_evidence::send_file;
use std::fs;
use waybill_sim::{Joining, Sim, scenario};

const BOTH: &str = "(globex.invoices, initech.invoices)";

const SUPPLIERS: [&str; 2] = ["globex", "initech"];

/// A supplier joins, and shares a topic called `invoices` with acme.
fn add_supplier(sim: &mut Sim, supplier: &'static str) {
    sim.join(supplier, Joining::AsMember);
    sim.create(supplier, "invoices", &[]);
    sim.waybill(supplier, "access grant acme invoices");
    sim.eventually("acme accepts", |sim| sim.try_waybill("acme", &format!("partner accept {supplier}")).result());
}

/// acme buys from globex and initech, and has received an invoice from each.
fn hub(sim: &mut Sim) {
    sim.found("acme");
    for supplier in SUPPLIERS {
        add_supplier(sim, supplier);
        sim.send(supplier, "invoices", &format!("{supplier}-1=paid"));
        sim.says("acme", &format!("audit {supplier}.invoices"), "received by acme");
    }
}

#[test]
fn a_name_that_two_suppliers_have_is_refused_by_every_command_and_route() {
    scenario(|sim| {
        hub(sim);
        for line in [
            "find invoices --key initech-1",
            "audit invoices",
            "audit invoices --permissions",
            "audit invoices --evidence",
            "receipt export invoices -o r",
            "receipt export invoices --partition 0 --offset 0 -o r",
            "receipt export invoices --with-content -o r",
            "payload erase invoices --key initech-1 --reason asked --yes",
            "payload erase invoices --partition 0 --offsets 0 --reason asked",
            "payload erase invoices --status",
            "payload lost invoices --skip",
            "fork export invoices --partition 0 -o r",
            "delivery status invoices",
            "delivery skip invoices",
            "contract holds invoices",
            "contract release invoices --partition 0 --offsets 0",
            "feed invoices --every 1h",
            "access consent invoices",
            "topic create invoices --if-not-exists",
            "topic describe invoices",
            "topic consume invoices --until-end",
            "topic delete invoices --yes",
            "group reset billing --topic invoices --to earliest --yes",
            "file ls invoices",
            "file receipt invoices a.pdf -o r",
        ] {
            sim.refuses("acme", line, BOTH);
        }
        let (status, reason) = sim.try_get("acme", "/v1/audit/invoices").expect("an answer");
        assert!(status == 409 && reason.contains(BOTH), "{status} {reason}");
        assert_has(&sim.try_get("acme", "/ui/topic?name=invoices").expect("a page").1, &[BOTH]);
        let listed = sim.get("acme", "/ui/topics");
        assert_has(&listed, &["name=globex.invoices", "name=initech.invoices"]);

        // A group that has offsets under the first supplier's plain name can still be reset in all its topics.
        sim.waybill("acme", "group reset billing --topic globex.invoices --to earliest --yes");
        let reset = json(sim, "acme", "group reset billing --all-topics --to latest --yes");
        assert_eq!(reset["partitions"][0]["full_name"], "globex.invoices");

        // Evidence in a topic that is gone keeps the name ambiguous, and stays in reach under the full name.
        sim.delete_topic("globex", "invoices");
        sim.revoke("initech", "acme", "invoices");
        sim.refuses("acme", "audit invoices", BOTH);
        assert_has(&said(sim, "acme", "audit globex.invoices"), &["sent by globex"]);
        assert_has(&said(sim, "acme", "audit"), &["sent by globex", "sent by initech"]);
        assert_has(&said(sim, "acme", "find initech.invoices --key initech-1"), &["1 match"]);
    });
}

#[test]
fn a_topic_of_ours_takes_the_suppliers_name_only_on_purpose_and_not_beyond_its_deletion() {
    scenario(|sim| {
        sim.found("acme");
        for supplier in SUPPLIERS {
            add_supplier(sim, supplier);
        }
        sim.says("acme", "topic list", "initech.invoices");
        fs::write("scan", "content").expect("a file of the run");
        for line in ["file send invoices scan", "topic delete invoices", "topic alter invoices --set retention.ms=1d"] {
            sim.refuses("acme", line, BOTH);
        }
        sim.waybill("acme", "access reserve invoices");
        sim.waybill("acme", "file send invoices scan");
        sim.waybill("acme", "topic delete invoices --yes");
        sim.refuses("acme", "find invoices --key scan", "acme.invoices, globex.invoices, initech.invoices");
        sim.waybill("acme", "audit acme.invoices");
        sim.waybill("acme", "topic create invoices");
    });
}

#[test]
fn bound_and_own_names_keep_their_meaning_and_every_answer_has_the_full_name() {
    scenario(|sim| {
        hub(sim);
        sim.waybill("acme", "access name initech.invoices invoices");
        for line in [
            "find invoices --key initech-1",
            "audit invoices",
            "audit invoices --permissions",
            "receipt export invoices -o r",
            "receipt export invoices --with-content -o r",
            "delivery status invoices",
            "feed invoices --every 1h",
            "topic describe invoices",
            "topic consume invoices --until-end",
            "group reset billing --topic invoices --to earliest --yes",
        ] {
            assert_has(&said(sim, "acme", line), &["initech.invoices"]);
            assert_eq!(json(sim, "acme", line)["full_name"], "initech.invoices", "{line}");
        }

        sim.waybill("acme", "access reserve invoices");
        assert_eq!(json(sim, "acme", "topic create invoices")["full_name"], "acme.invoices");
        assert_has(&said(sim, "acme", "find invoices --key initech-1"), &["acme.invoices", "0 matches"]);
        assert_eq!(json(sim, "acme", "topic describe acme.invoices")["topic"], "invoices");
    });
}

#[test]
fn a_files_name_matches_in_any_spelling_and_the_exact_bytes_win() {
    const TYPED: &str = "B\u{fc}ro/M\u{fc}ller";
    const FROM_MACOS: &str = "Bu\u{308}ro/Mu\u{308}ller";
    scenario(|sim| {
        sim.two_companies();
        sim.share("acme", "scans", &[("waybill.content", "files")], &["globex"]);
        send_file(sim, "acme", "scans", "other");
        fs::write("scan", "decomposed").expect("a file of the run");
        sim.waybill("acme", &format!("file send scans scan --name {FROM_MACOS} --wait"));
        let fetched = |sim: &mut Sim, words: &str| {
            sim.waybill("globex", &format!("file get acme.scans {words} -o got"));
            fs::read_to_string("got").expect("the fetched file")
        };
        assert_eq!([fetched(sim, TYPED), fetched(sim, &format!("{TYPED} --own-copy"))], ["decomposed"; 2]);
        for line in ["file ls acme.scans", "file ls acme.scans --versions", "file log acme.scans"] {
            let listed = said(sim, "globex", &format!("{line} B\u{fc}ro/"));
            assert_has(&listed, &[FROM_MACOS]);
            assert_lacks(&listed, &["other"]);
        }
        sim.waybill("globex", "file get acme.scans B\u{fc}ro -o folder");
        assert_eq!(fs::read_to_string("folder/Mu\u{308}ller").expect("the folder's file"), "decomposed");
        sim.waybill("globex", &format!("file receipt acme.scans {TYPED} -o r"));
        assert_has(&said(sim, "globex", &format!("find acme.scans --key {TYPED}")), &["1 match"]);

        fs::write("scan", "composed").expect("a file of the run");
        sim.waybill("acme", &format!("file send scans scan --name {TYPED} --wait"));
        assert_eq!([fetched(sim, TYPED), fetched(sim, FROM_MACOS)], ["composed", "decomposed"]);
        let erased = json(sim, "acme", &format!("payload erase scans --key {TYPED} --reason asked --yes"));
        assert_eq!(erased["matches"].as_array().map(Vec::len), Some(1));
        assert_eq!(fetched(sim, FROM_MACOS), "decomposed");
    });
}
