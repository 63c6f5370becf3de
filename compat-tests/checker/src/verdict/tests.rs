//! Tests the verdict on a network whose answers are canned. The simulator's guards cover real faults. These tests cover
//! answers that no current node gives, such as an empty answer or one with a renamed field.

use serde_json::json;

use super::*;
use crate::history::marker;
use crate::history::tests::{contents, kept, log_of};
use crate::lapses::{Cause, Lapse};

/// acme has sent one record to globex.
struct Canned {
    history: History,
    now: Duration,
    /// The answers of all nodes, by the beginnings of their paths.
    pages: BTreeMap<&'static str, (u16, String)>,
    verified: String,
    forgets_evidence: bool,
}

impl Canned {
    fn healthy() -> Self {
        let details = json!({"signed_for": "sent"});
        let event = |level, organisation| json!({"level": level, "organisation": organisation, "details": details});
        let story = json!({
            "owner": "acme", "topic": "t", "partition": 0, "first_offset": 0, "last_offset": 0,
            "events": [event("sent", "acme"), event("received", "globex")],
            "countersigned_by": [],
            "content": {"rewritten": false, "records": [{"offset": 0, "value": marker("t", 0)}]},
        });
        let pages = [
            ("/readyz", "ok".to_owned()),
            ("/metrics", "waybill_replicas_halted_total 0".to_owned()),
            ("/v1/alerts", String::new()),
            ("/v1/erasures", "[]".to_owned()),
            ("/v1/audit", audit("received")),
            ("/v1/declaration", declaration(1, "60000")),
        ];
        Canned {
            history: History { logs: vec![log_of(vec![kept(0, "a")])], ..History::default() },
            now: Duration::ZERO,
            pages: pages.into_iter().map(|(path, body)| (path, (200, body))).collect(),
            verified: json!({"valid": true, "stories": [story]}).to_string(),
            forgets_evidence: false,
        }
    }

    fn with(mut self, path: &'static str, status: u16, body: &str) -> Self {
        self.pages.insert(path, (status, body.to_owned()));
        self
    }

    fn kinds(mut self) -> BTreeSet<Kind> {
        let nodes = ["acme", "globex"].map(|name| Node { name, organisation: name }).into();
        let setup = Setup { nodes, forgets_evidence: self.forgets_evidence, ..Setup::default() };
        judge(&mut self, &setup).into_iter().map(|finding| finding.kind).collect()
    }
}

/// The audit of the one record, which has reached this level at globex.
fn audit(level: &str) -> String {
    let levels = json!({"globex": {level: {"complete": true, "time_ms": 1, "records": 1}}});
    json!({"partition": 0, "first_offset": 0, "last_offset": 0, "sender": "acme", "organisations": levels}).to_string()
}

/// acme's one topic, which globex may read.
fn declaration(partitions: i32, retention_ms: &str) -> String {
    let topic = json!({"name": "t", "partitions": partitions, "settings": {"retention.ms": retention_ms}});
    let partner = json!({"name": "globex", "grant": [{"topics": "t", "access": "read"}]});
    json!({"declaration": {"topic": [topic], "partner": [partner]}}).to_string()
}

impl Network for Canned {
    fn history(&self) -> History {
        self.history.clone()
    }

    fn now(&self) -> Duration {
        self.now
    }

    fn sleep(&mut self, time: Duration) {
        self.now += time;
    }

    fn get(&mut self, _: &str, path: &str) -> Option<(u16, String)> {
        self.pages.iter().find(|(beginning, _)| path.starts_with(**beginning)).map(|(_, answer)| answer.clone())
    }

    fn waybill(&mut self, _: Option<&str>, _: &str) -> Result<String, String> {
        Ok(self.verified.clone())
    }

    fn read(&mut self, topics: &[(Node, &Log)], _: Duration) -> Vec<Result<Contents, String>> {
        topics.iter().map(|_| Ok(contents(&[0], 0))).collect()
    }

    fn search_stores(&mut self) -> Vec<Store> {
        let markers = BTreeMap::from([(marker("t", 0), "a file".to_owned())]);
        ["acme", "globex"]
            .map(|organisation| Store { organisation, keeps_copies: true, markers: markers.clone() })
            .into()
    }

