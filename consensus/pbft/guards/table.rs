//! Parses the table of guards, finds each guard in the source, and wraps it in a switch.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;

/// The path of the table in the repository.
pub const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/guards/guards.txt");
/// The directory to which the table's file names are relative.
pub const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src");

/// One entry of the table.
#[derive(Clone, Debug, Default)]
pub struct Guard {
    /// The guard's name, which is unique in the table.
    pub name: String,
    /// The source file that contains the guard.
    pub file: String,
    /// The code just before the guard. Together with `code` and `after`, it must match exactly once in the file.
    pub before: String,
    /// The guard itself: an expression, or whole statements.
    pub code: String,
    /// The code just after the guard.
    pub after: String,
    /// The code that replaces the guard when it is switched off.
    pub off: String,
    /// The fault that the guard prevents.
    pub against: String,
    /// Tests that fail without it.
    pub tests: Vec<String>,
    /// Seeds that fail without it, as `n:seed`.
    pub seeds: Vec<String>,
    /// Why nothing can catch its absence.
    pub redundant: Option<String>,
}

/// Reads the table.
pub fn read() -> Result<Vec<Guard>, String> {
    let text = std::fs::read_to_string(FILE).map_err(|error| format!("{FILE}: {error}"))?;
    parse(&text)
}

/// Parses the table's text. Empty lines separate the entries, and lines that begin with `#` are comments.
pub fn parse(text: &str) -> Result<Vec<Guard>, String> {
    let mut guards = Vec::new();
    let mut names = BTreeSet::new();
    for entry in text.split("\n\n") {
        let lines: Vec<&str> = entry.lines().filter(|line| !line.starts_with('#') && !line.is_empty()).collect();
        let Some((name, fields)) = lines.split_first() else { continue };
        let guard = parse_entry(name, fields).map_err(|problem| format!("{name}: {problem}"))?;
        if !names.insert(guard.name.clone()) {
            return Err(format!("{name} stands twice in the table"));
        }
        guards.push(guard);
    }
    Ok(guards)
}

fn parse_entry(name: &str, fields: &[&str]) -> Result<Guard, String> {
    let mut guard = Guard { name: name.trim().into(), ..Guard::default() };
    for field in fields {
        let (key, value) = field.trim_start().split_once(' ').unwrap_or((field.trim(), ""));
        let value = value.trim();
        match key {
            "in" => guard.file = value.into(),
            "guard" => {
                let (before, rest) = value.split_once('«').ok_or("the guard is not marked with « and »")?;
                let (code, after) = rest.split_once('»').ok_or("the guard is not marked with « and »")?;
                guard.before = before.into();
                guard.code = code.into();
                guard.after = after.into();
            }
            "off" => guard.off = value.into(),
            "against" => guard.against = value.into(),
            "test" => guard.tests.push(value.into()),
            "seed" => guard.seeds.push(value.into()),
            "redundant" => guard.redundant = Some(value.into()),
            _ => return Err(format!("{key} is not a field")),
        }
    }
    if guard.file.is_empty() || guard.code.is_empty() || guard.against.is_empty() {
        return Err("in, guard and against must all be there".into());
    }
    Ok(guard)
}

impl Guard {
    /// Returns the guard's byte range in its file's text. The search ignores white space.
    pub fn locate(&self, source: &str) -> Result<Range<usize>, String> {
        let (text, offsets) = squeeze(source);
        let squeezed = |part: &str| squeeze(part).0;
        let before = squeezed(&self.before);
        let code = squeezed(&self.code);
        let after = squeezed(&self.after);
        let whole = format!("{before}{code}{after}");
        let mut places = text.match_indices(&whole);
        let (Some((at, _)), None) = (places.next(), places.next()) else {
            let times = text.matches(&whole).count();
            return Err(format!("{}: stands {times} times in {}, not once", self.name, self.file));
        };
        let start = at + before.len();
        let last = start + code.len() - 1;
        Ok(offsets[start]..offsets[last] + 1)
    }

    /// The code with a switch around it.
    fn switched(&self, number: usize, code: &str) -> String {
        let off = &self.off;
        let condition = format!("crate::guard_is_off({number})");
        if code.ends_with([';', '}']) {
            format!("if {condition} {{ {off} }} else {{ {code} }}")
        } else {
            format!("(if {condition} {{ {off} }} else {{ {code} }})")
        }
    }
}

/// Returns a file's text with a switch around each of its guards.
pub fn switch(guards: &[Guard], file: &str, source: &str) -> Result<String, String> {
    let mut places = Vec::new();
    for (number, guard) in guards.iter().enumerate().filter(|(_, guard)| guard.file == file) {
        places.push((guard.locate(source)?, number));
    }
    // An outer guard sorts before the guards nested in it.
    places.sort_by_key(|(range, number)| (range.start, Reverse(range.end), *number));
    switch_within(guards, source, 0..source.len(), &places)
}

/// Returns the text of a range with a switch around each guard in it, including nested guards.
fn switch_within(
    guards: &[Guard],
    source: &str,
    within: Range<usize>,
    mut places: &[(Range<usize>, usize)],
) -> Result<String, String> {
    let mut text = String::new();
    let mut at = within.start;
    while let Some(((range, number), rest)) = places.split_first() {
        let inner = rest.iter().take_while(|(inner, _)| inner.start < range.end).count();
        let guard = &guards[*number];
        if range.end > within.end {
            return Err(format!("{}: begins in one guard and ends in another", guard.name));
        }
        text.push_str(&source[at..range.start]);
        let code = switch_within(guards, source, range.clone(), &rest[..inner])?;
        text.push_str(&guard.switched(*number, &code));
        at = range.end;
        places = &rest[inner..];
    }
    text.push_str(&source[at..within.end]);
    Ok(text)
}

/// The source of a guard's file.
pub fn source(file: &str) -> Result<String, String> {
    let path = Path::new(SOURCES).join(file);
    std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))
}

/// Returns the text without white space, and the original offset of each remaining byte.
fn squeeze(text: &str) -> (String, Vec<usize>) {
    let kept = text.char_indices().filter(|(_, letter)| !letter.is_whitespace());
    let mut squeezed = String::with_capacity(text.len());
    let mut offsets = Vec::with_capacity(text.len());
    for (at, letter) in kept {
        squeezed.push(letter);
        offsets.extend(at..at + letter.len_utf8());
    }
    (squeezed, offsets)
}
