//! Parses the topic settings that the ledgers enforce.
//!
//! Gateways handle all other settings.

use super::TIMESTAMP_AFTER_MAX_MS;
use waybill_types::conditions::{Binding, Conditions, Runtime, Sealing};
use waybill_types::entry::Retention;
use waybill_types::hex;
use waybill_types::{Digest, Rules};

/// Kafka's default of `max.message.bytes`: 1 MiB and a record batch's overhead.
pub const BATCH_BYTES_LIMIT_DEFAULT: u32 = 1_048_588;

/// The setting that makes a topic carry files.
pub const CONTENT: &str = "waybill.content";

/// Which nodes, other than the replicas, get a topic's blocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Visibility {
    /// Every node of the network, in its global ledger. Any witness can audit deliveries.
    #[default]
    Network,
    /// Only the nodes of its owner, readers and writers. The global ledger has just headers and certificates.
    Parties,
}

/// What a topic's settings mean for its ledgers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Kafka's `max.message.bytes`.
    pub batch_bytes_limit: u32,
    /// Kafka's `message.timestamp.type=LogAppendTime`.
    pub log_append_time: bool,
    /// Kafka's `message.timestamp.after.max.ms`, if it is more than the default.
    pub timestamp_after_ms_max: Option<u64>,
    /// Kafka's `retention.ms` and `retention.bytes`, if `cleanup.policy` has `delete`.
    pub retention: Option<Retention>,
    /// Whether `cleanup.policy` has `compact`.
    pub compacted: bool,
    /// `waybill.visibility`.
    pub visibility: Visibility,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            batch_bytes_limit: BATCH_BYTES_LIMIT_DEFAULT,
            log_append_time: false,
            timestamp_after_ms_max: None,
            retention: None,
            compacted: false,
            visibility: Visibility::Network,
        }
    }
}

/// A setting has an invalid value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name}={value} is not {expected}")]
pub struct SettingsError {
    name: String,
    value: String,
    expected: &'static str,
}

impl Settings {
    /// Parses the settings that ledgers enforce, and ignores all others.
    pub fn parse(settings: &[(String, String)]) -> Result<Self, SettingsError> {
        let mut parsed = Settings::default();
        let mut retention = Retention { time_ms: None, bytes: None };
        let mut deletes = true;
        for (name, value) in settings {
            let error = |expected| SettingsError { name: name.clone(), value: value.clone(), expected };
            match name.as_str() {
                "max.message.bytes" => {
                    let bytes = value.parse::<u32>().ok().filter(|bytes| i32::try_from(*bytes).is_ok());
                    parsed.batch_bytes_limit = bytes.ok_or_else(|| error("a number of bytes below 2^31"))?;
                }
                "message.timestamp.type" => {
                    parsed.log_append_time = match value.as_str() {
                        "CreateTime" => false,
                        "LogAppendTime" => true,
                        _ => return Err(error("CreateTime or LogAppendTime")),
                    };
                }
                "waybill.visibility" => {
                    parsed.visibility = match value.as_str() {
                        "network" => Visibility::Network,
                        "parties" => Visibility::Parties,
                        _ => return Err(error("network or parties")),
                    };
                }
                // Release 0.1 accepts any value here and all replicas must agree, so only gateways validate it. -1
                // means no limit.
                "retention.ms" => retention.time_ms = value.parse().ok(),
                "message.timestamp.after.max.ms" => {
                    parsed.timestamp_after_ms_max = value.parse().ok().filter(|ms| *ms > TIMESTAMP_AFTER_MAX_MS);
                }
                "retention.bytes" => retention.bytes = value.parse().ok(),
                "cleanup.policy" => {
                    let has = |policy| value.split(',').any(|given| given.trim() == policy);
                    deletes = has("delete");
                    parsed.compacted = has("compact");
                }
                _ => {}
            }
        }
        parsed.retention = Some(retention).filter(|kept| deletes && (kept.time_ms.is_some() || kept.bytes.is_some()));
        Ok(parsed)
    }

