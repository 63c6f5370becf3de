//! This module presents an alert to operators and their programs, with names in place of ids.

use serde_json::{Map, Value, json};
use std::fmt;
use waybill_consensus::node::Node;
use waybill_ledger::findings::Subject;
use waybill_ledger::organisation::alerts::Alert;
use waybill_node::names::Names;
use waybill_protocol::text::plain;
use waybill_types::OrgId;
use waybill_types::calendar::utc;

/// An alert with the names that it refers to.
#[derive(Debug)]
pub struct AlertView<'a> {
    /// The alert as the organisation's ledger stores it.
    pub alert: &'a Alert,
    /// The organisation that the alert is about. It is `None` if the alert is about no organisation, or about a node
    /// that is unknown here.
    pub organisation: Option<OrgId>,
    /// What our clients call its topic.
    pub topic: Option<String>,
    /// The topic's full name, in the form `owner.topic`.
    pub full_name: Option<String>,
}

impl<'a> AlertView<'a> {
    /// Looks the names up. Must not be called under the lock of the organisation's ledger.
    pub fn of(alert: &'a Alert, node: &Node, names: &Names<'_>) -> Self {
        let organisation = match &alert.finding.subject {
            Subject::Partner(org) => Some(org.clone()),
            Subject::User(_) => Some(node.org().clone()),
            Subject::Node(id) => node.global().system().org_of(*id).cloned(),
            Subject::Topic => None,
        };
        let known = alert.finding.topic.and_then(|id| node.global().topic_by_id(id));
        let topic = known.as_ref().map(|known| names.last_name_of(&known.topic));
        let full_name = known.map(|known| known.topic.full_name().to_string());
        AlertView { alert, organisation, topic, full_name }
    }

    /// Whom it is about, in words.
    pub fn subject(&self) -> String {
        match (&self.alert.finding.subject, &self.organisation) {
            (Subject::Partner(org), _) => org.to_string(),
            (Subject::User(name), _) => format!("user {name}"),
            (Subject::Node(id), Some(org)) => format!("node {id} of {org}"),
            (Subject::Node(id), None) => format!("node {id}"),
            (Subject::Topic, _) if self.topic.is_some() => "the topic".to_owned(),
            (Subject::Topic, _) => "the network".to_owned(),
        }
    }

    /// The form of events and of `waybill alerts --json`. Fields that do not apply are left out.
    pub fn to_json(&self) -> Value {
        let Alert { id, finding, first_ms, last_ms, count, expected, course } = self.alert;
        let evidence: Map<_, _> = finding.evidence.iter().map(|(name, value)| (name.clone(), json!(value))).collect();
        let mut json = json!({
            "alert": id,
            "kind": finding.kind,
            "summary": finding.summary,
            "organisation": self.organisation.as_ref().map(OrgId::as_str),
            "topic": self.topic,
            "evidence": evidence,
            "first": utc(*first_ms),
            "last": utc(*last_ms),
            "count": count,
            "expected": expected.as_ref().map(|expected| json!({ "by": expected.by, "at": utc(expected.at_ms) })),
            "over": course.over_ms.map(utc),
        });
        match &finding.subject {
            Subject::User(name) => json["user"] = json!(name),
            Subject::Node(id) => json["node"] = json!(id.0),
            Subject::Partner(_) | Subject::Topic => {}
        }
        if let Some(unusual) = &finding.unusual {
            json["feature"] = json!(unusual.feature);
            json["value"] = json!(unusual.value);
            json["usual"] = json!([unusual.usual_low, unusual.usual_high]);
        }
        if let Some(fields) = json.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
        }
        json
    }

    pub(super) fn log(&self) {
        let finding = &self.alert.finding;
        tracing::warn!(
            alert = self.alert.id, kind = finding.kind, about = self.subject(), topic = self.topic, evidence = ?finding.evidence,
            "alert: {}", plain(&finding.summary)
        );
    }
}

/// A paragraph for a terminal.
impl fmt::Display for AlertView<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Alert { id, finding, first_ms, last_ms, count, expected, course } = self.alert;
        writeln!(f, "alert {id}, {}: {}", finding.kind, plain(&finding.summary))?;
        let mut row = |name: &str, value: &str| writeln!(f, "  {name:<14} {}", plain(value));
        row("about", &self.subject())?;
        if let Some(topic) = &self.topic {
            row("topic", topic)?;
        }
        match count {
            1 => row("time", &utc(*first_ms))?,
            _ => row("time", &format!("{count} times from {} to {}", utc(*first_ms), utc(*last_ms)))?,
        }
        if let Some(over_ms) = course.over_ms {
            row("over", &format!("since {}", utc(over_ms)))?;
        }
        if let Some(unusual) = &finding.unusual {
            let [value, low, high] = [unusual.value, unusual.usual_low, unusual.usual_high].map(rounded);
            row(&unusual.feature, &format!("{value}, usually {low} to {high}"))?;
        }
        finding.evidence.iter().try_for_each(|(name, value)| row(name, value))?;
        expected
            .iter()
            .try_for_each(|expected| row("expected", &format!("by {}, {}", expected.by, utc(expected.at_ms))))
    }
}

/// To two decimals, or to a whole number from 100 on.
pub fn rounded(number: f64) -> f64 {
    if number.abs() < 100.0 { (number * 100.0).round() / 100.0 } else { number.round() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_ledger::findings::{Finding, UNUSUAL, Unusual};

    #[test]
    fn an_alert_names_the_feature_its_value_and_the_usual_range_and_keeps_a_users_name_on_one_line() {
        let finding = Finding {
            kind: UNUSUAL.into(),
            subject: Subject::User("eve\n\x1b[2J\u{202e}!".into()),
            topic: None,
            unusual: Some(Unusual { feature: "bytes".into(), value: 9000.4, usual_low: 0.0, usual_high: 12.345 }),
            summary: "Too much.".into(),
            evidence: vec![("window".into(), "1 min".into())],
        };
        let alert = Alert { id: 7, finding, first_ms: 0, last_ms: 0, count: 1, expected: None, course: <_>::default() };
        let view = AlertView { alert: &alert, organisation: None, topic: None, full_name: None };
        let time = "1970-01-01T00:00:00.000Z";
        let lines = [
            "alert 7, unusual: Too much.",
            "  about          user eve  [2J !",
            &format!("  time           {time}"),
            "  bytes          9000, usually 0 to 12.35",
            "  window         1 min",
        ];
        assert_eq!(view.to_string().lines().collect::<Vec<_>>(), lines);
        let expected = json!({
            "alert": 7, "kind": "unusual", "summary": "Too much.", "user": "eve\n\x1b[2J\u{202e}!", "feature": "bytes", "value": 9000.4,
            "usual": [0.0, 12.345], "evidence": { "window": "1 min" }, "first": time, "last": time, "count": 1,
        });
        assert_eq!(view.to_json(), expected);
    }
}
