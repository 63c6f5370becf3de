//! This module reads the events of one ledger, starting from a cursor.

use super::GAP;
use super::describe::{Subject, of_hold, of_system_leaf};
use serde_json::json;
use std::error::Error;
use waybill_consensus::node::Node;
use waybill_ledger::organisation::events::{Cursor, Event};
use waybill_ledger::partition::Reader;
use waybill_ledger::state_machine::{may_read, may_write};
use waybill_node::branch_points::is_left_behind;
use waybill_node::names::Names;
use waybill_types::entry::Config;
use waybill_types::{Height, Leaf, LedgerEntry, LedgerId, OrgId, Outcome};

/// A new log begins with the events of this period before its start.
pub(super) const LOOK_BACK_MS: u64 = 3_600_000;
/// A new log looks back at most this many blocks in each ledger.
const LOOK_BACK_BLOCKS: Height = 1000;
/// The budget that each block costs besides its events, so that a round ends even if it finds none.
const BLOCK_COST_BYTES: u64 = 64;

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// Up to which time, in milliseconds since 1970, a ledger may be cut without losing events.
///
/// There is no limit while the log is full: a webhook that is down must not suspend `ledger.retention`.
pub fn cut_limit_ms(node: &Node, ledger: LedgerId) -> Result<u64> {
    let awaited =
        node.organisation().events(|log| log.started_ms().filter(|_| !log.is_full()).map(|_| log.cursor(ledger)));
    let Some(cursor) = awaited.filter(|_| Source::of(node, ledger).is_some()) else { return Ok(u64::MAX) };
    let Some(cursor) = cursor else { return Ok(0) };
    let time_of = |height| node.global().header(ledger, height).map(|header| header.map(|header| header.time_ms));
    Ok(match time_of(cursor.height + 1)? {
        Some(unread_ms) => unread_ms.saturating_sub(1),
        // Blocks that arrive during the cut are newer than this.
        None => time_of(cursor.height.min(node.global().height(ledger)))?.unwrap_or(0),
    })
}

/// A ledger that may have events for the organisation.
pub(super) struct Source<'a> {
    node: &'a Node,
    ledger: LedgerId,
    /// Our replica's reader. It is `None` if the topic is deleted, or for a hidden member's system ledger. The blocks
    /// are then read from the global ledger.
    reader: Option<Reader>,
    /// Whether the organisation is a party now.
    is_party: bool,
}

impl<'a> Source<'a> {
    pub fn of(node: &'a Node, ledger: LedgerId) -> Option<Self> {
        if ledger == LedgerId::SYSTEM && node.is_hidden() {
            return Some(Source { node, ledger, reader: None, is_party: true });
        }
        let replica = node.replica(ledger);
        if replica.as_ref().is_some_and(|replica| is_left_behind(node, replica)) {
            return None;
        }
        let reader = replica.map(|replica| replica.reader.clone());
        let (is_party, may_have_been) = match &reader {
            Some(reader) => {
                let config = reader.config()?;
                (is_party(&config, node.org()), config.version > 1)
            }
            None if node.global().system().is_deleted(ledger.topic) => {
                let known = node.global().topic_by_id(ledger.topic)?;
                (known.topic.parties().any(|party| party == node.org()), node.global().whole_height(ledger) > 0)
            }
            None => return None,
        };
        (is_party || may_have_been).then_some(Source { node, ledger, reader, is_party })
    }

    /// Returns the height of the last block whose events can be published.
    pub fn height(&self) -> Height {
        let certified = || self.node.global().height(self.ledger);
        match &self.reader {
            // A change of the system ledger, such as a hold, is in force only once the global ledger has it.
            Some(reader) if self.ledger == LedgerId::SYSTEM => reader.executed_height().min(certified()),
            Some(reader) => reader.executed_height(),
            None => certified(),
        }
    }

