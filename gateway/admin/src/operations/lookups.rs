//! Finds the topic, the partition or the organisation that an operator has named in a command.

use std::sync::Arc;
use waybill_ledger::state_machine::Topic;
use waybill_node::ledgers::Partition;
use waybill_node::lookup;
use waybill_node::names::Naming;
use waybill_types::OrgId;

/// The operator has named a topic that this node does not know.
#[derive(Debug, thiserror::Error)]
#[error("there is no topic {0}")]
pub struct UnknownTopic(pub String);

/// The operator has named a partition that this node does not serve.
#[derive(Debug, thiserror::Error)]
#[error("there is no partition {index} of a topic {topic}")]
pub struct UnknownPartition {
    /// The topic, as it was named.
    pub topic: String,
    /// The partition's index, as the operator gave it.
    pub index: i32,
}

/// The operator has given a name that no organisation can have.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not the name of an organisation")]
pub struct InvalidOrganisation(pub String);

/// Finds a topic that has ledgers, by the name that our clients use.
pub(crate) fn find_topic(naming: &Naming, name: &str) -> Result<Arc<Topic>, UnknownTopic> {
    let found = lookup::current(naming, name);
    found.map(|found| found.topic.clone()).ok_or_else(|| UnknownTopic(name.to_owned()))
}

/// Finds a partition that this node serves, by the name that our clients use for its topic.
pub(crate) fn find_partition(naming: &Naming, topic: &str, index: i32) -> Result<Partition, UnknownPartition> {
    let found = lookup::current(naming, topic).and_then(|found| naming.ledgers.partition(&found.topic, index).ok());
    found.ok_or_else(|| UnknownPartition { topic: topic.to_owned(), index })
}

pub(crate) fn parse_organisation(name: &str) -> Result<OrgId, InvalidOrganisation> {
    OrgId::new(name).map_err(|_| InvalidOrganisation(name.to_owned()))
}
