//! Initech, a member of the network with a replica of every partition, attacks the exchange between acme and globex. Each attack fails.
//!
//! `transactions.rs` has the other way to freeze a topic: a transaction that is left open.

use std::fs;
use waybill_compat_tests::librdkafka::{create_topic, read_all, texts};
use waybill_compat_tests::organisations::{Organisations, Process, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire::{self, Producer, Wire};
use waybill_compat_tests::{alerts, events, http, operator, turn};

use crate::failures::misbehaving::total;

/// Globex runs its connector as a process of its own.
const STORE: &str = "globex-store";
/// Nodes 1 to 5, with their organisations.
const NODES: [(&str, &str); 5] =
    [("acme", "acme"), ("globex", "globex"), ("notary", "notary"), ("initech", "initech"), (STORE, "globex")];
const HOLDS_ALL: &str = r#"(module
    (import "waybill" "hold" (func $hold (param i32 i32 i64)))
    (memory (export "memory") 1)
    (data (i32.const 0) "review")
    (func (export "on_produce") (call $hold (i32.const 0) (i32.const 6) (i64.const 3600000))))"#;
const DEADLINE: (&str, &str) = ("waybill.delivery.deadline.ms", "1000");
const LAZY: (&str, &str) = ("waybill.pull", "lazy");

#[test]
fn every_attack_of_a_dishonest_partner_fails() {
    let _turn = turn::take();
    let organisations = Organisations::with_connectors(&NODES, &[STORE]);
    let config = fs::read_to_string(organisations.config("acme")).expect("its configuration");
    fs::write(organisations.config("acme"), config.replace(", \"initech\"", "")).expect("a file of ours");
    organisations.configure("acme", "super.users = \"User:ANONYMOUS\"");
    let mut nodes: Vec<_> = NODES.map(|(name, _)| organisations.spawn_corruptible(name)).into();
    nodes.iter().for_each(Process::wait_until_open);
    let story = Story(&organisations);

    // These leave batches unserved. Their deadlines run while the story goes on.
    story.guessing_a_short_payload();
    story.fencing_anothers_producer();
    story.pulling_anothers_payload();
    story.reading_without_permission();
    story.denying_a_receipt_and_replaying_a_grant();
    story.claiming_a_receipt();
    story.deleting_anothers_payload();
    story.freezing_a_topic();
    story.serving_altered_bytes();
    story.withholding_a_key();
    story.ignoring_a_hold();
    story.freezing_a_lazy_topic();
    story.events_tell_of_it();
    story.alerts_tell_of_it();

    organisations.leave("initech", &["acme", "globex", "notary"]);
    take(&mut nodes, "initech").kill();
    assert_eq!(story.read("acme", "shared", 2), ["before", "after"], "nobody waits for an organisation that has left");
    assert_eq!(story.read("globex", "guesses", 1), ["yes"], "what it has served stays");
    let checked =
        |result| total(&organisations, "acme", &format!("waybill_receipts_checked_total{{result=\"{result}\"}}"));
    assert!(checked("true") >= 3.0 && checked("false") == 1.0, "no honest receipt was disputed");
    nodes.into_iter().for_each(Process::terminate);
}

struct Story<'story>(&'story Organisations);

