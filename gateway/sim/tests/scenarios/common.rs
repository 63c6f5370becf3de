//! Provides the settings and steps that several groups of scenarios share.

use kafka_protocol::ResponseError;
use serde_json::Value;
use waybill_sim::{KafkaError, Sim};

pub const BY_OWNER: (&str, &str) = ("waybill.ordering", "owner");
pub const BY_NETWORK: (&str, &str) = ("waybill.ordering", "network");
pub const LAZY: (&str, &str) = ("waybill.pull", "lazy");
pub const SEALED: (&str, &str) = ("waybill.sealing", "key-on-pull");
pub const COMPACTED_AT_ONCE: [(&str, &str); 3] =
    [("cleanup.policy", "compact"), ("max.compaction.lag.ms", "1"), ("delete.retention.ms", "0")];
/// Retention keeps only the last batch.
pub const SHORT_LIVED: [(&str, &str); 2] = [("retention.bytes", "1"), ("file.delete.delay.ms", "0")];
/// How many offsets a takeover skips.
pub const GAP: i64 = 2_000_000_000;
pub const ACKS_ALL: i16 = -1;

/// The result of a request that a broker has refused.
pub fn refused<T>(error: ResponseError) -> Result<T, KafkaError> {
    Err(KafkaError::Refused(error))
}

/// Grants a topic and then creates it. The reader reads its first record, and signs for it.
#[track_caller]
pub fn trade(sim: &mut Sim, owner: &str, reader: &str, topic: &str) {
    sim.grant(owner, reader, topic);
    sim.create(owner, topic, &[]);
    sim.send(owner, topic, "a=first");
    sim.reads(reader, topic, "0:a=first");
    sim.has_signed(owner, topic, 0, &format!("received {reader}"));
}

/// Waits for the flush of the archive that follows a new node's start. For 30 seconds after it, a crash loses all newer
/// rows.
#[track_caller]
pub fn wait_for_first_flush(sim: &mut Sim, name: &str) {
    sim.eventually("the archive has a table", |sim| sim.files(name, "data/archive/tables").pop().ok_or("none".into()));
}

/// Waits until none of a node's files has this text.
#[track_caller]
pub fn forgets(sim: &mut Sim, name: &str, text: &str) {
    sim.eventually(&format!("{name} has no copy of {text}"), |sim| holds(!sim.is_on_disk(name, text), "it has one"));
}

/// Waits until `/readyz` reports nothing at all.
#[track_caller]
pub fn is_healthy(sim: &mut Sim, name: &str) {
    sim.eventually(&format!("{name} has no problem"), |sim| {
        let health = sim.get(name, "/readyz");
        holds(health.trim() == "ok", health)
    });
}

/// The records in the branches that a node has kept, as lines of JSON.
pub fn kept_records(sim: &Sim, name: &str) -> String {
    let files =
        sim.files(name, "data/branches").into_iter().filter(|file| file.extension().is_some_and(|it| it == "jsonl"));
    files.map(|file| std::fs::read_to_string(file).expect("a file of the node")).collect()
}

/// Waits until these nodes give the same audit of a topic, with this many batches.
#[track_caller]
pub fn audits_agree(sim: &mut Sim, machines: &[&str], topic: &str, batches: usize) {
    sim.eventually(&format!("{machines:?} agree on {topic}, with a batch count of {batches}"), |sim| {
        let audits =
            machines.iter().map(|name| sim.try_waybill(name, &format!("audit --topic {topic} --json")).result());
        let audits = audits.collect::<Result<Vec<_>, _>>()?;
        holds(audits.iter().all(|audit| *audit == audits[0] && audit.lines().count() == batches), &audits)
    });
}

/// The machine that leads the global ledger's Raft group, once one does.
#[track_caller]
pub fn global_leader(sim: &mut Sim) -> &'static str {
    sim.eventually("the global ledger has a leader", |sim| {
        let leader = sim.machines().into_iter().find(|name| global_metric(sim, name, "leads") > 0.0);
        leader.ok_or("nobody leads".into())
    })
}

/// A node's gauge of that group, such as `term`.
pub fn global_metric(sim: &mut Sim, name: &str, gauge: &str) -> f64 {
    sim.metric(name, &format!("waybill_raft_{gauge}{{group=\"global/"))
}

/// Settles, and checks a topic with a steady writer further: its producer has not failed, all nodes give the same
/// audit, the last record's receipt verifies, no receipt is disputed, and a group can commit.
#[track_caller]
pub fn settle_with_receipts(sim: &mut Sim, owner: &str, reader: &str, topic: &'static str) {
    sim.settle();
    assert_lacks(&sim.log("clients"), &[&format!("the producer of {topic} has failed")]);
    let end = sim.read(reader, topic).expect("a settled topic").split(' ').count() as i64;
    let audit = sim.waybill(owner, &format!("audit --topic {topic} --json"));
    let count = |line| serde_json::from_str::<Value>(line).expect("JSON")["record_count"].as_i64().expect("a number");
    assert_eq!(audit.lines().map(count).sum::<i64>(), end, "{audit}");
    audits_agree(sim, &sim.machines(), topic, audit.lines().count());
    sim.receipt_says(reader, topic, end - 1, &format!("by {owner} (node "));
    assert_eq!(
        sim.metric(owner, "waybill_receipts_checked_total{result=\"false\"}"),
        0.0,
        "an honest receiver is accused"
    );
    sim.commit(reader, "audit", topic, end);
    assert_eq!(sim.committed(reader, "audit", topic), Some(end));
}

/// A check for [`Sim::eventually`], with what to show if it never holds.
pub fn holds(condition: bool, seen: impl std::fmt::Debug) -> Result<(), String> {
    if condition { Ok(()) } else { Err(format!("{seen:?}")) }
}

/// Asserts that a text has all of these parts.
#[track_caller]
pub fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in: {text}");
    }
}

/// Asserts that it has none of them.
#[track_caller]
pub fn assert_lacks(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(!text.contains(part), "{part:?} is in: {text}");
    }
}

/// The words of the command with which a preview ends, as [`Sim::waybill`] takes them for the same machine.
#[track_caller]
pub fn printed_command(output: &str, name: &str) -> String {
    let last = output.lines().last().and_then(|line| line.strip_prefix("waybill "));
    last.unwrap_or_else(|| panic!("no command ends {output}")).replace(&format!(" --dir {name}"), "")
}
