//! Parses the query strings of the HTTP port's routes.
//!
//! Unlike in a form, `+` does not stand for a space.

use percent_encoding::percent_decode_str;
use std::borrow::Cow;
use waybill_types::calendar::parse_utc;

pub(crate) fn pairs(query: &str) -> impl Iterator<Item = (&str, Cow<'_, str>)> {
    let pairs = query.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.map(|(name, value)| (name, percent_decode_str(value).decode_utf8_lossy()))
}

pub(crate) fn number<N: std::str::FromStr>(name: &str, value: &str) -> Result<N, String> {
    value.parse().map_err(|_| format!("{name}={value}: not a number, or out of range"))
}

pub(crate) fn time(name: &str, value: &str) -> Result<u64, String> {
    parse_utc(value).ok_or_else(|| format!("{name}={value}: not a time like 2023-11-14T22:13:20Z"))
}

/// Whether a query asks for JSON. Any parameter other than `format` is an error.
pub(crate) fn only_format(query: &str) -> Result<bool, String> {
    pairs(query).try_fold(false, |_, (name, value)| match name {
        "format" => is_json(&value),
        _ => Err(format!("{name}: unknown parameter; use format")),
    })
}

/// Whether a query asks for JSON, for the routes that have always ignored other parameters.
pub(crate) fn asks_for_json(query: &str) -> bool {
    pairs(query).any(|(name, value)| name == "format" && value == "json")
}

pub(crate) fn is_json(value: &str) -> Result<bool, String> {
    match value {
        "json" => Ok(true),
        "table" => Ok(false),
        _ => Err(format!("format={value}: use json or table")),
    }
}
