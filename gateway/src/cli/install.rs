//! `waybill install` turns a node's directory into a secured systemd service with a daily backup.
//!
//! Each step can be repeated, so the command can simply be run again after a failure. A node that runs is stopped only
//! once all checks have passed, and gets its earlier settings back if it does not start with the new ones.

use super::output::{complain, path};
use super::{CliError, DirArgument, Output, secure};
use serde_json::json;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use waybill_broker::settings::Review;
use waybill_connector::store::object::BucketAddress;
use waybill_recovery::BackupFiles;
use waybill_setup::config::{NamedPath, Purpose};
use waybill_setup::directory::account::Account;
use waybill_setup::directory::fallback::Fallback;
use waybill_setup::directory::moving::Move;
use waybill_setup::directory::node_units::{UpdatedUnits, update_units};
use waybill_setup::directory::securing::{Securing, SecuringPlan};
use waybill_setup::directory::service::{Service, service_name};
use waybill_setup::directory::{NodeDir, SetupError};
use waybill_storage::mount_table::{missing_mount_above, resolve_locally};

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// Back the node up daily into this folder on another disk, or into a bucket such as s3://bucket/prefix.
    #[arg(long, value_name = "DEST")]
    backup: Option<String>,
    /// Take no backups, and end those that an earlier run has set up.
    #[arg(long, conflicts_with = "backup")]
    no_backup: bool,
    /// For a further node on this machine: its service is waybill-node@NAME, with /etc/waybill-NAME and
    /// /var/lib/waybill-NAME.
    #[arg(long, value_parser = service_name)]
    name: Option<String>,
    /// Only rewrite the units that an earlier release has installed on this machine. The Debian package does that when
    /// it is upgraded. The nodes use them from their next start on.
    #[arg(long, conflicts_with_all = ["backup", "no_backup", "name", "Securing", "DirArgument"])]
    update_units: bool,
    #[command(flatten)]
    securing: Securing,
    #[command(flatten)]
    dir: DirArgument,
}

pub(super) fn run(arguments: Arguments, out: &Output) -> Result<(), CliError> {
    if arguments.update_units {
        return update(out);
    }
    let mut dir = arguments.dir.find("the node")?;
    let service = match (&arguments.name, Service::of(&dir)) {
        (None, Some(service)) => service,
        (Some(name), Some(service)) if service != Service::named(Some(name.clone())) && service.is_set_up() => {
            return Err(CliError::Usage(format!("{dir} is the service {} already: leave out --name", service.unit())));
        }
        (name, _) => Service::named(name.clone()),
    };
    let account = service.check_machine()?;
    if Move::resume(&dir, &service.dir())? {
        dir = NodeDir::new(service.dir());
    }
    let destination = arguments.destination(&service)?;
    let planned = arguments.check(&dir, &service, destination.as_deref())?;
    // The service of a directory that has yet to move cannot be running this node.
    let is_running = !planned.moves_files() && service.is_running()?;
    let securing = arguments.securing.plan(&dir, service.is_set_up())?;
    if is_running {
        check_restart(&service, account, &securing)?;
    }
    if let Some(folder) = destination.as_deref().map(Path::new).filter(|folder| folder.is_absolute()) {
        prepare_backup_folder(folder, account)?;
    }
    for named in Service::unusable(account, &planned.outside) {
        let setting = &named.setting;
        let path = named.path.display();
        complain(&format!("warning: the user waybill cannot use {path}, which {setting} names: give it access"));
    }

    let fallback = is_running.then(|| Fallback::prepare(&service)).transpose()?;
    let secured = securing.run()?;
    let started = restart(&dir, &service, account, out);
    let dir = NodeDir::new(service.dir());
    let started = match (started, fallback) {
        (Err(error), Some(fallback)) => return Err(go_back(fallback, account, error)),
        (started, _) => started,
    };
    let finished = started.and_then(|started| arguments.finish(&service, destination.as_deref(), &started, out));
    // Show the password even if the service has failed to start.
    if dir.config().exists() {
        secure::tell(&dir, &secured, out);
    }
    finished?;
    service.private_mounts_warning()?.inspect(|warning| complain(&format!("warning: {warning}")));
    if dir.has_pending_password() {
        complain("warning: the new password works only once most of your nodes run. Until then, an earlier one does");
    }
    match dir.load() {
        Ok(config) => secure::report(&config.weaknesses(), out),
        // The service may have environment variables that this command lacks, so this is no failure.
        Err(error) => {
            out.fields(json!({ "unsafe": null }));
            complain(&format!("warning: it is not known whether the settings are safe: {error}"));
        }
    }
    Ok(())
}

