//! Both doors of a `waybill node`: host names, sign-in, sessions, tokens and permissions.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use waybill_compat_tests::browser::Browser;
use waybill_compat_tests::librdkafka::{commit, create_topic};
use waybill_compat_tests::organisations::{Organisations, free_port};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire;

use super::PASSWORD;

const APPROVE: &str = "/ui/access/approve";
const REQUEST: &str = "partner=globex&topics=lab-*&access=read";

#[test]
fn the_doors_let_in_only_whom_they_should() {
    let organisations = Organisations::new();
    let door = Door::configure(&organisations);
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
    changes_need_the_token_and_our_origin(&door);
    long_lists_come_a_page_at_a_time(&door, &kafka);
    sessions_end(&door, &kafka);
}

/// To the browser, a site that has pointed its name at the port is the origin of whatever the port answers.
#[test]
#[ignore = "needs Chromium"]
fn a_web_site_cannot_read_the_http_port_under_its_own_name() {
    let organisations = Organisations::new();
    organisations.configure("acme", "web.hosts = 'node.acme.example'");
    let (_nodes, browser) = (organisations.start(), Browser::start());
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
    assert!(door.post(APPROVE, "", REQUEST).contains("location: /ui/sign-in"));
}

fn users_see_and_change_what_kafka_lets_them(door: &Door, kafka: &str) {
    create_topic(kafka, "salaries", 1, &[]).unwrap();
    create_topic(kafka, "menus", 1, &[]).unwrap();
    for topic in ["salaries", "menus"] {
        commit(kafka, &format!("{topic}-readers"), topic, &[0]);
    }
    wire::set_read_acl(kafka, "User:carol", "salaries", true);
    let ((bob, token), (root, _)) = (door.sign_in("bob"), door.sign_in("root"));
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
    for action in [APPROVE, "/ui/access/decline", "/ui/holds/place", "/ui/holds/release", "/ui/holds/revoke"] {
        door.post(action, &bob, &format!("{REQUEST}&topic=menus&token={token}"));
        let refused = door.get("/ui/access", &bob);
        assert!(refused.contains("Not done: <bdi>User:bob ") && refused.contains("super.users"), "{refused}");
        assert!(refused.contains("study 17"));
    }
    wire::set_read_acl(kafka, "User:bob", "menus", true);
    door.post("/ui/batches/release", &bob, &format!("topic=menus&partition=0&offset=0&token={token}"));
    assert!(door.get("/", &bob).contains("User:bob from 127.0.0.1 may not Alter topic 'menus'"));

    wire::allow_describing_the_cluster(kafka, "User:carol");
    for path in ["/ui/access", "/ui/alerts", "/ui/network"] {
        assert_eq!((status(&door.get(path, &bob)), status(&door.get(path, &root))), (403, 200), "{path}");
    }
    assert!(!door.get("/", &bob).contains("notary"));
}

