//! Installs a node as a systemd service.
//!
//! The node's unit comes with the package. This module writes the part that depends on the machine: a drop-in that
//! lists the folders to which the node may write.

use super::{NodeDir, SetupError, failed};
use crate::config::{KEY_COMMAND, NamedPath, Purpose, SERVICE_DIR, setting_in, variables_file};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs, io};
use waybill_node::data_dir;
use waybill_storage::files::{self, Readers};
use waybill_storage::text_file;

pub(super) const USER: &str = "waybill";
pub(super) const UNITS: &str = "/etc/systemd/system";
/// What `ProtectHome` and `PrivateTmp` hide from the units.
const HIDDEN: [&str; 5] = ["/home", "/root", "/run/user", "/tmp", "/var/tmp"];
/// The variables that are copied into the service's environment, because a node that has joined through a proxy still
/// needs it afterwards.
const PROXY_VARIABLES: [&str; 6] = ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy", "NO_PROXY", "no_proxy"];
/// How long to wait for the service to become ready. The wait is limited, because a new node is ready only once the
/// other nodes are there, which may take days.
const START_WAIT: Duration = Duration::from_secs(60);
pub(super) const HEADER: &str =
    "# Written by `waybill install`, which replaces this file. Make your own changes with `systemctl edit`.\n";

/// The service of one node. A machine has one without a name, and any number with names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    name: Option<String>,
}

/// The ids of the user that services run as.
#[derive(Clone, Copy, Debug)]
pub struct Account {
    user: u32,
    group: u32,
}

impl Service {
    /// Returns the service with this name, which must be valid as part of a unit's name.
    pub fn named(name: Option<String>) -> Self {
        Service { name }
    }

    /// Returns the service that uses this directory, if it is a service's directory.
    pub fn of(dir: &NodeDir) -> Option<Self> {
        let path = std::path::absolute(&dir.0).ok()?.components().collect::<PathBuf>();
        match path.to_str()?.strip_prefix(SERVICE_DIR)? {
            "" => Some(Service { name: None }),
            rest => Some(Service { name: Some(service_name(rest.strip_prefix('-')?).ok()?) }),
        }
    }

    /// The node's unit.
    pub fn unit(&self) -> String {
        self.name.as_ref().map_or("waybill-node".into(), |name| format!("waybill-node@{name}"))
    }

    /// Where the node's configuration and keys are.
    pub fn dir(&self) -> PathBuf {
        self.suffixed(SERVICE_DIR).into()
    }

    /// Where its data is.
    pub fn data_dir(&self) -> PathBuf {
        self.suffixed("/var/lib/waybill").into()
    }

    /// The file with the variables of the node and of its backup.
    pub fn environment_file(&self) -> PathBuf {
        variables_file(&self.dir()).expect("the directory of a service")
    }

    /// Whether `waybill install` has set it up.
    pub fn is_set_up(&self) -> bool {
        self.drop_in().exists()
    }

    fn drop_in(&self) -> PathBuf {
        Path::new(UNITS).join(format!("{}.service.d/install.conf", self.unit()))
    }

    pub(super) fn suffixed(&self, text: &str) -> String {
        self.name.as_ref().map_or(text.into(), |name| format!("{text}-{name}"))
    }

    /// Makes sure that this user can set the service up on this machine, and creates the service's user if there is
    /// none.
    pub fn check_machine(&self) -> Result<Account, SetupError> {
        let refused = |reason: &str| Err(SetupError::Refused(reason.into()));
        if !rustix::process::geteuid().is_root() {
            return refused("only root can install a service: repeat this with sudo");
        }
        if !Path::new("/run/systemd/system").exists() {
            return refused("systemd does not run here. `waybill secure` sets up TLS and logins without a service");
        }
        run("systemctl", &["daemon-reload"])?;
        if self.property("LoadState")? != "loaded" {
            return refused(&format!(
                "systemd has no unit {}: install Waybill from its package or archive",
                self.unit()
            ));
        }
        // Create the user if necessary, since an installation from the release archive has not done so.
        if run("id", &[USER]).is_err() {
            run(
                "useradd",
                &["--system", "--user-group", "--home-dir", "/var/lib/waybill", "--shell", "/usr/sbin/nologin", USER],
            )?;
        }
        let id = |flag| {
            run("id", &[flag, USER])?.parse().map_err(|_| SetupError::Refused("`id` has printed no number".into()))
        };
        Ok(Account { user: id("-u")?, group: id("-g")? })
    }

