//! This module defines the format of a line, which `docs/reference/audit-log.md` describes for the log's readers.

use kafka_protocol::protocol::StrBytes;
use serde::Serialize;
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::fmt::Write;
use std::net::IpAddr;
use std::sync::Arc;
use waybill_protocol::text::is_disruptive;
use waybill_types::calendar::utc;

/// Longer texts are truncated. The longest name of a topic has 249 characters.
const TEXT_CHARS_MAX: usize = 1024;
/// Longer details are left out. A line then fits into one datagram to the journal, however its texts are escaped.
const DETAILS_BYTES_MAX: usize = 8 << 10;

/// The interface through which a request has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Door {
    /// Kafka's protocol.
    Kafka,
    /// One of our commands, after a login on a Kafka listener.
    Command,
    /// `http.listener`, where nobody logs in.
    Http,
    /// `web.listener`.
    Web,
    /// `s3.listener`.
    S3,
    /// `schema.listener`.
    Registry,
}

/// What kind of line it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Event {
    Login,
    Denied,
    Change,
    Export,
    Access,
    Request,
    Log,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Outcome {
    Done,
    Failed,
    /// The request was cancelled before its outcome was known.
    Unknown,
}

/// The origin of a line: who made the request, from where, and which request it was.
#[derive(Clone, Debug)]
pub(crate) struct Who {
    pub user: Option<Arc<str>>,
    pub address: IpAddr,
    pub door: Door,
    pub request: Cow<'static, str>,
    pub client: StrBytes,
}

/// The hash leaves out the client id. Clients choose their ids, often anew for each connection, so lines that differ
/// only in the id are repeats.
impl std::hash::Hash for Who {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        (&self.user, self.address, self.door, &self.request).hash(state);
    }
}

/// A line that still borrows its texts. Most entries are repeats, and so never need to be copied.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Entry<'a> {
    pub who: &'a Who,
    pub event: Event,
    pub resource: &'static str,
    pub action: &'a str,
    pub name: &'a str,
    pub details: Option<&'a Map<String, Value>>,
    pub outcome: Option<Outcome>,
    pub reason: &'a str,
}

impl<'a> Entry<'a> {
    pub fn new(who: &'a Who, event: Event) -> Self {
        Entry { who, event, resource: "", action: "", name: "", details: None, outcome: None, reason: "" }
    }
}

/// The fields that are added to a line at the moment it is written.
#[derive(Serialize)]
pub(super) struct Stamp<'a> {
    #[serde(rename = "time", serialize_with = "as_time")]
    pub time_ms: u64,
    pub organisation: &'a str,
    pub node: u32,
    #[serde(skip_serializing_if = "is_zero")]
    pub lost: u64,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Line {
    event: Event,
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<IpAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    via: Option<Door>,
    #[serde(skip_serializing_if = "String::is_empty")]
    request: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub client: String,
    #[serde(skip_serializing_if = "str::is_empty")]
    resource: &'static str,
    #[serde(skip_serializing_if = "String::is_empty")]
    action: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(skip_serializing_if = "Value::is_null")]
    details: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<Outcome>,
    #[serde(skip_serializing_if = "String::is_empty")]
    reason: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub repeats: u64,
}

impl Line {
    pub fn of(&Entry { who, event, resource, action, name, details, outcome, reason }: &Entry<'_>) -> Self {
        Line {
            event,
            user: who.user.as_ref().map(|user| format!("User:{}", cut(user))),
            address: Some(who.address.to_canonical()),
            via: Some(who.door),
            request: cut(&who.request),
            client: cut(&who.client),
            resource,
            action: cut(action),
            name: cut(name),
            details: details.filter(|details| !details.is_empty()).map_or(Value::Null, bounded),
            outcome,
            reason: cut(reason),
            repeats: 0,
        }
    }

    /// A line about the log itself.
    pub fn of_log(action: &str) -> Self {
        Line {
            event: Event::Log,
            user: None,
            address: None,
            via: None,
            request: String::new(),
            client: String::new(),
            resource: "",
            action: action.into(),
            name: String::new(),
            details: Value::Null,
            outcome: None,
            reason: String::new(),
            repeats: 0,
        }
    }

    /// Returns the line as JSON, without a line break. JSON allows some characters that readers may take for a line
    /// break, or that terminals obey, so these are escaped too.
    pub fn to_json(&self, stamp: &Stamp<'_>) -> String {
        #[derive(Serialize)]
        struct Stamped<'a> {
            #[serde(flatten)]
            stamp: &'a Stamp<'a>,
            #[serde(flatten)]
            line: &'a Line,
        }
        let json = serde_json::to_string(&Stamped { stamp, line: self }).unwrap_or_default();
        let mut escaped = String::with_capacity(json.len());
        for character in json.chars() {
            match is_disruptive(character) {
                true => _ = write!(escaped, "\\u{:04x}", u32::from(character)),
                false => escaped.push(character),
            }
        }
        escaped
    }
}

fn cut(text: &str) -> String {
    match text.char_indices().nth(TEXT_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Returns the details with each value that does not fit replaced by an ellipsis, so that a long value does not push
/// out the others.
fn bounded(details: &Map<String, Value>) -> Value {
    let mut room = DETAILS_BYTES_MAX;
    let fitting = details.iter().map(|(key, value)| {
        let value = value.as_str().map_or_else(|| value.clone(), |text| cut(text).into());
        match room.checked_sub(key.len() + value.to_string().len()) {
            Some(left) => room = left,
            None => return (key.clone(), "…".into()),
        }
        (key.clone(), value)
    });
    Value::Object(fitting.collect())
}

fn as_time<S: serde::Serializer>(time_ms: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&utc(*time_ms))
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}
