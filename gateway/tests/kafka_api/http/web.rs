//! Tests `web.listener` with requests over TLS from loopback.

use super::{Response, connect, exchange, is_closed, read_until};
use crate::audit;
use crate::network::{LOG, USERS, secured};
use crate::requests::eventually;
use parking_lot::{Mutex, MutexGuard};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::json;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use waybill_admin::http::routes;
use waybill_gateway::dev::Secured;

#[test]
fn no_route_of_the_http_port_is_reachable() {
    let page = Page::of_acme();
    let (cookie, token) = page.sign_in();
    assert!(routes().iter().any(|route| route.trusts_loopback));
    for route in routes() {
        let path: Vec<_> = route.path.split('/').map(|part| if part.starts_with('{') { "0" } else { part }).collect();
        let request = format!("{} {}", route.method, path.join("/"));
        let stranger = page.ask(&request, "", "{}");
        let is_sent_away = stranger.header("location").is_some_and(|to| to.starts_with("/ui/sign-in?next="));
        assert!(stranger.status == 303 && is_sent_away, "{request}: {stranger:?}");
        let user = page.ask(&request, &cookie, "{}");
        if route.method == "GET" {
            assert!(user.status == 404 && user.body.contains("There is no page at this address."), "{request}");
            continue;
        }
        assert_eq!(user.said(), (403, "The form lacks this session's token. Reload the page.\n"), "{request}");
        assert_eq!(page.ask(&request, &cookie, &format!("token={token}")).status, 303, "{request}");
        assert!(page.ask("GET /", &cookie, "").body.contains("There is no such action."), "{request}");
        // The command line sends no `Origin`, and the HTTP port obeys only then.
        for cookie in ["", &cookie] {
            let headers = format!("Host: {}\r\nCookie: {cookie}\r\n", page.address);
            let response = exchange(page.connect(), &request, &headers, "{}");
            assert_eq!(response.said(), (403, "Changes are accepted only from this page's own origin.\n"), "{request}");
        }
    }
}

#[test]
fn host_origin_and_method_are_checked_at_every_path() {
    let page = Page::of_acme();
    for path in ["/", "/ui/sign-in", "/ui/sign-out", "/ui/page.js", "/nothing"] {
        for method in ["GET", "POST", "PUT"] {
            let response = exchange(page.connect(), &format!("{method} {path}"), "Host: other.example\r\n", "");
            assert_eq!((response.status, response.header("allow")), (421, None), "{method} {path}");
        }
        let headers = format!("Host: {}\r\nOrigin: https://other.example\r\n", page.address);
        assert_eq!(exchange(page.connect(), &format!("POST {path}"), &headers, "").status, 403, "{path}");
        let response = page.ask(&format!("PUT {path}"), "", "");
        assert_eq!((response.said(), response.header("allow")), ((405, "Use GET or POST.\n"), Some("GET, HEAD, POST")));
        let [get, head] = ["GET", "HEAD"].map(|method| page.ask(&format!("{method} {path}"), "", ""));
        assert_eq!(head.said(), (get.status, ""), "{path}");
        assert_eq!(head.header("content-length"), Some(&*get.body.len().to_string()), "{path}");
    }
    assert_eq!(page.ask("POST /ui/sign-in", "", &"x".repeat((64 << 10) + 1)).status, 413);
}

#[test]
fn a_user_signs_in_acts_and_signs_out() {
    let page = Page::of_acme();
    let refused = page.ask("POST /ui/sign-in", "", "user=alice&password=wrong");
    assert_eq!((refused.status, refused.header("set-cookie")), (403, None));
    let (cookie, token) = page.sign_in();
    assert_eq!(page.ask("GET /ui/sign-in?next=/ui/holds", &cookie, "").header("location"), Some("/ui/holds"));

    let form = format!("partner=globex&topics=http-*&access=read&next=/ui/access&token={token}");
    assert_eq!(page.ask("POST /ui/access/approve", &cookie, &form).header("location"), Some("/ui/access"));
    assert!(page.ask("GET /ui/access", &cookie, "").body.contains("globex has not asked to read http-*"));
    let line = audit::expect_change("POST /ui/access/approve", "access", "approve");
    assert_eq!([&line["user"], &line["via"], &line["outcome"]], ["User:alice", "web", "failed"]);
    for outcome in ["failed", "done"] {
        assert!(
            !audit::lines(&json!({"event": "login", "via": "web", "user": "User:alice", "outcome": outcome}))
                .is_empty()
        );
    }

    assert_eq!(page.ask("GET /ui/sign-out", &cookie, "").status, 404);
    assert_eq!(page.ask("POST /ui/sign-out", &cookie, "").status, 403);
    assert!(
        !audit::lines(&json!({"event": "denied", "user": "User:alice", "request": "POST /ui/sign-out"})).is_empty()
    );
    let left = page.ask("POST /ui/sign-out", &cookie, &format!("token={token}"));
    assert!(left.header("set-cookie").is_some_and(|cookie| cookie.contains("=; Max-Age=0;")), "{left:?}");
    assert_eq!(page.ask("GET /", &cookie, "").status, 303);
}