    /// Fails for paths that the service would not see, or that cannot be written into a unit.
    pub fn check_visible<'a>(paths: impl IntoIterator<Item = (&'a str, &'a Path)>) -> Result<(), SetupError> {
        let mut reasons = Vec::new();
        for (what, path) in paths {
            if let Some(hidden) = hidden_above(path) {
                reasons.push(format!(
                    "{what} is {}, and the service cannot see {hidden}: choose a place such as /srv",
                    path.display()
                ));
            } else if path.to_str().is_none_or(|text| text.contains(char::is_control)) {
                reasons.push(format!("{what} has a character that systemd does not take: rename it"));
            }
        }
        if reasons.is_empty() { Ok(()) } else { Err(SetupError::Refused(reasons.join("\n") + "\nNothing was changed")) }
    }

    /// Fails unless root can trust the node's configuration.
    ///
    /// The file is about to belong to root, and root will then run its key command. The service owns its directory, so
    /// it could have replaced root's file with one of its own.
    pub fn check_configuration(&self, dir: &NodeDir) -> Result<(), SetupError> {
        let config = dir.config();
        let owners = [config.symlink_metadata(), config.metadata()].map(|found| found.map(|found| found.uid()).ok());
        if owners == [Some(0); 2] {
            return Ok(());
        }
        let has_command = setting_in(&text_file::read(&config).map_err(failed(&config))?, KEY_COMMAND)
            .is_some_and(|it| !it.is_empty());
        let was_roots = self.is_set_up() && dir.path().canonicalize().ok() == self.dir().canonicalize().ok();
        if !has_command && !was_roots {
            return Ok(());
        }
        Err(SetupError::Refused(format!(
            "{} does not belong to root. Read it, above all its {KEY_COMMAND}, and then give it to root with `chown -h root`",
            config.display()
        )))
    }

    /// Gives the node's files to the stopped service, and allows it to write to its folders. Returns the paths in
    /// `outside` that the service still cannot use.
    pub fn set_up(&self, account: Account, data: &Path, outside: &[NamedPath]) -> Result<Vec<NamedPath>, SetupError> {
        let dir = NodeDir::new(self.dir());
        fs::create_dir_all(data).map_err(failed(data))?;
        self.check_configuration(&dir)?;
        if data != self.data_dir() && !data_dir::journal(data).exists() && !is_unused(data).map_err(failed(data))? {
            return Err(SetupError::Refused(format!(
                "{} has other files: give data.dir a folder of its own",
                data.display()
            )));
        }
        for tree in [dir.path(), data] {
            tree.canonicalize().and_then(|tree| account.own(&tree)).map_err(failed(tree))?;
        }
        // Root runs the key command in this file, so the service's user must not be its owner.
        let config = dir.config();
        let private = fs::Permissions::from_mode(0o640);
        lchown(&config, Some(0), None).and_then(|()| fs::set_permissions(&config, private)).map_err(failed(&config))?;

        let environment = self.environment_file();
        if !environment.exists() {
            let variables = PROXY_VARIABLES.iter().filter_map(|name| Some((name, env::var(name).ok()?)));
            let lines: String = variables.map(|(name, value)| format!("{name}=\"{}\"\n", escaped(&value))).collect();
            let text = format!(
                "# Variables of the node and of its backup, such as HTTPS_PROXY or AWS_ACCESS_KEY_ID.\n{lines}"
            );
            write(&environment, &text, Readers::Owner)?;
        }
        let writable = writable(outside).into_iter().map(|folder| word(&format!("-{}", folder.display())));
        let mut lines: String = writable.map(|folder| format!("ReadWritePaths={folder}\n")).collect();
        // This capability lets a source see whether another user's file is still open.
        if outside.iter().any(|named| named.setting.starts_with("source.") && named.purpose == Purpose::Folder) {
            lines += "AmbientCapabilities=CAP_LEASE\n";
        }
        if data != self.data_dir() {
            let variable = word(&format!("WAYBILL_DATA_DIR={}", data.display()));
            let path = word(&data.to_string_lossy());
            lines += &format!("Environment={variable}\nReadWritePaths={path}\n\n[Unit]\nRequiresMountsFor={path}\n");
        }
        let text =
            format!("{HEADER}[Service]\nEnvironmentFile=-{}\nStateDirectoryMode=0700\n{lines}", environment.display());
        write(&self.drop_in(), &text, Readers::All)?;

        let is_usable = |named: &&NamedPath| match named.purpose {
            Purpose::Mount => true,
            Purpose::File => account.may("-r", &named.path),
            // A source that keeps its originals only reads, and a root may be offline.
            _ if named.setting.starts_with("source.") && named.setting.ends_with(".path") => {
                account.may("-r", &named.path)
            }
            _ => named.setting == "root.dir" || account.may("-w", &named.path),
        };
        Ok(outside.iter().filter(|named| !is_usable(named)).cloned().collect())
    }

    /// Stops the node, if it runs as this service.
    pub fn stop(&self) -> Result<(), SetupError> {
        run("systemctl", &["stop", &self.unit()]).map(drop)
    }

    /// Starts the node now and at each boot. Returns false if it runs, and still waits for other nodes.
    pub fn start(&self) -> Result<bool, SetupError> {
        let unit = self.unit();
        run("systemctl", &["daemon-reload"])?;
        run("systemctl", &["enable", &unit])?;
        // Ignore the result: `reset-failed` fails for a unit that has not failed and is not loaded.
        let _ = run("systemctl", &["reset-failed", &unit]);
        run("systemctl", &["start", "--no-block", &unit])?;
        let deadline = Instant::now() + START_WAIT;
        while Instant::now() < deadline {
            match self.property("SubState")?.as_str() {
                "running" => return Ok(true),
                "failed" | "auto-restart" => return Err(self.failure(&unit, "does not start")),
                _ => std::thread::sleep(Duration::from_millis(200)),
            }
        }
        Ok(false)
    }

    fn property(&self, name: &str) -> Result<String, SetupError> {
        run("systemctl", &["show", "--property", name, "--value", &self.unit()])
    }

    pub(super) fn failure(&self, unit: &str, what: &str) -> SetupError {
        let _ = run("journalctl", &["--sync"]);
        let log = run(
            "journalctl",
            &["--unit", unit, "--identifier", "waybill", "--lines", "3", "--output", "cat", "--quiet"],
        );
        SetupError::Refused(format!(
            "{unit} {what}. Its log ends with:\n{}\nCorrect that, and run `waybill install --dir {}`. Variables, such as a \
             bucket's credentials, go into {}",
            log.unwrap_or_default(),
            self.dir().display(),
            self.environment_file().display()
        ))
    }
}

