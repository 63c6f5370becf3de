//! Tests which schemas are disclosed to whom, throughout the life of a topic at three nodes.
//!
//! The test calls the registry API directly, without a deserialiser.

use std::fs;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use serde_json::{Value, json};
use waybill_compat_tests::librdkafka::{self, Record, create_topic, delete_topic, read_all, try_produce_record};
use waybill_compat_tests::organisations::{ACME_NODES, Organisations, take};
use waybill_compat_tests::schemas::{self, Apicurio, OPEN, framed};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{http, transactions, turn, wire};

use super::{avro, record, send};

const ASKS: (&str, &str) = ("waybill.schemas", "acme");

struct Story<'a> {
    organisations: &'a Organisations,
    registry: &'a Apicurio,
    acme: String,
    globex: String,
    /// Globex's `schema.listener`.
    api: String,
}

#[test]
#[ignore = "needs Maven and Java"]
fn a_topics_readers_get_its_schemas_and_no_others() {
    let _turn = turn::take();
    let registry = Apicurio::spawn();
    let organisations = Organisations::with_three_nodes_at_acme();
    let url = format!("schema.registry.url = '{}'\n{OPEN}", registry.url());
    let at_acme = ACME_NODES.map(|name| schemas::configure(&organisations, name, &url));
    let api = schemas::configure(&organisations, "globex", OPEN);
    let mut nodes = organisations.start();
    let acme = organisations.brokers("acme");
    let globex = organisations.kafka("globex");
    let story = Story { organisations: &organisations, registry: &registry, acme, globex, api };

    let order = story.only_the_topics_subjects_are_disclosed();
    story.the_api_is_confluents(order);
    story.only_one_registry_serves_a_topic(order);
    story.a_later_reader_gets_them_and_a_revoked_one_no_more();
    story.a_topic_that_is_created_again_has_none();
    story.a_hold_pauses_them();
    story.new_topics_have_them_at_once();
    story.acls_apply(order);
    for api in at_acme {
        assert_eq!(http::get(&api, &format!("/schemas/ids/{order}?subject=orders-value")).expect("an answer").0, 200);
    }
    for (node, word, has) in [
        ("globex", "Order1", true),
        ("globex", "Secret", false),
        ("globex", "AfterRevocation", false),
        ("notary", "Order1", false),
    ] {
        assert_eq!(contains(&organisations.data(node), word), has, "{word} at {node}");
    }

    // Without their registry, acme's nodes start again and take known schemas. Without acme, globex starts again and
    // serves them.
    registry.hang();
    organisations.kill_and_restart(&mut nodes, &ACME_NODES);
    send(&story.acme, "orders", framed(order, b""));
    ACME_NODES.iter().for_each(|name| take(&mut nodes, name).kill());
    organisations.kill_and_restart(&mut nodes, &["globex"]);
    story.await_schema(order, "orders-value", "Order1");
}

