//! This module stores the organisation's event log.
//!
//! It holds recent events in a single order, a cursor that says how far each ledger has been read, and each webhook's
//! progress. Raft may apply a command twice, so every command is idempotent.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::{Height, LedgerId, NodeId, Offset, codec_enum, codec_struct};

/// One event. Its offset is its position in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Event {
    /// The event's type, such as `sent`.
    pub kind: String,
    /// When it happened, in milliseconds since 1970.
    pub time_ms: u64,
    /// What the organisation's clients call the topic; a prefix if it ends in `*`. Empty if the event is about no
    /// topic.
    pub topic: String,
    /// The topic as `owner.topic`, which always refers to the same owner and name.
    pub full_name: String,
    /// A JSON object on one line.
    pub data: String,
}
codec_struct!(Event { kind, time_ms, topic, full_name, data });

impl Event {
    /// Returns the event's approximate size in memory. The result must be identical on every machine, since it
    /// determines what the log retains.
    pub fn size_bytes(&self) -> u64 {
        const OVERHEAD_BYTES: usize = 128;
        (OVERHEAD_BYTES + self.kind.len() + self.topic.len() + self.full_name.len() + self.data.len()) as u64
    }
}

/// How far a ledger has been read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    /// The last block whose events are all in the log.
    pub height: Height,
    /// How many events of the next block are in the log too. A block can have more events than fit in one command.
    pub taken: u32,
    /// Whether the organisation was a party to the topic after `height`.
    pub is_party: bool,
    /// Whether the topic had a contract after `height`.
    pub has_contract: bool,
}
codec_struct!(Cursor { height, taken, is_party, has_contract });

/// A change of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventCommand {
    /// Starts the log at this time, in milliseconds since 1970, unless it has started.
    Start(u64),
    /// Adds events.
    Append(Append),
    /// Sets all webhooks of a node. A webhook that no node has is removed, and a new one starts at the beginning of the
    /// log.
    SetWebhooks((NodeId, BTreeSet<String>)),
    /// A webhook is done with the events before this offset.
    Acknowledge((String, Offset)),
}
codec_enum!(EventCommand { 1 => Start(it), 2 => Append(it), 3 => SetWebhooks(it), 4 => Acknowledge(it) });

/// Events together with the cursors after them, so that a crash neither loses nor repeats any.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Append {
    /// The [`EventLog::revision`] on which this command was built. The command is ignored if the log has moved on
    /// since.
    pub revision: u64,
    /// The events to append, in order.
    pub events: Vec<Event>,
    /// The cursors that have moved.
    pub cursors: BTreeMap<LedgerId, Cursor>,
    /// The id of the last alert whose event is in the log after this command.
    pub last_alert: u64,
    /// Whether every ledger was read to its end.
    pub is_complete: bool,
    /// The log's size limit from now on.
    pub retention_bytes: u64,
}
codec_struct!(Append { revision, events, cursors, last_alert, is_complete, retention_bytes });

/// A webhook's shared state. Its address and secret stay on the nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebhookState {
    /// The nodes that can call it.
    pub nodes: BTreeSet<NodeId>,
    /// The first event that it has not acknowledged. The log keeps everything from here on.
    pub next: Offset,
}
codec_struct!(WebhookState { nodes, next });

/// The organisation's recent events, with the progress of the ledgers' cursors and of the webhooks.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct EventLog {
    started_ms: Option<u64>,
    has_caught_up: bool,
    revision: u64,
    retention_bytes: u64,
    start: Offset,
    events: VecDeque<Event>,
    /// The sum of the events' sizes.
    bytes: u64,
    cursors: BTreeMap<LedgerId, Cursor>,
    last_alert: u64,
    webhooks: BTreeMap<String, WebhookState>,
}

impl EventLog {
    /// When events were first asked for, in milliseconds since 1970.
    pub fn started_ms(&self) -> Option<u64> {
        self.started_ms
    }

    /// Whether it has reached the ends of all ledgers at some time.
    pub fn has_caught_up(&self) -> bool {
        self.has_caught_up
    }

    /// How many [`Append`]s have been applied.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The offset of the oldest event that is kept.
    pub fn start(&self) -> Offset {
        self.start
    }

    /// The offset that the next event will get.
    pub fn end(&self) -> Offset {
        self.start + self.events.len() as Offset
    }

    /// The offsets of the events that are kept.
    pub fn offsets(&self) -> std::ops::Range<Offset> {
        self.start()..self.end()
    }

    /// The size of all events that are kept.
    pub fn size_bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether a lagging webhook keeps the log above its size limit. If so, appends must wait.
    pub fn is_full(&self) -> bool {
        self.bytes > self.retention_bytes
    }

    /// The events that are kept from an offset on.
    pub fn read(&self, from: Offset) -> impl Iterator<Item = (Offset, &Event)> {
        let from = from.clamp(self.start, self.end());
        (from..).zip(self.events.range((from - self.start) as usize..))
    }

    /// How far a ledger has been read.
    pub fn cursor(&self, ledger: LedgerId) -> Option<Cursor> {
        self.cursors.get(&ledger).copied()
    }

    /// Returns the id of the last alert whose event has been appended, or 0 if there is none.
    pub fn last_alert(&self) -> u64 {
        self.last_alert
    }