impl Account {
    /// Returns the owner of a node's data directory, if this process runs as root and the node does not.
    pub fn of_node(data: &Path) -> Option<Self> {
        let found = data.metadata().ok().filter(|found| found.uid() != 0 && rustix::process::geteuid().is_root())?;
        Some(Account { user: found.uid(), group: found.gid() })
    }

    /// Whether a file or a folder belongs to this account.
    pub fn owns(self, path: &Path) -> bool {
        path.metadata().is_ok_and(|found| found.uid() == self.user)
    }

    /// Gives a file, or a folder with all its content, to this account, without following links.
    pub(super) fn own(self, path: &Path) -> io::Result<()> {
        if path.symlink_metadata()?.is_dir() {
            fs::read_dir(path)?.try_for_each(|entry| self.own(&entry?.path()))?;
        }
        lchown(path, Some(self.user), Some(self.group))
    }

    /// Runs `test` to see whether the account may access a path. All of the user's groups count if `runuser` is
    /// available to set them.
    fn may(self, flag: &str, path: &Path) -> bool {
        let arguments = [OsStr::new(flag), path.as_os_str()];
        let with_groups = Command::new("runuser").args(["-u", USER, "--", "test"]).args(arguments).status();
        let status =
            with_groups.or_else(|_| Command::new("test").args(arguments).uid(self.user).gid(self.group).status());
        status.is_ok_and(|status| status.success())
    }
}

