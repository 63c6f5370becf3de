//! One organisation's node does wrong, on purpose and with its own keys, while the others trade. They go on, lose nothing and
//! believe nothing false, and whoever looks is told who did what.

use std::fs;

use rdkafka::error::RDKafkaErrorCode;
use serde_json::Value;
use waybill_compat_tests::librdkafka::{create_partitions_on, try_read_all};
use waybill_compat_tests::network::ORGANISATIONS;
use waybill_compat_tests::organisations::{Organisations, Process};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{alerts, http, turn};

use crate::failures::exchange::{Exchange, over};

const PARTITIONS: i32 = 3;

#[test]
#[ignore = "slow: every misdeed in turn, under load"]
fn an_exchange_goes_on_whatever_one_organisation_does_wrong_and_the_others_say_what_it_was() {
    let _turn = turn::take();
    let organisations = Organisations::new();
    let nodes: Vec<Process<'_>> = ORGANISATIONS.map(|name| organisations.spawn_corruptible(name)).into();
    nodes.iter().for_each(Process::wait_until_open);
    let topic = topic_led_by(&organisations, "notary");
    over(&organisations, ("acme", "globex"), &topic, PARTITIONS, |exchange| {
        let story = Story { organisations: &organisations, topic: &topic, exchange };
        story.a_primary_proposes_two_blocks_for_one_place();
        story.a_primary_censors();
        story.the_global_ledgers_leader_forges_blocks();
        story.the_sender_serves_wrong_bytes();
        story.the_sender_refuses_pulls();
        story.a_witness_seizes_topics();
    });
    nodes.into_iter().for_each(Process::terminate);
}

/// Who leads the global ledger, once somebody does.
pub fn global_leader(organisations: &Organisations) -> &'static str {
    let leads =
        |name: &&str| total(organisations, name, &format!("waybill_raft_leads{{group=\"global/{name}\"}}")) > 0.0;
    eventually("the global ledger has a leader", LIMIT, || ORGANISATIONS.into_iter().find(leads))
}

/// A new topic of acme's, of whose partitions this organisation orders at least one.
fn topic_led_by(organisations: &Organisations, name: &str) -> String {
    let mut topics = (0..100).map(|number| format!("orders-{number}"));
    let led = topics.find(|topic| {
        // Without an assignment the owner would lead them all.
        let nodes = [&[1, 2, 3, 4][..]; PARTITIONS as usize];
        create_partitions_on(&organisations.kafka("acme"), topic, &nodes, &[]).expect("a new topic");
        leaders(organisations, topic).contains(&name)
    });
    led.unwrap_or_else(|| panic!("{name} leads no partition of a hundred topics"))
}

/// Who orders the partitions of a topic, once each has a primary.
fn leaders(organisations: &Organisations, topic: &str) -> Vec<&'static str> {
    let led = format!("waybill_pbft_primary{{topic=\"{topic}\"");
    eventually(&format!("every partition of {topic} has a primary"), LIMIT, || {
        let led = |name: &str| total(organisations, name, &led) as usize;
        let leaders: Vec<&str> = ORGANISATIONS.iter().flat_map(|name| vec![*name; led(name)]).collect();
        (leaders.len() == PARTITIONS as usize).then_some(leaders)
    })
}

/// What happens, and to what.
struct Story<'story> {
    organisations: &'story Organisations,
    topic: &'story str,
    exchange: &'story Exchange,
}