fn update(out: &Output) -> Result<(), CliError> {
    let UpdatedUnits { units, warnings } = update_units()?;
    units.iter().for_each(|unit| say!(out, "The units of {unit} are up to date, from its next start on."));
    warnings.iter().for_each(|warning| complain(&format!("warning: {warning}")));
    out.fields(json!({ "services": units, "warnings": warnings }));
    Ok(())
}

/// Fails if the node, which runs, would not start with its new settings.
fn check_restart(service: &Service, account: Account, securing: &SecuringPlan) -> Result<(), SetupError> {
    let refused = |reason: String| {
        let unit = service.unit();
        SetupError::Refused(format!("{reason}\n{unit} would not start again, so it was left running as it is"))
    };
    let prepared = securing.prepare().map_err(|mistakes| refused(mistakes.to_string()))?;
    if let Some(reason) = service.why_it_cannot_listen(&securing.config().addresses(&prepared))? {
        return Err(refused(reason));
    }
    let own_dir = resolve_locally(&service.dir());
    let mut needed = securing.paths();
    // A node starts without the folders of its sources, sinks and archive, and is about to get its own directory.
    needed.retain_mut(|NamedPath { setting, path, purpose }| {
        *path = resolve_locally(&own_dir.join(&path));
        let is_optional = ["source.", "sink.", "receipt.archive."].iter().any(|table| setting.starts_with(table));
        let is_needed = *purpose == Purpose::File && path.exists() || *purpose == Purpose::Folder && !is_optional;
        is_needed && !path.starts_with(&own_dir)
    });
    let Some(NamedPath { setting, path, purpose }) = Service::unusable(account, &needed).into_iter().next() else {
        return Ok(());
    };
    let need = if *purpose == Purpose::File { "read" } else { "write to" };
    Err(refused(format!("the user waybill cannot {need} {}, which {setting} names", path.display())))
}

/// Creates the backups' folder for the service's user, unless its disk is missing.
fn prepare_backup_folder(folder: &Path, account: Account) -> Result<(), SetupError> {
    let prepared = match missing_mount_above(&resolve_locally(folder)) {
        Some(point) => Err(format!("/etc/fstab lists {}, but nothing is mounted there", point.display())),
        None => account.give_backup_folder(folder, BackupFiles::are_in(folder)).map_err(|error| error.to_string()),
    };
    prepared.map_err(|reason| {
        let remedy = "Mount its disk, or let the user waybill write there. The node was left as it is";
        SetupError::Refused(format!("{} cannot take backups: {reason}. {remedy}", folder.display()))
    })
}

/// A service that has started.
struct Started {
    data: PathBuf,
    /// False if it still waits for other nodes.
    is_ready: bool,
}

/// Stops the service, gives it the node, and starts it.
fn restart(dir: &NodeDir, service: &Service, account: Account, out: &Output) -> Result<Started, SetupError> {
    // Plan the move again, because securing the node has added files to the directory.
    let planned = Move::plan(dir, &service.dir(), &service.data_dir())?;
    let data = planned.data_dir().to_owned();
    let outside = planned.outside.clone();
    let has_moved = planned.moves_files();
    service.stop()?;
    let dir = planned.run()?;
    dir.update_administrator(None)?;
    dir.remember();
    service.set_up(account, &data, &outside)?;
    if has_moved {
        say!(out, "The node has moved to {dir}, and its data is in {}.", data.display());
    }

    let unit = service.unit();
    let is_ready = service.start()?;
    out.fields(json!({ "service": unit, "data_dir": path(&data), "ready": is_ready }));
    match is_ready {
        true => say!(out, "The service {unit} runs, and starts with the machine."),
        false => {
            say!(out, "The service {unit} has started, and waits for other nodes. `waybill status` says for which.")
        }
    }
    Ok(Started { data, is_ready })
}

