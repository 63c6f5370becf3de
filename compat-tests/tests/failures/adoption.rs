//! Tests that what a dismissed node leaves in a bucket or a database stays its organisation's: its batches can be read,
//! and erasures reach it. The stories follow the guides, and look into the store itself.

use std::fs;
use std::path::Path;

use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{alter_topic, create_topic, delete_topic, produce_texts, read_all, texts};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{binary, disk, http, release, turn};
use waybill_test_servers::postgres::Postgres;
use waybill_test_servers::s3::{BUCKET, Fault, S3};

const NEVER_PULLED_AHEAD: (&str, &str) = ("waybill.pull", "lazy");
const SEALED: (&str, &str) = ("waybill.sealing", "key-on-pull");
const REMOVED_AT_ONCE: (&str, &str) = ("file.delete.delay.ms", "0");

/// Where acme's nodes store their payloads.
enum Store {
    Bucket(S3),
    Database(Postgres),
}

impl Store {
    /// Returns a machine that can reach the store.
    fn machine(&self, program: &Path) -> Machine {
        let mut machine = Machine::run_by(program);
        if let Store::Bucket(s3) = self {
            machine.variables.extend(s3.variables());
        }
        machine
    }

    /// Starts acme's first node.
    fn founder(&self, program: &Path) -> Machine {
        let mut acme = self.machine(program);
        acme.says(&format!("init acme {}", acme.flags(true)));
        let settings = match self {
            Store::Bucket(_) => format!("payload.store = 's3://{BUCKET}/acme'\npayload.bucket.wait = true\n"),
            Store::Database(database) => format!("payload.store = '{}'\n", database.address()),
        };
        let file = acme.path("node/node.toml");
        fs::write(&file, settings + &fs::read_to_string(&file).unwrap()).unwrap();
        acme.start();
        acme
    }

    /// Starts a further node of acme, which inherits the store.
    fn sibling(&self, program: &Path, inviter: &Machine) -> Machine {
        let mut machine = self.machine(program);
        machine.says(&format!("join {} {}", inviter.invite("acme"), machine.flags(true)));
        machine.start();
        machine
    }

    /// Whether any node's part has this text.
    fn has(&self, text: &str) -> bool {
        match self {
            Store::Bucket(s3) => !disk::found(s3.root(), &[text.into()]).is_empty(),
            Store::Database(database) => {
                database.number(&format!("SELECT count(*) FROM waybill_payloads WHERE position('{text}' IN batch) > 0"))
                    > 0
            }
        }
    }

    /// Whether a node's part has any payload.
    fn has_part_of(&self, node: u64) -> bool {
        match self {
            Store::Bucket(s3) => {
                s3.objects("acme").iter().any(|path| path.iter().any(|name| name == &*format!("node-{node}")))
            }
            Store::Database(database) => {
                database
                    .number(&format!("SELECT count(*) FROM waybill_payloads WHERE node = {node} AND box <> 'fence'"))
                    > 0
            }
        }
    }

    /// Copies a node's part. The result puts it back, as if the node had written it all again.
    fn copy_part_of(&self, node: u64, scratch: &Path) -> Box<dyn FnOnce() + '_> {
        match self {
            Store::Bucket(s3) => {
                let objects = s3.objects("acme");
                let mut folders = objects.iter().flat_map(|object| object.ancestors());
                let part = folders.find(|folder| folder.ends_with(format!("node-{node}"))).expect("a part").to_owned();
                let copy = scratch.to_owned();
                disk::copy(&part, &copy);
                Box::new(move || {
                    fs::remove_dir_all(&part).expect("its empty folders");
                    fs::rename(copy, part).expect("a copy");
                })
            }
            Store::Database(database) => {
                database.run(&format!(
                    "CREATE TABLE payloads AS SELECT * FROM waybill_payloads WHERE node = {node} AND box <> 'fence';
                     CREATE TABLE labels AS SELECT * FROM waybill_labels WHERE node = {node}"
                ));
                let again = "INSERT INTO waybill_payloads TABLE payloads; INSERT INTO waybill_labels TABLE labels";
                Box::new(move || drop(database.run(again)))
            }
        }
    }

    fn set_read_only(&self, is_read_only: bool) {
        match self {
            Store::Bucket(s3) => s3.set_fault(is_read_only.then_some(Fault::Refuses(&["PUT", "DELETE"]))),
            Store::Database(database) => {
                database.run(&format!("ALTER SYSTEM SET default_transaction_read_only = {is_read_only}"));
                database.go_away();
                database.come_back();
            }
        }
    }
}

fn number(machine: &Machine) -> u64 {
    machine.status()["node"].as_u64().expect("a node's number")
}

fn reads(machine: &Machine, topic: &str, values: &[&str]) {
    assert_eq!(texts(&read_all(&machine.kafka(), topic, &[0], values.len())), values, "{topic}");
}

