//! Gives files to the user that services run as, and finds out what that user may do.
//!
//! Root's own view does not show that, since a file server may refuse root, as NFS does by default.

use super::systemd::run;
use super::{SetupError, is_unused};
use std::os::unix::fs::{MetadataExt, lchown};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::{fs, io};

pub(super) const USER: &str = "waybill";

/// Succeeds if the user can write to the folder `$1`, or can create it.
const CAN_WRITE: &str =
    r#"until test -e "$1"; do set -- "$(dirname "$1")"; done; test -d "$1" && test -w "$1" -a -x "$1""#;
/// How long a check waits for a file server, in seconds.
const ANSWER_WITHIN_S: &str = "5";
/// The exit code of `timeout` when it has killed its command.
const KILLED: i32 = 137;

/// The ids of the user that services run as.
#[derive(Clone, Copy, Debug)]
pub struct Account {
    user: u32,
    group: u32,
}

impl Account {
    /// Returns the services' user. It is created if necessary, since an installation from the release archive has none.
    pub(super) fn of_services() -> Result<Self, SetupError> {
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

    /// Creates a backup's folder, and gives it to this account if it is empty, or if `has_backup` says that it already
    /// holds a backup. Fails unless the account can then write there.
    pub fn give_backup_folder(self, folder: &Path, has_backup: bool) -> io::Result<()> {
        let give = || {
            fs::create_dir_all(folder)?;
            // A folder with other content belongs to somebody else, so leave its owner alone.
            if is_unused(folder)? || has_backup { self.own(&folder.canonicalize()?) } else { Ok(()) }
        };
        // A file server may refuse all that to root, and still let the service write.
        let given = give();
        if self.succeeds(r#"mkdir -p "$1" && test -w "$1" -a -x "$1""#, folder) {
            return Ok(());
        }
        given.and(Err(io::Error::new(io::ErrorKind::PermissionDenied, "the node's user may not write there")))
    }

    /// Whether the account can read a file or a folder.
    pub fn can_read(self, path: &Path) -> bool {
        self.succeeds(r#"test -r "$1""#, path)
    }

    /// Whether the account can write to a folder, or create it.
    pub fn can_write(self, folder: &Path) -> bool {
        self.succeeds(CAN_WRITE, folder)
    }

    /// Runs a script of the shell as this account, with `path` as `$1`. All of the user's groups count if `setpriv` is
    /// available to set them.
    fn succeeds(self, script: &str, path: &Path) -> bool {
        let run = |command: &mut Command| {
            command.args(["--signal", "KILL", ANSWER_WITHIN_S, "sh", "-c", script, "sh"]).arg(path);
            command.current_dir("/").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status()
        };
        let ids = [format!("--reuid={}", self.user), format!("--regid={}", self.group)];
        let with_groups = run(Command::new("setpriv").args(ids).args(["--init-groups", "timeout"]));
        match with_groups {
            Ok(status) if status.success() => true,
            Ok(status) if status.code().is_none_or(|code| code == KILLED) => false,
            // `setpriv` also fails for an id without a name, as in a container.
            _ => run(Command::new("timeout").uid(self.user).gid(self.group)).is_ok_and(|status| status.success()),
        }
    }
}