    /// Whether the replica has blocks beyond [`height`](Self::height). The caller must then check again later, because
    /// a block that changes nothing is certified without a notification.
    pub fn has_untold_blocks(&self) -> bool {
        self.ledger == LedgerId::SYSTEM
            && self.reader.as_ref().is_some_and(|reader| reader.executed_height() > self.height())
    }

    /// Where a log that started at this time begins to read.
    pub fn first_cursor(&self, started_ms: u64) -> Result<Cursor> {
        let by_time = self.last_before(started_ms.saturating_sub(LOOK_BACK_MS))?;
        let by_count = self.last_before(started_ms)?.saturating_sub(LOOK_BACK_BLOCKS);
        Ok(self.cursor_at(by_time.max(by_count)))
    }

    /// A cursor for a block whose configuration is unknown. It uses the current one instead.
    fn cursor_at(&self, height: Height) -> Cursor {
        let config = self.reader.as_ref().and_then(Reader::config);
        let has_contract = config.is_some_and(|config| config.conditions.contract.is_some());
        Cursor { height, taken: 0, is_party: self.is_party, has_contract }
    }

    /// The last block that is known to be older than a time.
    fn last_before(&self, time_ms: u64) -> Result<Height> {
        let global = self.node.global();
        if let Some(height) = global.last_extracted_before(time_ms).filter(|_| self.ledger == LedgerId::SYSTEM) {
            return Ok(height);
        }
        let own_cut = self.reader.as_ref().map(Reader::cut).transpose()?.flatten();
        let cut_ms = own_cut.into_iter().chain(global.cut_of(self.ledger)?).map(|cut| cut.time_ms()).max();
        let mut low = 0;
        let mut high = self.height();
        while low < high {
            let middle = high - (high - low) / 2;
            let header = match &self.reader {
                Some(reader) => reader.header(middle)?,
                None => global.header(self.ledger, middle)?,
            };
            if header.map(|header| header.time_ms).or(cut_ms).is_some_and(|block_ms| block_ms < time_ms) {
                low = middle;
            } else {
                high = middle - 1;
            }
        }
        Ok(low)
    }

    /// Reads events after a cursor until the ledger or the budget ends, and returns them with the new cursor.
    pub fn read(&self, names: &Names<'_>, mut cursor: Cursor, budget_bytes: &mut u64) -> Result<(Vec<Event>, Cursor)> {
        let subject = self.subject(names)?;
        let end = self.height();
        let mut events = Vec::new();
        while cursor.height < end && *budget_bytes > 0 {
            if self.ledger == LedgerId::SYSTEM && self.reader.is_none() {
                let next = self.node.global().next_system_block(cursor.height);
                cursor.height = next.map_or(end, |next| end.min(next - 1));
                if cursor.height == end {
                    break;
                }
            }
            let (of_block, after) = self.next_block(&subject, &mut cursor)?;
            for event in of_block.into_iter().skip(cursor.taken as usize) {
                if *budget_bytes == 0 {
                    return Ok((events, cursor));
                }
                *budget_bytes = budget_bytes.saturating_sub(event.size_bytes());
                events.push(event);
                cursor.taken += 1;
            }
            *budget_bytes = budget_bytes.saturating_sub(BLOCK_COST_BYTES);
            cursor = after;
        }
        Ok((events, cursor))
    }

    fn subject(&self, names: &Names<'_>) -> Result<Subject> {
        if self.ledger == LedgerId::SYSTEM {
            return Ok(Subject { topic: "*".into(), full_name: "*".into(), partition: None });
        }
        let topic = &self.node.global().topic_by_id(self.ledger.topic).ok_or("its topic is not known yet")?.topic;
        let full_name = topic.full_name().to_string();
        Ok(Subject { topic: names.last_name_of(topic), full_name, partition: Some(self.ledger.partition) })
    }