fn has_confirmed(machine: &Machine, topic: &str) -> bool {
    machine.says(&format!("payload erase {topic} --status")).contains("acme has destroyed its copies")
}

/// Waits until acme confirms the topic's one erasure. The record must be gone from the store by then.
fn confirms(machine: &Machine, store: &Store, topic: &str, record: &str) {
    eventually("acme confirms the erasure", LIMIT, || has_confirmed(machine, topic).then_some(()));
    assert!(!store.has(record), "the erasure is confirmed, and the store still has {record}");
}

fn await_receipt(machine: &Machine, topic: &str, offset: i64, line: &str) {
    eventually(&format!("the receipt of offset {offset} says {line:?}"), LIMIT, || {
        let (_, receipt) = http::get(&machine.http(), &format!("/v1/receipts/{topic}/0/{offset}"))?;
        receipt.contains(line).then_some(())
    });
}

fn lose_disk(machine: &mut Machine) {
    machine.kill();
    fs::rename(machine.path("node/root"), machine.path("root")).expect("a root");
    fs::remove_dir_all(machine.path("node")).expect("its disk");
}

#[test]
fn the_successor_of_a_lost_disk_adopts_its_bucket() {
    a_lost_disk(&Store::Bucket(S3::start()));
}

#[test]
#[ignore = "needs a PostgreSQL server's programs (Debian: postgresql)"]
fn the_successor_of_a_lost_disk_adopts_its_database() {
    a_lost_disk(&Store::Database(Postgres::start()));
}

fn a_lost_disk(store: &Store) {
    let _turn = turn::take();
    let mut acme = store.founder(binary::waybill());
    let lost = number(&acme);
    let globex = Machine::guest(&acme.invite("globex"), true);
    let kafka = acme.kafka();
    for (topic, setting) in [("orders", REMOVED_AT_ONCE), ("secret", SEALED), ("drafts", REMOVED_AT_ONCE)] {
        create_topic(&kafka, topic, 1, &[setting]).expect("a new topic");
        acme.trade("globex", &globex, topic);
    }
    alter_topic(&kafka, "orders", &[REMOVED_AT_ONCE, NEVER_PULLED_AHEAD]);
    produce_texts(&kafka, "notes", &["an old note"]);
    produce_texts(&kafka, "drafts", &["a deleted draft"]);
    acme.says("backup backup");

    produce_texts(&kafka, "orders", &["only in the store"]);
    produce_texts(&kafka, "orders", &["a neighbour", "an erased order"]);
    produce_texts(&kafka, "secret", &["its key is at globex"]);
    produce_texts(&kafka, "notes", &["a lost note"]);
    produce_texts(&kafka, "forgotten", &["a lost topic"]);
    await_receipt(&acme, "secret", 1, "\nreceived globex\n");
    for (topic, offset) in [("secret", 1), ("orders", 3)] {
        await_receipt(&globex, topic, offset, "acme");
    }
    lose_disk(&mut acme);
    let garbage = ["a lost note", "a lost topic", "a deleted draft"];
    assert!(garbage.iter().chain(&["an erased order"]).all(|record| store.has(record)));

    let said = acme.says("recover --backup backup --root root --dir node --yes");
    assert!(said.contains("Adopted ") && !said.contains("LOST") && !store.has_part_of(lost), "{said}");
    acme.start();
    reads(&acme, "orders", &["one book", "only in the store", "a neighbour", "an erased order"]);
    reads(&acme, "secret", &["one book", "its key is at globex"]);
    reads(&acme, "notes", &["an old note"]);
    delete_topic(&kafka, "drafts").expect("the deletion");
    acme.says("payload erase orders --partition 0 --offsets 3 --reason asked");
    confirms(&acme, store, "orders", "an erased order");
    for machine in [&acme, &globex] {
        reads(machine, "orders", &["one book", "only in the store", "a neighbour"]);
    }
    for record in garbage {
        // A bucket keeps the bytes of a deleted topic until their object is mostly dead.
        let may_stay = matches!(store, Store::Bucket(_)) && record == "a deleted draft";
        eventually(&format!("{record} is gone"), LIMIT, || (may_stay || !store.has(record)).then_some(()));
    }
    acme.terminate();
}

