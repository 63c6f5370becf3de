//! Tests the version-independent behaviour of DescribeConfigs.
//!
//! This covers every key, the source of its value, and keys that are asked for by name.

use crate::network::{acme, network};
use crate::requests::*;
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use waybill_node::policy::settings::TOPIC_SETTINGS;
use waybill_test_wire::Client;

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const FROM_TOPIC: i8 = 1;
const FROM_BROKER: i8 = 4;
const DEFAULT: i8 = 5;

pub fn configs(client: &mut Client, kind: i8, name: &str, keys: Option<&[&str]>) -> Vec<DescribeConfigsResourceResult> {
    let keys = keys.map(|keys| keys.iter().map(|key| text(key)).collect());
    let resource = DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configuration_keys(keys);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]).with_include_synonyms(true);
    let request = request.with_include_documentation(true);
    let result = client.ask(4, &request).results[0].clone();
    assert_eq!((result.error_code, result.error_message), (0, None));
    result.configs
}

#[test]
fn a_topic_shows_every_key_and_what_it_was_given() {
    let name = "configs-topic";
    let given = vec![config("retention.ms", "5000"), config("max.message.bytes", "77777")];
    let mut client = acme_with(creatable(name).with_configs(given));
    let all = configs(&mut client, TOPIC, name, None);
    let keys: Vec<_> = all.iter().map(|config| config.name.to_string()).collect();
    let public = || TOPIC_SETTINGS.iter().filter(|setting| !setting.name.starts_with("internal."));
    assert_eq!(keys, public().map(|setting| setting.name).collect::<Vec<_>>());
    let of = |name: &str| all.iter().find(|config| config.name.as_str() == name).expect("a key");
    let synonyms = |name: &str| {
        let synonyms = of(name).synonyms.iter();
        let value = |value: &Option<kafka_protocol::protocol::StrBytes>| value.as_ref().expect("a value").to_string();
        synonyms.map(|synonym| (synonym.name.to_string(), value(&synonym.value), synonym.source)).collect::<Vec<_>>()
    };
    let entry = |name: &str, value: &str, source| (name.to_string(), value.to_string(), source);
    let retention = of("retention.ms");
    assert_eq!((retention.value.as_deref(), retention.config_source), (Some("5000"), FROM_TOPIC));
    let documentation = retention.documentation.as_ref().expect("a description");
    assert!(documentation.contains("How long a batch is kept"), "{}", documentation.as_str());
    let expected = [entry("retention.ms", "5000", FROM_TOPIC)];
    assert_eq!(synonyms("retention.ms"), expected);
    assert!(all.iter().all(|config| !config.is_sensitive));
    let fixed = |name: &str| name.starts_with("waybill.");
    assert!(
        all.iter().all(|config| config.read_only == fixed(&config.name)),
        "MirrorMaker takes along what Kafka knows"
    );
    for setting in public() {
        let shown = of(setting.name);
        assert_eq!(shown.config_type, setting.kind as i8, "{}", setting.name);
        assert_eq!(shown.documentation.as_deref(), Some(setting.documentation), "{}", setting.name);
    }
    assert_eq!(of("cleanup.policy").config_source, DEFAULT);
    assert_eq!(synonyms("cleanup.policy"), [entry("log.cleanup.policy", "delete", DEFAULT)]);

    let asked = configs(&mut client, TOPIC, name, Some(&["segment.ms", "no.such.key"]));
    let [only] = &asked[..] else { panic!("one of the two exists") };
    assert_eq!(only.name.as_str(), "segment.ms");
}

#[test]
fn a_setting_without_effect_is_marked_after_its_default() {
    let name = "configs-no-effect";
    let mut client = acme_with(creatable(name).with_configs(vec![config("flush.ms", "2")]));
    let described = configs(&mut client, TOPIC, name, Some(&["flush.ms"]));
    let synonyms = described[0].synonyms.iter().map(|synonym| (synonym.name.as_str(), synonym.value.as_deref()));
    let expected = [("flush.ms", Some("2")), ("log.flush.interval.ms", Some("0")), ("waybill.effect", Some("none"))];
    assert_eq!(synonyms.collect::<Vec<_>>(), expected);
}

#[test]
fn a_broker_shows_what_it_was_started_with() {
    let mut client = Client::connect(acme());
    let all = configs(&mut client, BROKER, &network().acme.node.to_string(), None);
    assert!(all.windows(2).all(|pair| pair[0].name < pair[1].name), "each once, in order");
    assert!(all.iter().all(|config| config.value.is_some() && !config.is_sensitive));
    let changeable: Vec<_> = all.iter().filter(|config| !config.read_only).map(|config| config.name.as_str()).collect();
    assert_eq!(
        changeable,
        ["log.flush.interval.messages", "log.flush.interval.ms", "sasl.kerberos.min.time.before.relogin"]
    );
    for (name, value, source) in [
        ("auto.create.topics.enable", "true", FROM_BROKER),
        ("default.replication.factor", "4", DEFAULT),
        ("log.message.timestamp.after.max.ms", "3600000", DEFAULT),
        ("log.retention.ms", "-1", DEFAULT),
        ("transaction.max.timeout.ms", "900000", FROM_BROKER),
        ("message.max.bytes", "1048588", DEFAULT),
        ("node.id", "1", FROM_BROKER),
        ("num.partitions", "1", FROM_BROKER),
    ] {
        let config = all.iter().find(|config| config.name.as_str() == name).expect("a key");
        assert_eq!((config.value.as_deref(), config.config_source), (Some(value), source), "{name}");
    }
    assert_eq!(configs(&mut client, BROKER, "", None), [], "nothing is set for all brokers");
}
