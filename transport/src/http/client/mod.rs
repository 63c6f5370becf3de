//! This module builds every HTTP client of Waybill.
//!
//! `.ci/rooms.py` checks that no other module builds one. A [`Client`] calls other people's services: a provider of
//! tokens, a schema registry, a webhook, a time-stamping authority or a bucket. Nodes and commands make their own
//! connections to a node, and speak HTTP [`over`] them.
//!
//! # Invariants
//! - No redirect is followed, since it would take a request's secrets to another host.
//! - No error contains a proxy's password, or a URL, which may contain a token.
//! - If the environment names an unusable proxy for a request, the request fails. It does not bypass that proxy.

mod proxies;
#[cfg(test)]
mod tests;

pub use hyper::StatusCode;
pub use proxies::Proxies;
pub use reqwest::{Identity, Url};

use hyper::body::Body;
use hyper::client::conn::http1;
use hyper::header::HeaderName;
use hyper::{HeaderMap, Method};
use hyper_util::rt::TokioIo;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Certificate, redirect};
use rustls::CertificateError;
use rustls::pki_types::CertificateDer;
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// What a [`Client`] is built from.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Which requests go through a proxy.
    pub proxies: Proxies,
    /// The schemes of the URLs that it is asked for.
    pub schemes: Schemes,
    /// The CAs that it trusts. Without any, it trusts the system's.
    pub authorities: Vec<CertificateDer<'static>>,
    /// A client certificate with its key.
    pub identity: Option<Identity>,
    /// The time limit for making a connection, including its tunnel and its handshake.
    pub connect_timeout: Duration,
    /// The time limit for a whole request, including the body of its response.
    pub timeout: Duration,
    /// Whether connections take turns among a host's addresses. Object stores scale that way.
    pub spreads_connections: bool,
}

/// The schemes that a client needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Schemes {
    /// Only `http`, which also works on a system that has no CAs.
    Plain,
    /// Only `https`. Other requests fail.
    Secure,
    /// Either.
    Both,
}

impl Settings {
    /// For requests to these URLs, with the system's CAs.
    pub fn new(urls: &[Url], proxies: Proxies, timeout: Duration) -> Self {
        let schemes = if urls.iter().all(|url| url.scheme() == "http") { Schemes::Plain } else { Schemes::Both };
        Settings {
            proxies,
            schemes,
            authorities: Vec::new(),
            identity: None,
            connect_timeout: timeout,
            timeout,
            spreads_connections: false,
        }
    }

    /// Builds the client. This makes no connection, but may read the system's CAs from disk.
    pub fn build(self) -> Result<Client, String> {
        // reqwest uses the process's default crypto provider, so install ours. A provider that is already installed
        // stays.
        #[allow(deprecated, reason = "rustls prefers a provider with post-quantum algorithms, which ring lacks")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let proxies = Arc::new(self.proxies);
        let mut builder = reqwest::Client::builder()
            .user_agent("waybill")
            .redirect(redirect::Policy::none())
            .https_only(self.schemes == Schemes::Secure)
            .http1_only()
            .connect_timeout(self.connect_timeout)
            .timeout(self.timeout)
            .no_proxy();
        for rule in proxies.rules() {
            builder = builder.proxy(rule);
        }
        if !self.authorities.is_empty() || self.schemes == Schemes::Plain && !proxies.is_tls_for_plain_requests() {
            let authorities = self.authorities.iter().map(|it| Certificate::from_der(it));
            builder = builder.tls_certs_only(authorities.collect::<Result<Vec<_>, _>>().map_err(reason)?);
        }
        if let Some(identity) = self.identity {
            builder = builder.identity(identity);
        }
        if self.spreads_connections {
            builder = builder.dns_resolver(Arc::new(TakingTurns::default()));
        }
        Ok(Client { inner: builder.build().map_err(reason)?, proxies })
    }
}

/// A pool of connections, which its clones share.
#[derive(Clone, derive_more::Debug)]
#[debug("Client")]
pub struct Client {
    inner: reqwest::Client,
    proxies: Arc<Proxies>,
}

impl Client {
    /// Begins a `GET`.
    pub fn get(&self, url: &Url) -> Request {
        self.request(Method::GET, url)
    }

    /// Begins a `POST`.
    pub fn post(&self, url: &Url, body: impl Into<Vec<u8>>) -> Request {
        self.request(Method::POST, url).with(|builder| builder.body(body.into()))
    }

    /// The client for a library that makes its own requests. Fails if the proxy for this URL cannot be used.
    pub fn for_library(&self, url: &Url) -> Result<&reqwest::Client, String> {
        self.proxies.address_for(url).map(|_| &self.inner)
    }

