//! Waybill as a system to compare, with three nodes at the sender: what its copies cost.

use std::path::Path;

use waybill_compat_tests::organisations::{Organisations, Process, three_at_acme};

use super::system::System;

/// Six processes, of which acme's three send and globex's is their partner.
pub struct ThreeNodes<'a> {
    name: &'static str,
    binary: &'a Path,
    organisations: &'a Organisations,
    addresses: [String; 2],
    nodes: Vec<Process<'a>>,
}

impl<'a> ThreeNodes<'a> {
    /// The network for one.
    pub fn found(binary: &Path) -> Organisations {
        let organisations = Organisations::with_nodes_made_by(&three_at_acme(), binary);
        for (node, _) in three_at_acme() {
            organisations.configure(node, "super.users = 'User:ANONYMOUS'");
        }
        organisations
    }

    /// One that is not started yet. It keeps its data when it starts anew, since its keys must not vote without that.
    pub fn new(name: &'static str, binary: &'a Path, organisations: &'a Organisations) -> Self {
        let addresses = ["acme", "globex"].map(|node| organisations.kafka(node));
        Self { name, binary, organisations, addresses, nodes: Vec::new() }
    }
}

impl System for ThreeNodes<'_> {
    fn name(&self) -> String {
        self.name.into()
    }

    fn start(&mut self) {
        self.nodes =
            three_at_acme().iter().map(|(node, _)| self.organisations.spawn_release(node, self.binary)).collect();
        self.nodes.iter().for_each(Process::wait_until_open);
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

    fn partner(&self) -> &str {
        &self.addresses[1]
    }

    fn binary(&self) -> Option<&Path> {
        Some(self.binary)
    }
}
