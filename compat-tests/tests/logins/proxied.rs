//! Tests a node that reaches every outside service through its proxy.
//!
//! Only the proxy can resolve the names of the provider, the registry, the webhook, the bucket and the time-stamping
//! authority.

use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::UNIX_EPOCH;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rcgen::CertificateParams;
use ring::signature::{Ed25519KeyPair, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};
use waybill_compat_tests::firewall::{PASSWORD, Squid};
use waybill_compat_tests::librdkafka::{create_topic, try_produce};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{binary, command, internet};
use waybill_test_servers::s3::{BUCKET, S3};

use super::company::Company;

const HOSTED: &str = "hosted.example";

#[test]
#[ignore = "needs root or user namespaces, iproute2 and squid"]
fn every_service_is_reached_through_the_proxy() {
    internet::story("logins::proxied::every_service_is_reached_through_the_proxy", |internet| {
        let company = Company::alone();
        let s3 = S3::start();
        let (port, asked) = serve(&company);
        let kafka = company.listener("SASL_PLAINTEXT").replace("127.0.0.1", HOSTED);
        let kafka_port = kafka.rsplit_once(':').unwrap().1.parse().unwrap();
        let squid = Squid::on_loopback(internet, HOSTED, &[port, kafka_port]);
        let url = format!("https://{HOSTED}:{port}");
        let proxy = squid.url();
        company.write("token", "of-the-node");
        company.write("hook.secret", "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw");
        company.configure(&format!(
            "sasl.oauthbearer.jwks.endpoint.url = '{url}/keys'\nsasl.oauthbearer.jwks.endpoint.token.file = 'token'
             sasl.oauthbearer.expected.issuer = 'issuer'\nsasl.oauthbearer.expected.audience = 'billing'
             sasl.oauthbearer.audience.fallback.claim.name = 'client_id'
             schema.registry.url = '{url}'\nschema.registry.bearer.auth.token = 'for-schemas'
             schema.registry.proxy.enable = true
             webhooks.hosted.url = '{url}/hook'\nwebhooks.hosted.secret.file = 'hook.secret'
             webhooks.hosted.proxy.enable = true
             webhooks.inside.url = '{url}/inside'\nwebhooks.inside.secret.file = 'hook.secret'
             payload.store = 's3://{BUCKET}/all'\npayload.bucket.wait = true\ndefault.ordering = 'owner'
             receipt.archive.path = '../receipts'\nreceipt.archive.timestamp.url = '{url}/stamp'"
        ));
        let closed_day = company.organisations.path().join("receipts/2020-02-29-node1");
        fs::create_dir_all(&closed_day).unwrap();
        fs::write(closed_day.with_extension("sha256"), "").unwrap();
        let ca = company.file("ca.pem").display().to_string();
        let bucket = s3.variables().map(|(name, value)| (name, value.replace("127.0.0.1", HOSTED)));
        let mut variables =
            vec![("HTTPS_PROXY", &*proxy), ("HTTP_PROXY", &proxy), ("NO_PROXY", "none"), ("SSL_CERT_FILE", &ca)];
        variables.extend(bucket.iter().map(|(name, value)| (*name, value.as_str())));
        let node = company.organisations.spawn_with("acme", &variables);
        node.wait_until_ready();

        let broker = company.organisations.kafka("acme");
        create_topic(&broker, "orders", 1, &[("waybill.schemas", "acme")]).unwrap();
        try_produce(&broker, "orders", &[], "\0\0\0\0\x01\x02a").unwrap();
        assert!(!s3.objects("all").is_empty());

        company.write(
            "client.properties",
            &format!(
                "bootstrap.servers={kafka}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\nproxy.enable=true
                 sasl.oauthbearer.token.endpoint.url={url}/token\nsasl.oauthbearer.client.id=a\nsasl.oauthbearer.client.secret=b"
            ),
        );
        let status = |proxy: &str| {
            let mut status = Command::new(binary::waybill());
            status.args(["status", "--command-config"]).arg(company.file("client.properties"));
            command::run(status.envs(variables.iter().copied()).env("HTTPS_PROXY", proxy), b"", LIMIT)
        };
        status(&proxy).expect_success("a command");
        let refused = status(&proxy.replace(PASSWORD, "mistyped")).stderr;
        assert!(refused.contains("proxy authorization required") && !refused.contains("mistyped"), "{refused}");

        for request in
            ["GET /keys Bearer of-the-node", "GET /schemas/ids/1 Bearer for-schemas", "POST /hook ", "POST /stamp "]
        {
            eventually(request, LIMIT, || asked.lock().unwrap().iter().any(|it| it == request).then_some(()));
        }
        assert!(!asked.lock().unwrap().iter().any(|it| it.contains("/inside")));
        let log = company.log();
        assert!([PASSWORD, "w0rd", "of-the-node", "for-schemas"].iter().all(|secret| !log.contains(secret)), "{log}");
    });
}

/// Plays all the services that use TLS. Returns its port, and each request's method, path and login.
fn serve(company: &Company) -> (u16, Arc<Mutex<Vec<String>>>) {
    company.issue("hosted.pem", CertificateParams::new([HOSTED.to_owned()]).unwrap());
    let file = company.file("hosted.pem");
    let chain = vec![CertificateDer::from_pem_file(&file).unwrap()];
    let key = PrivateKeyDer::from_pem_file(&file).unwrap();
    #[allow(deprecated, reason = "rustls prefers a provider with post-quantum algorithms, and nodes use ring")]
    let builder = ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
    let tls = Arc::new(
        builder
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .unwrap(),
    );
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let asked = Arc::<Mutex<Vec<String>>>::default();
    let port = listener.local_addr().unwrap().port();
    let noted = asked.clone();
    thread::spawn(move || {
        for caller in listener.incoming().flatten() {
            let stream = StreamOwned::new(ServerConnection::new(tls.clone()).unwrap(), caller);
            let noted = noted.clone();
            thread::spawn(move || answer(stream, &noted));
        }
    });
    (port, asked)
}

fn answer(stream: StreamOwned<ServerConnection, TcpStream>, asked: &Mutex<Vec<String>>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let head = stream.by_ref().lines().take_while(|line| !line.as_ref().is_ok_and(String::is_empty));
    let head = head.collect::<io::Result<Vec<_>>>()?;
    let header = |name| head.iter().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
    stream.read_exact(&mut vec![0; header("content-length: ").parse().unwrap_or(0)])?;
    let [method, path, ..] = Vec::from_iter(head.iter().flat_map(|line| line.split([' ', '?'])))[..] else {
        return Ok(());
    };
    asked.lock().unwrap().push(format!("{method} {path} {}", header("authorization: ")));
    let signer = Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap();
    let body = match path {
        "/keys" => {
            json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": URL_SAFE_NO_PAD.encode(signer.public_key())}]})
        }
        "/token" => {
            let expiry_s = UNIX_EPOCH.elapsed().unwrap().as_secs() + 600;
            let claims = json!({"iss": "issuer", "sub": "billing", "client_id": "billing", "exp": expiry_s});
            let signed =
                [json!({"alg": "EdDSA"}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
            json!({"access_token": format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signer.sign(signed.as_bytes())))})
        }
        "/schemas/ids/1/versions" => json!([{"subject": "orders-value", "version": 1}]),
        "/schemas/ids/1" => json!({"schema": "\"string\""}),
        _ => Value::Array(Vec::new()),
    }
    .to_string();
    write!(stream.get_mut(), "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len())?;
    stream.get_mut().flush()
}
