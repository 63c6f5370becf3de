//! These tests check which proxy is chosen, and what a proxy or a server gets to see.
//!
//! Names under `.example` are never resolved, because only the proxy is dialled.

use super::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

fn proxies(variables: &[(&str, &str)]) -> Proxies {
    Proxies::read(|name| variables.iter().find(|(known, _)| *known == name).map(|it| it.1.to_owned()))
}

fn chosen(variables: &[(&str, &str)], url: &str) -> Result<Option<String>, String> {
    proxies(variables).address_for(&url.parse().unwrap())
}

async fn get(variables: &[(&str, &str)], url: &str) -> Result<Response, String> {
    let url: Url = url.parse().unwrap();
    let mut settings = Settings::new(std::slice::from_ref(&url), proxies(variables), Duration::from_secs(20));
    settings.authorities = vec![rcgen::generate_simple_self_signed([]).unwrap().cert.into()];
    settings.spreads_connections = true;
    settings.build().unwrap().get(&url).bearer_auth("token").send().await.map_err(String::from)
}

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

/// Answers one request, and returns its head in lower case.
async fn answer(listener: &TcpListener, status_and_headers: &str) -> String {
    let mut stream = listener.accept().await.unwrap().0;
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    let response = format!("HTTP/1.1 {status_and_headers}\r\ncontent-length: 5\r\n\r\nhello");
    stream.write_all(response.as_bytes()).await.unwrap();
    String::from_utf8(head).unwrap().to_lowercase()
}

#[test]
fn each_scheme_has_its_variable() {
    let both = [("https_proxy", "secure:1"), ("HTTP_PROXY", "https://plain"), ("ALL_PROXY", "any:3")];
    for (variables, url, expected) in [
        (&both[..], "https://a.example", Some("secure:1")),
        (&both[..], "http://a.example", Some("plain:443")),
        (&both[1..], "https://a.example", Some("any:3")),
        (&both[..1], "http://a.example", None),
    ] {
        assert_eq!(chosen(variables, url).unwrap().as_deref(), expected, "{variables:?} {url}");
    }
}

#[test]
fn this_machine_its_link_and_what_no_proxy_lists_take_no_proxy() {
    let variables = [("ALL_PROXY", "gate:1"), ("NO_PROXY", "*.corp.example 10.0.0.0/8,one.example:443")];
    for host in
        ["localhost", "127.0.0.2", "[::1]", "169.254.7.7", "[fe80::7]", "a.corp.example", "10.1.2.3", "one.example"]
    {
        assert_eq!(chosen(&variables, &format!("https://{host}/")), Ok(None), "{host}");
    }
    for url in ["http://one.example", "https://xcorp.example", "https://localhost@a.example"] {
        assert_eq!(chosen(&variables, url), Ok(Some("gate:1".into())), "{url}");
    }
}

#[tokio::test]
async fn an_unusable_proxy_fails_the_requests_that_would_take_it_without_being_shown() {
    for setting in ["socks5://u:secret@gate:1", "u:secret", "u:secret@", "gate:70000"] {
        let variables = [("HTTPS_PROXY", setting)];
        assert!(chosen(&variables, "https://a.example").is_err());
        let error = get(&variables, "https://a.example").await.err().unwrap();
        assert!(error.starts_with("HTTPS_PROXY ") && !error.contains("secret"), "{error}");
        assert_eq!(chosen(&variables, "https://localhost"), Ok(None));
    }
}

#[tokio::test]
async fn a_proxy_gets_its_own_password_and_nothing_of_a_secure_request() {
    let (proxy, address) = listen().await;
    let setting = format!("http://glo%40bex:p/w@{address}");
    let variables = [("ALL_PROXY", setting.as_str())];
    let login = "proxy-authorization: basic z2xvqgjledpwl3c=";
    let (sent, head) = tokio::join!(get(&variables, "https://a.example/secret"), answer(&proxy, "407 Who"));
    assert!(head.starts_with("connect a.example:443 ") && head.contains(login), "{head}");
    assert!(!head.contains("token") && !head.contains("secret"), "{head}");
    let error = sent.err().unwrap();
    assert!(error.contains(&address) && error.contains("authorization required"), "{error}");
    assert!(!error.contains("p/w") && !error.contains("secret"), "{error}");

    let (sent, head) = tokio::join!(get(&variables, "http://a.example/path"), answer(&proxy, "200 OK"));
    assert!(head.starts_with("get http://a.example/path ") && head.contains(login), "{head}");
    assert_eq!(sent.unwrap().body(5).await, Ok(Some(b"hello".to_vec())));
    let (sent, _) = tokio::join!(get(&variables, "http://a.example/path"), answer(&proxy, "407 Who"));
    assert!(sent.err().unwrap().contains("authorization required"));
}

#[tokio::test]
async fn a_server_on_this_machine_sees_no_proxys_password_and_cannot_redirect() {
    let (server, address) = listen().await;
    let variables = [("ALL_PROXY", "u:p@127.0.0.1:1")];
    let url = format!("http://{}/", address.replace("127.0.0.1", "localhost"));
    let redirect = format!("307 There\r\nlocation: http://{address}/other");
    let (sent, head) = tokio::join!(get(&variables, &url), answer(&server, &redirect));
    assert!(head.starts_with("get / ") && head.contains("bearer token") && !head.contains("proxy"), "{head}");
    let response = sent.unwrap();
    assert_eq!(response.status(), 307);
    assert_eq!(response.body(4).await, Ok(None));
}

#[tokio::test]
async fn a_certificate_from_an_unknown_issuer_is_told_from_other_failures() {
    let (listener, address) = listen().await;
    let url: Url = format!("https://{address}/").parse().unwrap();
    let mut settings = Settings::new(std::slice::from_ref(&url), proxies(&[]), Duration::from_secs(20));
    // The default subject would be that of the server's certificate, which would then count as badly signed.
    let mut authority = rcgen::CertificateParams::default();
    authority.distinguished_name.push(rcgen::DnType::CommonName, "another authority");
    settings.authorities = vec![authority.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().into()];
    let client = settings.build().unwrap();

    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap().self_signed(&key).unwrap();
    let key = rustls::pki_types::PrivatePkcs8KeyDer::from(key.serialize_der());
    let server = rustls::ServerConfig::builder_with_provider(waybill_identity::tls_provider());
    let server = server.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let server = server.with_single_cert(vec![certificate.into()], key.into()).unwrap();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(server));

    let shake_hands = async { drop(acceptor.accept(listener.accept().await.unwrap().0).await) };
    let (untrusted, ()) = tokio::join!(client.get(&url).send(), shake_hands);
    let untrusted = untrusted.err().unwrap();
    assert!(untrusted.has_unknown_issuer, "{untrusted}");

    let hang_up = async { drop(listener.accept().await) };
    let (broken, ()) = tokio::join!(client.get(&url).send(), hang_up);
    assert!(!broken.err().unwrap().has_unknown_issuer);
}
