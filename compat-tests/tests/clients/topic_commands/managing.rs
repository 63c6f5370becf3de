//! Tests managing topics at two companies that were set up with `init` and `join`.
//!
//! The commands must find their node without any options.

use serde_json::{Value, json};
use waybill_compat_tests::command;
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{produce_texts, read_all, texts, topic_setting, topics};
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};

use super::{User, has_row};

fn json_of(machine: &Machine, words: &str) -> Value {
    serde_json::from_slice(&machine.run(&format!("{words} --json")).expect_success(words).stdout).expect("JSON")
}

#[test]
fn a_topic_is_created_changed_shared_and_deleted() {
    let _turn = turn::take();
    let acme = Machine::founder("acme");
    let globex = Machine::guest(&acme.invite("globex"), true);
    let setting = |name| topic_setting(&acme.kafka(), "orders", name).expect("the topic");

    let created = acme.says("topic create orders --partitions 2 --set retention.ms=90000000 --set flush.ms=1");
    assert!(created.starts_with("Created the topic orders with 2 partitions.\n"), "{created}");
    assert!(created.contains("flush.ms has no effect"), "{created}");
    assert_eq!((topics(&acme.kafka())["orders"], setting("retention.ms")), (2, "90000000".into()));
    acme.refuses("topic create orders", "exists");
    acme.refuses("topic alter orders --partitions 2", "already has 2 partitions.");
    assert_eq!(json_of(&acme, "topic create --topic orders --partitions 9 --if-not-exists")["created"], false);
    acme.refuses("topic create other --set retention.hours=1", "unknown topic setting");
    acme.refuses("topic create other --set compact", "write NAME=VALUE");

    acme.refuses("topic alter orders", "--set");
    acme.refuses("topic alter orders --unset retention", "unknown topic setting");
    acme.refuses("topic alter orders --set retention.ms=1 --set waybill.pull=never --partitions 9", "waybill.pull");
    acme.refuses("topic alter orders --partitions 1", "would not be an increase");
    assert_eq!((topics(&acme.kafka())["orders"], setting("retention.ms")), (2, "90000000".into()));
    acme.says("topic alter orders --set max.message.bytes=5000 --unset retention.ms --partitions 3");
    assert_eq!((topics(&acme.kafka())["orders"], setting("max.message.bytes")), (3, "5000".into()));
    assert_ne!(setting("retention.ms"), "90000000");

    // The producer is early, and still sends each key to its partition of the real topic.
    let input = globex.path("input");
    std::fs::write(&input, "a-little-bit-long-string=from globex\n").unwrap();
    let mut early = globex.command("topic produce acme.orders --key-separator =");
    let early = globex
        .harness()
        .start_redirected("early.log", &mut early, |it| _ = it.stdin(std::fs::File::open(&input).unwrap()));
    early.prints("acme has not granted us writing to 'acme.orders'");
    acme.says("access grant globex orders --write");
    early.ends(0, "Sent 1 record to acme.orders: partition 2, offset 0.");
    assert_eq!(texts(&read_all(&acme.kafka(), "orders", &[2], 1)), ["from globex"]);
    globex.refuses("topic consume acme.orders --count 1", "does not let globex read it");
    acme.says("access grant globex orders");
    produce_texts(&acme.kafka(), "orders", &["from acme"]);
    eventually("globex may read", LIMIT, || {
        let read = command::run(&mut globex.command("topic consume acme.orders --count 2"), b"", LIMIT);
        ["from globex\n", "from acme\n"].iter().all(|line| read.text().contains(line)).then_some(())
    });

    let listed = json_of(&globex, "topic list");
    assert_eq!(
        (&listed[0]["owner"], &listed[0]["readers"], &listed[1]),
        (&json!("acme"), &json!(["globex"]), &Value::Null)
    );
    assert!(has_row(&acme.says("topic list"), "orders acme records 3"));
    let described = json_of(&globex, "topic describe acme.orders");
    assert_eq!((&described["partitions"][2]["next_offset"], &described["writers"]), (&json!(1), &json!(["globex"])));
    let table = acme.says("topic describe orders");
    for row in ["Readers globex", "1 0 0", "2 0 1", "max.message.bytes 5000", "flush.ms 1 (no effect)"] {
        assert!(has_row(&table, row), "{row}: {table}");
    }
    assert!(!table.contains("retention.ms") && acme.says("topic describe orders --defaults").contains("retention.ms"));

    globex.refuses("topic alter acme.orders --partitions 4", "does not let globex change it");
    assert_eq!(json_of(&globex, "topic delete acme.orders --yes")["deleted"], "name");
    acme.refuses("topic delete orders", "It is shared with globex. To do that, repeat the command with --yes");
    let user = User::at(&acme.kafka());
    assert!(!user.on_terminal("topic delete orders", "y\n").status.success());
    assert!(topics(&acme.kafka()).contains_key("orders"));
    user.on_terminal("topic delete orders", "orders\n").expect_success("delete");
    assert!(!topics(&acme.kafka()).contains_key("orders"));
    acme.refuses("topic describe orders", "there is no topic 'orders'");
}