    /// The webhooks, by name.
    pub fn webhooks(&self) -> &BTreeMap<String, WebhookState> {
        &self.webhooks
    }

    /// Applies a command. Returns false, and changes nothing, if it is outdated.
    pub(super) fn apply(&mut self, command: EventCommand) -> bool {
        match command {
            EventCommand::Start(time_ms) => self.started_ms = self.started_ms.or(Some(time_ms)),
            EventCommand::Append(append) if append.revision != self.revision => return false,
            EventCommand::Append(append) => {
                self.revision += 1;
                self.has_caught_up |= append.is_complete;
                self.retention_bytes = append.retention_bytes;
                self.bytes += append.events.iter().map(Event::size_bytes).sum::<u64>();
                self.events.extend(append.events);
                self.cursors.extend(append.cursors);
                self.last_alert = append.last_alert;
            }
            EventCommand::SetWebhooks((node, names)) => {
                self.webhooks.values_mut().for_each(|webhook| webhook.nodes.retain(|other| *other != node));
                for name in names {
                    let new = WebhookState { nodes: BTreeSet::new(), next: self.start };
                    self.webhooks.entry(name).or_insert(new).nodes.insert(node);
                }
                self.webhooks.retain(|_, webhook| !webhook.nodes.is_empty());
            }
            EventCommand::Acknowledge((name, next)) => {
                let end = self.end();
                let Some(webhook) = self.webhooks.get_mut(&name) else { return false };
                webhook.next = webhook.next.max(next.min(end));
            }
        }
        self.trim();
        true
    }

    fn trim(&mut self) {
        let needed_from = self.webhooks.values().map(|webhook| webhook.next).min().unwrap_or(Offset::MAX);
        while self.is_full()
            && self.start < needed_from
            && let Some(oldest) = self.events.pop_front()
        {
            self.bytes -= oldest.size_bytes();
            self.start += 1;
        }
    }
}

impl Codec for EventLog {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.started_ms, self.has_caught_up).encode(out);
        (self.revision, self.retention_bytes).encode(out);
        (self.start, self.events.len() as u32).encode(out);
        self.events.iter().for_each(|event| event.encode(out));
        self.cursors.encode(out);
        self.last_alert.encode(out);
        self.webhooks.encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let mut log = EventLog::default();
        (log.started_ms, log.has_caught_up) = Codec::decode(input)?;
        (log.revision, log.retention_bytes) = Codec::decode(input)?;
        log.start = Codec::decode(input)?;
        log.events = Vec::decode(input)?.into();
        (log.cursors, (log.last_alert, log.webhooks)) = Codec::decode(input)?;
        log.bytes = log.events.iter().map(Event::size_bytes).sum();
        Ok(log)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::organisation::{Command, Organisation};

    /// The log keeps three such events.
    fn append(revision: u64, count: usize) -> EventCommand {
        EventCommand::Append(Append {
            revision,
            events: vec![Event::default(); count],
            cursors: [(
                LedgerId::SYSTEM,
                Cursor { height: revision + 1, taken: 2, is_party: true, has_contract: false },
            )]
            .into(),
            last_alert: revision,
            is_complete: true,
            retention_bytes: 3 * Event::default().size_bytes(),
        })
    }

    fn set_webhooks(node: u32, names: &[&str]) -> EventCommand {
        EventCommand::SetWebhooks((NodeId(node), names.iter().map(ToString::to_string).collect()))
    }

    #[test]
    fn a_repeated_append_is_ignored_and_the_oldest_events_go() {
        let mut log = EventLog::default();
        assert!(log.apply(append(0, 2)) && log.apply(append(1, 3)) && !log.apply(append(0, 2)));
        assert_eq!(log.read(0).map(|(offset, _)| offset).collect::<Vec<_>>(), [2, 3, 4]);
        assert_eq!((log.read(9).count(), log.cursor(LedgerId::SYSTEM).unwrap().height), (0, 2));
    }

    #[test]
    fn events_stay_until_every_webhook_has_them_or_is_removed_from_all_nodes() {
        let mut log = EventLog::default();
        for (command, start) in [
            (set_webhooks(1, &["a", "b"]), 0),
            (set_webhooks(2, &["a"]), 0),
            (append(0, 9), 0),
            (EventCommand::Acknowledge(("a".into(), 4)), 0),
            (EventCommand::Acknowledge(("a".into(), 1)), 0),
            (set_webhooks(1, &[]), 4),
            (set_webhooks(2, &[]), 6),
        ] {
            log.apply(command);
            assert_eq!((log.start(), log.is_full()), (start, log.end() - start > 3));
        }
    }

    #[test]
    fn a_snapshot_has_the_whole_log() {
        let one = Organisation::new(1).unwrap();
        let other = Organisation::new(1).unwrap();
        for command in [EventCommand::Start(7), EventCommand::Start(8), append(0, 5), set_webhooks(1, &["a"])] {
            one.apply(&Command::Events(command).to_bytes());
        }
        other.install(&one.snapshot()).unwrap();
        one.events(|one| other.events(|other| assert_eq!((other, other.started_ms()), (one, Some(7)))));
    }
}
