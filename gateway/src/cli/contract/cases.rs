//! Parses `cases.toml`, which lists calls of a contract's hooks and the result that each call should have.

use crate::cli::CliError;
use bytes::Bytes;
use toml_edit::{Document, Item, Table};
use waybill_sandbox::{Hook, Record, hash};
use waybill_types::Digest;
use waybill_types::calendar::parse_utc;

/// 2030-01-07T12:00:00Z, a Monday.
const DEFAULT_TIME_MS: u64 = 1_894_017_600_000;

pub type Headers = Vec<(Bytes, Option<Bytes>)>;

/// One test call of a hook. Each hook uses only the fields that correspond to its arguments.
#[derive(Debug)]
pub struct Case {
    pub name: String,
    pub hook: Hook,
    pub topic: String,
    pub partition: u32,
    pub owner: String,
    pub org: String,
    pub sender: String,
    pub time_ms: u64,
    pub offset: i64,
    pub record_count: u32,
    pub size_bytes: u64,
    pub max_timestamp_ms: i64,
    pub principal: Digest,
    pub producer: Digest,
    pub release: bool,
    pub record: Record,
    pub expected: Expected,
}

/// The result that a case expects. Fields that are `None` are not compared.
#[derive(Debug)]
pub struct Expected {
    pub verdict: String,
    /// Text that the verdict's reason must contain.
    pub reason: Option<String>,
    /// The names of all events.
    pub events: Option<Vec<String>>,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Option<Headers>,
}

pub fn parse(text: &str) -> Result<Vec<Case>, CliError> {
    let document = Document::parse(text).map_err(CliError::usage)?;
    let tables = document.get("case").and_then(Item::as_array_of_tables).filter(|_| document.len() == 1);
    let tables = tables.ok_or_else(|| CliError::usage("write one or more [[case]] tables, and nothing else"))?;
    let numbered = |(table, number)| case(table).map_err(|reason| CliError::Usage(format!("case {number}: {reason}")));
    tables.iter().zip(1..).map(numbered).collect()
}

fn case(table: &Table) -> Result<Case, CliError> {
    let mut keys = Keys { table, known: Vec::new() };
    let hook = keys.choice("hook", &Hook::ALL, Hook::name)?;
    let org = keys.text("org")?.unwrap_or("acme".into());
    let time_ms = keys.time("time")?.unwrap_or(DEFAULT_TIME_MS);
    let pseudonym = |name: Option<String>| name.map_or(Digest::ZERO, |name| hash(name.as_bytes()));
    let names = |item: &Item| item.as_array()?.iter().map(|name| name.as_str().map(String::from)).collect();
    let case = Case {
        name: keys.text("name")?.unwrap_or(hook.to_string()),
        hook,
        topic: keys.text("topic")?.unwrap_or("orders".into()),
        partition: keys.number("partition")?.unwrap_or(0),
        owner: keys.text("owner")?.unwrap_or("acme".into()),
        sender: keys.text("sender")?.unwrap_or(org.clone()),
        org,
        time_ms,
        offset: keys.get("offset", "a whole number", Item::as_integer)?.unwrap_or(0),
        record_count: keys.number("record_count")?.unwrap_or(1),
        size_bytes: keys.number("size_bytes")?.map_or(100, u64::from),
        max_timestamp_ms: keys.time("max_timestamp")?.unwrap_or(time_ms) as i64,
        principal: pseudonym(keys.text("principal")?),
        producer: pseudonym(keys.text("producer")?),
        release: keys.get("release", "true or false", Item::as_bool)?.unwrap_or(true),
        record: Record {
            key: keys.bytes("key")?,
            value: keys.bytes("value")?,
            headers: keys.headers("headers")?.unwrap_or_default(),
        },
        expected: Expected {
            verdict: keys.choice("expect", &["allow", "deny", "hold", "fault"], |word| word)?.into(),
            reason: keys.text("expect_reason")?,
            events: keys.get("expect_events", "a list of names", names)?,
            key: keys.bytes("expect_key")?,
            value: keys.bytes("expect_value")?,
            headers: keys.headers("expect_headers")?,
        },
    };
    match table.iter().find(|(key, _)| !keys.known.contains(key)) {
        Some((key, _)) => {
            Err(CliError::Usage(format!("{key:?} is unknown; a case can have {}", keys.known.join(", "))))
        }
        None => Ok(case),
    }
}

/// A table, and the keys that were looked up in it.
struct Keys<'a> {
    table: &'a Table,
    known: Vec<&'a str>,
}

impl<'a> Keys<'a> {
    fn get<T>(&mut self, key: &'a str, kind: &str, read: impl Fn(&Item) -> Option<T>) -> Result<Option<T>, CliError> {
        self.known.push(key);
        self.table
            .get(key)
            .map(|item| read(item).ok_or_else(|| CliError::Usage(format!("`{key}` must be {kind}"))))
            .transpose()
    }

    fn choice<T: Copy>(&mut self, key: &'a str, all: &[T], name: fn(T) -> &'static str) -> Result<T, CliError> {
        let given = self.text(key)?;
        let names = all.iter().copied().map(name).collect::<Vec<_>>();
        let index = names.iter().position(|name| given.as_deref() == Some(name));
        index
            .map(|index| all[index])
            .ok_or_else(|| CliError::Usage(format!("`{key}` must be one of {}", names.join(", "))))
    }

    fn text(&mut self, key: &'a str) -> Result<Option<String>, CliError> {
        self.get(key, "a string", |item| item.as_str().map(String::from))
    }

    fn number(&mut self, key: &'a str) -> Result<Option<u32>, CliError> {
        self.get(key, "a whole number from 0 to 4294967295", |item| item.as_integer()?.try_into().ok())
    }

    fn time(&mut self, key: &'a str) -> Result<Option<u64>, CliError> {
        self.get(key, "a time like 2030-01-07T12:00:00Z or 2030-01-07T13:00:00+01:00", |item| {
            match item.as_datetime() {
                Some(time) => parse_utc(&time.to_string()),
                None => parse_utc(item.as_str()?),
            }
        })
    }

    fn bytes(&mut self, key: &'a str) -> Result<Option<Bytes>, CliError> {
        self.get(key, "a string, or a list of bytes like [0, 255]", bytes)
    }

    fn headers(&mut self, key: &'a str) -> Result<Option<Headers>, CliError> {
        self.get(key, "a table like { trace = \"7\" }", |item| {
            let headers = item.as_table_like()?.iter();
            headers.map(|(name, value)| Some((name.to_owned().into(), Some(bytes(value)?)))).collect()
        })
    }
}

fn bytes(item: &Item) -> Option<Bytes> {
    match item.as_str() {
        Some(text) => Some(text.to_owned().into()),
        None => item.as_array()?.iter().map(|byte| u8::try_from(byte.as_integer()?).ok()).collect(),
    }
}
