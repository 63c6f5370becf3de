//! Tests `waybill topic produce` and `consume` on `waybill dev`.

use std::collections::BTreeMap;
use std::fs;

use rdkafka::producer::{BaseRecord, Producer};
use serde_json::{Value, json};
use waybill_compat_tests::contracts::QUARANTINES_ALL;
use waybill_compat_tests::librdkafka::{
    self, COMPACTED_AT_ONCE, Record, create_partitions, create_topic, keyed, produce, produce_texts, produce_together,
    read_all, text, texts, topics, try_delete_records,
};
use waybill_compat_tests::network::{Data, Network};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{command, operator, transactions, turn};

use super::User;

fn users(network: &Network) -> [User; 2] {
    ["acme", "globex"].map(|organisation| User::at(network.kafka(organisation)))
}

#[test]
fn a_first_record_reaches_a_partner_that_was_waiting_for_its_topic() {
    let _turn = turn::take();
    let data = Data::new();
    let network = data.start();
    let [acme, globex] = users(&network);
    let mut waiting = data.harness().start("first.log", &mut globex.command("topic consume orders --count 1"));
    let words = "topic consume acme.orders --from latest --count 3";
    let following = data.harness().start("following.log", &mut globex.command(words));
    waiting.prints("there is no topic 'orders' yet");
    following.prints("there is no topic 'acme.orders' yet");
    assert_eq!(acme.sends("orders", ""), "Sent 0 records to orders.\n");
    assert_eq!([&acme, &globex].map(|user| user.json("topic list")), [json!([]), json!([])]);

    assert_eq!(acme.sends("orders", "one book\n"), "Sent 1 record to orders: partition 0, offset 0.\n");
    assert!(waiting.wait_for_end().success() && waiting.log().ends_with("\none book\n"), "{}", waiting.log());
    assert_eq!(texts(&read_all(network.kafka("globex"), "orders", &[0], 1)), ["one book"]);
    produce_texts(network.kafka("acme"), "orders", &["two books"]);
    following.prints("one book\ntwo books\n");
    create_partitions(network.kafka("acme"), "orders", 2).expect("a further partition");
    acme.sends("orders --partition 1", "three books");
    following.ends(0, "two books\nthree books\n");

    globex.fails("topic produce acme.orders", "x", "belongs to acme, which does not let globex write to it");
    acme.fails("topic produce orders --partition 2", "x", "orders has no partition 2");
    acme.fails("topic consume orders --partition 2", "", "orders has no partition 2");
    acme.fails("topic consume odrers --until-end", "", "there is no topic 'odrers'");
    acme.fails("topic consume a/b", "", "a topic name may only contain");
    assert_eq!(
        acme.fails("topic consume orders --partition 1 --count 2 --timeout 1", "", "after 1 record"),
        "three books\n"
    );
    assert_eq!(acme.reads("orders --partition 1 --timeout 1"), "three books");
    assert_eq!(command::into_closed_pipe(&mut acme.command("topic consume orders")), (Some(0), String::new()));

    let orphan = data.harness().start("orphan.log", &mut acme.command("topic consume orders"));
    orphan.prints("three books");
    acme.says("topic delete orders --yes");
    orphan.ends(1, "topic 'orders' has been deleted");
}

#[test]
fn keys_headers_and_any_bytes_are_the_same_for_a_kafka_client() {
    let _turn = turn::take();
    let data = Data::new();
    let network = data.start();
    keys_go_where_the_java_client_sends_them(&network);
    bytes_stay_as_they_are(&network);
    bad_input_stops_the_producer_where_it_says(&network);
    a_consumer_begins_and_ends_where_it_is_told(&network);
}

fn keys_go_where_the_java_client_sends_them(network: &Network) {
    let broker = network.kafka("acme");
    let [acme, _] = users(network);
    create_topic(broker, "keyed", 5, &[]).expect("a new topic");
    let keys = Vec::from_iter((0..60).map(|number| format!("{}{number}", "ü".repeat(number % 7))));
    let lines: String = keys.iter().map(|key| format!("{key}\tours\n")).collect();
    assert_eq!(acme.sends(r"keyed --key-separator \t", lines), "Sent 60 records to keyed, in 5 partitions.\n");
    let theirs = librdkafka::producer(broker, &[("partitioner", "murmur2_random")]);
    for (number, key) in keys.iter().enumerate() {
        theirs.send(BaseRecord::with_opaque_to("keyed", number).key(key).payload("theirs")).expect("room in the queue");
    }
    theirs.flush(LIMIT).expect("acknowledged");
    let mut partitions = BTreeMap::<_, Vec<_>>::new();
    for read in read_all(broker, "keyed", &[0, 1, 2, 3, 4], 120) {
        partitions.entry(read.record.key).or_default().push(read.record.partition);
    }
    assert!(partitions.values().all(|both| both.len() == 2 && both[0] == both[1]), "{partitions:?}");
}

