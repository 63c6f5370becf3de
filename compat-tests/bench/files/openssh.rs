//! This module runs OpenSSH's server on globex's machine, and its clients on acme's, all with their defaults.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use waybill_compat_tests::internet::{address, on_machine};
use waybill_compat_tests::{command, wait};

use super::{LIMIT, run, timed};

const PORT: &str = "2222";

pub struct Server {
    child: Child,
    key: PathBuf,
    copy: PathBuf,
}

impl Server {
    pub fn start(dir: &Path) -> Self {
        command::require(
            &["sh", "-c", "test -x /usr/sbin/sshd && rclone version"],
            "Debian's openssh-server and rclone",
        );
        let key = dir.join("ssh-key");
        let config = dir.join("sshd_config");
        run(Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(&key));
        let lines = format!(
            "Port {PORT}\nHostKey {0}\nAuthorizedKeysFile {0}.pub\nStrictModes no\nPidFile none\nSubsystem sftp internal-sftp\n",
            key.display()
        );
        fs::write(&config, lines).expect("a file of ours");
        // As root it would switch to a user that this namespace lacks.
        let mut sshd = on_machine("globex", Path::new("unshare"));
        sshd.args(["--map-user=65534", "--map-group=65534", "/usr/sbin/sshd", "-D", "-f"]).arg(config);
        let child = sshd.stdin(Stdio::null()).spawn().expect("unshare starts");
        wait::eventually("sshd listens", wait::LIMIT, || {
            TcpStream::connect(format!("{}:{PORT}", address("globex"))).ok()
        });
        Server { child, key, copy: dir.join("copy") }
    }

    /// Only with `syncs` is each file on the disk when `sftp` ends, as it is with Waybill.
    pub fn sftp(&self, folder: &Path, syncs: bool) -> f64 {
        let mut sftp = on_machine("acme", Path::new("sftp"));
        sftp.args([
            "-q",
            "-b",
            "-",
            "-P",
            PORT,
            "-o",
            "StrictHostKeyChecking=no",
            "-o",
            "UserKnownHostsFile=/dev/null",
        ]);
        sftp.args(syncs.then_some("-f")).arg("-i").arg(&self.key).arg(format!("nobody@{}", address("globex")));
        let order = format!("put -r {} {}\n", folder.display(), self.copy.display());
        timed(folder, &self.copy, || _ = command::run(&mut sftp, order.as_bytes(), LIMIT).expect_success("sftp"))
    }

    /// The server has no shell, so `rclone` compares no hashes.
    pub fn rclone(&self, folder: &Path) -> f64 {
        let mut rclone = on_machine("acme", Path::new("rclone"));
        rclone.args(["copy", "--config=", "--sftp-disable-hashcheck", "--sftp-user=nobody", "--sftp-port", PORT]);
        rclone.args(["--sftp-host", &address("globex"), "--sftp-key-file"]).arg(&self.key);
        timed(folder, &self.copy, || run(rclone.arg(folder).arg(format!(":sftp:{}", self.copy.display()))))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