    /// Returns the retention limits that any replica may enforce on the owner's behalf. They exclude the size of a
    /// compacted partition, which the state machine does not know. The state machine dates batches by when they were
    /// appended, so the time limit is extended if the topic allows timestamps to be further ahead.
    pub fn retention_for_replicas(&self) -> Option<Retention> {
        let ahead_ms = self.timestamp_after_ms_max.map_or(0, |after_ms| after_ms - TIMESTAMP_AFTER_MAX_MS);
        let time_ms = |kept: Retention| kept.time_ms.map(|ms| ms.max(ms.saturating_add(ahead_ms).min(i64::MAX as u64)));
        let bytes = |kept: Retention| kept.bytes.filter(|_| !self.compacted);
        let kept = self.retention.map(|kept| Retention { time_ms: time_ms(kept), bytes: bytes(kept) });
        kept.filter(|kept| kept.time_ms.is_some() || kept.bytes.is_some())
    }
}

/// The conditions that these settings impose under these rules. Invalid values are ignored: rules 0.1 accept any value,
/// so only gateways validate them.
pub fn conditions(settings: &[(String, String)], rules: Rules) -> Conditions {
    if !rules.know_conditions() {
        return Conditions::default();
    }
    let value = |wanted: &str| settings.iter().rfind(|(name, _)| name == wanted).map(|(_, value)| value.as_str());
    let runtime = Runtime::ALL.into_iter().find(|runtime| value("waybill.contract.runtime") == Some(runtime.name()));
    Conditions {
        contract: value("waybill.contract").and_then(|text| parse_binding(text, runtime.unwrap_or_default())),
        sealing: match value("waybill.sealing") {
            Some("key-on-pull") => Some(Sealing::KeyOnPull),
            Some("key-on-receipt") => Some(Sealing::KeyOnReceipt),
            _ => None,
        },
        delivery_deadline_ms: value("waybill.delivery.deadline.ms").and_then(|text| text.parse().ok()),
    }
}

/// Whether these settings ask for a topic of files.
pub fn has_files(settings: &[(String, String)]) -> bool {
    settings.iter().any(|(name, value)| name == CONTENT && value == "files")
}

/// Reads `name@sha256`.
pub fn parse_binding(text: &str, runtime: Runtime) -> Option<Binding> {
    let (name, digest) = text.split_once('@')?;
    super::check_topic_name(name).ok()?;
    let module = Digest(hex::decode_array(&digest.to_ascii_lowercase())?);
    Some(Binding { name: name.to_owned(), module, runtime })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_kept_is_limited_by_what_was_set_where_the_policy_is_to_delete() {
        let retention = |given: &[(&str, &str)]| {
            let given: Vec<_> = given.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
            Settings::parse(&given).unwrap().retention
        };
        let time = ("retention.ms", "5");
        let bytes = ("retention.bytes", "7");
        assert_eq!(retention(&[time, bytes]), Some(Retention { time_ms: Some(5), bytes: Some(7) }));
        assert_eq!(
            retention(&[time, ("cleanup.policy", "compact, delete")]),
            Some(Retention { time_ms: Some(5), bytes: None })
        );
        for unlimited in
            [&[][..], &[("retention.ms", "-1"), ("retention.bytes", "many")], &[time, ("cleanup.policy", "compact")]]
        {
            assert_eq!(retention(unlimited), None, "{unlimited:?}");
        }
        let by_all = |policy, time_ms| {
            let retention = Some(Retention { time_ms, bytes: Some(7) });
            Settings { retention, compacted: policy, ..Settings::default() }.retention_for_replicas()
        };
        assert_eq!(by_all(false, Some(5)), Some(Retention { time_ms: Some(5), bytes: Some(7) }));
        assert_eq!(by_all(true, Some(5)), Some(Retention { time_ms: Some(5), bytes: None }));
        assert_eq!(by_all(true, None), None);
    }
}
