//! Writes the systemd units that back a service's node up.
//!
//! | unit | runs | does |
//! |---|---|---|
//! | `waybill-backup` | every night | takes a backup |
//! | `waybill-extra-backup` | every two minutes | asks the node whether one is due, and takes it only then |
//!
//! The second repeats a run that has failed, and follows the changes of a system ledger that only this node has. Every
//! node gets it, since its network may hide its members later.

use super::service::{Account, HEADER, Service, UNITS, USER, is_unused, run, word, write};
use super::{SetupError, failed};
use std::path::Path;
use std::{fs, io};
use waybill_storage::files::Readers;

impl Service {
    /// The name of the nightly backup's service and timer.
    pub fn backup_unit(&self) -> String {
        self.suffixed("waybill-backup")
    }

    fn extra_backup_unit(&self) -> String {
        self.suffixed("waybill-extra-backup")
    }

    /// Whether an earlier run has set up a backup.
    pub fn has_backup(&self) -> bool {
        has_timer(&self.backup_unit())
    }

    /// Writes and enables the units of the backups into a bucket, or into a folder with an absolute path. `data` is the
    /// node's data directory. `has_backup` says whether the folder already holds a backup.
    pub fn set_up_backup(
        &self,
        account: Account,
        destination: &str,
        data: &Path,
        has_backup: bool,
    ) -> Result<(), SetupError> {
        let folder = Path::new(destination);
        let mut mounts = String::new();
        if folder.is_absolute() {
            account.give_backup_folder(folder, has_backup).map_err(failed(folder))?;
            let real = folder.canonicalize().map_err(failed(folder))?;
            let above = folder.ancestors().chain(real.ancestors()).filter(|above| above.parent().is_some());
            let mut arguments = vec!["--path", "--suffix=mount"];
            arguments.extend(above.filter_map(Path::to_str).filter(|above| !above.contains("/..")));
            mounts = run("systemd-escape", &arguments)?;
        }
        for (name, text) in self.backup_units(destination, data, &mounts) {
            write(&Path::new(UNITS).join(name), &text, Readers::All)?;
        }
        run("systemctl", &["daemon-reload"])?;
        let timers = [self.backup_unit(), self.extra_backup_unit()].map(|unit| format!("{unit}.timer"));
        run("systemctl", &["enable", "--now", &timers[0], &timers[1]]).map(drop)
    }

    /// Returns the name and the text of each unit. `mounts` lists the mount units that the destination may need.
    fn backup_units(&self, destination: &str, data: &Path, mounts: &str) -> [(String, String); 4] {
        let node = self.unit();
        let nightly = self.backup_unit();
        let extra = self.extra_backup_unit();
        let environment = self.environment_file();
        let environment = environment.display();
        let command =
            format!("waybill backup {} --dir {}", word(&destination.replace('$', "$$")), self.dir().display());
        // The command must start even if the disk is missing, or the node would not learn of the failure. So the mounts
        // are only wanted, and the folder is optional. A node that is down finds the failure in its data directory.
        let folders = [Path::new(destination), data].into_iter().filter(|folder| folder.is_absolute());
        let writable =
            String::from_iter(folders.map(|it| format!("ReadWritePaths={}\n", word(&format!("-{}", it.display())))));
        let sandbox = format!(
            "Type=oneshot\nUser={USER}\nEnvironmentFile=-{environment}\nUMask=0077\nNoNewPrivileges=yes\nPrivateTmp=yes\n\
             ProtectHome=yes\nProtectSystem=strict\n{writable}"
        );
        let timer = |description: &str, when: &str| {
            format!(
                "{HEADER}[Unit]\nDescription={description}\n\n[Timer]\n{when}\n\n[Install]\nWantedBy=timers.target\n"
            )
        };
        [
            (
                format!("{nightly}.service"),
                format!(
                    "{HEADER}[Unit]\nDescription=Backup of {node}\nWants={mounts}\nAfter={node}.service {extra}.service {mounts}\n\n\
                     [Service]\nExecStart={command}\n{sandbox}"
                ),
            ),
            (
                format!("{nightly}.timer"),
                timer(&format!("Daily backup of {node}"), "OnCalendar=daily\nRandomizedDelaySec=1h\nPersistent=true"),
            ),
            // This one wants no mounts, or it would mount a disk again that the operator is about to swap. The levels
            // keep systemd's own lines about each start out of the journal.
            (
                format!("{extra}.service"),
                format!(
                    "{HEADER}[Unit]\nDescription=Backup of {node}, if one is due\n\n\
                     [Service]\nExecCondition=+systemctl is-active --quiet {node}.service\nExecStart={command} --if-due\n\
                     SyslogLevel=notice\nLogLevelMax=notice\n{sandbox}"
                ),
            ),
            (format!("{extra}.timer"), timer(&format!("Extra backups of {node}"), "OnCalendar=*:0/2\nAccuracySec=10s")),
        ]
    }

    /// Takes a backup as the timer will, and waits for it.
    pub fn back_up(&self) -> Result<(), SetupError> {
        let unit = self.backup_unit();
        run("systemctl", &["start", &unit])
            .map(drop)
            .map_err(|_| self.failure(&unit, "has failed, although the node runs"))
    }

    /// Ends the backups, if there are any. Those that were taken stay.
    pub fn end_backups(&self) -> Result<(), SetupError> {
        // Release 0.4 wrote only the nightly units.
        for unit in [self.extra_backup_unit(), self.backup_unit()].into_iter().filter(|unit| has_timer(unit)) {
            run("systemctl", &["disable", "--now", &format!("{unit}.timer")])?;
            for file in ["timer", "service"].map(|kind| Path::new(UNITS).join(format!("{unit}.{kind}"))) {
                fs::remove_file(&file).map_err(failed(&file))?;
            }
        }
        Ok(())
    }
}

impl Account {
    /// Creates a backup's folder, and gives it to this account if it is empty, or if `has_backup` says that it already
    /// holds a backup.
    pub fn give_backup_folder(self, folder: &Path, has_backup: bool) -> io::Result<()> {
        fs::create_dir_all(folder)?;
        // A folder with other content belongs to somebody else, so leave its owner alone. The first backup will show
        // whether the service can write there.
        if is_unused(folder)? || has_backup {
            // A network drive may refuse the change of owner, and still let the service write.
            let _ = self.own(&folder.canonicalize()?);
        }
        Ok(())
    }
}

fn has_timer(unit: &str) -> bool {
    Path::new(UNITS).join(format!("{unit}.timer")).exists()
}