fn bytes_stay_as_they_are(network: &Network) {
    let broker = network.kafka("acme");
    let [acme, globex] = users(network);
    let binary = Vec::from_iter((0..=255).cycle().take(200_000));
    acme.sends("bytes --whole --key-hex 00ff --header a=1 --header a=b=c", &binary);
    acme.sends(r"bytes --delimiter \0 --key-separator = --tombstones", b"k=two\nlines\0gone=\0");
    acme.sends(r"bytes --delimiter \n", "\r\n\n");
    let read = Vec::from_iter(read_all(broker, "bytes", &[0], 5).into_iter().map(|read| read.record));
    let headers = vec![("a".into(), Some(b"1".to_vec())), ("a".into(), Some(b"b=c".to_vec()))];
    let first = Record { key: Some(vec![0, 0xff]), value: Some(binary.clone()), headers, ..text("") };
    let expected = [first, keyed("k", Some("two\nlines")), keyed("gone", None), text("\r"), text("")];
    let undated = |record: &Record| Record { timestamp_ms: 0, ..record.clone() };
    assert!(read.iter().map(undated).eq(expected.iter().map(undated)), "{:?}", &read[1..]);
    assert!(globex.run("topic consume bytes --count 1 --delimiter=", b"").stdout == binary);

    let hostile = "\u{1b}]0;title\u{7}\u{9b}2J\u{202e}\r";
    let headers = vec![(hostile.into(), None)];
    for codec in ["gzip", "snappy", "lz4"] {
        let record = Record { key: Some(vec![0x9b]), headers: headers.clone(), timestamp_ms: 1_000, ..text(hostile) };
        produce(broker, "hostile", &[("compression.type", codec)], &[record]);
    }
    let piped = globex.says("topic consume hostile --count 3");
    assert_eq!(piped, format!("{hostile}\n").repeat(3));
    let shown = globex.on_terminal("topic consume hostile --count 1 --print timestamp,key,headers,value", "").text();
    let escaped = r"\u{1b}]0;title\u{7}\u{9b}2J\u{202e}\r";
    assert_eq!(
        shown,
        format!("The topic is acme.hostile.\r\n1970-01-01T00:00:01.000Z\t\\x9b\t{escaped}\t{escaped}\r\n")
    );
    let line = globex.says("topic consume hostile --count 1 --json");
    assert!(line.trim_end().chars().all(|it| it.is_ascii_graphic()), "{line:?}");
    let expected = json!({
        "full_name": "acme.hostile", "partition": 0, "offset": 0, "timestamp_ms": 1000,
        "key": { "base64": "mw==" }, "value": hostile, "headers": [[hostile, null]],
    });
    assert_eq!(serde_json::from_str::<Value>(&line).unwrap(), expected);
}

fn bad_input_stops_the_producer_where_it_says(network: &Network) {
    let [acme, _] = users(network);
    acme.says("topic create small --set max.message.bytes=1000");
    let reason = "record 3 of the input has no key separator. The input is written up to record 2, and no further";
    let said = acme.fails("topic produce small --key-separator : --json", "a:1\nb:2\nc\nd:4\n", reason);
    let said: Value = serde_json::from_str(&said).unwrap();
    assert_eq!(said["partitions"], json!([{ "partition": 0, "records": 2, "first_offset": 0, "last_offset": 1 }]));
    acme.fails("topic produce small", &"x".repeat(990), "max.message.bytes is 1000. Nothing was written");
    let mut endless = acme.command("topic produce small");
    let endless = endless.stdin(fs::File::open("/dev/zero").unwrap()).output().unwrap();
    assert!(String::from_utf8_lossy(&endless.stderr).contains("record 1 of the input is larger"), "{endless:?}");
    assert_eq!(acme.reads("small --until-end"), "1 2");
    // These need several batches.
    assert!(acme.sends("small", "0123456789\n".repeat(200)).contains("offsets 2 to 201"));

    acme.says("topic create documents --set waybill.content=files");
    acme.fails("topic produce documents", "x", "write to it with `waybill file send`");
    acme.run("file send documents - --name note.txt", b"hello").expect_success("send");
    assert_eq!(acme.reads("documents --until-end --print key"), "note.txt");
}

fn a_consumer_begins_and_ends_where_it_is_told(network: &Network) {
    let broker = network.kafka("acme");
    let [acme, _] = users(network);
    let dated =
        (0..6).map(|number| Record { timestamp_ms: 1_700_000_000_000 + number * 60_000, ..text(&number.to_string()) });
    create_topic(broker, "dated", 1, &[("retention.ms", "-1")]).expect("a new topic");
    produce_together(broker, "dated", &[], &Vec::from_iter(dated));
    for (from, expected) in
        [("4", "4 5"), ("-1", "5"), ("-9", "0 1 2 3 4 5"), ("2023-11-14T22:16Z", "3 4 5"), ("latest", ""), ("9", "")]
    {
        assert_eq!(acme.reads(&format!("dated --from {from} --until-end")), expected, "{from}");
    }
    try_delete_records(broker, "dated", 2, LIMIT).expect("deleted");
    let late = acme.run("topic consume dated --from 1 --count 2 --print offset,value --separator =", b"");
    assert!(late.text() == "2=2\n3=3\n" && late.stderr.contains("begins at offset 2"), "{late:?}");
    assert!(acme.run("topic consume __waybill_events --count 1", b"").expect_success("events").text().starts_with('{'));
}

