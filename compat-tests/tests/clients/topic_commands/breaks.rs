//! Tests the topic commands with connections that break, a node that is killed, and more input than fits in memory.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::harness::{BackgroundProcess, Harness};
use waybill_compat_tests::librdkafka::{commit, committed, create_topic, read_all, texts};
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::process::peak_resident_bytes;
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};

use super::User;

/// Listens in front of a node. On its first connections it drops the answer that comes after 20 kB have passed, and
/// hangs up.
fn unreliable(broker: &str, connections: usize) -> User {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let broker = broker.to_owned();
    let user = User::at(&listener.local_addr().unwrap().to_string());
    let relay = |mut from: TcpStream, mut to: TcpStream, passed: Arc<AtomicUsize>, limit: usize| {
        let mut buffer = [0; 4096];
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            if passed.fetch_add(count, Ordering::SeqCst) > limit || to.write_all(&buffer[..count]).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    };
    thread::spawn(move || {
        for (number, client) in listener.incoming().flatten().enumerate() {
            let node = TcpStream::connect(&broker).unwrap();
            let passed = Arc::<AtomicUsize>::default();
            let from = client.try_clone().unwrap();
            let to = node.try_clone().unwrap();
            let counted = passed.clone();
            thread::spawn(move || relay(from, to, counted, usize::MAX));
            thread::spawn(move || relay(node, client, passed, if number < connections { 20_000 } else { usize::MAX }));
        }
    });
    user
}

fn numbered(numbers: std::ops::Range<usize>) -> String {
    numbers.map(|number| format!("{number:0100}\n")).collect()
}

fn start_producer(harness: &Harness, user: &User, topic: &str) -> BackgroundProcess {
    let mut command = user.command(&format!("topic produce {topic}"));
    harness.start_redirected("produce.log", &mut command, |command| _ = command.stdin(Stdio::piped()))
}

fn feed(producer: &mut BackgroundProcess, text: &str) {
    producer.stdin().as_mut().expect("piped").write_all(text.as_bytes()).expect("the producer reads");
}

#[test]
fn lost_answers_repeat_no_record_and_large_input_takes_little_memory() {
    let _turn = turn::take();
    let machine = Machine::founder("acme");
    let broker = &machine.kafka();
    let acme = User::at(&machine.kafka());
    let input = numbered(0..20_000);
    let sent = unreliable(broker, 3).run("topic produce numbers", input.as_bytes()).expect_success("produce");
    assert!(sent.stderr.contains("broke; trying again") && sent.text().contains("offsets 0 to 19999"), "{sent:?}");
    assert!(texts(&read_all(broker, "numbers", &[0], 20_000)).iter().eq(input.lines()));
    let read = unreliable(broker, 3).run("topic consume numbers --until-end", b"").expect_success("consume");
    assert!(read.stderr.contains("broke; trying again") && read.text() == input, "{}", read.stderr);

    let unsure = "Of the first 1 record, those for partition 0 may or may not be written. Nothing later was sent";
    unreliable(broker, usize::MAX).fails("topic produce unsure --whole --retry-for 1", &numbered(0..500), unsure);
    assert_eq!(acme.reads("unsure --until-end --print offset"), "0");

    let megabyte = format!("{}\n", "x".repeat(9_999)).repeat(100);
    let mut producer = start_producer(machine.harness(), &acme, "large");
    (0..8).for_each(|_| feed(&mut producer, &megabyte));
    let before = peak_resident_bytes(producer.pid());
    (0..64).for_each(|_| feed(&mut producer, &megabyte));
    let growth = peak_resident_bytes(producer.pid()) - before;
    assert!(growth < 20_000_000, "64 MB of input took {growth} bytes");
    *producer.stdin() = None;
    producer.ends(0, "Sent 7,200 records");
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn commands_work_at_any_of_three_nodes_and_go_on_at_the_next() {
    let _turn = turn::take();
    let organisations = Organisations::with_three_nodes_at_acme();
    let mut nodes = organisations.start();
    let names = ["acme", "acme-2", "acme-3"];
    let brokers = names.map(|name| organisations.kafka(name)).join(",");
    create_topic(&brokers, "spread", 3, &[]).expect("a new topic");
    commit(&brokers, "billing", "spread", &[0, 0, 0]);
    // Each node is asked for all partitions, and only one coordinates.
    for (round, name) in (1..).zip(names) {
        let user = User::at(&organisations.kafka(name));
        (0..3).for_each(|index| _ = user.sends(&format!("spread --partition {index}"), name));
        assert_eq!(user.reads(&format!("spread --from {} --count 3", round - 1)), [name; 3].join(" "));
        eventually("the coordinator has all three records", LIMIT, || {
            user.says(&format!("group reset billing --topic spread --to {round} --yes"));
            (committed(&brokers, "billing", "spread", 3) == [Some(round); 3]).then_some(())
        });
        user.says(&format!("group reset {name} --topic spread --to earliest --yes"));
        user.says(&format!("group delete {name} --yes"));
        assert_eq!(committed(&brokers, name, "spread", 3), [None; 3]);
    }

    let user = User::at(&brokers);
    let harness = organisations.harness();
    user.says("topic create numbers");
    let output = organisations.path().join("numbers");
    let mut consuming = user.command("topic consume numbers --count 40000");
    let consumer =
        harness.start_redirected("consume.log", &mut consuming, |it| _ = it.stdout(File::create(&output).unwrap()));
    let mut producer = start_producer(harness, &user, "numbers");
    feed(&mut producer, &numbered(0..10_000));
    eventually("the consumer has begun", LIMIT, || (fs::metadata(&output).unwrap().len() > 0).then_some(()));
    feed(&mut producer, &numbered(10_000..30_000));
    take(&mut nodes, "acme").kill();
    feed(&mut producer, &numbered(30_000..40_000));
    *producer.stdin() = None;
    producer.ends(0, "Sent 40,000 records to numbers: partition 0, offsets 0 to 39999.");
    consumer.ends(0, "trying again");
    assert!(fs::read_to_string(&output).unwrap() == numbered(0..40_000));
    assert!(texts(&read_all(&brokers, "numbers", &[0], 40_000)).iter().eq(numbered(0..40_000).lines()));
}
