//! Tests sources and sinks.
//!
//! Paths in these tests are relative to the directory that contains all organisations' directories.

mod buckets;
mod importers;
mod kept;
mod nodes;
mod partners;
mod sinks;
mod sources;
mod writers;

use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use waybill_compat_tests::command::Finished;
use waybill_compat_tests::harness::Process;
use waybill_compat_tests::librdkafka::create_topic;
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{alerts, http};

const MIB: usize = 1 << 20;
const TWO: [(&str, &str); 2] = [("acme", "acme"), ("globex", "globex")];
const SEALED: (&str, &str) = ("waybill.sealing", "key-on-receipt");
const DELETE: &str = "after.delivery = 'delete'";

struct Story<'o> {
    organisations: &'o Organisations,
    nodes: Vec<Process>,
}

impl<'o> Story<'o> {
    /// Acme sequences its topics alone, so it goes on while partners are away.
    fn new(organisations: &'o Organisations) -> Self {
        organisations.configure("acme", "default.ordering = 'owner'\nsuper.users = 'User:ANONYMOUS'");
        Story { organisations, nodes: Vec::new() }
    }

    /// For the node's next start.
    fn source(&self, node: &str, topic: &str, folder: &str, more: &str) {
        fs::create_dir_all(self.path(folder)).expect("a folder of ours");
        let table = format!("[[source]]\ntopic = '{topic}'\npath = '../{folder}'\nsettle.ms = 50\n{more}");
        self.organisations.configure(node, &table);
    }

    fn sink(&self, node: &str, topic: &str, folder: &str) {
        self.sink_with(node, topic, folder, "");
    }

    fn sink_with(&self, node: &str, topic: &str, folder: &str, more: &str) {
        self.organisations.configure(node, &format!("[[sink]]\ntopic = '{topic}'\npath = '../{folder}'\n{more}"));
    }

    /// Has all nodes read their sources and sinks again.
    fn reload(&self) {
        self.nodes.iter().for_each(Process::reload);
    }

    /// Sends a file from acme, and waits for its readers' signatures.
    fn deliver(&self, topic: &str, name: &str, content: impl AsRef<[u8]>) {
        self.put("outgoing", content);
        self.file("acme", &format!("send {topic} outgoing --name {name} --wait"));
    }

    /// Waits for a file, and takes it out as an importer does.
    fn import(&self, path: &str, content: impl AsRef<[u8]>) {
        self.has(path, content);
        fs::remove_file(self.path(path)).expect("a file of ours");
    }

    /// Waits until `waybill file log` has a line for a name with this state and this in its reason.
    fn logs(&self, node: &str, topic: &str, name: &str, state: &str, reason: &str) -> Value {
        eventually(&format!("{name} is {state}: {reason}"), LIMIT, || self.log_line(node, topic, name, state, reason))
    }

    fn log_line(&self, node: &str, topic: &str, name: &str, state: &str, reason: &str) -> Option<Value> {
        let words = ["file", "log", topic, name, "--json", "--bootstrap-server", &self.organisations.kafka(node)];
        let text = self.organisations.try_waybill(&words).text();
        let mut lines = text.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        lines.find(|line| line["name"] == name && line["state"] == state && line["reason"].to_string().contains(reason))
    }

    fn create(&self, topic: &str, settings: &[(&str, &str)]) {
        let settings = [settings, &[("waybill.content", "files")]].concat();
        create_topic(&self.organisations.kafka("acme"), topic, 1, &settings).expect("a new topic");
    }

    fn start(&mut self, names: &[&'static str]) {
        self.nodes.extend(names.iter().map(|name| self.organisations.spawn(name)));
        self.nodes.iter().for_each(Process::wait_until_ready);
    }

    fn kill(&mut self, name: &str) {
        take(&mut self.nodes, name).kill();
    }

    fn restart(&mut self, name: &'static str) {
        self.organisations.kill_and_restart(&mut self.nodes, &[name]);
    }

    fn path(&self, path: &str) -> PathBuf {
        self.organisations.path().join(path)
    }

    /// The file appears whole, however slow this machine is.
    fn put(&self, path: impl AsRef<Path>, content: impl AsRef<[u8]>) {
        let path = self.organisations.path().join(path);
        let temporary = path.with_file_name(".waybill-test");
        fs::create_dir_all(path.parent().expect("a folder")).expect("a folder of ours");
        fs::write(&temporary, content).and_then(|()| fs::rename(temporary, path)).expect("a file of ours");
    }

    fn has(&self, path: impl AsRef<Path>, content: impl AsRef<[u8]>) {
        let path = self.organisations.path().join(path);
        let what = format!("{} has its content", path.display());
        eventually(&what, LIMIT, || fs::read(&path).ok().filter(|found| found == content.as_ref()));
    }

    fn loses(&self, path: impl AsRef<Path>) {
        let path = self.organisations.path().join(path);
        eventually(&format!("{} goes", path.display()), LIMIT, || (!path.exists()).then_some(()));
    }

    /// A folder's entries in order, with spaces between them.
    fn entries(&self, folder: &str) -> String {
        let entries = fs::read_dir(self.path(folder)).into_iter().flatten().flatten();
        Vec::from_iter(BTreeSet::from_iter(entries.map(|it| it.file_name().to_string_lossy().into_owned()))).join(" ")
    }

    /// Runs `waybill file` against a node.
    fn file(&self, node: &str, words: &str) -> Finished {
        self.run(node, &format!("file {words}"))
    }

    fn run(&self, node: &str, words: &str) -> Finished {
        let line = format!("{words} --bootstrap-server {}", self.organisations.kafka(node));
        self.organisations.waybill(&Vec::from_iter(line.split_whitespace()))
    }

    /// The sum of the samples that have all these words.
    fn metric(&self, node: &str, words: &str) -> usize {
        let (_, page) = eventually("metrics", LIMIT, || http::get(&self.organisations.http(node), "/metrics"));
        let samples = page.lines().filter(|it| !it.starts_with('#') && words.split(' ').all(|word| it.contains(word)));
        samples.filter_map(|sample| sample.rsplit(' ').next()?.parse::<f64>().ok()).sum::<f64>() as usize
    }

    fn reaches(&self, node: &str, words: &str, count: usize) {
        eventually(&format!("{node} counts {count} {words}"), LIMIT, || {
            (self.metric(node, words) >= count).then_some(())
        });
    }

    /// Waits for an alert, and returns it as text.
    fn alert(&self, node: &str, kind: &str) -> String {
        alerts::expect(&self.organisations.http(node), kind, Some(node)).to_string()
    }

    #[track_caller]
    fn misses_no_payload(&self, node: &str) {
        let address = self.organisations.http(node);
        eventually("the node is ready", LIMIT, || http::get(&address, "/readyz").filter(|it| it.0 == 200));
        let alerts = alerts::list(&address);
        assert!(!alerts.iter().any(|alert| alert["kind"].to_string().contains("payload")), "{alerts:?}");
        assert_eq!(self.metric(node, "corrupt_payloads_total"), 0);
    }
}

/// No two chunks are equal, since the period is a prime.
fn content(seed: u8, size: usize) -> Vec<u8> {
    let mut bytes = Vec::from_iter((0..251).map(|at| at ^ seed)).repeat(size / 251 + 1);
    bytes.truncate(size);
    bytes
}
