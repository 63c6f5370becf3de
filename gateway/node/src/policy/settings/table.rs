//! Lists every topic setting with its type, its default here, its allowed values and its effect.

use super::value::{Kind, Value};
use super::{DEAD_LETTERS, HOLD_ON_ALERT, KEY_SUBJECTS, MAX_DECOMPRESSED_BYTES, PULL, RECORD_PROOFS, VALUE_SUBJECTS};
use waybill_ledger::state_machine::parse_binding;
use waybill_types::conditions::Runtime;

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub struct TopicSetting {
    /// The topic's key.
    pub name: &'static str,
    /// The broker's key that gives the default, if there is one.
    pub broker_name: Option<&'static str>,
    /// The type of the setting's value.
    pub kind: Kind,
    /// The default value.
    pub default: &'static str,
    /// What it does here.
    pub documentation: &'static str,
    /// Whether it has any effect here.
    pub obeyed: bool,
    allowed: Allowed,
}

#[derive(Clone, Copy, Debug)]
enum Allowed {
    Any,
    AtLeast(i64),
    Within(i64, i64),
    /// Kafka's gzip levels: -1 for the default, or 1 to 9.
    GzipLevel,
    Between(f64, f64),
    /// A flag that must not have this value, and the reason.
    Never(bool, &'static str),
    OneOf(&'static [&'static str]),
    /// `name@sha256`, or nothing.
    Contract,
}

const LONG_MAX: &str = "9223372036854775807";
const ONE_LEVEL: &str = "Without effect: this codec has one level here.";
const JOURNAL: &str = "Without effect: payloads are kept by the organisation's connector, not in log segments.";
const NEWEST: &str =
    "Compaction leaves the newest records alone, within segment.ms and segment.bytes. Partitions have no segments.";
const REPLICATION: &str = "Without effect: replicas agree on metadata by PBFT and do not copy payloads.";
const TIERED: &str = "Without effect: there is no tiered storage.";

