//! This module is the client of the company's own schema registry. It uses only the reading part of Confluent's API.

use super::schema::{SUBJECT_BYTES_MAX, Schema};
use rustls::pki_types::CertificateDer;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::Semaphore;
use uuid::Uuid;
use waybill_protocol::batch::SchemaId;
use waybill_protocol::error::{Failure, Refusal};
use waybill_transport::http::client::{Client, Identity, Proxies, Settings, StatusCode, Url};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A proxy has to connect too, and a hosted registry may be far away.
const PROXIED_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(15);
/// The largest answer. Confluent's registry keeps a schema in one Kafka record, which has 1 MiB by default.
const ANSWER_BYTES_MAX: usize = 4 << 20;
const REQUESTS_AT_ONCE: usize = 4;
/// How many of a topic's newest versions are compared with a GUID.
const GUID_VERSIONS_MAX: usize = 100;

/// How a node logs in at the registry.
#[derive(Clone, derive_more::Debug)]
pub enum Credentials {
    /// A user and a password.
    #[debug("Basic")]
    Basic(String, String),
    /// A bearer token.
    #[debug("Bearer")]
    Bearer(String),
}

/// The settings `schema.registry.*`.
#[derive(Debug, Default)]
pub struct SourceSettings {
    /// The addresses of one registry's instances. At least one.
    pub urls: Vec<Url>,
    /// The login, if it needs one.
    pub credentials: Option<Credentials>,
    /// The certificate authorities to trust. If the list is empty, the system's authorities are trusted.
    pub authorities: Vec<CertificateDer<'static>>,
    /// A client certificate with its key.
    pub identity: Option<Identity>,
    /// The proxies on the way to it.
    pub proxies: Proxies,
    /// The subjects that the settings of a partner's topic may name.
    pub partner_subjects: Vec<String>,
}

/// The registry. Clones share their state.
#[derive(Clone, Debug)]
pub struct Source {
    urls: Arc<[Url]>,
    credentials: Option<Credentials>,
    pub(super) partner_subjects: Arc<[String]>,
    client: Client,
    /// Whether the environment names a proxy for the registry that the client was not told to use.
    skips_proxy: bool,
    state: Arc<State>,
}

#[derive(Debug)]
struct State {
    requests: Semaphore,
    /// The address that answered last.
    preferred: AtomicUsize,
    is_down: AtomicBool,
}

#[derive(Deserialize)]
struct Version {
    subject: String,
    version: i32,
}

impl Source {
    /// Checks one of a registry's addresses.
    pub fn url(text: &str) -> Result<Url, String> {
        let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.ok_or("a registry needs a URL that begins with https:// or http://")?;
        if url.username().is_empty() && url.password().is_none() {
            Ok(url)
        } else {
            Err("a user and a password belong in schema.registry.basic.auth.user.info".into())
        }
    }

    /// Makes no connection yet.
    pub fn new(settings: SourceSettings) -> Result<Self, String> {
        let SourceSettings { urls, credentials, authorities, identity, proxies, partner_subjects } = settings;
        let is_through = |proxies: &Proxies| urls.iter().any(|url| matches!(proxies.address_for(url), Ok(Some(_))));
        let is_proxied = is_through(&proxies);
        let skips_proxy = !is_proxied && is_through(&Proxies::of_process());
        let connect_timeout = if is_proxied { PROXIED_CONNECT_TIMEOUT } else { CONNECT_TIMEOUT };
        let client =
            Settings { authorities, identity, connect_timeout, ..Settings::new(&urls, proxies, TIMEOUT) }.build()?;
        let state = State { requests: Semaphore::new(REQUESTS_AT_ONCE), preferred: 0.into(), is_down: false.into() };
        Ok(Source {
            urls: urls.into(),
            credentials,
            partner_subjects: partner_subjects.into(),
            client,
            skips_proxy,
            state: state.into(),
        })
    }

