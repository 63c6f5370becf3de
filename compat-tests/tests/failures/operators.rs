//! Tests the messages for an operator's first mistakes. Each must say what is wrong, where, and what to do.

use std::fs;
use std::path::Path;

use waybill_compat_tests::binary;
use waybill_compat_tests::command::{self, Finished};
use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::wait::LIMIT;

const MISCONFIGURED: i32 = 78;
const CHECK: [&str; 3] = ["config", "check", "acme/node.toml"];
const RUN: [&str; 3] = ["node", "--config", "acme/node.toml"];

fn with(organisations: &Organisations, arguments: &[&str], variables: &[(&str, &str)]) -> Finished {
    let mut waybill = binary::command(arguments);
    command::run(waybill.current_dir(organisations.path()).envs(variables.iter().copied()), b"", LIMIT)
}

#[track_caller]
fn assert_says(finished: &Finished, code: i32, parts: &[&str]) {
    assert_eq!(finished.status.code(), Some(code), "{}", finished.stderr);
    for part in parts {
        assert!(finished.stderr.contains(part), "{part} is not in: {}", finished.stderr);
    }
}

#[test]
fn config_check_finds_what_would_go_wrong() {
    let organisations = Organisations::new();
    let check = |variables: &[(&str, &str)]| with(&organisations, &CHECK, variables);
    let missing = organisations.try_waybill(&["config", "check", "nod.toml"]);
    assert_says(&missing, MISCONFIGURED, &["nod.toml cannot be read", "waybill config example"]);
    let misspelt = check(&[("WAYBILL_NUM_PARTITION", "3")]);
    assert_says(&misspelt, MISCONFIGURED, &["WAYBILL_NUM_PARTITION is not a setting: is it WAYBILL_NUM_PARTITIONS?"]);
    assert_says(&check(&[("WAYBILL_SERVICE_HOST", "127.0.0.1")]), 0, &["warning", "WAYBILL_SERVICE_HOST"]);
    assert_says(&check(&[("WAYBILL_DEFAULT_READERS", "glovex")]), 0, &["names glovex, which is not in the network"]);
    assert_says(&check(&[("WAYBILL_KEYS", "root")]), MISCONFIGURED, &["acme/root has no keys", "waybill node init"]);

    let kafka = organisations.kafka("acme");
    let both = check(&[("WAYBILL_HTTP_LISTENER", &kafka), ("WAYBILL_DATA_DIR", "node.toml/data")]);
    assert_says(&both, MISCONFIGURED, &[&format!("http.listener ({kafka}) use the same port"), "cannot be created"]);

    organisations.configure("notary", "payload.keep.erased = 'a court order'");
    let witness = organisations.try_waybill(&["config", "check", "notary/node.toml"]);
    assert_says(&witness, 0, &["notary/node.toml:7: payload.keep.erased has no effect"]);

    for flags in [&[][..], &["--connector"]] {
        let example = organisations.waybill(&[&["config", "example"], flags].concat()).text();
        let edited = example.replace("#: genesis = \"", "genesis = \"../");
        fs::write(organisations.config("acme"), edited).expect("a file of ours");
        organisations.waybill(&[&CHECK, flags].concat());
    }
}

#[test]
fn a_data_directory_serves_one_process_of_one_network() {
    let ours = Organisations::with_nodes(&[("acme", "acme")]);
    let theirs = Organisations::with_nodes(&[("acme", "acme")]);
    ours.configure("acme", "payload.bucket.max.backlog.bytes = 1000000000");
    let node = ours.spawn("acme");
    node.wait_until_ready();
    let log = fs::read_to_string(ours.log("acme")).expect("a log");
    assert!(log.contains("payload.bucket.max.backlog.bytes has no effect: payload.store is not a bucket"), "{log}");
    ours.waybill(&CHECK);

    assert_says(&ours.try_waybill(&RUN), 1, &[&ours.kafka("acme"), "perhaps another waybill"]);
    let other_ports = [
        ("WAYBILL_LISTENERS", "PLAINTEXT://127.0.0.1:0"),
        ("WAYBILL_PEER_LISTENER", "127.0.0.1:0"),
        ("WAYBILL_CONNECTOR_LISTENER", "127.0.0.1:0"),
        ("WAYBILL_HTTP_LISTENER", "127.0.0.1:0"),
    ];
    let in_use = format!("acme/data is in use by another waybill (process {})", node.pid());
    assert_says(&with(&ours, &RUN, &other_ports), 1, &[&in_use]);

    let data = ours.data("acme").display().to_string();
    for command in [CHECK, RUN] {
        let refused = with(&theirs, &command, &[("WAYBILL_DATA_DIR", &data)]);
        assert_says(&refused, MISCONFIGURED, &[&format!("{data} has the data of network trade")]);
    }
    assert_says(&with(&ours, &CHECK, &[("WAYBILL_DATA_DIR", "new")]), 0, &["these keys were used with different data"]);
    node.terminate();
}

/// As Windows PowerShell's `>` writes a file, and without its last line end.
fn save_as_utf_16(file: &Path) {
    let text = format!("\u{feff}{}", fs::read_to_string(file).expect("text").trim_end().replace('\n', "\r\n"));
    fs::write(file, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).expect("a file of ours");
}

#[test]
fn an_organisation_joins_with_files_from_windows_and_is_told_each_step() {
    let organisations = Organisations::new();
    let run = |line: &str| organisations.waybill(&line.split(' ').collect::<Vec<_>>()).text();
    let resave = |file: &str| save_as_utf_16(&organisations.path().join(file));
    fs::write(organisations.path().join("acme/secret"), format!("whsec_{}\n", "A".repeat(32))).expect("a file of ours");
    organisations.configure("acme", "[webhooks.billing]\nurl = 'http://127.0.0.1:1/'\nsecret.file = 'secret'");
    ["genesis.json", "acme/node.toml", "acme/secret"].into_iter().for_each(resave);
    organisations.waybill(&CHECK);

    run("org init initech --root root");
    run("node init --org initech --id 5 --peer-address 127.0.0.1:9094");
    resave("request.json");
    run("org admit request.json --root root");
    let mixed_up = organisations.try_waybill(&["network", "join", "genesis.json", "request.json"]);
    assert_says(&mixed_up, 1, &["request.json is not a valid organisation.json"]);

    run("node init --org initech --id 1 --peer-address 127.0.0.1:9094 --keys first");
    run("org admit request.json --root root -o first");
    let clash =
        organisations.try_waybill(&["network", "create", "--name", "new", "-o", "new.json", "acme/root", "root"]);
    assert_says(&clash, 1, &["acme/root and root both have a node 1", "waybill org dismiss 1"]);
    run("org dismiss 1 --root root");
    resave("root/organisation.json");

    let proposed = run("network join genesis.json root/organisation.json");
    assert!(proposed.contains("still to sign: initech, and 3 of acme, globex, notary, observer"), "{proposed}");
    assert!(proposed.contains("waybill network sync genesis.json"), "{proposed}");
    let signed = ["acme/root", "root", "globex/root", "notary/root"]
        .map(|root| run(&format!("network sign genesis.json --root {root}")));
    assert!(signed[1].contains("still to sign: 2 of globex, notary, observer"), "{}", signed[1]);
    assert!(
        signed[3].contains("all the signatures it needs. It takes effect with: waybill network sync"),
        "{}",
        signed[3]
    );
}