/// Starts the node with its earlier settings after a failure, and returns the error that says so.
fn go_back(fallback: Fallback, account: Account, error: SetupError) -> CliError {
    let outcome = match fallback.go_back(account) {
        Ok(()) => "The node runs again with the settings that it had before this command".into(),
        Err(again) => {
            format!("Its files are as they were before this command, but it does not start with those either: {again}")
        }
    };
    SetupError::Refused(format!("{error}\n{outcome}")).into()
}

impl Arguments {
    /// Sets up, updates or ends the backups of a service that has started.
    fn finish(
        &self,
        service: &Service,
        destination: Option<&str>,
        Started { data, is_ready }: &Started,
        out: &Output,
    ) -> Result<(), SetupError> {
        out.fields(json!({ "backup": destination }));
        let Some(destination) = destination else {
            if !self.no_backup {
                out.fields(json!({ "backup": service.backup_destination()? }));
            }
            return if self.no_backup { service.end_backups() } else { service.update_backup_units() };
        };
        let earlier = service.backup_destination()?.filter(|earlier| earlier != destination);
        service.set_up_backup(destination)?;
        if *is_ready && let Err(error) = service.back_up() {
            let Some(earlier) = earlier else { return Err(error) };
            service.set_up_backup(&earlier)?;
            return Err(SetupError::Refused(format!("{error}\nThe backups still go into {earlier}")));
        }
        let first = if *is_ready { " The first is there." } else { "" };
        say!(out, "{}.timer takes a backup into {destination} every night.{first}", service.backup_unit());
        let disk = |path: &Path| path.metadata().map(|found| found.dev()).ok();
        if disk(Path::new(destination)).is_some_and(|device| Some(device) == disk(data)) {
            complain(&format!("warning: {destination} is on the same disk as the data, and would be lost with it"));
        }
        Ok(())
    }

    /// Returns the backup's destination: a bucket, or a folder's absolute path. Returns `None` if this run sets up no
    /// backup.
    fn destination(&self, service: &Service) -> Result<Option<String>, CliError> {
        let Some(given) = &self.backup else {
            return match self.no_backup || service.has_backup() {
                true => Ok(None),
                false => Err(CliError::usage(
                    "name a folder on another disk, or a bucket, with --backup DEST. To do without a backup, add --no-backup",
                )),
            };
        };
        if given.contains("://") {
            BucketAddress::check(given).map_err(|reason| CliError::Usage(format!("--backup: {reason}")))?;
            return Ok(Some(given.clone()));
        }
        let folder = std::path::absolute(given).map_err(|error| CliError::file(given.as_ref(), error))?;
        // The checks and the units need to know where `..` leads.
        let goes_up = folder.components().any(|part| part == Component::ParentDir);
        let folder = if goes_up { resolve_locally(&folder) } else { folder };
        Ok(Some(folder.to_string_lossy().into_owned()))
    }

    /// Runs all checks that are possible before anything is changed.
    fn check(&self, dir: &NodeDir, service: &Service, destination: Option<&str>) -> Result<Move, CliError> {
        dir.check_finished()?;
        service.check_configuration(dir)?;
        let planned = Move::plan(dir, &service.dir(), &service.data_dir())?;
        planned.check_stopped()?;
        service.check_data_dir(planned.data_dir())?;
        let real = dir.path().canonicalize().map_err(|error| CliError::file(dir.path(), error))?;
        let given = [("--keystore", &self.securing.keystore), ("--key", &self.securing.key)];
        let given =
            given.into_iter().filter_map(|(flag, file)| Some((flag, std::path::absolute(file.as_ref()?).ok()?)));
        let given = Vec::from_iter(given.filter(|(_, file)| !file.starts_with(&real)));
        // `root.dir` is exempt: a root that the service cannot see simply counts as offline.
        let needed =
            planned.outside.iter().filter(|named| named.purpose != Purpose::Mount && named.setting != "root.dir");
        let paths = needed.map(|named| (named.setting.as_str(), named.path.as_path()));
        let paths = paths.chain(given.iter().map(|(flag, file)| (*flag, file.as_path())));
        Service::check_visible(paths.chain(destination.map(|destination| ("--backup", Path::new(destination)))))?;
        let own = [real.as_path(), &service.dir(), planned.data_dir()].map(Path::to_owned);
        match destination.filter(|destination| own.iter().any(|own| Path::new(destination).starts_with(own))) {
            Some(destination) => {
                Err(CliError::Usage(format!("{destination} would be lost with the node: choose another disk")))
            }
            None => Ok(planned),
        }
    }
}