/// The second node joins after the backup, so its copies are labelled with offsets that the restore skips. A sealed
/// batch whose key was only on the lost disks is really lost.
#[test]
#[ignore = "needs a PostgreSQL server's programs (Debian: postgresql)"]
fn what_a_restore_has_lost_does_not_stay_in_the_database() {
    let _turn = turn::take();
    let store = Store::Database(Postgres::start());
    let mut acme = store.founder(binary::waybill());
    let globex = Machine::guest(&acme.invite("globex"), true);
    let kafka = acme.kafka();
    create_topic(&kafka, "secret", 1, &[SEALED, NEVER_PULLED_AHEAD]).expect("a new topic");
    acme.trade("globex", &globex, "secret");
    produce_texts(&kafka, "notes", &["an erased note"]);
    acme.says("backup backup");
    produce_texts(&kafka, "notes", &["a lost note"]);
    let mut second = store.sibling(binary::waybill(), &acme);
    let lost = [&acme, &second].map(number);
    produce_texts(&kafka, "secret", &["its key is lost"]);
    await_receipt(&globex, "secret", 1, "acme");
    second.kill();
    lose_disk(&mut acme);
    // The successor keeps one copy of each payload, so leave it only the second node's.
    let Store::Database(database) = &store else { unreachable!() };
    database.run(&format!("DELETE FROM waybill_payloads WHERE node = {} AND batch LIKE '%a lost note%'", lost[0]));
    assert!(store.has("a lost note"));

    let said = acme.says("restore backup --root root --dir node --dismiss-all");
    assert!(said.contains("secret, partition 0: 1 batch within offsets 1 to 1 is LOST"), "{said}");
    assert!(lost.iter().all(|node| !store.has_part_of(*node)));
    acme.start();
    acme.says("payload erase notes --partition 0 --offsets 0 --reason asked");
    confirms(&acme, &store, "notes", "an erased note");
    acme.shows("is lost, and consumers stop at it");
    acme.says("payload lost secret --skip");
    reads(&acme, "secret", &["one book"]);
    eventually("only the one live batch is left", LIMIT, || {
        (database.number("SELECT count(*) FROM waybill_payloads WHERE box <> 'fence'") == 1).then_some(())
    });
    acme.terminate();
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn siblings_adopt_the_bucket_of_removed_nodes() {
    removed_nodes(&Store::Bucket(S3::start()));
}

#[test]
#[ignore = "needs a PostgreSQL server's programs (Debian: postgresql)"]
fn siblings_adopt_the_database_of_removed_nodes() {
    removed_nodes(&Store::Database(Postgres::start()));
}

fn removed_nodes(store: &Store) {
    let _turn = turn::take();
    let program = binary::waybill();
    let mut first = store.founder(program);
    let globex = Machine::guest(&first.invite("globex"), true);
    let mut second = store.sibling(program, &first);
    let mut third = store.sibling(program, &first);
    let dismissed = [&second, &third].map(number);
    for topic in ["orders", "prices", "stock"] {
        first.trade("globex", &globex, topic);
        produce_texts(&first.kafka(), topic, &["a neighbour", &format!("erased from {topic}")]);
        await_receipt(&first, topic, 2, "\nreceived globex\n");
    }
    eventually("all nodes have their copies", LIMIT, || {
        let kept = |machine: &Machine| http::metric(&machine.http(), "waybill_connector_kept_payloads_total");
        [&second, &third].into_iter().all(|machine| kept(machine) >= Some(6.0)).then_some(())
    });

    // The erasure waits for a node that is down, which is then removed while the store takes no writes.
    third.kill();
    let write_again = store.copy_part_of(dismissed[1], &third.path("part"));
    first.says("payload erase orders --partition 0 --offsets 2 --reason asked");
    await_receipt(&first, "orders", 2, "destroyed globex");
    store.set_read_only(true);
    first.says(&format!("remove acme {}", dismissed[1]));
    for machine in [&first, &second] {
        machine.shows("erasures are not confirmed until the payloads that dismissed nodes have left");
    }
    second.kill();
    second.launch();
    assert!(!has_confirmed(&globex, "orders") && store.has("erased from orders"));
    store.set_read_only(false);
    second.wait_until_ready();
    confirms(&first, store, "orders", "erased from orders");
    assert!(!store.has_part_of(dismissed[1]) && store.has_part_of(dismissed[0]));

    // The removed node writes once more, long after its part was found empty.
    write_again();
    first.says("payload erase stock --partition 0 --offsets 2 --reason asked");
    confirms(&first, store, "stock", "erased from stock");
    eventually("the earlier erasure is repeated", LIMIT, || (!store.has("erased from orders")).then_some(()));

    // Then two of three nodes are lost.
    let mut fourth = store.sibling(program, &first);
    fourth.kill();
    second.kill();
    first.terminate();
    first.says("recover --dismiss-all --yes --dir node");
    first.start();
    first.says("payload erase prices --partition 0 --offsets 2 --reason asked");
    confirms(&first, store, "prices", "erased from prices");
    assert!(!store.has_part_of(dismissed[0]));
    for topic in ["orders", "prices", "stock"] {
        reads(&first, topic, &["one book", "a neighbour"]);
    }
    first.terminate();
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_successor_on_a_reset_disk_adopts_its_bucket() {
    a_reset_disk(&Store::Bucket(S3::start()));
}

#[test]
#[ignore = "needs a PostgreSQL server's programs (Debian: postgresql)"]
fn a_successor_on_a_reset_disk_adopts_its_database() {
    a_reset_disk(&Store::Database(Postgres::start()));
}

fn a_reset_disk(store: &Store) {
    let _turn = turn::take();
    let mut acme = store.founder(binary::waybill());
    let reset = number(&acme);
    let globex = Machine::guest(&acme.invite("globex"), true);
    acme.trade("globex", &globex, "orders");
    alter_topic(&acme.kafka(), "orders", &[NEVER_PULLED_AHEAD]);
    produce_texts(&acme.kafka(), "orders", &["an erased order"]);
    acme.terminate();
    disk::copy(&acme.path("node"), &acme.path("snapshot"));
    acme.start();
    produce_texts(&acme.kafka(), "orders", &["only in the store"]);
    await_receipt(&globex, "orders", 2, "acme");
    acme.kill();
    fs::remove_dir_all(acme.path("node")).expect("its disk");
    fs::rename(acme.path("snapshot"), acme.path("node")).expect("a snapshot");

    acme.says("recover --was-reset --dir node");
    assert!(store.has_part_of(reset), "a plan changes nothing");
    let said = acme.says("recover --was-reset --dir node --yes");
    assert!(!said.contains("LOST") && !store.has_part_of(reset), "{said}");
    acme.start();
    acme.says("payload erase orders --partition 0 --offsets 1 --reason asked");
    confirms(&acme, store, "orders", "an erased order");
    reads(&globex, "orders", &["one book", "only in the store"]);
    acme.terminate();
}

/// Release 0.4 leaves node 1's rows where they are. On a disk that is left, it also lets the next successor use its
/// predecessor's number, which is then the part of a running node.
#[test]
#[ignore = "needs PostgreSQL, git and the repository's history; slow: builds earlier releases"]
fn what_release_0_4_has_left_is_adopted_unless_its_successor_still_uses_it() {
    let earlier = release::FOURTH.binary();
    let _turn = turn::take();
    let store = Store::Database(Postgres::start());
    let mut acme = store.founder(&earlier);
    let lost = number(&acme);
    let globex = Machine::guest(&acme.invite("globex"), true);
    acme.trade("globex", &globex, "orders");
    acme.trade("globex", &globex, "prices");
    alter_topic(&acme.kafka(), "orders", &[NEVER_PULLED_AHEAD]);
    produce_texts(&acme.kafka(), "orders", &["erased under 0.4"]);
    produce_texts(&acme.kafka(), "prices", &["erased under 0.5"]);
    acme.says("backup backup");
    produce_texts(&acme.kafka(), "orders", &["only in the store"]);
    await_receipt(&globex, "orders", 2, "acme");
    lose_disk(&mut acme);
    assert!(acme.says("recover --backup backup --root root --dir node --yes").contains("LOST"));
    acme.start();
    let borrowed = number(&acme);
    acme.says("payload erase orders --partition 0 --offsets 1 --reason asked");
    eventually("release 0.4 confirms the erasure", LIMIT, || has_confirmed(&acme, "orders").then_some(()));
    assert!(store.has("erased under 0.4"));
    acme.terminate();
    acme.says("recover --was-reset --no-backup --root root --dir node --yes");
    fs::rename(acme.path("root"), acme.path("node/root")).expect("a root");
    let file = acme.path("node/node.toml");
    let settings = fs::read_to_string(&file).unwrap();
    let others = Vec::from_iter(settings.lines().filter(|line| !line.starts_with("root.dir")));
    fs::write(&file, format!("root.dir = 'root'\n{}\n", others.join("\n"))).unwrap();
    acme.start();

    // A new node cannot tell which of the two parts the first one uses, until that is upgraded.
    let mut second = store.machine(binary::waybill());
    second.says(&format!("join {} {}", acme.invite("acme"), second.flags(true)));
    second.launch();
    second.shows(&format!("node {} must be up and run release 0.5", number(&acme)));
    assert!(store.has_part_of(lost) && store.has_part_of(borrowed));
    acme.terminate();
    acme.install(binary::waybill());
    acme.start();
    second.wait_until_ready();
    acme.says("payload erase prices --partition 0 --offsets 1 --reason asked");
    confirms(&acme, &store, "prices", "erased under 0.5");
    eventually("the earlier erasure is carried out", LIMIT, || (!store.has("erased under 0.4")).then_some(()));
    assert!(!store.has_part_of(lost) && store.has_part_of(borrowed) && !store.has_part_of(number(&acme)));
    reads(&globex, "orders", &["one book", "only in the store"]);
}
