//! Responses. All of them carry the same security headers.

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue, LOCATION};
use hyper::{Response, StatusCode};
use maud::Markup;

pub(crate) type Reply = Response<Full<Bytes>>;

const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; \
         base-uri 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    // With `no-referrer`, browsers would send `Origin: null` with our own forms.
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

pub(super) fn new(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Reply {
    let mut reply = Response::new(Full::new(body.into()));
    *reply.status_mut() = status;
    for (name, value) in HEADERS {
        reply.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    with(reply, CONTENT_TYPE, content_type)
}

/// Adds a header, unless the value has control characters.
pub(super) fn with(mut reply: Reply, name: HeaderName, value: &str) -> Reply {
    if let Ok(value) = HeaderValue::from_str(value) {
        reply.headers_mut().insert(name, value);
    }
    reply
}

pub(super) fn html(status: StatusCode, page: Markup) -> Reply {
    new(status, "text/html; charset=utf-8", page.into_string())
}

pub(super) fn text(status: StatusCode, sentence: &str) -> Reply {
    new(status, "text/plain; charset=utf-8", format!("{sentence}\n"))
}

pub(super) fn redirect(to: &str) -> Reply {
    with(text(StatusCode::SEE_OTHER, "See other."), LOCATION, to)
}

pub(super) fn unknown_host(advice: &str) -> Reply {
    text(StatusCode::MISDIRECTED_REQUEST, &format!("Unknown host name. {advice}"))
}

/// The page's static files. They are compiled in, and say nothing about the node.
pub(super) fn asset(path: &str) -> Option<Reply> {
    let (content_type, body) = match path {
        "/ui/page.css" => ("text/css; charset=utf-8", include_str!("assets/page.css")),
        "/ui/page.js" => ("text/javascript; charset=utf-8", include_str!("assets/page.js")),
        "/ui/icon.svg" => ("image/svg+xml", include_str!("assets/icon.svg")),
        _ => return None,
    };
    Some(new(StatusCode::OK, content_type, body))
}
