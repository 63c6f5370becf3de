//! Tests that what the buyer hands on about one supplier names no other.

use super::{exchange, hub};
use crate::common::assert_has;
use crate::receipt_archive;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use std::fs;
use std::path::{Path, PathBuf};
use waybill_sim::{Sim, scenario};

/// Where these files have anything that identifies an organisation. A certificate's data is decoded first.
fn mentions(sim: &mut Sim, organisation: &str, files: &[PathBuf]) -> Vec<String> {
    let mut secrets = sim.identifiers(organisation);
    secrets.push(("its card".into(), b"Flagstone".to_vec()));
    let mut found = Vec::new();
    for file in files {
        let mut bytes = fs::read(file).expect("a file");
        for block in String::from_utf8_lossy(&bytes.clone()).split("<pre hidden id=").skip(1) {
            let encoded = block.split(['>', '<']).nth(1).expect("the block's text").replace('\n', "");
            bytes.extend(STANDARD.decode(encoded).expect("Base64"));
        }
        let there = secrets.iter().filter(|(_, secret)| memchr::memmem::find(&bytes, secret).is_some());
        found.extend(there.map(|(what, _)| format!("{what} in {}", file.display())));
    }
    found
}

#[test]
fn no_genesis_receipt_certificate_statement_or_archive_of_one_supplier_names_its_competitor() {
    scenario(|sim| {
        hub(sim);
        sim.waybill("initech", "org card --name Flagstone-Works --address Flagstone-Road --root initech.root");
        for supplier in ["initech", "globex"] {
            exchange(sim, "acme", supplier, &format!("to-{supplier}"), &[]);
            exchange(sim, supplier, "acme", "invoices", &[]);
        }
        receipt_archive::configure(sim, "acme");
        sim.kill_and_restart(&["acme"]);
        receipt_archive::archives(sim, "acme", &["to-globex", "by globex"]);
        receipt_archive::archives(sim, "acme", &["invoices", "by globex"]);
        sim.send("acme", "to-globex", "b=2");

        let said = sim.waybill("acme", "receipt genesis -o handed.json");
        assert_has(&said, &["It names the founders: acme. It names nobody else."]);
        sim.refuses("acme", "receipt genesis -o acme/genesis.json", "name a new file with -o");
        sim.waybill("acme", "receipt export to-globex -o range.receipt");
        sim.waybill("acme", "receipt export globex.invoices --partition 0 --offset 0 --format 1 -o text.receipt");
        sim.waybill("acme", "receipt export globex.invoices --key a --html -o online.html");
        sim.waybill("acme", "receipt certificate range.receipt -o offline.html");
        sim.waybill("acme", "statement --partner globex --month 2027-01 -o statement");
        let exported = ["range.receipt", "text.receipt", "online.html", "offline.html"];
        for file in exported {
            sim.offline(&format!("receipt verify {file} --genesis handed.json"));
        }
        let in_statement = sim.files("statement", "");
        for receipt in in_statement.iter().filter(|file| file.extension() == Some("receipt".as_ref())) {
            sim.offline(&format!("receipt verify {} --genesis statement/genesis.json", receipt.display()));
        }

        let mut handed = sim.files("acme.share", "receipts");
        handed.retain(|file| !file.to_string_lossy().contains("initech"));
        assert!(handed.iter().any(|file| file.ends_with("genesis.json")), "{handed:?}");
        handed.extend(exported.into_iter().chain(["handed.json"]).map(PathBuf::from).chain(in_statement));
        assert_eq!(mentions(sim, "initech", &handed), [""; 0]);

        // The search does find what is there.
        assert_has(&mentions(sim, "globex", &handed).join("\n"), &["in offline.html", "in range.receipt"]);
        assert!(!mentions(sim, "initech", &[Path::new("acme/genesis.json").into()]).is_empty());
    });
}
