//! This module turns Protobuf's file descriptors into a table of messages and enums.

use base64::{Engine, engine::general_purpose::STANDARD};
use prost::Message as _;
use prost_types::field_descriptor_proto::Type;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto};
use std::collections::HashMap;

/// The longest full name, and its number of parts. Resolving a name copies its scope once for each part.
const NAME_BYTES_MAX: usize = 512;
const NAME_PARTS_MAX: usize = 32;

/// The types of a file and of all that it imports.
#[derive(Default)]
pub(crate) struct Schema {
    pub(super) messages: Vec<Message>,
    pub(super) enums: Vec<HashMap<i32, String>>,
    /// The top-level messages of the file itself.
    roots: Vec<usize>,
}

#[derive(Default)]
pub(super) struct Message {
    pub fields: HashMap<u64, (String, Kind)>,
    nested: Vec<usize>,
}

/// The type of a field.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Scalar(Type),
    Message(usize),
    Enum(usize),
    Timestamp,
    Decimal,
    /// A type from a file that registries do not keep, such as Google's wrappers. It is shown by its field numbers.
    Foreign,
}

#[derive(Default)]
struct Builder<'a> {
    schema: Schema,
    names: HashMap<String, Kind>,
    /// The full name and the descriptor of each message, in the order of the schema's.
    descriptors: Vec<(String, &'a DescriptorProto)>,
}

impl Schema {
    /// Parses a file, which comes first, and its imports. Each is `.proto` text, or a file descriptor in Base64.
    pub fn parse<'a>(texts: impl Iterator<Item = &'a str>) -> Option<Schema> {
        let parse = |text: &str| match STANDARD.decode(text) {
            Ok(descriptor) => FileDescriptorProto::decode(&descriptor[..]).ok(),
            Err(_) => protox_parse::parse("schema.proto", text).ok(),
        };
        let files = texts.map(parse).collect::<Option<Vec<_>>>()?;
        let mut builder = Builder::default();
        for (position, file) in files.iter().enumerate() {
            let scope = if file.package().is_empty() { String::new() } else { full_name("", file.package())? };
            let messages = builder.declare(&scope, &file.message_type, &file.enum_type)?;
            if position == 0 {
                builder.schema.roots = messages;
            }
        }
        Some(builder.finish())
    }

    /// Finds a message by Confluent's path: its position in the file, and then within each message around it.
    pub(super) fn message_at(&self, path: &[usize]) -> Option<usize> {
        let (first, rest) = path.split_first()?;
        rest.iter()
            .try_fold(*self.roots.get(*first)?, |outer, position| self.messages[outer].nested.get(*position).copied())
    }
}

impl<'a> Builder<'a> {
    /// Returns the indexes of these messages. The limit on a name's parts bounds the recursion.
    fn declare(
        &mut self,
        scope: &str,
        messages: &'a [DescriptorProto],
        enums: &[EnumDescriptorProto],
    ) -> Option<Vec<usize>> {
        for descriptor in enums {
            self.names.entry(full_name(scope, descriptor.name())?).or_insert(Kind::Enum(self.schema.enums.len()));
            // The first name counts if a number has several.
            self.schema
                .enums
                .push(descriptor.value.iter().rev().map(|it| (it.number(), it.name().to_owned())).collect());
        }
        let declare = |descriptor: &'a DescriptorProto| {
            let name = full_name(scope, descriptor.name())?;
            let index = self.schema.messages.len();
            self.names.entry(name.clone()).or_insert(Kind::Message(index));
            self.schema.messages.push(Message::default());
            self.descriptors.push((name.clone(), descriptor));
            self.schema.messages[index].nested = self.declare(&name, &descriptor.nested_type, &descriptor.enum_type)?;
            Some(index)
        };
        messages.iter().map(declare).collect()
    }

    fn finish(mut self) -> Schema {
        self.names.insert(".google.protobuf.Timestamp".to_owned(), Kind::Timestamp);
        self.names.insert(".confluent.type.Decimal".to_owned(), Kind::Decimal);
        for (message, (scope, descriptor)) in self.schema.messages.iter_mut().zip(&self.descriptors) {
            for field in &descriptor.field {
                let kind = match field.type_name() {
                    "" => Kind::Scalar(field.r#type()),
                    name => resolve(&self.names, scope, name).unwrap_or(Kind::Foreign),
                };
                message.fields.insert(field.number() as u64, (field.name().to_owned(), kind));
            }
        }
        self.schema
    }
}

/// Looks a name up from the innermost scope outwards, unless it begins with a dot.
fn resolve(names: &HashMap<String, Kind>, mut scope: &str, name: &str) -> Option<Kind> {
    if name.starts_with('.') {
        return names.get(name).copied();
    }
    loop {
        if let Some(kind) = names.get(&format!("{scope}.{name}")) {
            return Some(*kind);
        }
        scope = scope.rsplit_once('.')?.0;
    }
}

fn full_name(scope: &str, name: &str) -> Option<String> {
    Some(format!("{scope}.{name}")).filter(|it| it.len() <= NAME_BYTES_MAX && it.matches('.').count() <= NAME_PARTS_MAX)
}
