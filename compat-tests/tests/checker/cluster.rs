//! Starts and stops a round's node processes, and the servers behind their stores.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use waybill_checker::history::MARKER_PATTERN;
use waybill_compat_tests::companies::at_home;
use waybill_compat_tests::harness::Process;
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{binary, command, disk};
use waybill_test_servers::postgres::Postgres;
use waybill_test_servers::s3::{BUCKET, S3};

use super::plan::{Plan, Store};

pub enum Server {
    None,
    Bucket(S3),
    Database(Postgres),
}

pub struct Cluster<'round> {
    pub plan: &'round Plan,
    pub organisations: &'round Organisations,
    /// Before the servers, so that the nodes end first.
    running: Vec<Process>,
    /// For each site, the node that has each slot now.
    pub nodes: [Vec<&'static str>; 2],
    pub servers: std::sync::Arc<[Server; 2]>,
}

pub fn found(plan: &Plan) -> Organisations {
    Organisations::with_successors(&plan.founders(), &plan.successors)
}

impl<'round> Cluster<'round> {
    pub fn start(plan: &'round Plan, organisations: &'round Organisations) -> Self {
        let servers = plan.sites.each_ref().map(|site| match site.store {
            Store::Disk => Server::None,
            Store::Bucket | Store::AwaitedBucket => Server::Bucket(S3::start()),
            Store::Database => Server::Database(Postgres::start()),
        });
        let running = plan.witnesses().iter().map(|name| organisations.spawn(name)).collect();
        let nodes = plan.sites.each_ref().map(|site| site.nodes.to_vec());
        let mut cluster = Cluster { plan, organisations, running, nodes, servers: servers.into() };
        for (site, slot) in cluster.slots() {
            cluster.configure(site, slot);
            cluster.spawn(site, slot);
        }
        cluster.wait_until_ready();
        if plan.has_member {
            organisations.set_role("globex", "member", &["globex", "acme", "notary"]);
        }
        for voter in plan.witnesses().iter().filter(|_| plan.hides_members) {
            organisations.waybill(&["network", "hide-members", "--node", &organisations.http(voter)]);
        }
        cluster
    }

    /// Each site with each of its slots.
    pub fn slots(&self) -> Vec<(usize, usize)> {
        (0..2).flat_map(|site| (0..self.nodes[site].len()).map(move |slot| (site, slot))).collect()
    }

    fn configure(&self, site: usize, slot: usize) {
        let waits = self.plan.sites[site].store == Store::AwaitedBucket;
        let store = match &self.servers[site] {
            Server::None => String::new(),
            Server::Bucket(_) => format!("payload.store = 's3://{BUCKET}/all'\npayload.bucket.wait = {waits}"),
            Server::Database(postgres) => format!("payload.store = '{}'", postgres.address()),
        };
        self.organisations.configure(
            self.nodes[site][slot],
            &format!("log.cleaner.backoff.ms = 1000\nsuper.users = 'User:ANONYMOUS'\n{store}"),
        );
    }

    /// What a site's processes need in their environment.
    fn variables(&self, site: usize) -> Vec<(&'static str, String)> {
        if let Server::Bucket(s3) = &self.servers[site] { s3.variables().into() } else { Vec::new() }
    }

    pub fn spawn(&mut self, site: usize, slot: usize) {
        let variables = self.variables(site);
        let variables: Vec<_> = variables.iter().map(|(name, value)| (*name, value.as_str())).collect();
        self.running.push(self.organisations.spawn_with(self.nodes[site][slot], &variables));
    }

    pub fn take(&mut self, site: usize, slot: usize) -> Process {
        take(&mut self.running, self.nodes[site][slot])
    }

    pub fn process(&self, site: usize, slot: usize) -> &Process {
        self.running.iter().find(|node| node.name == self.nodes[site][slot]).expect("it runs")
    }

    /// A new node copies all payloads while the workload adds more, which takes up to 100 s beside other stories.
    pub fn wait_until_ready(&self) {
        self.running.iter().for_each(|node| node.wait_until_ready_within(3 * LIMIT));
    }

