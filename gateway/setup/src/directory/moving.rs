//! Moves a stopped node's files to where its service expects them.
//!
//! Two copies of one node must never both be able to start, since they would cast conflicting votes. Each directory has
//! one entry without which no node starts there: the configuration, or the journal. That entry is hidden in the old
//! place before it appears in the new one:
//!
//! ```text
//! link or copy all into TO/.moving -> rename FROM/ENTRY to ENTRY.moved
//!     -> move all into TO, that entry last -> empty FROM
//! ```
//! If any step is interrupted, repeating the same call finishes the move.

use super::administrator::PENDING;
use super::securing::{CA_FILE, ISSUER_FILE};
use super::systemd::hidden_above;
use super::{NodeDir, SetupError, failed};
use crate::config::{
    self, ADMINISTRATOR_FILES, KEY_COMMAND, NamedPath, NodeConfig, Purpose, named_paths, setting_in, with_settings,
};
use crate::credentials::NodeKeys;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Component, Path, PathBuf};
use waybill_node::data_dir;
use waybill_storage::files::DiskSpace;
use waybill_storage::journal::Journal;
use waybill_storage::text_file;

const STAGE: &str = ".moving";
/// The name of a symbolic link in the old directory that records where it is being moved to.
const DESTINATION: &str = ".moving-to";
const CONFIG: &str = "node.toml";
const JOURNAL: &str = "journal";
const DATA_DIR: &str = "data.dir";

/// A move that has been checked.
pub struct Move {
    from: PathBuf,
    to: PathBuf,
    data: (PathBuf, PathBuf),
    /// The node's own files in `from`, as relative paths. The directory may have other files too.
    own: BTreeSet<PathBuf>,
    /// New values for settings, chosen so that they name the same files before and after the move.
    settings: BTreeMap<String, String>,
    /// The paths that the node uses but that are not moved. They are absolute.
    pub outside: Vec<NamedPath>,
}

impl Move {
    /// Plans to move the node of `dir` into `to`, and its data into `data`. Either may be where it is already. Data
    /// that the operator has given a place of its own stays there, if a service can see it.
    pub fn plan(dir: &NodeDir, to: &Path, data: &Path) -> Result<Self, SetupError> {
        let from = dir.0.canonicalize().map_err(failed(&dir.0))?;
        let to = resolved(to);
        let file = from.join(CONFIG);
        if to != from && to.join(CONFIG).exists() {
            return Err(SetupError::Refused(format!(
                "{} has another node: give this one a service of its own with --name, such as that of its network",
                to.display()
            )));
        }
        let text = text_file::read(&file).map_err(failed(&file))?;
        let process = NodeConfig::load(&file)?.process;
        let old_data = resolved(&process.data_dir);
        let data = resolved(data);
        let has_own_place = !old_data.starts_with(&from) || is_mount_point(&old_data);
        let stays = has_own_place
            && hidden_above(&old_data).is_none()
            && !has_journal(&data)
            && !is_leaving(&old_data, JOURNAL);
        let mut planned = Move {
            data: (old_data.clone(), if stays { old_data } else { data }),
            own: ADMINISTRATOR_FILES
                .into_iter()
                .chain([CONFIG, PENDING, CA_FILE, ISSUER_FILE])
                .map(PathBuf::from)
                .collect(),
            settings: BTreeMap::new(),
            outside: Vec::new(),
            from,
            to,
        };
        let mut paths = named_paths(&text);
        for (setting, default) in [("genesis", "genesis.json"), ("keys", "keys")] {
            if paths.iter().all(|named| named.setting != setting) {
                paths.extend(NamedPath::of(setting, default));
            }
        }
        paths.into_iter().filter(|named| named.setting != DATA_DIR).for_each(|named| planned.add(named));
        planned.check_data(&process.keys)?;
        let command = setting_in(&text, KEY_COMMAND).unwrap_or_default();
        if let Some(unseen) = command
            .split([' ', '=', '"', '\''])
            .find(|word| hidden_above(Path::new(word)).is_some() && word.starts_with('/'))
        {
            return Err(SetupError::Refused(format!(
                "{KEY_COMMAND} needs {unseen}, which a service cannot see: move that first"
            )));
        }
        let taken = planned.own.iter().map(|path| planned.to.join(path)).find(|path| path.exists());
        match taken.filter(|_| planned.to != planned.from) {
            Some(taken) => Err(SetupError::Refused(format!("{} is in the way: move it away", taken.display()))),
            None => Ok(planned),
        }
    }

