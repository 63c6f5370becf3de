//! This module sets up acme and its readers with `init` and `join`.

use std::fs;
use std::path::Path;

use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::disk::files;
use waybill_compat_tests::librdkafka::topics;
use waybill_compat_tests::wait::{LIMIT, eventually};

use super::create;
use super::load::Load;
use super::usage::{Cost, Meter};

/// Acme, and then the readers. Only the first of those has a consumer, and the others pull ahead.
pub struct Companies(Vec<Machine>);

impl Companies {
    /// Founds a network with this build, and shares the load's topics. `settings` are further lines of each
    /// `node.toml`.
    pub fn start(binary: &Path, load: &Load, readers: usize, settings: &str) -> Self {
        let start = |machine: &mut Machine| {
            let file = machine.path("node/node.toml");
            fs::write(&file, settings.to_owned() + &fs::read_to_string(&file).expect("a node's settings"))
                .expect("a file of ours");
            machine.start();
        };
        let mut acme = Machine::run_by(binary);
        acme.says(&format!("init acme {}", acme.flags(true)));
        start(&mut acme);
        create(&acme.kafka(), &load.topics());
        let mut machines = vec![acme];
        for name in (1..=readers).map(|number| format!("reader-{number}")) {
            let mut reader = Machine::run_by(binary);
            reader.says(&format!("join {} {}", machines[0].invite(&name), reader.flags(true)));
            start(&mut reader);
            machines[0].says(&format!("access grant {name} t*"));
            let last = format!("acme.{}", load.topics().last().expect("a topic"));
            eventually("the reader sees the topics", LIMIT, || {
                let shown = topics(&reader.kafka());
                (shown.contains_key(&last) || shown.contains_key(&last["acme.".len()..])).then_some(())
            });
            machines.push(reader);
        }
        Companies(machines)
    }

    /// The cost of a record, and the kilobytes that it leaves in the ledgers of acme and of the first reader.
    pub fn exchange(mut self, load: &Load) -> (Cost, [f64; 2]) {
        self.settle();
        let before = self.stop();
        self.0.iter_mut().for_each(Machine::start);
        self.settle();
        let mut clients = load.connect(&self.0[0].kafka(), &self.0[1].kafka());
        let meter = Meter::start(vec![self.0[0].node().pid()], vec![self.0[1].node().pid()]);
        let times = clients.exchange(load);
        let records = times.len() as f64;
        let cost = meter.stop(times);
        drop(clients);
        let after = self.stop();
        (cost, [0, 1].map(|end| (after[end] - before[end]) / 1e3 / records))
    }

    fn settle(&self) {
        let pids: Vec<_> = self.0.iter().map(|machine| machine.node().pid()).collect();
        assert!(crate::report::await_quiet(&pids, LIMIT), "the nodes do not come to rest");
    }

    /// Returns the sizes of the archives, which a stop completes.
    fn stop(&mut self) -> [f64; 2] {
        self.0.iter_mut().for_each(Machine::terminate);
        self.archive_bytes()
    }

    /// Where acme's producers connect.
    pub fn sender(&self) -> String {
        self.0[0].kafka()
    }

    /// Acme, and the first reader.
    pub fn ends(&self) -> [&Machine; 2] {
        [&self.0[0], &self.0[1]]
    }

    /// The sizes of acme's archive and of the first reader's. Files may come and go meanwhile.
    pub fn archive_bytes(&self) -> [f64; 2] {
        let size = |file: &Path| file.metadata().map_or(0.0, |found| found.len() as f64);
        [0, 1].map(|end| files(&self.0[end].path("node/data/archive")).iter().map(|file| size(file)).sum())
    }
}
