//! Builds clean Debian systems from Debian's packages.
//!
//! There is a root file system for images, and machines that run it under systemd. Everything there runs in its own
//! namespaces, so its changes to networks, mounts and processes disappear when it ends.

use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{LazyLock, OnceLock};
use std::thread;
use std::time::{Duration, Instant};
use std::{env, fs};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tempfile::TempDir;
use waybill_compat_tests::command::Finished;
use waybill_compat_tests::harness::{BackgroundProcess, Harness};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{binary, command, installed, kcat, turn};

use super::package::pack;

/// Debian's mirror may be slow, and the root is made at a low priority.
const DEBIAN_LIMIT: Duration = Duration::from_secs(1_800);
/// How long a story may take on a machine.
const STORY_LIMIT: Duration = Duration::from_secs(600);

/// The first process joins a control group of its own, makes the root its own, and becomes systemd, which may change
/// nothing of the kernel's settings. Mounts propagate to services, as they do on a real machine.
const BOOT: &str = r#"
    mount -t cgroup2 cgroup2 "$1"
    mkdir "$1/$3"
    echo 0 >"$1/$3/cgroup.procs"
    umount "$1"
    exec unshare --cgroup sh -ec '
        mount -t tmpfs -o mode=755 debian "$1"
        tar -C "$1" -xf "$2"
        cd "$1"
        mount -t proc proc proc
        mount --bind proc/sys proc/sys
        mount -o remount,bind,ro proc/sys
        mount -t sysfs -o ro sysfs sys
        mount -t cgroup2 cgroup2 sys/fs/cgroup
        mount -t tmpfs -o mode=755 run run
        for device in null zero full random urandom tty fuse; do
            touch "dev/$device"
            mount --bind "/dev/$device" "dev/$device"
        done
        ip link set lo up
        mkdir before
        pivot_root . before
        umount -l /before
        mount --make-rshared /
        exec env -i container=test PATH=/usr/sbin:/usr/bin /usr/lib/systemd/systemd' sh "$@""#;

/// The version of Debian that all of this is.
pub const RELEASE: &str = "trixie";

