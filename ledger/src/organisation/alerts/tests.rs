use super::*;
use crate::findings::{Check, UNUSUAL, Unusual};
use crate::organisation::{Command, Organisation};

fn unusual(user: &str, feature: &str) -> Finding {
    let unusual = Unusual { feature: feature.into(), value: f64::NAN, usual_low: 0.0, usual_high: 2.5 };
    let about_user = Finding::failed(Check::DeniedPull, Subject::User(user.into()));
    Finding { kind: UNUSUAL.into(), unusual: Some(unusual), ..about_user }
}

fn raise(node: u32, time_ms: u64, finding: Finding) -> AlertCommand {
    AlertCommand::Raise(Raise { node: NodeId(node), time_ms, findings: vec![(finding, 2)] })
}

fn expect(id: u64, by: &str) -> AlertCommand {
    AlertCommand::Expect((id, Expected { by: by.into(), at_ms: 9 }))
}

#[test]
fn repeats_fold_until_they_pause_and_a_command_that_comes_twice_counts_once() {
    let mut list = AlertList::default();
    for (command, started) in [
        (raise(1, 10, unusual("alice", "bytes")), &[1][..]),
        (raise(1, 10, unusual("alice", "bytes")), &[1]),
        (raise(2, 10, unusual("alice", "bytes")), &[]),
        (raise(1, 11, unusual("alice", "requests")), &[2]),
        (raise(1, 12, unusual("bob", "bytes")), &[3]),
        (raise(1, 9 + FOLD_WITHIN_MS, unusual("alice", "bytes")), &[]),
        (raise(1, 9 + 2 * FOLD_WITHIN_MS, unusual("alice", "bytes")), &[4]),
    ] {
        assert_eq!(list.apply(command), started);
    }
    let first = list.get(1).unwrap();
    assert_eq!((first.count, first.first_ms, first.last_ms), (6, 10, 9 + FOLD_WITHIN_MS));
}

#[test]
fn what_is_unusual_after_a_mark_is_a_new_alert() {
    let mut list = AlertList::default();
    list.apply(raise(1, 1, unusual("alice", "bytes")));
    list.apply(expect(1, "bob"));
    assert_eq!(list.apply(raise(1, 2, unusual("alice", "bytes"))), [2]);
}

#[test]
fn a_flood_about_one_subject_pushes_out_only_its_own_alerts() {
    let mut list = AlertList::default();
    list.apply(raise(1, 0, unusual("alice", "bytes")));
    (1..=1100).for_each(|time| drop(list.apply(raise(1, time, unusual("bob", &time.to_string())))));
    assert_eq!(list.iter().count(), ALERTS_MAX);
    assert_eq!(list.iter().map(|alert| alert.id).take(2).collect::<Vec<_>>(), [1, 103]);
}

#[test]
fn the_first_mark_stays_and_is_in_a_snapshot() {
    let one = Organisation::new(1).unwrap();
    let other = Organisation::new(1).unwrap();
    for command in [raise(1, 7, unusual("alice", "bytes")), expect(1, "bob"), expect(1, "eve"), expect(2, "eve")] {
        one.apply(&Command::Alerts(command).to_bytes());
    }
    other.install(&one.snapshot()).unwrap();
    one.alerts(|one| other.alerts(|other| assert_eq!(one, other)));
    assert_eq!(other.alerts(|list| list.get(1).unwrap().expected.clone()).unwrap().by, "bob");
}

fn paused(path: &str) -> Finding {
    Finding::failed(Check::SinkPaused, Subject::Topic).with("path", path)
}

fn report(node: u32, time_ms: u64, finding: Finding) -> AlertCommand {
    AlertCommand::Report(Raise { node: NodeId(node), time_ms, findings: vec![(finding, 1)] })
}

fn end(node: u32, time_ms: u64, alert: u64, count: u64) -> AlertCommand {
    AlertCommand::End((time_ms, vec![Ending { alert, count, nodes: [NodeId(node)].into() }]))
}

#[test]
fn two_places_have_an_alert_each_but_share_one_under_the_earlier_command() {
    let mut list = AlertList::default();
    assert_eq!([(1, "/in"), (2, "/copy")].map(|(at, path)| list.apply(report(1, at, paused(path))).len()), [1, 1]);
    let mut list = AlertList::default();
    assert_eq!([(1, "/in"), (2, "/copy")].map(|(at, path)| list.apply(raise(1, at, paused(path))).len()), [1, 0]);
    assert!(!list.has_courses(), "a release before 0.5 must be able to read the snapshot");
}

#[test]
fn an_alert_is_over_when_the_last_node_that_saw_it_has_ended_it() {
    let mut list = AlertList::default();
    list.apply(report(1, 10, paused("/in")));
    list.apply(report(2, 11, paused("/in")));
    assert!(list.apply(end(1, 20, 1, 2)).is_empty() && list.get(1).unwrap().is_open());
    assert_eq!([30, 40].map(|time_ms| list.apply(end(2, time_ms, 1, 2))), [[1], [1]]);
    assert_eq!(list.get(1).unwrap().course.over_ms, Some(30));
}

#[test]
fn a_quick_return_opens_the_alert_again_and_a_repeated_ending_does_not_close_it() {
    let mut list = AlertList::default();
    list.apply(report(1, 10, paused("/in")));
    list.apply(end(1, 20, 1, 1));
    assert!(list.apply(report(1, 19 + REOPEN_WITHIN_MS, paused("/in"))).is_empty());
    list.apply(end(1, 20, 1, 1));
    assert!(list.get(1).unwrap().is_open());
}

#[test]
fn a_late_return_and_one_after_a_mark_start_a_new_alert() {
    let mut list = AlertList::default();
    list.apply(report(1, 10, paused("/in")));
    list.apply(end(1, 20, 1, 1));
    assert_eq!(list.apply(report(1, 20 + REOPEN_WITHIN_MS, paused("/in"))), [2]);
    list.apply(expect(2, "bob"));
    list.apply(end(1, 21 + REOPEN_WITHIN_MS, 2, 1));
    assert_eq!(list.apply(report(1, 22 + REOPEN_WITHIN_MS, paused("/in"))), [3]);
}

#[test]
fn a_snapshot_has_who_sees_an_alert_and_when_it_was_over() {
    let one = Organisation::new(1).unwrap();
    let other = Organisation::new(1).unwrap();
    for command in [raise(1, 7, paused("/in")), report(2, 8, paused("/copy")), end(1, 9, 1, 2)] {
        one.apply(&Command::Alerts(command).to_bytes());
    }
    other.install(&one.snapshot()).unwrap();
    one.alerts(|one| other.alerts(|other| assert_eq!(one, other)));
    assert_eq!(other.alerts(|list| Vec::from_iter(list.iter().map(Alert::is_open))), [false, true]);
}
