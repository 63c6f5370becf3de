//! Parses the cookies, queries and forms that a browser sends.

use axum::http::HeaderMap;
use axum::http::header::COOKIE;
use std::str::FromStr;
use waybill_http::FIELDS_MAX;

pub(crate) fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    // Split as bytes: other applications on this host may have cookies that are not ASCII.
    let mut pairs = headers.get_all(COOKIE).iter().flat_map(|header| header.as_bytes().split(|byte| *byte == b';'));
    pairs.find_map(|pair| str::from_utf8(pair).ok()?.trim().strip_prefix(name)?.strip_prefix('='))
}

/// The fields of a query or a form.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fields(Vec<(String, String)>);

/// The named field is not a whole number.
#[derive(Debug, thiserror::Error)]
#[error("The {0} must be a whole number, 0 or more.")]
pub(crate) struct NotANumber(String);

/// Pages use strings as errors, and show them in place of their content.
impl From<NotANumber> for String {
    fn from(error: NotANumber) -> Self {
        error.to_string()
    }
}

impl Fields {
    pub fn parse(encoded: &[u8]) -> Self {
        Fields(form_urlencoded::parse(encoded).into_owned().take(FIELDS_MAX).collect())
    }

    /// Empty if the field is missing.
    pub fn text(&self, name: &str) -> &str {
        self.0.iter().find(|(known, _)| known == name).map_or("", |(_, value)| value)
    }

    /// Returns the words of a field that separates them by commas or spaces.
    pub fn list(&self, name: &str) -> Vec<String> {
        self.text(name).split([',', ' ']).filter(|word| !word.is_empty()).map(str::to_owned).collect()
    }

    pub fn number<T: FromStr>(&self, name: &str) -> Result<T, NotANumber> {
        self.text(name).trim().parse().map_err(|_| NotANumber(name.to_owned()))
    }

    /// Like [`Self::number`], for a field that may be left empty.
    pub fn optional<T: FromStr>(&self, name: &str) -> Result<Option<T>, NotANumber> {
        if self.text(name).trim().is_empty() { Ok(None) } else { self.number(name).map(Some) }
    }

    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }

    /// `path` with these fields as its query, some of them replaced. An empty value removes its field.
    pub fn link_with(&self, path: &str, replaced: &[(&str, &str)]) -> String {
        let others = self.pairs().filter(|(known, _)| replaced.iter().all(|(name, _)| known != name));
        link(path, &Vec::from_iter(others.chain(replaced.iter().copied().filter(|(_, value)| !value.is_empty()))))
    }

    /// Where to go after a form. Anything but one of our own pages means the overview.
    pub fn next(&self) -> &str {
        let next = self.text("next");
        if next.starts_with("/ui/") && next.bytes().all(|byte| byte.is_ascii_graphic()) { next } else { "/" }
    }
}

pub(crate) fn link(path: &str, query: &[(&str, &str)]) -> String {
    format!("{path}?{}", form_urlencoded::Serializer::new(String::new()).extend_pairs(query).finish())
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::header::{HeaderName, HeaderValue};

    fn headers(all: &[(HeaderName, &str)]) -> HeaderMap {
        all.iter().map(|(name, value)| (name.clone(), HeaderValue::from_bytes(value.as_bytes()).unwrap())).collect()
    }

    #[test]
    fn a_cookie_is_found_by_its_whole_name() {
        assert_eq!(cookie(&headers(&[(COOKIE, "id-12=no; drink=café; id-1=yes")]), "id-1"), Some("yes"));
    }

    #[test]
    fn a_form_leads_only_to_our_pages() {
        let next = |to| Fields::parse(&link("", &[("next", to)]).as_bytes()[1..]).next().to_owned();
        assert_eq!(next("/ui/topic?name=a&page=2"), "/ui/topic?name=a&page=2");
        for other in ["", "//a.example/ui/", "https://a.example/ui/", "/\\a.example", "/ui/\r\nSet-Cookie: a=b"] {
            assert_eq!(next(other), "/", "{other}");
        }
    }
}
