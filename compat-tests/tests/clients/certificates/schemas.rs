//! Tests the schemas that certificates carry: from a node, from its web page, and from a receipt archive with a filter.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::PathBuf;
use std::{fs, thread};

use serde_json::{Value, json};
use waybill_compat_tests::browser::{Browser, Engine};
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{delete_topic, produce_together};
use waybill_compat_tests::records::Record;
use waybill_compat_tests::schemas::framed;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{command, disk, turn};

use super::browsers::{GOOD, REFUSED, Reader};
use super::{BOTH_SIGNED, Companies, configure, edits, has, json};
use crate::clients::web::PASSWORD;
use crate::clients::web::client::Door;

const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"buyer","type":"Party"},
    {"name":"total","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}}]}"#;
const PARTY: &str = r#"{"type":"record","name":"Party","fields":[{"name":"name","type":"string"}]}"#;
const UNRELATED: &str = r#"{"type":"record","name":"Unrelated","fields":[]}"#;
const SHARES_SCHEMAS: [(&str, &str); 2] = [("waybill.schemas", "acme"), ("waybill.schemas.key.subjects", "none")];
const CARRIED: &str = "This file carries schemas 6, 7, which acme signed for this topic.";
const DECODED: &str = "&quot;total&quot;: 1499.40";
const EXPORT: &str = "receipt export --partition 0 --offset 1 --topic";

/// Serves fixed answers in place of acme's registry, and returns its URL. Schema 7 is an order, which refers to 6.
fn registry() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let answer = |path: &str| match Vec::from_iter(path.split(['/', '?']))[1..] {
        ["schemas", "ids", id, "versions", ..] => {
            let version: u32 = id.parse().unwrap();
            json!([{ "subject": "orders-value", "version": version }, { "subject": "returns-value", "version": version }])
        }
        ["schemas", "ids", "7", ..] => {
            json!({ "schema": ORDER, "references": [{ "name": "Party", "subject": "party", "version": 1 }] })
        }
        ["subjects", "party", ..] => json!({ "id": 6, "schema": PARTY }),
        _ => json!({ "schema": UNRELATED }),
    };
    thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            let head = Vec::from_iter(
                BufReader::new(&socket).lines().map_while(Result::ok).take_while(|line| !line.is_empty()),
            );
            let Some(path) = head.first().and_then(|line| line.split(' ').nth(1)) else { continue };
            let body: Value = answer(path);
            // A node that has given up asks again.
            _ = write!(socket, "HTTP/1.0 200 OK\r\nContent-Type: application/json\r\n\r\n{body}");
        }
    });
    url
}

/// Two topics have an unrelated record at offset 0, and an order at offset 1. globex archives only `orders`. Also
/// returns the address of acme's web page.
fn with_orders() -> (Companies, String) {
    let mut acme = Machine::default();
    acme.says(&format!("init acme {}", acme.flags(true)));
    configure(&acme, &format!("schema.registry.url = '{}'", registry()));
    let web = Door::add_to(&acme.path("node/node.toml")).address;
    acme.start();
    let globex = Machine::guest(&acme.invite("globex"), true);
    configure(
        &globex,
        "[receipt.archive]\npath = '../archive'\ncontent = true\ninterval.ms = 200\ntopics = ['orders']",
    );
    globex.node().reload();
    let companies = Companies { acme, globex };
    let record = |key: &str, value| [Record { key: Some(key.into()), value: Some(value), ..Record::default() }];
    for topic in ["orders", "returns"] {
        companies.send(topic, &SHARES_SCHEMAS, &[], &record("4710", framed(5, b"")));
        let order = framed(7, b"\x18M\xc3\xbcller GmbH\x06\x02\x49\xb4");
        produce_together(&companies.acme.kafka(), topic, &[], &record("4711", order));
    }
    (companies, web)
}

/// The page with the schemas of the other topic, which are the same schemas from the same organisation.
fn with_foreign_schemas(companies: &Companies, page: &str) -> String {
    let other = companies.export(&format!("{EXPORT} returns"), "return.html", CARRIED);
    edits::with_block(page, "schemas", &edits::block(&other, "schemas"))
}

