//! Formats records for `waybill topic consume`. A partner may have written them, so their control characters never
//! reach a terminal.

use super::unescaped;
use crate::cli::output::harmless_json;
use bytes::Bytes;
use serde::Serialize;
use std::io::{self, Write};
use waybill_admin::operations::search::Data;
use waybill_protocol::text::is_disruptive;
use waybill_types::calendar::utc;
use waybill_types::content::Record;

#[derive(Debug, clap::Args)]
pub(super) struct FormatArguments {
    /// What to print of each record, in this order. Null is printed as nothing. --json prints a line with all of it.
    #[arg(long, value_name = "FIELD,...", value_enum, value_delimiter = ',', default_value = "value")]
    print: Vec<Field>,
    /// What stands between those fields. It can have escapes such as \t, \0 and \x1f.
    #[arg(long, value_name = "TEXT", default_value = r"\t", value_parser = unescaped, allow_hyphen_values = true)]
    separator: Bytes,
    /// What follows each record. It can have the same escapes, or be empty.
    #[arg(long, value_name = "TEXT", default_value = r"\n", value_parser = unescaped, allow_hyphen_values = true)]
    delimiter: Bytes,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Field {
    Partition,
    Offset,
    Timestamp,
    Headers,
    Key,
    Value,
}

/// How the bytes of a record are written.
#[derive(Clone, Copy)]
pub(super) enum Encoding {
    /// The bytes are written unchanged.
    Raw,
    /// Control characters and invalid UTF-8 are escaped, for a terminal.
    Escaped,
    /// A line for each record, with the fields of `waybill find`. That is safe on a terminal too.
    Json,
}

#[derive(Serialize)]
struct Line<'a> {
    partition: i32,
    offset: i64,
    timestamp_ms: i64,
    key: Option<Data>,
    value: Option<Data>,
    headers: Vec<(Data, Option<Data>)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    full_name: Option<&'a str>,
}

impl FormatArguments {
    pub fn write(
        &self,
        out: &mut impl Write,
        encoding: Encoding,
        full_name: Option<&str>,
        partition: i32,
        record: Record,
    ) -> io::Result<()> {
        let content = |out: &mut dyn Write, bytes: Option<&Bytes>| match (encoding, bytes) {
            (_, None) => Ok(()),
            (Encoding::Raw, Some(bytes)) => out.write_all(bytes),
            (_, Some(bytes)) => out.write_all(escaped(bytes).as_bytes()),
        };
        if let Encoding::Json = encoding {
            return writeln!(out, "{}", json(full_name, partition, record)?);
        }
        for (place, field) in self.print.iter().enumerate() {
            out.write_all(if place == 0 { &[] } else { &self.separator })?;
            match field {
                Field::Partition => write!(out, "{partition}")?,
                Field::Offset => write!(out, "{}", record.offset)?,
                Field::Timestamp => write!(out, "{}", u64::try_from(record.timestamp_ms).map(utc).unwrap_or_default())?,
                Field::Key => content(out, record.key.as_ref())?,
                Field::Value => content(out, record.value.as_ref())?,
                Field::Headers => {
                    for (place, (name, value)) in record.headers.iter().enumerate() {
                        out.write_all(if place == 0 { b"" } else { b"," })?;
                        content(out, Some(name))?;
                        out.write_all(if value.is_some() { b"=" } else { b"" })?;
                        content(out, value.as_ref())?;
                    }
                }
            }
        }
        out.write_all(&self.delimiter)
    }
}

fn escaped(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if is_disruptive(character) { text.extend(character.escape_default()) } else { text.push(character) }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}

fn json(
    full_name: Option<&str>,
    partition: i32,
    Record { offset, timestamp_ms, key, value, headers }: Record,
) -> serde_json::Result<String> {
    let headers = headers.into_iter().map(|(name, value)| (Data(name), value.map(Data))).collect();
    let line = Line { partition, offset, timestamp_ms, key: key.map(Data), value: value.map(Data), headers, full_name };
    serde_json::to_string(&line).map(harmless_json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_control_character_of_a_record_reaches_a_terminal() {
        let hostile = Bytes::from("ü\u{1b}[2J\u{9b}\u{202e}\u{7f}\r\n");
        let headers = vec![(hostile.clone(), None), ("h".into(), Some(Bytes::from_static(b"\x9b\xff")))];
        let record = Record { key: Some(hostile.clone()), value: Some(hostile.clone()), headers, ..Record::default() };
        let print = vec![Field::Headers, Field::Key, Field::Value];
        let format = FormatArguments { print, separator: " ".into(), delimiter: "".into() };
        let printed = |encoding| {
            let mut out = Vec::new();
            format.write(&mut out, encoding, None, 0, record.clone()).unwrap();
            String::from_utf8(out).unwrap()
        };
        let shown = r"ü\u{1b}[2J\u{9b}\u{202e}\u{7f}\r\n";
        assert_eq!(printed(Encoding::Escaped), format!(r"{shown},h=\x9b\xff {shown} {shown}"));
        let line = printed(Encoding::Json);
        assert!(!line.trim_end().contains(is_disruptive), "{line}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&line).unwrap()["value"].as_str().unwrap(), hostile);
    }
}
