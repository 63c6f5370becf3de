//! A round's processes, and the servers of their stores.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use waybill_compat_tests::command;
use waybill_compat_tests::organisations::{Organisations, Process, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_test_servers::postgres::Postgres;
use waybill_test_servers::s3::{BUCKET, S3};

use super::history::MARKER_PATTERN;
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
    running: Vec<Process<'round>>,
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
        let running = ["notary", "observer"].map(|name| organisations.spawn(name)).into();
        let nodes = plan.sites.each_ref().map(|site| site.nodes.to_vec());
        let mut cluster = Cluster { plan, organisations, running, nodes, servers: servers.into() };
        for (site, slot) in cluster.slots() {
            cluster.configure(site, slot);
            cluster.spawn(site, slot);
        }
        cluster.wait_until_ready();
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

    pub fn spawn(&mut self, site: usize, slot: usize) {
        let variables = if let Server::Bucket(s3) = &self.servers[site] { s3.variables().into() } else { Vec::new() };
        let variables: Vec<_> = variables.iter().map(|(name, value)| (*name, value.as_str())).collect();
        self.running.push(self.organisations.spawn_with(self.nodes[site][slot], &variables));
    }

    pub fn take(&mut self, site: usize, slot: usize) -> Process<'round> {
        take(&mut self.running, self.nodes[site][slot])
    }

    pub fn process(&self, site: usize, slot: usize) -> &Process<'round> {
        self.running.iter().find(|node| node.organisation == self.nodes[site][slot]).expect("it runs")
    }

    /// A new node copies all payloads while the workload adds more, which takes up to 100 s beside other stories.
    pub fn wait_until_ready(&self) {
        self.running.iter().for_each(|node| node.wait_until_open_within(3 * LIMIT));
    }

    /// Copies what the manual says to back up of a node that is stopped.
    pub fn back_up(&self, site: usize, slot: usize) -> PathBuf {
        let (node, backup) =
            (self.organisations.path().join(self.nodes[site][slot]), self.organisations.path().join("backup"));
        let outbox = (self.plan.sites[site].store == Store::Disk).then_some("data/outbox");
        fs::create_dir(&backup).expect("a directory of ours");
        for part in
            ["data/data-keys", "keys/sealing.key"].into_iter().chain(outbox).filter(|part| node.join(part).exists())
        {
            run(Command::new("cp").args(["-a", "--parents", part]).arg(&backup).current_dir(&node));
        }
        backup
    }

    /// A node loses its disk, and is replaced as the manual says. Returns when its successor is ready.
    pub fn replace(&mut self, site: usize, slot: usize, backup: Option<PathBuf>) {
        let (organisations, lost) = (self.organisations, self.nodes[site][slot]);
        let (successor, ..) =
            *self.plan.successors.iter().find(|successor| successor.2 == lost).expect("one in the plan");
        self.take(site, slot).kill();
        fs::remove_dir_all(organisations.data(lost)).expect("its disk");
        organisations.dismiss(lost);
        organisations.join(successor, &[]);
        let [from, to] = [lost, successor].map(|node| organisations.number(node));
        match &self.servers[site] {
            Server::None => {}
            Server::Bucket(s3) => {
                // The lost node's last upload must move too.
                s3.settle();
                for network in fs::read_dir(s3.root().join(BUCKET).join("all")).into_iter().flatten().flatten() {
                    let [from, to] = [from, to].map(|number| network.path().join(format!("node-{number}")));
                    assert!(!from.exists() || fs::rename(from, to).is_ok());
                }
            }
            Server::Database(postgres) => {
                _ = postgres.run(&format!("UPDATE waybill_payloads SET node = {to} WHERE node = {from}"))
            }
        }
        if let Some(backup) = backup {
            run(Command::new("cp").arg("-a").arg(backup.join(".")).arg(organisations.path().join(successor)));
            fs::remove_dir_all(backup).expect("a directory of ours");
        }
        self.nodes[site][slot] = successor;
        self.configure(site, slot);
        self.spawn(site, slot);
        self.wait_until_ready();
    }

    /// The successor of a site's only node continues the partitions that this one has ordered.
    pub fn take_over(&self, site: usize) {
        let (root, node) =
            (format!("{}/root", self.plan.sites[site].name), self.organisations.http(self.nodes[site][0]));
        eventually("the partitions are taken over", LIMIT, || {
            let ended = self.organisations.try_waybill(&["network", "take-over", "--root", &root, "--node", &node]);
            print!("{}", ended.text());
            ended.status.success().then_some(())
        });
    }

    /// The markers in a site's files, bucket and table, each with where it is.
    pub fn markers(&self, site: usize) -> BTreeSet<(String, String)> {
        let mut places: Vec<_> = self.nodes[site].iter().map(|node| self.organisations.path().join(node)).collect();
        let rows = tempfile::Builder::new().prefix("waybill_payloads").tempfile().expect("a temporary file");
        match &self.servers[site] {
            Server::None => {}
            Server::Bucket(s3) => places.push(s3.root().to_owned()),
            Server::Database(postgres) => {
                fs::write(&rows, postgres.run("SELECT encode(batch, 'escape') FROM waybill_payloads"))
                    .expect("a file of ours");
                places.push(rows.path().to_owned());
            }
        }
        places.iter().flat_map(|place| markers_below(place)).collect()
    }
}

/// Files may vanish meanwhile.
pub fn markers_below(path: &Path) -> Vec<(String, String)> {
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

fn run(command: &mut Command) {
    command::run(command, b"", LIMIT).expect_success("a copy");
}
