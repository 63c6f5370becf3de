//! This module chooses, among the schemas of one topic, those that some records need.

use super::schema::{SUBJECT_BYTES_MAX, Schema};
use std::collections::{BTreeSet, HashMap};
use waybill_protocol::batch::{RecordPart, SchemaId};
use waybill_types::Offset;

/// A schema as a record names it.
pub type Named = (RecordPart, SchemaId);
/// A subject and a version, which is how one schema names another.
type Version = (String, i32);

/// Where the schemas of one schema topic are, without their texts. If an id or a version repeats, the first counts.
#[derive(Debug, Default)]
pub struct Catalogue {
    by_id: HashMap<Named, Offset>,
    by_version: HashMap<Version, Offset>,
    references: HashMap<Offset, Vec<Version>>,
}

impl Catalogue {
    /// Notes the schema at an offset. `part` is `None` for a schema that only other schemas name.
    pub fn add(&mut self, offset: Offset, part: Option<RecordPart>, schema: &Schema) {
        let guid = schema.guid.as_deref().and_then(|guid| guid.parse().ok()).map(SchemaId::Guid);
        for named in [SchemaId::Number(schema.id)].into_iter().chain(guid).filter_map(|id| Some((part?, id))) {
            let first = self.by_id.entry(named).or_insert(offset);
            *first = offset.min(*first);
        }
        let first = self.by_version.entry((schema.subject.clone(), schema.version)).or_insert(offset);
        *first = offset.min(*first);
        self.references.insert(offset, schema.references().iter().map(|it| (it.subject.clone(), it.version)).collect());
    }

    /// Whether a schema that records name in this way has been added.
    pub fn has(&self, named: &Named) -> bool {
        self.by_id.contains_key(named)
    }

    /// Returns the offsets of these schemas and of all that they refer to, as far as they have been added.
    pub fn needed_for(&self, named: &BTreeSet<Named>) -> BTreeSet<Offset> {
        let mut needed = BTreeSet::new();
        let mut waiting = Vec::from_iter(named.iter().filter_map(|named| self.by_id.get(named)));
        while let Some(offset) = waiting.pop() {
            if needed.insert(*offset) {
                waiting.extend(self.references[offset].iter().filter_map(|version| self.by_version.get(version)));
            }
        }
        needed
    }
}

/// Parses the key and the value of a schema topic's record. Returns `None` for anything that an honest gateway would
/// not write.
pub fn parse_record(key: &[u8], json: &[u8]) -> Option<(Option<RecordPart>, Schema)> {
    let part = match key {
        b"key" => Some(RecordPart::Key),
        b"value" => Some(RecordPart::Value),
        b"reference" => None,
        _ => return None,
    };
    let schema: Schema = serde_json::from_slice(json).ok()?;
    (schema.subject.len() <= SUBJECT_BYTES_MAX).then_some((part, schema))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schemas::Reference;
    use waybill_protocol::batch::RecordPart::{Key, Value};

    #[test]
    fn a_schema_needs_what_it_refers_to_even_in_a_circle_and_nothing_else() {
        let mut catalogue = Catalogue::default();
        let schemas = [
            (None, "country", "order"),
            (None, "address", "country"),
            (Some(Value), "order", "address"),
            (Some(Value), "other", "lost"),
        ];
        for (id, (part, subject, referred)) in (0..).zip(schemas) {
            let references = Some(vec![Reference { name: referred.into(), subject: referred.into(), version: 0 }]);
            catalogue.add(id.into(), part, &Schema { id, subject: subject.into(), references, ..Schema::default() });
        }
        let needed = |part, id| Vec::from_iter(catalogue.needed_for(&[(part, SchemaId::Number(id))].into()));
        assert_eq!(needed(Value, 2), [0, 1, 2]);
        assert_eq!(needed(Value, 3), [3]);
        assert!(needed(Key, 2).is_empty() && needed(Value, 1).is_empty());
    }
}