/// All settings, sorted by name.
pub const TOPIC_SETTINGS: [TopicSetting; 53] = [
    list(
        "cleanup.policy",
        "log.cleanup.policy",
        "delete",
        &["delete", "compact"],
        "With delete, retention.ms and retention.bytes say what is kept. With compact, the last record of each key is kept, and \
         records without a key are refused.",
    )
    .obeyed(),
    number("compression.gzip.level", "compression.gzip.level", Kind::Int, "-1", -1, "The level of compression.type=gzip.").allows(Allowed::GzipLevel).obeyed(),
    number("compression.lz4.level", "compression.lz4.level", Kind::Int, "9", 1, ONE_LEVEL).allows(Allowed::Within(1, 17)),
    text(
        "compression.type",
        "compression.type",
        "producer",
        &["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"],
        "The codec in which batches are stored and served. With producer they stay as they came. With zstd, consumers that \
         cannot know it (Fetch before version 10) are refused.",
    )
    .obeyed(),
    number("compression.zstd.level", "compression.zstd.level", Kind::Int, "3", -131_072, ONE_LEVEL)
        .allows(Allowed::Within(-131_072, 22)),
    number(
        "delete.retention.ms",
        "log.cleaner.delete.retention.ms",
        Kind::Long,
        "86400000",
        0,
        "How long a record without a value stays after what it deletes was compacted.",
    )
    .obeyed(),
    flag(DEAD_LETTERS, None, "Whether share groups may write their dead letters to this topic.").obeyed(),
    number(
        "file.delete.delay.ms",
        "log.segment.delete.delay.ms",
        Kind::Long,
        "60000",
        0,
        "How long after its deletion a payload is removed, so that readers can finish.",
    )
    .obeyed(),
    number(
        "flush.messages",
        "log.flush.interval.messages",
        Kind::Long,
        "1",
        1,
        "Every batch is synced before it is acknowledged.",
    ),
    number("flush.ms", "log.flush.interval.ms", Kind::Long, "0", 0, "Every batch is synced before it is acknowledged."),
    free_list("follower.replication.throttled.replicas", REPLICATION),
    number("index.interval.bytes", "log.index.interval.bytes", Kind::Int, "4096", 0, JOURNAL),
    setting("internal.segment.bytes", None, Kind::Int, "", Allowed::Any, JOURNAL),
    free_list("leader.replication.throttled.replicas", REPLICATION),
    number("local.retention.bytes", "log.local.retention.bytes", Kind::Long, "-2", -2, TIERED),
    number("local.retention.ms", "log.local.retention.ms", Kind::Long, "-2", -2, TIERED),
    number(
        "max.compaction.lag.ms",
        "log.cleaner.max.compaction.lag.ms",
        Kind::Long,
        LONG_MAX,
        1,
        "How long new records may wait to be compacted, however few they are.",
    )
    .obeyed(),
    number(
        MAX_DECOMPRESSED_BYTES,
        MAX_DECOMPRESSED_BYTES,
        Kind::Int,
        "2147483639",
        1,
        "The largest record of a compressed batch, once it is decompressed. Only Produce checks it.",
    )
    .allows(Allowed::Within(1, 2_147_483_639))
    .obeyed(),
    number(
        "max.message.bytes",
        "message.max.bytes",
        Kind::Int,
        "1048588",
        0,
        "The largest record batch, as it is sent and as it is stored. More than 104857600 bytes count as that, which is the \
         limit of a request.",
    )
    .obeyed(),
    number(
        "message.timestamp.after.max.ms",
        "log.message.timestamp.after.max.ms",
        Kind::Long,
        "3600000",
        0,
        "How far a record's timestamp may be ahead.",
    )
    .obeyed(),
    number(
        "message.timestamp.before.max.ms",
        "log.message.timestamp.before.max.ms",
        Kind::Long,
        LONG_MAX,
        0,
        "How old a record's timestamp may be.",
    )
    .obeyed(),
    text(
        "message.timestamp.type",
        "log.message.timestamp.type",
        "CreateTime",
        &["CreateTime", "LogAppendTime"],
        "Which timestamp records carry: the producer's, or that of the block in which the batch was sequenced.",
    )
    .obeyed(),
    fraction(
        "min.cleanable.dirty.ratio",
        "log.cleaner.min.cleanable.ratio",
        "0.5",
        "A partition is compacted when more than this part of its bytes is new.",
    )
    .obeyed(),
    number(
        "min.compaction.lag.ms",
        "log.cleaner.min.compaction.lag.ms",
        Kind::Long,
        "0",
        0,
        "How long a record stays at least, whatever comes after it.",
    )
    .obeyed(),
    number(
        "min.insync.replicas",
        "min.insync.replicas",
        Kind::Int,
        "1",
        1,
        "How many of the sender's nodes have a batch before acks=all is answered, if that is more than a majority and they exist.",
    )
    .obeyed(),
    flag("preallocate", Some("log.preallocate"), JOURNAL),
    number("remote.copy.lag.bytes", "log.remote.copy.lag.bytes", Kind::Long, "-1", -1, TIERED),
    number("remote.copy.lag.ms", "log.remote.copy.lag.ms", Kind::Long, "0", -1, TIERED),
    flag("remote.log.copy.disable", None, TIERED),
    flag("remote.log.delete.on.disable", None, TIERED),
    flag("remote.storage.enable", None, TIERED).allows(Allowed::Never(true, "there is no tiered storage")),
    number(
        "retention.bytes",
        "log.retention.bytes",
        Kind::Long,
        "-1",
        i64::MIN,
        "How many bytes each partition keeps at least; -1 is all. The oldest batches beyond it are deleted.",
    )
    .obeyed(),
    number(
        "retention.ms",
        "log.retention.ms",
        Kind::Long,
        "-1",
        -1,
        "How long a batch is kept, by its latest timestamp; -1 is forever, which is the default here.",
    )
    .obeyed(),
    number("segment.bytes", "log.segment.bytes", Kind::Int, "1073741824", 14, NEWEST).obeyed(),
    number("segment.index.bytes", "log.index.size.max.bytes", Kind::Int, "10485760", 4, JOURNAL),
    number("segment.jitter.ms", "log.roll.jitter.ms", Kind::Long, "0", 0, JOURNAL),
    number("segment.ms", "log.roll.ms", Kind::Long, "604800000", 1, NEWEST).obeyed(),
    flag(
        "unclean.leader.election.enable",
        Some("unclean.leader.election.enable"),
        "Without effect: what a quorum has not sequenced is never served.",
    ),
    setting(waybill_ledger::state_machine::CONTENT, None, Kind::String, "records", Allowed::OneOf(&["records", "files"]), "Whether the topic contains producers' records, or files. It is decided when the topic is created.").obeyed(),
    setting("waybill.contract", None, Kind::String, "", Allowed::Contract, "The contract that every batch must pass, as name@sha256. `waybill contract install` prints it.").obeyed(),
    setting("waybill.contract.runtime", None, Kind::String, Runtime::Wasmi2.name(), Allowed::OneOf(&[Runtime::Wasmi2.name()]), "The release of the interpreter that runs the contract on every replica.").obeyed(),
    setting("waybill.delivery.deadline.ms", None, Kind::Long, "-1", Allowed::AtLeast(-1), "How long a sender has to serve a batch that a reader has demanded; -1 for no deadline.").obeyed(),
    setting(HOLD_ON_ALERT, None, Kind::String, "none", Allowed::OneOf(&["none", "pulls", "writes", "both"]), "What an alert about a partner's unusual behaviour pauses, until an operator releases or revokes the partner.").obeyed(),
    setting(waybill_ledger::state_machine::MEMBERS, None, Kind::String, "apart", Allowed::OneOf(&["apart", "together"]), "In a network that hides its members: whether several of them may be parties of this topic, and so see each other.").obeyed(),
    setting(waybill_ledger::state_machine::ORDERING, None, Kind::String, "network", Allowed::OneOf(&["network", "owner", "auto"]), "Who sequences the batches: several organisations, the owner's own nodes, or the owner until the topic is shared. A network with too few organisations leaves it to the owner.").obeyed(),
    setting(PULL, None, Kind::String, "eager", Allowed::OneOf(&["eager", "lazy"]), "Whether partners pull every batch ahead, or only what their consumers ask for.").obeyed(),
    setting(RECORD_PROOFS, None, Kind::Boolean, "true", Allowed::Any, "Whether sender and receivers sign for each record of a batch, so that a receipt can prove one record and disclose no other.").obeyed(),
    setting(waybill_ledger::state_machine::SCHEMAS, None, Kind::String, "", Allowed::Any, "The organisation whose schema registry serves the topic. The schemas that its records name are shared with the topic's readers.").obeyed(),
    free_list(KEY_SUBJECTS, "The subjects whose schemas record keys may name: by default the topic's name and -key. With none, record keys are not checked.").obeyed(),
    free_list(VALUE_SUBJECTS, "The subjects whose schemas values may name: by default the topic's name and -value. With none, values are not checked.").obeyed(),
    setting("waybill.sealing", None, Kind::String, "none", Allowed::OneOf(&["none", "key-on-pull", "key-on-receipt"]), "Whether new batches are encrypted for their receivers, and when these get a batch's key.").obeyed(),
    setting("waybill.upload.timeout.ms", None, Kind::Long, "86400000", Allowed::AtLeast(1000), "After how long without progress the upload of a file is abandoned.").obeyed(),
    setting(
        "waybill.visibility",
        None,
        Kind::String,
        "network",
        Allowed::OneOf(&["network", "parties"]),
        "Who has the topic's metadata: every node of the network, or only those of the organisations that own, read or \
         write it, and those that sequence it. The others then know how much there is, and nothing of what was sent to whom.",
    )
    .obeyed(),
];

