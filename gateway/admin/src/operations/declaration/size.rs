//! Refuses a file that would not fit into memory, before it is parsed, and again before its templates are filled in.
//!
//! A small file can stand for very much, since a template is copied for each partner. The limits leave room for 10,000
//! partners with 200 entries each.

use super::wanted::PLACEHOLDER;
use super::{AclEntry, AskEntry, Declaration, FeedEntry, GrantEntry, QuotaEntry, TopicEntry};
use std::collections::BTreeMap;
use waybill_protocol::text::grouped;

const FILE_BYTES_MAX: usize = 32 << 20;
/// The parser needs some hundred bytes for each key, value and line, however short it is.
const PARTS_MAX: usize = 4_000_000;
const ENTRIES_MAX: u64 = 2_000_000;
const FILLED_BYTES_MAX: u64 = 256 << 20;

/// Refuses a text that is too large to parse.
pub fn check_text_size(text: &str) -> Result<(), String> {
    let parts = || text.bytes().filter(|byte| b"=,.[{\n".contains(byte)).count();
    if text.len() <= FILE_BYTES_MAX && parts() <= PARTS_MAX {
        return Ok(());
    }
    Err(format!(
        "it is larger than {} MiB, or has more than {} lines, keys and values: check that this is the right file, or \
         put what partners have in common into a template",
        FILE_BYTES_MAX >> 20,
        grouped(PARTS_MAX as u64)
    ))
}

/// Refuses a file that would be too large with its templates filled in. It only counts, and copies nothing.
pub(super) fn check_filled(file: &Declaration) -> Result<(), String> {
    let templates = BTreeMap::from_iter(file.template.iter().map(|(kind, template)| (kind, Size::of(template))));
    let Size { mut entries, mut bytes, .. } = Size::of(file);
    for partner in &file.partner {
        let name_bytes = partner.name.as_ref().map_or(0, String::len) as u64;
        let template = partner.kind.as_ref().and_then(|kind| templates.get(kind));
        for part in template.into_iter().chain([&Size::of(partner)]) {
            entries = entries.saturating_add(part.entries);
            bytes = bytes.saturating_add(part.bytes).saturating_add(part.placeholders.saturating_mul(name_bytes));
        }
    }
    let excess = if entries > ENTRIES_MAX {
        format!("{} entries, and the limit is {}", grouped(entries), grouped(ENTRIES_MAX))
    } else if bytes > FILLED_BYTES_MAX {
        format!("{} MiB of names and values, and the limit is {}", grouped(bytes >> 20), FILLED_BYTES_MAX >> 20)
    } else {
        return Ok(());
    };
    Err(format!(
        "with its templates filled in, the file has {excess}: shorten the templates, for example with a prefix such as \
         \"{PLACEHOLDER}_*\" in place of many names"
    ))
}

/// What one part of a file adds each time that it is filled in.
#[derive(Default)]
struct Size {
    /// Each setting, day and operation counts as an entry too, since each takes an allocation of its own.
    entries: u64,
    bytes: u64,
    placeholders: u64,
}

impl Size {
    fn of(part: &Declaration) -> Self {
        let mut size = Size::default();
        for TopicEntry { name, settings, .. } in &part.topic {
            size.add(1, [name]);
            settings.iter().for_each(|(setting, value)| size.add(1, [setting, value]));
        }
        for GrantEntry { topics, until, .. } in &part.grant {
            size.add(1, until.iter().chain([topics]));
        }
        for FeedEntry { topic, every, by, from, zone, days, holidays, .. } in &part.feed {
            size.add(1, [every, by, from, zone].into_iter().flatten().chain([topic]));
            days.iter().chain(holidays).for_each(|day| size.add(1, [day]));
        }
        for AskEntry { topic, label, .. } in &part.ask {
            size.add(1, [topic, label]);
        }
        for AclEntry { user, resource, name, operations, host, .. } in &part.acl {
            size.add(operations.len().max(1), [name, host].into_iter().flatten().chain([user, resource]));
            size.bytes += operations.iter().map(|operation| operation.len() as u64).sum::<u64>();
        }
        for QuotaEntry { user, client_id, producer_byte_rate, consumer_byte_rate } in &part.quota {
            size.add(2, [user, client_id, producer_byte_rate, consumer_byte_rate].into_iter().flatten());
        }
        size
    }

    /// Adds `copies` entries that each have these texts.
    fn add<'a>(&mut self, copies: usize, texts: impl IntoIterator<Item = &'a String>) {
        let copies = copies as u64;
        self.entries += copies;
        for text in texts {
            self.bytes += copies * text.len() as u64;
            self.placeholders += copies * text.matches(PLACEHOLDER).count() as u64;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operations::declaration::Wanted;
    use serde_json::{Value, json};

    fn hub(template: Value, partners: usize) -> Declaration {
        let partners = Vec::from_iter((0..partners).map(|at| json!({ "name": format!("s{at}"), "kind": "supplier" })));
        serde_json::from_value(json!({ "template": { "supplier": template }, "partner": partners })).unwrap()
    }

    fn grants(count: usize) -> Value {
        let grant = |at| json!({ "topics": format!("t{at}-{PLACEHOLDER}"), "access": "read" });
        json!({ "grant": Vec::from_iter((0..count).map(grant)) })
    }

    #[test]
    fn a_large_hub_fits() {
        assert_eq!(check_filled(&hub(grants(200), 10_000)), Ok(()));
    }

    #[test]
    fn a_small_file_that_stands_for_too_much_is_refused_before_it_is_filled_in() {
        let long = json!({ "user": PLACEHOLDER.repeat(10_000), "resource": "Cluster", "operations": vec!["All"; 100] });
        for (file, words) in [
            (hub(grants(2500), 2500), "6,250,000 entries, and the limit is 2,000,000"),
            (hub(json!({ "acl": [long] }), 1000), "MiB of names and values, and the limit is 256"),
        ] {
            let error = Wanted::of(&file).unwrap_err().to_string();
            assert!(error.contains(words), "{error}");
        }
    }

    #[test]
    fn a_long_name_of_a_table_of_settings_is_not_copied_into_its_entries() {
        let topic = json!({ "name": "orders", "settings": { "x".repeat(256): { "ms": 1 } } });
        let error = serde_json::from_value::<TopicEntry>(topic).unwrap_err().to_string();
        assert!(error.contains("over 255 bytes"), "{error}");
    }

    #[test]
    fn a_text_of_very_many_parts_is_not_parsed() {
        assert!(check_text_size(&"1,".repeat(PARTS_MAX)).is_ok());
        assert!(check_text_size(&"1,".repeat(PARTS_MAX + 1)).is_err());
    }
}