fn changes_need_the_token_and_our_origin(door: &Door) {
    let ((root, token), (_, other_token)) = (door.sign_in("root"), door.sign_in("root"));
    let (form, address) = (format!("{REQUEST}&token={token}"), &door.address);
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

fn long_lists_come_a_page_at_a_time(door: &Door, kafka: &str) {
    for number in 0..52 {
        wire::set_read_acl(kafka, &format!("User:clerk-{number:02}"), "forms", true);
    }
    let (root, _) = door.sign_in("root");
    for (query, rows, link) in [("", 50, "?q=clerk&amp;acls=2"), ("&acls=2", 2, "acls=1"), ("&acls=999", 2, "acls=1")] {
        let page = door.get(&format!("/ui/access?q=clerk{query}"), &root);
        assert!(page.matches("<bdi>User:clerk-").count() == rows && page.contains(link), "{query}: {page}");
    }
}

fn sessions_end(door: &Door, kafka: &str) {
    let is_signed_in = |cookie: &str| status(&door.get("/", cookie)) == 200;
    let ((root, token), (bob, _)) = (door.sign_in("root"), door.sign_in("bob"));
    wire::set_password(kafka, "bob", Some(PASSWORD));
    assert!(!is_signed_in(&bob) && is_signed_in(&root));
    door.post("/ui/sign-out", &root, &format!("token={token}"));
    assert!(!is_signed_in(&root));
}

#[test]
#[ignore = "needs Chromium"]
fn a_browser_guards_its_cookie_and_is_signed_out_when_its_user_is_deleted() {
    let organisations = Organisations::new();
    let door = Door::configure(&organisations);
    let _nodes = organisations.start();
    let kafka = &organisations.kafka("acme");
    wire::set_password(kafka, "bob", Some(PASSWORD));
    let browser = Browser::start();
    browser.sign_in(&door.address, "bob", PASSWORD);
    let cookie = &browser.cookies()[0];
    assert!(cookie["secure"] == true && cookie["httpOnly"] == true && cookie["sameSite"] == "Strict", "{cookie}");
    wire::set_password(kafka, "bob", None);
    browser.wait_for("Sign in with the user and password");
}

/// A request to acme's HTTP port. An empty `host` is the port's address.
fn plain(organisations: &Organisations, request: &str, host: &str) -> String {
    let address = organisations.http("acme");
    let host = if host.is_empty() { &address } else { host };
    exchange(TcpStream::connect(&address).unwrap(), request, &format!("Host: {host}\r\n"), "")
}

/// Returns the whole response, with its headers.
fn exchange(mut stream: impl Read + Write, request: &str, headers: &str, body: &str) -> String {
    let length = body.len();
    let request = format!("{request} HTTP/1.1\r\n{headers}Connection: close\r\nContent-Length: {length}\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

fn status(response: &str) -> u16 {
    response.split(' ').nth(1).unwrap().parse().unwrap()
}

/// Acme's `web.listener`.
struct Door {
    address: String,
    tls: Arc<ClientConfig>,
}

impl Door {
    fn configure(organisations: &Organisations) -> Self {
        let made = rcgen::generate_simple_self_signed(["127.0.0.1", "console.acme.example"].map(String::from)).unwrap();
        let keystore = made.signing_key.serialize_pem() + &made.cert.pem();
        fs::write(organisations.config("acme").with_file_name("keystore.pem"), keystore).unwrap();
        let address = format!("127.0.0.1:{}", free_port());
        organisations
            .configure("acme", "ssl.keystore.location = 'keystore.pem'\nsuper.users = 'User:root;User:ANONYMOUS'");
        organisations.configure("acme", &format!("web.listener = '{address}'\nweb.hosts = 'proxy.example'"));
        let mut roots = RootCertStore::empty();
        roots.add(made.cert.der().clone()).unwrap();
        #[allow(deprecated, reason = "rustls prefers a provider with post-quantum algorithms, and nodes use ring")]
        let tls = ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
        let tls = tls.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
        Door { address, tls: Arc::new(tls.with_no_client_auth()) }
    }

    /// The cookie and the token of a new session.
    fn sign_in(&self, user: &str) -> (String, String) {
        let between = |text: &str, start: &str, end| {
            let found = text.split_once(start).and_then(|(_, rest)| rest.split_once(end));
            found.unwrap_or_else(|| panic!("no {start} in {text}")).0.to_owned()
        };
        let welcome = self.post("/ui/sign-in", "", &format!("user={user}&password={PASSWORD}"));
        let cookie = between(&welcome, "set-cookie: ", ';');
        let token = between(&self.get("/", &cookie), "name=\"token\" value=\"", '"');
        (cookie, token)
    }

    fn get(&self, path: &str, cookie: &str) -> String {
        self.ask(&format!("GET {path}"), &format!("Host: {}\r\nCookie: {cookie}\r\n", self.address), "")
    }

    fn post(&self, path: &str, cookie: &str, form: &str) -> String {
        let headers = format!("Host: {0}\r\nOrigin: https://{0}\r\nCookie: {cookie}\r\n", self.address);
        self.ask(&format!("POST {path}"), &headers, form)
    }

    fn ask(&self, request: &str, headers: &str, body: &str) -> String {
        let connection = ClientConnection::new(self.tls.clone(), "127.0.0.1".try_into().unwrap()).unwrap();
        let socket = TcpStream::connect(&self.address).unwrap();
        socket.set_read_timeout(Some(LIMIT)).unwrap();
        exchange(StreamOwned::new(connection, socket), request, headers, body)
    }
}
