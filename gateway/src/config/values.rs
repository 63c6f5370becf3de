//! Settings by their names, from a TOML file and the environment, and what is wrong with them.

use crate::security::Address;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;
use toml_edit::{Document, Item, TableLike, Value};
use waybill_ledger::genesis::split_address;

/// Something that an operator has to mend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mistake {
    /// The line in the file, from 1; none if it has no place there.
    pub line: Option<usize>,
    /// One sentence.
    pub what: String,
}

/// All that is wrong with a configuration, a line each.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Mistakes {
    file: PathBuf,
    /// In the order of their lines.
    pub found: Vec<Mistake>,
}

impl Mistakes {
    pub(super) fn one(file: &Path, line: Option<usize>, what: String) -> Self {
        Mistakes { file: file.to_owned(), found: vec![Mistake { line, what }] }
    }
}

/// Both, or all that is wrong with either.
pub(super) fn both<A, B>(one: Result<A, Mistakes>, other: Result<B, Mistakes>) -> Result<(A, B), Mistakes> {
    match (one, other) {
        (Ok(one), Ok(other)) => Ok((one, other)),
        (Err(mut mistakes), Err(more)) => {
            mistakes.found.extend(more.found);
            mistakes.found.sort_by_key(|mistake| mistake.line);
            Err(mistakes)
        }
        (Err(mistakes), _) | (_, Err(mistakes)) => Err(mistakes),
    }
}

impl fmt::Display for Mistakes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, mistake) in self.found.iter().enumerate() {
            let end = if at + 1 < self.found.len() { "\n" } else { "" };
            match mistake.line {
                Some(line) => write!(f, "{}:{line}: {}{end}", self.file.display(), mistake.what)?,
                None => write!(f, "{}{end}", mistake.what)?,
            }
        }
        Ok(())
    }
}

/// The value of a variable.
pub(super) type Environment = Rc<dyn Fn(&str) -> Option<String>>;

/// What was given, and what was asked for so far.
pub(super) struct Values {
    file: PathBuf,
    given: BTreeMap<String, Given>,
    environment: Environment,
    asked: BTreeSet<String>,
    mistakes: Vec<Mistake>,
}

struct Given {
    text: String,
    line: usize,
}

impl Values {
    /// `a.b = 1`, `[a] b = 1` and `a = { b = 1 }` all give `a.b`.
    pub(super) fn parse(
        file: &Path,
        text: &str,
        environment: impl Fn(&str) -> Option<String> + 'static,
    ) -> Result<Self, Mistakes> {
        let line_at = |offset: usize| 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
        let document = Document::parse(text).map_err(|error| {
            let line = error.span().map(|span| line_at(span.start));
            Mistakes::one(file, line, error.message().lines().collect::<Vec<_>>().join(", "))
        })?;
        let mut given = BTreeMap::new();
        let mut mistakes = Vec::new();
        flatten("", document.as_table(), &mut |name, item| {
            let line = item.span().map_or(1, |span| line_at(span.start));
            match item.as_value().and_then(text_of) {
                Some(text) => drop(given.insert(name, Given { text, line })),
                None => mistakes.push(Mistake { line: Some(line), what: format!("{name} has a value of no use") }),
            }
        });
        let environment = Rc::new(environment);
        Ok(Values { file: file.to_owned(), given, environment, asked: BTreeSet::new(), mistakes })
    }

    /// A setting's value, or its default. None if it is mistaken.
    pub(super) fn read<T>(
        &mut self,
        name: &str,
        default: &str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        self.asked.insert(name.to_owned());
        let variable = format!("WAYBILL_{}", name.to_uppercase().replace('.', "_"));
        let (place, line, text) = match ((self.environment)(&variable), self.given.get(name)) {
            (Some(text), _) => (variable, None, text),
            (None, Some(given)) => (name.to_owned(), Some(given.line), given.text.clone()),
            (None, None) => (name.to_owned(), None, default.to_owned()),
        };
        let parsed = parse(text.trim());
        parsed.map_err(|what| self.mistakes.push(Mistake { line, what: format!("{place} is {text:?}: {what}") })).ok()
    }

    /// The environment, for what other programs are told there, too.
    pub(super) fn environment(&self) -> Environment {
        self.environment.clone()
    }