/// The row of a key.
pub fn topic_setting(name: &str) -> Option<&'static TopicSetting> {
    TOPIC_SETTINGS.iter().find(|setting| setting.name == name)
}

impl TopicSetting {
    /// Whether it is described only where it is set.
    pub fn is_internal(&self) -> bool {
        self.name.starts_with("internal.")
    }

    /// The broker's setting that Kafka names as the source of the default. It names none for those that it also takes
    /// in hours.
    pub fn default_synonym(&self) -> Option<&'static str> {
        let has_other_units = ["flush.ms", "retention.ms", "segment.jitter.ms", "segment.ms"].contains(&self.name);
        self.broker_name.filter(|_| !has_other_units)
    }

    /// A value as Kafka would describe it. The error says what is expected.
    pub fn parse(&self, text: &str) -> Result<String, String> {
        let value = Value::parse(self.kind, text).filter(|value| match (value, self.allowed) {
            (Value::Flag(flag), Allowed::Never(never, _)) => *flag != never,
            (Value::Number(number), Allowed::AtLeast(least)) => *number >= least,
            (Value::Number(number), Allowed::Within(least, most)) => (least..=most).contains(number),
            (Value::Number(number), Allowed::GzipLevel) => *number == -1 || (1..=9).contains(number),
            // Kafka only checks whether the value is below or above the range, so NaN passes.
            (Value::Fraction(number), Allowed::Between(least, most)) => {
                number.is_nan() || (least..=most).contains(number)
            }
            (Value::Words(given), Allowed::OneOf(words)) => given.iter().all(|word| words.contains(word)),
            (Value::Words(given), Allowed::Contract) => {
                given.iter().all(|word| word.is_empty() || parse_binding(word, Runtime::default()).is_some())
            }
            _ => true,
        });
        value.map(|value| value.to_string()).ok_or_else(|| self.expected())
    }

    fn expected(&self) -> String {
        match (self.kind, self.allowed) {
            (_, Allowed::Never(_, reason)) => format!("possible: {reason}"),
            (_, Allowed::Within(least, most)) => format!("a number from {least} to {most}"),
            (_, Allowed::GzipLevel) => "-1 or a number from 1 to 9".into(),
            (Kind::Boolean, _) => "true or false".into(),
            (Kind::Int, Allowed::AtLeast(least)) => format!("a number from {least} to {}", i32::MAX),
            (_, Allowed::AtLeast(least)) => format!("a number from {least} to {}", i64::MAX),
            (_, Allowed::Between(least, most)) => format!("a number between {least} and {most}"),
            (_, Allowed::OneOf(words)) => format!("one of {}", words.join(", ")),
            (_, Allowed::Contract) => "name@sha256, as `waybill contract install` prints it".into(),
            (_, Allowed::Any) => "a number".into(),
        }
    }

    const fn obeyed(self) -> Self {
        Self { obeyed: true, ..self }
    }

    const fn allows(self, allowed: Allowed) -> Self {
        Self { allowed, ..self }
    }
}