#[test]
fn a_certificate_proves_the_schemas_of_its_record_and_has_no_others() {
    let _turn = turn::take();
    let (companies, _) = with_orders();
    let Companies { acme, globex } = &companies;
    let page = companies.export(&format!("{EXPORT} orders"), "order.html", BOTH_SIGNED);
    assert!([CARRIED, DECODED, "(Avro, schema 7)"].iter().all(|text| page.contains(text)));
    assert!(!has(&edits::block(&page, "schemas"), "Unrelated"));
    let verified = acme.says("receipt verify order.html");
    assert!(verified.contains("page is unchanged") && verified.contains("\"total\": 1499.40"), "{verified}");
    acme.says("receipt certificate order.html -o again.html");
    assert!(fs::read_to_string(acme.path("again.html")).unwrap().contains(DECODED));

    // A page that claims another release is not compared, but its schemas are still checked.
    for (forged, reason) in [
        (with_foreign_schemas(&companies, &page), "the certificate's schemas: they belong to another topic"),
        (edits::in_schemas(&page, br#"scale\":2"#, br#"scale\":0"#), "does not match the commitment"),
    ] {
        companies.write("forged.html", forged.replacen("content=\"waybill ", "content=\"waybill 9", 1));
        acme.refuses("receipt verify forged.html", reason);
        assert_eq!(json(&acme.run("receipt verify forged.html --json"))["valid"], false);
    }

    // The archive has the schemas of `orders` alone, and they outlive the topic.
    let archive = globex.path("archive");
    let receipt_with = |text: &str| -> PathBuf {
        let is_it =
            |file: &PathBuf| file.extension().is_some_and(|it| it == "receipt") && has(&fs::read(file).unwrap(), text);
        eventually(&format!("the archive has {text}"), LIMIT, || {
            archive.exists().then(|| disk::files(&archive))?.into_iter().find(is_it)
        })
    };
    let order = receipt_with("ller GmbH");
    let schema = receipt_with("logicalType");
    delete_topic(&acme.kafka(), "orders").unwrap();
    let cut = format!("--key 4711 --genesis {} -o cut.html", archive.join("genesis.json").display());
    globex.says(&format!("receipt certificate {} {cut}", order.display()));
    let page = fs::read_to_string(globex.path("cut.html")).unwrap();
    assert!(page.contains(CARRIED) && page.contains(DECODED) && !has(&edits::block(&page, "schemas"), "Unrelated"));
    assert!(globex.says("receipt verify cut.html").contains("page is unchanged"));
    let of_schemas = disk::files(&archive)
        .into_iter()
        .filter_map(|file| Some(file.to_str()?.split_once("_schemas_")?.1[..32].to_owned()));
    assert_eq!(BTreeSet::from_iter(of_schemas).len(), 1);

    fs::copy(&order, globex.path("alone.receipt")).unwrap();
    assert!(
        globex
            .says(&format!("receipt certificate alone.receipt {cut}"))
            .contains("lacks a schema that its records name: 7")
    );
    assert!(fs::read_to_string(globex.path("cut.html")).unwrap().contains("schema 7 is missing"));
    let party = receipt_with(r#""subject":"party","version":1,"id":6"#);
    globex.says(&format!(
        "receipt certificate alone.receipt {cut} --schemas {} --schemas {}",
        schema.display(),
        party.display()
    ));
    assert!(fs::read_to_string(globex.path("cut.html")).unwrap().contains(DECODED));
}

#[test]
#[ignore = "needs Chromium"]
fn chromium_decodes_avro_only_by_a_proved_schema() {
    let _turn = turn::take();
    let (companies, web) = with_orders();
    let reader = Reader { browser: Browser::of(Engine::Chromium), engine: Engine::Chromium, companies };
    let companies = &reader.companies;
    companies.acme.says("receipt checker -o checker.html");
    let page = companies.export(&format!("{EXPORT} orders"), "order.html", BOTH_SIGNED);
    let said = [GOOD, CARRIED, "(Avro, schema 7)", r#"{ "buyer": { "name": "Müller GmbH" }, "total": 1499.40 }"#];
    reader.both_say("order.html", &said);

    command::run(&mut companies.acme.command("password root"), PASSWORD.as_bytes(), LIMIT).expect_success("a password");
    reader.browser.sign_in(&web, "root", PASSWORD);
    reader.browser.open(&format!("https://{web}/ui/receipt?topic=orders&partition=0&offset=1"));
    let link = "[...document.links].find(it => it.text.startsWith('as a certificate'))";
    let downloaded = reader.browser.run(&format!("return fetch({link}.href).then(it => it.text())"));
    companies.write("web.html", downloaded.as_str().unwrap());
    reader.both_say("web.html", &said);

    for (forged, reason) in [
        (with_foreign_schemas(companies, &page), "its schemas belong to another topic"),
        (edits::in_schemas(&page, br#"scale\":2"#, br#"scale\":0"#), "its content is not what acme signed"),
        (
            edits::in_schemas(&page, b"waybill.schemas\0\0\0\x04acme", b"waybill.schemas\0\0\0\x04acne"),
            "a root has certified",
        ),
    ] {
        companies.write("forged.html", forged);
        reader.both_say("forged.html", &[REFUSED, reason]);
        assert!(!reader.opened("forged.html").contains("Müller"));
    }
}
