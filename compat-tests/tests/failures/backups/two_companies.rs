//! Tests the recovery of a founder that loses its only node in a network of two companies.
//!
//! That node had the system ledger, and was half of the Raft group.

use std::process::Command;

use waybill_compat_tests::harness::Process;
use waybill_compat_tests::librdkafka::{COMPACTED_AT_ONCE, commit, committed, create_topic, try_read_all};
use waybill_compat_tests::login::Login;
use waybill_compat_tests::organisations::{Organisations, free_port, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{command, s3, transactions, turn, wire};

use super::{BY_OWNER, GAP, Story, configure};

const SEALED: (&str, &str) = ("waybill.sealing", "key-on-pull");

#[test]
#[ignore = "slow: takes several processor seconds"]
fn the_founder_of_two_companies_comes_back() {
    let lost = "acme";
    let partner = "globex";
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&[("acme", "acme"), ("globex", "globex")]);
    let kafka = organisations.kafka(lost);
    let sasl = format!("127.0.0.1:{}", free_port());
    [lost, partner].into_iter().for_each(|name| configure(&organisations, name));
    let config = std::fs::read_to_string(organisations.config(lost)).expect("a configuration");
    let config = config.replace(&format!("//{kafka}"), &format!("//{kafka},SASL_PLAINTEXT://{sasl}"));
    std::fs::write(organisations.config(lost), config).expect("a file of ours");
    let endpoint = s3::configure(&organisations, lost, "s3.tls.enable = false");
    let mut story = Story { organisations: &organisations, nodes: organisations.start() };

    story.share(lost, "orders", &[BY_OWNER], &[partner]);
    story.share(lost, "secret", &[BY_OWNER, SEALED], &[partner]);
    story.share(partner, "invoices", &[BY_OWNER], &[lost]);
    story.share(lost, "notes", &[BY_OWNER, SEALED], &[]);
    story.share(lost, "prices", &[&COMPACTED_AT_ONCE[..], &[BY_OWNER]].concat(), &[]);
    story.share(lost, "books", &[BY_OWNER], &[]);
    story.send(lost, "orders", "a=erased-later");
    story.send(lost, "orders", "b=kept");
    story.send(lost, "secret", "a=hush-hush-1");
    story.send(partner, "invoices", "a=theirs");
    story.send(lost, "notes", "a=hush-hush-2 b=hush-hush-erased");
    story.send(lost, "prices", "tea=1 rye=2");
    story.back_up(lost);
    story.erase(lost, "notes", 1);
    story.send(lost, "prices", "tea=3");
    story.reads(lost, "prices", "1:rye=2 2:tea=3");
    wire::set_password(&kafka, "alice", Some("wonderland"));
    let key = s3::Key::create(&kafka, "alice");
    wire::set_read_acl(&kafka, "User:alice", "notes", true);
    commit(&kafka, "clerks", "notes", &[1]);
    let producer = transactions::producer(&kafka, "till");
    transactions::begin_with(&producer, &["books"], "committed");
    transactions::commit(&producer);
    transactions::begin_with(&producer, &["books"], "left-open");
    story.back_up(lost);
    let backup = organisations.path().join(format!("{lost}.backup"));
    let grep =
        command::run(Command::new("grep").args(["-rE", "kept|alice|clerks|notes|listener"]).arg(backup), b"", LIMIT);
    assert_eq!(grep.status.code(), Some(1), "{}", grep.text());

    // What the backup does not know.
    story.erase(lost, "orders", 0);
    story.send(lost, "orders", "c=at-the-partner");
    story.send(lost, "notes", "c=gone-for-good");
    story.share(partner, "later", &[BY_OWNER], &[lost]);
    story.receipt_says(lost, "orders", 2, &format!("received {partner}"));
    story.receipt_says(partner, "orders", 2, &format!("received {partner}"));
    let (last_id, _) = (0..150).map(|_| wire::new_producer(&kafka)).max().expect("some");
    let early = format!("restore {lost}.backup --root {lost}/root --dir early --address 127.0.0.1:{}", free_port());
    story.is_refused(story.run(&early), "still runs, and nothing was changed");

    story.lose(lost);
    std::mem::forget(producer);
    // Without its partner it cannot come back, and goes on when that is there.
    take(&mut story.nodes, partner).terminate();
    story.is_refused(story.restore(lost, "--wait 1"), "Run this again");
    story.is_refused(story.run(&format!("node --config {lost}/node.toml")), "its restore is not finished");
    story.resume(partner);
    let said = story.restore(lost, "").expect_success("the restore").text();
    for line in [
        "The system ledger is re-created",
        "3 private topics, 1 user, 1 ACL, 1 group",
        "Left out: 1 batch",
        "orders, partition 0: 1 batch is not in the backup, and comes back from partners",
        "records from offset 2 on, they are lost",
    ] {
        assert!(said.contains(line), "{line}: {said}");
    }
    assert!(!said.contains("LOST") && !said.contains("NOT taken") && !story.is_on_disk(lost, "erased-later"), "{said}");
    story.resume(lost);

    story.reads(lost, "notes", "0:a=hush-hush-2");
    story.reads(lost, "prices", "1:rye=2 2:tea=3");
    story.reads(lost, "secret", "0:a=hush-hush-1");
    story.reads(lost, "invoices", "0:a=theirs");
    assert!(Login { mechanism: "SCRAM-SHA-256", user: "alice", password: "wonderland" }.is_accepted(&sasl));
    assert_eq!(key.status_at(&endpoint), Some(200));
    assert_eq!(committed(&kafka, "clerks", "notes", 1), [Some(1)]);
    assert!(wire::new_producer(&kafka).0 > last_id);
    let producer = transactions::producer(&kafka, "till");
    transactions::begin_with(&producer, &["books"], "afterwards");
    transactions::commit(&producer);
    eventually("the open transaction is aborted", LIMIT, || {
        let read = try_read_all(&kafka, "books", &[("isolation.level", "read_committed")]).ok()?;
        (waybill_compat_tests::librdkafka::texts(&read) == ["committed", "afterwards"]).then_some(())
    });
    story.send(lost, "orders", "d=new");
    story.send(lost, "secret", "b=hush-hush-3");
    for reader in [lost, partner] {
        story.reads(reader, "orders", &format!("1:b=kept 2:c=at-the-partner {}:d=new", GAP + 3));
        story.reads(reader, "secret", &format!("0:a=hush-hush-1 {}:b=hush-hush-3", GAP + 1));
    }
    assert!(!story.is_on_disk(lost, "hush-hush"));

    // The network goes on, also over a restart of both.
    organisations.kill_and_restart(&mut story.nodes, &[lost, partner]);
    for (owner, reader, topic) in [(lost, partner, "ours"), (partner, lost, "theirs")] {
        story.share(owner, topic, &[BY_OWNER], &[reader]);
        story.send(owner, topic, "a=1");
        story.reads(reader, topic, "0:a=1");
    }
    create_topic(&kafka, "public", 1, &[]).expect("a new topic");
    assert!(story.verified_receipt(partner, "orders", GAP + 3).contains("TAKEN OVER"));
    assert!(story.verified_receipt(lost, "theirs", 0).contains("The system ledger was RE-CREATED"));
    story.is_ready_with(lost, |said| said == "ok");
    assert!(!story.back_up(lost).ends_with(" 0 removed\n"), "the successor replaces the backup that it is from");
    story.nodes.into_iter().for_each(Process::terminate);
}
