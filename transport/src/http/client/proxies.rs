//! This module chooses the proxy for an HTTP request.
//!
//! It follows the environment variables that curl and the cloud providers' own tools read.

use crate::proxy::{Proxy, is_exempt, is_loopback, variable};
use hyper::header::HeaderValue;
use hyper::http::uri::Authority;
use reqwest::Url;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

/// The proxies for `https` and `http` URLs. The default has none.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("Proxies")]
pub struct Proxies {
    secure: Option<Configured>,
    plain: Option<Configured>,
    /// `NO_PROXY`.
    exempt: String,
}

/// A variable's proxy, or why it cannot be used. That matters only to the requests that would take it.
type Configured = Result<Endpoint, String>;

#[derive(Clone)]
struct Endpoint {
    /// Without the login.
    url: Url,
    /// `host:port`.
    address: String,
    login: Option<HeaderValue>,
}

impl Proxies {
    /// Reads the proxies from this process's environment.
    pub fn of_process() -> Self {
        Self::read(|name| std::env::var(name).ok())
    }

    /// Reads `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY`, also in lower case.
    pub fn read(environment: impl Fn(&str) -> Option<String>) -> Self {
        let configured = |own| {
            let (name, setting) =
                [own, "ALL_PROXY"].into_iter().find_map(|name| Some((name, variable(&environment, name)?)))?;
            Some(Endpoint::parse(&setting).map_err(|reason| {
                format!("{name} {reason}. Set it to http://HOST:PORT, or to http://USER:PASSWORD@HOST:PORT")
            }))
        };
        let exempt = variable(&environment, "NO_PROXY").unwrap_or_default();
        Proxies { secure: configured("HTTPS_PROXY"), plain: configured("HTTP_PROXY"), exempt }
    }

    /// The `host:port` of the proxy for this URL, if it has one. Fails if that proxy's variable cannot be used.
    pub fn address_for(&self, url: &Url) -> Result<Option<String>, String> {
        match self.for_scheme(url.scheme()).filter(|_| !self.is_direct(url)) {
            None => Ok(None),
            Some(Ok(endpoint)) => Ok(Some(endpoint.address.clone())),
            Some(Err(reason)) => Err(reason.clone()),
        }
    }

    /// Whether even a client of `http` URLs needs CAs, for its proxy.
    pub(super) fn is_tls_for_plain_requests(&self) -> bool {
        matches!(&self.plain, Some(Ok(endpoint)) if endpoint.url.scheme() == "https")
    }

    /// Expresses this choice of proxies as rules for reqwest.
    pub(super) fn rules(self: &Arc<Self>) -> impl Iterator<Item = reqwest::Proxy> {
        ["https", "http"].into_iter().filter_map(|scheme| {
            let Some(Ok(Endpoint { url: proxy, login, .. })) = self.for_scheme(scheme).cloned() else { return None };
            let proxies = self.clone();
            let rule = reqwest::Proxy::custom(move |url| {
                (url.scheme() == scheme && !proxies.is_direct(url)).then(|| proxy.clone())
            });
            Some(match login {
                Some(login) => rule.custom_http_auth(login),
                None => rule,
            })
        })
    }

    fn for_scheme(&self, scheme: &str) -> Option<&Configured> {
        if scheme == "https" { self.secure.as_ref() } else { self.plain.as_ref() }
    }

    fn is_direct(&self, url: &Url) -> bool {
        let host = url.host_str().unwrap_or_default();
        let target = format!("{host}:{}", url.port_or_known_default().unwrap_or_default()).parse::<Authority>();
        is_loopback(host) || is_link_local(host) || target.is_ok_and(|target| is_exempt(&target, &self.exempt))
    }
}

impl Endpoint {
    fn parse(setting: &str) -> Result<Self, &'static str> {
        let (scheme, rest) = setting.split_once("://").unwrap_or(("http", setting));
        let (scheme, default_port) = match scheme.to_ascii_lowercase().as_str() {
            "http" => ("http", 80),
            "https" => ("https", 443),
            _ => return Err("does not begin with http:// or https://, and other kinds of proxy are not supported"),
        };
        let proxy = Proxy::parse_without_scheme(rest, default_port)?;
        let url = Url::parse(&format!("{scheme}://{}", proxy.address)).map_err(|_| "names no host")?;
        let mut login = proxy.login().map(HeaderValue::try_from).transpose().map_err(|_| "has an invalid login")?;
        login.iter_mut().for_each(|login| login.set_sensitive(true));
        Ok(Endpoint { url, address: proxy.address, login })
    }
}

/// Returns whether a host is link-local or a cloud's metadata service, where a machine gets its credentials. Such a
/// host must be reached directly: a proxy would see the credentials, or fetch those of its own machine.
fn is_link_local(host: &str) -> bool {
    let is_amazons = |ip: Ipv6Addr| ip.segments()[..2] == [0xfd00, 0xec2];
    match host.trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V4(ip)) => ip.is_link_local(),
        Ok(IpAddr::V6(ip)) => ip.is_unicast_link_local() || is_amazons(ip),
        Err(_) => host == "metadata.google.internal",
    }
}
