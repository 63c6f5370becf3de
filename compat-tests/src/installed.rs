//! Runs a story's node as the systemd service that `waybill install` sets up. The story must itself run as root on a
//! throw-away machine that has the package, as `matrix::debian::story` arranges.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use crate::command;
use crate::wait::LIMIT;

/// Is set on a machine whose nodes are services.
pub const VARIABLE: &str = "WAYBILL_TEST_INSTALLED";

/// One node's service.
#[derive(Debug)]
pub struct Service {
    unit: String,
}

impl Service {
    /// Whether this story's nodes are to be installed.
    pub fn is_wanted() -> bool {
        std::env::var_os(VARIABLE).is_some()
    }

    /// Installs the node in `home/node`, which then is a link to the service's directory, and leaves it stopped.
    /// `install` is the command without options. Its log goes to `home/node.log`.
    ///
    /// The node is secured as usual. It also keeps a listener without a login at `kafka`, for the story's own clients.
    pub fn install(mut install: Command, home: &Path, kafka: &str) -> Self {
        let name = kafka.rsplit(':').next().expect("a port");
        install.args(["--dir", "node", "--name", name, "--no-backup", "--host", "127.0.0.1"]);
        command::run(&mut install, b"", LIMIT).expect_success("waybill install");
        let service = Service { unit: format!("waybill-node@{name}") };
        service.control(&["stop"]);
        symlink(format!("/etc/waybill-{name}"), home.join("node")).expect("the node has moved away");

        let file = home.join("node/node.toml");
        let reopen =
            |line: &str| match line.split_once(" = ").map(|(setting, value)| (setting, value.trim_matches('"'))) {
                Some((setting @ ("listeners" | "advertised.listeners"), value)) => {
                    format!("{setting} = \"{value},PLAINTEXT://{kafka}\"\n")
                }
                Some(("super.users", value)) => format!("super.users = \"{value};User:ANONYMOUS\"\n"),
                _ => format!("{line}\n"),
            };
        fs::write(&file, String::from_iter(fs::read_to_string(&file).expect("a configuration").lines().map(reopen)))
            .expect("a configuration");
        let output = format!("[Service]\nStandardOutput=append:{}\n", home.join("node.log").display());
        fs::write(format!("/etc/systemd/system/{}.service.d/log.conf", service.unit), output).expect("a drop-in");
        command::run(Command::new("systemctl").arg("daemon-reload"), b"", LIMIT).expect_success("daemon-reload");
        service
    }

    /// Runs `systemctl` with these words, and then the unit's name.
    pub fn control(&self, words: &[&str]) {
        command::run(Command::new("systemctl").args(words).arg(&self.unit), b"", LIMIT).expect_success("systemctl");
    }
}
