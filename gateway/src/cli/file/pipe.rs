//! Opens input that can be read only once: standard input, a named pipe, or the output of a command.

use super::inputs::is_dash;
use crate::cli::remote::RemoteError;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const POLL_EVERY: Duration = Duration::from_millis(10);

/// The command of `--from-command`. It is killed if its output cannot be sent.
pub(super) struct Producer(Child);

/// Starts `command` if there is one, and otherwise opens `path`.
pub(super) fn open(path: &Path, command: &[PathBuf]) -> Result<(File, Option<Producer>), RemoteError> {
    let [program, arguments @ ..] = command else {
        let pipe = if is_dash(path) { io::stdin().as_fd().try_clone_to_owned()?.into() } else { File::open(path)? };
        return Ok((pipe, None));
    };
    let started = Command::new(program).args(arguments).stdout(Stdio::piped()).spawn();
    let mut child =
        started.map_err(|error| RemoteError::Refused(format!("{} cannot be run: {error}", program.display())))?;
    let output = child.stdout.take().expect("the output is piped");
    Ok((OwnedFd::from(output).into(), Some(Producer(child))))
}

impl Producer {
    /// Waits for the command to exit, and fails unless its exit code is 0.
    pub async fn succeeded(mut self) -> Result<(), RemoteError> {
        loop {
            match self.0.try_wait()? {
                Some(status) if status.success() => return Ok(()),
                Some(status) => {
                    return Err(RemoteError::Refused(format!("not sent, since the command failed ({status})")));
                }
                None => tokio::time::sleep(POLL_EVERY).await,
            }
        }
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        // If we may not kill the process, it still ends when it next writes to the closed pipe.
        let _ = self.0.kill();
    }
}
