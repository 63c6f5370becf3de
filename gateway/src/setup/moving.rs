//! Moves a stopped node's files to where its service looks for them.
//!
//! Two copies of one node must never both be able to start, since they would vote against each other. So each directory has one
//! entry without which no node starts there, and that is hidden in the old place before it appears in the new one:
//!
//! ```text
//! link or copy all into TO/.moving -> rename FROM/ENTRY to ENTRY.moved -> move all into TO, that entry last -> empty FROM
//! ```
//! Whichever step was interrupted, the same call finishes the move.

use super::administrator::PENDING;
use super::securing::CA_FILE;
use super::service::hidden_above;
use super::{NodeDir, SetupError, failed};
use crate::config::{self, ADMINISTRATOR_FILES, NamedPath, NodeConfig, Purpose, named_paths, with_settings};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Component, Path, PathBuf};
use waybill_node::data_dir;
use waybill_storage::journal::Journal;
use waybill_storage::text_file;

const STAGE: &str = ".moving";
const CONFIG: &str = "node.toml";
const JOURNAL: &str = "journal";
const DATA_DIR: &str = "data.dir";

/// A move that has been checked.
pub struct Move {
    from: PathBuf,
    to: PathBuf,
    data: (PathBuf, PathBuf),
    /// What belongs to the node in `from`, as paths below it. The directory may have other files too.
    own: BTreeSet<PathBuf>,
    /// Values with which the settings name the same files in both places.
    settings: BTreeMap<String, String>,
    /// What the node uses, and stays where it is. The paths are absolute.
    pub outside: Vec<NamedPath>,
}

impl Move {
    /// Plans to move the node of `dir` into `to`, and its data into `data`. Either may be where it is already. Data that the
    /// operator has given a place of its own stays there, if a service can see it.
    pub fn plan(dir: &NodeDir, to: &Path, data: &Path) -> Result<Self, SetupError> {
        let from = dir.0.canonicalize().map_err(failed(&dir.0))?;
        let (to, file) = (resolved(to), from.join(CONFIG));
        if to != from && to.join(CONFIG).exists() {
            return Err(SetupError::Refused(format!(
                "{} has another node: give this one a service of its own with --name, such as that of its network",
                to.display()
            )));
        }
        let text = text_file::read(&file).map_err(failed(&file))?;
        let process = NodeConfig::of_text(&file, &text)?.process;
        let (old_data, data) = (resolved(&process.data_dir), resolved(data));
        let has_own_place = !old_data.starts_with(&from) && hidden_above(&old_data).is_none();
        let stays = has_own_place && !has_journal(&data) && !old_data.join(moved(JOURNAL)).exists();
        let mut planned = Move {
            data: (old_data.clone(), if stays { old_data } else { data }),
            own: ADMINISTRATOR_FILES.into_iter().chain([CONFIG, PENDING, CA_FILE]).map(PathBuf::from).collect(),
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
        planned.check_data()?;
        let taken = planned.own.iter().map(|path| planned.to.join(path)).find(|path| path.exists());
        match taken.filter(|_| planned.to != planned.from) {
            Some(taken) => Err(SetupError::Refused(format!("{} is in the way: move it away", taken.display()))),
            None => Ok(planned),
        }
    }

    fn add(&mut self, named: NamedPath) {
        let absolute = lexical(&self.from.join(&named.path));
        let below = absolute.strip_prefix(&self.from).ok().filter(|below| !below.as_os_str().is_empty());
        // Other programs know where a shared folder is.
        let stays = matches!(named.purpose, Purpose::Folder | Purpose::Mount);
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

    fn check_data(&self) -> Result<(), SetupError> {
        let (from, to) = &self.data;
        if from == to || !has_journal(to) || from.join(moved(JOURNAL)).exists() {
            return Ok(());
        }
        // The service has always used its own directory, whatever the configuration says.
        if self.from == self.to && !has_journal(from) {
            return Ok(());
        }
        Err(SetupError::Refused(format!(
            "{} has the data of a node, and this one's is in {}: move away the one that is not needed, or use --name for a \
             further service",
            to.display(),
            from.display()
        )))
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
        from != to && (has_journal(from) || from.join(moved(JOURNAL)).exists())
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
            entries.remove(Path::new("lost+found"));
            move_entries(old_data, new_data, &entries, JOURNAL)?;
            drop(reserved);
            // It may be a mount point.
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

    /// Finishes a move of the directory that was interrupted after the node had left it. Returns whether there was one.
    pub fn resume(dir: &NodeDir, to: &Path) -> Result<bool, SetupError> {
        if !dir.0.join(moved(CONFIG)).exists() {
            return Ok(false);
        }
        move_entries(&dir.0, to, &BTreeSet::new(), CONFIG).map(|()| true)
    }
}

/// Moves paths below `from`, of which `last` is the one that no node starts without.
fn move_entries(from: &Path, to: &Path, entries: &BTreeSet<PathBuf>, last: &str) -> Result<(), SetupError> {
    let (stage, hidden) = (to.join(STAGE), from.join(moved(last)));
    if !hidden.exists() {
        remove(&stage)?;
        let is_within_another = |entry: &&PathBuf| entry.ancestors().skip(1).any(|above| entries.contains(above));
        for entry in
            entries.iter().filter(|entry| !is_within_another(entry) && from.join(entry).symlink_metadata().is_ok())
        {
            let target = stage.join(entry);
            let folder = target.parent().unwrap_or(&stage);
            fs::create_dir_all(folder).and_then(|()| copy(&from.join(entry), &target)).map_err(failed(&target))?;
            folder.ancestors().take_while(|dir| dir.starts_with(to)).try_for_each(sync)?;
        }
        fs::rename(from.join(last), &hidden).map_err(failed(&hidden))?;
        sync(from)?;
    } else if !stage.join(last).exists() && !to.join(last).exists() {
        let (from, to) = (from.display(), to.display());
        return Err(SetupError::Refused(format!(
            "{from} was being moved, and not to {to}: repeat the earlier command as it was"
        )));
    }

    // The stage is the record of what is left to do, so each original goes before its copy leaves it.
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
        // A start that was refused there has left files behind.
        merge(&stage.join(&name), &to.join(&name)).map_err(failed(&to.join(&name)))?;
    }
    sync(to)?;
    remove(&stage)?;
    remove(&hidden)
}

/// Links files where it can, and copies them durably where it cannot. Their modes stay.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let found = from.symlink_metadata()?;
    if found.is_symlink() {
        // A relative one would lead elsewhere from its new place.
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

/// Removes what `copies` has a copy of, and the folders that this leaves empty.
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

/// Like a rename, but a folder that exists takes the entries.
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

/// One that cannot be read counts.
fn has_journal(data: &Path) -> bool {
    !matches!(Journal::id_in(&data_dir::journal(data)), Ok(None))
}

fn resolved(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| lexical(path))
}

/// Without `.` and `..`. Links stay, since whoever renews a certificate may replace one.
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
        let (from, to, data) = (home.join("node"), home.join("etc"), home.join("var"));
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
            let (from, to) = (home.path().join("from"), home.path().join("to"));
            tree(&from, left);
            tree(&to, arrived);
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
        tree(home.path(), &["from/journal.moved/1"]);
        assert!(move_entries(&home.path().join("from"), &home.path().join("to"), &BTreeSet::new(), JOURNAL).is_err());
        assert_eq!(listed(home.path()), ["from/journal.moved/1"]);
    }
}
