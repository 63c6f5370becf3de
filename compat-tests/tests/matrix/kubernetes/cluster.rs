//! Runs a real Kubernetes cluster of one machine in separate namespaces, with a shell beside it.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, fs, thread};

use serde_json::json;
use waybill_compat_tests::command::Finished;
use waybill_compat_tests::harness::{BackgroundProcess, Harness};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{binary, command, conda};

use crate::matrix::debian;
use crate::matrix::docker::Daemon;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/kubernetes/cluster.sh");
const PACKAGES: &str = include_str!("../../../kubernetes/packages.txt");
/// The chart's folder.
pub const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docker/chart");
/// The address at which pods reach the machine, and its name server.
pub const MACHINE: &str = "10.244.0.1";
/// Nothing provisions volumes here, and none is used twice.
const VOLUMES: usize = 16;
/// For the slowest step, which replaces three pods in turn.
const STEP_LIMIT: Duration = LIMIT.saturating_mul(5);

/// Installs Kubernetes, Helm and rclone from conda-forge, once. Returns the folder of their programs.
pub fn installed() -> PathBuf {
    conda::installed("kubernetes", PACKAGES)
}

/// Kubernetes with containerd, the image of the binary under test, and a default storage class. It is gone when
/// dropped.
pub struct Cluster {
    folder: Harness,
    running: BackgroundProcess,
    /// The value of PATH.
    programs: String,
}

impl Cluster {
    /// Starts it, and waits until it can run pods.
    pub fn start() -> Self {
        command::require(&["containerd", "--version"], "containerd");
        let folder = Harness::new();
        let tools = installed();
        let programs = format!("{0}:{0}/../lib/cni:{1}", tools.display(), env::var("PATH").expect("a PATH"));
        let mut command = debian::apart();
        command.args(["--net", "--uts", "--ipc", SCRIPT]).arg(folder.path()).args(images(folder.path()));
        let running = folder.start("cluster.log", command.env_clear().env("PATH", &programs));
        let mut cluster = Cluster { folder, running, programs };
        // Until it has a kubeconfig, the process may still be in this one's network.
        let kubeconfig = cluster.folder.path().join("kubeconfig");
        cluster.running.wait_for("the cluster has its namespaces", |_| kubeconfig.exists().then_some(()));
        let resolver = format!("nameserver {MACHINE}\nsearch cluster.local\noptions ndots:5\n");
        cluster.write("resolv.conf", &resolver);
        cluster.until("kubectl wait node/machine --for condition=Ready 2> >(tail -n 1 >&2)");
        cluster.add_volumes();
        cluster
    }

    /// What this script of the shell prints. It must succeed. It runs in the cluster's network, with its name server,
    /// in a folder that lasts as long as the cluster. `$CHART` is the chart, and `$WAYBILL` the binary.
    #[track_caller]
    pub fn run(&self, script: &str) -> String {
        self.try_run(script).expect_success(script).text()
    }

    /// The same for a script that must fail, and say this.
    #[track_caller]
    pub fn refuses(&self, script: &str, reason: &str) {
        let ended = self.try_run(script);
        assert!(!ended.status.success() && ended.stderr.contains(reason), "{script}: {}{}", ended.text(), ended.stderr);
    }

    /// Repeats a script until it succeeds, and returns what it has printed then.
    #[track_caller]
    pub fn until(&self, script: &str) -> String {
        let mut last = String::new();
        eventually(script, 2 * LIMIT, || {
            let ended = self.try_run(script);
            if ended.status.success() {
                return Some(ended.text());
            }
            if ended.stderr != last {
                eprint!("not yet: {}", ended.stderr);
                last = ended.stderr;
            }
            // Each start of kubectl takes processor time from the pods.
            thread::sleep(Duration::from_secs(1));
            None
        })
    }

    /// Starts one program, such as a server, as [`run`](Self::run) would.
    pub fn begin(&self, log: &str, program: &str) -> BackgroundProcess {
        self.folder.start(log, &mut self.shell(&format!("exec {program}")))
    }

    /// Writes a file for scripts.
    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.folder.path().join(name), text).expect("a file of ours");
    }

    fn try_run(&self, script: &str) -> Finished {
        command::run(&mut self.shell(script), b"", STEP_LIMIT)
    }

    fn shell(&self, script: &str) -> Command {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "nsenter"]).arg(format!("--net=/proc/{}/ns/net", self.running.pid()));
        command.args(["unshare", "--mount", "bash", "-euo", "pipefail", "-c"]);
        command.arg(format!("mount --bind resolv.conf /etc/resolv.conf\n{script}"));
        command.current_dir(self.folder.path()).env_clear().env("PATH", &self.programs);
        command.env("HOME", self.folder.path()).env("KUBECONFIG", self.folder.path().join("kubeconfig"));
        command.env("CHART", CHART).env("WAYBILL", binary::waybill());
        command
    }

    /// Of the type `local`, which unlike `hostPath` gets a pod's `fsGroup` as a cloud's disk does.
    fn add_volumes(&self) {
        let class = json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "kubernetes.io/no-provisioner",
            "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        });
        let volumes = (0..VOLUMES).map(|number| {
            let name = format!("volume-{number}");
            let path = self.folder.path().join(&name);
            fs::create_dir_all(path.join("lost+found")).expect("a folder of ours");
            let anywhere = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]});
            json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": {
                "storageClassName": "local", "capacity": {"storage": "20Gi"}, "accessModes": ["ReadWriteOnce"],
                "local": {"path": path}, "nodeAffinity": {"required": {"nodeSelectorTerms": [anywhere]}},
            }})
        });
        let items = Vec::from_iter([class].into_iter().chain(volumes));
        self.write("volumes.json", &json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string());
        self.run("kubectl create -f volumes.json");
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if thread::panicking() {
            let script = "kubectl get pods -A; kubectl get events -A --field-selector type=Warning | tail -n 20
                tail -n 40 pods/*/*/*.log";
            // In the background, since a second panic would end the process before it has cleaned up.
            self.folder.start("pods.log", &mut self.shell(script)).status_within(LIMIT);
        }
        self.running.kill();
        debian::remove_control_groups(debian::name(&self.folder));
    }
}

/// The archives of Waybill's image, and of the one that keeps each pod's namespaces.
fn images(folder: &Path) -> [PathBuf; 2] {
    let daemon = Daemon::start();
    let waybill = daemon.build_image(folder);
    let pause = folder.join("pause.tar");
    let root = debian::root().to_str().expect("a plain path");
    daemon.docker(&["import", "--change", r#"ENTRYPOINT ["/bin/sleep", "infinity"]"#, root, "pause"]);
    daemon.docker(&["save", "--output", pause.to_str().expect("a plain path"), "pause"]);
    [waybill, pause]
}
