//! Parses a request's path and query into a route.

use crate::error::{Code, Error};
use hyper::{Method, Uri};
use percent_encoding::percent_decode_str;
use waybill_http::FIELDS_MAX;
use waybill_protocol::batch::SchemaId;

/// A request, without its body.
#[derive(Debug, PartialEq, Eq)]
pub struct Asked {
    /// The organisation that `/contexts/.NAME` names.
    pub context: Option<String>,
    pub route: Route,
    query: Vec<(String, String)>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Route {
    Root,
    Contexts,
    Types,
    Schemas,
    Id(SchemaId, OfId),
    Subjects,
    Versions(String),
    /// One version of a subject. `None` means the latest version.
    Version(String, Option<i32>, OfVersion),
    /// Finds the version that has the schema in the body.
    Lookup(String),
    /// The configuration of a subject, or of the whole registry.
    Config(Option<String>),
    Mode,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OfId {
    Whole,
    Text,
    Subjects,
    Versions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OfVersion {
    Whole,
    Text,
    ReferencedBy,
}

impl Asked {
    pub fn parse(method: &Method, uri: &Uri) -> Result<Self, Error> {
        let segments = uri.path().split('/').filter(|segment| !segment.is_empty());
        let decoded: Vec<_> = segments.map(|segment| percent_decode_str(segment).decode_utf8_lossy()).collect();
        let segments: Vec<&str> = decoded.iter().map(AsRef::as_ref).collect();
        let (context, path) = match &segments[..] {
            ["contexts", context, path @ ..] => (context_name(context), path),
            path => (None, path),
        };
        let route = match (method.as_str(), path) {
            ("GET" | "HEAD", path) => Route::of(path)?,
            ("POST", ["subjects", subject]) => Route::Lookup((*subject).into()),
            _ => {
                let message =
                    "this registry is read-only: register schemas in your own, from which they travel with records";
                return Err(Code::ReadOnly.because(message));
            }
        };
        let query = url::form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
        let query = query.into_owned().take(FIELDS_MAX).collect();
        Ok(Asked { context: context.map(str::to_owned), route, query })
    }

    /// Returns a query parameter. An empty value counts as absent, since clients send it that way.
    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.query.iter().find(|(given, value)| given == name && !value.is_empty()).map(|(_, value)| value.as_str())
    }
}

impl Route {
    fn of(path: &[&str]) -> Result<Self, Error> {
        let no_route = || Code::NoRoute.because("HTTP 404 Not Found");
        Ok(match *path {
            [] => Route::Root,
            ["contexts"] => Route::Contexts,
            ["schemas"] => Route::Schemas,
            ["schemas", "types"] => Route::Types,
            ["schemas", kind @ ("ids" | "guids"), id, ref rest @ ..] => {
                let id = if kind == "ids" {
                    id.parse().ok().map(SchemaId::Number)
                } else {
                    id.parse().ok().map(SchemaId::Guid)
                };
                let of = match rest {
                    [] => OfId::Whole,
                    ["schema"] => OfId::Text,
                    ["subjects"] => OfId::Subjects,
                    ["versions"] => OfId::Versions,
                    _ => return Err(no_route()),
                };
                Route::Id(id.ok_or_else(|| Code::NoSchema.because("that is not the id of a schema"))?, of)
            }
            ["subjects"] => Route::Subjects,
            ["subjects", subject, "versions"] => Route::Versions(subject.into()),
            ["subjects", subject, "versions", version, ref rest @ ..] => {
                let of = match rest {
                    [] => OfVersion::Whole,
                    ["schema"] => OfVersion::Text,
                    ["referencedby"] => OfVersion::ReferencedBy,
                    _ => return Err(no_route()),
                };
                let version = match (version, version.parse()) {
                    ("latest" | "-1", _) => None,
                    (_, Ok(number @ 1..)) => Some(number),
                    _ => return Err(Code::InvalidVersion.because("a version is a number from 1, or latest")),
                };
                Route::Version(subject.into(), version, of)
            }
            ["config"] => Route::Config(None),
            ["config", subject] => Route::Config(Some(subject.into())),
            ["mode"] | ["mode", _] => Route::Mode,
            _ => return Err(no_route()),
        })
    }
}

/// Splits a subject such as `:.acme:address` into its context and its name.
pub fn split_context(subject: &str) -> (Option<&str>, &str) {
    let Some(rest) = subject.strip_prefix(":.") else { return (None, subject) };
    let (context, name) = rest.split_once(':').unwrap_or((rest, ""));
    (context_name(context), name)
}

/// `None` for the default context, which is written `.`.
fn context_name(written: &str) -> Option<&str> {
    Some(written.trim_matches(':').trim_start_matches('.')).filter(|name| !name.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn parse(method: Method, uri: &str) -> Result<(Option<String>, Route), Code> {
        Asked::parse(&method, &uri.parse().unwrap()).map(|it| (it.context, it.route)).map_err(|error| error.code)
    }

    #[test]
    fn a_context_may_come_before_any_path() {
        for context in [".acme", "acme", ":.acme:", "%3A.acme%3A"] {
            let asked = parse(Method::GET, &format!("/contexts/{context}//schemas/ids/7?subject="));
            assert_eq!(asked, Ok((Some("acme".into()), Route::Id(SchemaId::Number(7), OfId::Whole))));
        }
        assert_eq!(parse(Method::GET, "/contexts/./subjects/"), Ok((None, Route::Subjects)));
        assert_eq!([":.a::.b:c", ":.:c", "a:b"].map(split_context), [(Some("a"), ":.b:c"), (None, "c"), (None, "a:b")]);
    }

    #[test]
    fn what_is_wrong_gets_confluents_code() {
        assert_eq!(parse(Method::POST, "/subjects/a/versions"), Err(Code::ReadOnly));
        assert_eq!(parse(Method::DELETE, "/subjects/a"), Err(Code::ReadOnly));
        assert_eq!(parse(Method::GET, "/subjects/a/versions/0"), Err(Code::InvalidVersion));
        assert_eq!(parse(Method::GET, "/schemas/ids/-1"), Err(Code::NoSchema));
        // Clients take this for "no association", and go on with the topic's name.
        assert_eq!(parse(Method::GET, "/associations/resources/-/orders"), Err(Code::NoRoute));
    }

    proptest! {
        #[test]
        fn any_subject_survives_its_encoding(subject in ".{1,20}") {
            let encoded = percent_encoding::utf8_percent_encode(&subject, percent_encoding::NON_ALPHANUMERIC);
            let asked = parse(Method::GET, &format!("/subjects/{encoded}/versions/latest"));
            prop_assert_eq!(asked, Ok((None, Route::Version(subject.clone(), None, OfVersion::Whole))));
            let qualified = format!(":.acme:{subject}");
            prop_assert_eq!(split_context(&qualified), (Some("acme"), subject.as_str()));
        }
    }
}