    fn add(&mut self, named: NamedPath) {
        let absolute = lexical(&self.from.join(&named.path));
        let below = absolute.strip_prefix(&self.from).ok().filter(|below| !below.as_os_str().is_empty());
        // A shared folder stays, because other programs know where it is. So does anything that is reached through a
        // link.
        let is_linked = || absolute.canonicalize().is_ok_and(|real| real != absolute);
        let stays = matches!(named.purpose, Purpose::Folder | Purpose::Mount) || is_linked();
        let path = match below.filter(|_| !stays) {
            Some(below) => {
                self.own.insert(below.to_owned());
                below.to_owned()
            }
            None => {
                self.outside.push(NamedPath { path: absolute.clone(), ..named.clone() });
                absolute
            }
        };
        if path != named.path && self.from != self.to {
            self.settings.insert(named.setting.clone(), named.value_for(&path));
        }
    }

    fn check_data(&self, keys: &Path) -> Result<(), SetupError> {
        let (from, to) = &self.data;
        let refused = |reason: String| Err(SetupError::Refused(reason));
        let own = self.own.iter().map(|path| self.from.join(path));
        let within = own.chain(self.outside.iter().map(|named| named.path.clone())).find(|path| path.starts_with(from));
        if let Some(within) = within.filter(|_| self.moves_data()) {
            return refused(format!(
                "{} is within data.dir, which has to move: give it a place of its own",
                within.display()
            ));
        }
        let is_ours = |data: &Path| NodeKeys::have_voted_with(keys, &data_dir::journal(data));
        // The data may already be at the destination: either the service has used its own directory whatever the
        // configuration says, or an earlier run has moved it there.
        if is_leaving(from, JOURNAL) || from != to && !has_journal(from) && is_ours(to) {
            return Ok(());
        }
        if from != to && has_journal(to) {
            let from = from.display();
            let to = to.display();
            return refused(match (is_ours(&self.data.0), is_ours(&self.data.1)) {
                (_, true) => {
                    format!("this node has run with the data in {to}, and {from} has some too: move the older one away")
                }
                _ => format!("{to} has the data of another node: give this one a service of its own with --name"),
            });
        }
        if NodeKeys::have_run(keys) && !has_journal(from) {
            let from = from.display();
            return refused(format!("this node has run, and its data is not in {from}: set data.dir to where it is"));
        }
        Ok(())
    }

    /// Whether any file changes its place.
    pub fn moves_files(&self) -> bool {
        self.from != self.to || self.moves_data()
    }

    /// Fails if files are to move while the node runs.
    pub fn check_stopped(&self) -> Result<(), SetupError> {
        match self.moves_files() && data_dir::check_unused(&self.data.0).is_err() {
            true => Err(SetupError::Refused(format!(
                "the node of {} is running: stop it with Ctrl-C or SIGTERM, so that its files can be moved",
                self.from.display()
            ))),
            false => Ok(()),
        }
    }

    /// Where the data will be.
    pub fn data_dir(&self) -> &Path {
        &self.data.1
    }

    fn moves_data(&self) -> bool {
        let (from, to) = &self.data;
        from != to && (has_journal(from) || is_leaving(from, JOURNAL))
    }

