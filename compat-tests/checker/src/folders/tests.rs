//! Tests the rules for sources and sinks on small histories, in which a file is written as `NAME=CONTENT`.

use super::*;
use crate::finding::Kind::{self, Accused, Destroyed, Incomplete, Lost, Misplaced};

/// From a source that keeps its originals to a sink that waits.
fn transfer(written: &str, imported: &str) -> Transfer {
    let versions = files(written).map(|Import { name, content }| Version { name, content, ..Version::default() });
    Transfer {
        topic: "invoices".into(),
        sender: Sender::Keep,
        on_existing: OnExisting::Wait,
        versions: versions.collect(),
        imports: files(imported).collect(),
        originals: files(written).map(|file| file.content).collect(),
        alerts: BTreeMap::new(),
    }
}

fn files(text: &str) -> impl Iterator<Item = Import> {
    let pairs = text.split_whitespace().map(|file| file.split_once('=').unwrap());
    pairs.map(|(name, content)| Import { name: name.into(), content: content.into() })
}

fn verdict(transfer: &Transfer, alerts: &[(&str, usize)]) -> Vec<Kind> {
    let alerts = alerts.iter().map(|(kind, count)| (kind.to_string(), *count)).collect();
    Transfer { alerts, ..transfer.clone() }.judge().iter().map(|finding| finding.kind).collect()
}

#[test]
fn files_arrive_whole_once_and_in_order() {
    for (imported, expected) in [
        ("a=12 b=34", &[][..]),
        ("a=12", &[Lost]),
        ("a= b=34", &[Incomplete, Lost]),
        ("a=1 a=12 b=34", &[Incomplete]),
        ("a.filepart=12 a=12 b=34", &[Incomplete]),
        ("a=12 b=34 a=12", &[Misplaced]),
        ("b=34 a=12", &[Misplaced]),
    ] {
        let transfer = transfer("a=12 b=34", imported);
        assert_eq!(verdict(&transfer, &[]), expected, "{imported}");
        assert_eq!(verdict(&transfer, &[("sink-paused", 9), ("file-open", 9)]), expected, "{imported}");
    }
}

#[test]
fn a_file_that_is_dropped_twice_arrives_twice() {
    assert_eq!(verdict(&transfer("a=1 a=1", "a=1 a=1"), &[]), []);
    assert_eq!(verdict(&transfer("a=1 a=1", "a=1"), &[]), [Lost]);
}

#[test]
fn only_a_mirror_skips_a_version_and_never_the_last() {
    let mirror = |imported| Transfer { on_existing: OnExisting::Replace, ..transfer("a=1 a=2", imported) };
    assert_eq!(verdict(&mirror("a=2"), &[]), []);
    assert_eq!(verdict(&mirror("a=1"), &[]), [Lost]);
    for on_existing in [OnExisting::Unset, OnExisting::Wait, OnExisting::Number] {
        assert_eq!(verdict(&Transfer { on_existing, ..mirror("a=2") }, &[]), [Lost]);
    }
}

#[test]
fn only_a_sink_that_numbers_changes_a_name() {
    let mut transfer = transfer("a.csv=1 a.csv=2 b=3 b=4", "a.csv=1 a.17.csv=2 b=3 b.21=4");
    assert_eq!(verdict(&transfer, &[]), [Incomplete, Incomplete, Lost, Lost]);
    transfer.on_existing = OnExisting::Number;
    assert_eq!(verdict(&transfer, &[]), []);
    transfer.imports[1].name = "a.new.csv".into();
    assert_eq!(verdict(&transfer, &[]), [Incomplete, Lost]);
}

#[test]
fn an_alert_excuses_as_many_overwritten_versions_as_it_counts() {
    let mut transfer = Transfer { on_existing: OnExisting::Unset, ..transfer("a=1 a=2 a=3", "a=3") };
    assert_eq!(verdict(&transfer, &[("file-replaced", 1)]), [Lost]);
    assert_eq!(verdict(&transfer, &[("file-replaced", 2)]), []);
    assert_eq!(verdict(&transfer, &[("file-replaced", 1), ("file-withdrawn", 1)]), []);
    transfer.imports.clear();
    assert_eq!(verdict(&transfer, &[("file-replaced", 9), ("file-withdrawn", 9)]), [Lost]);
}

#[test]
fn an_alert_without_a_cause_is_a_finding_and_no_excuse() {
    let transfer = Transfer { sender: Sender::Copy, ..transfer("a=1 a=2", "a=2") };
    for kind in ["file-replaced", "file-withdrawn", "file-grew", "file-missed", "file-expired", "sink-refused"] {
        assert_eq!(verdict(&transfer, &[(kind, 1)]), [Lost, Accused], "{kind}");
    }
}

#[test]
fn a_stuck_file_may_be_late_but_not_missing() {
    let stuck = [("file-stuck", 1)];
    assert_eq!(verdict(&transfer("a=1 b=2 c=3", "b=2 c=3 a=1"), &stuck), []);
    assert_eq!(verdict(&transfer("a=1 b=2 c=3", "c=3 a=1 b=2"), &stuck), [Misplaced]);
    assert_eq!(verdict(&transfer("a=1 b=2 c=3", "b=2 c=3"), &stuck), [Lost]);
}

#[test]
fn no_alert_lets_a_trigger_or_a_newer_version_go_ahead() {
    let mut triggered = transfer("a=1 a.done=", "a.done= a=1");
    triggered.versions[1].is_trigger = true;
    assert_eq!(verdict(&triggered, &[("file-stuck", 9)]), [Misplaced]);
    assert_eq!(verdict(&transfer("a=1 a=2", "a=2 a=1"), &[("file-stuck", 9)]), [Misplaced]);
}

#[test]
fn an_unseen_writers_part_needs_an_alert_and_the_whole_file_after_it() {
    let paused = |imported| {
        let mut transfer = transfer("a=123 b=4", imported);
        transfer.versions[0].unseen_pause_bytes = Some(2);
        transfer
    };
    assert_eq!(verdict(&paused("a=12 a=123 b=4"), &[]), [Incomplete]);
    for (imported, expected) in [
        ("a=12 b=4 a=123", &[][..]),
        ("a=12 b=4", &[Lost]),
        ("a=1 a=123 b=4", &[Incomplete]),
        ("a=123 a=12 b=4", &[Misplaced]),
        ("a=12 a=12 a=123 b=4", &[Misplaced]),
    ] {
        assert_eq!(verdict(&paused(imported), &[("file-grew", 1)]), expected, "{imported}");
    }
}

#[test]
fn only_what_has_arrived_is_deleted_whatever_the_alerts_say() {
    let emptied = |sender, imported| Transfer { sender, originals: Vec::new(), ..transfer("a=1 a=2", imported) };
    assert_eq!(verdict(&emptied(Sender::Delete, "a=1 a=2"), &[]), []);
    assert_eq!(verdict(&emptied(Sender::Delete, "a=2"), &[("file-withdrawn", 1)]), [Destroyed]);
    assert_eq!(verdict(&emptied(Sender::Keep, "a=1 a=2"), &[]), [Destroyed]);
    assert_eq!(verdict(&emptied(Sender::Move, "a=1 a=2"), &[]), [Destroyed, Destroyed]);

    let mut early = emptied(Sender::Delete, "a=1 a=2");
    early.versions[1].is_removed_early = true;
    assert_eq!(verdict(&early, &[]), [Destroyed]);
}
