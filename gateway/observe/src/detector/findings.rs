//! This module connects the detector with alerts. It turns anomalies into findings, and tells the detector which alerts
//! operators have marked as expected.

use super::{Series, Signal, Subject};
use waybill_detector::{Anomaly, Detector, Excess, HOUR_MS, Shortfall, Window};
use waybill_ledger::findings::{self, Check, Finding, UNUSUAL, Unusual};
use waybill_ledger::organisation::alerts::Alert;
use waybill_node::ledgers::Ledgers;
use waybill_node::names::Naming;
use waybill_protocol::text;
use waybill_types::calendar::utc;

pub(super) fn of(anomaly: &Anomaly, naming: &Naming) -> Finding {
    let Series { subject, topic, signal } = &anomaly.series;
    let Excess { window, value, usual } = anomaly.excess;
    let value = value.round();
    let usual_low = usual.low.floor();
    let usual_high = usual.high.floor();
    let (period, from_ms) = match window {
        Window::Hour => ("within an hour", anomaly.hour_ms),
        Window::Day => ("within 24 hours", anomaly.hour_ms.saturating_sub(23 * HOUR_MS)),
    };
    let (subject, who) = named(subject, naming);
    let place = topic.map(|topic| format!(" on topic {}", naming.name_of(topic))).unwrap_or_default();
    let summary = format!(
        "Unusual for {who}{place}: {} {} {period}, where {} to {} is usual at this time of the week.",
        rounded(value),
        signal.meaning(),
        rounded(usual_low),
        rounded(usual_high)
    );
    Finding {
        kind: UNUSUAL.into(),
        subject,
        topic: *topic,
        unusual: Some(Unusual { feature: signal.name().into(), value, usual_low, usual_high }),
        summary,
        evidence: vec![("since".into(), utc(from_ms)), ("typical".into(), rounded(usual.typical))],
    }
}

/// Builds the finding for a feed that has had less traffic than usual. It carries no measurement of an unusual feature,
/// so no topic places a hold because of it.
pub(super) fn of_shortfall(
    series: &Series,
    Shortfall { hours, value, typical }: Shortfall,
    naming: &Naming,
) -> Finding {
    Finding { topic: series.topic, ..Finding::failed(Check::FeedLow, named(&series.subject, naming).0) }
        .with("hours", hours)
        .with(series.signal.name(), rounded(value))
        .with("typical", rounded(typical))
}

/// Ends the alerts about the feeds that were back in the last hour, or whose topic is deleted. `low` has the feeds that
/// are still short, which one good hour does not change.
pub(super) fn watch_shortfalls(detector: &Detector, low: &[&Series], naming: &Naming) -> findings::Watch {
    let is_judged = |(series, _): &(&Series, f64)| !low.contains(series);
    let amounts = detector.last_hours().filter(is_judged).map(|(series, amount)| (series.clone(), amount));
    let amounts = Vec::from_iter(amounts);
    let ledgers = naming.ledgers.clone();
    naming.ledgers.consensus.findings().watch(&[Check::FeedLow], move |finding| {
        let subject = subject_of(finding);
        let is_back = |(series, amount): &(Series, f64)| {
            (&series.subject, series.topic) == (&subject, finding.topic)
                && shortfall_in(finding, series.signal).is_some_and(|shortfall| shortfall.is_ended_by(*amount))
        };
        finding.topic.is_some_and(|topic| ledgers.system().is_deleted(topic)) || amounts.iter().any(is_back)
    })
}

/// Reads back what [`of_shortfall`] has written. Returns `None` if the finding is about another signal.
fn shortfall_in(finding: &Finding, signal: Signal) -> Option<Shortfall> {
    let number = |name| finding.value_of(name)?.replace(',', "").parse::<f64>().ok();
    Some(Shortfall { hours: number("hours")? as usize, value: number(signal.name())?, typical: number("typical")? })
}

fn subject_of(finding: &Finding) -> Subject {
    match &finding.subject {
        findings::Subject::Partner(org) => Subject::Partner(org.clone()),
        findings::Subject::User(name) => Subject::User(name.as_str().into()),
        findings::Subject::Node(node) => Subject::Node(*node),
        findings::Subject::Topic => Subject::Topic,
    }
}

fn named(subject: &Subject, naming: &Naming) -> (findings::Subject, String) {
    match subject {
        Subject::Partner(org) => (findings::Subject::Partner(org.clone()), org.to_string()),
        Subject::User(name) => (findings::Subject::User(name.to_string()), subject.to_string()),
        Subject::Node(node) => (findings::Subject::Node(*node), format!("node {node}")),
        Subject::Topic => (findings::Subject::Topic, naming.ledgers.org.to_string()),
    }
}

/// Tells the detector about every alert that is marked as expected. Returns whether any mark was new to it.
pub(super) fn learn_expected(ledgers: &Ledgers, detector: &mut Detector) -> bool {
    let marks: Vec<_> = ledgers.organisation().alerts(|alerts| alerts.iter().filter_map(mark).collect());
    let mut has_learned = false;
    for (series, first_ms, last_ms) in marks {
        has_learned |= detector.expect(&series, first_ms, last_ms);
    }
    has_learned
}

/// Returns the series and the period that an alert's mark covers. The period ends no later than the marking, because
/// the operator could not see beyond that.
fn mark(alert: &Alert) -> Option<(Series, u64, u64)> {
    let marked_ms = alert.expected.as_ref()?.at_ms;
    let signal = Signal::named(&alert.finding.unusual.as_ref()?.feature)?;
    let subject = subject_of(&alert.finding);
    // Start a minute earlier. An alert is stamped when it is sequenced, which may be just after the end of the hour
    // that it is about.
    let first_ms = alert.first_ms.saturating_sub(60_000);
    Some((Series { subject, topic: alert.finding.topic, signal }, first_ms, alert.last_ms.min(marked_ms)))
}

fn rounded(value: f64) -> String {
    text::grouped(value.round() as u64)
}
