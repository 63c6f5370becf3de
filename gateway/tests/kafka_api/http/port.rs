//! Tests the HTTP port: its routes, its refusals, its limits and its shutdown.

use super::{ask, connect, exchange, is_closed, read_until};
use crate::network::{acme, network};
use crate::requests::{append, batch, creatable, create, eventually};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};
use waybill_admin::http::routes;
use waybill_admin::telemetry;
use waybill_gateway::dev::{Dev, Options};
use waybill_test_wire::Client;

const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";

#[test]
fn the_manual_has_every_route() {
    let manual = include_str!("../../../../docs/reference/http-api.md");
    for route in routes() {
        assert!(manual.contains(&format!("| `{} {}` |", route.method, route.path)), "{} {}", route.method, route.path);
    }
}

#[test]
fn queries_are_answered() {
    let port = network().acme.http;
    let mut client = Client::connect(acme());
    assert_eq!(create(&mut client, creatable("http-queries")).error_code, 0);
    append(&mut client, "http-queries", batch(&["one"]));
    eventually("a receipt", || ask(port, "GET /v1/receipts/http-queries/0/0", "").status == 200);
    for (path, status, content_type, part) in [
        ("/livez", 200, TEXT, "ok"),
        ("/metrics", 200, TEXT, "waybill_build_info"),
        ("/v1/receipts/http-queries/0/0?format=2", 200, "application/octet-stream", ""),
        ("/v1/receipts/http-queries?from=0&to=0", 200, "application/octet-stream", ""),
        ("/v1/receipts/http-queries/0/9", 425, TEXT, ""),
        ("/v1/receipts/http-queries/0/x", 400, TEXT, "partition and offset must be numbers"),
        ("/v1/receipts/http-queries/0/", 400, TEXT, "partition and offset must be numbers"),
        ("/v1/receipts/http-none", 404, TEXT, "http-none"),
        ("/v1/audit?since=2200-01-01", 200, TEXT, ""),
        ("/v1/audit?from=1", 400, TEXT, "from: this parameter needs a topic"),
        ("/v1/audit/http-queries?format=json&from=0", 200, JSON, "acme"),
        ("/v1/evidence?format=json", 200, JSON, ""),
        ("/v1/evidence/http-queries?partition=0", 200, TEXT, ""),
        ("/v1/permissions?at=never", 400, TEXT, "at=never: not a time"),
        ("/v1/permissions/http-queries?format=json", 200, JSON, "globex"),
        ("/v1/access?format=json", 200, JSON, r#""organisation": "acme""#),
        ("/v1/alerts?format=json", 200, "application/x-ndjson", ""),
        ("/v1/alerts?x", 400, TEXT, "the only parameter is format=json"),
        ("/v1/holds/http-queries", 200, TEXT, "nothing is held"),
        ("/v1/holds/", 404, TEXT, "there is no topic "),
        ("/v1/holds/http%2Dqueries", 404, TEXT, "there is no topic http%2Dqueries"),
        ("/v1/partner-holds?format=json", 200, JSON, "["),
        ("/v1/partners", 200, JSON, "["),
        ("/v1/delivery/http-queries", 200, TEXT, "consumers of acme wait for"),
        ("/v1/erasures/http-queries", 200, TEXT, "nothing is erased"),
        ("/v1/detector", 200, JSON, "series"),
        ("/v1/member-limits?format=json", 200, JSON, "["),
        ("/v1/cards", 200, JSON, "root_fingerprint"),
        ("/v1/rules", 200, TEXT, "are in force"),
        ("/v1/network", 200, JSON, ""),
        ("/events?x=1", 400, TEXT, "x=1: unknown parameter"),
        ("/", 200, "text/html; charset=utf-8", "read-only"),
        ("/ui/", 404, "text/html; charset=utf-8", "There is no page at this address."),
        ("/ui/page.css", 200, "text/css; charset=utf-8", ""),
    ] {
        let response = ask(port, &format!("GET {path}"), "");
        assert_eq!((response.status, response.header("content-type")), (status, Some(content_type)), "{path}");
        assert!(response.body.contains(part), "{path}: {response:?}");
    }
    eventually("the node is ready", || ask(port, "GET /readyz", "").status == 200);
    assert_eq!(exchange(connect(port), "GET /", "Host: other.example\r\n", "").status, 421);
    assert_eq!(exchange(connect(port), "GET /livez", "Host: other.example\r\n", "").said(), (200, "ok"));
}

#[test]
fn what_has_no_route_is_told_so() {
    let port = network().acme.http;
    for path in ["/nothing", "/ui", "/livez/", "/v1/holds", "/v1/contract-removals", "/v1/receipts/a/0", "/v1/audit/a/"]
    {
        let response = ask(port, &format!("GET {path}"), "");
        assert!(response.status == 404 && response.body.starts_with("try /livez, /readyz"), "{path}: {response:?}");
        assert_eq!(response.header("allow"), None);
    }
    for request in ["POST /livez", "POST /nothing", "POST /ui/access/approve", "PUT /v1/access", "OPTIONS *"] {
        let response = ask(port, request, "");
        assert_eq!((response.said(), response.header("allow")), ((405, "only GET is answered here"), None));
    }
    for path in ["/livez", "/", "/nothing"] {
        let response = ask(port, &format!("HEAD {path}"), "");
        assert_eq!((response.said(), response.header("content-length")), ((405, ""), Some("25")), "{path}");
    }
}

#[test]
fn orders_are_refused_if_malformed_too_long_or_from_a_web_page() {
    let port = network().acme.http;
    for route in routes().iter().filter(|route| route.method == "POST") {
        assert_eq!(route.trusts_loopback, !["/v1/network", "/v1/takeovers"].contains(&route.path), "{}", route.path);
        let request = format!("POST {}", route.path);
        assert_eq!(ask(port, &request, "?").status, 400, "{request}");
        let from_page = exchange(connect(port), &request, "Host: localhost\r\nOrigin: http://localhost\r\n", "");
        assert_eq!(from_page.said(), (403, "this is not for web pages: use the command line"));
    }
    for (request, bytes_max, refusal) in [
        ("POST /v1/access", 512 << 10, "the request body is too long"),
        ("POST /v1/rules", 64 << 10, "too many nodes in one request"),
        ("POST /v1/network", 16 << 20, "too many changes in one request"),
    ] {
        assert_eq!(ask(port, request, &"?".repeat(bytes_max)).status, 400, "{request}");
        assert_eq!(ask(port, request, &"?".repeat(bytes_max + 1)).said(), (413, refusal));
    }
}

#[test]
fn a_connection_without_a_request_is_closed_after_ten_seconds() {
    let began = Instant::now();
    assert!(is_closed(&mut connect(network().acme.http)));
    assert!(began.elapsed() >= Duration::from_secs(10));
}

/// On a network of its own: the other tests run without offers and events.
#[test]
fn orders_events_limits_and_the_stop() {
    crate::network::keep_log();
    let dir = tempfile::tempdir().expect("a directory");
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    let dev = runtime.block_on(Dev::start(Options::new(dir.path().into()), telemetry::metrics())).expect("a network");
    let [acme, globex, notary, observer] = [0, 1, 2, 3].map(|index| dev.endpoints().organisations[index].http);

    let mut events = connect(acme);
    events.write_all(b"GET /events?type=access_asked HTTP/1.1\r\nHost: localhost\r\n\r\n").expect("a request");
    let head = read_until(&mut events, ": keep-alive\nid: ");
    assert!(head.contains("content-type: text/event-stream\r\n") && head.contains("cache-control: no-store\r\n"));
    access_is_offered_asked_and_approved(acme, globex, notary);
    read_until(&mut events, "study 17");

    a_port_takes_64_connections(observer);
    runtime.block_on(dev.shutdown());
    events.read_to_end(&mut Vec::new()).expect("the stream ends with the node");
}

fn access_is_offered_asked_and_approved(acme: SocketAddr, globex: SocketAddr, notary: SocketAddr) {
    let order = |port, change: Value, status, said: &str| {
        assert_eq!(ask(port, "POST /v1/access", &change.to_string()).said(), (status, said), "{change}");
    };
    let shows = |port, text| eventually(text, || ask(port, "GET /v1/access", "").body.contains(text));
    let offer = json!({ "offer": { "topics": "acme.lab-*", "description": "blood counts" } });
    let request =
        |topics| json!({ "ask": { "owner": "acme", "topics": topics, "write": true, "purpose": "study 17" } });
    let approve =
        |until| json!({ "approve": { "partner": "globex", "topics": "lab-*", "write": true, "until": until } });
    let decline = json!({ "decline": { "partner": "globex", "topics": "lab-*", "write": false, "reason": "no" } });
    let withdraw = json!({ "withdraw": { "topics": "lab-*" } });
    let name = |owner, name| json!({ "name": { "owner": owner, "topic": "none", "name": name } });

    order(notary, offer.clone(), 409, "notary has no connector: it only witnesses, and owns no topics");
    order(acme, offer, 200, "acme.lab-* is offered");
    let unasked = "globex has not asked to write lab-*: `waybill access grant` needs no request";
    order(acme, approve("2200-01-01"), 409, unasked);
    shows(globex, "blood counts");
    order(globex, request("other"), 409, "acme offers no such topics: `waybill access` lists what is offered");
    order(globex, request("lab-*"), 200, "acme has been asked: `waybill access` shows the status of the request");
    shows(acme, "study 17");
    order(acme, decline, 409, "globex has not asked to read lab-*");
    order(acme, approve("soon"), 409, "soon is not a time: write it like 2027-01-31");
    order(acme, approve("2001-01-01"), 409, "that time has passed: nothing was changed");
    let approved =
        "globex may write acme.lab-*, once there is such a topic\nThe grant ends at 2200-01-01T00:00:00.000Z";
    order(acme, approve("2200-01-01"), 200, approved);
    access_is_granted_and_revoked(acme);
    order(acme, withdraw.clone(), 200, "acme.lab-* is no longer offered; partners that have access keep it");
    order(acme, withdraw, 409, "lab-* is not offered");
    order(acme, name("acme", "ours"), 409, "none is acme's own topic, and already has a name");
    order(acme, name("globex", "ours"), 409, "globex shares no topic none with acme");
    order(acme, json!({ "free": { "name": "ours" } }), 409, "ours is not bound to a partner's topic");
}

/// Globex may write `lab-*` before, and nothing afterwards.
fn access_is_granted_and_revoked(acme: SocketAddr) {
    let order = |change: Value, status, part: &str| {
        let response = ask(acme, "POST /v1/access", &change.to_string());
        assert!(response.status == status && response.body.contains(part), "{change}: {response:?}");
    };
    let grant = |partner, topics| json!({ "grant": { "partner": partner, "topics": topics, "write": false } });
    let revoke =
        |topics, write| json!({ "revoke": { "partner": "globex", "topics": topics, "read": true, "write": write } });
    order(grant("initech", "lab-1"), 409, "there is no organisation initech in the network");
    order(grant("globex", "no name"), 409, "the topic name is invalid");
    order(grant("globex", "lab-1"), 200, "globex may read acme.lab-1, once there is such a topic");
    assert!(ask(acme, "GET /v1/access", "").body.contains("globex may read lab-1\nglobex may write lab-* until 2200"));
    order(revoke("lab-1", true), 409, "would still have access through a wider grant: globex may write lab-*");
    order(revoke("lab-2", false), 409, "globex has no such access to lab-2");
    order(revoke("lab-*", true), 200, "globex may no longer read or write acme.lab-*");
    assert!(!ask(acme, "GET /v1/access", "").body.contains("globex may"));
}

fn a_port_takes_64_connections(port: SocketAddr) {
    let is_served = |socket: &mut TcpStream| {
        socket.write_all(b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n").is_ok() && !is_closed(socket)
    };
    let mut open: Vec<_> = (0..64).map(|_| connect(port)).collect();
    assert!(!is_served(&mut connect(port)));
    assert!(open.iter_mut().all(is_served));
    open.pop();
    eventually("a place is free again", || is_served(&mut connect(port)));
}

#[test]
fn a_node_knows_the_real_addresses_of_a_dev_network() {
    for broker in &network().brokers {
        let entry = network().brokers[0].ledgers.consensus.directory().node(broker.ledgers.node).expect("a node");
        assert!(entry.connector_address.iter().chain([&entry.peer_address]).all(|it| !it.ends_with(":0")), "{entry:?}");
    }
}
