//! `waybill install` turns a node's directory into a secured systemd service with a daily backup.
//!
//! Each step can be repeated, so the command can simply be run again after a failure.

use super::output::{complain, path};
use super::{CliError, DirArgument, Output, secure};
use serde_json::json;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use waybill_broker::settings::Review;
use waybill_recovery::BackupFiles;
use waybill_setup::config::Purpose;
use waybill_setup::directory::moving::Move;
use waybill_setup::directory::securing::Securing;
use waybill_setup::directory::service::{Account, Service, service_name};
use waybill_setup::directory::{NodeDir, SetupError};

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
    #[command(flatten)]
    securing: Securing,
    #[command(flatten)]
    dir: DirArgument,
}

pub(super) fn run(arguments: Arguments, out: &Output) -> Result<(), CliError> {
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
    arguments.check(&dir, &service, destination.as_deref())?;

    let secured = arguments.securing.apply(&dir, service.is_set_up())?;
    // Plan the move again, because securing the node has added files to the directory.
    let planned = Move::plan(&dir, &service.dir(), &service.data_dir())?;
    let data = planned.data_dir().to_owned();
    let outside = planned.outside.clone();
    let has_moved = planned.moves_files();
    service.stop()?;
    let dir = planned.run()?;
    dir.update_administrator(None)?;
    dir.remember();
    for named in service.set_up(account, &data, &outside)? {
        let setting = named.setting;
        let path = named.path.display();
        complain(&format!("warning: the user waybill cannot use {path}, which {setting} names: give it access"));
    }
    out.fields(json!({ "service": service.unit(), "data_dir": path(&data), "backup": destination }));
    if has_moved {
        say!(out, "The node has moved to {dir}, and its data is in {}.", data.display());
    }

    if arguments.no_backup {
        service.end_backups()?;
    }
    // Show the password even if the service fails to start.
    let started = start(&service, account, destination.as_deref(), &data, out);
    secure::tell(&dir, &secured, out);
    started?;
    if dir.has_pending_password() {
        complain("warning: the new password works only once most of your nodes run. Until then, an earlier one does");
    }
    // Ignore a configuration that does not load here: the service may have environment variables that this command
    // lacks.
    secure::report(&dir.load().map(|config| config.weaknesses()).unwrap_or_default(), out);
    Ok(())
}

fn start(
    service: &Service,
    account: Account,
    destination: Option<&str>,
    data: &Path,
    out: &Output,
) -> Result<(), SetupError> {
    if let Some(destination) = destination {
        service.set_up_backup(account, destination, data, BackupFiles::are_in(Path::new(destination)))?;
    }
    let unit = service.unit();
    let is_ready = service.start()?;
    out.fields(json!({ "ready": is_ready }));
    match is_ready {
        true => say!(out, "The service {unit} runs, and starts with the machine."),
        false => {
            say!(out, "The service {unit} has started, and waits for other nodes. `waybill status` says for which.")
        }
    }
    let Some(destination) = destination else { return Ok(()) };
    if is_ready {
        service.back_up()?;
    }
    let first = if is_ready { " The first is there." } else { "" };
    say!(out, "{}.timer takes a backup into {destination} every night.{first}", service.backup_unit());
    let disk = |path: &Path| path.metadata().map(|found| found.dev()).ok();
    if disk(Path::new(destination)).is_some_and(|device| Some(device) == disk(data)) {
        complain(&format!("warning: {destination} is on the same disk as the data, and would be lost with it"));
    }
    Ok(())
}

impl Arguments {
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
            return Ok(Some(given.clone()));
        }
        let folder = std::path::absolute(given).map_err(|error| CliError::file(given.as_ref(), error))?;
        Ok(Some(folder.to_string_lossy().into_owned()))
    }

    /// Runs all checks that are possible before anything is changed.
    fn check(&self, dir: &NodeDir, service: &Service, destination: Option<&str>) -> Result<(), CliError> {
        dir.check_finished()?;
        service.check_configuration(dir)?;
        let planned = Move::plan(dir, &service.dir(), &service.data_dir())?;
        planned.check_stopped()?;
        let real = dir.path().canonicalize().map_err(|error| CliError::file(dir.path(), error))?;
        let given = [("--keystore", &self.securing.keystore), ("--key", &self.securing.key)];
        let given =
            given.into_iter().filter_map(|(flag, file)| Some((flag, std::path::absolute(file.as_ref()?).ok()?)));
        let given: Vec<_> = given.filter(|(_, file)| !file.starts_with(&real)).collect();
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
            None => Ok(()),
        }
    }
}
