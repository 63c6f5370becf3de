//! Tests the response to a partner that misuses its access.
//!
//! Globex may read acme's orders, and begins to copy all of them at night. Acme's operator gets an alert, puts globex
//! on hold, looks at the evidence and revokes the grant. Initech reads the same partition throughout.

use std::fs;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};
use waybill_checker::office_hours;
use waybill_compat_tests::browser::Browser;
use waybill_compat_tests::events::Receiver;
use waybill_compat_tests::harness::Process;
use waybill_compat_tests::http;
use waybill_compat_tests::librdkafka::{create_topic, keyed, produce};
use waybill_compat_tests::organisations::{Organisations, free_port};
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire::{self, Producer};

use crate::failures::load::StopOnDrop;

const NODES: [(&str, &str); 4] = [("acme", "acme"), ("globex", "globex"), ("initech", "initech"), ("notary", "notary")];
const SECRET: &str = "whsec_MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";
const PASSWORD: &str = "open-sesame";
/// A topic's history, in batches of one record.
const RECORDS: i64 = 12;
const RECORD_BYTES: usize = 500_000;
/// How many of them globex gets before anybody notices.
const COPIED: i64 = 9;
/// What a held partner's Fetch of version 10 gets, and retries after.
const NOT_LEADER_OR_FOLLOWER: i16 = 6;
const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const TOPIC_AUTHORIZATION_FAILED: i16 = 29;

#[test]
#[ignore = "needs Chromium"]
fn a_partner_that_copies_a_topic_at_night_is_noticed_held_and_revoked() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&NODES);
    let webhook = Receiver::start(200);
    let web = configure_acme(&organisations, &webhook);
    let nodes = organisations.start();
    let story = Story { organisations: &organisations, webhook, browser: Browser::start(), read: AtomicUsize::new(0) };
    story.fill("orders", "none");
    story.fill("prices", "pulls");
    let imported = office_hours::offer(&organisations.data("acme"), &["orders", "prices"]);
    eventually("the history is imported", LIMIT, || imported.exists().then_some(()));
    wire::set_password(&organisations.kafka("acme"), "root", Some(PASSWORD));
    story.browser.sign_in(&web, "root", PASSWORD);
    story.browser.follow("Alerts");

    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let organisations = &organisations;
        let read = &story.read;
        let is_over = &is_over;
        scope.spawn(move || initech_reads_along(organisations, read, is_over));
        let _ends = StopOnDrop(is_over);
        for step in [Story::globex_copies_and_is_noticed, Story::the_operator_holds_it, Story::the_operator_revokes] {
            step(&story);
            story.initech_is_served();
        }
    });
    for setback in ["waybill_connector_pull_retries_total", "waybill_connector_pull_failures_total"] {
        assert_eq!(http::metric(&organisations.http("initech"), setback).unwrap_or(0.0), 0.0, "{setback}");
    }
    story.a_topic_that_asks_for_it_holds_globex_by_itself();
    nodes.into_iter().for_each(Process::terminate);
}

/// Returns the address of its web page.
fn configure_acme(organisations: &Organisations, webhook: &Receiver) -> String {
    let beside = |file| organisations.config("acme").with_file_name(file);
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    fs::write(beside("keystore.pem"), made.signing_key.serialize_pem() + &made.cert.pem()).expect("a file of ours");
    fs::write(beside("webhook.secret"), SECRET).expect("a file of ours");
    let web = format!("127.0.0.1:{}", free_port());
    organisations.configure(
        "acme",
        &format!("web.listener = '{web}'\nssl.keystore.location = 'keystore.pem'\nsuper.users = 'User:root'"),
    );
    let types = "['alert', 'partner_held', 'partner_revoked']";
    organisations.configure(
        "acme",
        &format!("[webhooks.pager]\nurl = '{}'\nsecret.file = 'webhook.secret'\ntypes = {types}", webhook.url),
    );
    web
}

/// Whether initech is slowed down is counted, not timed: each new record must come with the first fetch that asks for
/// it. Anything that made it wait for globex would show as an error, an empty answer, a throttle time or a repeated
/// pull.
fn initech_reads_along(organisations: &Organisations, read: &AtomicUsize, is_over: &AtomicBool) {
    let acme = organisations.kafka("acme");
    let initech = organisations.kafka("initech");
    while !is_over.load(Ordering::Relaxed) {
        let (error, offset) =
            wire::produce_batch(&acme, "orders", 0, &wire::record_batch(Producer::NONE, &["an order"]));
        assert_eq!(error, 0, "acme's own producer is never refused");
        let answer = wire::ask(&initech, wire::FETCH_VERSION, &wire::fetch_request("orders", 0, offset, 30_000));
        assert_eq!(answer.throttle_time_ms, 0);
        assert_eq!(wire::fetched(&answer).map(|batches| wire::extents(&batches)), Ok(vec![(offset, 1)]));
        read.fetch_add(1, Ordering::Relaxed);
        // Paces the orders; nothing is waited for.
        thread::sleep(Duration::from_millis(200));
    }
}

struct Story<'story> {
    organisations: &'story Organisations,
    webhook: Receiver,
    browser: Browser,
    /// How many records initech has read.
    read: AtomicUsize,
}

