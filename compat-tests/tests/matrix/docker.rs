//! Builds the image in `docker/`, and exchanges records among the four organisations of `compose.yaml`.
//!
//! No base image is downloaded. Debian's is built from Debian's packages, and the binary is the one under test. The
//! story runs its own daemon, in separate namespaces.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use serde_json::Value;
use tempfile::TempDir;
use waybill_compat_tests::command::Finished;
use waybill_compat_tests::harness::{BackgroundProcess, Harness};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{command, turn};

use crate::matrix::{debian, package};

/// The client of Debian's package docker.io, which can build by itself: another one may stand before it in the path.
const DOCKER: &str = "/usr/bin/docker";
const DOCKERFILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docker/Dockerfile");
const COMPOSE_FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docker/compose.yaml");
/// What runs Waybill in `compose.yaml`: a node of each organisation, and the connectors of those that trade.
const SERVICES: [&str; 6] = ["acme", "acme-connector", "globex", "globex-connector", "notary", "observer"];

#[test]
#[ignore = "needs root, Docker, docker-compose, debootstrap, iproute2 and kcat"]
fn four_organisations_in_containers_exchange_records() {
    command::require(&["docker-compose", "version"], "docker-compose");
    let _turn = turn::take();
    let daemon = Daemon::start();
    let output = TempDir::new().expect("a temporary directory");
    let image = daemon.build_image(output.path());
    // As whoever gets the file does.
    daemon.docker(&["image", "rm", "waybill"]);
    daemon.docker(&["load", "--input", image.to_str().expect("a plain path")]);
    let user = daemon.docker(&["image", "inspect", "--format", "{{.Config.User}}", "waybill"]).text();
    assert!(user.trim().parse::<u32>().is_ok_and(|user| user > 0), "the image's user is {user}");
    let authorities = "/etc/ssl/certs/ca-certificates.crt";
    daemon.docker(&["run", "--rm", "--network", "none", "--entrypoint", "test", "waybill", "-s", authorities]);

    daemon.start_services();
    eventually("all services are healthy", LIMIT, || {
        let healthy = daemon.docker(&["ps", "--quiet", "--filter", "health=healthy"]).text();
        (healthy.lines().count() == SERVICES.len()).then_some(())
    });
    let lines: String = (0..1_000).map(|number| format!("{number}\n")).collect();
    let sent = debian::kcat_at(&daemon.running, &["-b", "127.0.0.1:9092", "-P", "-t", "orders"], lines.as_bytes());
    sent.expect_success("kcat at acme");
    daemon.expect_at_globex(&lines);

    // All end by themselves when they are told to, and the next start finds what was there.
    daemon.compose(&["stop"]);
    let ended = daemon.docker(&["ps", "--all", "--quiet", "--filter", "exited=0"]).text();
    assert_eq!(ended.lines().count(), SERVICES.len() + 1, "the services, and what made their keys");
    daemon.start_services();
    daemon.expect_at_globex(&lines);
    daemon.compose(&["down", "--volumes"]);
}

#[test]
fn the_dashboard_and_the_alerts_ask_for_metrics_that_exist() {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace");
    let dashboard = fs::read(repository.join("docker/grafana/dashboards/waybill.json")).expect("a dashboard");
    let dashboard: Value = serde_json::from_slice(&dashboard).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("panels");
    let targets = panels.iter().filter_map(|panel| panel["targets"].as_array()).flatten();
    let alerts = fs::read_to_string(repository.join("docker/alerts.yaml")).expect("alerts");
    let manual = fs::read_to_string(repository.join("docs/reference/monitoring.md")).expect("a manual");
    let names: Vec<&str> = alerts.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    assert!(names.len() > 5 && names.iter().all(|name| manual.contains(name)), "one of {names:?} is not in the manual");
    let conditions = alerts.lines().filter_map(|line| line.trim().strip_prefix("expr: "));
    let expressions = targets.map(|target| target["expr"].as_str().expect("an expression")).chain(conditions);
    let words = expressions.flat_map(|expression| expression.split(|c: char| c != '_' && !c.is_alphanumeric()));
    let asked: BTreeSet<&str> = words.filter(|word| word.starts_with("waybill_")).collect();
    assert!(asked.len() > 20, "{asked:?}");
    let rooms = ["gateway", "consensus", "ledger", "connector", "tasks"];
    let sources: String = rooms.iter().map(|name| sources_below(&repository.join(name))).collect();
    // A histogram is asked for by its buckets.
    let counted = |name: &str| sources.contains(&format!("\"{}\"", name.strip_suffix("_bucket").unwrap_or(name)));
    let unknown: Vec<&&str> = asked.iter().filter(|name| !counted(name)).collect();
    assert!(unknown.is_empty(), "nobody counts {unknown:?}");
}

