//! This module keeps a topic's schemas, and parses each with its references.

use crate::{avro, protobuf};
use serde::Deserialize;
use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use uuid::Uuid;

/// The most text that one schema may have with its references. Parsing takes up to a few hundred times as much memory.
const SCHEMA_BYTES_MAX: usize = 512 << 10;
/// The most text that is parsed for one set. Many small schemas could each refer to the same large one.
const PARSED_BYTES_MAX: usize = 8 << 20;

/// How a record names a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaId {
    /// A number, which means something only in one registry.
    Number(u32),
    /// A GUID, which only a header can carry.
    Guid(Uuid),
}

/// The schemas of one topic. Each is parsed when a record first needs it. The default has none.
#[derive(Default)]
pub struct Schemas {
    entries: Vec<(Stored, OnceLock<Format>)>,
    by_id: HashMap<SchemaId, usize>,
    by_version: HashMap<(String, i32), usize>,
    parsed_bytes: AtomicUsize,
    has_protobuf_by_numbers: bool,
}

/// What a schema says about the bytes that name it.
pub(crate) enum Format {
    Avro(avro::Schema),
    Json,
    /// Without a schema, messages are shown by their field numbers.
    Protobuf(Option<protobuf::Schema>),
    /// The schema is invalid, too large or of an unknown type, or one of its references is missing.
    Unreadable,
}

/// The value of a record in a schema topic.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Stored {
    subject: String,
    version: i32,
    id: u32,
    guid: Option<String>,
    schema_type: Option<String>,
    schema: String,
    serialized: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Deserialize)]
struct Reference {
    subject: String,
    version: i32,
}

impl Schemas {
    /// Adds the value of a record of the topic's schema topic, which is JSON with the field names of Confluent's API.
    /// If two schemas have the same id, the one that was added first counts.
    pub fn add(&mut self, stored: &[u8]) -> Result<(), serde_json::Error> {
        let stored: Stored = serde_json::from_slice(stored)?;
        let index = self.entries.len();
        let guid = stored.guid.as_deref().and_then(|guid| guid.parse().ok()).map(SchemaId::Guid);
        for id in guid.into_iter().chain([SchemaId::Number(stored.id)]) {
            self.by_id.entry(id).or_insert(index);
        }
        self.by_version.entry((stored.subject.clone(), stored.version)).or_insert(index);
        // A schema that was unreadable may have lacked just this one.
        if std::mem::take(self.parsed_bytes.get_mut()) > 0 {
            self.entries.iter_mut().for_each(|(_, format)| *format = OnceLock::new());
        }
        self.entries.push((stored, OnceLock::new()));
        Ok(())
    }

    /// Makes Protobuf appear by its field numbers, as the certificate's script shows it. Call it before reading.
    #[must_use]
    pub fn with_protobuf_by_numbers(self) -> Self {
        Schemas { has_protobuf_by_numbers: true, ..self }
    }

    /// Whether the set has this schema.
    pub fn contains(&self, id: SchemaId) -> bool {
        self.by_id.contains_key(&id)
    }

    /// Returns which schemas a record that names `id` needs, as positions in the order in which they were added: that
    /// schema first, and then its direct and indirect references. `None` if one of them is missing.
    pub fn needed_for(&self, id: SchemaId) -> Option<Vec<usize>> {
        let mut needed = vec![*self.by_id.get(&id)?];
        let mut seen = HashSet::from([needed[0]]);
        let mut next = 0;
        while let Some(index) = needed.get(next) {
            for Reference { subject, version } in self.entries[*index].0.references.iter().flatten() {
                let index = *self.by_version.get(&(subject.clone(), *version))?;
                needed.extend(seen.insert(index).then_some(index));
            }
            next += 1;
        }
        Some(needed)
    }

    pub(crate) fn format(&self, id: SchemaId) -> Option<&Format> {
        let (stored, format) = &self.entries[*self.by_id.get(&id)?];
        Some(format.get_or_init(|| match stored.schema_type.as_deref().unwrap_or("AVRO") {
            "AVRO" => self.texts(id).and_then(avro::Schema::parse).map_or(Format::Unreadable, Format::Avro),
            "JSON" => Format::Json,
            "PROTOBUF" if self.has_protobuf_by_numbers => Format::Protobuf(None),
            "PROTOBUF" => Format::Protobuf(self.texts(id).and_then(protobuf::Schema::parse)),
            _ => Format::Unreadable,
        }))
    }

    /// Returns the texts of a schema and its references, if they are within the limits.
    fn texts(&self, id: SchemaId) -> Option<impl Iterator<Item = &str>> {
        if self.parsed_bytes.fetch_add(1, Ordering::Relaxed) > PARSED_BYTES_MAX {
            return None;
        }
        let stored = self.needed_for(id)?.into_iter().map(|index| &self.entries[index].0);
        let texts = Vec::from_iter(stored.map(|it| it.serialized.as_deref().unwrap_or(&it.schema)));
        let bytes: usize = texts.iter().map(|text| text.len()).sum();
        self.parsed_bytes.fetch_add(bytes.min(SCHEMA_BYTES_MAX), Ordering::Relaxed);
        (bytes <= SCHEMA_BYTES_MAX).then_some(texts.into_iter())
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SchemaId::Number(number) => number.fmt(f),
            SchemaId::Guid(guid) => guid.fmt(f),
        }
    }
}