impl Story<'_> {
    fn globex_copies_and_is_noticed(&self) {
        self.copy("orders");
        let alert = self.told("alert", "orders");
        self.browser.wait_for("pulled_bytes");
        assert_eq!([&alert["organisation"], &alert["feature"]], ["globex", "pulled_bytes"]);
        assert!(alert["value"].as_f64() > alert["usual"][1].as_f64(), "{alert}");
        assert_eq!(self.holds(), json!([]), "this topic leaves the decision to the operator");
    }

    fn the_operator_holds_it(&self) {
        self.browser.press_in("globex", "Evidence");
        self.browser.wait_for("First seen");
        self.browser.fill_in("globex", "Reason", "full copy at night");
        self.browser.press_in("globex", "Hold");
        assert_eq!(self.told("partner_held", "orders")["reason"], "full copy at night");
        self.globex_is_held("orders");
    }

    fn the_operator_revokes(&self) {
        let last = COPIED - 1;
        self.browser.follow("Holds");
        self.browser.wait_for(&format!("globex already has partition 0 up to offset {last}."));
        let receipt = |offset| {
            http::get(&self.organisations.http("notary"), &format!("/v1/receipts/orders/0/{offset}"))
                .expect("an answer")
                .1
        };
        eventually("a witness proves what globex has got", LIMIT, || {
            receipt(last).contains("\nreceived globex\n").then_some(())
        });

        self.browser.fill_in("globex", "Reason", "outside the agreed use");
        self.browser.press_in("globex", "Revoke");
        assert_eq!(self.told("partner_revoked", "orders")["reason"], "outside the agreed use");
        self.globex_gets("orders", &[UNKNOWN_TOPIC_OR_PARTITION, TOPIC_AUTHORIZATION_FAILED]);
        let next = receipt(COPIED);
        assert!(next.contains("\nsent acme\n") && !next.contains("\nretrieved globex\n"), "{next}");
        eventually("a witness tells of the decision", LIMIT, || {
            let (_, audit) = http::get(&self.organisations.http("notary"), "/v1/permissions/orders")?;
            audit.contains(r#"pulls paused: "full copy at night"; revoked: "outside the agreed use""#).then_some(())
        });
    }

    fn a_topic_that_asks_for_it_holds_globex_by_itself(&self) {
        self.copy("prices");
        let reason = format!("unusual behaviour (alert {})", self.told("alert", "prices")["alert"]);
        assert_eq!(self.told("partner_held", "prices")["reason"], reason);
        self.globex_is_held("prices");
        self.browser.fill_in(&reason, "Reason", "a planned export");
        self.browser.press_in(&reason, "Release");
        for offset in COPIED..RECORDS {
            eventually("globex goes on", LIMIT, || {
                self.fetch("prices", offset).ok().filter(|batches| !batches.is_empty())
            });
        }
        assert_eq!(self.holds(), json!([]));
    }

    fn fill(&self, topic: &str, hold_on_alert: &str) {
        let acme = self.organisations.kafka("acme");
        create_topic(&acme, topic, 1, &[("waybill.pull", "lazy"), ("waybill.hold.on.alert", hold_on_alert)])
            .expect("a new topic");
        let records = vec![keyed("k", Some(&"x".repeat(RECORD_BYTES))); RECORDS as usize];
        produce(&acme, topic, &[("batch.num.messages", "1")], &records);
        for partner in ["globex", "initech"] {
            let at_end = || wire::fetch(&self.organisations.kafka(partner), &wire::fetch_request(topic, 0, RECORDS, 0));
            eventually("the partner knows the topic", LIMIT, || at_end().ok());
        }
    }

    /// Stops early if globex is held.
    fn copy(&self, topic: &str) {
        for offset in 0..COPIED {
            eventually("globex gets an answer", LIMIT, || {
                (self.fetch(topic, offset) != Ok(Bytes::new())).then_some(())
            });
        }
    }

    /// One batch, by globex.
    fn fetch(&self, topic: &str, offset: i64) -> Result<Bytes, i16> {
        let request = wire::limited_fetch_request(topic, 0, offset, 100, 1);
        wire::fetch(&self.organisations.kafka("globex"), &request)
    }

    /// For after the event, which comes only when the hold is in force.
    fn globex_is_held(&self, topic: &str) {
        assert_eq!(self.holds()[0]["topic"], topic);
        self.globex_gets(topic, &[NOT_LEADER_OR_FOLLOWER]);
    }

    /// Until its own node knows of a decision, globex gets empty answers. It never gets the next record.
    fn globex_gets(&self, topic: &str, errors: &[i16]) {
        eventually(&format!("globex gets one of the errors {errors:?}"), LIMIT, || match self.fetch(topic, COPIED) {
            Ok(batches) if !batches.is_empty() => panic!("globex is served"),
            answer => answer.err().filter(|error| errors.contains(error)),
        });
    }

    fn initech_is_served(&self) {
        let before = self.read.load(Ordering::Relaxed);
        eventually("initech reads a record that was sent from now on", LIMIT, || {
            (self.read.load(Ordering::Relaxed) >= before + 2).then_some(())
        });
    }

    /// The data of the first webhook of this type about a topic.
    fn told(&self, kind: &str, topic: &str) -> Value {
        eventually(&format!("the webhook {kind} about {topic}"), LIMIT, || {
            let mut events = self.webhook.taken(SECRET).into_iter();
            Some(events.find(|event| event["type"] == kind && event["data"]["topic"] == topic)?["data"].take())
        })
    }

    fn holds(&self) -> Value {
        let listed = self.organisations.waybill(&["hold", "--json", "--node", &self.organisations.http("acme")]);
        serde_json::from_str(&listed.text()).expect("JSON")
    }
}
