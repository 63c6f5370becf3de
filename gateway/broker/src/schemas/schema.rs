//! This module defines how one version of a subject is stored in a schema topic: as the value of one record, in JSON
//! with the field names of Confluent's API.

use ring::digest::{SHA256, digest};
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use std::fmt;

/// The longest subject, in bytes. Confluent's registry takes 255 characters by default.
pub(super) const SUBJECT_BYTES_MAX: usize = 1024;
/// The maximum number of schemas that one schema may refer to, directly or through others.
pub const REFERENCES_MAX: usize = 1000;

/// A schema. Its metadata and rules are not copied, because deserialisers execute rules, and a partner must not choose
/// what they run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Schema {
    /// The schema's subject in the sender's registry.
    #[serde(default)]
    pub subject: String,
    /// The schema's version within that subject.
    #[serde(default)]
    pub version: i32,
    /// The schema's id in the sender's registry.
    #[serde(default)]
    pub id: u32,
    /// The schema's GUID, if the registry assigns GUIDs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guid: Option<String>,
    /// `PROTOBUF` or `JSON`. Registries leave it out for Avro.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema_type: Option<String>,
    /// The schema's text, as the registry returns it.
    pub schema: String,
    /// A Protobuf schema's file descriptor, in Base64. It is `None` if the text is itself the descriptor, or if the
    /// registry could not produce one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serialized: Option<String>,
    /// The schemas that it needs.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "few_references")]
    pub references: Option<Vec<Reference>>,
}

/// A reference from one schema to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reference {
    /// What the schema's text calls the other.
    pub name: String,
    /// The other's subject.
    pub subject: String,
    /// The other's version.
    pub version: i32,
}

impl Schema {
    /// Whether it is a Protobuf schema.
    pub fn is_protobuf(&self) -> bool {
        self.schema_type.as_deref() == Some("PROTOBUF")
    }

    /// The file descriptor of a Protobuf schema, in Base64. Some registries keep the one that was registered as the
    /// text.
    pub fn descriptor(&self) -> Option<&str> {
        let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte);
        self.serialized.as_deref().or_else(|| self.schema.bytes().all(is_base64).then_some(&self.schema))
    }

    /// Returns the schema's direct references, which may be none.
    pub fn references(&self) -> &[Reference] {
        self.references.as_deref().unwrap_or_default()
    }

    /// Returns a hash that is equal for two schemas of one registry if they read a record in the same way.
    pub(super) fn digest(&self) -> [u8; 32] {
        let content = (self.schema_type.as_deref().unwrap_or("AVRO"), &self.schema, self.references());
        let mut bytes = [0; 32];
        bytes.copy_from_slice(digest(&SHA256, &serde_json::to_vec(&content).unwrap_or_default()).as_ref());
        bytes
    }
}

/// Stops at the limit, since a reference takes many times the memory of its text.
fn few_references<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Vec<Reference>>, D::Error> {
    struct References;

    impl<'de> Visitor<'de> for References {
        type Value = Option<Vec<Reference>>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(f, "up to {REFERENCES_MAX} references")
        }

        fn visit_unit<E>(self) -> Result<Self::Value, E> {
            Ok(None)
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
            let mut references = Vec::new();
            while let Some(reference) = items.next_element()? {
                references.push(reference);
                if references.len() > REFERENCES_MAX {
                    return Err(Error::invalid_length(references.len(), &self));
                }
            }
            Ok(Some(references))
        }
    }

    input.deserialize_any(References)
}
