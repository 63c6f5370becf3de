//! Tests the rules that hold for all of the operators' routes.
//!
//! Every command leaves a line in the audit log, and only a logged-in user can reach a route from another machine.

use super::ask;
use crate::audit::{expect_change, lines};
use crate::network::network;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use waybill_admin::dispatch::{CommandError, execute};
use waybill_admin::http::routes;
use waybill_admin::operations::partners::{PartnerCommand, PartnerError};
use waybill_admin::remote;
use waybill_auth::Principal;
use waybill_broker::access::Session;
use waybill_broker::session::Context;
use waybill_kafka::server::handover::Handover;
use waybill_protocol::wire::frame::Budget;
use waybill_tasks::Tasks;

/// It does not exist, so the commands change nothing for other tests.
const TOPIC: &str = "orders-none";
/// These take what only a root or a backup's destination can make. `invitations::from_afar` of the stories and
/// `takeovers` of the simulator's scenarios look for their lines.
const IN_STORIES: [&str; 3] = ["/v1/backup", "/v1/network", "/v1/takeovers"];
/// The fields of a card, before its root and signature.
const UNSIGNED_CARD: &str = "0000000461636d6500000000000000010000000141000000014200000000";
/// These succeed, and disturb no other test.
const HARMLESS: [&str; 4] = ["/v1/backed-up", "/v1/backup-failures", "/v1/hidden-members", "/v1/recovery"];

#[test]
fn every_command_leaves_its_line() {
    let range = json!({"topic": TOPIC, "partition": 0, "first": 1, "last": 2});
    let in_range = |more: Value| {
        let both = [&range, &more].into_iter().flat_map(|it| it.as_object().expect("fields").clone());
        both.collect::<Value>()
    };
    let commands = [
        (
            "/v1/access",
            json!({"revoke": {"partner": "globex", "topics": TOPIC, "read": true, "write": false}}),
            ("access", "revoke"),
        ),
        ("/v1/access", json!({"free": {"name": TOPIC}}), ("name", "free")),
        ("/v1/alerts", json!({"expect": 987_654}), ("alert", "expect")),
        ("/v1/contracts", json!({"name": "judge", "module": "AAAA", "topics": [TOPIC]}), ("contract", "install")),
        ("/v1/contract-removals", json!({"topic": TOPIC}), ("contract", "remove")),
        (
            "/v1/holds",
            in_range(json!({"release": true, "user": "bob", "password": "bob:has=a,comma"})),
            ("batch", "release"),
        ),
        (
            "/v1/partner-holds",
            json!({"action": "place", "topic": TOPIC, "partner": "globex", "pause": "both", "reason": "r"}),
            ("hold", "place"),
        ),
        ("/v1/partners", json!({"action": "decline", "partner": "globex", "topic": TOPIC}), ("partner", "decline")),
        ("/v1/delivery", json!({"action": "skip", "topic": TOPIC}), ("delivery", "skip")),
        ("/v1/erasures", in_range(json!({"reason": "a \"request\"\n{\"event\":\"forged\"}"})), ("topic", "erase")),
        ("/v1/losses", json!({"topic": TOPIC, "without_partners": false}), ("topic", "give-up-lost")),
        ("/v1/recovery", json!({"action": "leave-branches"}), ("node", "leave-branches")),
        ("/v1/backed-up", json!({"time_ms": 1, "destination": "nowhere"}), ("node", "note-backup")),
        ("/v1/backup-failures", json!({"destination": "nowhere", "reason": "r"}), ("node", "note-failed-backup")),
        ("/v1/restored", json!({}), ("node", "confirm-restore")),
        ("/v1/member-limits", json!({"member": "nobody", "measure": "partitions", "limit": 1}), ("network", "limit")),
        ("/v1/cards", json!({"card": format!("{UNSIGNED_CARD}{}", "00".repeat(96))}), ("network", "card")),
        ("/v1/feeds", json!({"topic": TOPIC, "sender_header": true}), ("topic", "feed")),
        ("/v1/declaration", json!({"feed": {"topic": TOPIC, "sender_header": false}}), ("topic", "feed")),
        ("/v1/hidden-members", json!({"withdraw": true}), ("network", "hide-members")),
        ("/v1/rules", json!(987), ("rules", "leave-out")),
        ("/v1/invitations", json!({"withdraw": {"organisation": "nobody"}}), ("invitation", "withdraw")),
        ("/v1/proposals", json!({"decline": {"id": "00".repeat(32)}}), ("network", "decline")),
    ];
    for route in routes().iter().filter(|route| route.method == "POST" && !IN_STORIES.contains(&route.path)) {
        assert!(commands.iter().any(|(path, ..)| *path == route.path), "{} needs a case here", route.path);
    }
    for (path, command, (resource, action)) in commands {
        let request = format!("POST {path}");
        let response = ask(network().acme.http, &request, &command.to_string());
        let line = expect_change(&request, resource, action);
        let (status, outcome) = if HARMLESS.contains(&path) { (200, "done") } else { (409, "failed") };
        assert_eq!(
            (response.status, &line["outcome"], &line["via"]),
            (status, &json!(outcome), &json!("http")),
            "{line}"
        );
        assert_eq!(line["user"], json!((path == "/v1/holds").then_some("User:bob")));
        assert!(!line.to_string().contains("has=a,comma"), "{line}");
    }
    let erased = lines(&json!({"action": "erase", "name": TOPIC})).remove(0);
    assert_eq!(
        erased["details"],
        json!({"partition": 0, "first": 1, "last": 2, "reason": "a \"request\"\n{\"event\":\"forged\"}"})
    );
    let revoked = lines(&json!({"action": "revoke", "name": TOPIC})).remove(0);
    assert_eq!(revoked["details"], json!({"partner": "globex", "read": true, "write": false}));
}