    /// All events of the block after a cursor, and the cursor after that block.
    fn next_block(&self, subject: &Subject, cursor: &mut Cursor) -> Result<(Vec<Event>, Cursor)> {
        let mut after = Cursor { height: cursor.height + 1, taken: 0, ..*cursor };
        let notices = self.reader.as_ref().map(|reader| reader.notices(after.height..=after.height)).transpose()?;
        // Check the cut last: a concurrent cut may have removed the notices.
        let Some(leaves) = self.leaves(after.height)?.filter(|_| after.height > self.cut_height()) else {
            // Reset, so that events already taken from the block do not hide the gap.
            cursor.taken = 0;
            return Ok(self.skip_gap(subject, *cursor));
        };
        let system = self.node.global().system();
        let us = self.node.org();
        let mut events = Vec::new();
        // Check acceptance separately, because the configuration names us until the owner changes it, even if we do not
        // accept the topic.
        let known = self.node.global().topic_by_id(self.ledger.topic);
        let is_unaccepted = known.is_some_and(|known| system.why_unaccepted(&known.topic, us).is_some());
        for leaf in &leaves {
            if let (LedgerEntry::Config(config), Outcome::Recorded) = (&leaf.entry, leaf.outcome) {
                after.is_party = is_party(config, us);
                after.has_contract = config.conditions.contract.is_some();
            }
            after.has_contract |= matches!(&leaf.entry, LedgerEntry::Send(send) if send.declaration.is_some());
            let Some((envelope, _)) = leaf.origin.as_ref().filter(|_| after.is_party) else { continue };
            let actor = system.org_of(envelope.origin).ok_or("a block names a node that is not known yet")?;
            events.extend(match self.ledger {
                LedgerId::SYSTEM => of_system_leaf(leaf, actor, us).or(of_hold(self.node.global(), leaf, actor, us)?),
                _ if is_unaccepted && actor != us => None,
                _ => subject.of_leaf(leaf, actor),
            });
        }
        match notices {
            _ if is_unaccepted || !cursor.is_party && !after.is_party => {}
            Some(notices) => events.extend(notices.iter().map(|notice| subject.of_notice(notice))),
            // Only a running replica has a contract's notices, so report a gap where a deleted topic may have had some.
            None if cursor.has_contract
                || after.has_contract
                || leaves.iter().any(|leaf| matches!(leaf.entry, LedgerEntry::Decide(_))) =>
            {
                cursor.taken = cursor.taken.min(events.len() as u32);
                events.push(self.gap(subject, "topic_deleted", after.height, after.height));
            }
            None => {}
        }
        Ok((events, after))
    }

    fn leaves(&self, height: Height) -> Result<Option<Vec<Leaf>>> {
        Ok(match &self.reader {
            Some(reader) => reader.leaves(height)?,
            None => self.node.global().leaves(self.ledger, height)?,
        })
    }

    fn cut_height(&self) -> Height {
        self.reader.as_ref().map_or(0, Reader::skipped_height).max(self.node.global().cut_at(self.ledger).height)
    }

    fn skip_gap(&self, subject: &Subject, cursor: Cursor) -> (Vec<Event>, Cursor) {
        let cut = self.cut_height();
        let (last, reason) = if cut > cursor.height { (cut, "ledger_cut") } else { (self.height(), "blocks_missing") };
        let gap = (cursor.is_party || self.is_party).then(|| self.gap(subject, reason, cursor.height + 1, last));
        // For a deleted topic, only the first policy is known.
        let is_party = self.is_party || cursor.is_party && self.reader.is_none();
        (Vec::from_iter(gap), Cursor { is_party, ..self.cursor_at(last) })
    }

    fn gap(&self, subject: &Subject, reason: &str, first: Height, last: Height) -> Event {
        subject.event(
            GAP,
            self.node.clock().now_ms(),
            json!({ "reason": reason, "first_block": first, "last_block": last }),
        )
    }
}

fn is_party(config: &Config, org: &OrgId) -> bool {
    config.ledger == LedgerId::SYSTEM || may_read(config, org) || may_write(config, org)
}
