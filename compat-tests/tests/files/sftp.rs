//! Tests the SFTP server of `docs/guides/sftp.md` in front of a source, with the configuration printed there.

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use waybill_compat_tests::command;
use waybill_compat_tests::harness::{BackgroundProcess, Harness};
use waybill_compat_tests::organisations::{Organisations, free_port};
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};

const GUIDE: &str = include_str!("../../../docs/guides/sftp.md");
const PROFTPD: &str = "/usr/sbin/proftpd";
/// The id of `nobody` and `nogroup`, which stand in for `waybill`.
const NOBODY: u32 = 65_534;

#[test]
#[ignore = "needs root, openssh-client and proftpd-mod-crypto"]
fn a_killed_upload_by_sftp_is_not_delivered() {
    let _turn = turn::take();
    let server = Server::start();
    let outgoing = server.harness.path().join("outgoing");
    let organisations = Organisations::with_nodes(&[("acme", "acme"), ("globex", "globex")]);
    organisations.configure("acme", &format!("[[source]]\ntopic = 'scans'\npath = {outgoing:?}\nsettle.ms = 50"));
    organisations.configure("globex", "[[sink]]\ntopic = 'acme.scans'\npath = '../incoming'");
    let incoming = organisations.path().join("incoming");
    fs::create_dir(&incoming).expect("a folder of ours");
    let _nodes = organisations.start();

    let scan = b"a line of a scan\n".repeat(100_000);
    fs::write(server.harness.path().join("scan"), &scan).expect("a file of ours");
    let deliver = |name: &str| {
        command::run(&mut server.put(name, &[]), b"", LIMIT).expect_success("an upload");
        eventually("the whole file", LIMIT, || fs::read(incoming.join(name)).ok().filter(|found| *found == scan));
    };

    // At 64 kbit/s, the upload would take minutes.
    let slow = server.harness.start("sftp.log", server.put("killed", &["-l", "64"]).process_group(0));
    let has_bytes = |name: &String| fs::metadata(outgoing.join(name)).is_ok_and(|found| found.size() > 0);
    eventually("the first bytes", LIMIT, || names(&outgoing).into_iter().find(has_bytes));
    deliver("during");
    slow.kill_group();
    eventually("the server removes the half file", LIMIT, || (names(&outgoing) == ["during"]).then_some(()));
    deliver("later");
    assert_eq!(names(&incoming), ["during", "later"]);

    deliver("killed");
}

struct Server {
    _process: BackgroundProcess,
    harness: Harness,
    port: String,
}

impl Server {
    fn start() -> Self {
        command::require(&[PROFTPD, "--version"], "proftpd-mod-crypto");
        let harness = Harness::new();
        let root = harness.path();
        let port = free_port().to_string();
        fs::set_permissions(root, fs::Permissions::from_mode(0o755)).expect("a folder of ours");
        fs::create_dir(root.join("outgoing")).expect("a folder of ours");
        chown(root.join("outgoing"), Some(NOBODY), Some(NOBODY)).expect("the test runs as root");

        let printed = |language: &str| {
            let (_, rest) = GUIDE.split_once(&format!("```{language}\n")).expect("a block in the guide");
            let (block, _) = rest.split_once("```").expect("its end");
            let root = root.to_string_lossy();
            let block = block.replace(" waybill", " nobody");
            block.replace("2022", &port).replace("/etc/proftpd", &root).replace("/srv", &root)
        };
        let script = format!("ssh-keygen -q -t ed25519 -N '' -f clerk\n{}", printed("sh"));
        command::run(Command::new("sh").args(["-ec", &script]).current_dir(root), b"", LIMIT)
            .expect_success("the keys");
        let local = "DefaultAddress 127.0.0.1\nSocketBindTight on\nScoreboardFile off\nDelayTable none\nWtmpLog off";
        let config = root.join("proftpd.conf");
        fs::write(&config, format!("{}{local}\nTransferLog none\nPidFile {:?}\n", printed("apache"), root.join("pid")))
            .expect("a file of ours");

        let mut process =
            harness.start("proftpd.log", Command::new(PROFTPD).args(["--nodaemon", "--config"]).arg(config));
        process.wait_for("the server's port", |_| TcpStream::connect(format!("127.0.0.1:{port}")).ok());
        Server { _process: process, harness, port }
    }

    /// The command that uploads the file `scan` under this name.
    fn put(&self, name: &str, options: &[&str]) -> Command {
        let batch = self.harness.path().join(format!("{name}.batch"));
        fs::write(&batch, format!("put scan {name}")).expect("a file of ours");
        let mut sftp = Command::new("sftp");
        sftp.current_dir(self.harness.path()).args(["-F", "none", "-i", "clerk", "-P", &self.port]);
        sftp.args(["-oIdentitiesOnly=yes", "-oUserKnownHostsFile=known", "-oStrictHostKeyChecking=accept-new"]);
        sftp.args(options).arg("-b").arg(batch).arg("clerk@127.0.0.1");
        sftp
    }
}

fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).expect("a folder of ours").flatten();
    let mut names = Vec::from_iter(entries.map(|entry| entry.file_name().to_string_lossy().into_owned()));
    names.sort();
    names
}
