//! Finds the paths that a configuration file names, and edits its settings in place. Backups need this, and so does
//! moving a node's directory.

use super::logins::{KEYS_TOKEN, KEYS_URL};
use super::values::{flatten, text_of};
use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use toml_edit::Document;
use waybill_auth::oidc::http::file_path;
use waybill_node::backup::OwnFile;
use waybill_storage::files::{self, Readers};
use waybill_storage::text_file;

/// A file or a folder that a setting names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedPath {
    /// The name of the setting, such as `ssl.keystore.location`.
    pub setting: String,
    /// The path as it is written, which may be relative to the configuration file.
    pub path: PathBuf,
    /// What the node does with it.
    pub purpose: Purpose,
}

/// What a node does with a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The path holds the node's keys, root, genesis or data.
    State,
    /// The path is a small file that the node reads.
    File,
    /// The path is a folder that the node shares with other programs.
    Folder,
    /// The path is a mount point, where the node checks that something is mounted.
    Mount,
}

impl NamedPath {
    /// The path in a setting's value. `None` if the setting has another meaning, or names a bucket or nothing.
    pub fn of(setting: &str, value: &str) -> Option<Self> {
        let named = |path, purpose| Some(NamedPath { setting: setting.to_owned(), path, purpose });
        let ends_with = |ends: &[&str]| ends.iter().any(|end| setting.ends_with(end));
        match setting {
            KEYS_URL => named(file_path(value)?, Purpose::File),
            _ if value.is_empty() || value.contains("://") => None,
            "genesis" | "keys" | "root.dir" | "data.dir" => named(value.into(), Purpose::State),
            _ if ends_with(&[".location", ".file"]) => named(value.into(), Purpose::File),
            _ if ends_with(&[".path", ".dir", ".move.to"]) => named(value.into(), Purpose::Folder),
            _ if ends_with(&[".mount"]) => named(value.into(), Purpose::Mount),
            _ => None,
        }
    }

    /// Returns the value that makes this setting name `path`.
    pub fn value_for(&self, path: &Path) -> String {
        let scheme = if self.setting == KEYS_URL { "file:" } else { "" };
        format!("{scheme}{}", path.display())
    }
}

/// All paths that the text of a configuration names.
pub fn named_paths(text: &str) -> Vec<NamedPath> {
    settings(text).iter().filter_map(|(setting, (value, _))| NamedPath::of(setting, value.trim())).collect()
}

/// Lists the files that a backup copies: the configuration `file` under `name`, the genesis, and the small files that
/// settings name. Keys and data are not included.
pub(super) fn own_files(file: &Path, name: &str, genesis: &Path) -> Vec<OwnFile> {
    let dir = file.parent().unwrap_or(Path::new(""));
    let text = text_file::read(file).unwrap_or_default();
    // Another program keeps the files of these two settings up to date. A restored node must keep reading the
    // originals, and not stale copies.
    let is_copied =
        |named: &NamedPath| named.purpose == Purpose::File && ![KEYS_TOKEN, KEYS_URL].contains(&&*named.setting);
    let named = named_paths(&text).into_iter().filter(is_copied);
    let named = named.map(|named| OwnFile { name: named.setting, path: dir.join(named.path) });
    let own = [(name, file), ("genesis", genesis)].map(|(name, path)| OwnFile { name: name.into(), path: path.into() });
    own.into_iter().chain(named).collect()
}

/// Returns the text with new values for the `wanted` settings, keeping comments and everything else. A setting that the
/// text lacks is added only if `is_added` returns true for it.
pub fn with_settings(text: &str, wanted: &BTreeMap<String, String>, is_added: impl Fn(&str) -> bool) -> String {
    let given = settings(text);
    let mut text = text.to_owned();
    let mut places: Vec<_> =
        wanted.iter().filter_map(|(name, value)| Some((given.get(name)?.1.clone(), value))).collect();
    places.sort_by_key(|(place, _)| std::cmp::Reverse(place.start));
    places.into_iter().for_each(|(place, value)| text.replace_range(place, &literal(value)));
    for (name, value) in wanted.iter().filter(|(name, _)| !given.contains_key(*name) && is_added(name)) {
        text = with_line(&text, name, &literal(value));
    }
    text
}

/// Adds a line for a setting at the end of the text, or at the start if it would otherwise fall inside a table. If
/// neither works, the name is quoted, because TOML allows a quoted key, but not a dotted one, beside a `[table]` of the
/// same name.
fn with_line(text: &str, name: &str, literal: &str) -> String {
    let line_end = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
    let plain = [format!("{text}{line_end}{name} = {literal}\n"), format!("{name} = {literal}\n{text}")];
    let fitting = plain.into_iter().find(|text| settings(text).contains_key(name));
    fitting.unwrap_or_else(|| format!("{} = {literal}\n{text}", quoted(name)))
}

