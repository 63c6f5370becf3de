//! Installs a node as a systemd service.
//!
//! The node's unit comes with the package. This module gives the node's files to the service, and starts and stops it.

use super::account::Account;
use super::systemd::{self, UNITS, escaped, hidden_above, run, write};
use super::{NodeDir, SetupError, failed, is_unused};
use crate::config::{KEY_COMMAND, NamedPath, Purpose, SERVICE_DIR, setting_in, variables_file};
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{env, fs};
use waybill_node::data_dir;
use waybill_storage::files::Readers;
use waybill_storage::text_file;

const UNIT: &str = "waybill-node";
/// The variables that are copied into the service's environment, because a node that has joined through a proxy still
/// needs it afterwards.
const PROXY_VARIABLES: [&str; 6] = ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy", "NO_PROXY", "no_proxy"];
/// How long to wait for the service to become ready. The wait is limited, because a new node is ready only once the
/// other nodes are there, which may take days.
const START_WAIT: Duration = Duration::from_secs(60);

/// The service of one node. A machine has one without a name, and any number with names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    name: Option<String>,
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

    /// Returns the service whose unit has this name, if it is a node's.
    pub(super) fn with_unit(unit: &str) -> Option<Self> {
        match unit.strip_prefix(UNIT)? {
            "" => Some(Service { name: None }),
            rest => Some(Service { name: Some(service_name(rest.strip_prefix('@')?).ok()?) }),
        }
    }

    /// The node's unit.
    pub fn unit(&self) -> String {
        self.name.as_ref().map_or(UNIT.into(), |name| format!("{UNIT}@{name}"))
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

    pub(super) fn drop_in(&self) -> PathBuf {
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
        if !systemd::is_running() {
            return refused("systemd does not run here. `waybill secure` sets up TLS and logins without a service");
        }
        run("systemctl", &["daemon-reload"])?;
        if self.property("LoadState")? != "loaded" {
            return refused(&format!(
                "systemd has no unit {}: install Waybill from its package or archive",
                self.unit()
            ));
        }
        Account::of_services()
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

    /// Fails if the service would have to take over a folder with other files than a node's data.
    pub fn check_data_dir(&self, data: &Path) -> Result<(), SetupError> {
        let is_taken = data != self.data_dir() && data.exists() && !data_dir::journal(data).exists();
        if is_taken && !is_unused(data).map_err(failed(data))? {
            let data = data.display();
            return Err(SetupError::Refused(format!("{data} has other files: give data.dir a folder of its own")));
        }
        Ok(())
    }

    /// Gives the node's files to the stopped service, and writes its drop-in. `outside` has the paths beyond its
    /// directory.
    pub fn set_up(&self, account: Account, data: &Path, outside: &[NamedPath]) -> Result<(), SetupError> {
        fs::create_dir_all(data).map_err(failed(data))?;
        self.check_configuration(&NodeDir::new(self.dir()))?;
        self.give_dir(account)?;
        data.canonicalize().and_then(|data| account.own(&data)).map_err(failed(data))?;

        let environment = self.environment_file();
        if !environment.exists() {
            let variables = PROXY_VARIABLES.iter().filter_map(|name| Some((name, env::var(name).ok()?)));
            let lines: String = variables.map(|(name, value)| format!("{name}=\"{}\"\n", escaped(&value))).collect();
            let text = format!(
                "# Variables of the node and of its backup, such as HTTPS_PROXY or AWS_ACCESS_KEY_ID.\n{lines}"
            );
            write(&environment, &text, Readers::Owner)?;
        }
        let folders = outside.iter().filter(|named| matches!(named.purpose, Purpose::Folder | Purpose::State));
        self.write_drop_in(data, &Vec::from_iter(folders.map(|named| named.path.as_path())))
    }

    /// Gives the node's directory to the stopped service. Root runs the key command in the configuration, so that file
    /// goes to root.
    pub(super) fn give_dir(&self, account: Account) -> Result<(), SetupError> {
        let dir = NodeDir::new(self.dir());
        let given = dir.path().canonicalize().and_then(|tree| account.own(&tree)).map_err(failed(dir.path()));
        // The configuration goes back to root even after a failure, or the next run would distrust it.
        let config = dir.config();
        let private = fs::Permissions::from_mode(0o640);
        lchown(&config, Some(0), None).and_then(|()| fs::set_permissions(&config, private)).map_err(failed(&config))?;
        given
    }

    /// Returns those of the paths that the service's user cannot use.
    pub fn unusable(account: Account, outside: &[NamedPath]) -> Vec<&NamedPath> {
        let is_usable = |named: &&NamedPath| match named.purpose {
            Purpose::Mount => true,
            Purpose::File => account.can_read(&named.path),
            // A source that keeps its originals only reads, and a root may be offline.
            _ if named.setting.starts_with("source.") && named.setting.ends_with(".path") => {
                account.can_read(&named.path)
            }
            _ if named.setting == "genesis" => account.can_read(&named.path),
            _ => named.setting == "root.dir" || account.can_write(&named.path),
        };
        outside.iter().filter(|named| !is_usable(named)).collect()
    }

    /// Whether the node's process runs as this service, ready or not.
    pub fn is_running(&self) -> Result<bool, SetupError> {
        Ok(["running", "start", "reload"].contains(&self.property("SubState")?.as_str()))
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

    pub(super) fn property(&self, name: &str) -> Result<String, SetupError> {
        systemd::property(&self.unit(), name)
    }

    pub(super) fn failure(&self, unit: &str, what: &str) -> SetupError {
        let _ = run("journalctl", &["--sync"]);
        let mut arguments =
            vec!["--unit", unit, "--identifier", "waybill", "--lines", "3", "--output", "cat", "--quiet"];
        // Lines of an earlier run would name a cause that may be long gone.
        let invocation = systemd::property(unit, "InvocationID").unwrap_or_default();
        let of_last_run = format!("_SYSTEMD_INVOCATION_ID={invocation}");
        arguments.extend((!invocation.is_empty()).then_some(of_last_run.as_str()));
        let log = run("journalctl", &arguments);
        SetupError::Refused(format!(
            "{unit} {what}. Its log ends with:\n{}\nCorrect that, and run `waybill install --dir {}`. Variables, such as a \
             bucket's credentials, go into {}",
            log.unwrap_or_default(),
            self.dir().display(),
            self.environment_file().display()
        ))
    }
}

/// Checks the name of a further service.
pub fn service_name(text: &str) -> Result<String, String> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
    match text.len() {
        1..=63 if text.chars().all(is_plain) => Ok(text.to_owned()),
        _ => Err("write 1 to 63 letters, digits, - and _".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
