//! Compares every setting of a topic, with generated values.

use kafka_protocol::messages::alter_configs_request as replacing;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{
    AlterConfigsRequest, CreateTopicsRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest, TopicName,
};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_test_wire::Client;
use waybill_test_wire::requests::text;

use super::Both;

const TOPIC: &str = "compared-settings";
const OF_A_TOPIC: i8 = 2;
const FROM_THE_TOPIC: i8 = 1;
const FROM_THE_CLUSTER: i8 = 3;

const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

const BOOLEAN: i8 = 1;
const DOUBLE: i8 = 6;
const LIST: i8 = 7;

/// Their defaults say what Waybill does: it keeps records for good, and syncs each batch.
const OWN_DEFAULTS: [&str; 3] = ["flush.messages", "flush.ms", "retention.ms"];

const NUMBERS: [&str; 32] = [
    "-9223372036854775809",
    "-9223372036854775808",
    "-2147483649",
    "-131073",
    "-131072",
    "-3",
    "-2",
    "-1",
    "-0",
    "0",
    "1",
    "3",
    "4",
    "9",
    "10",
    "17",
    "18",
    "22",
    "23",
    "1048576",
    "3600001",
    "2147483639",
    "2147483640",
    "2147483647",
    "2147483648",
    "9223372036854775807",
    "9223372036854775808",
    "1.0",
    "1e3",
    "0x10",
    "٣",
    "",
];
const FRACTIONS: [&str; 20] = [
    "0",
    "1",
    "-0",
    "0.50",
    ".25",
    "1.",
    "1e-4",
    "12.5E-2",
    "0.001",
    "0.00099",
    "0.1f",
    "1D",
    "0x1.8p-1",
    "1.0000001",
    "-1e-9",
    "NaN",
    "nan",
    "Infinity",
    "0,5",
    "",
];
const FLAGS: [&str; 7] = ["true", "false", "TRUE", "False", "1", "yes", ""];
const WORDS: [&str; 11] =
    ["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd", "none", "GZIP", "CreateTime", "LogAppendTime", ""];
const POLICIES: [&str; 9] =
    ["delete", "compact", "compact,delete", "delete , compact", "compact,", ",", "Compact", "compact delete", ""];
const REPLICAS: [&str; 6] = ["*", "0:1", "0:1, 1:2", "0:1,,2:3", "12:100,0:1", ""];

pub fn compare(both: &mut Both) {
    both.agree("a new topic", |broker| create(broker, TOPIC, &[], false));
    let keys = eventually("Kafka describes the topic", LIMIT, || {
        Some(described(&mut both.brokers[0], None)).filter(|keys| !keys.is_empty())
    });
    let names = |broker: &mut Client| {
        let names = described(broker, None).into_iter().map(|key| key.name.to_string());
        names.filter(|name| !name.starts_with("waybill.")).collect::<std::collections::BTreeSet<_>>()
    };
    both.agree("the keys", names);
    for key in &keys {
        let name = key.name.as_str();
        both.agree(&format!("the default of {name}"), |broker| shown(broker, name));
        let values: Vec<_> = values(name, key.config_type).iter().map(|value| spelt(both, value)).collect();
        let mut accepted = Vec::new();
        for value in values.iter().filter(|value| !is_only_ours(name, value)) {
            let created = both.agree(&format!("a topic with {name}={value:?}"), |broker| {
                create(broker, "compared-never", &[(name, Some(value))], true)
            });
            accepted.extend(created.filter(|(code, _)| *code == 0).map(|_| value.as_str()));
        }
        // Changes take longer than validation.
        for _ in 0..accepted.len().min(4) {
            let value = both.one_of(&accepted);
            change(both, name, SET, Some(value));
        }
        if key.config_type != LIST {
            change(both, name, APPEND, Some("1"));
        }
        change(both, name, DELETE, None);
    }
    lists(both);
    mistakes(both);
}

fn values(name: &str, kind: i8) -> &'static [&'static str] {
    match kind {
        _ if name == "cleanup.policy" => &POLICIES,
        _ if name.ends_with(".type") => &WORDS,
        BOOLEAN => &FLAGS,
        DOUBLE => &FRACTIONS,
        LIST => &REPLICAS,
        _ => &NUMBERS,
    }
}

/// Release 0.2 accepted segments of 14 bytes and more.
fn is_only_ours(name: &str, value: &str) -> bool {
    name == "segment.bytes" && value.trim().parse().is_ok_and(|bytes: i32| (14..1 << 20).contains(&bytes))
}

/// The value as a template or a person might write it.
fn spelt(both: &mut Both, value: &str) -> String {
    let is_number = value.bytes().all(|byte| byte.is_ascii_digit()) && !value.is_empty();
    let prefix = if is_number { both.one_of(&["", "", "+", "00"]) } else { "" };
    let [before, after] = [(); 2].map(|()| both.one_of(&["", "", " ", "\t", "\r\n"]));
    format!("{before}{prefix}{value}{after}")
}

fn lists(both: &mut Both) {
    for (name, items) in [
        ("cleanup.policy", &["delete", "compact", "compact,delete", "delete,compact", "shred"][..]),
        ("leader.replication.throttled.replicas", &["0:1", "1:2", "2:1,0:1", "1:2,1:2"]),
    ] {
        for _ in 0..20 {
            let operation = both.one_of(&[APPEND, SUBTRACT]);
            let items = both.one_of(items);
            change(both, name, operation, Some(items));
        }
    }
}

