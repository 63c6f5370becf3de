//! Tests who gets into the web page of a `waybill node`, on the HTTP port and on `web.listener`.
//!
//! This covers host names, signing in, sessions, tokens and permissions.

use std::net::TcpStream;

use waybill_compat_tests::browser::Browser;
use waybill_compat_tests::librdkafka::{commit, create_topic};
use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire;

use super::PASSWORD;
use super::client::{Door, exchange, status};

const APPROVE: &str = "/ui/access/approve";
const REQUEST: &str = "partner=globex&topics=lab-*&access=read";

#[test]
fn the_doors_let_in_only_whom_they_should() {
    let organisations = Organisations::new();
    let door = Door::add_to(&organisations.config("acme"));
    let _nodes = organisations.start();
    let kafka = organisations.kafka("acme");
    for user in ["root", "bob"] {
        wire::set_password(&kafka, user, Some(PASSWORD));
    }
    let at = |node, arguments: &[&str]| {
        organisations.try_waybill(&[arguments, &["--node", &organisations.http(node)]].concat()).status.success()
    };
    assert!(at("acme", &["access", "offer", "lab-*", "--description", "blood counts"]));
    let ask = ["access", "ask", "acme.lab-*", "--purpose", "study 17"];
    eventually("globex asks", LIMIT, || at("globex", &ask).then_some(()));
    eventually("the request shows", LIMIT, || {
        plain(&organisations, "GET /ui/access", "").contains("study 17").then_some(())
    });

    the_http_port_is_read_only_and_otherwise_unchanged(&organisations);
    strangers_get_only_the_sign_in_form(&door);
    users_see_and_change_what_kafka_lets_them(&door, &kafka);
    the_forms_for_kafka_obey_acls(&door);
    changes_need_the_token_and_our_origin(&door);
    long_lists_are_searched_sorted_and_paged(&door, &kafka);
    sessions_end(&door, &kafka);
}

/// To the browser, a site that has pointed its name at the port is the origin of whatever the port answers.
#[test]
#[ignore = "needs Chromium"]
fn a_web_site_cannot_read_the_http_port_under_its_own_name() {
    let organisations = Organisations::new();
    organisations.configure("acme", "web.hosts = 'node.acme.example'");
    let _nodes = organisations.start();
    let browser = Browser::start();
    let port = organisations.http("acme").rsplit_once(':').expect("a port").1.to_owned();
    for (host, expected) in [("site.example", 403), ("node.acme.example", 200), ("localhost", 200), ("127.0.0.1", 200)]
    {
        browser.open(&format!("http://{host}:{port}/livez"));
        for (path, headers) in
            [("/v1/access", "{}"), ("/metrics", "{}"), ("/v1/network", "{'User-Agent': 'curl/8.14.1'}")]
        {
            let asked =
                browser.run(&format!("return fetch('{path}', {{headers: {headers}}}).then(answer => answer.status)"));
            assert_eq!(asked, expected, "{path} at {host}");
        }
        let refusal = browser.run("return fetch('/events').then(answer => answer.status == 403 ? answer.text() : '')");
        assert_eq!(refusal.as_str().expect("text").contains("web.hosts"), expected == 403, "/events at {host}");
    }
}

fn the_http_port_is_read_only_and_otherwise_unchanged(organisations: &Organisations) {
    let page = plain(organisations, "GET /ui/access", "");
    assert!(
        page.contains("content-security-policy: default-src 'none'") && !page.contains("method=\"post\""),
        "{page}"
    );
    assert_eq!(status(&plain(organisations, &format!("POST {APPROVE}"), "")), 405);
    // Any site can make a browser post text, but not bytes.
    for (kind, expected) in [("application/octet-stream", 200), ("text/plain", 403)] {
        let headers = format!("Host: localhost\r\nOrigin: http://localhost\r\nContent-Type: {kind}\r\n");
        let answer =
            exchange(TcpStream::connect(organisations.http("acme")).unwrap(), "POST /ui/receipt/verify", &headers, "");
        assert_eq!((status(&answer), answer.contains("proves nothing")), (expected, expected == 200), "{answer}");
    }
    for (request, host, expected) in [
        ("GET /", "localhost:1234", 200),
        ("GET /", "[::1]", 200),
        ("GET /", "rebound.example", 421),
        ("GET /ui/access", "localhost.example", 421),
        ("GET /ui/page.js", "rebound.example", 421),
        ("GET /metrics", "any.example", 200),
        ("GET /v1/access", "any.example", 200),
        ("GET /nothing", "any.example", 404),
    ] {
        assert_eq!(status(&plain(organisations, request, host)), expected, "{request} at {host}");
    }
}