    /// Moves the data, and then the directory.
    pub fn run(mut self) -> Result<NodeDir, SetupError> {
        let (old_data, new_data) = &self.data;
        if self.moves_data() {
            let reserved = data_dir::reserve(old_data).map_err(|error| SetupError::Refused(error.to_string()))?;
            self.check_stopped()?;
            let entries =
                fs::read_dir(old_data).and_then(|all| all.map(|entry| Ok(entry?.file_name().into())).collect());
            let mut entries: BTreeSet<PathBuf> = entries.map_err(failed(old_data))?;
            entries.retain(|entry| entry != Path::new("lost+found") && entry != Path::new(DESTINATION));
            move_entries(old_data, new_data, &entries, JOURNAL)?;
            drop(reserved);
            // Ignore a failure, since the directory may be a mount point.
            let _ = fs::remove_dir(old_data);
        }
        self.settings.insert(DATA_DIR.into(), new_data.display().to_string());
        let file = self.from.join(CONFIG);
        let text = with_settings(&text_file::read(&file).map_err(failed(&file))?, &self.settings, |_| true);
        config::rewrite(&file, &text, 0o777).map_err(failed(&file))?;
        if self.from != self.to {
            move_entries(&self.from, &self.to, &self.own, CONFIG)?;
            let _ = fs::remove_dir(&self.from);
        }
        Ok(NodeDir::new(self.to))
    }

    /// Finishes a move of the directory that was interrupted after its configuration had been hidden. Returns whether
    /// there was such a move.
    pub fn resume(dir: &NodeDir, to: &Path) -> Result<bool, SetupError> {
        if !is_leaving(&dir.0, CONFIG) {
            return Ok(false);
        }
        move_entries(&dir.0, to, &BTreeSet::new(), CONFIG).map(|()| true)
    }
}

/// Moves `entries`, which are relative to `from`, into `to`. `last` is the entry without which no node starts.
fn move_entries(from: &Path, to: &Path, entries: &BTreeSet<PathBuf>, last: &str) -> Result<(), SetupError> {
    let stage = to.join(STAGE);
    let hidden = from.join(moved(last));
    let note = from.join(DESTINATION);
    if !is_leaving(from, last) {
        remove(&stage)?;
        // Remove the partial copy after a failure, so that a disk that has filled up does not stay full.
        copy_entries(from, &stage, entries).inspect_err(|_| drop(remove(&stage)))?;
        remove(&note)?;
        symlink(to, &note).map_err(failed(&note))?;
        sync(from)?;
        fs::rename(from.join(last), &hidden).map_err(failed(&hidden))?;
        sync(from)?;
    } else if note.read_link().ok().as_deref() != Some(to) {
        let from = from.display();
        let to = to.display();
        return Err(SetupError::Refused(format!(
            "{from} was being moved, and not to {to}: repeat the earlier command as it was"
        )));
    }

    // The staging folder records what is left to do, so each original is removed before its copy leaves that folder.
    let mut staged: Vec<OsString> = match fs::read_dir(&stage) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        listed => listed.and_then(|all| all.map(|entry| Ok(entry?.file_name())).collect()).map_err(failed(&stage))?,
    };
    staged.sort_by_key(|name| name == last);
    for name in staged {
        remove_originals(&stage.join(&name), &from.join(&name)).map_err(failed(&from.join(&name)))?;
        if name == last {
            sync(to)?;
        }
        // Merge instead of renaming, because a start that was refused in the new place may have left files there.
        merge(&stage.join(&name), &to.join(&name)).map_err(failed(&to.join(&name)))?;
    }
    sync(to)?;
    remove(&stage)?;
    remove(&hidden)?;
    remove(&note)
}

fn copy_entries(from: &Path, stage: &Path, entries: &BTreeSet<PathBuf>) -> Result<(), SetupError> {
    fs::create_dir_all(stage).map_err(failed(stage))?;
    let is_within_another = |entry: &&PathBuf| entry.ancestors().skip(1).any(|above| entries.contains(above));
    let entries =
        entries.iter().filter(|entry| !is_within_another(entry) && from.join(entry).symlink_metadata().is_ok());
    if device(from) != device(stage) {
        let needed: u64 = entries.clone().map(|entry| size(&from.join(entry))).sum();
        if needed > DiskSpace::of(stage).map_err(failed(stage))?.usable_bytes {
            let to = stage.parent().unwrap_or(stage).display();
            let megabytes = needed.div_ceil(1_000_000);
            return Err(SetupError::Refused(format!("{to} has no room for {megabytes} MB: mount a larger disk there")));
        }
    }
    for entry in entries {
        let target = stage.join(entry);
        let folder = target.parent().unwrap_or(stage);
        fs::create_dir_all(folder).and_then(|()| copy(&from.join(entry), &target)).map_err(failed(&target))?;
        folder.ancestors().take_while(|dir| dir.starts_with(stage)).chain(stage.parent()).try_for_each(sync)?;
    }
    Ok(())
}