#[test]
fn a_panic_closes_the_connection_and_the_listener_goes_on() {
    let page = Page::of_acme();
    let mut stream = page.connect();
    write!(stream, "GET / HTTP/1.1\r\nHost: {}\r\n\r\n", page.address).expect("a request");
    read_until(&mut stream, "See other.\n");
    waybill_tasks::misbehave::panic_in("web-connection");
    assert!(is_closed(&mut stream));
    // It would also have been closed for being idle.
    let is_the_panic = |line: &str| line.contains("a task has failed") && line.contains("web-connection");
    eventually("the panic is logged", || std::fs::read_to_string(LOG).is_ok_and(|log| log.lines().any(is_the_panic)));
    assert_eq!(page.ask("GET /ui/sign-in", "", "").status, 200);
}

#[test]
fn one_host_gets_64_connections() {
    let page = Page::of_acme();
    let is_served = || {
        let mut stream = page.connect();
        stream.conn.complete_io(&mut stream.sock).is_ok()
    };
    // A connection of the test before may still count against one of these, and then free its place.
    eventually("the 65th connection is refused", || {
        let open: Vec<_> = (0..64).map(|_| connect(page.address)).collect();
        let is_refused = !is_served();
        for mut socket in open {
            // Waiting for the close keeps these connections from counting against the next test.
            let _ = socket.shutdown(std::net::Shutdown::Write);
            while !is_closed(&mut socket) {}
        }
        is_refused
    });
    eventually("places are free again", is_served);
}

/// acme's page. One test at a time has it, since some take or end all its connections.
pub struct Page {
    pub address: SocketAddr,
    tls: Arc<ClientConfig>,
    _turn: MutexGuard<'static, ()>,
}

impl Page {
    fn of_acme() -> Self {
        Self::at(secured())
    }

    pub fn at(secured: &Secured) -> Self {
        static TURN: Mutex<()> = Mutex::new(());
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(&secured.ca).expect("a certificate")).expect("an authority");
        let tls = ClientConfig::builder_with_provider(waybill_identity::tls_provider());
        let tls = tls.with_safe_default_protocol_versions().expect("versions").with_root_certificates(roots);
        Page { address: secured.web.expect("a web page"), tls: tls.with_no_client_auth().into(), _turn: TURN.lock() }
    }

    pub fn connect(&self) -> StreamOwned<ClientConnection, TcpStream> {
        let connection = ClientConnection::new(self.tls.clone(), self.address.ip().into()).expect("a TLS client");
        StreamOwned::new(connection, connect(self.address))
    }

    /// Asks as the page's own forms and links do. Every response must have the security headers.
    fn ask(&self, request: &str, cookie: &str, body: &str) -> Response {
        let headers = format!("Host: {0}\r\nOrigin: https://{0}\r\nCookie: {cookie}\r\n", self.address);
        let response = exchange(self.connect(), request, &headers, body);
        assert!(response.header("content-security-policy").is_some(), "{request}: {response:?}");
        response
    }

    /// The cookie and the token of a new session. In `waybill dev`, every user is a super user.
    pub fn sign_in(&self) -> (String, String) {
        let (user, password) = USERS[0];
        let welcome = self.ask("POST /ui/sign-in", "", &format!("user={user}&password={password}"));
        let (cookie, attributes) = welcome.header("set-cookie").and_then(|set| set.split_once("; ")).expect("a cookie");
        assert_eq!(attributes, "Path=/; Secure; HttpOnly; SameSite=Strict");
        let overview = self.ask("GET /", cookie, "").body;
        let token = overview.split_once(r#"name="token" value=""#).and_then(|(_, rest)| rest.split_once('"'));
        (cookie.to_owned(), token.expect("a token").0.to_owned())
    }
}
