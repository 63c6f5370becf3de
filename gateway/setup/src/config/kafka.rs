//! Advises users of Kafka on what replaces each setting of `server.properties`. No message quotes a value, since it may
//! be a password.

use super::example::Example;
use super::values::Mistake;
use std::path::Path;
use waybill_node::policy::settings::{TOPIC_SETTINGS, topic_setting};
use waybill_protocol::properties;

/// Patterns of names, in which `*` stands for any text, each with its advice. The first match wins. Kafka's defaults
/// for topics are not listed, since [`TOPIC_SETTINGS`] has them.
const ADVICE: &[(&str, &str)] = &[
    ("log.dir log.dirs metadata.log.dir", "use data.dir, which is one directory"),
    (
        "broker.id* node.id reserved.broker.max.id",
        "a node gets its id from `waybill init`, `waybill join` or `waybill node init --id`",
    ),
    ("broker.rack", "a node's rack is its organisation"),
    ("port host.name", "use listeners"),
    ("advertised.port advertised.host.name", "use advertised.listeners"),
    ("listener.security.protocol.map", "each of the listeners is named after its protocol, such as SASL_SSL"),
    (
        "inter.broker.protocol.version log.message.format.version",
        "nodes agree on versions by themselves: see `waybill network rules`",
    ),
    (
        "inter.broker.* *.inter.broker.protocol controller.listener.names control.plane.* sasl.mechanism.controller.protocol",
        "nodes connect to each other at peer.listener, always with mutual TLS",
    ),
    (
        "process.roles controller.* zookeeper.* broker.heartbeat.* broker.session.* initial.broker.* metadata.log.* metadata.max.*",
        "there are no controllers and no ZooKeeper. Nodes find each other through the genesis file: see `waybill init` and `waybill join`",
    ),
    ("default.replication.factor", "a topic's replicas follow from its ordering: see default.ordering"),
    (
        "offsets.topic.* offsets.load.* transaction.state.log.*",
        "offsets and transactions are stored on the organisation's ledger, not in internal topics",
    ),
    (
        "share.coordinator.*",
        "the state of share groups is stored on the organisation's ledger, not in an internal topic",
    ),
    ("group.share.enable", "share groups are always on under rules 0.4: see `waybill network rules`"),
    ("share.*", "set it on each group, with `kafka-configs --entity-type groups`"),
    ("group.streams.*", "streams groups are not supported"),
    ("group.consumer.max.size", "use group.max.size"),
    ("remote.*", "there is no tiered storage, but payload.store can keep payloads in a bucket"),
    ("num.*threads* *.threads", "a node sizes its thread pools by itself"),
    (
        "replica.* replication.* num.replica.fetchers",
        "there are no replica fetchers. Nodes copy payloads as min.insync.replicas of the topic requires",
    ),
    ("auto.leader.rebalance.enable leader.imbalance.*", "load.policy decides how leaders move"),
    ("log.flush.*", "every batch is synced before it is acknowledged"),
    (
        "log.cleaner.*",
        "compaction is always on for topics with cleanup.policy=compact. A node has only log.cleaner.backoff.ms",
    ),
    ("socket.request.max.bytes", "the limit is always 104857600 bytes"),
    ("socket.*", "sockets cannot be tuned here"),
    ("queued.max.requests", "use queued.max.request.bytes"),
    ("max.connections.per.ip* max.connection.creation.rate", "max.connections limits all clients together"),
    ("delete.topic.enable", "owners can always delete their topics, unless an ACL denies it"),
    ("controlled.shutdown.*", "SIGTERM always stops a node in a controlled way"),
    ("authorizer.class.name", "ACLs are always enforced: see super.users and allow.everyone.if.no.acl.found"),
    ("principal.builder.class", "use ssl.principal.mapping.rules"),
    (
        "ssl.keystore.* ssl.key.password",
        "ssl.keystore.location names one PEM file without a password. `waybill keys encrypt` can protect it",
    ),
    ("ssl.truststore.*", "ssl.truststore.location names a PEM file without a password"),
    (
        "ssl.protocol ssl.enabled.protocols ssl.cipher.suites",
        "listeners accept TLS 1.2 and 1.3, with a fixed set of cipher suites",
    ),
    ("*sasl.jaas.config", "create users with `waybill password`, or set sasl.oauthbearer.jwks.endpoint.url"),
    (
        "sasl.kerberos.* delegation.token.*",
        "Kerberos and delegation tokens are not supported: see sasl.enabled.mechanisms",
    ),
    (
        "sasl.login.* sasl.oauthbearer.assertion.* sasl.oauthbearer.client.* sasl.oauthbearer.token.* ssl.endpoint.*",
        "it is for a broker that logs in to others, and nodes use their own certificates for that",
    ),
    ("metric.reporters metrics.* kafka.metrics.*", "Prometheus metrics are served at /metrics of http.listener"),
    ("config.providers*", "a variable such as WAYBILL_DATA_DIR can override any setting"),
    ("*.class *.class.name *.providers ssl.provider", "a node loads no Java classes"),
    ("listener.name.*", "listeners share their settings, so leave out listener.name and the listener's name"),
    (
        "fetch.max.bytes max.incremental.fetch.* offset.metadata.max.bytes offsets.commit.* offsets.retention.check.* producer.id.* \
         transactional.id.* transaction.*.cleanup.interval.ms *.purgatory.purge.interval.requests quota.window.* request.timeout.ms \
         group.coordinator.* group.consumer.assignors group.consumer.migration.policy group.share.*",
        "this cannot be tuned here",
    ),
];

