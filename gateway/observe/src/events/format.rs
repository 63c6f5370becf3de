//! This module defines what all outlets for events have in common: ids, the JSON form, and filters.

use super::alerts::ALERT;
use std::str::FromStr;
use waybill_ledger::organisation::events::{Event, EventLog};
use waybill_ledger::state_machine::check_topic_name;
use waybill_node::names::Names;
use waybill_types::Offset;
use waybill_types::calendar::utc;

/// The type of the event that stands for lost ones.
pub const GAP: &str = "gap";

/// The types that a filter can name.
pub(super) const TYPES: &[&str] = &[
    "sent",
    "delivered",
    "refused",
    "erased",
    "destroyed",
    "kept",
    "denied",
    "held",
    "released",
    "rejected",
    "decision_denied",
    "emitted",
    "contract_failed",
    "demanded",
    "not_served",
    "answered",
    "disputed",
    "access_asked",
    "access_withdrawn",
    "access_declined",
    "grant_accepted",
    "grant_declined",
    ALERT,
    "partner_held",
    "partner_released",
    "partner_revoked",
    GAP,
];

/// An event's permanent id. Offsets alone would repeat if an organisation lost all its nodes, and with them the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{started_ms}_{offset}")]
pub struct EventId {
    /// When the log started.
    pub started_ms: u64,
    /// -1 is the position before the first event.
    pub offset: Offset,
}

impl EventId {
    /// The id of an offset.
    pub fn new(log: &EventLog, offset: Offset) -> Self {
        EventId { started_ms: log.started_ms().unwrap_or_default(), offset }
    }
}

impl FromStr for EventId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let id = |(time, offset): (&str, &str)| {
            Some(EventId { started_ms: time.parse().ok()?, offset: offset.parse().ok()? })
        };
        let id = text.split_once('_').and_then(id).filter(|id| (-1..Offset::MAX).contains(&id.offset));
        id.ok_or_else(|| format!("{text:?} is not the id of an event, like 1798200000000_17"))
    }
}

/// One line, in the form that Standard Webhooks recommends.
pub fn to_json(id: EventId, event: &Event) -> String {
    let Event { kind, data, .. } = event;
    format!(r#"{{"id":"{id}","type":"{kind}","timestamp":"{}","data":{data}}}"#, utc(event.time_ms))
}

/// Which events a reader wants. An empty list means all.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    topics: Vec<String>,
    types: Vec<String>,
}

impl Filter {
    /// Adds topics, separated by commas. They need not exist yet.
    pub fn add_topics(&mut self, names: &str) -> Result<(), String> {
        for name in names.split(',').map(str::trim) {
            check_topic_name(name).map_err(|error| format!("topic {name:?}: {error}"))?;
            self.topics.push(name.to_owned());
        }
        Ok(())
    }

    /// Adds types, separated by commas.
    pub fn add_types(&mut self, kinds: &str) -> Result<(), String> {
        for kind in kinds.split(',').map(str::trim) {
            if !TYPES.contains(&kind) {
                return Err(format!("{kind:?} is not an event type: the types are {}", TYPES.join(", ")));
            }
            self.types.push(kind.to_owned());
        }
        Ok(())
    }

    /// Adds the full names that the filter's topics currently resolve to. A topic can have several names, and an event
    /// carries only one.
    pub fn resolved(&self, names: &Names<'_>) -> Self {
        let found = self.topics.iter().filter_map(|name| names.find(name).ok());
        let full_names = found.map(|found| found.topic.full_name().to_string());
        Filter { topics: self.topics.iter().cloned().chain(full_names).collect(), types: self.types.clone() }
    }

    /// Whether the reader wants this event. A gap matches every type, because it may stand for lost events of any type.
    pub fn matches(&self, event: &Event) -> bool {
        let is_wanted = |about: &str| {
            self.topics
                .iter()
                .any(|name| about.strip_suffix('*').map_or(name == about, |prefix| name.starts_with(prefix)))
        };
        (self.types.is_empty() || event.kind == GAP || self.types.contains(&event.kind))
            && (self.topics.is_empty() || is_wanted(&event.topic) || is_wanted(&event.full_name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    #[test]
    fn a_filter_passes_its_topics_the_patterns_that_cover_them_and_their_gaps() {
        let mut filter = Filter::default();
        filter.add_topics("orders, acme.lab-1").unwrap();
        filter.add_types("sent,access_asked").unwrap();
        for (kind, topic, matches) in [
            ("sent", "orders", true),
            ("sent", "lab-1", true),
            ("sent", "order", false),
            ("erased", "orders", false),
            ("gap", "orders", true),
            ("gap", "other", false),
            ("access_asked", "lab-*", true),
            ("access_asked", "other-*", false),
        ] {
            let event = Event {
                kind: kind.into(),
                topic: topic.into(),
                full_name: format!("acme.{topic}"),
                ..Event::default()
            };
            assert_eq!(filter.matches(&event), matches, "{kind} {topic}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn ids_are_read_as_they_are_written(started_ms: u64, offset in -1..Offset::MAX, junk in "[^0-9]{1,3}") {
            let id = EventId { started_ms, offset };
            prop_assert_eq!(id.to_string().parse(), Ok(id));
            prop_assert!((id.to_string() + &junk).parse::<EventId>().is_err());
        }
    }
}
