//! Remembers, for a time after a restore, where each partition ended when the backup was taken.
//!
//! A restore forgets the groups that began after the backup. Such a group cannot be told from a new one, and with
//! `auto.offset.reset=latest` it would skip every record since it last read. It cannot have begun before the backup's
//! end, so groups without offsets start there while this record exists.
//!
//! The record is on the organisation's ledger, so nodes that join later have it, and so does the successor's own
//! backup. It is stored as the choices about a topic that cannot exist, which needs no new rules.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use waybill_consensus::node::Node;
use waybill_ledger::organisation::{Answer, Command, Configure, Configured, Organisation, Refusal};
use waybill_types::{Codec, LedgerId, Offset, TopicId, hex};

use crate::names::events_topic;

/// The name under which a backup's state has its [`Ends`].
pub const FILE: &str = "partition-ends";

const HOLDER: TopicId = TopicId(*b"waybill-restore\0");
/// The setting that says since when the successor serves clients, in milliseconds since 1970. It is empty until then.
/// Every other setting is named after a topic's id, and lists the ends of that topic's partitions.
const SERVES_SINCE: &str = "serves.since.ms";
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// For each partition, an offset before which no later group with `latest` can have begun. It is 0 for a partition that
/// is not listed.
pub type Ends = BTreeMap<LedgerId, Offset>;

/// The record of a restore, as it is on the organisation's ledger.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupEnds {
    /// When the successor first coordinated groups, in milliseconds since 1970.
    pub serves_since_ms: Option<u64>,
    /// Where the partitions ended.
    pub ends: Ends,
}

/// Returns where the partitions end now. A backup calls this before it copies the organisation's ledger, so that every
/// group which that copy lacks has begun later.
pub fn measure(node: &Node) -> Ends {
    let partitions = node.replicas().into_iter().filter(|replica| replica.ledger != LedgerId::SYSTEM);
    // A consumer with `read_committed` begins before the open transactions.
    let mut ends: Ends = partitions.map(|replica| (replica.ledger, replica.reader.last_stable_offset())).collect();
    ends.insert(LedgerId::new(events_topic::ID, 0), node.organisation().events(|log| log.end()));
    ends
}

/// Returns the highest offset that any group has committed in each partition. This stands in for a backup's ends when a
/// node goes on with its own copy of the organisation's ledger, whose age is unknown.
pub fn from_commits(organisation: &Organisation) -> Ends {
    let mut ends = Ends::new();
    for (topic, partition, committed) in organisation.groups().iter().flat_map(|it| organisation.committed_all(it)) {
        let end = ends.entry(LedgerId::new(topic, partition)).or_default();
        *end = committed.offset.max(*end);
    }
    ends
}

/// Records that the organisation's ledger has gone back to a time at which the partitions had these ends.
///
/// If that state still has the record of an earlier restore, the groups that were lost then may not have come back yet.
/// So the earlier ends stay, and only the time begins again.
///
/// The inner error is the ledger's refusal, and the outer one says that the ledger has not answered.
pub async fn record(node: &Node, mut ends: Ends) -> Result<Result<(), Refusal>, Box<dyn Error + Send + Sync>> {
    if let Some(earlier) = BackupEnds::load(node.organisation()) {
        ends.iter_mut().for_each(|(ledger, end)| *end = earlier.ends.get(ledger).map_or(0, |it| *it.min(end)));
    }
    let command = BackupEnds { serves_since_ms: None, ends }.store();
    match Answer::from_bytes(&node.write_organisation(command.to_bytes(), WRITE_TIMEOUT).await?)? {
        Answer::Refused(refusal) => Ok(Err(refusal)),
        _ => Ok(Ok(())),
    }
}

/// Whether the organisation was restored so recently that groups without offsets start at the backup's end.
pub fn are_in_force(organisation: &Organisation) -> bool {
    organisation.reading(HOLDER, SERVES_SINCE).is_some()
}

/// Returns the backup's end in one partition, or `None` unless the ends [are in force](are_in_force).
pub fn of_partition(organisation: &Organisation, ledger: LedgerId) -> Option<Offset> {
    let listed = organisation.reading(HOLDER, &hex::encode(&ledger.topic.0));
    let end = listed.and_then(|listed| listed.split(',').nth(ledger.partition as usize)?.parse().ok());
    are_in_force(organisation).then_some(end.unwrap_or(0))
}

impl BackupEnds {
    /// Reads the record, if there is one.
    pub fn load(organisation: &Organisation) -> Option<Self> {
        let settings = organisation.settings(&Configured::Reading(HOLDER));
        let (_, since) = settings.iter().find(|(name, _)| name == SERVES_SINCE)?;
        let mut ends = Ends::new();
        for (name, listed) in &settings {
            let Some(topic) = hex::decode_array(name).map(TopicId) else { continue };
            let partitions = (0..).zip(listed.split(','));
            ends.extend(partitions.filter_map(|(index, end)| Some((LedgerId::new(topic, index), end.parse().ok()?))));
        }
        Some(BackupEnds { serves_since_ms: since.parse().ok(), ends })
    }

    /// Returns the command that stores this record.
    pub fn store(&self) -> Command {
        let mut topics = BTreeMap::<TopicId, Vec<String>>::new();
        for (ledger, end) in self.ends.iter().filter(|(_, end)| **end > 0) {
            let listed = topics.entry(ledger.topic).or_default();
            listed.resize(ledger.partition as usize, String::new());
            listed.push(end.to_string());
        }
        let since = self.serves_since_ms.map(|time_ms| time_ms.to_string()).unwrap_or_default();
        let mut settings = vec![(SERVES_SINCE.to_owned(), since)];
        settings.extend(topics.into_iter().map(|(topic, listed)| (hex::encode(&topic.0), listed.join(","))));
        Command::Configure(Configure { resource: Configured::Reading(HOLDER), settings })
    }

    /// Returns the command that removes the record.
    pub fn remove() -> Command {
        Command::Configure(Configure { resource: Configured::Reading(HOLDER), settings: Vec::new() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_that_the_backup_did_not_know_begins_at_its_start_until_the_record_is_removed() {
        let partition = |topic, index| LedgerId::new(TopicId([topic; 16]), index);
        let organisation = Organisation::new(1).unwrap();
        let record = BackupEnds { serves_since_ms: Some(7), ends: [(partition(1, 0), 5), (partition(1, 2), 9)].into() };
        organisation.apply(&record.store().to_bytes());
        assert_eq!(BackupEnds::load(&organisation), Some(record));
        let ends =
            [(1, 0), (1, 1), (1, 2), (1, 3), (2, 0)].map(|(it, at)| of_partition(&organisation, partition(it, at)));
        assert_eq!(ends, [5, 0, 9, 0, 0].map(Some));

        organisation.apply(&BackupEnds::remove().to_bytes());
        assert_eq!((BackupEnds::load(&organisation), of_partition(&organisation, partition(1, 0))), (None, None));
    }
}