/// A root of Debian as an archive, made on first use. It has systemd, and `adduser`, without which no service is
/// installed. What else Waybill and the stories depend on is downloaded and not installed, so that apt can install it without a
/// network. It comes from the root's own sources, since this machine may run another release.
pub fn root() -> &'static Path {
    static ROOT: OnceLock<PathBuf> = OnceLock::new();
    ROOT.get_or_init(|| {
        command::require(&["unshare", "--net", "true"], "root");
        command::require(&["ip", "-V"], "iproute2");
        command::require(&["debootstrap", "--version"], "debootstrap");
        command::require(&["dpkg-scanpackages", "--version"], "dpkg-dev");
        let folder = binary::target_directory().join("debian");
        fs::create_dir_all(&folder).expect("a folder in target/");
        let archive = folder.join(format!("{RELEASE}-with-rsync.tar"));
        if !archive.exists() {
            // In memory: packages are installed with a sync for each file. Without what slim images leave out as well.
            let script = r#"mount -t tmpfs debian "$1"
                debootstrap --force-check-gpg --variant=minbase --include=adduser,systemd "$3" "$1"
                mkdir "$1/downloads"
                apt-get -o Dir="$1" update
                (cd "$1/downloads" && apt-get -o Dir="$1" download ca-certificates openssl procps libproc2-0 libncursesw6 rsync libpopt0 && dpkg-scanpackages . >Packages)
                rm -rf "$1"/usr/share/doc "$1"/usr/share/man "$1"/usr/share/locale "$1"/var/cache/apt "$1"/var/lib/apt/lists/*
                echo 'deb [trusted=yes] file:/downloads ./' >"$1/etc/apt/sources.list"
                tar -C "$1" --one-file-system -cf "$2.part" .
                mv "$2.part" "$2""#;
            let place = TempDir::new().expect("a temporary directory");
            let mut making = apart();
            making.args(["sh", "-ec", script, "sh"]).arg(place.path()).arg(&archive).arg(RELEASE);
            command::run(&mut making, b"", DEBIAN_LIMIT).expect_success("debootstrap");
        }
        archive
    })
}

/// Runs a story as root on a machine that has the package, where each of its companies' nodes is
/// [installed](installed::Service). `test` is the ignored test's name as `--exact` wants it.
pub fn story(test: &str, story: impl FnOnce()) {
    if installed::Service::is_wanted() {
        return story();
    }
    let _turn = turn::take();
    let machine = Machine::with_package();
    // librdkafka resolves no address on a machine that has only the loopback. This one is reserved by RFC 5737.
    machine.add_address("192.0.2.1");
    let this_program = fs::read(env::current_exe().expect("a running program")).expect("a readable program");
    let place = "/srv/target/debug";
    machine.run_with(
        &format!(
            "mkdir -p {place}; touch {place}/.cargo-lock; install /dev/stdin {place}/stories; apt-get install -y rsync"
        ),
        &this_program,
    );
    // The services cannot see /tmp. Without a umask, they may use every folder that the story creates.
    let seed = env::var("WAYBILL_SEED").map(|seed| format!("WAYBILL_SEED={seed}")).unwrap_or_default();
    let variables = format!("{}=yes WAYBILL_BIN=/usr/bin/waybill TMPDIR=/srv {seed}", installed::VARIABLE);
    let script = format!("umask 0; {variables} {place}/stories --ignored --exact {test} --nocapture");
    let ended = command::run(&mut machine.enter(&script).expect("a running machine"), b"", STORY_LIMIT);
    let printed = ended.expect_success(test).text();
    print!("{printed}");
    assert!(printed.contains("test result: ok. 1 passed"), "no test is called {test}");
}

/// What follows as arguments runs with processes and mounts of its own, which end with it. It ends with this process.
pub fn apart() -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]);
    command
}

/// kcat in the network of another process.
pub fn kcat_at(process: &BackgroundProcess, arguments: &[&str], stdin: &[u8]) -> Finished {
    let kcat = kcat::command();
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/proc/{}/ns/net", process.pid())).arg(kcat.get_program()).args(arguments);
    command.env_remove("LD_LIBRARY_PATH");
    command::run(&mut command, stdin, LIMIT)
}

/// Removes the control groups that carry this name, once their last process is gone: they are outside of all
/// namespaces.
pub fn remove_control_groups(name: &str) {
    let started = Instant::now();
    let mut remove = Command::new("find");
    remove.args(["/sys/fs/cgroup", "-depth", "-type", "d", "-path", &format!("*/{name}*"), "-delete"]);
    while !remove.stderr(Stdio::null()).status().is_ok_and(|status| status.success()) && started.elapsed() < LIMIT {
        thread::sleep(Duration::from_millis(20));
    }
}

/// A Debian that was just installed, without a network beyond itself. It is gone when dropped.
pub struct Machine {
    folder: Harness,
    running: BackgroundProcess,
}

impl Machine {
    /// Starts it, and waits until its services run.
    pub fn start() -> Self {
        let archive = root();
        let folder = Harness::new();
        let place = folder.path().join("root");
        fs::create_dir(&place).expect("an empty folder");
        let mut command = apart();
        command.args(["--net", "--uts", "--ipc", "sh", "-ec", BOOT, "sh"]).arg(place).arg(archive).arg(name(&folder));
        let machine = Machine { running: folder.start("debian.log", &mut command), folder };
        eventually("systemd has started", LIMIT, || {
            let state = command::run(&mut machine.enter("systemctl is-system-running")?, b"", LIMIT).text();
            // No kernel module can be loaded there, which leaves it degraded.
            ["running", "degraded"].contains(&state.trim()).then_some(())
        });
        machine
    }

    /// Starts it, and installs the package of the binary under test.
    pub fn with_package() -> Self {
        static PACKAGE: LazyLock<Vec<u8>> = LazyLock::new(|| {
            let output = TempDir::new().expect("a temporary directory");
            fs::read(&pack(output.path(), &["--no-image"], &[])[0]).expect("a package")
        });
        let machine = Machine::start();
        machine.install(&PACKAGE);
        machine
    }

    /// Installs a Debian package, or upgrades to it.
    pub fn install(&self, package: &[u8]) {
        self.run_with("cat >/tmp/waybill.deb; apt-get update; apt-get install -y /tmp/waybill.deb", package);
    }

    /// What this script of the shell prints, which root runs there. It must succeed.
    pub fn run(&self, script: &str) -> String {
        self.run_with(script, b"")
    }

    /// The same, with something to read.
    pub fn run_with(&self, script: &str, stdin: &[u8]) -> String {
        let mut command = self.enter(script).expect("a running machine");
        command::run(&mut command, stdin, LIMIT).expect_success(script).text()
    }

    /// What a script that must fail prints on standard error.
    pub fn refusal(&self, script: &str) -> String {
        let finished = command::run(&mut self.enter(script).expect("a running machine"), b"", LIMIT);
        assert!(!finished.status.success(), "{script}: {finished:?}");
        finished.stderr
    }

    /// Gives the machine an address that is not of the loopback.
    pub fn add_address(&self, address: &str) {
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net=/proc/{}/ns/net", self.running.pid()))
            .args(["ip", "address", "add", address, "dev", "lo"]);
        command::run(&mut command, b"", LIMIT).expect_success("ip address add");
    }

    /// kcat in the machine's network.
    pub fn kcat(&self, arguments: &[&str], stdin: &[u8]) -> Finished {
        kcat_at(&self.running, arguments, stdin)
    }

    /// Runs a function on a thread that is in the machine's network, as are the processes that it starts.
    pub fn in_network<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let network = fs::File::open(format!("/proc/{}/ns/net", self.running.pid())).expect("a running machine");
        let inside = || {
            move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network)).expect("the rights of root");
            work()
        };
        thread::scope(|scope| scope.spawn(inside).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Nothing, if its first process is not there yet.
    fn enter(&self, script: &str) -> Option<Command> {
        let id = self.running.pid();
        let children = fs::read_to_string(format!("/proc/{id}/task/{id}/children")).ok()?;
        let first = children.split_whitespace().next()?;
        let mut command = Command::new("nsenter");
        command.args(["--target", first, "--all", "env", "-i", "PATH=/usr/sbin:/usr/bin", "HOME=/root"]);
        command.args(["DEBIAN_FRONTEND=noninteractive", "sh", "-ec", script]);
        Some(command)
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if thread::panicking()
            && let Some(mut journal) = self.enter("timeout 20 journalctl --no-pager --lines 100 >&2")
        {
            let _ = journal.status();
        }
        self.running.kill();
        remove_control_groups(name(&self.folder));
    }
}

/// By which control groups are recognised.
pub fn name(folder: &Harness) -> &str {
    folder.path().file_name().and_then(|name| name.to_str()).expect("a folder of ours")
}