const fn setting(
    name: &'static str,
    broker_name: Option<&'static str>,
    kind: Kind,
    default: &'static str,
    allowed: Allowed,
    documentation: &'static str,
) -> TopicSetting {
    TopicSetting { name, broker_name, kind, default, documentation, obeyed: false, allowed }
}

const fn number(
    name: &'static str,
    broker_name: &'static str,
    kind: Kind,
    default: &'static str,
    least: i64,
    documentation: &'static str,
) -> TopicSetting {
    setting(name, Some(broker_name), kind, default, Allowed::AtLeast(least), documentation)
}

const fn fraction(
    name: &'static str,
    broker_name: &'static str,
    default: &'static str,
    documentation: &'static str,
) -> TopicSetting {
    setting(name, Some(broker_name), Kind::Double, default, Allowed::Between(0.0, 1.0), documentation)
}

const fn flag(name: &'static str, broker_name: Option<&'static str>, documentation: &'static str) -> TopicSetting {
    setting(name, broker_name, Kind::Boolean, "false", Allowed::Any, documentation)
}

const fn text(
    name: &'static str,
    broker_name: &'static str,
    default: &'static str,
    words: &'static [&'static str],
    documentation: &'static str,
) -> TopicSetting {
    setting(name, Some(broker_name), Kind::String, default, Allowed::OneOf(words), documentation)
}

const fn list(
    name: &'static str,
    broker_name: &'static str,
    default: &'static str,
    words: &'static [&'static str],
    documentation: &'static str,
) -> TopicSetting {
    setting(name, Some(broker_name), Kind::List, default, Allowed::OneOf(words), documentation)
}

const fn free_list(name: &'static str, documentation: &'static str) -> TopicSetting {
    setting(name, None, Kind::List, "", Allowed::Any, documentation)
}
