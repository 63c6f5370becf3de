//! Tests operators' commands during an upgrade, while the command, the node and the rules are of different releases.

use std::thread;

use serde_json::Value;
use waybill_compat_tests::fixture::joined::Known;
use waybill_compat_tests::librdkafka::{keyed, produce_together};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{command, fixture, release, turn};

use super::upgrading::{rules, upgrade};

/// Each row has a change, a command that shows its effect, and a text that this command must then print.
const CHANGES: [(&str, &str, &str); 9] = [
    ("topic create notes", "topic list", "notes"),
    ("topic alter to-globex --set waybill.pull=lazy", "topic describe to-globex", "lazy"),
    ("access grant globex notes", "access", "notes"),
    ("access offer prices --description list-prices", "access", "list-prices"),
    ("hold place globex to-globex --reason stocktaking", "hold", "stocktaking"),
    ("feed globex.invoices --sender-header true", "feed", "globex.invoices"),
    ("partner limit globex --partitions 777", "partner", "777"),
    ("org card --name Acme-Holdings --address Leeds", "org card", "Acme-Holdings"),
    ("receipt export to-globex --partition 0 --offset 0 -o receipt", "receipt verify receipt", "by globex"),
];

/// Each row has a command that only reads, and a text that it must print about the fixture.
const QUESTIONS: [(&str, &str); 9] = [
    ("status", "acme"),
    ("network rules", "0.5"),
    ("partner show globex", "Globex-Metals"),
    ("audit to-globex", "globex"),
    ("audit to-globex --permissions", "globex"),
    ("delivery status to-globex", "until acme sets"),
    ("file ls drawings", "plan.txt"),
    ("find globex.invoices --text 120", "120 EUR"),
    ("topic consume globex.invoices --from beginning --until-end", "120 EUR"),
];

#[test]
#[ignore = "needs git and the repository's history; slow: builds earlier releases"]
fn commands_from_0_4_work_with_an_upgraded_node() {
    let earlier = release::FOURTH.binary();
    let _turn = turn::take();
    let (mut companies, _) = Known::unpack(&fixture::archive("format-4"));
    upgrade(&mut companies);
    companies.acme.install(&earlier);
    let acme = &companies.acme;
    let prints = |command: &str, text: &str| {
        eventually(&format!("`{command}` prints {text:?}"), LIMIT, || acme.says(command).contains(text).then_some(()));
    };

    for (command, text) in QUESTIONS {
        prints(command, text);
    }
    for (change, command, text) in CHANGES {
        acme.says(change);
        prints(command, text);
    }
    // The commands of 0.4 tell a refusal from an unknown route by its text, so that text must not change.
    acme.refuses("partner show umbrella", "umbrella");
    acme.refuses("audit missing", "missing");
}

#[test]
#[ignore = "needs git and the repository's history; slow: builds earlier releases"]
fn a_key_is_found_and_proved_at_a_node_from_0_4_as_far_as_that_can() {
    let earlier = release::FOURTH.binary();
    let _turn = turn::take();
    let (mut companies, _) = Known::unpack(&fixture::archive("format-4"));
    companies.acme.launch_release(&earlier);
    companies.globex.launch_release(&earlier);
    let acme = &companies.acme;
    acme.wait_until_ready();
    produce_together(&acme.kafka(), "to-globex", &[], &[keyed("4711", Some("40 bolts")), keyed("4712", Some("nuts"))]);

    let found = acme.says("find to-globex --key 4711");
    assert!(found.contains("40 bolts") && found.contains("only keys with exactly these bytes"), "{found}");
    acme.refuses("payload erase to-globex --key 4711 --reason asked --yes", "add --reading exact");
    let export = "receipt export to-globex --key 4711 --html -o order.html";
    acme.refuses(export, "add --whole-batches to include the 1 record");
    assert!(!acme.path("order.html").exists());
    acme.says(&format!("{export} --whole-batches"));
    assert!(acme.says("receipt verify order.html").contains("page is unchanged"));
}

/// Rules 0.4 can only replace all choices of a topic together, so the node must take the two commands in turn.
#[test]
#[ignore = "needs git and the repository's history; slow: builds earlier releases"]
fn concurrent_choices_keep_each_other_under_the_rules_from_0_4() {
    let earlier = release::FOURTH.binary();
    let _turn = turn::take();
    let (mut companies, _) = Known::unpack(&fixture::archive("format-4"));
    companies.acme.launch();
    companies.globex.launch_release(&earlier);
    let acme = &companies.acme;
    acme.wait_until_ready();

    for round in 0..10 {
        let topic = format!("notes-{round}");
        acme.says(&format!("topic create {topic}"));
        thread::scope(|scope| {
            for choice in ["--every 1h", "--sender-header true"] {
                let mut feed = acme.command(&format!("feed {topic} {choice}"));
                scope.spawn(move || command::run(&mut feed, b"", LIMIT).expect_success(choice));
            }
        });
        let feeds: Vec<Value> = serde_json::from_str(&acme.says("feed --json")).expect("JSON");
        let feed = feeds.iter().find(|feed| feed["topic"] == topic.as_str()).expect("the topic's feed");
        assert!(feed["sender_header"] == true && !feed["expects"].is_null(), "a choice is lost: {feed}");
    }
    assert_eq!(rules(acme)["in_force"], release::FOURTH.rules);
}