fn strangers_get_only_the_sign_in_form(door: &Door) {
    for path in ["/", "/ui/access", "/ui/receipt/file?topic=a", "/metrics", "/v1/access", "/events"] {
        let answer = door.get(path, "");
        assert!(status(&answer) == 303 && answer.contains("location: /ui/sign-in?next="), "{answer}");
    }
    assert!(!door.get("/ui/sign-in", "").contains("acme"));
    for (host, expected) in [("console.acme.example", 200), ("proxy.example:443", 200), ("other.example", 421)] {
        assert_eq!(status(&door.ask("GET /ui/sign-in", &format!("Host: {host}\r\n"), "")), expected, "{host}");
    }
    for form in ["user=bob&password=wrong", "user=nobody&password=wrong", "user=bob", "user=%ff%00&password=%"] {
        let answer = door.post("/ui/sign-in", "", form);
        assert!(answer.contains("Wrong user or password") && !answer.contains("set-cookie"), "{answer}");
    }
    assert!(door.post("/ui/receipt/verify", "", "").contains("location: /ui/sign-in"));
    assert!(door.post(APPROVE, "", REQUEST).contains("location: /ui/sign-in"));
}

fn users_see_and_change_what_kafka_lets_them(door: &Door, kafka: &str) {
    create_topic(kafka, "salaries", 1, &[]).unwrap();
    create_topic(kafka, "menus", 1, &[]).unwrap();
    for topic in ["salaries", "menus"] {
        commit(kafka, &format!("{topic}-readers"), topic, &[0]);
    }
    wire::set_read_acl(kafka, "User:carol", "salaries", true);
    let (bob, token) = door.sign_in("bob");
    let (root, _) = door.sign_in("root");
    let topics = door.get("/ui/topics", &bob);
    assert!(topics.contains("menus") && !topics.contains("salaries"), "{topics}");
    assert!(door.get("/ui/topics", &root).contains("salaries"));
    assert_eq!(status(&door.get("/ui/topic?name=salaries", &bob)), 404);
    assert!(door.get("/ui/receipt?topic=salaries&partition=0&offset=0", &bob).contains("There is no topic"));

    eventually("both groups show", LIMIT, || {
        (door.get("/ui/backlogs", &root).matches("-readers</bdi>").count() == 2).then_some(())
    });
    let backlogs = door.get("/ui/backlogs", &bob);
    assert!(backlogs.contains("menus-readers") && !backlogs.contains("salaries"), "{backlogs}");

    assert!(!door.get("/ui/access", &bob).contains(APPROVE));
    for action in [
        APPROVE,
        "/ui/access/decline",
        "/ui/holds/place",
        "/ui/holds/release",
        "/ui/holds/revoke",
        "/ui/access/grant",
        "/ui/access/revoke",
        "/ui/partners/accept",
        "/ui/partners/decline",
        "/ui/network/invite",
        "/ui/network/withdraw",
    ] {
        door.post(action, &bob, &format!("{REQUEST}&topic=menus&token={token}"));
        let refused = door.get("/ui/access", &bob);
        assert!(refused.contains("Not done: <bdi>User:bob ") && refused.contains("super.users"), "{refused}");
        assert!(refused.contains("study 17"));
    }
    wire::set_read_acl(kafka, "User:bob", "menus", true);
    door.post("/ui/batches/release", &bob, &format!("topic=menus&partition=0&offset=0&token={token}"));
    assert!(door.get("/", &bob).contains("User:bob from 127.0.0.1 may not Alter topic 'menus'"));

    wire::allow_describing_the_cluster(kafka, "User:carol");
    for path in ["/ui/access", "/ui/users", "/ui/alerts", "/ui/network"] {
        assert_eq!((status(&door.get(path, &bob)), status(&door.get(path, &root))), (403, 200), "{path}");
    }
    assert!(!door.get("/", &bob).contains("notary"));
}

/// By now bob may only read `menus`, and do nothing with the cluster.
fn the_forms_for_kafka_obey_acls(door: &Door) {
    let (bob, token) = door.sign_in("bob");
    let (root, root_token) = door.sign_in("root");
    let acl = "principal=carol&allow=true&operation=All&pattern=Literal";
    for resource in ["kind=Topic&resource=hr-*", "kind=Group&resource=menus-readers"] {
        door.post("/ui/acls/create", &root, &format!("{acl}&{resource}&token={root_token}"));
        assert!(door.get("/ui/users", &root).contains("Added the ACL"));
    }
    for (action, form, lacking) in [
        ("topics/create", "topic=hr-reviews", "Create topic"),
        ("topics/configure", "topic=menus&setting=retention.ms&value=1", "AlterConfigs topic"),
        ("topics/partitions", "topic=menus&partitions=2", "Alter topic"),
        ("topics/delete", "topic=menus&confirmation=menus", "Delete topic"),
        ("groups/reset", "group=menus-readers&topic=menus&to=latest", "Read group"),
        ("groups/reset", "group=salaries-readers&topic=salaries&to=latest", "Read topic"),
        ("groups/delete", "group=menus-readers", "Delete group"),
        ("users/password", "user=root&password=mine", "Alter the cluster"),
        ("users/delete", "user=root", "Alter the cluster"),
        ("acls/create", &format!("{acl}&kind=Cluster"), "Alter the cluster"),
        ("acls/delete", &format!("{acl}&kind=Cluster"), "Alter the cluster"),
    ] {
        door.post(&format!("/ui/{action}"), &bob, &format!("{form}&token={token}"));
        let page = door.get("/", &bob);
        assert!(page.contains(&format!("User:bob from 127.0.0.1 may not {lacking}")), "{action}: {page}");
    }
    let topic = door.get("/ui/topic?name=menus", &bob);
    assert!(
        topic.contains("Browse records") && !topic.contains("data-change") && !topic.contains("retention.ms"),
        "{topic}"
    );
    assert!(!door.get("/ui/groups", &bob).contains("menus-readers"));
    assert!(!door.get("/ui/group?name=salaries-readers", &bob).contains(">salaries<"));
    for path in ["/ui/group?name=menus-readers", "/ui/records?topic=salaries"] {
        assert_eq!((status(&door.get(path, &bob)), status(&door.get(path, &root))), (404, 200), "{path}");
    }
}