    /// Copies what the manual says to back up of a node that is stopped.
    pub fn back_up(&self, site: usize, slot: usize) -> PathBuf {
        let node = self.organisations.path().join(self.nodes[site][slot]);
        let backup = self.organisations.path().join("backup");
        let outbox = (self.plan.sites[site].store == Store::Disk).then_some("data/outbox");
        fs::create_dir(&backup).expect("a directory of ours");
        for part in
            ["data/data-keys", "keys/sealing.key"].into_iter().chain(outbox).filter(|part| node.join(part).exists())
        {
            let copy = backup.join(part);
            fs::create_dir_all(copy.parent().expect("a folder")).expect("a directory of ours");
            disk::copy(&node.join(part), &copy);
        }
        backup
    }

    /// A node is killed, and loses its disk. Returns the name of its successor.
    fn lose(&mut self, site: usize, slot: usize) -> &'static str {
        let lost = self.nodes[site][slot];
        self.take(site, slot).kill();
        fs::remove_dir_all(self.organisations.data(lost)).expect("its disk");
        self.plan.successors.iter().find(|successor| successor.2 == lost).expect("one in the plan").0
    }

    /// Runs `waybill` at a site.
    fn waybill(&self, site: usize, line: &str) {
        print!("{}", self.try_waybill(site, line).expect_success(line).text());
    }

    fn try_waybill(&self, site: usize, line: &str) -> command::Finished {
        let mut command = binary::command(&line.split_whitespace().collect::<Vec<_>>());
        at_home(command.envs(self.variables(site)), self.organisations.path());
        command::run(&mut command, b"", 3 * LIMIT)
    }

    /// Runs `waybill backup` at a site's only node. It is repeated while it says that it is incomplete for a reason
    /// that must pass: erasures go on rewriting batches, and a restored node asks for some of its own until all nodes
    /// of their readers have answered.
    pub fn back_up_by_command(&self, site: usize) {
        let node = self.nodes[site][0];
        let line = format!("backup {node}.backup --node {}", self.organisations.http(node));
        let ended = eventually("a complete backup", 3 * LIMIT, || {
            let ended = self.try_waybill(site, &line);
            let must_pass = ["rewritten", "not on this node"].iter().any(|reason| ended.stderr.contains(reason));
            (!must_pass).then_some(ended)
        });
        print!("{}", ended.expect_success(&line).text());
    }

    /// That node loses its disk and its payloads, and `waybill restore` makes its successor.
    pub fn restore(&mut self, site: usize) {
        let organisations = self.organisations;
        let lost = self.nodes[site][0];
        let successor = self.lose(site, 0);
        let number = organisations.number(lost);
        match &self.servers[site] {
            Server::None => {}
            Server::Bucket(s3) => {
                s3.settle();
                let folders = networks(s3).map(|network| network.join(format!("node-{number}")));
                folders.filter(|folder| folder.exists()).try_for_each(fs::remove_dir_all).expect("its objects");
            }
            Server::Database(postgres) => {
                _ = postgres.run(&format!("DELETE FROM waybill_payloads WHERE node = {number}"))
            }
        }
        fs::create_dir(organisations.path().join(successor)).expect("a directory of ours");
        fs::copy(organisations.config(lost), organisations.config(successor)).expect("its configuration");
        let root = self.plan.sites[site].name;
        let id = organisations.number(successor);
        self.waybill(site, &format!("restore {lost}.backup --root {root}/root --dir {successor} --id {id}"));
        self.nodes[site][0] = successor;
        self.spawn(site, 0);
    }

    /// Copies the data directory of a running node. A bucket or a database is no part of that.
    pub fn snapshot(&self, site: usize, slot: usize) -> PathBuf {
        let node = self.process(site, slot);
        let snapshot = self.organisations.path().join("snapshot");
        node.hang();
        disk::copy(&self.organisations.data(self.nodes[site][slot]), &snapshot);
        node.wake();
        snapshot
    }

    /// A node is killed and reset to that copy, and `waybill recover` makes its successor. An only node needs a backup.
    pub fn reset_and_recover(&mut self, site: usize, slot: usize, snapshot: &Path) {
        let node = self.nodes[site][slot];
        let root = self.plan.sites[site].name;
        self.take(site, slot).kill();
        let data = self.organisations.data(node);
        fs::remove_dir_all(&data).and_then(|()| fs::rename(snapshot, &data)).expect("its disk");
        let backup = if self.nodes[site].len() == 1 { format!("--backup {node}.backup") } else { String::new() };
        self.waybill(site, &format!("recover --yes --root {root}/root --dir {node} {backup}"));
        self.spawn(site, slot);
    }

    /// A node loses its disk, and is replaced as the manual says. Returns when its successor is ready.
    pub fn replace(&mut self, site: usize, slot: usize, backup: Option<PathBuf>) {
        let organisations = self.organisations;
        let lost = self.nodes[site][slot];
        let successor = self.lose(site, slot);
        organisations.dismiss(lost);
        organisations.join(successor, &[]);
        let [from, to] = [lost, successor].map(|node| organisations.number(node));
        match &self.servers[site] {
            Server::None => {}
            Server::Bucket(s3) => {
                // The lost node's last upload must move too.
                s3.settle();
                for network in networks(s3) {
                    let [from, to] = [from, to].map(|number| network.join(format!("node-{number}")));
                    assert!(!from.exists() || fs::rename(from, to).is_ok());
                }
            }
            Server::Database(postgres) => {
                _ = postgres.run(&format!("UPDATE waybill_payloads SET node = {to} WHERE node = {from}"))
            }
        }
        if let Some(backup) = backup {
            for part in fs::read_dir(&backup).expect("a directory of ours") {
                disk::copy(&part.expect("a directory entry").path(), &organisations.path().join(successor));
            }
            fs::remove_dir_all(backup).expect("a directory of ours");
        }
        self.nodes[site][slot] = successor;
        self.configure(site, slot);
        self.spawn(site, slot);
        self.wait_until_ready();
    }

    /// The successor of a site's only node continues the partitions that this one has sequenced.
    pub fn take_over(&self, site: usize) {
        let root = format!("{}/root", self.plan.sites[site].name);
        let node = self.organisations.http(self.nodes[site][0]);
        eventually("the partitions are taken over", LIMIT, || {
            let ended = self.organisations.try_waybill(&["network", "take-over", "--root", &root, "--node", &node]);
            print!("{}", ended.text());
            ended.status.success().then_some(())
        });
    }
}

