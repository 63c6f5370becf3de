//! Reads a request's `Host` header and its body, and sets the limit on its fields.

use bytes::Bytes;
use hyper::HeaderMap;
use hyper::body::Body;
use hyper::header::{HOST, ORIGIN};
use hyper::http::uri::Authority;
use std::future::poll_fn;
use std::pin::Pin;

/// The most fields of a query or a form. Each takes far more memory than its text.
pub const FIELDS_MAX: usize = 256;

/// The `Host` header.
#[derive(Debug, PartialEq, Eq)]
pub struct Host {
    /// The host's name in lower case, without a port or the brackets of an IPv6 address.
    pub name: String,
    authority: Authority,
}

impl Host {
    /// The HTTPS address of a path at this host.
    pub fn url(&self, path: &str) -> String {
        format!("https://{}{path}", self.authority)
    }

    /// Whether the request comes from a page that this host served over HTTPS.
    pub fn is_origin_of(&self, headers: &HeaderMap) -> bool {
        let origin = headers.get(ORIGIN).and_then(|origin| origin.to_str().ok()?.strip_prefix("https://"));
        origin.is_some_and(|origin| self.authority == origin)
    }
}

/// None unless there is exactly one well-formed `Host`.
pub fn host(headers: &HeaderMap) -> Option<Host> {
    let mut all = headers.get_all(HOST).iter();
    let (Some(only), None) = (all.next(), all.next()) else { return None };
    let authority = Authority::try_from(only.as_bytes()).ok().filter(|authority| !authority.as_str().contains('@'))?;
    Some(Host { name: authority.host().trim_matches(['[', ']']).to_ascii_lowercase(), authority })
}

/// Reads a whole body, or returns `None` if it is too long or truncated. The pieces are copied into one buffer as they
/// arrive, because small pieces kept separately would take many times their size in memory.
pub async fn read_body(mut body: impl Body<Data = Bytes> + Unpin, bytes_max: usize) -> Option<Bytes> {
    let mut bytes = Vec::new();
    while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
        let piece = frame.ok()?.into_data().unwrap_or_default();
        if bytes.len() + piece.len() > bytes_max {
            return None;
        }
        bytes.extend_from_slice(&piece);
    }
    Some(bytes.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::header::{HeaderName, HeaderValue};

    fn headers(all: &[(HeaderName, &str)]) -> HeaderMap {
        all.iter().map(|(name, value)| (name.clone(), HeaderValue::from_bytes(value.as_bytes()).unwrap())).collect()
    }

    #[test]
    fn a_host_is_one_name() {
        let name = |value| host(&headers(&[(HOST, value)])).map(|host| host.name);
        assert_eq!(name("LocalHost:9093").as_deref(), Some("localhost"));
        assert_eq!(name("[::1]:9093").as_deref(), Some("::1"));
        for malformed in ["", "a.example@localhost", "localhost/x", "a b"] {
            assert_eq!(name(malformed), None, "{malformed}");
        }
        assert_eq!(host(&headers(&[])), None);
        assert_eq!(host(&headers(&[(HOST, "localhost"), (HOST, "a.example")])), None);
    }

    #[test]
    fn our_origin_has_our_scheme_name_and_port() {
        let ours = host(&headers(&[(HOST, "a.example:9097")])).unwrap();
        assert!(ours.is_origin_of(&headers(&[(ORIGIN, "https://a.example:9097")])));
        for other in ["http://a.example:9097", "https://a.example", "https://b.a.example:9097", "null"] {
            assert!(!ours.is_origin_of(&headers(&[(ORIGIN, other)])), "{other}");
        }
        assert!(!ours.is_origin_of(&headers(&[])));
    }
}
