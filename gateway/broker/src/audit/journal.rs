//! This module sends lines to systemd's journal. Its native protocol takes one datagram of `FIELD=value` lines for each
//! entry.

use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(super) const SOCKET: &str = "/run/systemd/journal/socket";
/// Facility 10 is `authpriv`, and priority 6 is `info`.
const FIELDS: &str = "SYSLOG_IDENTIFIER=waybill-audit\nSYSLOG_FACILITY=10\nPRIORITY=6\nMESSAGE=";
/// How long a request waits while the journal's queue is full.
const TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Journal {
    socket: UnixDatagram,
    path: PathBuf,
}

impl Journal {
    pub fn open(path: &Path) -> io::Result<Self> {
        let unreachable = |error: io::Error| {
            let reason = format!("systemd's journal does not listen at {} ({error}): choose file", path.display());
            io::Error::new(error.kind(), reason)
        };
        UnixDatagram::unbound()?.connect(path).map_err(unreachable)?;
        // The socket that sends stays unconnected, so that it still reaches the journal after the journal has
        // restarted.
        let socket = UnixDatagram::unbound()?;
        socket.set_write_timeout(Some(TIMEOUT))?;
        Ok(Journal { socket, path: path.to_owned() })
    }

    /// Sends one line. The line contains no line break, so it cannot inject a field.
    pub fn send(&self, line: &str) -> io::Result<()> {
        let sent = self.socket.send_to([FIELDS, line, "\n"].concat().as_bytes(), &self.path);
        // After a failure, stop blocking until a send succeeds. A journal that hangs then delays one request, and not
        // every request.
        self.socket.set_nonblocking(sent.is_err())?;
        sent.map(drop)
    }
}