fn size(path: &Path) -> u64 {
    match path.symlink_metadata() {
        Ok(found) if found.is_dir() => {
            fs::read_dir(path).into_iter().flatten().flatten().map(|it| size(&it.path())).sum()
        }
        found => found.map_or(0, |found| found.len()),
    }
}

fn device(path: &Path) -> Option<u64> {
    path.metadata().ok().map(|found| found.dev())
}

fn is_mount_point(dir: &Path) -> bool {
    device(dir).is_some() && device(dir) != dir.parent().and_then(device)
}

/// Whether a move of this directory has passed the step after which no node starts there.
fn is_leaving(dir: &Path, last: &str) -> bool {
    dir.join(moved(last)).symlink_metadata().is_ok()
}

/// Links files where it can, and copies them durably where it cannot. Their modes stay.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let found = from.symlink_metadata()?;
    if found.is_symlink() {
        // Make the link absolute, since a relative link would lead elsewhere from its new place.
        symlink(from.canonicalize().or_else(|_| from.read_link())?, to)
    } else if found.is_dir() {
        fs::create_dir(to)?;
        fs::set_permissions(to, found.permissions())?;
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            copy(&from.join(&name), &to.join(&name))?;
        }
        File::open(to)?.sync_all()
    } else {
        fs::hard_link(from, to).or_else(|_| fs::copy(from, to).and_then(|_| File::open(to)?.sync_all()))
    }
}

/// Removes each original that has a copy in `copies`, and the folders that this leaves empty.
fn remove_originals(copies: &Path, originals: &Path) -> io::Result<()> {
    let Ok(found) = originals.symlink_metadata() else { return Ok(()) };
    if !found.is_dir() {
        return fs::remove_file(originals);
    }
    for entry in fs::read_dir(copies)? {
        let name = entry?.file_name();
        remove_originals(&copies.join(&name), &originals.join(&name))?;
    }
    let _ = fs::remove_dir(originals);
    Ok(())
}

/// Renames `from` to `to` or, if `to` is a folder with content, moves the entries of `from` into it.
fn merge(from: &Path, to: &Path) -> io::Result<()> {
    let is_empty = || fs::read_dir(to).map(|mut entries| entries.next().is_none());
    if !to.symlink_metadata().is_ok_and(|found| found.is_dir()) || is_empty()? {
        return fs::rename(from, to);
    }
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        merge(&from.join(&name), &to.join(&name))?;
    }
    File::open(to)?.sync_all()?;
    fs::remove_dir(from)
}

fn remove(path: &Path) -> Result<(), SetupError> {
    match path.symlink_metadata() {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(_) => Ok(()),
    }
    .map_err(failed(path))
}

fn sync(dir: &Path) -> Result<(), SetupError> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(failed(dir))
}

fn moved(entry: &str) -> String {
    format!("{entry}.moved")
}

/// Returns whether a data directory has a journal. An unreadable journal counts too.
fn has_journal(data: &Path) -> bool {
    !matches!(Journal::id_in(&data_dir::journal(data)), Ok(None))
}

fn resolved(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| lexical(path))
}

