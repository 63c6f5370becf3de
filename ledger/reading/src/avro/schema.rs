//! This module reads as much of an Avro schema as a writer's bytes need. Defaults, aliases and comments do not matter.

use serde_json::Value;
use std::collections::HashMap;

/// The longest full name. Each use of a name copies its namespace, so a longer one could multiply a schema's size.
const NAME_BYTES_MAX: usize = 512;

/// A schema with all that it refers to. Types refer to each other by their index, so they can be recursive.
pub(crate) struct Schema {
    pub(super) types: Vec<Type>,
    pub(super) root: usize,
}

pub(super) enum Type {
    Null,
    Boolean,
    /// An `int` or a `long`, which are encoded alike.
    Integer(Logical),
    Float,
    Double,
    String,
    /// A `fixed` if it has a size, and otherwise `bytes`.
    Bytes {
        size: Option<usize>,
        logical: Logical,
    },
    Enum(Vec<String>),
    Union(Vec<usize>),
    Array(usize),
    Map(usize),
    Record(Vec<(String, usize)>),
    Named(usize),
}

/// What a number or bytes mean. `digits` is the number of decimal places of a second.
#[derive(Clone, Copy)]
pub(super) enum Logical {
    None,
    Decimal { scale: u64 },
    Uuid,
    Date,
    Time { digits: u32 },
    Timestamp { digits: u32, zone: &'static str },
}

#[derive(Default)]
struct Parser {
    types: Vec<Type>,
    definitions: HashMap<String, usize>,
    /// Each use of a name: its index, the full name, and the name as it is written.
    uses: Vec<(usize, String, String)>,
}

impl Schema {
    /// Parses a schema, which comes first, and those that it refers to in any order. The first definition of a name
    /// counts. The recursion is as deep as the JSON, which `serde_json` limits.
    pub fn parse<'a>(texts: impl Iterator<Item = &'a str>) -> Option<Schema> {
        let mut parser = Parser::default();
        let roots = texts.map(|text| parser.parse(&serde_json::from_str(text).ok()?, ""));
        let root = *roots.collect::<Option<Vec<_>>>()?.first()?;
        let Parser { mut types, definitions, uses } = parser;
        for (index, full_name, written) in uses {
            types[index] = Type::Named(*definitions.get(&full_name).or_else(|| definitions.get(&written))?);
        }
        Some(Schema { types, root })
    }
}

impl Parser {
    fn parse(&mut self, schema: &Value, namespace: &str) -> Option<usize> {
        let kind = if schema.is_object() { schema.get("type")? } else { schema };
        if kind.is_object() || kind.is_array() && schema.is_object() {
            return self.parse(kind, namespace);
        }
        let index = self.types.len();
        self.types.push(Type::Null);
        self.types[index] = match kind.as_str() {
            None => Type::Union(kind.as_array()?.iter().map(|it| self.parse(it, namespace)).collect::<Option<_>>()?),
            Some("null") => Type::Null,
            Some("boolean") => Type::Boolean,
            Some("int" | "long") => Type::Integer(Logical::of(schema)),
            Some("float") => Type::Float,
            Some("double") => Type::Double,
            Some("string") => Type::String,
            Some("bytes") => Type::Bytes { size: None, logical: Logical::of(schema) },
            Some("array") if schema.is_object() => Type::Array(self.parse(schema.get("items")?, namespace)?),
            Some("map") if schema.is_object() => Type::Map(self.parse(schema.get("values")?, namespace)?),
            Some(kind @ ("record" | "error" | "enum" | "fixed")) if schema.is_object() => {
                self.define(kind, schema, namespace, index)?
            }
            Some(name) => {
                self.uses.push((index, full_name(namespace, name)?, name.to_owned()));
                Type::Null
            }
        };
        Some(index)
    }

    fn define(&mut self, kind: &str, schema: &Value, namespace: &str, index: usize) -> Option<Type> {
        let name = full_name(schema["namespace"].as_str().unwrap_or(namespace), schema["name"].as_str()?)?;
        self.definitions.entry(name.clone()).or_insert(index);
        let namespace = name.rsplit_once('.').map_or("", |(namespace, _)| namespace);
        Some(match kind {
            "fixed" => {
                Type::Bytes { size: Some(schema["size"].as_u64()?.try_into().ok()?), logical: Logical::of(schema) }
            }
            "enum" => {
                let symbols = schema["symbols"].as_array()?.iter().map(|symbol| symbol.as_str().map(str::to_owned));
                Type::Enum(symbols.collect::<Option<_>>()?)
            }
            _ => {
                let field =
                    |it: &Value| Some((it["name"].as_str()?.to_owned(), self.parse(it.get("type")?, namespace)?));
                Type::Record(schema["fields"].as_array()?.iter().map(field).collect::<Option<_>>()?)
            }
        })
    }
}

impl Logical {
    fn of(schema: &Value) -> Logical {
        let Some(name) = schema["logicalType"].as_str() else { return Logical::None };
        let (kind, digits) = match name.rsplit_once('-') {
            Some((kind, "millis")) => (kind, 3),
            Some((kind, "micros")) => (kind, 6),
            Some((kind, "nanos")) => (kind, 9),
            _ => (name, 0),
        };
        match (kind, digits) {
            // A scale that is no natural number makes the logical type invalid, and must not be taken for 0.
            ("decimal", 0) => schema
                .get("scale")
                .map_or(Some(0), Value::as_u64)
                .map_or(Logical::None, |scale| Logical::Decimal { scale }),
            ("uuid", 0) => Logical::Uuid,
            ("date", 0) => Logical::Date,
            ("time", 1..) => Logical::Time { digits },
            ("timestamp", 1..) => Logical::Timestamp { digits, zone: "Z" },
            ("local-timestamp", 1..) => Logical::Timestamp { digits, zone: "" },
            _ => Logical::None,
        }
    }
}

fn full_name(namespace: &str, name: &str) -> Option<String> {
    let full_name =
        if name.contains('.') || namespace.is_empty() { name.to_owned() } else { format!("{namespace}.{name}") };
    (full_name.len() <= NAME_BYTES_MAX).then_some(full_name)
}
