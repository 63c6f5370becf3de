//! Accepts only orders in JSON that fit a schema. Card numbers and an internal header never leave the sender.

mod json;
mod waybill;

use json::Kind;
use waybill::Record;

waybill::export!(transform, check);

struct Field {
    name: &'static str,
    kind: Kind,
    required: bool,
}

const SCHEMA: &[Field] = &[
    Field { name: "item", kind: Kind::String, required: true },
    Field { name: "quantity", kind: Kind::Number, required: true },
    Field { name: "express", kind: Kind::Boolean, required: false },
    Field { name: MASKED_FIELD, kind: Kind::String, required: false },
];
const MASKED_FIELD: &str = "card";
const MASK: &[u8] = br#""****""#;
const INTERNAL_HEADER: &str = "internal-user";

fn transform(record: &mut Record) -> Result<(), String> {
    record.remove_header(INTERNAL_HEADER);
    let value = record.value().unwrap_or_default();
    let mut masked = None;
    json::members(&value, |member| {
        if member.name == MASKED_FIELD {
            masked = Some(member.value);
        }
        Ok(())
    })?;
    if let Some(masked) = masked {
        record.set_value(Some(&[&value[..masked.start], MASK, &value[masked.end..]].concat()));
    }
    Ok(())
}

/// Also checks the work of `transform`, which receivers cannot run again.
fn check(record: &Record) -> Result<(), String> {
    if record.headers().any(|(name, _)| name == INTERNAL_HEADER.as_bytes()) {
        return Err(format!("the header `{INTERNAL_HEADER}` must be dropped"));
    }
    let value = record.value().unwrap_or_default();
    let mut seen = [false; SCHEMA.len()];
    json::members(&value, |member| {
        let name = member.name;
        let index = SCHEMA.iter().position(|field| field.name == name);
        let index = index.ok_or_else(|| format!("`{name:.40}` is not in the schema"))?;
        if std::mem::replace(&mut seen[index], true) {
            Err(format!("`{name}` appears twice"))
        } else if member.kind != SCHEMA[index].kind {
            Err(format!("`{name}` must be {}", SCHEMA[index].kind.describe()))
        } else if name == MASKED_FIELD && value[member.value] != *MASK {
            Err(format!("`{name}` must be masked"))
        } else {
            Ok(())
        }
    })?;
    match SCHEMA.iter().zip(seen).find(|(field, seen)| field.required && !seen) {
        Some((field, _)) => Err(format!("`{}` is missing", field.name)),
        None => Ok(()),
    }
}
