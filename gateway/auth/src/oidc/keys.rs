//! This module keeps the provider's keys current. One task fetches them at an interval, and whenever a token names a
//! key that we lack.
//!
//! A failed fetch changes nothing. The last set is also kept on disk, so that the node can start while the provider is
//! down.

use super::TokenError;
use super::http::{self, Http, Url};
use super::jose::{KeySet, Token};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use waybill_storage::files::{self, Readers};
use waybill_storage::text_file;
use waybill_tasks::{Backoff, blocking};
use waybill_types::digest::Hasher;

/// The file in the data directory that holds the keys that were last fetched.
const KEPT_FILE: &str = "provider-keys.json";
const TOKEN_FILE: &str = "sasl.oauthbearer.jwks.endpoint.token.file";
/// The minimum pause before a fetch that a token's unknown key causes. It is needed because anybody can send such
/// tokens.
const PAUSE: Duration = Duration::from_secs(5);

/// `sasl.oauthbearer.jwks.endpoint.url`.
#[derive(Clone, Debug)]
pub enum KeySource {
    /// The provider's `jwks_uri`.
    Endpoint(Url),
    /// A file with a copy of the provider's set of keys.
    File(PathBuf),
}

/// The settings `sasl.oauthbearer.jwks.*`.
#[derive(Clone, Debug)]
pub struct KeySettings {
    /// Where the keys are.
    pub source: KeySource,
    /// How the provider is asked.
    pub http: Http,
    /// A file with a bearer token for the endpoint. Each fetch reads it, since Kubernetes replaces it within the hour.
    pub token_file: Option<PathBuf>,
    /// The time between two fetches.
    pub refresh: Duration,
    /// The first and the longest pause after one that has failed.
    pub retry_backoff: (Duration, Duration),
}

impl KeySettings {
    /// Checks that a file has usable keys, or a token for the endpoint. The endpoint is not asked.
    pub fn check(&self) -> Result<(), String> {
        let KeySource::File(path) = &self.source else {
            return self.token_file.as_deref().map(read_token).transpose().map(drop);
        };
        match read(path).and_then(|document| KeySet::parse(&document)).map(|keys| keys.len()) {
            Ok(0) => Err(format!("{}: it has no public key for signatures", path.display())),
            counted => counted.map(drop).map_err(|reason| format!("{}: {reason}", path.display())),
        }
    }
}

pub(crate) struct Keys {
    settings: KeySettings,
    kept: PathBuf,
    known: watch::Sender<Known>,
    wanted: Notify,
}

struct Known {
    keys: Arc<KeySet>,
    /// When the last fetch began, whether or not it succeeded.
    asked_at: Option<Instant>,
}

impl Keys {
    pub(super) fn open(settings: KeySettings, dir: &Path) -> Self {
        let kept = dir.join(KEPT_FILE);
        let document = match &settings.source {
            KeySource::File(path) => read(path).ok(),
            KeySource::Endpoint(url) => read(&kept).ok().filter(|document| document["source"] == mark(url)),
        };
        let keys = Arc::new(document.and_then(|document| KeySet::parse(&document).ok()).unwrap_or_default());
        Keys { settings, kept, known: watch::Sender::new(Known { keys, asked_at: None }), wanted: Notify::new() }
    }

    /// A token with an unknown key waits for the next fetch, because many clients give up after one refusal.
    pub(super) async fn verify(&self, token: &Token<'_>) -> Result<(), TokenError> {
        let mut changes = self.known.subscribe();
        let arrived = Instant::now();
        let waiting = async {
            loop {
                let (keys, asked_at) = {
                    let known = changes.borrow_and_update();
                    (known.keys.clone(), known.asked_at)
                };
                match keys.verify(token) {
                    Err(TokenError::UnknownKey) if asked_at.is_none_or(|at| at <= arrived) => self.ask_again(),
                    verdict => return verdict,
                }
                changes.changed().await.map_err(|_| TokenError::UnknownKey)?;
            }
        };
        timeout(PAUSE + http::TIMEOUT, waiting).await.unwrap_or(Err(TokenError::UnknownKey))
    }

    /// Brings the next fetch forward.
    pub fn ask_again(&self) {
        self.wanted.notify_one();
    }

