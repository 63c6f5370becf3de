//! The command line uses this module to turn an operation into an HTTP request, so that it never spells out a path.

use super::Operation;
use axum::http::Method;
use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::{self, Display};

/// An operation that the command line can send.
pub trait Request: Operation {
    /// Returns the HTTP request. By default it has no parameters and no body.
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>()
    }
}

/// A request that is answered in JSON.
pub trait Question: Request {
    /// The type of the node's response.
    type Answer: Serialize + DeserializeOwned;
}

/// The form in which the node writes a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Text for people.
    Table,
    /// JSON for programs.
    Json,
}

impl Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Format::Table => "table",
            Format::Json => "json",
        })
    }
}

/// An HTTP request without its headers, which differ between the HTTP port and a login.
#[derive(Clone, Debug)]
pub struct Encoded {
    /// GET or POST.
    pub method: Method,
    /// The path and the query.
    pub target: String,
    /// The body, which is empty for a GET.
    pub body: Bytes,
}

impl Encoded {
    /// Begins a request to an operation's path.
    pub(crate) fn of<T: Operation + ?Sized>() -> Self {
        Self::at_second_path_if::<T>(false)
    }

    /// Begins a request to an operation's [second path](super::Route::second_path), or else to its first.
    pub(crate) fn at_second_path_if<T: Operation + ?Sized>(has_optional_part: bool) -> Self {
        let route = T::ROUTE;
        debug_assert!(!has_optional_part || route.second_path.is_some(), "{} has no second path", route.path);
        let path = route.second_path.filter(|_| has_optional_part).unwrap_or(route.path);
        let method = if route.method == "POST" { Method::POST } else { Method::GET };
        Encoded { method, target: path.to_owned(), body: Bytes::new() }
    }

    /// Fills in the path's parameters, in order. Values are not escaped, because the node does not unescape them.
    pub(crate) fn parameters(mut self, values: impl IntoIterator<Item = impl Display>) -> Self {
        let mut values = values.into_iter();
        let filled = self.target.split('/').map(|segment| match segment.starts_with('{') {
            true => values.next().map_or_else(|| segment.to_owned(), |value| value.to_string()),
            false => segment.to_owned(),
        });
        self.target = filled.collect::<Vec<_>>().join("/");
        self
    }

    /// Adds `name=value` to the query, and escapes the value.
    pub(crate) fn query(self, name: &str, value: impl Display) -> Self {
        let value = value.to_string();
        self.literal(&format!("{name}={}", utf8_percent_encode(&value, NON_ALPHANUMERIC)))
    }

    /// Adds `name=value` to the query if there is a value.
    pub(crate) fn optional(self, name: &str, value: Option<impl Display>) -> Self {
        match value {
            Some(value) => self.query(name, value),
            None => self,
        }
    }

    /// Adds a parameter without a value to the query if `is_set`.
    pub(crate) fn flag(self, name: &str, is_set: bool) -> Self {
        if is_set { self.literal(name) } else { self }
    }

    /// Adds text to the query as it is, for a handler that does not unescape it.
    pub(crate) fn literal(mut self, text: &str) -> Self {
        self.target.push(if self.target.contains('?') { '&' } else { '?' });
        self.target.push_str(text);
        self
    }

    pub(crate) fn body(self, body: impl Into<Bytes>) -> Self {
        Encoded { body: body.into(), ..self }
    }

    pub(crate) fn json(self, value: &impl Serialize) -> Self {
        self.body(serde_json::to_vec(value).expect("all keys are strings"))
    }
}
