//! One version of a subject, as the value of one record of a schema topic: JSON with the field names of Confluent's API.

use ring::digest::{SHA256, digest};
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use std::fmt;

/// The longest subject, in bytes. Confluent's registry takes 255 characters by default.
pub(super) const SUBJECT_BYTES_MAX: usize = 1024;
/// The most schemas that one needs, directly or through others.
pub const REFERENCES_MAX: usize = 1000;

/// A schema. Its metadata and rules stay behind: deserialisers execute rules, and a partner must not choose what they run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Schema {
    /// Its subject in the sender's registry.
    #[serde(default)]
    pub subject: String,
    /// Its version there.
    #[serde(default)]
    pub version: i32,
    /// Its id there.
    #[serde(default)]
    pub id: u32,
    /// Its GUID, if the registry has such.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guid: Option<String>,
    /// `PROTOBUF` or `JSON`. Registries leave it out for Avro.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema_type: Option<String>,
    /// Its text.
    pub schema: String,
    /// Of a Protobuf schema, the file descriptor in Base64, if that is not the text itself and the registry could make it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serialized: Option<String>,
    /// The schemas that it needs.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "few_references")]
    pub references: Option<Vec<Reference>>,
}

/// One schema's need of another.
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

    /// The file descriptor of a Protobuf schema, in Base64. Some registries keep the one that was registered as the text.
    pub fn descriptor(&self) -> Option<&str> {
        let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte);
        self.serialized.as_deref().or_else(|| self.schema.bytes().all(is_base64).then_some(&self.schema))
    }

    /// Its references.
    pub fn references(&self) -> &[Reference] {
        self.references.as_deref().unwrap_or_default()
    }

    /// Equal for two schemas of one registry that read a record in the same way.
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