/// Removes `.` and `..` from a path without resolving links, since a program that renews a certificate may replace a
/// link.
fn lexical(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for component in path.components() {
        match component {
            Component::ParentDir => drop(plain.pop()),
            Component::CurDir => {}
            other => plain.push(other),
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(dir: &Path, files: &[&str]) {
        for file in files.iter().map(|file| dir.join(file)) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "").unwrap();
        }
    }

    fn listed(dir: &Path) -> Vec<String> {
        let mut found = Vec::new();
        for entry in fs::read_dir(dir).into_iter().flatten().map(Result::unwrap) {
            let name = entry.file_name().into_string().unwrap();
            match entry.path().is_dir() {
                true => found.extend(listed(&entry.path()).into_iter().map(|below| format!("{name}/{below}"))),
                false => found.push(name),
            }
        }
        found.sort();
        found
    }

    #[test]
    fn only_the_nodes_files_move_and_its_settings_name_the_same_ones_afterwards() {
        let home = tempfile::tempdir().unwrap();
        let home = home.path().canonicalize().unwrap();
        let from = home.join("node");
        let to = home.join("etc");
        let data = home.join("var");
        tree(&from, &["genesis.json", "keys/signing.pk8", "pki/own.pem", "pki/notes.txt", "in/order.csv"]);
        let text = format!(
            "ssl.keystore.location = '{}/pki/own.pem'\nssl.truststore.location = '../ca.pem'\n[[sink]]\ntopic = 'a'\npath = 'in'\n",
            from.display()
        );
        fs::write(from.join(CONFIG), text).unwrap();

        let planned = Move::plan(&NodeDir::new(&from), &to, &data).unwrap();
        let outside: Vec<_> = planned.outside.iter().map(|named| named.path.clone()).collect();
        assert_eq!(outside, [from.join("in"), home.join("ca.pem")]);
        planned.run().unwrap();
        assert_eq!(listed(&to), ["genesis.json", "keys/signing.pk8", "node.toml", "pki/own.pem"]);
        assert_eq!(listed(&from), ["in/order.csv", "pki/notes.txt"]);
        let paths = named_paths(&fs::read_to_string(to.join(CONFIG)).unwrap());
        let paths: Vec<_> = paths.into_iter().map(|named| named.path).collect();
        assert_eq!(paths, [data, from.join("in"), "pki/own.pem".into(), home.join("ca.pem")]);
    }

    #[test]
    fn a_move_is_finished_from_wherever_it_was_interrupted() {
        let states: [(&[&str], &[&str]); 5] = [
            (&["journal/1", "outbox/1"], &[".moving/outbox/half"]),
            (&["journal.moved/1", "outbox/1"], &[".moving/journal/1", ".moving/outbox/1"]),
            (&["journal.moved/1"], &[".moving/journal/1", ".moving/outbox/1"]),
            (&["journal.moved/1"], &[".moving/journal/1", "outbox/1"]),
            (&["journal.moved/1"], &["journal/1", "outbox/1"]),
        ];
        for (left, arrived) in states {
            let home = tempfile::tempdir().unwrap();
            let from = home.path().join("from");
            let to = home.path().join("to");
            tree(&from, left);
            tree(&to, arrived);
            symlink(&to, from.join(DESTINATION)).unwrap();
            move_entries(&from, &to, &["journal", "outbox"].map(PathBuf::from).into(), JOURNAL).unwrap();
            assert_eq!(
                (listed(&from), listed(&to)),
                (vec![], vec!["journal/1".into(), "outbox/1".into()]),
                "{arrived:?}"
            );
        }
    }

    #[test]
    fn what_was_on_its_way_elsewhere_is_not_removed() {
        let home = tempfile::tempdir().unwrap();
        tree(home.path(), &["from/journal.moved/1", "to/journal/1"]);
        assert!(move_entries(&home.path().join("from"), &home.path().join("to"), &BTreeSet::new(), JOURNAL).is_err());
        assert_eq!(listed(home.path()), ["from/journal.moved/1", "to/journal/1"]);
    }

    #[test]
    fn a_node_within_its_own_data_directory_is_refused() {
        let home = tempfile::tempdir().unwrap();
        let from = home.path().join("node");
        tree(&from, &["genesis.json", "keys/signing.pk8", "journal.moved/1"]);
        fs::write(from.join(CONFIG), "data.dir = '.'").unwrap();
        let planned = Move::plan(&NodeDir::new(&from), &home.path().join("etc"), &home.path().join("var"));
        assert!(planned.is_err_and(|error| error.to_string().contains("is within data.dir")));
    }
}
