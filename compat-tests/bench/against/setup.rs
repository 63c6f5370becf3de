//! This module lists the ways to run Waybill that are compared, each with the Kafka cluster that survives the same
//! crashes.

use std::str::FromStr;

use serde::{Deserialize, Serialize};
use waybill_compat_tests::network::ORGANISATIONS;

/// Who sequences the topics. Acme sends, and globex is its partner.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Setup {
    /// Acme's one node.
    #[serde(rename = "owner-1")]
    OneNode,
    /// Acme's three nodes.
    #[serde(rename = "owner-3")]
    ThreeNodes,
    /// Four organisations with one node each.
    #[serde(rename = "network")]
    Network,
}

impl Setup {
    /// In the order of the results.
    pub const ALL: [Setup; 3] = [Setup::OneNode, Setup::ThreeNodes, Setup::Network];

    /// Its name for `--setups`.
    pub fn name(self) -> &'static str {
        match self {
            Setup::OneNode => "owner-1",
            Setup::ThreeNodes => "owner-3",
            Setup::Network => "network",
        }
    }

    /// Its name in headings.
    pub fn title(self) -> &'static str {
        match self {
            Setup::OneNode => "owner, one node",
            Setup::ThreeNodes => "owner, three nodes",
            Setup::Network => "network, four organisations",
        }
    }

    /// Its nodes with their organisations. The replicas come first.
    pub fn nodes(self) -> Vec<(&'static str, &'static str)> {
        match self {
            Setup::OneNode => vec![("acme", "acme"), ("globex", "globex")],
            Setup::ThreeNodes => vec![("acme", "acme"), ("acme-2", "acme"), ("acme-3", "acme"), ("globex", "globex")],
            Setup::Network => ORGANISATIONS.map(|name| (name, name)).into(),
        }
    }

    /// How many nodes sequence a partition.
    pub fn replicas(self) -> usize {
        match self {
            Setup::OneNode => 1,
            Setup::ThreeNodes => 3,
            Setup::Network => 4,
        }
    }

    /// How many brokers Kafka has beside it.
    pub fn brokers(self) -> usize {
        self.replicas().min(3)
    }
}

impl FromStr for Setup {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Setup::ALL.into_iter().find(|setup| setup.name() == text);
        found.ok_or_else(|| format!("`{text}` is none of {}", Setup::ALL.map(Setup::name).join(", ")))
    }
}
