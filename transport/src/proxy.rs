//! This module finds the HTTP proxy that the environment names, and opens tunnels through it.
//!
//! The tunnels use the CONNECT method (RFC 9110, section 9.3.6).

use crate::error::DialError;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::Uri;
use hyper::http::uri::Authority;
use hyper_util::client::proxy::matcher::Matcher;
use percent_encoding::percent_decode_str;
use std::net::IpAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const ANSWER_BYTES_MAX: usize = 16 << 10;
const HEADERS_MAX: usize = 64;

/// A proxy. It has no `Debug`, which would show the password.
pub(crate) struct Proxy {
    /// `host:port`.
    pub address: String,
    /// `user:password` in Base64.
    credentials: Option<String>,
}

impl Proxy {
    /// The proxy through which `address` is dialled, if any.
    pub fn for_address(address: &str, environment: impl Fn(&str) -> Option<String>) -> Result<Option<Self>, DialError> {
        let Some(setting) = variable(&environment, "HTTPS_PROXY") else { return Ok(None) };
        // Parsing the address also keeps line breaks out of the CONNECT request.
        let target: Authority = address.parse().map_err(|_| DialError::UnknownName { address: address.into() })?;
        if is_loopback(target.host()) || is_exempt(&target, &variable(&environment, "NO_PROXY").unwrap_or_default()) {
            return Ok(None);
        }
        Self::parse(&setting).map(Some).map_err(|reason| DialError::ProxySetting { reason })
    }

    fn parse(setting: &str) -> Result<Self, &'static str> {
        let rest = match setting.split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => rest,
            Some(_) => return Err("does not begin with http://, and other kinds of proxy are not supported"),
            None => setting,
        };
        Self::parse_without_scheme(rest, 80)
    }

    /// Parses a proxy's setting after its scheme. Everything before the last `@` is taken as credentials. A URL parser
    /// would mistake part of a password that contains `/` or `@` for the host, and errors would then show it.
    pub fn parse_without_scheme(rest: &str, default_port: u16) -> Result<Self, &'static str> {
        let (user, place) = rest.rsplit_once('@').map_or((None, rest), |(user, place)| (Some(user), place));
        let place: Authority = place.trim_end_matches('/').parse().map_err(|_| "names no host")?;
        let port = if place == *place.host() { default_port } else { place.port_u16().ok_or("has an invalid port")? };
        let credentials = user.map(|user| {
            let colon = (!user.contains(':')).then_some(b':');
            STANDARD.encode(percent_decode_str(user).chain(colon).collect::<Vec<_>>())
        });
        Ok(Proxy { address: format!("{}:{port}", place.host()), credentials })
    }

    /// The value of `Proxy-Authorization`.
    pub fn login(&self) -> Option<String> {
        self.credentials.as_ref().map(|encoded| format!("Basic {encoded}"))
    }

    /// Turns a connection to the proxy into one to `address`.
    pub async fn open_tunnel(&self, stream: &mut TcpStream, address: &str) -> Result<(), DialError> {
        let login = self.login().map(|login| format!("Proxy-Authorization: {login}\r\n"));
        let request = format!("CONNECT {address} HTTP/1.1\r\nHost: {address}\r\n{}\r\n", login.unwrap_or_default());
        stream.write_all(request.as_bytes()).await.map_err(|error| self.failed(address, error))?;
        let proxy = self.address.clone();
        match read_status(stream).await.map_err(|reason| self.failed(address, reason))? {
            200..300 => Ok(()),
            407 if self.credentials.is_some() => Err(DialError::ProxyRefusesPassword { proxy }),
            407 => Err(DialError::ProxyWantsPassword { proxy }),
            403 => Err(DialError::ProxyRefusesTarget { proxy, address: address.into() }),
            status => Err(self.failed(address, format!("it answers with status {status}"))),
        }
    }

    pub fn failed(&self, address: &str, reason: impl ToString) -> DialError {
        DialError::ProxyFailed { proxy: self.address.clone(), address: address.into(), reason: reason.to_string() }
    }
}

/// Takes the head of an answer off the stream, and no byte of the tunnel behind it.
async fn read_status(stream: &mut TcpStream) -> Result<u16, &'static str> {
    const CLOSED: &str = "it has closed the connection";
    let mut head = vec![0; ANSWER_BYTES_MAX];
    let mut taken = 0;
    while taken < head.len() {
        let seen = taken + stream.peek(&mut head[taken..]).await.ok().filter(|bytes| *bytes > 0).ok_or(CLOSED)?;
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut answer = httparse::Response::new(&mut headers);
        let (end, status) = match answer.parse(&head[..seen]).map_err(|_| "its answer is not HTTP")? {
            httparse::Status::Complete(end) => (end, answer.code),
            httparse::Status::Partial => (seen, None),
        };
        taken += stream.read_exact(&mut head[taken..end]).await.map_err(|_| CLOSED)?;
        if let Some(status) = status {
            return Ok(status);
        }
    }
    Err("its answer is too long")
}

