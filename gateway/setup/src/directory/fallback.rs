//! Keeps a running node running while `waybill install` changes it, whatever fails.

use super::account::Account;
use super::administrator::PENDING;
use super::securing::{CA_FILE, ISSUER_FILE, TOKEN_NAME};
use super::service::Service;
use super::{NodeDir, Secrecy, SetupError, failed, systemd};
use crate::config::{self, ADMINISTRATOR_FILES};
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use waybill_storage::files::Readers;
use waybill_storage::text_file;

/// The way back to the settings with which a service runs. The service is started when this is dropped, and also if
/// this process is killed.
pub struct Fallback {
    service: Service,
    config: String,
    drop_in: Option<String>,
    /// The other files that securing a node may change, each with its content if it exists.
    files: Vec<(&'static str, Option<Vec<u8>>)>,
    /// A process that starts the service when its standard input is closed.
    starter: Child,
}

impl Fallback {
    /// Notes a running service's settings.
    pub fn prepare(service: &Service) -> Result<Self, SetupError> {
        let dir = NodeDir::new(service.dir());
        let config = text_file::read(&dir.config()).map_err(failed(&dir.config()))?;
        let drop_in = service.is_set_up().then(|| fs::read_to_string(service.drop_in()));
        let drop_in = drop_in.transpose().map_err(failed(&service.drop_in()))?;
        let mut files = Vec::new();
        for name in ADMINISTRATOR_FILES.into_iter().chain([CA_FILE, ISSUER_FILE, TOKEN_NAME, PENDING]) {
            let path = dir.path().join(name);
            match read_without_following(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => files.push((name, None)),
                // The service's user could point a link at a file that only root may read.
                Err(error) if Errno::from_io_error(&error) == Some(Errno::LOOP) => {}
                content => files.push((name, Some(content.map_err(failed(&path))?))),
            }
        }
        let mut starter = Command::new("sh");
        starter.args(["-c", r#"read -r _; systemctl start --no-block "$1""#, "sh", &service.unit()]);
        // In a group of its own, it gets neither Ctrl-C nor the terminal's hang-up.
        starter.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let starter = starter.spawn().map_err(failed(Path::new("sh")))?;
        Ok(Fallback { service: service.clone(), config, drop_in, files, starter })
    }

    /// Puts the earlier settings back, and starts the service with them.
    pub fn go_back(self, account: Account) -> Result<(), SetupError> {
        let service = &self.service;
        let dir = NodeDir::new(service.dir());
        service.stop()?;
        for (name, content) in &self.files {
            let secrecy = if *name == CA_FILE { Secrecy::Public } else { Secrecy::Private };
            match content {
                Some(content) => dir.write(name, content, secrecy)?,
                None => remove(&dir.path().join(name))?,
            }
        }
        config::rewrite(&dir.config(), &self.config, 0o777).map_err(failed(&dir.config()))?;
        service.give_dir(account)?;
        match &self.drop_in {
            Some(text) => systemd::write(&service.drop_in(), text, Readers::All)?,
            None => remove(&service.drop_in())?,
        }
        service.start().map(drop)
    }
}

impl Drop for Fallback {
    fn drop(&mut self) {
        // Waiting closes the process's standard input. Starting a service that runs has no effect.
        let _ = self.starter.wait();
    }
}

fn read_without_following(path: &Path) -> io::Result<Vec<u8>> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let mut content = Vec::new();
    File::from(rustix::fs::open(path, flags, Mode::empty())?).read_to_end(&mut content)?;
    Ok(content)
}

fn remove(path: &Path) -> Result<(), SetupError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(failed(path)(error)),
        _ => Ok(()),
    }
}
