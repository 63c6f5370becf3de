//! Provides a file server's disk and mounts it on a node's machine. The test must run in its own namespaces (see
//! [`crate::internet`]).

use std::fs;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use crate::command;
use crate::disk::Disk;
use crate::harness::{BackgroundProcess, Harness};
use crate::wait::{LIMIT, eventually};

const SFTP_SERVER: &str = "/usr/lib/openssh/sftp-server";

/// How a share is mounted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mount {
    /// A bind mount, which behaves as a local disk.
    Local,
    /// sshfs, which talks to OpenSSH's SFTP server over a pair of sockets. It caches listings for one second.
    Sshfs,
}

/// A disk that can be reached both through a mount and behind it.
#[derive(Debug)]
pub struct Share {
    /// The disk, as the file server has it.
    pub disk: Disk,
    /// Where the file server has it.
    pub server_path: PathBuf,
    /// Where the node's machine has it.
    pub mount_point: PathBuf,
    mount: Mount,
    processes: Mutex<Vec<BackgroundProcess>>,
    harness: Harness,
}

impl Share {
    /// Mounts an empty share in the harness's directory.
    pub fn new(harness: &Harness, mount: Mount, mebibytes: usize) -> Self {
        let server_path = harness.path().join("server");
        let mount_point = harness.path().join("share");
        fs::create_dir(&mount_point).expect("a directory of ours");
        let disk = Disk::new(server_path.clone(), mebibytes);
        let share =
            Share { disk, server_path, mount_point, mount, processes: Mutex::default(), harness: harness.clone() };
        share.mount();
        share
    }

    /// Mounts it again.
    pub fn mount(&self) {
        match self.mount {
            Mount::Local => {
                let mut bind = Command::new("mount");
                bind.arg("--bind").args([&self.server_path, &self.mount_point]);
                command::run(&mut bind, b"", LIMIT).expect_success("mount");
            }
            Mount::Sshfs => self.start_sshfs(),
        }
    }

    /// Leaves the bare mount point. With sshfs the connection breaks too, so open files fail.
    pub fn unmount(&self) {
        command::run(&mut self.umount_command(), b"", LIMIT).expect_success("umount");
        self.processes.lock().expect("no panic").clear();
    }

    /// Unmounts it as an operator does before replacing it, at a moment when no file is open there.
    pub fn unmount_when_idle(&self) {
        eventually("the share is idle", LIMIT, || {
            command::run(Command::new("umount").arg(&self.mount_point), b"", LIMIT).status.success().then_some(())
        });
        self.processes.lock().expect("no panic").clear();
    }

    fn start_sshfs(&self) {
        command::require(&["sshfs", "--version"], "sshfs and fuse3");
        command::require(&["test", "-x", SFTP_SERVER], "openssh-sftp-server");
        let (server_end, client_end) = UnixStream::pair().expect("a pair of sockets");
        let server = self.start_on(server_end, "sftp-server.log", Command::new(SFTP_SERVER));

        let mut sshfs = Command::new("sshfs");
        sshfs.args(["-f", "-o", "passive,dcache_timeout=1"]);
        sshfs.arg(format!(":{}", self.server_path.display())).arg(&self.mount_point);
        let mut client = self.start_on(client_end, "sshfs.log", sshfs);

        let device = |path: &Path| path.metadata().expect("a directory of ours").dev();
        client
            .wait_for("sshfs is mounted", |_| (device(&self.mount_point) != device(self.harness.path())).then_some(()));
        *self.processes.lock().expect("no panic") = vec![client, server];
    }

    fn start_on(&self, socket: UnixStream, log: &str, mut command: Command) -> BackgroundProcess {
        let socket = OwnedFd::from(socket);
        self.harness.start_redirected(log, &mut command, |command| {
            command.stdin(socket.try_clone().expect("a second handle")).stdout(socket);
        })
    }

    fn umount_command(&self) -> Command {
        let mut umount = Command::new("umount");
        umount.arg("--lazy").arg(&self.mount_point);
        umount
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        // A failed test may have left it unmounted.
        let _ = self.umount_command().output();
    }
}
