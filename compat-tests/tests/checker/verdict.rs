//! Gives the verdict of `waybill-checker` access to a round's processes.

use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use waybill_checker::finding::Finding;
use waybill_checker::history::{Contents, History, Log};
use waybill_checker::verdict::{self, Network, Node, Setup, Store};
use waybill_compat_tests::wait::LIMIT;
use waybill_compat_tests::{binary, command, http};

use super::cluster::{Cluster, Server, markers_below};
use super::plan::Fault;
use super::reading::read;
use super::workload::{self, Workload};

struct Round<'a> {
    cluster: &'a Cluster<'a>,
    workload: &'a Workload<'a>,
    nodes: &'a [Node],
}

/// Checks all promises, when all nodes run and nothing is written any more.
pub fn judge(cluster: &Cluster<'_>, workload: &Workload<'_>) -> Vec<Finding> {
    let plan = cluster.plan;
    let trader =
        |(site, slot): (usize, usize)| Node { name: cluster.nodes[site][slot], organisation: plan.sites[site].name };
    let witnesses = plan.witnesses().iter().map(|name| Node { name, organisation: name });
    let setup = Setup {
        nodes: cluster.slots().into_iter().map(trader).chain(witnesses).collect(),
        directory: cluster.organisations.path().to_owned(),
        just_restored: match plan.faults.last() {
            Some((_, Fault::Restore { site })) => Some(plan.sites[*site].name),
            _ => None,
        },
        patience: LIMIT,
        ..Setup::default()
    };
    verdict::judge(&mut Round { cluster, workload, nodes: &setup.nodes }, &setup)
}

impl Network for Round<'_> {
    fn history(&self) -> History {
        self.workload.history()
    }

    fn now(&self) -> Duration {
        workload::now()
    }

    fn sleep(&mut self, time: Duration) {
        thread::sleep(time);
    }

    fn get(&mut self, node: &str, path: &str) -> Option<(u16, String)> {
        http::get(&self.cluster.organisations.http(node), path)
    }

    fn waybill(&mut self, node: Option<&str>, words: &str) -> Result<String, String> {
        let organisations = self.cluster.organisations;
        let mut command = binary::command(&Vec::from_iter(words.split_whitespace()));
        command.args(node.into_iter().flat_map(|node| ["--bootstrap-server".to_owned(), organisations.kafka(node)]));
        let finished = command::run(command.current_dir(organisations.path()), b"", 3 * LIMIT);
        if finished.status.success() { Ok(finished.text()) } else { Err(finished.text() + &finished.stderr) }
    }

    fn read(&mut self, topics: &[(Node, &Log)], patience: Duration) -> Vec<Result<Contents, String>> {
        // Side by side, since a node sends consumers to a partition's leader for a while before it serves them itself.
        thread::scope(|scope| {
            let consumers = Vec::from_iter(topics.iter().map(|(node, log)| {
                let broker = self.cluster.organisations.kafka(node.name);
                scope.spawn(move || consume(&broker, &log.name_at(node.organisation), log, patience))
            }));
            consumers.into_iter().map(|consumer| consumer.join().expect("a consumer")).collect()
        })
    }

    fn search_stores(&mut self) -> Vec<Store> {
        let cluster = self.cluster;
        let mut stores = Vec::from_iter(self.nodes.iter().map(|node| Store {
            organisation: node.organisation,
            keeps_copies: true,
            markers: markers_below(&cluster.organisations.path().join(node.name)),
        }));
        for (site, server) in cluster.plan.sites.iter().zip(cluster.servers.iter()) {
            if !matches!(server, Server::None) {
                // A bucket or a database keeps its own copies.
                stores
                    .iter_mut()
                    .filter(|disk| disk.organisation == site.name)
                    .for_each(|disk| disk.keeps_copies = false);
                stores.push(Store { organisation: site.name, keeps_copies: false, markers: server.markers() });
            }
        }
        stores
    }

    fn logs(&mut self) -> Vec<(&'static str, String)> {
        let log = |node| (node, fs::read_to_string(self.cluster.organisations.log(node)).expect("a log"));
        self.cluster.plan.nodes().map(log).collect()
    }
}

fn consume(broker: &str, name: &str, log: &Log, patience: Duration) -> Result<Contents, String> {
    let mut contents = Contents::default();
    for partition in 0..log.partitions {
        let read = read(broker, name, partition, log.end_of(partition), Instant::now() + patience);
        let (records, log_start) = read.map_err(|reason| format!("partition {partition}: {reason}"))?;
        contents.records.extend(records);
        contents.log_starts.push(log_start);
    }
    Ok(contents)
}