    /// Whether the last request got no answer.
    pub(super) fn is_down(&self) -> bool {
        self.state.is_down.load(Relaxed)
    }

    /// The schema with this id, if one of these subjects has it. No other schema is asked for.
    pub(super) async fn named(&self, id: SchemaId, subjects: &[String]) -> Result<Option<Schema>, Failure> {
        let id = match id {
            SchemaId::Guid(guid) => return self.with_guid(guid, subjects).await,
            SchemaId::Number(id) if i32::try_from(id).is_err() => return Ok(None),
            SchemaId::Number(id) => id,
        };
        let path = ["schemas", "ids", &id.to_string(), "versions"];
        let versions: Vec<Version> = self.get(&path, &[("deleted", "true")]).await?.unwrap_or_default();
        let ours = versions.iter().filter(|it| subjects.iter().any(|subject| subject == self.unqualified(&it.subject)));
        let Some(Version { subject, version }) = ours.max_by_key(|it| it.version) else { return Ok(None) };
        // Fetch the schema by its id, because Apicurio does not serve a deleted version by its number.
        let found = self.schema(&path[..3], ("subject", subject)).await?;
        Ok(found.map(|found| Schema { subject: self.unqualified(subject).into(), version: *version, id, ..found }))
    }

    async fn with_guid(&self, guid: Uuid, subjects: &[String]) -> Result<Option<Schema>, Failure> {
        let mut versions = Vec::new();
        for subject in subjects {
            versions.extend(self.versions(subject).await?.into_iter().rev().enumerate().map(|it| (it, subject)));
        }
        versions.sort_unstable();
        for ((_, version), subject) in versions.into_iter().take(GUID_VERSIONS_MAX) {
            let Some(found) = self.version(subject, version).await? else { continue };
            // A registry that gives no GUID for one version has no GUIDs at all.
            let Some(its) = &found.guid else { break };
            if its.parse() == Ok(guid) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Returns a subject's versions in ascending order, including deleted ones. The list is empty if the subject does
    /// not exist.
    pub(super) async fn versions(&self, subject: &str) -> Result<Vec<i32>, Failure> {
        let found = self.get(&["subjects", subject, "versions"], &[("deleted", "true")]).await?;
        let mut versions: Vec<i32> = found.unwrap_or_default();
        versions.sort_unstable();
        Ok(versions)
    }

    pub(super) async fn version(&self, subject: &str, version: i32) -> Result<Option<Schema>, Failure> {
        let found = self.schema(&["subjects", subject, "versions", &version.to_string()], ("deleted", "true")).await?;
        Ok(found.map(|found| Schema { subject: subject.into(), version, ..found }))
    }

    async fn schema(&self, path: &[&str], parameter: (&str, &str)) -> Result<Option<Schema>, Failure> {
        let Some(mut schema) = self.get::<Schema>(path, &[parameter]).await? else { return Ok(None) };
        if schema.is_protobuf() && schema.descriptor().is_none() {
            let (status, body) = self.ask(path, &[parameter, ("format", "serialized")]).await?;
            // Apicurio answers 500 for many files. Its own clients cannot have this form either, and Java's needs only
            // the text.
            let found = serde_json::from_slice::<Schema>(&body).ok().filter(|_| status.is_success());
            schema.serialized = found.and_then(|found| Some(found.descriptor()?.to_owned()));
            if schema.serialized.is_none() {
                tracing::warn!(%status, ?path, "the registry has no serialized form of a Protobuf schema: only its text is shared");
            }
        }
        Ok(Some(schema))
    }

    /// `None` if the registry says that there is no such thing.
    async fn get<T: DeserializeOwned>(&self, path: &[&str], query: &[(&str, &str)]) -> Result<Option<T>, Failure> {
        let (status, body) = self.ask(path, query).await?;
        let parsed = match status {
            // A 404 without the registry's error code comes from something else, such as a proxy or a wrong path.
            StatusCode::NOT_FOUND if is_registry_error(&body) => return Ok(None),
            StatusCode::OK => serde_json::from_slice(&body).ok(),
            _ => None,
        };
        parsed.map(Some).ok_or_else(|| match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                unavailable(format!("it answered {status}: check the login"))
            }
            StatusCode::OK | StatusCode::NOT_FOUND => {
                unavailable("it does not answer as a registry: check schema.registry.url")
            }
            _ => unavailable(format!("it answered {status}")),
        })
    }

