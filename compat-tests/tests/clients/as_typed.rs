//! Tests the commands that need a real shell, standard input or home directory, as people use them.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use waybill_compat_tests::binary;
use waybill_compat_tests::command::{self, Finished};
use waybill_compat_tests::companies::{Machine, at_home};
use waybill_compat_tests::contracts::QUARANTINES_ALL;
use waybill_compat_tests::librdkafka::{Record, keyed, produce_together, read_all, text, texts};
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};

/// Runs a line of `bash` on a machine, in which `waybill` is the program under test.
fn shell(machine: &Machine, line: &str) -> Finished {
    let mut bash = Command::new("bash");
    at_home(&mut bash, &machine.path(""));
    bash.args(["-o", "pipefail", "-c", &format!(r#"waybill() {{ "$PROGRAM" "$@"; }}; {line}"#)]);
    command::run(bash.env("PROGRAM", binary::waybill()), b"", LIMIT)
}

#[track_caller]
fn refuses(machine: &Machine, line: &str, reason: &str) {
    let finished = shell(machine, line);
    assert!(!finished.status.success() && finished.stderr.contains(reason), "{line}: {reason}? {finished:?}");
}

/// A topic's records as `topic consume --json` prints them, without the name of the topic.
fn records(machine: &Machine, topic: &str) -> Vec<Value> {
    let printed = machine.run(&format!("topic consume {topic} --until-end --json")).expect_success("consume").text();
    let mut all = Vec::from_iter(printed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()));
    all.iter_mut().for_each(|record| record["full_name"] = Value::Null);
    all.sort_by_key(|record| (record["partition"].as_u64(), record["offset"].as_u64()));
    all
}

#[test]
fn records_come_from_files_as_editors_save_them_and_a_topic_is_copied_whole() {
    let _turn = turn::take();
    let acme = Machine::founder("acme");
    let saved = "\u{feff}anna:Berlin\r\nbob:MSH\rPID\r\nanna:\r\n\r\n";
    let utf16 = Vec::from_iter(saved.encode_utf16().flat_map(u16::to_le_bytes));
    for (topic, bytes) in [("notepad", saved.as_bytes()), ("excel", &utf16)] {
        fs::write(acme.path("people.txt"), bytes).unwrap();
        let sent = shell(&acme, &format!("waybill topic produce {topic} --key-separator : --tombstones < people.txt"));
        assert!(sent.expect_success("produce").stderr.contains("Left out 1 blank line"));
        let pairs = Vec::from_iter(records(&acme, topic).iter().map(|it| json!([it["key"], it["value"]])));
        assert_eq!(json!(pairs), json!([["anna", "Berlin"], ["bob", "MSH\rPID"], ["anna", null]]));
    }
    shell(&acme, r"printf '\xef\xbb\xbfa\r\n\n' | waybill topic produce exact --delimiter '\n'")
        .expect_success("exact");
    assert_eq!(texts(&read_all(&acme.kafka(), "exact", &[0], 2)), ["\u{feff}a\r", ""]);

    acme.says("topic create source --partitions 2");
    let headers = vec![("flag".into(), None), ("raw".into(), Some(vec![0xff]))];
    let odd = [
        Record { partition: 1, key: None, timestamp_ms: 1_700_000_000_000, headers, ..text("no key") },
        Record { partition: 1, key: Some(vec![0xff, 0]), ..text("") },
        Record { partition: 0, ..keyed("", None) },
    ];
    produce_together(&acme.kafka(), "source", &[], &odd);
    let copy = |options| format!("waybill topic consume source --until-end --json | waybill topic produce {options}");
    acme.says("topic create copy --partitions 2");
    shell(&acme, &copy("copy --from-json --keep-partitions")).expect_success("the copy");
    assert_eq!(records(&acme, "copy"), records(&acme, "source"));
    refuses(&acme, &copy("narrow --from-json --keep-partitions"), "which the topic lacks");
    refuses(&acme, r#"echo '{"key":"a"}' | waybill topic produce copy --from-json"#, "missing field `value`");

    fs::write(acme.path("review.wasm"), wat::parse_str(QUARANTINES_ALL).unwrap()).unwrap();
    acme.says("contract install review.wasm --topic exact");
    shell(&acme, "echo doubtful | waybill topic produce exact").expect_success("a quarantined record");
    assert!(acme.says("topic consume exact --until-end").contains("a quarantine holds back 1 further offset"));
}

#[test]
fn a_preview_that_is_repeated_with_yes_erases_nothing_that_it_has_not_shown() {
    let _turn = turn::take();
    let acme = Machine::founder("acme");
    let globex = Machine::guest(&acme.invite("globex"), true);
    acme.says("access grant globex people --write");
    acme.trade("globex", &globex, "people");
    let send = |records: &[Record], count| {
        produce_together(&globex.kafka(), "acme.people", &[], records);
        eventually("acme has them", LIMIT, || {
            (read_all(&acme.kafka(), "people", &[0], 0).len() == count).then_some(())
        });
    };
    send(&[keyed("O'Neil, Ann", Some("first"))], 2);
    let erase = r#"waybill payload erase people --key "O'Neil, Ann" --reason 'she has asked'"#;
    let preview = shell(&acme, erase);
    send(&[keyed("O'Neil, Ann", Some("second")), keyed("bob", Some("neighbour"))], 4);

    let repeated = shell(&acme, &format!("{erase} --yes"));
    assert!(!repeated.status.success() && repeated.text().contains("NEIGHBOUR"), "{repeated:?}");
    shell(&acme, preview.stderr.lines().last().unwrap()).expect_success("the printed command");
    assert_eq!(texts(&read_all(&acme.kafka(), "people", &[0], 3)), ["one book", "second", "neighbour"]);
    shell(&acme, &format!("{erase} --yes")).expect_success("an erasure that no preview is open for");
    assert_eq!(texts(&read_all(&acme.kafka(), "people", &[0], 1)), ["one book"]);

    // A command never takes the machine's only node for the one that it was given.
    acme.refuses("remove globex --data-dir stopped-dev", "cannot be changed");
    acme.refuses(&format!("address 127.0.0.1:1 --node {}", globex.http()), "is a node of globex");
    let stranger = Machine::founder("initech");
    let foreign = stranger.path("node/genesis.json");
    stranger.refuses(&format!("network sync {} --node {}", foreign.display(), acme.http()), "another network");
}

#[test]
fn times_days_and_outputs_mean_what_the_shell_user_expects() {
    let _turn = turn::take();
    let acme = Machine::founder("acme");
    fs::write(acme.path("prices.csv"), "bolts,4\n").unwrap();
    acme.says("file send prices prices.csv");

    let on_terminal = shell(&acme, r#"SHELL=/bin/sh script -qec '"$PROGRAM" file ls prices' /dev/null"#);
    assert!(on_terminal.text().contains("The topic is acme.prices."), "{on_terminal:?}");
    assert_eq!(acme.run("file ls prices").stderr, "");

    let audit = "waybill audit --until '2027-12-31 17:00'";
    shell(&acme, &format!("TZ=UTC {audit}")).expect_success("a machine in UTC");
    refuses(&acme, &format!("TZ=Europe/Berlin {audit}"), "2027-12-31T17:00+01:00");
    let feed = acme.says("feed prices --by 09:00 --zone UTC --days Sun-Tue,fri");
    assert!(feed.contains("on sun, mon, tue, fri"), "{feed}");

    acme.refuses("file get prices prices.csv --own-copy -o copy", "prices is private");
    let _globex = Machine::guest(&acme.invite("globex"), false);
    acme.says("access grant globex offers");
    acme.says("file send offers prices.csv");
    shell(&acme, "echo earlier > all; waybill file get offers prices.csv --own-copy -o - >> all").expect_success("get");
    assert_eq!(fs::read_to_string(acme.path("all")).unwrap(), "earlier\nbolts,4\n");
    for report in ["keys list", "config check", "network show node/genesis.json", "--help"] {
        refuses(&acme, &format!("waybill {report} > /dev/full"), "the output cannot be written");
    }
    let sent = shell(&acme, "mkdir d; ln -s ../all d/link; waybill file send prices d --json").expect_success("send");
    assert_eq!(serde_json::from_slice::<Value>(&sent.stdout).unwrap()["skipped"][0]["path"], "d/link");
    refuses(&acme, r"printf 'a\0=\0\n\0b\0' | waybill topic produce t --key-separator =", "looks like UTF-16");
    refuses(&acme, r#"echo '{"value":{"x":1}}' | waybill topic produce t --from-json"#, "expected a string, or bytes");
    acme.refuses("dev --port 0 --data-dir dev --only acme --without acme", "no node would run");
}
