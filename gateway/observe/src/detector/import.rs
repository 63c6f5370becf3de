//! This module starts the detector from a history that an operator provides, so that the detector need not first learn
//! for two weeks.

use super::store::Stamp;
use super::{Detection, Series, Signal, Subject, failed};
use serde::Deserialize;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::Path;
use waybill_detector::{Detector, HISTORY_HOURS, HOUR_MS, SERIES_MAX};
use waybill_types::TopicId;

/// The limit on the history's size, which allows about two million lines. They are all held in memory while they are
/// learned.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// One line: one series in one hour.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    time_ms: u64,
    subject: String,
    topic: Option<String>,
    feature: String,
    value: f64,
}

/// Imports `history.jsonl` if it is there, and renames it by the outcome. Returns the stamp of the stored state.
/// Blocks.
pub(super) fn if_there(detection: &Detection) -> Stamp {
    let store = &detection.store;
    let path = store.dir().join("history.jsonl");
    // Wait until the node is in touch with the network, because before that it may not know all topics.
    if path.exists() && detection.naming.ledgers.consensus.is_in_touch() {
        let outcome = import(detection, &path);
        match &outcome {
            Ok(()) => tracing::info!(file = %path.display(), "the detector has imported a history"),
            Err(reason) => tracing::warn!(file = %path.display(), reason, "the detector's history was refused"),
        }
        let renamed = path.with_extension(if outcome.is_ok() { "jsonl.imported" } else { "jsonl.refused" });
        if let Err(error) = fs::rename(&path, renamed) {
            failed("history.jsonl cannot be renamed, and is read again until you remove it", error);
        }
    }
    store.stamp()
}

fn import(detection: &Detection, path: &Path) -> Result<(), String> {
    let now_ms = detection.naming.ledgers.now_ms();
    let names = detection.naming.names();
    let file = File::open(path).map_err(|error| error.to_string())?;
    if file.metadata().is_ok_and(|metadata| metadata.len() > FILE_BYTES_MAX) {
        return Err(format!("it is larger than {FILE_BYTES_MAX} bytes: leave out hours without traffic"));
    }
    let values = parse(BufReader::new(file), |name| names.find(name).ok().map(|named| named.topic.id), now_ms)?;
    let detector = Detector::from_history(detection.settings.threshold, values, now_ms)
        .map_err(|_| format!("it has more than {SERIES_MAX} series"))?;
    let imported_ms = now_ms.max(detection.store.stamp().imported_ms.saturating_add(1));
    let stamp = Stamp { imported_ms, hours_learned: detector.hours_learned(), saved_ms: now_ms };
    detection.store.save(stamp, &detector).map_err(|error| error.to_string())
}

fn parse(
    input: impl BufRead,
    topic_named: impl Fn(&str) -> Option<TopicId>,
    now_ms: u64,
) -> Result<Vec<(u64, Series, u64)>, String> {
    let parse_line = |text: &str| {
        let line: Line = serde_json::from_str(text).map_err(|error| error.to_string())?;
        let subject =
            Subject::parse(&line.subject).ok_or("the subject must be Org:NAME, User:NAME, Node:ID or Topic")?;
        let signal = Signal::named(&line.feature).ok_or_else(|| {
            let known: Vec<_> = Signal::ALL.iter().map(|signal| signal.name()).collect();
            format!("the feature must be one of {}", known.join(", "))
        })?;
        let topic = line.topic.map(|name| topic_named(&name).ok_or(format!("there is no topic {name:?}")));
        if line.value < 0.0 || line.time_ms > now_ms {
            return Err("the value is negative, or time_ms is in the future".to_owned());
        }
        Ok((line.time_ms, Series { subject, topic: topic.transpose()?, signal }, line.value.round() as u64))
    };
    let mut values = Vec::new();
    for (number, text) in (1..).zip(input.lines()) {
        let text = text.map_err(|error| format!("line {number}: {error}"))?;
        let text = text.trim_start_matches('\u{feff}').trim();
        if !text.is_empty() {
            values.push(parse_line(text).map_err(|reason| format!("line {number}: {reason}"))?);
        }
    }
    values.retain(|(time_ms, ..)| now_ms - time_ms <= HISTORY_HOURS as u64 * HOUR_MS);
    if values.is_empty() {
        return Err("no line is from the last five weeks: time_ms counts milliseconds since 1970".into());
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: &str = r#"{"time_ms":9000000000,"subject":"Org:a","topic":"t","feature":"sent_bytes","value":1.5e3}"#;

    fn parsed(text: &str) -> Result<Vec<(u64, Series, u64)>, String> {
        parse(text.as_bytes(), |name| (name == "t").then_some(TopicId([1; 16])), 9_000_000_000)
    }

    #[test]
    fn a_file_as_editors_save_it_is_read() {
        let values = parsed(&format!("\u{feff}{LINE}\r\n\r\n{}", LINE.replace(r#""topic":"t","#, ""))).unwrap();
        let read: Vec<_> = values.iter().map(|(_, series, value)| (series.topic, *value)).collect();
        assert_eq!(read, [(Some(TopicId([1; 16])), 1500), (None, 1500)]);
    }

    #[test]
    fn a_mistake_is_named_with_its_line() {
        for (right, wrong, told) in [
            ("Org:a", "a", "line 2: the subject must be"),
            ("\"t\"", "\"u\"", "line 2: there is no topic \"u\""),
            ("sent_", "", "line 2: the feature must be one of requests, "),
            ("1.5", "-1.5", "line 2: the value is negative"),
            ("9000", "9001", "in the future"),
            ("topic", "topics", "line 2: unknown field"),
            ("9000000000", "9000000", "no line is from the last five weeks"),
        ] {
            let refused = parsed(&format!("\n{}", LINE.replace(right, wrong))).unwrap_err();
            assert!(refused.contains(told), "{refused}");
        }
    }
}