impl Story<'_> {
    /// Registers an Avro record of this name.
    fn register(&self, subject: &str, name: &str) -> u32 {
        avro(self.registry, subject, name, json!([]), &[])
    }

    #[track_caller]
    fn get(&self, path: &str) -> Result<Value, u64> {
        answer(http::get(&self.api, path))
    }

    #[track_caller]
    fn await_schema(&self, id: u32, subject: &str, name: &str) {
        let found = eventually("globex has the schema", LIMIT, || {
            self.get(&format!("/schemas/ids/{id}?subject={subject}")).ok()
        });
        assert!(found["schema"].as_str().is_some_and(|text| text.contains(name)), "{found}");
    }

    #[track_caller]
    fn assert_comes_with_its_record(&self, id: u32, topic: &str) {
        read_all(&self.globex, topic, &[0], 1);
        let (status, body) =
            http::get(&self.api, &format!("/schemas/ids/{id}?subject={topic}-value")).expect("an answer");
        assert_eq!(status, 200, "{topic}: {body}");
    }

    /// Each schema topic begins only just before its first record arrives.
    fn new_topics_have_them_at_once(&self) {
        for topic in (0..8).map(|number| format!("new-{number}")) {
            let id = self.register(&format!("{topic}-value"), "New");
            create_topic(&self.acme, &topic, 1, &[ASKS]).expect("a new topic");
            send(&self.acme, &topic, framed(id, b""));
            self.assert_comes_with_its_record(id, &topic);
        }
    }

    fn access(&self, verb: &str, topic: &str, more: &[&str]) {
        self.organisations
            .waybill(&[&["access", verb, "globex", topic, "--node", &self.organisations.http("acme")], more].concat());
    }

    fn only_the_topics_subjects_are_disclosed(&self) -> u32 {
        let secret = self.register("orders-internal-value", "Secret");
        self.register("address", "Address");
        let fields = json!([{"name": "to", "type": "Address"}]);
        let order = avro(self.registry, "orders-value", "Order1", fields, &[("Address", "address", 1)]);
        let unused = self.register("orders-value", "Secret2");
        create_topic(&self.acme, "orders", 2, &[ASKS]).expect("a new topic");
        let producer = transactions::producer(&self.acme, "shop");
        transactions::begin_with_record(&producer, &["orders"], &record(framed(order, b"")));
        transactions::commit(&producer);
        self.assert_comes_with_its_record(order, "orders");

        // A reference is not one of the topic's subjects either.
        for id in [secret, order - 1, 999] {
            assert_invalid(&self.acme, "orders", &record(framed(id, b"")));
        }
        let header = ("__value_schema_id".into(), Some(framed(secret, b"")));
        assert_invalid(&self.acme, "orders", &Record { headers: vec![header], ..record(b"text".into()) });
        // A number as a key, text as a value, and a tombstone.
        let keyed = |key: Vec<u8>, value| Record { key: Some(key), value, ..Record::default() };
        let plain =
            [keyed(1_700_000_000_000_i64.to_be_bytes().into(), Some(b"text".into())), keyed(framed(secret, b""), None)];
        librdkafka::produce(&self.acme, "orders", &[], &plain);
        for id in [secret, unused] {
            assert_eq!(self.get(&format!("/schemas/ids/{id}")), Err(40403));
        }
        assert_eq!(Vec::from_iter(librdkafka::topics(&self.globex).into_keys()), ["orders"]);
        assert_eq!(Vec::from_iter(librdkafka::topics(&self.acme).into_keys()), ["orders"]);
        order
    }

    fn the_api_is_confluents(&self, order: u32) {
        let latest = self.get("/subjects/acme.orders-value/versions/latest").expect("a version");
        assert_eq!((&latest["id"], &latest["version"]), (&json!(order), &json!(1)));
        assert_eq!(latest["references"], json!([{"name": "Address", "subject": ":.acme:address", "version": 1}]));
        for (path, expected) in [
            ("/subjects", Ok(json!([":.acme:address", "orders-value"]))),
            ("/contexts", Ok(json!([".", ".acme"]))),
            ("/contexts/.acme/subjects?subjectPrefix=add", Ok(json!(["address"]))),
            ("/subjects/orders-value/versions", Ok(json!([1]))),
            ("/subjects/:.acme:address/versions/1/referencedby", Ok(json!([order]))),
            ("/subjects/address/versions/1/schema", Ok(json!({"type": "record", "name": "Address", "fields": []}))),
            (&format!("/schemas/ids/{order}/versions"), Ok(json!([{"subject": "orders-value", "version": 1}]))),
            ("/subjects/orders-value/versions/2", Err(40402)),
            ("/subjects/orders-key/versions/1", Err(40401)),
            (&format!("/schemas/ids/{order}?subject=parcels-value"), Err(40403)),
            (&format!("/contexts/.globex/schemas/ids/{order}"), Err(40403)),
        ] {
            assert_eq!(self.get(path), expected, "{path}");
        }
        assert_eq!(self.get("/schemas?subjectPrefix=orders").expect("a list")[0]["schema"], latest["schema"]);
        assert_eq!(
            answer(http::post(&self.api, "/subjects/acme.orders-value", &latest.to_string())),
            Ok(latest.clone())
        );
        assert_eq!(answer(http::post(&self.api, "/subjects/orders-value/versions", &latest.to_string())), Err(42205));
    }

    fn only_one_registry_serves_a_topic(&self, order: u32) {
        self.access("grant", "orders", &["--write"]);
        eventually("globex may write", LIMIT, || librdkafka::try_produce(&self.globex, "orders", &[], "text").ok());
        assert_invalid(&self.globex, "orders", &record(framed(order, b"")));
        librdkafka::alter_topic(&self.acme, "orders", &[("waybill.schemas", "globex")]);
        assert_eq!(librdkafka::topic_setting(&self.acme, "orders", ASKS.0).as_deref(), Some("acme"));
        assert!(create_topic(&self.acme, "typo", 1, &[("waybill.schemas", "true")]).is_err());

        // Globex's topic takes acme's schemas, and cannot choose acme's subjects.
        let subjects = ("waybill.schemas.value.subjects", "orders-internal-value");
        create_topic(&self.globex, "inbox", 1, &[ASKS, subjects]).expect("a new topic");
        self.organisations.waybill(&[
            "access",
            "grant",
            "acme",
            "inbox",
            "--write",
            "--node",
            &self.organisations.http("globex"),
        ]);
        eventually("acme may write", LIMIT, || librdkafka::try_produce(&self.acme, "globex.inbox", &[], "text").ok());
        let letter = self.register("inbox-value", "Letter");
        send(&self.acme, "inbox", framed(letter, b""));
        self.await_schema(letter, "inbox-value", "Letter");
        assert_invalid(&self.acme, "inbox", &record(framed(self.register("orders-internal-value", "Secret"), b"")));
    }

    /// The topic begins private, and is sealed. Its subjects have other names, as those of a mirrored topic have.
    fn a_later_reader_gets_them_and_a_revoked_one_no_more(&self) {
        let key = self.register("_lab-key", "Sample");
        let value = self.register("lab.Result", "Result");
        let settings = [
            ASKS,
            ("waybill.schemas.value.subjects", "lab.Result"),
            ("waybill.ordering", "auto"),
            ("waybill.sealing", "key-on-receipt"),
        ];
        create_topic(&self.acme, "_lab", 1, &settings).expect("a new topic");
        librdkafka::produce(
            &self.acme,
            "_lab",
            &[],
            &[Record { key: Some(framed(key, b"")), ..record(framed(value, b"")) }],
        );
        librdkafka::try_delete_records(&self.acme, "_lab", 1, LIMIT).expect("an empty topic");
        assert_eq!(self.get(&format!("/schemas/ids/{value}")), Err(40403));
        self.access("grant", "_lab", &[]);
        self.await_schema(key, "_lab-key", "Sample");
        self.await_schema(value, "lab.Result", "Result");

        self.access("revoke", "_lab", &[]);
        eventually("globex knows", LIMIT, || (self.get("/subjects/_lab-value/versions") == Err(40301)).then_some(()));
        assert_eq!(self.get(&format!("/contexts/.acme/schemas/ids/{value}")), Err(40403));
        librdkafka::alter_topic(&self.acme, "_lab", &settings[..3]);
        let later = self.register("lab.Result", "AfterRevocation");
        send(&self.acme, "_lab", framed(later, b""));
        assert_eq!(self.get(&format!("/schemas/ids/{later}")), Err(40403));
    }

    fn a_topic_that_is_created_again_has_none(&self) {
        let id = self.register("brief-value", "Brief");
        create_topic(&self.acme, "brief", 1, &[ASKS]).expect("a new topic");
        send(&self.acme, "brief", framed(id, b""));
        self.await_schema(id, "brief-value", "Brief");
        delete_topic(&self.acme, "brief").expect("a deletion");
        create_topic(&self.acme, "brief", 1, &[ASKS]).expect("a new topic");
        let path = format!("/schemas/ids/{id}?subject=brief-value");
        eventually("the new topic has no schema", LIMIT, || (self.get(&path) == Err(40403)).then_some(()));
        let has_deleted = |node: &&str| contains(&self.organisations.log(node), "schema topic deleted");
        eventually("the old schema topic is deleted", LIMIT, || ACME_NODES.into_iter().find(has_deleted));
    }

    fn a_hold_pauses_them(&self) {
        let id = self.register("archive-value", "Page");
        create_topic(&self.acme, "archive", 1, &[ASKS, ("waybill.pull", "lazy")]).expect("a new topic");
        send(&self.acme, "archive", framed(id, b""));
        self.await_schema(id, "archive-value", "Page");
        let node = self.organisations.http("acme");
        let hold = |verb| ["hold", verb, "globex", "--topic", "archive", "--reason", "a test", "--node", &node];
        self.organisations.waybill(&hold("place"));
        let path = format!("/schemas/ids/{id}?subject=archive-value");
        eventually("globex knows", LIMIT, || (self.get(&path) == Err(503)).then_some(()));
        assert!(!self.organisations.waybill(&["hold", "--node", &node]).text().contains("__waybill"));
        self.organisations.waybill(&hold("release"));
        self.await_schema(id, "archive-value", "Page");
    }

    fn acls_apply(&self, order: u32) {
        wire::set_password(&self.globex, "anna", Some("wonderland"));
        wire::set_read_acl(&self.globex, "User:anna", "orders", true);
        let path = format!("/schemas/ids/{order}?subject=acme.orders-value");
        let as_user = |login: &str| {
            answer(http::get_with(&self.api, &path, &format!("Authorization: Basic {}", BASE64.encode(login))))
        };
        assert!(as_user("anna:wonderland").is_ok());
        assert_eq!((as_user("anna:guessed"), self.get(&path)), (Err(401), Err(40301)));
        assert_eq!(self.get(&format!("/contexts/.acme/schemas/ids/{order}")), Err(40403));
        wire::set_read_acl(&self.globex, "User:ANONYMOUS", "orders", true);
    }
}

/// The JSON, or Confluent's error code.
#[track_caller]
fn answer(response: Option<(u16, String)>) -> Result<Value, u64> {
    let (status, body) = response.expect("an answer");
    let json: Value = serde_json::from_str(&body).expect("JSON");
    if status == 200 { Ok(json) } else { Err(json["error_code"].as_u64().expect("a code")) }
}

#[track_caller]
fn assert_invalid(broker: &str, topic: &str, record: &Record) {
    let refused = Err(KafkaError::MessageProduction(RDKafkaErrorCode::InvalidRecord));
    assert_eq!(try_produce_record(broker, topic, &[], record), refused);
}

/// Whether any file below this path has the word.
fn contains(path: &Path, word: &str) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| contains(&entry.path(), word)),
        Err(_) => fs::read(path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(word)),
    }
}
