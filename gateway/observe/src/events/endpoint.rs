//! This module makes one call to a webhook, signed as Standard Webhooks specifies (<https://www.standardwebhooks.com>).

use super::Filter;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};
use rustls::pki_types::CertificateDer;
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};
use waybill_transport::http::client::{Client, Proxies, Settings, Url};

const TIMEOUT: Duration = Duration::from_secs(15);
const SECRET_PREFIX: &str = "whsec_";

/// The keys that sign a webhook's requests. There are several during a rotation.
#[derive(Clone, Debug)]
pub struct Secrets(Vec<hmac::Key>);

impl Secrets {
    /// Reads a file that has a secret on each line. Errors never quote it.
    pub fn load(file: &Path) -> Result<Self, String> {
        let text =
            waybill_identity::key_file::read_text(file).map_err(|error| format!("{}: {error}", file.display()))?;
        Self::parse(&text).ok_or_else(|| {
            format!(
                "{} must have a secret on each line: {SECRET_PREFIX} and 24 to 64 random bytes in Base64",
                file.display()
            )
        })
    }

    /// Writes a file with a new secret, which only its owner can read.
    pub fn create(file: &Path) -> io::Result<()> {
        let mut secret = [0; 32];
        SystemRandom::new().fill(&mut secret).map_err(io::Error::other)?;
        let mut new = tempfile::NamedTempFile::new_in(file.parent().unwrap_or(file))?;
        writeln!(new, "{SECRET_PREFIX}{}", BASE64.encode(secret))?;
        new.as_file().sync_all()?;
        Ok(new.persist(file).map(drop)?)
    }

    fn parse(text: &str) -> Option<Self> {
        let key = |line: &str| {
            let secret = BASE64.decode(line.strip_prefix(SECRET_PREFIX)?).ok()?;
            (24..=64).contains(&secret.len()).then(|| hmac::Key::new(hmac::HMAC_SHA256, &secret))
        };
        let keys: Vec<_> = text.split_whitespace().map(key).collect::<Option<_>>()?;
        (!keys.is_empty()).then_some(Secrets(keys))
    }

    fn sign(&self, id: &str, time_s: u64, body: &str) -> String {
        let signed = format!("{id}.{time_s}.{body}");
        let signatures = self.0.iter().map(|key| format!("v1,{}", BASE64.encode(hmac::sign(key, signed.as_bytes()))));
        signatures.collect::<Vec<_>>().join(" ")
    }
}

/// A receiver of events.
#[derive(Clone, Debug)]
pub struct Webhook {
    /// The name under which its position is stored on the organisation's ledger.
    pub name: String,
    /// Which events it gets.
    pub filter: Filter,
    /// Never logged: it may have a token in it.
    url: Url,
    secrets: Secrets,
    client: Client,
}

/// Why a receiver did not accept an event.
#[derive(Debug)]
pub(super) struct Failed {
    pub reason: String,
    /// The delay that it requested.
    pub retry_after: Duration,
}

impl Webhook {
    /// Checks a receiver's address.
    pub fn url(text: &str) -> Result<Url, String> {
        let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        url.ok_or_else(|| "a webhook needs a URL that begins with https:// or http://".into())
    }

    /// A webhook for all events. Without `authorities` it trusts the system's CAs.
    pub fn new(
        name: &str,
        url: Url,
        secrets: Secrets,
        authorities: Vec<CertificateDer<'static>>,
        proxies: Proxies,
    ) -> Result<Self, String> {
        let client = Settings { authorities, ..Settings::new(std::slice::from_ref(&url), proxies, TIMEOUT) }.build()?;
        Ok(Webhook { name: name.to_owned(), filter: Filter::default(), url, secrets, client })
    }

    pub(super) async fn call(&self, id: &str, body: String) -> Result<(), Failed> {
        let time_s = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let signature = self.secrets.sign(id, time_s, &body);
        let request = self
            .client
            .post(&self.url, body)
            .header("content-type", "application/json")
            .header("webhook-id", id)
            .header("webhook-timestamp", &time_s.to_string())
            .header("webhook-signature", &signature);
        let answer =
            request.send().await.map_err(|error| Failed { reason: error.reason, retry_after: Duration::ZERO })?;
        if answer.status().is_success() {
            return Ok(());
        }
        let seconds = answer.headers().get("retry-after").and_then(|value| value.to_str().ok()?.parse().ok());
        Err(Failed {
            reason: format!("it answered {}", answer.status()),
            retry_after: Duration::from_secs(seconds.unwrap_or(0)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use waybill_auth::keystore;
    use waybill_auth::tls::TlsFiles;

    /// The test vector of the Standard Webhooks libraries.
    const KEY: &str = "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
    const SIGNATURE: &str = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=";

    #[test]
    fn each_secret_signs_as_the_standard_says() {
        let secrets = Secrets::parse(&format!("whsec_{KEY}\r\nwhsec_{KEY}\r\n")).unwrap();
        let signatures = secrets.sign("msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, r#"{"test": 2432232314}"#);
        assert_eq!(signatures, format!("{SIGNATURE} {SIGNATURE}"));
        for wrong in ["", KEY, "whsec_c2hvcnQ=", "whsec_?"] {
            assert!(Secrets::parse(wrong).is_none(), "{wrong}");
        }
    }

    #[tokio::test]
    async fn https_needs_a_certificate_that_is_trusted() {
        let dir = tempfile::tempdir().unwrap();
        let [ours, other] = ["ours", "other"].map(|name| {
            let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
            std::fs::write(dir.path().join(name), made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();
            dir.path().join(name)
        });
        let keystore = TlsFiles { certificate_chain: ours.clone(), private_key: ours.clone() }.load().unwrap();
        let acceptor = tokio_rustls::TlsAcceptor::from(keystore.config.clone());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = Webhook::url(&format!("https://{}/a-token", listener.local_addr().unwrap())).unwrap();
        tokio::spawn(async move {
            loop {
                let Ok(stream) = acceptor.accept(listener.accept().await.unwrap().0).await else { continue };
                let service = service_fn(|_| async { hyper::Response::builder().body(String::new()) });
                tokio::spawn(
                    hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service),
                );
            }
        });
        let trusting = |file| {
            let secrets = Secrets::parse(&format!("whsec_{KEY}")).unwrap();
            Webhook::new("test", url.clone(), secrets, keystore::authorities(file).unwrap(), Proxies::default())
                .unwrap()
        };
        trusting(&ours).call("1_0", "{}".into()).await.unwrap();
        let Failed { reason, .. } = trusting(&other).call("1_0", "{}".into()).await.unwrap_err();
        assert!(reason.contains("certificate") && !reason.contains("a-token"), "{reason}");
    }
}
