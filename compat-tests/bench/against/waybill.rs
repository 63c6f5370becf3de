//! Waybill as a system to compare: the four organisations of `waybill dev`, a process each.

use std::path::Path;

use waybill_compat_tests::http::metric;
use waybill_compat_tests::network::{Data, Network, ORGANISATIONS};

use super::system::System;

/// A network in which acme sends and globex is its partner.
pub struct Waybill<'data> {
    name: &'static str,
    data: &'data Data,
    nodes: Vec<Network<'data>>,
}

impl<'data> Waybill<'data> {
    /// One that is not started yet.
    pub fn new(name: &'static str, data: &'data Data) -> Self {
        Self { name, data, nodes: Vec::new() }
    }
}

impl System for Waybill<'_> {
    fn name(&self) -> String {
        self.name.into()
    }

    fn start(&mut self) {
        if self.data.path().exists() {
            std::fs::remove_dir_all(self.data.path()).expect("a directory of ours");
        }
        self.nodes = self.data.start_apart();
    }

    fn stop(&mut self) {
        self.nodes.clear();
    }

    fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(Network::pid).collect()
    }

    fn sender(&self) -> &str {
        self.nodes[0].kafka("acme")
    }

    fn partner(&self) -> &str {
        self.nodes[1].kafka("globex")
    }

    fn view_changes(&self) -> Option<f64> {
        let addresses = self.nodes.iter().zip(ORGANISATIONS).map(|(node, name)| node.http(name));
        // The counter appears with the first view change.
        Some(addresses.map(|address| metric(address, "waybill_pbft_view_changes_total").unwrap_or(0.0)).sum())
    }

    fn binary(&self) -> Option<&Path> {
        Some(self.data.binary())
    }
}