impl Story<'_> {
    /// Initech guesses every byte of acme's batch. Without the salt it cannot tell that it is right.
    fn guessing_a_short_payload(&self) {
        let batch = wire::record_batch(Producer::NONE, &["yes"]);
        for (owner, topic) in [("acme", "secret"), ("initech", "guesses")] {
            self.create(owner, topic, &[]);
            self.send(owner, topic, &batch);
        }
        assert_eq!(self.attempt("guess guesses guesses"), "confirmed");
        assert_eq!(self.attempt("guess secret guesses"), "no match");
    }

    /// Producer ids belong to their organisation: a higher epoch from initech is another producer's.
    fn fencing_anothers_producer(&self) {
        self.create("acme", "shared", &[DEADLINE]);
        wire::set_write_acl(&self.0.kafka("acme"), "Org:initech", "shared", true);
        let (id, epoch) = wire::new_producer(&self.0.kafka("acme"));
        let batch = |sequence, text| wire::record_batch(Producer { id, epoch, sequence }, &[text]);
        self.send("acme", "shared", &batch(0, "before"));
        self.attempt_until("fence shared", "Appended { base_offset: 1 }");
        assert_eq!(wire::produce_batch(&self.0.kafka("acme"), "shared", 0, &batch(1, "after")), (0, 2));
    }

    /// Initech announces acme's commitment as a batch of its own, and asks those who have the payload to restore it.
    fn pulling_anothers_payload(&self) {
        self.receipt("secret", 0, "received globex");
        self.create("initech", "bait", &[DEADLINE]);
        assert_eq!(self.attempt("borrow-commitment secret bait"), "Appended { base_offset: 0 }");
        for node in [1, 5] {
            assert_eq!(
                self.attempt(&format!("pull bait {node}")),
                format!("node {node} cannot serve what it sent: missing")
            );
        }
    }

    /// Sender and receiver each ask their own ledger, whatever initech's node has granted itself.
    fn reading_without_permission(&self) {
        assert_eq!(self.attempt("pull secret 1"), "node 1 refuses: denied");
        assert_eq!(self.attempt("pull secret 5"), "node 5 refuses: denied");
        self.receipt("secret", 0, "refused initech");
    }

    fn denying_a_receipt_and_replaying_a_grant(&self) {
        self.publish("acme", "prices", &[DEADLINE]);
        wire::set_read_acl(&self.0.kafka("acme"), "Org:initech", "prices", true);
        self.receipt("prices", 0, "received initech");
        assert_eq!(self.attempt("deny-receipt prices"), "Rejected(AlreadyReceived)");

        assert_eq!(self.attempt("pull prices 1"), "served");
        wire::set_read_acl(&self.0.kafka("acme"), "Org:initech", "prices", false);
        assert_eq!(self.attempt("pull prices 1"), "node 1 refuses: denied");
        // Globex's signed request is on the ledger, but counts only on globex's own connection.
        assert_eq!(self.attempt("replay-request secret"), "node 1 refuses: bad-pull-request");
    }

    /// As a sender initech lacks the receiver's signature, and as a receiver the salts.
    fn claiming_a_receipt(&self) {
        assert_eq!(self.attempt("false-retrieve bait 5"), "Rejected(NotRequested)");
        self.begin("acme", "refuse-pulls");
        self.publish("acme", "unseen", &[]);
        wire::set_read_acl(&self.0.kafka("acme"), "Org:initech", "unseen", true);
        self.attempt_until("false-receive unseen", "Recorded");
        self.receipt("unseen", 0, "disputed initech");
    }

    /// The borrowed commitment earns no receipt, and its erasure leaves globex's copy, which acme would not serve again now.
    fn deleting_anothers_payload(&self) {
        assert!(!self.receipt("bait", 0, "not-served globex").contains("\nreceived "));
        operator::erase(&self.0.http("initech"), "bait", 0, "0");
        eventually("globex has carried out the erasure", LIMIT, || {
            self.log(STORE).contains("erased payloads are destroyed").then_some(())
        });
        assert_eq!(self.read("globex", "secret", 1), ["yes"]);
        self.begin("acme", "");
    }

    /// Initech never serves offset 1. Each reader claims that, and chooses for itself whether to go on.
    fn freezing_a_topic(&self) {
        for reader in ["acme", "globex"] {
            self.receipt("shared", 1, &format!("not-served {reader}"));
        }
        assert!(!self.receipt("shared", 2, "received globex").contains("\nnot-served "));
        assert!(self.waits_at("globex", "shared", 1));
        self.operate("globex", "delivery skip --topic shared").expect("a choice");
        assert_eq!(self.read("globex", "shared", 2), ["before", "after"]);
        assert!(self.waits_at("acme", "shared", 1));
        let status = self.operate("globex", "delivery wait --topic shared").expect("a choice");
        assert!(self.waits_at("globex", "shared", 1));
        assert!(status.contains("partition 0: globex has made claims within offsets 1-1"), "{status}");
        assert_eq!(self.operate("globex", "delivery status --topic shared"), Ok(status));

        let answer = |by, offset| {
            self.operate(
                by,
                &format!(
                    "delivery answer --topic shared --partition 0 --offsets {offset} --reader globex --text flooded"
                ),
            )
        };
        assert!(answer("acme", 1).is_err_and(|why| why.contains("only its sender can answer")));
        assert!(answer("acme", 2).is_err_and(|why| why.contains("globex has not claimed offset 2")));
        answer("initech", 1).expect("the sender's answer");
        fs::write(self.0.path().join("receipt"), self.receipt("shared", 1, "answered globex")).expect("a file of ours");
        let told = self.0.waybill(&["receipt", "verify", "receipt", "--genesis", "genesis.json"]).text();
        assert!(told.contains("not-served") && told.contains("flooded"), "{told}");
    }

    /// They do not make the commitment, so nobody gets or signs for them. The right ones can still be served after the claim.
    fn serving_altered_bytes(&self) {
        self.begin("initech", "serve-wrong-bytes");
        self.create("initech", "altered", &[DEADLINE]);
        fs::write(self.0.path().join("review.wasm"), wat::parse_str(HOLDS_ALL).expect("a module"))
            .expect("a file of ours");
        self.operate("initech", "contract install review.wasm --topic altered").expect("a contract");
        for text in ["rejected", "news", "held"] {
            self.send("initech", "altered", &wire::record_batch(Producer::NONE, &[text]));
        }
        for decision in ["reject --offsets 0", "release --offsets 1"] {
            self.operate("initech", &format!("contract {decision} --topic altered --partition 0")).expect("a decision");
        }
        assert!(!self.receipt("altered", 1, "not-served globex").contains("\nreceived "));
        for withheld in [0, 2] {
            assert!(
                !self.receipt("altered", withheld, "sent initech").contains("\nnot-served "),
                "offset {withheld} is not owed"
            );
        }
        assert!(self.log(STORE).contains("a connector sent wrong bytes"));
        self.begin("initech", "withhold-keys");
        assert_eq!(self.read("globex", "altered", 1), ["news"]);
    }

    /// Globex has signed for the ciphertext, and can claim all the same.
    fn withholding_a_key(&self) {
        self.publish("initech", "sealed", &[DEADLINE, ("waybill.sealing", "key-on-receipt")]);
        assert!(self.receipt("sealed", 0, "not-served globex").contains("\nreceived globex\n"));
    }

    /// A hold does not depend on the partner's own gateway.
    fn ignoring_a_hold(&self) {
        self.publish("acme", "catalogue", &[DEADLINE, LAZY]);
        wire::set_read_acl(&self.0.kafka("acme"), "Org:initech", "catalogue", true);
        self.attempt_becomes("pull catalogue 1", "served");
        self.operate("acme", "hold place initech --topic catalogue --reason copying").expect("a hold");
        assert_eq!(self.attempt("pull catalogue 1"), "the connector of node 1 is not available: partner-held");
        self.attempt_becomes("demand catalogue", "Rejected(PartnerHeld)");
        eventually("what initech has pulled shows without its receipt", LIMIT, || {
            self.operate("acme", "hold").ok()?.contains("initech has data up to offset 0").then_some(())
        });
    }

    /// A lazy reader claims what its consumer waits for, and nothing behind that.
    fn freezing_a_lazy_topic(&self) {
        self.begin("initech", "refuse-pulls");
        self.publish("initech", "slow", &[DEADLINE, LAZY]);
        self.send("initech", "slow", &wire::record_batch(Producer::NONE, &["unasked"]));
        eventually("globex claims what its consumer waits for", LIMIT, || {
            Wire::ask(&self.0.kafka("globex"), &wire::limited_fetch_request(1, ("slow", 0, 0), 100, 1));
            let (_, status) = http::get(&self.0.http("globex"), "/v1/delivery/slow")?;
            status.contains("globex has made claims within offsets 0-0").then_some(())
        });
        assert_eq!(events::first(&self.0.http("globex"), "slow", "demanded")["last_offset"], 0);
    }

    fn events_tell_of_it(&self) {
        let told = |topic, kind| events::first(&self.0.http("acme"), topic, kind);
        assert_eq!(told("secret", "refused")["reader"], "initech");
        assert_eq!(told("unseen", "disputed")["reader"], "initech");
        assert!(told("shared", "demanded")["first_offset"].is_i64());
        assert!(told("shared", "not_served")["demanded"].is_string());
        assert_eq!(told("shared", "answered")["text"], "flooded");
    }

    /// Globex's connector finds the wrong bytes, and its gateway lists the alert. No honest organisation is accused.
    fn alerts_tell_of_it(&self) {
        let (acme, globex) = (self.0.http("acme"), self.0.http("globex"));
        for kind in ["denied-pull", "bad-request", "false-receipt", "unrequested-delivery"] {
            alerts::expect(&acme, kind, Some("initech"));
        }
        let alert = alerts::expect(&globex, "wrong-payload", Some("initech"));
        assert_eq!((&alert["node"], &alert["evidence"]["offset"]), (&4.into(), &"1".into()), "{alert}");
        let event = events::first(&globex, "altered", "alert");
        assert_eq!((&event["alert"], &event["topic"]), (&alert["alert"], &"altered".into()));
        let all = [alerts::list(&acme), alerts::list(&globex)].concat();
        assert!(all.iter().all(|alert| alert["organisation"] == "initech"), "{all:#?}");
        let wrong = alerts::list(&globex).into_iter().filter(|alert| alert["kind"] == "wrong-payload");
        assert_eq!(wrong.count(), 1, "the pulls were repeated until the deadline, and are one alert");
        assert!(self.log(STORE).contains("alert: A connector served bytes that do not match"));
        assert_eq!(total(self.0, STORE, "waybill_alerts_total{kind=\"wrong-payload\"}"), 1.0);

        self.operate("globex", &format!("alerts expect {}", alert["alert"])).expect("a mark");
        assert!(self.operate("globex", "alerts expect 999").is_err_and(|why| why.contains("there is no alert 999")));
        eventually("the organisation's other node shows the mark", LIMIT, || {
            let listed = self.operate(STORE, "alerts").expect("a list");
            (listed.contains("node 4 of initech") && listed.contains("by an operator")).then_some(())
        });
    }

    fn create(&self, owner: &str, topic: &str, settings: &[(&str, &str)]) {
        create_topic(&self.0.kafka(owner), topic, 1, settings).expect("a new topic");
    }

    fn send(&self, sender: &str, topic: &str, batch: &[u8]) {
        eventually("the new topic takes a batch", LIMIT, || {
            (wire::produce_batch(&self.0.kafka(sender), topic, 0, batch).0 == 0).then_some(())
        });
    }

    fn publish(&self, owner: &str, topic: &str, settings: &[(&str, &str)]) {
        self.create(owner, topic, settings);
        self.send(owner, topic, &wire::record_batch(Producer::NONE, &["news"]));
    }

    fn read(&self, reader: &str, topic: &str, count: usize) -> Vec<String> {
        texts(&read_all(&self.0.kafka(reader), topic, &[0], count))
    }

    fn waits_at(&self, reader: &str, topic: &str, offset: i64) -> bool {
        wire::fetched(&Wire::ask(&self.0.kafka(reader), &wire::fetch_request(1, topic, 0, offset, 0))) == Ok(Vec::new())
    }

    /// The notary's receipt, once it has this level.
    fn receipt(&self, topic: &str, offset: i64, level: &str) -> String {
        eventually(&format!("the receipt of {topic}/{offset} says {level}"), LIMIT, || {
            let (_, receipt) = http::get(&self.0.http("notary"), &format!("/v1/receipts/{topic}/0/{offset}"))?;
            receipt.contains(&format!("\n{level}\n")).then_some(receipt)
        })
    }

    fn operate(&self, name: &str, command: &str) -> Result<String, String> {
        let command = format!("{command} --node {}", self.0.http(name));
        let finished = self.0.try_waybill(&command.split(' ').collect::<Vec<_>>());
        if finished.status.success() { Ok(finished.text()) } else { Err(finished.stderr) }
    }

    fn begin(&self, name: &str, misdeeds: &str) {
        self.tell(name, misdeeds, &format!("misdeeds={misdeeds:?}"));
    }

    /// What came of one attempt by initech.
    fn attempt(&self, attempt: &str) -> String {
        let result = self.tell("initech", &format!("once {attempt}"), &format!("attempt [{attempt}]: "));
        self.begin("initech", "");
        result
    }

    /// For attempts that need a new right, which takes a moment to reach the partition.
    fn attempt_until(&self, attempt: &str, expected: &str) {
        let made = || Some(self.attempt(attempt)).filter(|result| result != "Rejected(NotAuthorised)");
        assert_eq!(eventually("initech has its new right", LIMIT, made), expected);
    }

    fn attempt_becomes(&self, attempt: &str, expected: &str) {
        eventually(&format!("{attempt}: {expected}"), LIMIT, || (self.attempt(attempt) == expected).then_some(()));
    }

    /// Tells a node what to do, and returns the rest of the line in which it logs `reply`.
    fn tell(&self, name: &str, order: &str, reply: &str) -> String {
        let before = self.log(name).len();
        self.0.misbehave(name, order);
        eventually(&format!("{name} logs {reply}"), LIMIT, || {
            Some(self.log(name)[before..].split_once(reply)?.1.split_once('\n')?.0.to_owned())
        })
    }

    fn log(&self, name: &str) -> String {
        fs::read_to_string(self.0.log(name)).expect("a log")
    }
}
