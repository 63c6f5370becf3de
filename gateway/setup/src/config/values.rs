//! Reads named settings from a TOML file and the environment, and collects all mistakes so that they can be reported
//! together.

use super::example::Example;
use super::kafka;
use super::variables::{self, Verdict};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;
use toml_edit::{Document, Item, TableLike, Value};
use waybill_ledger::genesis::split_address;
use waybill_node::listener::Address;
use waybill_storage::text_file;

/// The tables that can be repeated. The key `topic` of the second `[[sink]]` is the setting `sink.2.topic`.
pub(super) const REPEATED: [&str; 2] = ["source", "sink"];

/// A problem that the operator must fix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mistake {
    /// The line in the file, counting from 1. `None` if the mistake is not tied to a line.
    pub line: Option<usize>,
    /// One sentence that describes the problem.
    pub what: String,
}

/// All problems with a configuration, displayed one per line.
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

    pub(super) fn and(mut self, more: Self) -> Self {
        self.found.extend(more.found);
        self.found.sort_by_key(|mistake| mistake.line);
        self
    }
}

/// Both values, or the mistakes of both.
pub(super) fn both<A, B>(one: Result<A, Mistakes>, other: Result<B, Mistakes>) -> Result<(A, B), Mistakes> {
    match (one, other) {
        (Ok(one), Ok(other)) => Ok((one, other)),
        (Err(mistakes), Err(more)) => Err(mistakes.and(more)),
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

/// Looks up an environment variable by its name.
pub(super) type Environment = Rc<dyn Fn(&str) -> Option<String>>;

/// The given settings, and which of them have been read.
pub(super) struct Values {
    given: BTreeMap<String, Given>,
    environment: Environment,
    /// The names of all variables in the environment.
    variables: Vec<String>,
    /// Whether these are the settings of this process, as opposed to a text that is only being inspected. Only the
    /// former may install `key.command`.
    pub(super) are_own: bool,
    pub(super) asked: BTreeSet<String>,
    origins: Origins,
    mistakes: Vec<Mistake>,
}

/// Where the settings that differ from their defaults were given.
#[derive(Clone, Debug, Default)]
pub(super) struct Origins {
    file: PathBuf,
    /// The line in the file, or `None` for the environment.
    changed: BTreeMap<String, Option<usize>>,
    /// Warnings about variables that are not settings.
    pub(super) ignored: Vec<String>,
}

impl Origins {
    /// Whether the setting was given another value than its default.
    pub(super) fn is_changed(&self, setting: &str) -> bool {
        self.changed.contains_key(setting)
    }

    /// Creates a mistake about a setting, prefixed with the line or variable that gave the setting.
    pub(super) fn locate(&self, setting: &str, what: impl ToString) -> Mistakes {
        let what = what.to_string();
        match self.changed.get(setting) {
            Some(None) => Mistakes::one(&self.file, None, format!("{}: {what}", variables::of(setting))),
            Some(line) => Mistakes::one(&self.file, *line, what),
            None => Mistakes::one(&self.file, None, format!("{}: {what}", self.file.display())),
        }
    }
}

struct Given {
    text: String,
    line: usize,
}

impl Values {
    /// Reads the file, and the environment of this process.
    pub(super) fn load(file: &Path) -> Result<Self, Mistakes> {
        let text = text_file::read(file).map_err(|error| {
            let remedy = match error.kind() {
                std::io::ErrorKind::NotFound => ". `waybill config example` prints a file to start from",
                _ => remedy_for(&error),
            };
            Mistakes::one(file, None, format!("{} cannot be read: {error}{remedy}", file.display()))
        })?;
        let values = Self::parse(file, &text, environment_of(file))?;
        let variables = std::env::vars_os().map(|(name, _)| name.to_string_lossy().into_owned()).collect();
        Ok(Values { variables, are_own: true, ..values })
    }

    /// Parses TOML text into flat settings: `a.b = 1`, `[a] b = 1` and `a = { b = 1 }` all give `a.b`.
    pub(super) fn parse(
        file: &Path,
        text: &str,
        environment: impl Fn(&str) -> Option<String> + 'static,
    ) -> Result<Self, Mistakes> {
        let line_at = |offset: usize| 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
        let document = Document::parse(text).map_err(|error| {
            if let Some(found) = kafka::review(file, text) {
                return Mistakes { file: file.to_owned(), found };
            }
            let line = error.span().map_or(1, |span| line_at(span.start));
            let reason = error.message().lines().collect::<Vec<_>>().join(", ");
            // Point out odd characters that a browser or word processor has left in copied text, since they are hard to
            // see.
            let code = text.lines().nth(line - 1).and_then(|line| line.split('#').next()).unwrap_or_default();
            let odd = code.chars().find(|letter| !letter.is_ascii() && !letter.is_alphanumeric());
            let hint = odd.map(|odd| format!(". The line has U+{:04X}: use plain spaces and quotes", u32::from(odd)));
            let hint = hint.or_else(|| Some(format!(". Also, {}", only_in_kafka(code.split_once('=')?.0.trim())?)));
            Mistakes::one(file, Some(line), format!("not valid TOML: {reason}{}", hint.unwrap_or_default()))
        })?;
        let mut given = BTreeMap::new();
        let mut mistakes = Vec::new();
        flatten("", document.as_table(), &mut |name, item| {
            let line = item.span().map_or(1, |span| line_at(span.start));
            match item.as_value().and_then(text_of) {
                // TOML treats `"a.b"` and `a.b` as different keys, but they name one setting. The later line wins.
                Some(_) if given.get(&name).is_some_and(|other: &Given| other.line > line) => {}
                Some(text) => drop(given.insert(name, Given { text, line })),
                None => {
                    let what = match name.strip_suffix('s').filter(|table| REPEATED.contains(table)) {
                        Some(table) => format!("begin each {table} with the line [[{table}]]"),
                        None => only_in_kafka(&name).unwrap_or_else(|| {
                            format!("{name} must be a string, a whole number, true, false, or a list of these")
                        }),
                    };
                    mistakes.push(Mistake { line: Some(line), what });
                }
            }
        });
        let environment = Rc::new(environment);
        let origins = Origins { file: file.to_owned(), ..Origins::default() };
        Ok(Values {
            given,
            environment,
            variables: Vec::new(),
            are_own: false,
            asked: BTreeSet::new(),
            origins,
            mistakes,
        })
    }

    /// A setting's value, or its default. `None` if it is invalid.
    pub(super) fn read<T>(
        &mut self,
        name: &str,
        default: &str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        self.asked.insert(name.to_owned());
        let variable = variables::of(name);
        let (place, line, text) = match ((self.environment)(&variable), self.given.get(name)) {
            (Some(text), _) => (variable, None, text),
            (None, Some(given)) => (name.to_owned(), Some(given.line), given.text.clone()),
            (None, None) => (name.to_owned(), None, default.to_owned()),
        };
        if text.trim() != default {
            self.origins.changed.insert(name.to_owned(), line);
        }
        let parsed = parse(text.trim());
        let mistake = |what| Mistake { line, what: format!("{place} is {:?}: {what}", without_secrets(&text)) };
        parsed.map_err(|what| self.mistakes.push(mistake(what))).ok()
    }

    /// Whether the file or the environment has a setting, whatever its value.
    pub(super) fn is_given(&self, name: &str) -> bool {
        self.given.contains_key(name) || (self.environment)(&variables::of(name)).is_some()
    }

    /// The text that the environment or the file gives a setting.
    pub(super) fn text(&self, name: &str) -> Option<String> {
        let in_file = || self.given.get(name).map(|given| given.text.clone());
        (self.environment)(&variables::of(name)).or_else(in_file).map(|text| text.trim().to_owned())
    }

    /// Where the settings that have been read were given.
    pub(super) fn origins(&self) -> &Origins {
        &self.origins
    }

    /// What is wrong with the settings that have been read.
    pub(super) fn mistakes(&self) -> Mistakes {
        Mistakes { file: self.origins.file.clone(), found: self.mistakes.clone() }
    }

    /// The configuration file.
    pub(super) fn file(&self) -> &Path {
        &self.origins.file
    }

    /// Returns the environment, for reading variables that are not Waybill's own, such as `HTTPS_PROXY`.
    pub(super) fn environment(&self) -> Environment {
        self.environment.clone()
    }

    /// Records a mistake about the setting `name`. If the file lacks that setting, the mistake gets the line of
    /// `asking`, the setting that requires it.
    pub(super) fn mistaken(&mut self, name: &str, asking: &str, what: String) {
        let line = [name, asking].into_iter().find_map(|name| self.given.get(name)).map(|given| given.line);
        self.mistakes.push(Mistake { line, what: format!("{name} {what}") });
    }

    /// The line of each setting in the file.
    pub(super) fn lines(&self) -> BTreeMap<String, usize> {
        self.given.iter().map(|(name, given)| (name.clone(), given.line)).collect()
    }

    /// Returns all mistakes, or otherwise the settings' origins. Call it after all settings have been read: a key in
    /// the file that was never read, or a misspelt variable, is a mistake too.
    pub(super) fn finish(&self) -> Result<Origins, Mistakes> {
        let mut origins = self.origins.clone();
        let mut found = self.mistakes.clone();
        for (name, given) in self.given.iter().filter(|(name, _)| !self.asked.contains(*name)) {
            found.push(Mistake { line: Some(given.line), what: format!("{name} is not a setting{}", self.hint(name)) });
        }
        let mut unknown = Vec::new();
        for variable in &self.variables {
            match variables::judge(variable, &self.asked) {
                Verdict::Fine => {}
                Verdict::Misspelt(meant) => {
                    found.push(Mistake { line: None, what: format!("{variable} is not a setting: is it {meant}?") });
                }
                Verdict::Unknown => unknown.push(variable.as_str()),
            }
        }
        if !unknown.is_empty() {
            unknown.sort_unstable();
            let explained = |variable: &str| {
                let name = variable.strip_prefix("WAYBILL_")?.to_lowercase().replace('_', ".");
                // Kubernetes sets `WAYBILL_PORT` as a service link, so it must not get the advice for Kafka's `port`.
                Some(format!("{variable} ({})", only_in_kafka(&name).filter(|_| name.contains('.'))?))
            };
            let unknown =
                unknown.iter().map(|it| explained(it).unwrap_or(it.to_string())).collect::<Vec<_>>().join(", ");
            origins
                .ignored
                .push(format!("these variables are not settings of this process, and have no effect: {unknown}"));
        }
        found.sort_by_key(|mistake| mistake.line);
        if found.is_empty() { Ok(origins) } else { Err(Mistakes { file: origins.file, found }) }
    }

    /// What may have been meant by a key that is not a setting here.
    fn hint(&self, name: &str) -> String {
        if let Some(example) = Example::ALL.iter().find(|example| example.has(name)) {
            return format!(" of this process: it belongs in {}", example.file_name);
        }
        if let Some(table) =
            REPEATED.iter().find(|table| [".topic", ".path"].map(Some).contains(&name.strip_prefix(**table)))
        {
            return format!(": begin each {table} with the line [[{table}]]");
        }
        let is_typo = self.asked.iter().any(|known| strsim::damerau_levenshtein(known, name) <= 2);
        if let Some(advice) = kafka::advice(name).filter(|_| !is_typo) {
            return format!(": {advice}");
        }
        // In TOML, every key below `[table]` belongs to that table.
        if let Some(meant) =
            self.asked.iter().filter(|known| name.ends_with(&format!(".{known}"))).max_by_key(|known| known.len())
        {
            return format!(": if it is {meant}, move it above the first [table]");
        }
        let nearness = |known: &String| strsim::jaro_winkler(known, name);
        match self.asked.iter().max_by(|left, right| nearness(left).total_cmp(&nearness(right))) {
            Some(near) if nearness(near) > 0.8 => format!(": is it {near}?"),
            _ => ": `waybill config example` prints all settings".into(),
        }
    }
}

/// Returns a lookup that tries this process's variables first, and then those of the service that runs with this file.
pub(super) fn environment_of(file: &Path) -> impl Fn(&str) -> Option<String> + use<> {
    let of_service = super::service_variables::of(file);
    move |name| std::env::var(name).ok().or_else(|| of_service.get(name).cloned())
}

/// Returns advice to append to an error from reading one of a node's private files.
pub(super) fn remedy_for(error: &std::io::Error) -> &'static str {
    match error.kind() {
        std::io::ErrorKind::PermissionDenied => ". Run this as root or as the node's user",
        _ => "",
    }
}

/// The message for a setting that Kafka has and Waybill lacks.
fn only_in_kafka(name: &str) -> Option<String> {
    let advice = kafka::advice(name).filter(|_| !Example::ALL.iter().any(|example| example.has(name)))?;
    Some(format!("{name} is not a setting: {advice}"))
}

/// A value as it may be logged: without the user information and the query of a URL, where passwords and tokens are.
fn without_secrets(text: &str) -> String {
    let Some((scheme, rest)) = text.split_once("://") else { return text.to_owned() };
    let (user, rest) = rest.rsplit_once('@').map_or(("", rest), |(_, rest)| ("...@", rest));
    let (rest, query) = rest.split_once('?').map_or((rest, ""), |(rest, _)| (rest, "?..."));
    format!("{scheme}://{user}{rest}{query}")
}

pub(super) fn flatten(prefix: &str, table: &dyn TableLike, take: &mut dyn FnMut(String, &Item)) {
    for (key, item) in table.iter() {
        let name = if prefix.is_empty() { key.to_owned() } else { format!("{prefix}.{key}") };
        match (item.as_table_like(), item.as_array_of_tables()) {
            (Some(inner), _) => flatten(&name, inner, take),
            (_, Some(tables)) if REPEATED.contains(&name.as_str()) => {
                (1..).zip(tables).for_each(|(number, inner)| flatten(&format!("{name}.{number}"), inner, take));
            }
            _ => take(name, item),
        }
    }
}

/// A value in the form of an environment variable, with lists comma-separated.
pub(super) fn text_of(value: &Value) -> Option<String> {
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
    fn a_misspelt_variable_is_a_mistake_and_an_unknown_one_a_warning() {
        let finish = |variable: &str| {
            let mut values = Values::parse(Path::new("node.toml"), "", |_| None).unwrap();
            values.variables = vec!["HOME".into(), variable.into()];
            values.read("num.partitions", "1", |_| Ok(()));
            values.finish().map(|origins| origins.ignored).map_err(|mistakes| mistakes.to_string())
        };
        let mistake = "WAYBILL_NUM_PARTITION is not a setting: is it WAYBILL_NUM_PARTITIONS?";
        assert_eq!(finish("WAYBILL_NUM_PARTITION"), Err(mistake.into()));
        assert!(finish("WAYBILL_PORT").unwrap()[0].ends_with("have no effect: WAYBILL_PORT"));
        assert!(finish("WAYBILL_LOG_DIRS").unwrap()[0].contains("use data.dir"));
        assert_eq!(finish("WAYBILL_NUM_PARTITIONS"), Ok(Vec::new()));
    }

    #[test]
    fn a_mistake_does_not_repeat_a_password() {
        let mut values =
            Values::parse(Path::new("x"), "a = 'postgresql://u:se?cr@t@db/x?password=secret'", |_| None).unwrap();
        values.read("a", "", |_| Err::<(), _>("wrong".into()));
        assert_eq!(values.finish().unwrap_err().to_string(), "x:1: a is \"postgresql://...@db/x?...\": wrong");
    }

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
