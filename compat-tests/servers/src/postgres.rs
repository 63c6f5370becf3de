//! This module runs a PostgreSQL server, and PgBouncer in front of one. Both refuse to run as root: then they run as
//! `nobody`.

use crate::free_port;
use parking_lot::Mutex;
use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The superuser. No user needs a password.
pub const USER: &str = "waybill";
/// Debian's number of `nobody`.
const NOBODY: u32 = 65534;
const START_LIMIT: Duration = Duration::from_secs(90);

/// A database cluster in a temporary directory.
#[derive(Debug)]
pub struct Postgres {
    dir: TempDir,
    port: u16,
    settings: Vec<String>,
    server: Mutex<Option<Child>>,
}

impl Postgres {
    /// A server with the usual settings.
    pub fn start() -> Self {
        Self::start_with(|_| Vec::new())
    }

    /// `settings` may put files into the directory that it is given, and returns pairs such as `ssl=on`.
    pub fn start_with(settings: impl FnOnce(&Path) -> Vec<String>) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let settings = settings(dir.path());
        hand_over(dir.path());
        let mut initdb = program("initdb");
        initdb.args(["--username", USER, "--auth=trust", "--no-sync", "--encoding=UTF8", "-D"]);
        output(initdb.arg(dir.path().join("data")));
        let postgres = Postgres { dir, port: free_port(), settings, server: Mutex::default() };
        postgres.come_back();
        postgres
    }

    /// Starts the server, and waits until it answers.
    pub fn come_back(&self) {
        let mut server = program("postgres");
        server.arg("-D").arg(self.dir().join("data")).arg("-k").arg(self.dir());
        // Tests stop the server, not the machine.
        for setting in self.settings.iter().map(String::as_str).chain(["fsync=off"]) {
            server.args(["-c", setting]);
        }
        server.args(["-h", "127.0.0.1", "-p", &self.port.to_string()]);
        *self.server.lock() = Some(run_until_ready(server, self.dir(), self.port));
    }

    /// Stops the server as a crash would, losing anything uncommitted.
    pub fn go_away(&self) {
        let Some(mut server) = self.server.lock().take() else { return };
        output(program("pg_ctl").args(["stop", "-m", "immediate", "-D"]).arg(self.dir().join("data")));
        server.wait().expect("a child of ours");
    }

    /// Where its files and its socket are.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Its port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The superuser's address of the database `postgres`.
    pub fn address(&self) -> String {
        address(self.port)
    }

    /// Runs statements as the superuser. Returns the last one's rows, one per line.
    pub fn run(&self, statements: &str) -> String {
        let mut psql = program("psql");
        psql.args(["--no-psqlrc", "--quiet", "--no-align", "--tuples-only", "--username", USER, "--host"]);
        output(psql.arg(self.dir()).args(["--port", &self.port.to_string(), "--command", statements, "postgres"]))
    }

    /// The number that a query returns.
    pub fn number(&self, query: &str) -> i64 {
        let answer = self.run(query);
        answer.trim().parse().unwrap_or_else(|_| panic!("{query}: {answer}"))
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.go_away();
    }
}

/// PgBouncer in transaction mode. Consecutive transactions of a client get different connections to the server.
#[derive(Debug)]
pub struct Bouncer {
    port: u16,
    process: Child,
    _dir: TempDir,
}

impl Bouncer {
    /// Starts one in front of a server.
    pub fn start(server: &Postgres) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let port = free_port();
        let settings = format!(
            "[databases]\npostgres = host=127.0.0.1 port={} user={USER}\n\
             [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\nauth_type = any\n\
             pool_mode = transaction\nserver_round_robin = 1\nmin_pool_size = 3\n\
             server_reset_query = DISCARD ALL\nserver_reset_query_always = 1\n",
            server.port
        );
        fs::write(dir.path().join("pgbouncer.ini"), settings).expect("a file of ours");
        hand_over(dir.path());
        let mut bouncer = program("pgbouncer");
        bouncer.arg(dir.path().join("pgbouncer.ini"));
        Bouncer { port, process: run_until_ready(bouncer, dir.path(), port), _dir: dir }
    }

    /// Like [`Postgres::address`].
    pub fn address(&self) -> String {
        address(self.port)
    }
}

impl Drop for Bouncer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn address(port: u16) -> String {
    format!("postgresql://{USER}@127.0.0.1:{port}/postgres")
}

/// One of the programs: where Debian has them, or on the path.
fn program(name: &str) -> Command {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let of_debian = versions.map(|version| version.path().join("bin")).chain(["/usr/sbin".into()]);
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = of_debian.chain(std::env::split_paths(&path)).map(|dir| dir.join(name)).find(|path| path.exists());
    let mut command =
        Command::new(found.unwrap_or_else(|| panic!("there is no {name} (`apt-get install postgresql pgbouncer`)")));
    command.env_clear().env("LC_ALL", "C").current_dir("/").stdin(Stdio::null());
    if is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    command
}

fn is_root() -> bool {
    fs::metadata("/proc/self").expect("Linux").uid() == 0
}

/// Gives a directory and its files to the user that the programs run as.
fn hand_over(dir: &Path) {
    let files = fs::read_dir(dir).expect("a directory of ours").flatten().map(|entry| entry.path());
    for path in files.chain([dir.to_owned()]).filter(|_| is_root()) {
        chown(path, Some(NOBODY), Some(NOBODY)).expect("a file of ours");
    }
}

fn output(command: &mut Command) -> String {
    let ended = command.output().expect("the program starts");
    assert!(ended.status.success(), "{command:?}: {}", String::from_utf8_lossy(&ended.stderr));
    String::from_utf8_lossy(&ended.stdout).into_owned()
}

fn run_until_ready(mut server: Command, dir: &Path, port: u16) -> Child {
    let log = fs::File::create(dir.join("log")).expect("a file of ours");
    let started = Instant::now();
    let mut server = server.stdout(log.try_clone().expect("a file")).stderr(log).spawn().expect("the server starts");
    let mut probe = program("pg_isready");
    probe.args(["--quiet", "--dbname", &address(port)]);
    while !probe.status().expect("the program starts").success() {
        if server.try_wait().expect("a child of ours").is_some() || started.elapsed() > START_LIMIT {
            let _ = server.kill();
            break;
        }
        thread::sleep(Duration::from_millis(20));
    }
    let has_ended = server.try_wait().expect("a child of ours").is_some() || started.elapsed() > START_LIMIT;
    assert!(!has_ended, "the server does not answer:\n{}", fs::read_to_string(dir.join("log")).unwrap_or_default());
    server
}
