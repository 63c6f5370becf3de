//! Finds the topic, the partition or the organisation that an operator has named in a command.

use std::sync::Arc;
use waybill_broker::access::Session;
use waybill_ledger::state_machine::Topic;
use waybill_node::ledgers::{Ledgers, Partition};
use waybill_node::lookup::{Ambiguity, LookupError};
use waybill_types::OrgId;

/// Why the operator's topic and index do not name a partition that this node serves.
#[derive(Debug, thiserror::Error)]
pub enum UnknownPartition {
    /// There is no such topic, or it has no such partition on this node.
    #[error("there is no partition {index} of a topic {topic}")]
    Absent {
        /// The topic, as it was named.
        topic: String,
        /// The partition's index, as the operator gave it.
        index: i32,
    },
    /// The name could mean several topics.
    #[error(transparent)]
    Ambiguous(#[from] Ambiguity),
}

/// The operator has given a name that no organisation can have.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not the name of an organisation")]
pub struct InvalidOrganisation(pub String);

/// Finds a topic that has ledgers, and that our clients can use.
pub(crate) fn find_topic(session: &Session, name: &str) -> Result<Arc<Topic>, LookupError> {
    let found = session.look_up(name)?.current();
    found.map(|found| found.topic).ok_or_else(|| LookupError::Unknown(name.to_owned()))
}

/// Finds a partition that this node serves, in a topic that our clients can use.
pub(crate) fn find_partition(
    ledgers: &Ledgers,
    session: &Session,
    topic: &str,
    index: i32,
) -> Result<Partition, UnknownPartition> {
    let absent = || UnknownPartition::Absent { topic: topic.to_owned(), index };
    match find_topic(session, topic) {
        Ok(found) => ledgers.partition(&found, index).map_err(|_| absent()),
        Err(LookupError::Unknown(_)) => Err(absent()),
        Err(LookupError::Ambiguous(ambiguity)) => Err(ambiguity.into()),
    }
}

pub(crate) fn parse_organisation(name: &str) -> Result<OrgId, InvalidOrganisation> {
    OrgId::new(name).map_err(|_| InvalidOrganisation(name.to_owned()))
}
