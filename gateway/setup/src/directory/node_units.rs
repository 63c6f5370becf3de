//! Writes the drop-in that fits the package's unit to a node, and updates the units that an earlier release wrote.

use super::service::Service;
use super::systemd::{self, HEADER, UNITS, property, run, system_protection, word, words_after, write};
use super::{SetupError, failed};
use std::fs;
use std::path::{Path, PathBuf};
use waybill_storage::files::Readers;

const DATA_DIR: &str = "WAYBILL_DATA_DIR=";
const CONNECTOR: &str = "waybill-connector";

impl Service {
    /// Writes the drop-in of a node that has its data in `data`, and writes to `folders`.
    pub(super) fn write_drop_in(&self, data: &Path, folders: &[&Path]) -> Result<(), SetupError> {
        write(&self.drop_in(), &self.drop_in_text(data, folders), Readers::All)
    }

    fn drop_in_text(&self, data: &Path, folders: &[&Path]) -> String {
        // The unit itself lets the service write to its own directory.
        let foreign = folders.iter().copied().chain([data]).filter(|folder| !folder.starts_with(self.dir()));
        // The unit has the last two lines too, unless the operator has replaced it with a copy of an older one.
        let mut text = format!(
            "{HEADER}[Service]\nEnvironmentFile=-{}\nStateDirectoryMode=0700\nAmbientCapabilities=CAP_LEASE\nProtectSystem={}\n",
            self.environment_file().display(),
            system_protection(foreign)
        );
        if data != self.data_dir() {
            let variable = word(&format!("{DATA_DIR}{}", data.display()));
            text += &format!("Environment={variable}\n\n[Unit]\nRequiresMountsFor={}\n", word(&data.to_string_lossy()));
        }
        text
    }

    /// Returns a drop-in of release 0.4 as this release would have written it, or `None` for a later one.
    fn updated_drop_in(&self, earlier: &str) -> Option<String> {
        let data = words_after(earlier, "Environment=").find_map(|it| it.strip_prefix(DATA_DIR).map(PathBuf::from));
        let folders = Vec::from_iter(words_after(earlier, "ReadWritePaths="));
        let folders = Vec::from_iter(folders.iter().map(|folder| Path::new(folder.trim_start_matches('-'))));
        let is_current = earlier.lines().any(|line| line.starts_with("ProtectSystem="));
        (!is_current).then(|| self.drop_in_text(&data.unwrap_or_else(|| self.data_dir()), &folders))
    }

    /// Returns a warning if the operator's own changes give the service private mounts.
    pub fn private_mounts_warning(&self) -> Result<Option<String>, SetupError> {
        private_mounts_warning(&self.unit(), &self.dir())
    }
}

/// What [`update_units`] has done.
#[derive(Debug, Default)]
pub struct UpdatedUnits {
    /// The nodes' units that were looked at. Each uses its new settings from its next start on.
    pub units: Vec<String>,
    /// What the operator must still do.
    pub warnings: Vec<String>,
}

/// Rewrites the units of all services that `waybill install` has set up, as this release writes them. It reads only
/// those units, so it works whatever state the nodes and their shares are in. A failure concerns only its own service,
/// and is returned once the others are done.
pub fn update_units() -> Result<UpdatedUnits, SetupError> {
    let units = Path::new(UNITS);
    let entries = if units.exists() { fs::read_dir(units).and_then(Iterator::collect) } else { Ok(Vec::new()) };
    let names = entries
        .map_err(failed(units))?
        .into_iter()
        .filter_map(|entry: fs::DirEntry| entry.file_name().into_string().ok());
    let mut services = Vec::from_iter(names.filter_map(|name| Service::with_unit(name.strip_suffix(".service.d")?)));
    services.sort_by_key(Service::unit);
    let mut updated = UpdatedUnits::default();
    let mut outcome = Ok(());
    for service in services.iter().filter(|service| service.is_set_up()) {
        outcome = outcome.and(update(service));
        updated.units.push(service.unit());
    }
    if systemd::is_running() {
        run("systemctl", &["daemon-reload"])?;
        for service in &services {
            updated.warnings.extend(service.private_mounts_warning()?);
        }
        updated.warnings.extend(private_mounts_warning(CONNECTOR, &Service::named(None).dir())?);
    }
    outcome.map(|()| updated)
}

fn update(service: &Service) -> Result<(), SetupError> {
    let path = service.drop_in();
    if let Some(text) = service.updated_drop_in(&fs::read_to_string(&path).map_err(failed(&path))?) {
        write(&path, &text, Readers::All)?;
    }
    service.update_backup_units()
}

fn private_mounts_warning(unit: &str, own: &Path) -> Result<Option<String>, SetupError> {
    let listed = property(unit, "ReadWritePaths")?;
    let is_added = |path: &&str| !Path::new(path.trim_start_matches('-')).starts_with(own);
    let added = Vec::from_iter(listed.split_whitespace().filter(is_added)).join(" ");
    Ok((!added.is_empty()).then(|| {
        format!(
            "{unit} has ReadWritePaths={added}, and so misses it when a share there is unmounted or replaced. It no longer \
             needs the lines that you have added: remove them with `systemctl edit {unit}`"
        )
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drop_in_of_0_4_loses_its_mounts_and_keeps_its_data_directory() {
        let service = Service::named(Some("hooli".into()));
        let earlier = format!(
            "{HEADER}[Service]\nEnvironmentFile=-/etc/default/waybill-hooli\nStateDirectoryMode=0700\n\
             ReadWritePaths=\"-/etc/waybill-hooli/in\"\nReadWritePaths=\"-/mnt/share\"\n\
             Environment=\"WAYBILL_DATA_DIR=/data/100%%\"\nReadWritePaths=\"/data/100%%\"\n\n[Unit]\nRequiresMountsFor=\"/data/100%%\"\n"
        );
        let updated = service.updated_drop_in(&earlier).unwrap();
        assert_eq!(updated, service.drop_in_text(Path::new("/data/100%"), &[]));
        assert!(updated.contains("ProtectSystem=full\n") && !updated.contains("ReadWritePaths"), "{updated}");
        assert_eq!(service.updated_drop_in(&updated), None);

        let below_usr = service.updated_drop_in(&earlier.replace("/mnt/share", "/usr/sap/edi")).unwrap();
        assert!(below_usr.contains("ProtectSystem=no\n"), "{below_usr}");
    }
}