    /// Fetches, until the node stops.
    pub async fn run(&self) {
        let KeySettings { refresh, retry_backoff: (first, longest), .. } = self.settings;
        let mut backoff = Backoff::new(first, longest);
        let mut last = None;
        loop {
            let asked_at = Some(Instant::now());
            let fetched = self.fetch().await;
            let outcome = fetched.as_ref().map(KeySet::len).map_err(String::clone);
            self.known.send_modify(|known| {
                *known = Known { keys: fetched.map_or_else(|_| known.keys.clone(), Arc::new), asked_at };
            });
            let result = if outcome.is_ok() { "ok" } else { "failed" };
            metrics::counter!("waybill_oidc_key_fetches_total", "result" => result).increment(1);
            match &outcome {
                _ if last.as_ref() == Some(&outcome) => {}
                Ok(0) => tracing::warn!("the provider has no public key for signatures, so no token is accepted"),
                Ok(keys) => tracing::info!(keys, "the provider's keys were fetched"),
                Err(reason) => tracing::warn!(reason, "the provider's keys cannot be fetched: keeping the known ones"),
            }
            if outcome.is_ok() {
                backoff.reset();
            }
            let wanted = async {
                sleep(PAUSE).await;
                self.wanted.notified().await;
            };
            let _ = timeout(if outcome.is_ok() { refresh } else { backoff.pause() }, wanted).await;
            last = Some(outcome);
        }
    }

    async fn fetch(&self) -> Result<KeySet, String> {
        let url = match self.settings.source.clone() {
            KeySource::File(path) => return KeySet::parse(&blocking(move || read(&path)).await?),
            KeySource::Endpoint(url) => url,
        };
        let token = match self.settings.token_file.clone() {
            Some(file) => Some(blocking(move || read_token(&file)).await?),
            None => None,
        };
        let document = self.settings.http.keys(&url, token.as_deref()).await.map_err(|reason| {
            let is_denied = ["it answered 401", "it answered 403"].iter().any(|it| reason.starts_with(it));
            if is_denied { format!("{reason}: check {TOKEN_FILE}") } else { reason }
        })?;
        let keys = KeySet::parse(&document)?;
        let kept = self.kept.clone();
        let copy = json!({"source": mark(&url), "keys": document["keys"]});
        blocking(move || {
            if read(&kept).ok().as_ref() != Some(&copy)
                && let Err(error) = files::replace(&kept, copy.to_string().as_bytes(), Readers::Owner)
            {
                tracing::warn!(file = %kept.display(), %error, "the provider's keys cannot be kept for the next start");
            }
        })
        .await;
        Ok(keys)
    }
}

/// Returns a hash of the keys' URL, which is stored in place of the URL because that may contain a secret. The hash
/// ensures that keys from an address which is no longer configured are not used.
fn mark(url: &Url) -> String {
    Hasher::digest(b"waybill provider keys", url.as_str().as_bytes()).to_string()
}

/// No error quotes the file.
fn read_token(file: &Path) -> Result<String, String> {
    let wrong = |what: String| format!("{TOKEN_FILE} {}: {what}", file.display());
    match text_file::read(file).map_err(|error| wrong(error.to_string()))?.trim() {
        token if !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic()) => Ok(token.to_owned()),
        _ => Err(wrong("it must have one word, the token".into())),
    }
}

fn read(path: &Path) -> Result<Value, String> {
    let text = text_file::read(path).map_err(|error| error.to_string())?;
    serde_json::from_str(&text).map_err(|error| format!("it is not JSON: {error}"))
}

#[cfg(test)]
mod tests {
    use super::super::testing::{Signer, settings};
    use super::*;
    use crate::tls::TlsFiles;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;

    async fn verified(keys: &Keys, signer: &Signer) -> Result<(), TokenError> {
        keys.verify(&Token::parse(&signer.token("alice", 60)).unwrap()).await
    }

