//! Sends requests to the web page without a browser.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use waybill_compat_tests::organisations::free_port;
use waybill_compat_tests::wait::LIMIT;

use super::PASSWORD;

/// Returns the whole response, with its headers.
pub fn exchange(mut stream: impl Read + Write, request: &str, headers: &str, body: &str) -> String {
    let length = body.len();
    let request = format!("{request} HTTP/1.1\r\n{headers}Connection: close\r\nContent-Length: {length}\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).unwrap();
    // A receipt is not text.
    String::from_utf8_lossy(&response).into_owned()
}

pub fn status(response: &str) -> u16 {
    response.split(' ').nth(1).unwrap().parse().unwrap()
}

/// A node's `web.listener`.
pub struct Door {
    pub address: String,
    tls: Arc<ClientConfig>,
}

impl Door {
    /// Opens it in a node's configuration, with `root` as a super user.
    pub fn add_to(config: &Path) -> Self {
        let made = rcgen::generate_simple_self_signed(["127.0.0.1", "console.acme.example"].map(String::from)).unwrap();
        let port = free_port();
        let address = format!("127.0.0.1:{port}");
        let keystore = format!("keystore-{port}.pem");
        fs::write(config.with_file_name(&keystore), made.signing_key.serialize_pem() + &made.cert.pem()).unwrap();
        let settings = format!(
            "ssl.keystore.location = '{keystore}'\nsuper.users = 'User:root;User:ANONYMOUS'\n\
             web.listener = '{address}'\nweb.hosts = 'proxy.example'\n"
        );
        fs::write(config, settings + &fs::read_to_string(config).unwrap().replace("\nsuper.users", "\n# super.users"))
            .unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(made.cert.der().clone()).unwrap();
        #[allow(deprecated, reason = "rustls prefers a provider with post-quantum algorithms, and nodes use ring")]
        let tls = ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
        let tls = tls.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
        Door { address, tls: Arc::new(tls.with_no_client_auth()) }
    }

    /// The cookie and the token of a new session.
    pub fn sign_in(&self, user: &str) -> (String, String) {
        let between = |text: &str, start: &str, end| {
            let found = text.split_once(start).and_then(|(_, rest)| rest.split_once(end));
            found.unwrap_or_else(|| panic!("no {start} in {text}")).0.to_owned()
        };
        let welcome = self.post("/ui/sign-in", "", &format!("user={user}&password={PASSWORD}"));
        let cookie = between(&welcome, "set-cookie: ", ';');
        let token = between(&self.get("/", &cookie), "name=\"token\" value=\"", '"');
        (cookie, token)
    }

    pub fn get(&self, path: &str, cookie: &str) -> String {
        self.ask(&format!("GET {path}"), &format!("Host: {}\r\nCookie: {cookie}\r\n", self.address), "")
    }

    pub fn post(&self, path: &str, cookie: &str, form: &str) -> String {
        let headers = format!("Host: {0}\r\nOrigin: https://{0}\r\nCookie: {cookie}\r\n", self.address);
        self.ask(&format!("POST {path}"), &headers, form)
    }

    pub fn ask(&self, request: &str, headers: &str, body: &str) -> String {
        let connection = ClientConnection::new(self.tls.clone(), "127.0.0.1".try_into().unwrap()).unwrap();
        let socket = TcpStream::connect(&self.address).unwrap();
        socket.set_read_timeout(Some(LIMIT)).unwrap();
        exchange(StreamOwned::new(connection, socket), request, headers, body)
    }
}
