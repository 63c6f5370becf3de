//! Keeps web sites from reading a listener that needs no login.
//!
//! A site can point its own name at the listener's address (DNS rebinding), and its scripts then share an origin with
//! the listener. Such a request has no `Origin` and, without TLS, no `Sec-Fetch-*` header, but it does have the site's
//! name as its `Host`. Command-line tools and probes may use any host name, so only browsers are restricted to the
//! names that we know.

use crate::request::host;
use hyper::HeaderMap;
use hyper::header::{ACCEPT_LANGUAGE, USER_AGENT};
use std::net::IpAddr;

/// Whether a browser has addressed us by a name that a stranger may control. `hosts` must be in lower case.
pub fn may_be_rebound(headers: &HeaderMap, hosts: &[String]) -> bool {
    let is_known = |name: &str| {
        let name = name.strip_suffix('.').unwrap_or(name);
        name.parse::<IpAddr>().is_ok()
            || name.rsplit('.').next() == Some("localhost")
            || hosts.iter().any(|host| host == name)
    };
    is_browser(headers) && !host(headers).is_some_and(|host| is_known(&host.name))
}

fn is_browser(headers: &HeaderMap) -> bool {
    let agent = headers.get(USER_AGENT).map(|agent| String::from_utf8_lossy(agent.as_bytes())).unwrap_or_default();
    // PowerShell and many monitors begin with `Mozilla/` too, but name no engine.
    let is_script = !agent.contains("Gecko") && (agent.contains("PowerShell/") || agent.contains("(compatible;"));
    // Firefox lets a page choose its `User-Agent`, but not remove `Accept-Language`. Node.js sends a language too, but
    // also `Sec-Fetch-Mode`, which no page can set.
    let has_language = headers.contains_key(ACCEPT_LANGUAGE) && !headers.contains_key("sec-fetch-mode");
    agent.starts_with("Mozilla/") && !is_script || has_language
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHROME: &str =
        "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0 Safari/537.36";

    fn is_refused(headers: &[(&'static str, &str)]) -> bool {
        let headers = headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        may_be_rebound(&headers.collect(), &["node.acme.example".into()])
    }

    #[test]
    fn a_browser_needs_a_name_that_no_stranger_controls() {
        let refused = |host| is_refused(&[("host", host), ("user-agent", CHROME)]);
        assert!(
            !["127.0.0.1:9096", "10.0.0.7", "[::1]:9096", "localhost", "a.localhost:1", "NODE.acme.example."]
                .map(refused)
                .contains(&true)
        );
        assert!(
            ["site.example:9096", "localhost.site.example", "127.0.0.1.site.example", "acme.example", ""]
                .into_iter()
                .all(refused)
        );
        assert!(is_refused(&[("host", "site.example"), ("user-agent", "curl/8.14.1"), ("accept-language", "")]));
    }

    #[test]
    fn scripts_and_probes_use_any_name() {
        for agent in [
            "curl/8.14.1",
            "kube-probe/1.33",
            "Prometheus/3.5.0",
            "Mozilla/5.0 (Windows NT; Windows NT 10.0; en-US) WindowsPowerShell/5.1.19041.4522",
            "Mozilla/5.0 (Linux; Debian GNU/Linux 13; en-US) PowerShell/7.5.2",
            "Mozilla/5.0 (compatible; monitor/2.0)",
        ] {
            assert!(!is_refused(&[("host", "site.example"), ("user-agent", agent)]), "{agent}");
        }
        assert!(!is_refused(&[("host", "site.example"), ("accept-language", "*"), ("sec-fetch-mode", "cors")]));
        assert!(!is_refused(&[]));
    }
}