fn changes_need_the_token_and_our_origin(door: &Door) {
    let (root, token) = door.sign_in("root");
    let (_, other_token) = door.sign_in("root");
    let form = format!("{REQUEST}&token={token}");
    let address = &door.address;
    for origin in ["", "Origin: null\r\n", "Origin: https://127.0.0.1:1\r\n", &format!("Origin: http://{address}\r\n")]
    {
        let headers = format!("Host: {address}\r\nCookie: {root}\r\n{origin}");
        assert_eq!(status(&door.ask(&format!("POST {APPROVE}"), &headers, &form)), 403, "{origin}");
        let sign_in = format!("user=root&password={PASSWORD}");
        assert_eq!(status(&door.ask("POST /ui/sign-in", &headers, &sign_in)), 403, "{origin}");
    }
    for wrong in ["", &other_token] {
        assert_eq!(status(&door.post(APPROVE, &root, &format!("{REQUEST}&token={wrong}"))), 403);
    }
    assert_eq!(status(&door.get(&format!("{APPROVE}?{form}"), &root)), 404);
    door.post(APPROVE, &root, &format!("{form}&until=2001-01-01"));
    let page = door.get("/ui/access", &root);
    assert!(page.contains("that time has passed") && page.contains("study 17"), "{page}");

    door.post(APPROVE, &root, &form);
    let page = door.get("/ui/access", &root);
    assert!(page.contains("Approved the request of globex") && !page.contains("study 17"), "{page}");
}

fn long_lists_are_searched_sorted_and_paged(door: &Door, kafka: &str) {
    for number in 0..52 {
        wire::set_read_acl(kafka, &format!("User:clerk-{number:02}"), "forms", true);
    }
    let (root, _) = door.sign_in("root");
    for (query, first, rows, link) in [
        ("", "00", 10, "?q=clerk&amp;acls=2"),
        ("&acls=6", "50", 2, "acls=5"),
        ("&acls=999", "50", 2, "acls=1"),
        ("&acls-sort=-User&acls=2", "41", 10, "?q=clerk&amp;acls-sort=-User&amp;acls=3"),
        ("&acls-sort=nothing&acls-q=K-5+FORMS", "50", 2, "acls-sort=User"),
    ] {
        let page = door.get(&format!("/ui/users?q=clerk{query}"), &root);
        let shown: Vec<_> = page.split("<bdi>User:clerk-").skip(1).map(|rest| &rest[..2]).collect();
        assert_eq!((shown[0], shown.len(), page.contains(link)), (first, rows, true), "{query}: {page}");
    }
}

fn sessions_end(door: &Door, kafka: &str) {
    let is_signed_in = |cookie: &str| status(&door.get("/", cookie)) == 200;
    let (root, token) = door.sign_in("root");
    let (bob, _) = door.sign_in("bob");
    wire::set_password(kafka, "bob", Some(PASSWORD));
    assert!(!is_signed_in(&bob) && is_signed_in(&root));
    door.post("/ui/sign-out", &root, &format!("token={token}"));
    assert!(!is_signed_in(&root));
}

#[test]
#[ignore = "needs Chromium"]
fn a_browser_guards_its_cookie_and_is_signed_out_when_its_user_is_deleted() {
    let organisations = Organisations::new();
    let door = Door::add_to(&organisations.config("acme"));
    let _nodes = organisations.start();
    let kafka = &organisations.kafka("acme");
    wire::set_password(kafka, "bob", Some(PASSWORD));
    let browser = Browser::start();
    browser.sign_in(&door.address, "bob", PASSWORD);
    let cookie = &browser.cookies()[0];
    assert!(cookie["secure"] == true && cookie["httpOnly"] == true && cookie["sameSite"] == "Strict", "{cookie}");
    wire::set_password(kafka, "bob", None);
    browser.wait_for("Sign in with the name and password");
}

/// A request to acme's HTTP port. An empty `host` is the port's address.
fn plain(organisations: &Organisations, request: &str, host: &str) -> String {
    let address = organisations.http("acme");
    let host = if host.is_empty() { &address } else { host };
    exchange(TcpStream::connect(&address).unwrap(), request, &format!("Host: {host}\r\n"), "")
}