    /// Something is wrong with a setting beside `asking`, which is why it is needed.
    pub(super) fn mistaken(&mut self, name: &str, asking: &str, what: String) {
        let line = [name, asking].into_iter().find_map(|name| self.given.get(name)).map(|given| given.line);
        self.mistakes.push(Mistake { line, what: format!("{name} {what}") });
    }

    /// Where the file gives each setting that it gives.
    pub(super) fn lines(&self) -> BTreeMap<String, usize> {
        self.given.iter().map(|(name, given)| (name.clone(), given.line)).collect()
    }

    /// The names that the file gives.
    #[cfg(test)]
    pub(super) fn names(&self) -> Vec<String> {
        self.given.keys().cloned().collect()
    }

    /// All settings have been asked for: what is left is none.
    pub(super) fn finish(mut self) -> Result<(), Mistakes> {
        for (name, given) in self.given.iter().filter(|(name, _)| !self.asked.contains(*name)) {
            let near = self
                .asked
                .iter()
                .max_by(|left, right| strsim::jaro_winkler(left, name).total_cmp(&strsim::jaro_winkler(right, name)));
            let near = near.filter(|near| strsim::jaro_winkler(near, name) > 0.8);
            let meant = near.map(|near| format!(": is it {near}?")).unwrap_or_default();
            self.mistakes.push(Mistake { line: Some(given.line), what: format!("{name} is not a setting{meant}") });
        }
        self.mistakes.sort_by_key(|mistake| mistake.line);
        if self.mistakes.is_empty() { Ok(()) } else { Err(Mistakes { file: self.file, found: self.mistakes }) }
    }
}

fn flatten(prefix: &str, table: &dyn TableLike, take: &mut dyn FnMut(String, &Item)) {
    for (key, item) in table.iter() {
        let name = if prefix.is_empty() { key.to_owned() } else { format!("{prefix}.{key}") };
        match item.as_table_like() {
            Some(inner) => flatten(&name, inner, take),
            None => take(name, item),
        }
    }
}

/// A value as it could stand in the environment; lists with commas.
fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.value().clone()),
        Value::Integer(number) => Some(number.value().to_string()),
        Value::Boolean(flag) => Some(flag.value().to_string()),
        Value::Array(items) => items.iter().map(text_of).collect::<Option<Vec<_>>>().map(|items| items.join(",")),
        _ => None,
    }
}

pub(super) fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

pub(super) fn flag(text: &str) -> Result<bool, String> {
    text.parse().map_err(|_| "neither true nor false".into())
}

pub(super) fn number(text: &str, range: RangeInclusive<i64>) -> Result<i64, String> {
    let number = text.parse().ok().filter(|number| range.contains(number));
    number.ok_or_else(|| format!("not a number from {} to {}", range.start(), range.end()))
}

pub(super) fn address(text: &str) -> Result<Address, String> {
    split_address(text).map(|(host, port)| Address { host: host.into(), port })
}

/// A whole number with its unit, like `90d`; none for `never`.
pub(super) fn duration_or_never(text: &str) -> Result<Option<Duration>, String> {
    let in_unit = |(unit, seconds): (char, u64)| {
        Some(Duration::from_secs(u64::from(text.strip_suffix(unit)?.trim().parse::<u32>().ok()?) * seconds))
    };
    match [('s', 1), ('m', 60), ('h', 3600), ('d', 86_400)].into_iter().find_map(in_unit) {
        None if text != "never" => {
            Err("write `never`, or a number of seconds, minutes, hours or days, like `30s`, `10m`, `12h`, `90d`".into())
        }
        duration => Ok(duration),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_needs_its_unit() {
        let seconds = |text| duration_or_never(text).map(|duration| duration.map(|duration| duration.as_secs()));
        for (text, expected) in
            [("never", None), ("0s", Some(0)), ("10m", Some(600)), ("2 h", Some(7200)), ("90d", Some(7_776_000))]
        {
            assert_eq!(seconds(text), Ok(expected), "{text}");
        }
        for text in ["", "90", "d", "-1d", "1.5h", "5ms", "99999999999d"] {
            assert!(seconds(text).is_err(), "{text}");
        }
    }
}
