//! These tests check every row of the table, and the requests that release 0.4 sends and understands.

use super::*;
use crate::dispatch::{Format, Served};

fn with_values(pattern: &str) -> String {
    pattern.split('/').map(|segment| if segment.starts_with('{') { "0" } else { segment }).collect::<Vec<_>>().join("/")
}

/// Returns the paths of the routes that fulfil a condition.
fn paths_where(condition: impl Fn(&Route) -> bool) -> Vec<&'static str> {
    routes().filter(condition).map(|route| route.path).collect()
}

#[test]
fn every_path_reaches_its_own_row_and_no_other() {
    for route in routes() {
        for path in route.paths().map(with_values) {
            let matching = paths_where(|other| other.parameters_in(route.method, &path).is_some());
            assert_eq!(matching, [route.path], "{} {path}", route.method);
        }
    }
}

#[test]
fn every_route_of_release_0_4_is_served_where_it_was() {
    for line in include_str!("routes-0.4.txt").lines() {
        let [method, pattern, way] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
        let (entry, _) = find(method, &with_values(pattern)).unwrap_or_else(|| panic!("{line} is gone"));
        assert!(entry.route.paths().any(|path| path == pattern), "{line}");
        assert_eq!(entry.route.is_at_port(), way == "port", "{line}");
    }
}

#[test]
fn a_topic_may_have_the_name_of_a_route_for_users() {
    let (entry, parameters) = find("GET", "/v1/receipts/records").unwrap();
    assert_eq!(entry.route.path, receipts::OfRange::ROUTE.path);
    assert_eq!(parameters, ["records"]);
    assert_eq!(find("POST", "/v1/receipts/records").unwrap().1, [""; 0]);
}

#[test]
fn a_request_with_another_method_or_other_segments_finds_no_row() {
    for (method, path) in [
        ("HEAD", "/livez"),
        ("POST", "/v1/status"),
        ("GET", "/v1/topics/list"),
        ("GET", "/v1/status/"),
        ("GET", "/v1/forks/orders"),
        ("GET", "/v1/forks/orders/0/1"),
        ("POST", ""),
    ] {
        assert!(find(method, path).is_none(), "{method} {path}");
    }
    // The handler refuses an empty value, in its own words.
    assert_eq!(find("GET", "/v1/forks/orders/").unwrap().1, ["orders", ""]);
}

#[test]
fn every_row_needs_a_permission_that_fits_what_it_does() {
    for Entry { route, handler } in ENTRIES {
        let fits = match (route.served, route.method, route.needs) {
            (Served::AtPort, "GET", Needs::NoUser) | (Served::AfterLogin, "POST", ForEachItem(_)) => true,
            (Served::AfterLogin, "POST", AsKafka(_, named) | ByFiles(named) | ByHandler(named)) => !named.is_empty(),
            (Served::AtPortAndAfterLogin, "GET", Topics | Cluster | SuperUser(_)) => true,
            // Being allowed to describe something is never enough to change it.
            (Served::AtPortAndAfterLogin, "POST", SuperUser(_) | Grants) => true,
            (Served::AtPortAndAfterLogin, "POST", ByCommand(named)) => !named.is_empty(),
            _ => false,
        };
        assert!(fits, "{route:?}");
        // Only `execute` checks a command's own permission. One handler calls it after a login of its own.
        if matches!(route.needs, ByCommand(_)) && route.path != quarantine::Deciding::ROUTE.path {
            assert!(matches!(handler, Handler::Command(_)), "{route:?}");
        }
    }
}

#[test]
fn only_probes_need_no_token_and_only_signed_changes_come_from_any_address() {
    assert_eq!(paths_where(|route| route.is_public), ["/livez", "/readyz", "/metrics"]);
    let from_anywhere = paths_where(|route| route.is_at_port() && route.method == "POST" && !route.trusts_loopback);
    assert_eq!(from_anywhere, ["/v1/takeovers", "/v1/network"]);
}

#[test]
fn requests_are_encoded_as_release_0_4_reads_them() {
    fn sent(request: impl Request) -> String {
        let Encoded { method, target, body } = request.encode();
        format!("{method} {target} {}", String::from_utf8_lossy(&body)).trim_end().to_owned()
    }
    let format = Format::Table;

    assert_eq!(sent(health::ShowStatus), "GET /v1/status");
    assert_eq!(sent(alerts::ListAlerts { format }), "GET /v1/alerts");
    assert_eq!(sent(alerts::ListAlerts { format: Format::Json }), "GET /v1/alerts?format=json");
    assert_eq!(sent(alerts::Expecting { expect: 7 }), r#"POST /v1/alerts {"expect":7}"#);
    assert_eq!(sent(audit::ListEvidence { topic: None, partition: None, format }), "GET /v1/evidence?format=table");
    assert_eq!(
        sent(access::ListPermissions { topic: Some("acme.orders".into()), at: Some("a&b c".into()), format }),
        "GET /v1/permissions/acme.orders?format=table&at=a%26b%20c"
    );
    assert_eq!(
        sent(receipts::OfOffset { topic: "orders".into(), partition: 2, offset: 30, format: "auto".into() }),
        "GET /v1/receipts/orders/2/30?format=auto"
    );
    assert_eq!(
        sent(takeovers::PlanTakeovers { without: vec!["acme-1".into(), "globex".into()] }),
        "GET /v1/takeovers?without=acme-1,globex"
    );
    assert_eq!(sent(takeovers::TakeOver(vec!["00".into()])), r#"POST /v1/takeovers ["00"]"#);
    assert_eq!(sent(rules::LeaveOut { nodes: vec![3, 4] }), "POST /v1/rules 3,4");
    assert_eq!(network::SubmitChanges { changes: &[], force: true }.encode().target, "/v1/network?force");

    let of_file = |offset| receipts::OfFile { topic: "scans".into(), name: "a".into(), offset, receiver: None };
    assert_eq!(of_file(None).encode().target, "/v1/receipts/file");
    assert_eq!(of_file(Some(5)).encode().target, "/v1/receipts/file-version");
}
