//! This module runs Waybill for the comparison, with one process for each node and the default settings.

use std::path::Path;

use waybill_compat_tests::harness::Process;
use waybill_compat_tests::http::metric;
use waybill_compat_tests::organisations::Organisations;

use super::setup::Setup;
use super::system::System;

/// The keys, settings and data of one build's nodes.
pub struct Installation<'a> {
    name: String,
    setup: Setup,
    binary: &'a Path,
    organisations: Organisations,
}

impl<'a> Installation<'a> {
    /// Creates a network.
    pub fn new(name: String, setup: Setup, binary: &'a Path) -> Self {
        let organisations = Organisations::with_nodes_made_by(&setup.nodes(), binary);
        for (node, _) in setup.nodes() {
            organisations.configure(node, "super.users = 'User:ANONYMOUS'");
            // Release 0.2 does not know the key.
            if setup != Setup::Network {
                organisations.configure(node, "default.ordering = 'owner'");
            }
        }
        Self { name, setup, binary, organisations }
    }
}

/// The nodes of an installation. They keep their data when they start anew, since their keys must not vote without
/// that.
pub struct Waybill<'a> {
    installation: &'a Installation<'a>,
    addresses: [String; 2],
    nodes: Vec<Process>,
}

impl<'a> Waybill<'a> {
    /// One that is not started yet.
    pub fn new(installation: &'a Installation<'a>) -> Self {
        let addresses = ["acme", "globex"].map(|name| installation.organisations.brokers(name));
        Self { installation, addresses, nodes: Vec::new() }
    }
}

impl System for Waybill<'_> {
    fn name(&self) -> String {
        self.installation.name.clone()
    }

    fn start(&mut self) {
        let Installation { setup, binary, organisations, .. } = self.installation;
        self.nodes = setup.nodes().iter().map(|(node, _)| organisations.spawn_release(node, binary)).collect();
        self.nodes.iter().for_each(Process::wait_until_ready);
    }

    fn stop(&mut self) {
        self.nodes.clear();
    }

    fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(Process::pid).collect()
    }

    fn sender(&self) -> &str {
        &self.addresses[0]
    }

    fn replica_pids(&self) -> Vec<u32> {
        self.nodes.iter().take(self.installation.setup.replicas()).map(Process::pid).collect()
    }

    fn partner(&self) -> Option<&str> {
        Some(&self.addresses[1])
    }

    fn view_changes(&self) -> Option<f64> {
        let Installation { setup, organisations, .. } = self.installation;
        let addresses = setup.nodes().into_iter().map(|(node, _)| organisations.http(node));
        // The counter appears with the first view change.
        Some(addresses.map(|address| metric(&address, "waybill_pbft_view_changes_total").unwrap_or(0.0)).sum())
    }

    fn binary(&self) -> Option<&Path> {
        Some(self.installation.binary)
    }
}