impl Server {
    /// The markers in its bucket or table, each with where it is.
    pub fn markers(&self) -> BTreeMap<String, String> {
        match self {
            Server::None => BTreeMap::new(),
            Server::Bucket(s3) => markers_below(s3.root()),
            Server::Database(postgres) => {
                let rows = tempfile::Builder::new().prefix("waybill_payloads").tempfile().expect("a temporary file");
                fs::write(&rows, postgres.run("SELECT encode(batch, 'escape') FROM waybill_payloads"))
                    .expect("a file of ours");
                markers_below(rows.path())
            }
        }
    }
}

/// The folders in a bucket below which nodes have their objects.
fn networks(s3: &S3) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(s3.root().join(BUCKET).join("all")).into_iter().flatten().flatten().map(|network| network.path())
}

/// The markers below a path, each with a file that has it. Files may vanish meanwhile.
pub fn markers_below(path: &Path) -> BTreeMap<String, String> {
    let mut grep = Command::new("grep");
    grep.env("LC_ALL", "C").args([
        "--recursive",
        "--text",
        "--only-matching",
        "--with-filename",
        "--no-messages",
        MARKER_PATTERN,
    ]);
    let found = command::run(grep.arg(path), b"", LIMIT).text();
    found
        .lines()
        .filter_map(|line| line.rsplit_once(':'))
        .map(|(file, marker)| (marker.to_owned(), file.to_owned()))
        .collect()
}
