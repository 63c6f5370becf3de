//! This module finds the values within a structured key: JSON, a decoded record, or what Kafka Connect writes.

use crate::layout::json;

/// A name is copied for each item of an array, so a long one is cut.
const NAME_CHARS_MAX: usize = 64;

/// The values of a structured key.
pub(super) struct Fields {
    /// The key in JSON without white space, and without Connect's envelope.
    pub compact: String,
    /// Each value that is not null, after the name of the nearest field.
    pub values: Vec<(String, String)>,
}

impl Fields {
    /// Takes the values of JSON. Of Connect's envelope, `{"schema": …, "payload": …}`, it takes only the payload.
    pub fn of_json(text: &str) -> Fields {
        let tokens = Vec::from_iter(json::tokens(text));
        let tokens = payload(&tokens).unwrap_or(&tokens);
        let mut compact = String::new();
        let mut values = Vec::new();
        let mut name = String::new();
        for (at, token) in tokens.iter().enumerate() {
            // Strings are written anew, so that it does not matter how they were escaped.
            let string = serde_json::from_str::<String>(token).ok();
            compact +=
                &string.as_deref().map_or_else(|| (*token).to_owned(), |it| serde_json::Value::from(it).to_string());
            let value = string.unwrap_or_else(|| (*token).to_owned());
            match *token {
                "{" | "}" | "[" | "]" | ":" | "," | "null" => {}
                _ if tokens.get(at + 1) == Some(&":") => name = value.chars().take(NAME_CHARS_MAX).collect(),
                _ => values.push((name.clone(), value)),
            }
        }
        Fields { compact, values }
    }

    /// Reads `Struct{id=4711,site=north}`, which Connect's `StringConverter` makes of a structured key.
    pub fn of_struct(text: &str) -> Option<Fields> {
        let members = text.strip_prefix("Struct{")?.strip_suffix('}')?.split(',');
        let values =
            members.map(|member| member.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())));
        Some(Fields { compact: text.to_owned(), values: values.collect::<Option<_>>()? })
    }
}

/// Returns the tokens of the payload, if these are of an object with exactly the members `schema` and `payload`.
fn payload<'a>(tokens: &'a [&'a str]) -> Option<&'a [&'a str]> {
    let ["{", inner @ .., "}"] = tokens else { return None };
    let mut depth = 0;
    let members = inner.split(|token| {
        depth += i64::from(matches!(*token, "{" | "[")) - i64::from(matches!(*token, "}" | "]"));
        depth == 0 && *token == ","
    });
    match Vec::from_iter(members)[..] {
        [["\"schema\"", ..], ["\"payload\"", ":", payload @ ..]]
        | [["\"payload\"", ":", payload @ ..], ["\"schema\"", ..]] => Some(payload),
        _ => None,
    }
}
