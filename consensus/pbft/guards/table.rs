//! The table of guards: how it is read, and how a guard is found in the source.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;

/// The table, as it stands in the repository.
pub const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/guards/guards.txt");
/// What the files of the table are relative to.
pub const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src");

/// One entry of the table.
#[derive(Clone, Debug, Default)]
pub struct Guard {
    /// How the guard is called.
    pub name: String,
    /// Where it stands.
    pub file: String,
    /// The code around it, enough to be found once.
    pub before: String,
    /// The guard itself: an expression, or whole statements.
    pub code: String,
    /// What follows it.
    pub after: String,
    /// What stands in its place when it is taken away.
    pub off: String,
    /// What it protects from.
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

/// Parses the table's text. Entries are parted by empty lines; lines that begin with `#` are for readers.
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
    /// Where the guard stands in its file's text. Spaces and line breaks do not matter.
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

/// A file's text with a switch at each guard that stands in it.
pub fn switch(guards: &[Guard], file: &str, source: &str) -> Result<String, String> {
    let mut places = Vec::new();
    for (number, guard) in guards.iter().enumerate().filter(|(_, guard)| guard.file == file) {
        places.push((guard.locate(source)?, number));
    }
    // Outer ones come before those within them.
    places.sort_by_key(|(range, number)| (range.start, Reverse(range.end), *number));
    switch_within(guards, source, 0..source.len(), &places)
}

/// The text of a range, with the guards in it.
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

/// A text without spaces, and where each of its bytes came from.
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