impl Story<'_> {
    fn a_primary_proposes_two_blocks_for_one_place(&self) {
        self.while_doing("notary", "equivocate", || {
            let node = self.organisations.http("globex");
            let audit = ["audit", "--topic", self.topic, "--evidence", "--json", "--node", &node];
            let accused = eventually("evidence on the ledger", LIMIT, || {
                let told = self.organisations.waybill(&audit).text();
                let rows = told.lines().map(|row| serde_json::from_str(row).expect("a JSON document a line"));
                let accused: Vec<String> = rows.map(|row: Value| row["accused"]["org"].to_string()).collect();
                (!accused.is_empty()).then_some(accused)
            });
            assert!(accused.iter().all(|org| org == "\"notary\""), "{accused:?}");
            self.others_lead("notary");
            self.somebody_is_alerted("equivocation", Some("notary"));
        });
    }

    /// What acme sends is left out by whoever came after the notary.
    fn a_primary_censors(&self) {
        let leaders = leaders(self.organisations, self.topic);
        let censor = *leaders.iter().find(|leader| **leader != "acme").expect("acme does not follow the notary");
        let left = format!("waybill_pbft_view_changes_total{{left=\"{}\"}}", number_of(censor));
        let before = total(self.organisations, "acme", &left);
        self.while_doing(censor, "censor", || self.others_lead(censor));
        assert!(total(self.organisations, "acme", &left) > before, "acme does not say whom the others have left");
    }

    fn the_global_ledgers_leader_forges_blocks(&self) {
        let leader = global_leader(self.organisations);
        let rejected = || ORGANISATIONS.map(|name| total(self.organisations, name, "waybill_global_rejected_total"));
        let before = rejected();
        self.while_doing(leader, "forge", || {
            eventually("every organisation has rejected forged blocks", LIMIT, || {
                rejected().iter().zip(before).all(|(now, before)| *now > before).then_some(())
            });
        });
        assert_eq!(global_leader(self.organisations), leader, "it led all the time");
        ORGANISATIONS.iter().for_each(|name| expect_log(self.organisations, name, &["was offered forged blocks"]));
        self.somebody_is_alerted("forged-blocks", None);
    }

    fn the_sender_serves_wrong_bytes(&self) {
        self.while_doing("acme", "serve-wrong-bytes", || {
            self.globex_counts("waybill_connector_wrong_payloads_total{node=\"1\"}");
        });
        expect_log(self.organisations, "globex", &["a connector sent wrong bytes", "node=1"]);
        self.exchange.is_read("when acme is honest again");
    }

    fn the_sender_refuses_pulls(&self) {
        self.while_doing("acme", "refuse-pulls", || {
            self.globex_counts("waybill_connector_pull_failures_total{kind=\"refused\",node=\"1\"}");
        });
        expect_log(self.organisations, "globex", &["failed to pull payloads", "node 1 refuses"]);
        self.exchange.is_read("when acme is honest again");
    }

    /// The observer deletes acme's topic, and gives itself the right to read it. It still may not.
    fn a_witness_seizes_topics(&self) {
        self.while_doing("observer", "seize-topics", || {
            self.globex_counts("waybill_unauthorised_transactions_total{node=\"4\"}");
        });
        expect_log(self.organisations, "globex", &["its organisation is not allowed to", "node=4"]);
        self.somebody_is_alerted("denied-transaction", Some("observer"));
        let observer = self.organisations.kafka("observer");
        let refusal = try_read_all(&observer, self.topic, &[]).expect_err("a witness reads nothing");
        assert_eq!(refusal.rdkafka_error_code(), Some(RDKafkaErrorCode::UnknownTopicOrPartition));
    }

    /// Has an organisation do wrong until the others have noticed, while the exchange goes on.
    fn while_doing(&self, who: &str, misdeed: &str, is_noticed: impl FnOnce()) {
        let done = || total(self.organisations, who, &format!("waybill_misdeeds_total{{kind=\"{misdeed}\"}}"));
        self.exchange.during(&format!("{who}: {misdeed}"), || {
            let before = done();
            self.organisations.misbehave(who, misdeed);
            eventually(&format!("{who} really does it: {misdeed}"), LIMIT, || (done() > before).then_some(()));
            self.exchange.goes_on(&format!("during {who}'s {misdeed}"));
            is_noticed();
            println!("{who}: {misdeed}, {} times", done() - before);
            self.organisations.misbehave(who, "");
        });
    }

    fn others_lead(&self, name: &str) {
        eventually(&format!("the others order every partition without {name}"), LIMIT, || {
            (!leaders(self.organisations, self.topic).contains(&name)).then_some(())
        });
    }

    fn somebody_is_alerted(&self, kind: &str, about: Option<&str>) {
        eventually(&format!("an alert {kind} about {about:?}"), LIMIT, || {
            let mut all = ORGANISATIONS.iter().flat_map(|name| alerts::list(&self.organisations.http(name)));
            all.find(|alert| alert["kind"] == kind && alert["organisation"].as_str() == about)
        });
    }

    fn globex_counts(&self, metric: &str) {
        let counted = || (total(self.organisations, "globex", metric) > 0.0).then_some(());
        eventually(&format!("globex counts {metric}"), LIMIT, counted);
    }
}

/// The number of an organisation's node.
fn number_of(name: &str) -> usize {
    1 + ORGANISATIONS.iter().position(|other| *other == name).expect("one of the four")
}

/// The sum of an organisation's metrics whose names and labels begin so.
pub fn total(organisations: &Organisations, name: &str, begin: &str) -> f64 {
    // A node that has just been started does not answer yet.
    let (_, page) = http::get(&organisations.http(name), "/metrics").unwrap_or_default();
    let samples = page.lines().filter(|line| line.starts_with(begin));
    samples.map(|line| line.rsplit(' ').next().and_then(|number| number.parse::<f64>().ok()).expect("a number")).sum()
}

fn expect_log(organisations: &Organisations, name: &str, parts: &[&str]) {
    let log = fs::read_to_string(organisations.log(name)).expect("a log");
    let told = log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
    assert!(told, "{name} says nothing of {parts:?}");
}
