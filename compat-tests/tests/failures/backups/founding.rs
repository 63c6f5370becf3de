//! Networks of more than two: one that has grown, one with an absent reader, and one that loses half of its nodes at once.

use std::fs;

use waybill_compat_tests::librdkafka::topics;
use waybill_compat_tests::organisations::{Organisations, Process, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{turn, wire};
use waybill_test_servers::s3::{BUCKET, S3};

use super::{BY_OWNER, GAP, Story, configure};

#[test]
fn the_founder_of_a_grown_network_comes_back_from_a_bucket() {
    let _turn = turn::take();
    let later = ["initech", "umbrella"];
    let organisations = Organisations::with_successors(
        &[("acme", "acme"), ("globex", "globex")],
        &later.map(|name| (name, name, name)),
    );
    configure(&organisations, "acme");
    let mut story = Story { organisations: &organisations, nodes: organisations.start() };
    for name in later {
        organisations.join(name, &["acme", "globex"]);
        story.resume(name);
    }
    let (s3, kafka) = (S3::start(), organisations.kafka("acme"));
    let back_up = |story: &Story<'_>, name| {
        story.run_with(&format!("backup s3://{BUCKET}/acme --node {}", organisations.http(name)), &s3.variables())
    };
    story.share("acme", "orders", &[], &["globex", "initech"]);
    story.share("acme", "offers", &[BY_OWNER], &["umbrella"]);
    story.send("acme", "orders", "a=1");
    story.send("acme", "offers", "a=1");
    story.reads("globex", "orders", "0:a=1");
    back_up(&story, "acme").expect_success("the backup");
    story.is_refused(back_up(&story, "globex"), "a backup of node 1 of acme, and this is node 2");
    wire::set_read_acl(&kafka, "Org:globex", "orders", false);
    story.share("acme", "unread", &[], &[]);
    story.send("acme", "unread", "a=1");

    story.lose("acme");
    let restore = format!("restore s3://{BUCKET}/acme --root acme.root --dir acme");
    let said = story.run_with(&restore, &s3.variables()).expect_success("the restore").text();
    assert!(said.contains("unread, partition 0: 1 batch(es) within offsets 0 to 0 are LOST"), "{said}");
    story.resume("acme");
    story.send("acme", "orders", "b=2");
    story.send("acme", "offers", "b=2");
    story.reads("initech", "orders", "0:a=1 1:b=2");
    story.reads("umbrella", "offers", &format!("0:a=1 {}:b=2", GAP + 1));
    assert!(
        !topics(&organisations.kafka("globex")).keys().any(|name| name.ends_with("orders")),
        "the revocation holds"
    );
    story.is_refused(back_up(&story, "acme"), "unread, partition 0: 1 batch(es) are not on this node");
    story.nodes.into_iter().for_each(Process::terminate);
}

#[test]
fn a_successor_that_has_not_heard_a_reader_serves_partners_once_its_operator_confirms() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&["acme", "globex", "initech"].map(|name| (name, name)));
    configure(&organisations, "globex");
    let mut story = Story { organisations: &organisations, nodes: organisations.start() };
    story.share("globex", "offers", &[BY_OWNER], &["acme", "initech"]);
    story.share("globex", "orders", &[BY_OWNER], &["acme"]);
    for topic in ["offers", "orders"] {
        story.send("globex", topic, "a=1");
        story.reads("acme", topic, "0:a=1");
    }
    story.back_up("globex");
    story.is_refused(story.at("globex", "restore --confirm"), "was not restored");

    story.lose("globex");
    ["acme", "initech"].into_iter().for_each(|name| take(&mut story.nodes, name).terminate());
    fs::remove_dir_all(organisations.data("acme").join("inbox")).expect("what it has pulled");
    story.resume("acme");
    let said = story.restore("globex", "--without initech --wait 5").expect_success("the restore").text();
    assert!(said.contains("Partners get nothing from 1 partition(s)"), "{said}");
    story.resume("globex");
    story.is_ready_with("globex", |said| said.contains("(offers, partition 0): bring back their replicas"));
    story.reads("acme", "orders", "0:a=1");
    story.reads("globex", "offers", "0:a=1");
    let fetched = wire::fetch_batches(&organisations.kafka("acme"), "offers", 0, 0);
    assert!(fetched.unwrap_or_default().is_empty());

    story.at("globex", "restore --confirm").expect_success("the confirmation");
    story.reads("acme", "offers", "0:a=1");
    organisations.kill_and_restart(&mut story.nodes, &["globex"]);
    story.is_ready_with("globex", |said| !said.contains("restored"));
    story.nodes.into_iter().for_each(Process::terminate);
}

#[test]
fn three_roots_of_four_found_the_system_ledger_anew_and_two_lost_nodes_come_back() {
    let _turn = turn::take();
    let organisations = Organisations::new();
    let mut story = Story { organisations: &organisations, nodes: organisations.start() };
    let lost = ["globex", "observer"];
    lost.into_iter().for_each(|name| drop(story.back_up(name)));
    story.is_refused(
        story.at("acme", "network found-anew step.json --root acme/root"),
        "does not need to be founded anew",
    );
    lost.into_iter().for_each(|name| story.lose(name));
    story.is_refused(story.restore("globex", "--wait 1"), "`waybill network found-anew`");

    let sign =
        |root: &str| story.at("acme", &format!("network found-anew step.json --root {root} --without globex,observer"));
    let first =
        eventually("acme misses the others", LIMIT, || Some(sign("acme/root")).filter(|it| it.status.success()));
    assert!(first.text().contains("More roots must sign step.json, of: globex, notary, observer"));
    assert!(sign("notary/root").text().contains("More roots must sign step.json, of: globex, observer"));
    assert!(sign("globex.root").text().contains("Enough roots have signed"));
    assert!(sign("acme/root").text().contains("The system ledger accepts changes again"));

    // The Raft group has no leader until both are dismissed.
    story.restore("globex", "--wait 5").expect_success("the first restore");
    story.resume("globex");
    story.restore("observer", "").expect_success("the second restore");
    story.resume("observer");
    story.share("acme", "orders", &[], &[]);
    story.send("acme", "orders", "a=1");
    story.reads("globex", "orders", "0:a=1");
    assert!(story.verified_receipt("notary", "orders", 0).contains("The root(s) of notary, globex, acme signed"));
    story.nodes.into_iter().for_each(Process::terminate);
}