/// The value of a variable, or of its name in lower case. A blank one counts as unset.
pub(crate) fn variable(environment: impl Fn(&str) -> Option<String>, name: &str) -> Option<String> {
    let values = [environment(name), environment(&name.to_ascii_lowercase())];
    values.into_iter().flatten().map(|text| text.trim().to_owned()).find(|text| !text.is_empty())
}

/// Whether a URL's host is `localhost` or a loopback address. No proxy is used for such a host.
pub fn is_loopback(host: &str) -> bool {
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    ip.map_or_else(|_| host.eq_ignore_ascii_case("localhost"), |ip| ip.to_canonical().is_loopback())
}

/// Whether `NO_PROXY` lists the target: by `*`, a domain, an IP address or range, or as `host:port`.
pub(crate) fn is_exempt(target: &Authority, list: &str) -> bool {
    let entries: Vec<&str> = list.split([',', ' ']).map(|entry| entry.strip_prefix("*.").unwrap_or(entry)).collect();
    // The matcher only says whether it would use a proxy, so any will do.
    let matcher = Matcher::builder().https("http://proxy").no(entries.join(",")).build_lossy();
    entries.iter().any(|entry| *entry == "*" || target == entry)
        || format!("https://{target}").parse::<Uri>().is_ok_and(|uri| matcher.intercept(&uri).is_none())
}

#[cfg(test)]
mod tests {
    use super::*;
    use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    fn proxy_for(address: &str, variables: &[(&str, &str)]) -> Result<Option<String>, DialError> {
        let environment = |name: &str| variables.iter().find(|(known, _)| *known == name).map(|it| it.1.to_owned());
        Ok(Proxy::for_address(address, environment)?.map(|proxy| proxy.address))
    }

    #[test]
    fn loopback_and_what_no_proxy_lists_are_dialled_directly() {
        let list = "corp.example, *.lab.example,10.0.0.0/8 one.example:9094,fd00::1";
        let variables = [("HTTPS_PROXY", ""), ("https_proxy", "gate:3128"), ("no_proxy", list)];
        let direct = ["127.0.0.2:1", "[::1]:1", "LOCALHOST:1", "a.corp.example:1", "a.lab.example:1", "10.1.2.3:1"];
        for address in direct.into_iter().chain(["one.example:9094", "[fd00::1]:1"]) {
            assert_eq!(proxy_for(address, &variables).unwrap(), None, "{address}");
        }
        for address in ["xcorp.example:1", "11.1.2.3:1", "one.example:443", "[fd00::2]:1"] {
            assert_eq!(proxy_for(address, &variables).unwrap().as_deref(), Some("gate:3128"), "{address}");
        }
        assert_eq!(proxy_for("11.1.2.3:1", &[("HTTPS_PROXY", "gate"), ("NO_PROXY", "*")]).unwrap(), None);
        assert_eq!(proxy_for("11.1.2.3:1", &[("HTTP_PROXY", "gate")]).unwrap(), None);
        assert!(proxy_for("a:1\r\nX: y", &variables).is_err());
    }

    #[test]
    fn a_setting_that_cannot_be_used_is_refused_without_being_shown() {
        for setting in ["socks5://u:secret@gate:1", "https://u:secret@gate", "u:secret", "u:secret@", "gate:70000"] {
            let error = proxy_for("acme:1", &[("HTTPS_PROXY", setting)]).unwrap_err();
            assert!(matches!(error, DialError::ProxySetting { .. }) && !error.to_string().contains("secret"));
        }
        for (setting, address) in [("HTTP://gate/", "gate:80"), ("http://[fd00::1]:8080", "[fd00::1]:8080")] {
            assert_eq!(Proxy::parse(setting).unwrap().address, address);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn any_password_arrives_as_it_is_and_stays_out_of_the_address(password in "[ -~äß]{0,20}") {
            let encoded = utf8_percent_encode(&password, NON_ALPHANUMERIC).to_string();
            for written in [encoded, password.replace('%', "%25")] {
                let proxy = Proxy::parse(&format!("http://user:{written}@gate:3128")).unwrap();
                prop_assert_eq!(proxy.address, "gate:3128");
                prop_assert_eq!(proxy.credentials, Some(STANDARD.encode(format!("user:{password}"))));
            }
        }

        #[test]
        fn any_setting_gives_a_host_and_a_port_or_an_error(setting in "(http://)?[a-c0-9:@/%\\[\\] ä]{0,16}") {
            if let Ok(proxy) = Proxy::parse(&setting) {
                prop_assert!(proxy.address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok()));
                prop_assert!(!proxy.address.contains('@'));
            }
        }
    }
}
