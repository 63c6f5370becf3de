//! These deserialisers turn unquoted TOML values into text.
//!
//! People write numbers, flags, dates, and settings with dots in their names without quotes, and the file accepts them
//! all.

use crate::typed;
use serde::{Deserialize, Deserializer};
use std::collections::BTreeMap;

/// The key of the table in which the TOML library wraps a date or a time.
const DATE_KEY: &str = "$__toml_private_datetime";
/// No setting has a longer name. The name of a table is copied into each of its entries, so it needs a limit.
const NAME_BYTES_MAX: usize = 255;

#[derive(Deserialize)]
#[serde(untagged)]
enum Value {
    Text(String),
    Whole(i64),
    Fraction(f64),
    Flag(bool),
    List(Vec<Value>),
    Table(BTreeMap<String, Value>),
}

impl Value {
    /// Converts the value to text. A list's items are joined with commas, as in Kafka's settings.
    fn text<E: serde::de::Error>(self) -> Result<String, E> {
        Ok(match self {
            Value::Text(text) => text,
            Value::Whole(number) => number.to_string(),
            Value::Fraction(number) => number.to_string(),
            Value::Flag(flag) => flag.to_string(),
            Value::List(items) => items.into_iter().map(Value::text).collect::<Result<Vec<_>, _>>()?.join(","),
            Value::Table(mut table) => {
                table.remove(DATE_KEY).ok_or_else(|| E::custom("give a value, not a table"))?.text()?
            }
        })
    }
}

pub(super) fn optional<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    Value::deserialize(input)?.text().map(Some)
}

pub(super) fn list<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<String>, D::Error> {
    Vec::<Value>::deserialize(input)?.into_iter().map(Value::text).collect()
}

/// Reads days of the week as `waybill feed --days` does, from a list or from one text.
pub(super) fn days<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<String>, D::Error> {
    let text = Value::deserialize(input)?.text()?;
    Ok(text.split_terminator(',').flat_map(typed::days).collect())
}

/// Reads a table of settings and flattens nested tables, so that `retention.ms = 5` and `"retention.ms" = 5` mean the
/// same.
pub(super) fn settings<'de, D: Deserializer<'de>>(input: D) -> Result<BTreeMap<String, String>, D::Error> {
    let mut left = Vec::from_iter(BTreeMap::<String, Value>::deserialize(input)?);
    let mut flat = BTreeMap::new();
    while let Some((name, value)) = left.pop() {
        if name.len() > NAME_BYTES_MAX {
            return Err(serde::de::Error::custom(format!("no setting has a name of over {NAME_BYTES_MAX} bytes")));
        }
        match value {
            Value::Table(table) => {
                left.extend(table.into_iter().map(|(rest, value)| (format!("{name}.{rest}"), value)))
            }
            value => drop(flat.insert(name, value.text()?)),
        }
    }
    Ok(flat)
}