    fn request(&self, method: Method, url: &Url) -> Request {
        Request { builder: self.inner.request(method, url.clone()), proxy: self.proxies.address_for(url) }
    }
}

/// A request that has not been sent.
#[must_use]
pub struct Request {
    builder: reqwest::RequestBuilder,
    proxy: Result<Option<String>, String>,
}

impl Request {
    /// Adds a header. An invalid value makes [`Self::send`] fail.
    pub fn header(self, name: &'static str, value: &str) -> Self {
        self.with(|builder| builder.header(HeaderName::from_static(name), value))
    }

    /// Logs in with a password (RFC 7617).
    pub fn basic_auth(self, user: &str, password: &str) -> Self {
        self.with(|builder| builder.basic_auth(user, Some(password)))
    }

    /// Logs in with a token (RFC 6750).
    pub fn bearer_auth(self, token: &str) -> Self {
        self.with(|builder| builder.bearer_auth(token))
    }

    /// Waits for the head of the response, whatever its status.
    pub async fn send(self) -> Result<Response, RequestError> {
        let proxy = self.proxy?;
        match (self.builder.send().await, proxy) {
            (Ok(response), Some(proxy)) if response.status() == StatusCode::PROXY_AUTHENTICATION_REQUIRED => {
                Err(format!("through the proxy {proxy}: proxy authorization required").into())
            }
            (Ok(response), _) => Ok(Response(response)),
            (Err(error), proxy) => {
                let has_unknown_issuer = has_unknown_issuer(&error);
                let way = proxy.map(|proxy| format!("through the proxy {proxy}: ")).unwrap_or_default();
                Err(RequestError { reason: way + &reason(error), has_unknown_issuer })
            }
        }
    }

    fn with(self, change: impl FnOnce(reqwest::RequestBuilder) -> reqwest::RequestBuilder) -> Self {
        Request { builder: change(self.builder), proxy: self.proxy }
    }
}

/// Why a request has failed.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub struct RequestError {
    /// A message for the operator.
    pub reason: String,
    /// Whether the server's certificate was refused because none of the trusted CAs has issued it.
    pub has_unknown_issuer: bool,
}

impl From<String> for RequestError {
    fn from(reason: String) -> Self {
        RequestError { reason, has_unknown_issuer: false }
    }
}

impl From<RequestError> for String {
    fn from(error: RequestError) -> Self {
        error.reason
    }
}

/// A response whose body has not been read.
pub struct Response(reqwest::Response);

impl Response {
    /// Returns the response's status code.
    pub fn status(&self) -> StatusCode {
        self.0.status()
    }

    /// Returns the response's headers.
    pub fn headers(&self) -> &HeaderMap {
        self.0.headers()
    }

    /// Reads the body. `None` if it is longer than the limit.
    pub async fn body(mut self, bytes_max: usize) -> Result<Option<Vec<u8>>, String> {
        let mut body = Vec::new();
        while let Some(chunk) = self.0.chunk().await.map_err(reason)? {
            if body.len() + chunk.len() > bytes_max {
                return Ok(None);
            }
            body.extend_from_slice(&chunk);
        }
        Ok(Some(body))
    }
}

/// Begins HTTP/1.1 on a connection that the caller has made, as with [`dial`](crate::dial). The second value must run
/// in a task.
pub async fn over<S, B>(socket: S) -> hyper::Result<(http1::SendRequest<B>, http1::Connection<TokioIo<S>, B>)>
where
    S: AsyncRead + AsyncWrite + Unpin,
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + 'static,
{
    http1::handshake(TokioIo::new(socket)).await
}

/// Formats the error with its causes, since reqwest's own message says only that the request failed.
fn reason(error: reqwest::Error) -> String {
    let error = error.without_url();
    let causes = std::iter::successors(Some(&error as &dyn Error), |error| (*error).source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

/// Looks for rustls's refusal of an unknown issuer among the causes of an error.
fn has_unknown_issuer(error: &(dyn Error + 'static)) -> bool {
    if let Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) = error.downcast_ref() {
        return true;
    }
    // The `source` of an I/O error skips the error that it wraps, which is where rustls's is.
    match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(wrapped) => has_unknown_issuer(wrapped),
        None => error.source().is_some_and(has_unknown_issuer),
    }
}

/// A resolver that rotates the system resolver's results, so that each look-up puts another address first.
#[derive(Default)]
struct TakingTurns(AtomicUsize);

impl Resolve for TakingTurns {
    fn resolve(&self, name: Name) -> Resolving {
        let turn = self.0.fetch_add(1, Relaxed);
        Box::pin(async move {
            let mut addresses: Vec<_> = tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            let first = turn.checked_rem(addresses.len()).unwrap_or(0);
            addresses.rotate_left(first);
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}
