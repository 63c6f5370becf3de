//! Tests globex's monthly statements with acme, on a topic that acme, globex and initech all write to.

use std::collections::BTreeSet;
use std::{fs, thread};

use serde_json::Value;
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{create_topic, delete_topic, produce, text, topics};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{http, turn};

use super::{files, has_signed, send, verified};

#[test]
fn a_statement_has_both_directions_names_what_is_missing_and_outlasts_the_partnership() {
    let _turn = turn::take();
    let mut acme = Machine::founder("acme");
    let [globex, initech] = ["globex", "initech"].map(|name| Machine::guest(&acme.invite(name), true));
    create_topic(&acme.kafka(), "orders", 1, &[]).unwrap();
    for (name, partner) in [("globex", &globex), ("initech", &initech)] {
        acme.says(&format!("access grant {name} orders"));
        acme.says(&format!("access grant {name} orders --write"));
        eventually("the partner sees the topic", LIMIT, || topics(&partner.kafka()).remove("orders"));
    }
    send(&acme.kafka(), "orders", &[("4711", "40 bolts"), ("4712", "2 nuts")]);
    send(&initech.kafka(), "orders", &[("other", "not for the statement")]);
    send(&globex.kafka(), "orders", &[("4711", "confirmed")]);
    send(&acme.kafka(), "orders", &[("4713", "1 washer")]);
    for (offset, reader) in [(0, "initech"), (0, "globex"), (2, "globex"), (3, "acme"), (4, "globex")] {
        has_signed(&globex.http(), "orders", offset, &format!("received {reader}"));
    }
    globex.says("access grant acme notes");
    fs::write(globex.path("invoice.pdf"), "12345").unwrap();
    globex.says("access grant acme invoices");
    acme.says("partner accept globex");
    globex.says("file send invoices invoice.pdf --name =Müller-4711.pdf --wait");
    create_topic(&globex.kafka(), "notes", 1, &[]).unwrap();
    send(&globex.kafka(), "notes", &[("a", "signed")]);
    has_signed(&globex.http(), "notes", 0, "received acme");
    acme.kill();
    send(&globex.kafka(), "notes", &[("b", "never pulled")]);
    has_signed(&globex.http(), "notes", 1, "sent globex");

    let audit = globex.run("audit --topic orders --json").text();
    let month = &audit.split_once("\"sent\":\"").unwrap().1[..7];
    let statement = format!("statement --partner acme --month {month}");
    let said = globex.says(&statement);
    let words = |line: &str| Vec::from_iter(line.split_whitespace().map(str::to_owned));
    let totals = Vec::from_iter(said.lines().map(words).filter(|line| line.first().is_some_and(|it| it == "total")));
    let counts = Vec::from_iter(totals.iter().map(|line| [1, 2, 3, 5].map(|at| line[at].as_str())));
    assert_eq!(counts, [["3", "3", "1", "3"], ["2", "3", "0", "2"]], "{said}");
    for missing in
        ["globex.notes, partition 0: not signed for: 1 from globex to acme, at offsets 1 to 1", "is not over"]
    {
        assert!(said.contains(missing), "{said}");
    }
    let first = rows(&globex, &format!("statement-acme-{month}"));
    let expected = [
        "sent acme.orders 3 3 batch signed for",
        "received acme.orders 0 1 batch signed for",
        "received acme.orders 4 4 batch signed for",
        "sent globex.invoices 1 1 file signed for",
        "sent globex.notes 0 0 batch signed for",
        "sent globex.notes 1 1 batch not signed for",
    ];
    assert_eq!(first, expected);
    let table = fs::read_to_string(globex.path(&format!("statement-acme-{month}/statement.csv"))).unwrap();
    let named = ".receipt,'=Müller-4711.pdf,5994471abb01112afcc18159f6cc74b4f511b99806da59b3caf5a9c173cacfc5\r\n";
    assert!(table.contains(",receipt,file_name,file_sha256\r\n") && table.contains(named), "{table}");
    assert!(!said.contains("no name for"), "{said}");
    let (_, without_login) = http::get(&globex.http(), &format!("/v1/statement?partner=acme&month={month}")).unwrap();
    assert!(
        without_login.contains("no name for 1 sent file: names need a login") && !without_login.contains("4711.pdf")
    );

    globex.refuses(&statement, "exists: remove it");
    globex.refuses("statement --partner acme --month 2027-13", "as in 2027-01");
    globex.refuses("statement --partner nobody --month 2027-01 -o no", "nobody has never been in the network");
    globex.refuses("statement --partner globex --month 2027-01 -o no", "name the other organisation");
    assert!(!globex.path("no").exists());
    let earlier = globex.says("statement --partner acme --month 2020-02");
    assert!(earlier.contains("From acme to globex: nothing") && earlier.contains("Missing: nothing"), "{earlier}");

    // The newest batches of a busy topic are never certified.
    let kafka = globex.kafka();
    let busy = vec![text("busy"); 100];
    let said = eventually("a statement comes before a certificate", LIMIT, || {
        let said = thread::scope(|scope| {
            let producing = scope.spawn(|| produce(&kafka, "notes", &[("batch.num.messages", "1")], &busy));
            let mut said = String::new();
            while !producing.is_finished() && !said.contains("not certified") {
                said = globex.says(&format!("{statement} -o busy"));
                fs::remove_dir_all(globex.path("busy")).unwrap();
            }
            said
        });
        said.contains("not certified").then_some(said)
    });
    assert!(said.contains("globex.notes, partition 0: not certified: "), "{said}");

    acme.start();
    acme.says("access revoke globex orders");
    eventually("the topic is revoked", LIMIT, || (!topics(&globex.kafka()).contains_key("orders")).then_some(()));
    delete_topic(&acme.kafka(), "orders").unwrap();
    acme.says("remove globex");
    globex.shows("REMOVED");
    globex.says(&format!("{statement} -o afterwards"));
    assert_eq!(rows(&globex, "afterwards")[..3], expected[..3]);
}

/// The gist of a statement's table. Its receipts must prove exactly these batches, and no other partner's deliveries.
fn rows(machine: &Machine, folder: &str) -> Vec<String> {
    let folder = machine.path(folder);
    let table = fs::read_to_string(folder.join("statement.csv")).unwrap();
    assert!(table.starts_with("\u{feff}direction,topic,") && !table.contains("initech"), "{table}");
    let rows = Vec::from_iter(table.lines().skip(1).map(|row| Vec::from_iter(row.split(','))));
    let mut proved = BTreeSet::new();
    for receipt in files(&folder, "receipt") {
        let verdict: Value = serde_json::from_str(&verified(&receipt, &folder.join("genesis.json"))).unwrap();
        for story in verdict["stories"].as_array().unwrap() {
            assert!(!story["events"].to_string().contains("initech"), "{story}");
            proved
                .insert((receipt.file_name().unwrap().to_str().unwrap().to_owned(), story["first_offset"].to_string()));
        }
    }
    assert_eq!(proved, rows.iter().map(|row| (row[13].to_owned(), row[3].to_owned())).collect());
    rows.iter().map(|row| [0, 1, 3, 4, 5, 10].map(|at| row[at]).join(" ")).collect()
}