    /// Tries each address once.
    async fn ask(&self, path: &[&str], query: &[(&str, &str)]) -> Result<(StatusCode, Vec<u8>), Failure> {
        if path.iter().any(|part| ["", ".", ".."].contains(part) || part.len() > SUBJECT_BYTES_MAX) {
            let reason = format!("a subject must have 1 to {SUBJECT_BYTES_MAX} bytes, and cannot be '.' or '..'");
            return Err(Failure::new(Refusal::InvalidRecord, reason));
        }
        let _turn = self.state.requests.acquire().await.map_err(|_| Refusal::Internal)?;
        let first = self.state.preferred.load(Relaxed);
        let mut failure = String::new();
        for place in (0..self.urls.len()).map(|step| (first + step) % self.urls.len()) {
            let mut url = self.urls[place].clone();
            url.path_segments_mut().map_err(|()| Refusal::Internal)?.pop_if_empty().extend(path);
            url.query_pairs_mut().extend_pairs(query);
            metrics::counter!("waybill_schema_registry_requests_total").increment(1);
            match self.send(url).await {
                Ok((status, _)) if matches!(status.as_u16(), 408 | 429 | 502..) => {
                    failure = format!("it answered {status}")
                }
                Ok((status, body)) => {
                    self.state.preferred.store(place, Relaxed);
                    self.state.is_down.store(false, Relaxed);
                    let reason = || format!("the registry's answer has more than {ANSWER_BYTES_MAX} bytes");
                    return Ok((status, body.ok_or_else(|| Failure::new(Refusal::InvalidRecord, reason()))?));
                }
                Err(reason) if self.skips_proxy => {
                    failure = format!("{reason}. If it is behind the proxy, set schema.registry.proxy.enable")
                }
                Err(reason) => failure = reason,
            }
        }
        self.state.is_down.store(true, Relaxed);
        Err(unavailable(failure))
    }

    /// Returns no body if it is too large.
    async fn send(&self, url: Url) -> Result<(StatusCode, Option<Vec<u8>>), String> {
        let request =
            self.client.get(&url).header("accept", "application/vnd.schemaregistry.v1+json, application/json");
        let request = match &self.credentials {
            Some(Credentials::Basic(user, password)) => request.basic_auth(user, password),
            Some(Credentials::Bearer(token)) => request.bearer_auth(token),
            None => request,
        };
        let response = request.send().await?;
        Ok((response.status(), response.body(ANSWER_BYTES_MAX).await?))
    }

    /// Confluent's registry puts the context of our URL before the subjects that it lists. Any other context stays.
    fn unqualified<'a>(&self, subject: &'a str) -> &'a str {
        let context = self.urls.first().and_then(|url| url.path().trim_end_matches('/').rsplit_once("/contexts/"));
        let stripped =
            || subject.strip_prefix(":.")?.strip_prefix(context?.1.trim_start_matches('.'))?.strip_prefix(':');
        stripped().unwrap_or(subject)
    }
}

fn is_registry_error(body: &[u8]) -> bool {
    let code = serde_json::from_slice::<serde_json::Value>(body).ok().and_then(|json| json["error_code"].as_u64());
    code.is_some_and(|code| code / 100 == 404)
}

pub(super) fn unavailable(why: impl std::fmt::Display) -> Failure {
    Failure::new(Refusal::QuorumUnavailable, format!("a new schema cannot be fetched from the schema registry: {why}"))
}

#[cfg(test)]
mod tests;
