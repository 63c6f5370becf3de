//! Matches files' names against shell patterns, and relates trigger files to their data.

use glob::{MatchOptions, Pattern};

/// The metadata key and value by which a sender marks a file as a trigger.
pub const TRIGGER_METADATA: (&str, &str) = ("waybill-trigger", "true");

/// Patterns ignore case, because Windows programs write `ORDERS.CSV` as readily as `orders.csv`.
const OPTIONS: MatchOptions =
    MatchOptions { case_sensitive: false, require_literal_separator: true, require_literal_leading_dot: false };

/// Names under which programs write unfinished files, and what file servers and desktops add to a folder.
const WELL_KNOWN: &[&str] = &[
    "*.tmp, *.temp, *.part, *.partial, *.filepart, *.crdownload, *.inprogress, *._COPYING_, _temporary",
    // rsync
    ".?*.[a-z0-9][a-z0-9][a-z0-9][a-z0-9][a-z0-9][a-z0-9], .~tmp~, .rsync-partial",
    // ProFTPD, Pure-FTPd, SFTPGo and GNOME
    ".in.*, .pureftpd-upload.*, .sftpgo-upload.*, .goutputstream-*",
    // Files that were removed while they were open
    ".nfs????????*, .fuse_hidden*, .smbdelete*, .__smb*",
    "~$*, .~lock.*, .*.swp, .DS_Store, ._*, Thumbs.db, desktop.ini",
    ".snapshot, .snapshots, ~snapshot, #snapshot, .snap, .zfs, @Recently-Snapshot, @eaDir",
    "#recycle, @Recycle, $RECYCLE.BIN, .Trash-*, .Trashes, System Volume Information",
];

/// A list of shell patterns. A pattern with a `/` must match the whole name, and any other pattern the name's last
/// component.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Patterns(Vec<Pattern>);

impl Patterns {
    /// Parses a list with commas between its patterns. The error is a message.
    pub fn parse(list: &str) -> Result<Self, String> {
        if list.split(',').any(|text| text.contains('{') != text.contains('}')) {
            return Err("patterns have no `{a,b}`: list each by itself".into());
        }
        let parse = |text: &str| {
            if text.starts_with('/') || text.starts_with("./") || text.contains('\\') {
                return Err(format!("write {text} as a path below the root, as in 2027/*.csv"));
            }
            let whole = if text.ends_with('/') { format!("{text}**") } else { text.to_owned() };
            Pattern::new(&whole).map_err(|error| format!("{text} is not a pattern such as *.csv: {}", error.msg))
        };
        let texts = list.split(',').map(str::trim).filter(|text| !text.is_empty());
        texts.map(parse).collect::<Result<_, _>>().map(Patterns)
    }

    /// Returns the patterns of the names that sources leave out by default.
    pub fn well_known() -> Self {
        Patterns::parse(&WELL_KNOWN.join(",")).expect("the patterns are valid")
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether one of them matches a name.
    pub fn matches(&self, name: &str) -> bool {
        let leaf = &name[folder_of(name).len()..];
        self.0.iter().any(|it| it.matches_with(if it.as_str().contains('/') { name } else { leaf }, OPTIONS))
    }

    /// Whether one of them matches a name, or a folder on the way to it.
    pub(crate) fn covers(&self, name: &str) -> bool {
        self.matches(name) || name.match_indices('/').any(|(end, _)| self.matches(&name[..end]))
    }
}

/// Returns a name up to and including its last `/`.
pub(crate) fn folder_of(name: &str) -> &str {
    &name[..name.rfind('/').map_or(0, |slash| slash + 1)]
}

/// Whether a trigger waits for an earlier file of this name.
pub(crate) fn is_data_of(name: &str, trigger: &str) -> bool {
    name.starts_with(folder_of(trigger))
}

/// Whether a trigger is named after a file. For example, `a.done` and `a.csv.done` are both named after `a.csv`.
pub(crate) fn is_named_after(trigger: &str, name: &str) -> bool {
    let own = split_extension(trigger).0;
    name.starts_with(own) && stems_of(name).any(|stem| stem == own)
}

/// Returns the stems that a trigger named after this file can have before its extension.
pub fn stems_of(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices(['.', '/']).map(|(end, _)| &name[..end]).chain([name])
}

/// Splits a name into its stem and its extension. The extension includes the dot.
pub fn split_extension(name: &str) -> (&str, &str) {
    name.split_at(name.rfind('.').filter(|dot| *dot > folder_of(name).len()).unwrap_or(name.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unfinished_files_and_snapshots_are_well_known() {
        let known = Patterns::well_known();
        for name in ["a/.plan.step.Xy3k9Z", "a.xml.filepart", "A.TMP", "~$a.xlsx", "a/.snapshot/daily/b.csv"] {
            assert!(known.covers(name), "{name}");
        }
        for name in ["orders.csv", ".hidden", "tmp/a", "a.partner", "snapshot/a", "_SUCCESS", "a.202701"] {
            assert!(!known.covers(name), "{name}");
        }
    }

    #[test]
    fn a_slash_ties_a_pattern_to_the_root() {
        let patterns = Patterns::parse("*.csv, edi/*.x12, scans/").unwrap();
        let names = ["a/b.CSV", "edi/a.x12", "scans/a/b", "a/edi/a.x12", "edi/a/b.x12", "a.csv/b"];
        assert_eq!(names.map(|name| patterns.matches(name)), [true, true, true, false, false, false]);
    }

    #[test]
    fn patterns_that_would_match_nothing_are_refused() {
        for list in ["*.{csv,xml}", "[a", "/srv/*.csv", r".*\.csv", "a**"] {
            assert!(Patterns::parse(list).is_err(), "{list}");
        }
    }
}