#[test]
fn a_caller_in_the_process_learns_what_kind_of_mistake_it_has_made() {
    let broker = &network().brokers[0];
    let session = Session::of_operator(broker.gate.clone(), ([127, 0, 0, 1], 1).into(), "in the process".into());
    let accept = |partner: &str| {
        let command = PartnerCommand::Accept { partner: partner.into(), topic: None };
        network().runtime.block_on(async { execute(broker, &session, command).await })
    };

    let stranger = accept("nobody");
    assert!(matches!(stranger, Err(CommandError::Failed(PartnerError::UnknownOrganisation(_)))), "{stranger:?}");
    let ourselves = accept(broker.ledgers.org.as_str());
    assert!(matches!(ourselves, Err(CommandError::Failed(PartnerError::NamesItself(_)))), "{ourselves:?}");
}

#[test]
fn from_another_machine_no_route_answers_without_a_login() {
    for route in routes() {
        let path: Vec<_> = route.path.split('/').map(|part| if part.starts_with('{') { "0" } else { part }).collect();
        let request = format!("{} {}", route.method, path.join("/"));
        let response = handed_over("192.0.2.7:4000", &request);
        assert!(response.starts_with("HTTP/1.1 403") && response.contains("needs a login"), "{request}: {response}");
        assert!(
            !lines(&json!({"event": "denied", "address": "192.0.2.7", "request": request})).is_empty(),
            "{request}"
        );
    }
    assert!(handed_over("127.0.0.1:4000", "GET /v1/rules").contains("are in force"));
    for (request, status) in [("GET /metrics", "404"), ("GET /", "501"), ("POST /v1/nothing", "501")] {
        assert!(handed_over("127.0.0.1:4000", request).starts_with(&format!("HTTP/1.1 {status}")), "{request}");
    }
}

/// Asks as an anonymous command at this address would. No socket has the address.
fn handed_over(address: &str, request: &str) -> String {
    let context = Context::outside(Principal::Anonymous, address.parse().expect("an address"), "waybill");
    network().runtime.block_on(async {
        let (mut ours, socket) = tokio::io::duplex(1 << 20);
        let share = Budget::new(1 << 20).share_of(context.address.ip());
        let handover = Handover { socket: Box::new(socket), context, share, stop: Tasks::default() };
        let request = format!("{request} HTTP/1.1\r\nHost: waybill\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
        ours.write_all(request.as_bytes()).await.expect("room for a request");
        remote::handler(network().brokers[0].clone())(handover).await;
        let mut response = String::new();
        ours.read_to_string(&mut response).await.expect("a response");
        response
    })
}
