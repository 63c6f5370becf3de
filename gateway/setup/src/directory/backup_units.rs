//! Writes the systemd units that back a service's node up.
//!
//! | unit | runs | does |
//! |---|---|---|
//! | `waybill-backup` | every night | takes a backup |
//! | `waybill-extra-backup` | every two minutes | asks the node whether one is due, and takes it only then |
//!
//! The second repeats a run that has failed, and follows the changes of a system ledger that only this node has. Every
//! node gets it, since its network may hide its members later.

use super::account::USER;
use super::service::Service;
use super::systemd::{self, HEADER, UNITS, run, system_protection, word, words_after, write};
use super::{SetupError, failed};
use std::fs;
use std::path::Path;
use waybill_storage::files::Readers;
use waybill_storage::mount_table::resolve_locally;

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

    /// Writes and enables the units of the backups into a bucket, or into a folder with an absolute path.
    pub fn set_up_backup(&self, destination: &str) -> Result<(), SetupError> {
        self.write_backup_units(destination)?;
        run("systemctl", &["daemon-reload"])?;
        let timers = [self.backup_unit(), self.extra_backup_unit()].map(|unit| format!("{unit}.timer"));
        run("systemctl", &["enable", "--now", &timers[0], &timers[1]]).map(drop)
    }

    /// Writes the units of the backups again, if there are any, with the destination that they have.
    pub fn update_backup_units(&self) -> Result<(), SetupError> {
        if !self.has_backup() {
            return Ok(());
        }
        let Some(destination) = self.backup_destination()? else {
            let reason = format!("{}.service has been edited: run `waybill install --backup DEST`", self.backup_unit());
            return Err(SetupError::Refused(reason));
        };
        // Release 0.4 wrote only the nightly units. An operator who has switched those off wants no others either.
        let gains_timer = !has_timer(&self.extra_backup_unit())
            && run("systemctl", &["is-enabled", &format!("{}.timer", self.backup_unit())]).is_ok();
        self.write_backup_units(&destination)?;
        let extra = format!("{}.timer", self.extra_backup_unit());
        if gains_timer {
            run("systemctl", &["enable", &extra])?;
        }
        if systemd::is_running() {
            run("systemctl", &["daemon-reload"])?;
            gains_timer.then(|| run("systemctl", &["start", &extra])).transpose()?;
        }
        Ok(())
    }

    /// Returns where the backups go, unless there are none, or the operator has changed their command.
    pub fn backup_destination(&self) -> Result<Option<String>, SetupError> {
        let path = Path::new(UNITS).join(format!("{}.service", self.backup_unit()));
        if !path.exists() {
            return Ok(None);
        }
        let unit = fs::read_to_string(&path).map_err(failed(&path))?;
        Ok(words_after(&unit, "ExecStart=waybill backup ").next().map(|word| word.replace("$$", "$")))
    }

    fn write_backup_units(&self, destination: &str) -> Result<(), SetupError> {
        let folder = Path::new(destination);
        let mut mounts = String::new();
        if folder.is_absolute() {
            let real = resolve_locally(folder);
            let above = folder.ancestors().chain(real.ancestors().filter(|above| !folder.starts_with(above)));
            let above = above.filter(|above| above.parent().is_some());
            let mut arguments = vec!["--path", "--suffix=mount"];
            arguments.extend(above.filter_map(Path::to_str).filter(|above| !above.contains("/..")));
            mounts = run("systemd-escape", &arguments)?;
        }
        let units = self.backup_units(destination, &mounts);
        units.iter().try_for_each(|(name, text)| write(&Path::new(UNITS).join(name), text, Readers::All))
    }

    /// Returns the name and the text of each unit. `mounts` lists the mount units that the destination may need.
    fn backup_units(&self, destination: &str, mounts: &str) -> [(String, String); 4] {
        let node = self.unit();
        let nightly = self.backup_unit();
        let extra = self.extra_backup_unit();
        let environment = self.environment_file();
        let environment = environment.display();
        let command =
            format!("waybill backup {} --dir {}", word(&destination.replace('$', "$$")), self.dir().display());
        // The command must start even if the disk is missing or gives errors, or the node would not learn of the
        // failure. So the mounts are only wanted. A node that is down finds the failure in its data directory.
        let protection = system_protection([Path::new(destination)].into_iter().filter(|it| it.is_absolute()));
        let sandbox = format!(
            "Type=oneshot\nUser={USER}\nEnvironmentFile=-{environment}\nUMask=0077\nNoNewPrivileges=yes\nPrivateTmp=yes\n\
             ProtectHome=yes\nProtectSystem={protection}\n"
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

fn has_timer(unit: &str) -> bool {
    Path::new(UNITS).join(format!("{unit}.timer")).exists()
}
