//! Provides the networks that the matrix runs on.
//!
//! Stories that run at the same time share one network of each kind, and each story has its own topics.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::thread;

use rdkafka::consumer::{BaseConsumer, Consumer};
use waybill_compat_tests::librdkafka::{config, create_topic, topics};
use waybill_compat_tests::network::{Data, Network, Secured};
use waybill_compat_tests::records::Read;
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};

use super::company::{self, Company};
use super::{security, tools};

/// How a network is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setup {
    /// By `waybill dev`: four organisations that sequence every topic together.
    Dev,
    /// By `waybill init` and `join`, as users do: acme sequences its own topics, and globex is a member without an
    /// address.
    Joined,
}

/// Acme, where the stories produce, and globex, where they consume. Both have every kind of listener.
pub struct Partners {
    nodes: Nodes,
    /// The records of the topic with gaps, which the first story that needs it makes.
    pub left_by_gaps: OnceLock<Vec<Read>>,
}

enum Nodes {
    Dev { network: Option<Network>, data: Box<Data> },
    Joined(Box<[Company; 2]>),
}

/// Runs a story when it is its turn. The first one starts the network, and the last one stops it.
pub fn with_partners(setup: Setup, story: impl FnOnce(&Partners)) {
    static RUNNING: [Mutex<Weak<Partners>>; 2] = [const { Mutex::new(Weak::new()) }; 2];
    let mut running = RUNNING[setup as usize].lock().unwrap_or_else(PoisonError::into_inner);
    let partners = running.upgrade().unwrap_or_else(|| Arc::new(Partners::start(setup)));
    *running = Arc::downgrade(&partners);
    drop(running);

    let _turn = turn::take();
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| story(&partners))) {
        // Another story may be the one that drops the network.
        partners.keep_logs();
        resume_unwind(panic);
    }
}

impl Partners {
    fn start(setup: Setup) -> Self {
        let nodes = match setup {
            Setup::Dev => {
                let data = Box::new(Data::new());
                let network = data.start_secured(&[&security::USERS[..], &tools::USERS].concat());
                Nodes::Dev { network: Some(network), data }
            }
            Setup::Joined => Nodes::Joined(Box::new(company::founder_and_member(security::USERS))),
        };
        Self { nodes, left_by_gaps: OnceLock::new() }
    }

    /// The network, for stories that run only on `waybill dev`.
    pub fn dev(&self) -> &Network {
        let Nodes::Dev { network: Some(network), .. } = &self.nodes else { panic!("not a running `waybill dev`") };
        network
    }

    /// How many nodes the network has.
    pub fn node_count(&self) -> usize {
        match &self.nodes {
            Nodes::Dev { .. } => self.dev().nodes().len(),
            Nodes::Joined(companies) => companies.len(),
        }
    }

    /// An organisation's plain Kafka listener.
    pub fn kafka(&self, organisation: &str) -> &str {
        self.company(organisation).map_or_else(|| self.dev().kafka(organisation), |company| &company.kafka)
    }

    /// Its HTTP port.
    pub fn http(&self, organisation: &str) -> &str {
        self.company(organisation).map_or_else(|| self.dev().http(organisation), |company| &company.http)
    }

    /// Its listeners with TLS and log-in.
    pub fn secured(&self, organisation: &str) -> &Secured {
        self.company(organisation).map_or_else(|| self.dev().secured(organisation), |company| &company.secured)
    }

    /// Creates a topic at acme that globex may read, and waits until globex serves it.
    pub fn share(&self, topic: &str, partitions: i32, settings: &[(&str, &str)]) {
        create_topic(self.kafka("acme"), topic, partitions, settings).expect("a new topic");
        // `waybill dev` shares every topic by default.
        if let Some(acme) = self.company("acme") {
            acme.machine.says(&format!("access grant globex {topic}"));
        }
        eventually(&format!("globex knows {topic}"), LIMIT, || topics(self.kafka("globex")).remove(topic));
        // As in Kafka, a partition is listed a moment before it is served, and sarama's consumer then gives up.
        let client: BaseConsumer = config(self.kafka("globex"), &[]).create().expect("a client");
        for partition in 0..partitions {
            eventually(&format!("globex serves {topic}"), LIMIT, || {
                client.fetch_watermarks(topic, partition, LIMIT).ok()
            });
        }
    }

    fn company(&self, organisation: &str) -> Option<&Company> {
        let Nodes::Joined(companies) = &self.nodes else { return None };
        Some(companies.iter().find(|company| company.name == organisation).expect("acme or globex"))
    }

    fn keep_logs(&self) {
        match &self.nodes {
            Nodes::Dev { data, .. } => data.harness().keep_logs(),
            Nodes::Joined(companies) => companies.iter().for_each(|company| company.machine.harness().keep_logs()),
        }
    }
}

/// The nodes must stop cleanly after all that the clients have done.
impl Drop for Partners {
    fn drop(&mut self) {
        if thread::panicking() {
            return;
        }
        match &mut self.nodes {
            Nodes::Dev { network, .. } => network.take().into_iter().for_each(Network::terminate),
            Nodes::Joined(companies) => companies.iter_mut().rev().for_each(|company| company.machine.terminate()),
        }
    }
}