/// Whether a folder is empty, or the top of a new file system.
pub(super) fn is_unused(folder: &Path) -> io::Result<bool> {
    Ok(fs::read_dir(folder)?.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found")))
}

/// Returns the folders in which the service may write.
///
/// systemd makes each of them a mount, and a file cannot be renamed from one mount to another. The folders of one
/// source or sink are therefore replaced by their common ancestor.
fn writable(outside: &[NamedPath]) -> BTreeSet<&Path> {
    let mut of_tables = BTreeMap::<_, Vec<&Path>>::new();
    for named in outside.iter().filter(|named| matches!(named.purpose, Purpose::Folder | Purpose::State)) {
        of_tables.entry(named.setting.split('.').take(2).collect::<Vec<_>>()).or_default().push(&named.path);
    }
    let mut folders = BTreeSet::new();
    for paths in of_tables.into_values() {
        let common = paths[0].ancestors().find(|above| paths.iter().all(|path| path.starts_with(above)));
        match common.filter(|common| common.parent().is_some()) {
            Some(common) => folders.extend([common]),
            None => folders.extend(paths),
        }
    }
    folders
}

/// The folder that keeps a service from seeing a path, if there is one.
pub(super) fn hidden_above(path: &Path) -> Option<&'static str> {
    let real = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    HIDDEN.into_iter().find(|hidden| path.starts_with(hidden) || real.starts_with(hidden))
}

/// Checks the name of a further service.
pub fn service_name(text: &str) -> Result<String, String> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
    match text.len() {
        1..=63 if text.chars().all(is_plain) => Ok(text.to_owned()),
        _ => Err("write 1 to 63 letters, digits, - and _".into()),
    }
}

/// Returns what the program prints.
pub(super) fn run(program: &str, arguments: &[&str]) -> Result<String, SetupError> {
    let failure =
        |reason: &str| SetupError::Refused(format!("`{program} {}` has failed: {reason}", arguments.join(" ")));
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let output = output.map_err(|error| failure(&error.to_string()))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned()),
        false => Err(failure(String::from_utf8_lossy(&output.stderr).trim())),
    }
}

pub(super) fn write(path: &Path, text: &str, readers: Readers) -> Result<(), SetupError> {
    let folder = path.parent().unwrap_or(path);
    fs::create_dir_all(folder).and_then(|()| files::replace(path, text.as_bytes(), readers)).map_err(failed(path))
}

/// Quotes text as one word in a unit file (systemd.syntax(7)), so that no specifier in it is expanded.
pub(super) fn word(text: &str) -> String {
    format!("\"{}\"", escaped(text).replace('%', "%%"))
}

fn escaped(text: &str) -> String {
    text.replace('\\', r"\\").replace('"', "\\\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folders_of_one_source_share_a_mount_unless_that_would_be_the_whole_machine() {
        let outside = [
            ("source.1.path", "/srv/erp/out"),
            ("source.1.move.to", "/srv/erp/sent"),
            ("source.1.mount", "/srv"),
            ("source.2.path", "/data/out"),
            ("source.2.move.to", "/sent"),
            ("ssl.crl.location", "/etc/pki/crl"),
        ];
        let outside = outside.map(|(setting, path)| NamedPath::of(setting, path).unwrap());
        assert_eq!(writable(&outside), ["/data/out", "/sent", "/srv/erp"].map(Path::new).into());
    }

    #[test]
    fn a_directory_has_the_service_whose_unit_looks_there() {
        let unit = |dir: &str| Service::of(&NodeDir::new(dir)).map(|service| service.unit());
        assert_eq!(unit("/etc/waybill/").as_deref(), Some("waybill-node"));
        assert_eq!(unit("/etc/waybill-hooli").as_deref(), Some("waybill-node@hooli"));
        for other in ["/etc/waybill/old", "/etc/waybills", "/etc/waybill-a/b", "/srv/waybill"] {
            assert_eq!(unit(other), None, "{other}");
        }
    }
}