/// Formats one line for each setting, with its name in quotes. A later line with the unquoted name can then override
/// it, whereas TOML would reject an exact duplicate.
pub fn quoted_lines(settings: &BTreeMap<String, String>) -> String {
    settings.iter().map(|(name, value)| format!("{} = {}\n", quoted(name), literal(value))).collect()
}

fn literal(value: &str) -> String {
    let is_bare = value.parse::<bool>().is_ok() || value.parse::<i64>().is_ok_and(|number| number.to_string() == value);
    if is_bare { value.to_owned() } else { quoted(value) }
}

fn quoted(text: &str) -> String {
    // JSON's escapes are TOML's too.
    serde_json::Value::from(text).to_string()
}

/// Replaces a configuration file. It keeps its owner, and those of its permissions that are in `mask`.
pub fn rewrite(file: &Path, text: &str, mask: u32) -> io::Result<()> {
    let file = fs::canonicalize(file)?;
    let before = file.metadata()?;
    files::replace_checked(&file, text.as_bytes(), Readers::Owner, |new, _| {
        fchown(new, Some(before.uid()), Some(before.gid()))?;
        new.set_permissions(Permissions::from_mode(before.mode() & mask))
    })
}

/// The value that the text gives a setting, with lists comma-separated.
pub fn setting_in(text: &str, name: &str) -> Option<String> {
    settings(text).remove(name).map(|(value, _)| value)
}

/// Each setting with its value, and its place in the text.
fn settings(text: &str) -> BTreeMap<String, (String, Range<usize>)> {
    let mut found = BTreeMap::<String, (String, Range<usize>)>::new();
    if let Ok(document) = Document::parse(text) {
        flatten("", document.as_table(), &mut |name, item| {
            // If two lines give the same setting, the later one wins.
            let is_last = |place: &Range<usize>| found.get(&name).is_none_or(|(_, other)| other.start < place.start);
            if let Some(place) = item.span().filter(is_last) {
                found.insert(name, (item.as_value().and_then(text_of).unwrap_or_default(), place));
            }
        });
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_for_the_providers_keys_is_not_copied() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("{KEYS_TOKEN} = 'token'\nssl.crl.location = 'crl'")).unwrap();
        let names: Vec<_> = own_files(file.path(), "node.toml", "g".as_ref()).into_iter().map(|it| it.name).collect();
        assert_eq!(names, ["node.toml", "genesis", "ssl.crl.location"]);
    }

    #[test]
    fn a_setting_is_added_where_it_has_its_meaning() {
        let wanted = BTreeMap::from([("ssl.crl.strict.enable".to_owned(), "false".to_owned())]);
        let added = |text| with_settings(text, &wanted, |_| true);
        assert_eq!(added("keys = 'a'"), "keys = 'a'\nssl.crl.strict.enable = false\n");
        assert_eq!(added("[[sink]]\n"), "ssl.crl.strict.enable = false\n[[sink]]\n");
        assert_eq!(
            added("[ssl]\nclient.auth = 'none'"),
            "\"ssl.crl.strict.enable\" = false\n[ssl]\nclient.auth = 'none'"
        );
    }

    #[test]
    fn a_later_line_overrides_a_quoted_one() {
        let inherited = quoted_lines(&[("http.token.file".to_owned(), "theirs".to_owned())].into());
        let text = format!("http.listener = '127.0.0.1:1'\n{inherited}http.token.file = 'ours'\n");
        assert_eq!(setting_in(&text, "http.token.file").as_deref(), Some("ours"));
        let config = crate::config::NodeConfig::of_text("node.toml".as_ref(), &text).unwrap();
        assert_eq!(config.process.http.token_file, Some("ours".into()));
    }

    #[test]
    fn values_are_replaced_wherever_they_stand_and_the_rest_stays() {
        let text =
            "keys = '/etc/waybill/keys' # theirs\n[data]\ndir = \"/var/lib/ü\"\n[webhooks.erp]\nsecret.file = 'a'\n";
        let wanted =
            [("keys", "keys"), ("data.dir", "da\"ta"), ("webhooks.erp.secret.file", "b"), ("peer.listener", "x:1")];
        let wanted = wanted.into_iter().chain([("root.dir", "")]).map(|(name, value)| (name.into(), value.into()));
        assert_eq!(
            with_settings(text, &wanted.collect(), |name| name == "peer.listener"),
            "peer.listener = \"x:1\"\nkeys = \"keys\" # theirs\n[data]\ndir = \"da\\\"ta\"\n[webhooks.erp]\nsecret.file = \"b\"\n"
        );
    }
}
