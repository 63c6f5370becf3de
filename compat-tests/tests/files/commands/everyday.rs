//! Tests sending files, folders and pipes between two organisations, and the usual mistakes.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;

use serde_json::json;
use waybill_compat_tests::librdkafka::{create_topic, topic_setting};
use waybill_compat_tests::network::Data;
use waybill_compat_tests::{command, http, turn};

use super::{MIB, User, content};

#[test]
fn files_and_folders_travel_between_organisations() {
    let _turn = turn::take();
    let data = Data::new();
    let network = data.start();
    let acme = User::at(network.kafka("acme"));
    let globex = User::at(network.kafka("globex"));
    one_file(&acme, &globex);
    a_folder(&acme, &globex);
    names_stay_in_the_folder(&acme, &globex);
    mistakes(&acme, &globex);

    let listing = r#"{"topic":"drop","prefix":"","after":""}"#;
    assert_eq!(http::post(network.http("acme"), "/v1/files/list", listing).unwrap().0, 405);
    assert!(!network.log().contains("prüfung"));
}

fn one_file(acme: &User, globex: &User) {
    acme.write("prüfung.pdf", "first");
    acme.succeeds("send drop prüfung.pdf --config retention.ms=86400000 --wait", "Received by globex.");
    assert_eq!(topic_setting(&acme.server, "drop", "retention.ms").as_deref(), Some("86400000"));
    let listed = acme.list("drop");
    let offset = listed[0]["offset"].as_u64().unwrap();
    let time = listed[0]["time"].as_str().unwrap();
    let row = json!({"name": "prüfung.pdf", "size": 5, "sender": "acme", "offset": offset, "time": time, "received_by": ["globex"], "full_name": "acme.drop"});
    assert_eq!(listed, [row]);
    acme.succeeds("ls drop", "5  acme    globex       prüfung.pdf");
    acme.succeeds("send drop prüfung.pdf --config retention.ms=86400000", "Skipped prüfung.pdf");
    assert_eq!(acme.list("drop"), listed);
    acme.succeeds("send drop prüfung.pdf --metadata order=7", "Sent");
    acme.write("prüfung.pdf", "other");
    acme.succeeds("send drop prüfung.pdf --metadata order=7 --wait", "Sent");
    globex.succeeds("get drop prüfung.pdf -o .", "Fetched");
    assert_eq!(globex.read("prüfung.pdf"), b"other");

    for size in [0, 4 * MIB] {
        acme.run("send drop - --name piped --wait", &content(size, 1)).expect_success("a pipe");
        assert!(globex.run("get drop piped -o -", &[]).expect_success("to a pipe").stdout == content(size, 1));
    }
    assert_eq!(command::into_closed_pipe(&mut globex.command("get drop piped -o -")), (Some(0), String::new()));

    globex.fails("rm drop piped", "does not let globex write");
    acme.fails("rm drop missing piped", "missing: there is no such file");
    acme.succeeds("rm drop prüfung.pdf --erase --reason request-17", "Erased 3 versions");
    assert!(acme.list("drop").is_empty());
}

fn a_folder(acme: &User, globex: &User) {
    // More than a page of a listing, and each way in which a file can travel.
    let sizes = (0..301).map(|number| number * 7).chain([100_000, 2 * MIB, 5 * MIB]);
    let files: Vec<_> =
        sizes.enumerate().map(|(at, size)| (format!("{}/a b {at}", at % 3), content(size, at as u8))).collect();
    files.iter().for_each(|(name, bytes)| acme.write(&format!("scans/{name}"), bytes));
    acme.write("scans/.waybill-1.part", "half");
    symlink("../prüfung.pdf", acme.path("scans/link")).unwrap();
    acme.succeeds("send drop ./scans/ --prefix 2026/ --wait", "link: skipped");
    acme.succeeds("send drop scans --name 2026/scans", "Skipped 304 files");
    assert_eq!(globex.list("drop 2026/scans/").len(), files.len());
    globex.succeeds("get drop 2026/scans -o copy", "Fetched 304 files");
    assert!(files.iter().all(|(name, bytes)| globex.read(&format!("copy/{name}")) == *bytes));
    globex.write("copy/1/a b 4", "an edit that keeps its size!");
    globex.succeeds("get drop 2026/scans/ -o copy", "Skipped 303 files");
    assert_eq!(globex.read("copy/1/a b 4"), files[4].1);
    assert_eq!(globex.entries("copy"), ["0", "1", "2"]);
    globex.fails("get drop 2026/sca -o copy", "no file or folder");
    globex.fails("get drop 2026 -o -", "is a folder");
    globex.fails("get drop 2026 -o prüfung.pdf", "is a folder");
}

fn names_stay_in_the_folder(acme: &User, globex: &User) {
    globex.write("outside/kept", "ours");
    fs::create_dir(globex.path("inside")).unwrap();
    symlink("../outside", globex.path("inside/folder")).unwrap();
    symlink("../outside/kept", globex.path("inside/link")).unwrap();
    // As on a disk that ignores letter case.
    globex.write("inside/Good", "Good");
    fs::hard_link(globex.path("inside/Good"), globex.path("inside/good")).unwrap();
    let absolute = globex.path("outside/absolute").display().to_string();
    let refused = ["../outside/kept", "a/../../outside/new", &absolute, "folder/kept", "link", "good"];
    for name in ["Good"].into_iter().chain(refused) {
        acme.run(&format!("send drop - --name odd/{name} --wait"), name.as_bytes()).expect_success(name);
    }
    let said = globex.fails("get drop odd -o inside", "6 files failed");
    assert!(refused.iter().all(|name| said.contains(&format!("odd/{name}: "))), "{said}");
    assert_eq!((globex.entries("outside"), globex.read("outside/kept")), (vec!["kept".into()], b"ours".into()));
    assert_eq!(globex.entries("inside"), ["Good", "folder", "good", "link"]);
    assert_eq!(globex.read("inside/good"), b"Good");
    acme.succeeds("send drop prüfung.pdf --name a//b", "no sink will take this file");
}

fn mistakes(acme: &User, globex: &User) {
    create_topic(&acme.server, "orders", 1, &[]).unwrap();
    ["one/a", "two/a", "lines/a\nb", "latin/a"].iter().for_each(|name| acme.write(name, "a"));
    fs::write(acme.path("latin").join(OsStr::from_bytes(b"\xe4")), "a").unwrap();
    for (line, saying) in [
        ("send new missing", "missing: No such file"),
        ("send new -", "need --name"),
        ("send new one two --name x", "--prefix"),
        ("send new one/a two/a", "both be called a"),
        ("send new lines", "control characters"),
        ("send new latin", "not UTF-8"),
        (&format!("send new one --prefix {}", "x".repeat(1024)), "1 to 1024 bytes"),
        (&format!("send new one --metadata a={}", "x".repeat(4096)), "metadata can have"),
        ("send new one --metadata a", "KEY=VALUE"),
        ("send new one --config retention=1", "unknown topic setting"),
        ("ls new", "no topic 'new'"),
        ("send a/b one", "a topic name may only contain"),
        ("send orders one", "topic of records"),
        ("send drop one --config retention.ms=5000", "exists without retention.ms=5000"),
        ("get drop one/a -o x", "no file or folder"),
        ("get drop odd/Good -o no/x", "no: No such file"),
        ("rm drop a --erase", "--reason"),
    ] {
        acme.fails(line, saying);
    }
    globex.fails("send drop prüfung.pdf", "does not let globex write");
}