    #[tokio::test]
    async fn keys_are_replaced_at_the_interval_and_outlast_a_failed_fetch() {
        let dir = tempfile::tempdir().unwrap();
        let old = Signer::new(1);
        let new = Signer::new(2);
        old.publish(dir.path());
        let often = Duration::from_millis(5);
        let settings = KeySettings { refresh: often, retry_backoff: (often, often), ..settings(dir.path()).keys };
        let keys = Keys::open(settings, dir.path());
        let story = async {
            std::fs::write(dir.path().join("jwks.json"), "<html>").unwrap();
            assert_eq!(verified(&keys, &new).await, Err(TokenError::UnknownKey));
            assert_eq!(verified(&keys, &old).await, Ok(()));
            new.publish(dir.path());
            while verified(&keys, &old).await.is_ok() {
                sleep(often).await;
            }
            assert_eq!(verified(&keys, &new).await, Ok(()));
        };
        tokio::select! {
            () = keys.run() => {}
            ended = timeout(Duration::from_secs(30), story) => ended.unwrap(),
        }
    }

    /// Serves keys as Kubernetes does: under a CA of its own, in one media type, and only for the token `current`.
    async fn cluster(certificate: &Path) -> Url {
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        std::fs::write(certificate, made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();
        let keystore =
            TlsFiles { certificate_chain: certificate.into(), private_key: certificate.into() }.load().unwrap();
        let acceptor = tokio_rustls::TlsAcceptor::from(keystore.config);
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}/openid/v1/jwks", listener.local_addr().unwrap());
        let service = service_fn(|request: hyper::Request<_>| async move {
            let header = |name| request.headers().get(name).map_or("", |it| it.to_str().unwrap());
            let status = match (header("authorization"), header("accept").contains("application/jwk-set+json")) {
                _ if request.uri().path() == "/moved" => 307,
                ("Bearer current", true) => 200,
                ("Bearer current", false) => 406,
                ("", _) => 403,
                _ => 401,
            };
            let response = hyper::Response::builder().status(status).header("location", "/openid/v1/jwks");
            response.body(json!({"keys": [Signer::new(1).key()]}).to_string())
        });
        tokio::spawn(async move {
            loop {
                let Ok(stream) = acceptor.accept(listener.accept().await.unwrap().0).await else { continue };
                tokio::spawn(
                    hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service),
                );
            }
        });
        url.parse().unwrap()
    }

    #[tokio::test]
    async fn a_clusters_keys_are_fetched_with_its_current_token_and_authority() {
        let dir = tempfile::tempdir().unwrap();
        let [ca, token] = ["ca.crt", "token"].map(|name| dir.path().join(name));
        let url = cluster(&ca).await;
        let former = rcgen::generate_simple_self_signed([]).unwrap().cert.into();
        let http = Http { authorities: vec![former], authorities_file: Some(ca.clone()) };
        let open = |url, token_file| {
            let source = KeySource::Endpoint(url);
            Keys::open(KeySettings { source, http: http.clone(), token_file, ..settings(dir.path()).keys }, dir.path())
        };
        let refusal = async |keys: &Keys| keys.fetch().await.err().unwrap();
        assert_eq!(refusal(&open(url.clone(), None)).await, format!("it answered 403 Forbidden: check {TOKEN_FILE}"));

        let keys = open(url.clone(), Some(token.clone()));
        assert!(keys.settings.check().is_err() && refusal(&keys).await.contains("No such file"));
        for (text, expected) in [("secret", "401"), ("a secret", "one word"), ("\n", "one word")] {
            std::fs::write(&token, text).unwrap();
            let reason = refusal(&keys).await;
            assert!(reason.contains(expected) && !reason.contains("secret"), "{reason}");
        }
        std::fs::write(&token, "current\n").unwrap();
        assert_eq!(keys.fetch().await.map(|keys| keys.len()), Ok(1));
        assert!(refusal(&open(url.join("/moved").unwrap(), Some(token))).await.contains("not followed"));
        std::fs::remove_file(ca).unwrap();
        assert!(refusal(&keys).await.contains("certificate"));
    }

    #[test]
    fn kept_keys_count_only_for_their_address() {
        let dir = tempfile::tempdir().unwrap();
        let url = |text| Url::parse(text).unwrap();
        let kept = json!({"source": mark(&url("https://a.example")), "keys": [Signer::new(1).key()]});
        std::fs::write(dir.path().join(KEPT_FILE), kept.to_string()).unwrap();
        for (address, count) in [("https://a.example", 1), ("https://b.example", 0)] {
            let settings = KeySettings { source: KeySource::Endpoint(url(address)), ..settings(dir.path()).keys };
            assert_eq!(Keys::open(settings, dir.path()).known.borrow().keys.len(), count);
        }
    }
}