    fn logs(&mut self) -> Vec<(&'static str, String)> {
        Vec::new()
    }
}

#[test]
fn a_healthy_network_has_no_finding() {
    assert_eq!(Canned::healthy().kinds(), [].into());
}

#[test]
fn an_answer_that_is_empty_refused_or_unparsable_is_a_finding() {
    let renamed = audit("received").replace("first_offset", "first");
    for (path, status, body, kind) in [
        ("/v1/audit", 200, "", Kind::Unaudited),
        ("/v1/audit", 500, "", Kind::Unanswered),
        ("/v1/audit", 200, "nothing was sent", Kind::Unanswered),
        ("/v1/audit", 200, &renamed, Kind::Unanswered),
        ("/v1/audit", 200, &audit("got"), Kind::Unsigned),
        ("/v1/erasures", 200, "", Kind::Unanswered),
        ("/v1/erasures", 404, "[]", Kind::Unanswered),
        ("/v1/alerts", 200, "{}", Kind::Unanswered),
        ("/v1/alerts", 503, "", Kind::Unanswered),
        ("/v1/declaration", 200, "{}", Kind::Unanswered),
        ("/v1/declaration", 200, r#"{"declaration": {}}"#, Kind::Undone),
    ] {
        let kinds = Canned::healthy().with(path, status, body).kinds();
        assert!(kinds.contains(&kind), "{path} answers {status} {body:?}: {kinds:?}");
    }
}

#[test]
fn a_receipt_that_is_empty_invalid_or_short_of_the_audit_is_a_finding() {
    let valid = Canned::healthy().verified;
    for verified in [
        String::new(),
        json!({"valid": true, "stories": []}).to_string(),
        valid.replace("\"valid\":true", "\"valid\":false"),
        valid.replace("received", "committed"),
        valid.replace("\"rewritten\":false", "\"rewritten\":true"),
    ] {
        assert_eq!(
            Canned { verified: verified.clone(), ..Canned::healthy() }.kinds(),
            [Kind::Unproved].into(),
            "{verified}"
        );
    }
}

#[test]
fn under_evidence_retention_an_audit_may_lack_only_what_has_expired_and_is_said_to_be_removed() {
    for (expires, status, is_unaudited) in [(true, 410, false), (true, 425, true), (false, 410, true)] {
        let mut network = Canned::healthy().with("/v1/audit", 200, "").with("/v1/receipts", status, "");
        network.forgets_evidence = true;
        if expires {
            network.history.logs[0].begin_short_retention();
        }
        assert_eq!(network.kinds().contains(&Kind::Unaudited), is_unaudited, "{expires}, {status}");
    }
}

#[test]
fn a_full_disk_excuses_a_receipt_only_with_an_alert_and_only_if_the_record_may_be_gone() {
    let alert = json!({"kind": "not-stored"}).to_string();
    for (alerts, expires, is_unsigned) in [(&*alert, true, false), ("", true, true), (&alert, false, true)] {
        let mut network = Canned::healthy().with("/v1/audit", 200, &audit("retrieved")).with("/v1/alerts", 200, alerts);
        network.history.lapses.push(Lapse::new("globex", Cause::NoRoom, Duration::ZERO..=Duration::MAX));
        if expires {
            network.history.logs[0].begin_short_retention();
        }
        assert_eq!(network.kinds().contains(&Kind::Unsigned), is_unsigned, "{alerts:?}, {expires}");
    }
}

#[test]
fn each_decision_that_the_owners_node_has_forgotten_is_a_finding() {
    type Decision = fn(&mut Log);
    let decisions: [(Decision, bool); 5] = [
        (|log| log.retention_ms = Some(60_000), false),
        (|log| log.retention_ms = Some(70_000), true),
        (|log| log.partitions = 2, true),
        (|log| log.is_deleted = true, true),
        (|log| log.confirm_revocation("globex"), true),
    ];
    for (number, (decide, is_undone)) in decisions.into_iter().enumerate() {
        let mut network = Canned::healthy();
        decide(&mut network.history.logs[0]);
        assert_eq!(network.kinds().contains(&Kind::Undone), is_undone, "decision {number}");
    }
}