/// The Rust files of all crates below a folder, without their integration tests.
fn sources_below(folder: &Path) -> String {
    let entries = fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let text = |path: PathBuf| match path.is_dir() {
        true if path.ends_with("tests") || path.ends_with("target") => String::new(),
        true => sources_below(&path),
        false if path.extension().is_none_or(|extension| extension != "rs") => String::new(),
        false => String::from_utf8_lossy(&fs::read(&path).expect("a file that stays")).into_owned(),
    };
    entries.map(|entry| text(entry.expect("a folder that stays").path())).collect()
}

/// What the image is made from: `debian:<name>-slim`.
fn base_image() -> String {
    let dockerfile = fs::read_to_string(DOCKERFILE).expect("docker/Dockerfile");
    let base = dockerfile.lines().filter_map(|line| line.strip_prefix("FROM ")).next_back().expect("a stage");
    base.to_owned()
}

/// A Docker daemon without a network beyond its own containers. Killed when dropped.
pub struct Daemon {
    folder: Harness,
    running: BackgroundProcess,
}

impl Daemon {
    /// Starts it, without any image.
    pub fn start() -> Self {
        command::require(&["dockerd", "--version"], "Docker (docker.io)");
        let folder = Harness::new();
        let script = r#"ip link set lo up
            exec dockerd --data-root "$1/data" --exec-root "$1/exec" --pidfile "$1/pid" --host "unix://$1/socket" \
                --exec-opt native.cgroupdriver=cgroupfs --cgroup-parent "/$(basename "$1")" --log-level warn"#;
        let mut command = debian::apart();
        command.args(["--net", "sh", "-ec", script, "sh"]).arg(folder.path());
        let daemon = Daemon { running: folder.start("dockerd.log", &mut command), folder };
        eventually("the Docker daemon answers", LIMIT, || {
            daemon.try_docker(&["version"]).status.success().then_some(())
        });
        daemon
    }

    /// Has `docker/package` build the image `waybill`, and returns its archive in `output`.
    pub fn build_image(&self, output: &Path) -> PathBuf {
        let base = base_image();
        assert_eq!(base, format!("debian:{}-slim", debian::RELEASE));
        self.docker(&["import", debian::root().to_str().expect("a plain path"), &base]);
        package::pack(output, &["--only-image"], &[("DOCKER", DOCKER), ("DOCKER_HOST", &self.host())]).remove(0)
    }

    /// Runs the client, which must succeed.
    pub fn docker(&self, arguments: &[&str]) -> Finished {
        self.try_docker(arguments).expect_success(&format!("docker {}", arguments.join(" ")))
    }

    fn start_services(&self) {
        self.compose(&[&["up", "--detach", "--no-build"][..], &SERVICES].concat());
    }

    fn expect_at_globex(&self, lines: &str) {
        eventually("globex reads what acme wrote", LIMIT, || {
            let read = debian::kcat_at(
                &self.running,
                &["-b", "127.0.0.1:9192", "-C", "-t", "orders", "-o", "beginning", "-e", "-q"],
                b"",
            );
            (read.text() == lines).then_some(())
        });
    }

    fn try_docker(&self, arguments: &[&str]) -> Finished {
        command::run(self.client(DOCKER).env("DOCKER_BUILDKIT", "1").args(arguments), b"", LIMIT)
    }

    fn compose(&self, arguments: &[&str]) {
        let mut compose = self.client("docker-compose");
        let done = command::run(compose.args(["--file", COMPOSE_FILE]).args(arguments), b"", LIMIT);
        done.expect_success(&format!("docker-compose {}", arguments.join(" ")));
    }

    fn client(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env("DOCKER_HOST", self.host());
        command
    }

    fn host(&self) -> String {
        format!("unix://{}/socket", self.folder.path().display())
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        if thread::panicking() {
            let mut logs = self.client("timeout");
            let _ = logs.args(["20", "docker-compose", "--file", COMPOSE_FILE, "logs", "--tail", "40"]).status();
        }
        self.running.kill();
        debian::remove_control_groups(debian::name(&self.folder));
    }
}
