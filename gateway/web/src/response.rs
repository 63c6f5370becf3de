//! Builds the web page's responses, all of which carry the same security headers.

use crate::certificate;
use axum::body::Body;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_SECURITY_POLICY, CONTENT_TYPE, LOCATION};
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use maud::Markup;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use waybill_protocol::text::plain;

/// The separate checker of certificates.
pub(crate) const CHECKER: &str = "/ui/checker.html";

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

pub(crate) fn new(status: StatusCode, content_type: &'static str, body: Body) -> Response {
    (status, HEADERS, [(CONTENT_TYPE, content_type)], body).into_response()
}

/// Adds a header, unless the value has control characters.
pub(crate) fn with(mut response: Response, name: HeaderName, value: &str) -> Response {
    if let Ok(value) = HeaderValue::from_str(value) {
        response.headers_mut().append(name, value);
    }
    response
}

pub(crate) fn html(status: StatusCode, page: Markup) -> Response {
    new(status, "text/html; charset=utf-8", page.into_string().into())
}

pub(crate) fn text(status: StatusCode, sentence: &str) -> Response {
    new(status, "text/plain; charset=utf-8", format!("{sentence}\n").into())
}

/// Returns a file that the browser saves, and never shows. Its name (RFC 6266) is the last part of `name`, without the
/// characters that could disguise its extension.
pub(crate) fn attachment(name: &str, body: Body) -> Response {
    let leaf = plain(name.rsplit(['/', '\\']).find(|part| !part.trim_matches('.').is_empty()).unwrap_or("file"));
    let ascii = leaf.replace(|it: char| !it.is_ascii_alphanumeric() && !".-".contains(it), "_");
    let disposition =
        format!("attachment; filename=\"{ascii}\"; filename*=UTF-8''{}", utf8_percent_encode(&leaf, NON_ALPHANUMERIC));
    let response = with(new(StatusCode::OK, "application/octet-stream", body), CONTENT_DISPOSITION, &disposition);
    with(response, CONTENT_SECURITY_POLICY, "sandbox allow-downloads")
}

pub(crate) fn redirect(to: &str) -> Response {
    with(text(StatusCode::SEE_OTHER, "See other."), LOCATION, to)
}

pub(crate) fn unknown_host(advice: &str) -> Response {
    text(StatusCode::MISDIRECTED_REQUEST, &format!("Unknown host name. {advice}"))
}

/// The page's static files. They are compiled in, and say nothing about the node.
pub(crate) fn asset(path: &str) -> Option<Response> {
    let (content_type, body) = match path {
        "/ui/page.css" => ("text/css; charset=utf-8", include_str!("assets/page.css")),
        "/ui/page.js" => ("text/javascript; charset=utf-8", include_str!("assets/page.js")),
        "/ui/upload.js" => ("text/javascript; charset=utf-8", include_str!("assets/upload.js")),
        "/ui/icon.svg" => ("image/svg+xml", include_str!("assets/icon.svg")),
        CHECKER => return Some(checker()),
        _ => return None,
    };
    Some(new(StatusCode::OK, content_type, body.into()))
}

/// Serves the checker as a single file, which can be saved and used offline. Its script is therefore inline, and needs
/// a policy of its own that allows the script by its hash.
fn checker() -> Response {
    let mut response = new(StatusCode::OK, "text/html; charset=utf-8", certificate::checker().into());
    response.headers_mut().remove(CONTENT_SECURITY_POLICY);
    with(response, CONTENT_SECURITY_POLICY, &format!("{}; frame-ancestors 'none'", certificate::policy()))
}
