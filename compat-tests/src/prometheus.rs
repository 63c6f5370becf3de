//! Runs Debian's Prometheus and `promtool`. They are unpacked below `target/` on first use, because installing the
//! package would start a service.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};

use crate::command::{self, Finished};
use crate::harness::{BackgroundProcess, Harness};
use crate::organisations::free_port;
use crate::wait::{LIMIT, eventually};
use crate::{apt, binary, http};

/// Runs `promtool`, and expects success.
#[track_caller]
pub fn promtool(arguments: &[&str], stdin: &[u8]) -> Finished {
    // The tests of the rules compute for 5 s, and beside dozens of busy threads get a twentieth of a processor.
    command::run(Command::new(program("promtool")).args(arguments), stdin, 5 * LIMIT).expect_success("promtool")
}

/// A running server. Killed when dropped.
#[derive(Debug)]
pub struct Prometheus {
    address: String,
    running: BackgroundProcess,
}

impl Prometheus {
    /// Scrapes these instances, each a name and an address, as the job `waybill`, and evaluates these rules. Both
    /// happen twice a second.
    pub fn start(instances: &[(&str, String)], rules: &str) -> Self {
        let folder = Harness::new();
        let address = format!("127.0.0.1:{}", free_port());
        let target = |(name, address): &(&str, String)| json!({"targets": [address], "labels": {"instance": name}});
        // JSON is YAML.
        let config = json!({
            "global": {"scrape_interval": "500ms", "evaluation_interval": "500ms"},
            "rule_files": ["rules.yaml"],
            "scrape_configs": [{"job_name": "waybill", "static_configs": Vec::from_iter(instances.iter().map(target))}],
        });
        fs::write(folder.path().join("prometheus.yaml"), config.to_string()).expect("a file of ours");
        fs::write(folder.path().join("rules.yaml"), rules).expect("a file of ours");
        let mut command = Command::new(program("prometheus"));
        command.args(["--config.file=prometheus.yaml", "--storage.tsdb.path=data", "--web.listen-address", &address]);
        let running = folder.start("prometheus.log", command.current_dir(folder.path()));
        let prometheus = Prometheus { address, running };
        eventually("Prometheus is ready", LIMIT, || {
            http::get(&prometheus.address, "/-/ready").filter(|(status, _)| *status == 200)
        });
        prometheus
    }

    /// The sum of the series that a query returns now; `None` if it returns none. A query that fails is a panic.
    #[track_caller]
    pub fn sum(&self, query: &str) -> Option<f64> {
        let escaped: String = format!("sum({query})").bytes().map(|byte| format!("%{byte:02X}")).collect();
        let (status, body) = http::get(&self.address, &format!("/api/v1/query?query={escaped}")).expect("an answer");
        assert_eq!(status, 200, "{query}: {body}");
        let answer: Value = serde_json::from_str(&body).expect("JSON");
        Some(answer["data"]["result"][0]["value"][1].as_str()?.parse().expect("a number"))
    }

    /// Waits until a query returns something.
    #[track_caller]
    pub fn wait_for(&self, query: &str) {
        eventually(query, LIMIT, || self.sum(query));
    }

    /// What the server has logged, such as rules that it could not evaluate.
    pub fn log(&self) -> String {
        self.running.log()
    }
}

fn program(name: &str) -> PathBuf {
    let folder = binary::target_directory().join("prometheus");
    fs::create_dir_all(&folder).expect("a folder in target/");
    let lock = File::create(folder.join("lock")).expect("a lock file");
    lock.lock().expect("a lock");
    let done = folder.join("unpacked");
    if !done.exists() {
        apt::unpack("prometheus", &folder);
        // Since Debian 13 the tool has a package of its own.
        if !folder.join("root/usr/bin/promtool").exists() {
            apt::unpack("promtool", &folder);
        }
        File::create(done).expect("a file of ours");
    }
    folder.join("root/usr/bin").join(name)
}