/// What to do instead of using this setting of Kafka's.
pub(super) fn advice(name: &str) -> Option<String> {
    let in_ms = name.strip_suffix(".hours").or(name.strip_suffix(".minutes")).map(|stem| format!("{stem}.ms"));
    let of_topics = TOPIC_SETTINGS.iter().find(|it| it.broker_name == Some(in_ms.as_deref().unwrap_or(name)));
    match of_topics.or(topic_setting(name)) {
        Some(setting) if setting.obeyed => Some(format!(
            "set {0} on each topic, as in `waybill topic create TOPIC --set {0}=VALUE`{1}",
            setting.name,
            if setting.name == "retention.ms" { ". By default, records are kept forever" } else { "" }
        )),
        Some(setting) => {
            let (first, rest) = setting.documentation.trim_start_matches("Without effect: ").split_at_checked(1)?;
            Some(first.to_lowercase() + rest.trim_end_matches('.'))
        }
        None => {
            let found = ADVICE.iter().find(|(patterns, _)| patterns.split(' ').any(|pattern| matches(pattern, name)));
            found.map(|(_, advice)| (*advice).into())
        }
    }
}

/// Returns advice on each setting of a file that is not valid TOML, if it looks like a Kafka `server.properties`.
pub(super) fn review(file: &Path, text: &str) -> Option<Vec<Mistake>> {
    let given = properties::parse(text).ok()?;
    let is_ours = |name: &str| Example::NODE.has(name);
    // A node.toml with only a stray Kafka setting should get its syntax error reported instead.
    let foreign = given.keys().filter(|name| !is_ours(name) && advice(name).is_some()).count();
    if foreign < 3 && file.extension().is_none_or(|extension| extension != "properties") {
        return None;
    }
    let what = format!(
        "{} looks like Kafka's server.properties, but Waybill reads TOML. Start from `waybill init` or `waybill config example`",
        file.display()
    );
    let mut found = vec![Mistake { line: None, what }];
    for (line, number) in text.lines().zip(1..) {
        let name = line.trim_start().split(['=', ':', ' ', '\t']).next().unwrap_or_default();
        let what = match name {
            _ if !given.contains_key(name) => continue,
            "listeners" | "advertised.listeners" => "is a setting here too: put it in quotes, with only the listeners for clients, each named after its protocol".into(),
            "ssl.keystore.location" | "ssl.truststore.location" => "is a setting here too, and must name a PEM file".into(),
            _ if is_ours(name) => "is a setting here too".into(),
            _ => format!("is not a setting: {}", advice(name).unwrap_or("there is no equivalent".into())),
        };
        found.push(Mistake { line: Some(number), what: format!("{name} {what}") });
    }
    Some(found)
}

fn matches(pattern: &str, name: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once('*') else { return pattern == name };
    let Some(rest) = name.strip_prefix(start) else { return false };
    (0..=rest.len()).filter_map(|skipped| rest.get(skipped..)).any(|rest| matches(pattern, rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::NodeConfig;

    fn refusal(file: &str, text: &str) -> String {
        NodeConfig::parse(Path::new(file), text, |_| None).unwrap_err().to_string()
    }

    #[test]
    fn a_setting_of_kafka_leads_to_what_replaces_it() {
        for (line, words) in [
            ("log.retention.hours = 168", "set retention.ms on each topic"),
            ("log.dirs = '/data'", "use data.dir"),
            ("log.dirs=/data", "use data.dir"),
            ("message.max.bytes = 1", "set max.message.bytes"),
            ("cleanup.policy = 'compact'", "on each topic"),
            ("log.cleaner.min.cleanable.ratio = 0.5", "set min.cleanable.dirty.ratio"),
            ("log.flush.interval.ms = 1", ": every batch is synced"),
            ("group.share.enable = true", "always on"),
            ("ssl.keystore.locaton = 'a'", "is it ssl.keystore.location?"),
        ] {
            let said = refusal("node.toml", line);
            assert!(said.contains(words), "{said}");
        }
    }

    #[test]
    fn every_setting_in_the_sample_files_of_kafka_is_ours_or_has_advice() {
        let names = "process.roles node.id broker.id controller.quorum.voters controller.quorum.bootstrap.servers listeners \
            inter.broker.listener.name advertised.listeners controller.listener.names listener.security.protocol.map \
            num.network.threads num.io.threads socket.send.buffer.bytes socket.receive.buffer.bytes socket.request.max.bytes \
            log.dirs num.partitions num.recovery.threads.per.data.dir offsets.topic.replication.factor \
            share.coordinator.state.topic.min.isr transaction.state.log.replication.factor transaction.state.log.min.isr \
            log.flush.interval.messages log.retention.hours log.retention.bytes log.segment.bytes \
            log.retention.check.interval.ms zookeeper.connect zookeeper.connection.timeout.ms delete.topic.enable";
        for name in names.split(' ') {
            assert!(Example::NODE.has(name) || advice(name).is_some(), "{name}");
        }
    }

    #[test]
    fn a_file_of_properties_is_explained_line_by_line_without_its_values() {
        let text = "# Kafka\r\nlog.dirs=/tmp/logs\r\nnum.partitions: 3\r\nsasl.jaas.config=M required \\\r\n  sesame;\r\nnode.id=1";
        for file in ["server.properties", "node.toml"] {
            let said = refusal(file, text);
            for words in
                ["Waybill reads TOML", ":2: log.dirs is not a setting: use data.dir", ":3: num.partitions is a setting"]
            {
                assert!(said.contains(words), "{said}");
            }
            assert!(said.lines().count() == 5 && !said.contains("sesame"), "{said}");
        }
        assert!(refusal("node.toml", "node.id = 1\ndata.dir = /data").starts_with("node.toml:2: not valid TOML"));
    }
}