fn mistakes(both: &mut Both) {
    for (name, operation, value) in [
        ("no.such.key", SET, Some("1")),
        ("no.such.key", DELETE, None),
        ("no.such.key", APPEND, Some("1")),
        ("retention.ms", SET, None),
        ("internal.segment.bytes", SET, Some("100")),
        ("internal.segment.bytes", DELETE, None),
    ] {
        change(both, name, operation, value);
    }
    let lags = [("min.compaction.lag.ms", Some("6")), ("max.compaction.lag.ms", Some("5"))];
    let twice = [("segment.ms", Some("6")), ("segment.ms", Some("5"))];
    for settings in [&lags[..], &twice, &[("segment.ms", None)], &[("segment.ms", Some(" 7"))], &[]] {
        both.agree(&format!("a topic with {settings:?}"), |broker| create(broker, "compared-never", settings, true));
        let configs = settings.iter().map(|(name, value)| {
            replacing::AlterableConfig::default().with_name(text(name)).with_value(value.map(text))
        });
        let resource =
            replacing::AlterConfigsResource::default().with_resource_type(OF_A_TOPIC).with_resource_name(text(TOPIC));
        // A resource is not named twice: Kafka 4.3 never answers that.
        let request = AlterConfigsRequest::default().with_resources(vec![resource.with_configs(configs.collect())]);
        both.agree(&format!("replaced by {settings:?}"), |broker| broker.ask(2, &request).responses[0].error_code);
        both.settle("what has replaced it", |broker| ["segment.ms", "cleanup.policy"].map(|name| shown(broker, name)));
    }
}

/// The code, and the settings that the answer says the topic has of its own.
pub fn create(
    broker: &mut Client,
    topic: &str,
    settings: &[(&str, Option<&str>)],
    validates: bool,
) -> (i16, Vec<String>) {
    let configs = settings
        .iter()
        .map(|(name, value)| CreatableTopicConfig::default().with_name(text(name)).with_value(value.map(text)));
    let topic = CreatableTopic::default().with_name(TopicName(text(topic))).with_configs(configs.collect());
    let request =
        CreateTopicsRequest::default().with_topics(vec![topic.with_num_partitions(1).with_replication_factor(1)]);
    let created = broker.ask(7, &request.with_timeout_ms(60_000).with_validate_only(validates)).topics.remove(0);
    let own = created.configs.into_iter().flatten().filter(|config| config.config_source == FROM_THE_TOPIC);
    // Kafka repeats each value here as it was given, and describes it in its usual form only later.
    let mut own: Vec<_> = own.map(|config| config.name.to_string()).collect();
    own.sort();
    (created.error_code, own)
}

fn change(both: &mut Both, name: &str, operation: i8, value: Option<&str>) {
    let config =
        AlterableConfig::default().with_name(text(name)).with_config_operation(operation).with_value(value.map(text));
    let resource = AlterConfigsResource::default().with_resource_type(OF_A_TOPIC).with_resource_name(text(TOPIC));
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource.with_configs(vec![config])]);
    let what = format!("operation {operation} on {name} with {value:?}");
    both.agree(&what, |broker| broker.ask(1, &request).responses[0].error_code);
    both.settle(&format!("after {what}"), |broker| shown(broker, name));
}

fn described(broker: &mut Client, key: Option<&str>) -> Vec<DescribeConfigsResourceResult> {
    let resource = DescribeConfigsResource::default().with_resource_type(OF_A_TOPIC).with_resource_name(text(TOPIC));
    let resource = resource.with_configuration_keys(key.map(|key| vec![text(key)]));
    broker
        .ask(4, &DescribeConfigsRequest::default().with_resources(vec![resource]).with_include_synonyms(true))
        .results
        .remove(0)
        .configs
}

/// Everything about a setting but its description.
fn shown(broker: &mut Client, name: &str) -> Option<String> {
    let mut key = described(broker, Some(name)).pop()?;
    // Kafka's controller copies the default of `min.insync.replicas` to a setting of the cluster (KIP-966).
    key.synonyms.retain(|synonym| synonym.source != FROM_THE_CLUSTER);
    if key.config_source == FROM_THE_CLUSTER {
        key.config_source = key.synonyms[0].source;
    }
    let hides = |source| source != FROM_THE_TOPIC && OWN_DEFAULTS.contains(&name);
    let value = |value: &Option<_>, source| if hides(source) { None } else { value.clone() };
    // Our marks come after a default, which Kafka does not name for these.
    let names_no_default = [
        "flush.ms",
        "segment.ms",
        "segment.jitter.ms",
        "remote.log.",
        "remote.storage.",
        "errors.",
        ".throttled.",
        "internal.",
    ];
    let is_ours = |source| source != FROM_THE_TOPIC && names_no_default.iter().any(|part| name.contains(part));
    let is_marked = key.synonyms.iter().any(|synonym| synonym.name.starts_with("waybill."));
    let synonyms =
        key.synonyms.iter().filter(|it| !(it.name.starts_with("waybill.") || is_marked && is_ours(it.source)));
    let synonyms: Vec<_> = synonyms.map(|it| (it.name.as_str(), value(&it.value, it.source), it.source)).collect();
    let flags = (key.config_source, key.config_type, key.read_only, key.is_sensitive);
    Some(format!("{:?} {flags:?} {synonyms:?}", value(&key.value, key.config_source)))
}