#[test]
fn a_consumer_gets_what_a_kafka_client_would_and_signs_for_no_more() {
    let _turn = turn::take();
    let data = Data::new();
    let network = data.start();
    transactions_are_read_once_committed(&network);
    compacted_and_erased_records_are_passed_over(&network);
    a_lazy_topic_is_pulled_as_far_as_it_is_printed(&data, &network);
    a_quarantined_batch_comes_once_it_is_released(&data, &network);
}

fn transactions_are_read_once_committed(network: &Network) {
    let broker = network.kafka("acme");
    let [acme, globex] = users(network);
    create_topic(broker, "payments", 1, &[]).expect("a new topic");
    let producer = transactions::producer(broker, "till");
    transactions::begin_with(&producer, &["payments"], "aborted");
    transactions::abort(&producer);
    transactions::begin_with(&producer, &["payments"], "committed");
    transactions::commit(&producer);
    transactions::begin_with(&producer, &["payments"], "open");
    acme.sends("payments", "later");
    assert_eq!(acme.reads("payments --until-end"), "committed");
    assert_eq!(acme.reads("payments --until-end --isolation-level read_uncommitted"), "aborted committed open later");
    transactions::commit(&producer);
    assert_eq!(globex.reads("payments --count 3"), "committed open later");
    assert_eq!(acme.reads("payments --until-end"), "committed open later");
}

fn compacted_and_erased_records_are_passed_over(network: &Network) {
    let broker = network.kafka("acme");
    let [acme, _] = users(network);
    create_topic(broker, "prices", 1, &COMPACTED_AT_ONCE).expect("a new topic");
    acme.fails("topic produce prices", "no key", "Nothing was written");
    for line in ["a=1", "b=1", "a=2", "c=1"] {
        acme.sends("prices --key-separator =", line);
    }
    eventually("the topic is compacted", LIMIT, || {
        (acme.reads("prices --until-end --print offset,key --separator =") == "1=b 2=a 3=c").then_some(())
    });

    acme.sends("people", "ann\nbob\ncat\n");
    acme.sends("people", "dan");
    for offsets in ["1", "3"] {
        operator::erase(network.http("acme"), "people", 0, offsets).expect_success("erase");
    }
    assert_eq!(acme.reads("people --until-end"), "ann cat");
}

fn a_lazy_topic_is_pulled_as_far_as_it_is_printed(data: &Data, network: &Network) {
    let [acme, globex] = users(network);
    acme.says("topic create offers --set waybill.pull=lazy");
    for value in ["first", "second", "third"] {
        acme.sends("offers", value);
    }
    let received = || acme.says("audit offers").matches("received by").count();
    assert_eq!(globex.reads("offers --count 1"), "first");
    assert_eq!(globex.reads("offers --from 2 --count 1"), "third");
    eventually("globex has signed for the third", LIMIT, || {
        acme.says("audit offers --from 2").contains("received by").then_some(())
    });
    assert_eq!(received(), 2);

    acme.says("hold place globex offers --reason review");
    eventually("the hold is in force", LIMIT, || {
        let held = globex.run("topic consume offers --from 2 --until-end --retry-for 0", b"");
        (!held.status.success() && held.stderr.contains("put our pulls on hold")).then_some(())
    });
    let patient = data.harness().start("held.log", &mut globex.command("topic consume offers --from 1 --count 1"));
    patient.prints("on hold. Waiting for them");
    acme.says("hold release globex offers --reason reviewed");
    patient.ends(0, "\nsecond\n");
}

fn a_quarantined_batch_comes_once_it_is_released(data: &Data, network: &Network) {
    let [acme, globex] = users(network);
    acme.says("topic create reviewed");
    let module = data.beside("review.wasm");
    fs::write(&module, wat::parse_str(QUARANTINES_ALL).unwrap()).unwrap();
    acme.says(&format!("contract install {} --topic reviewed", module.display()));
    acme.sends("reviewed", "doubtful");
    eventually("globex sees the topic", LIMIT, || topics(network.kafka("globex")).remove("reviewed"));
    assert_eq!(globex.reads("reviewed --until-end"), "");
    acme.says("contract release reviewed --partition 0 --offsets 0");
    assert_eq!(globex.reads("reviewed --count 1"), "doubtful");
}
