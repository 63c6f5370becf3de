//! Builds the response to each route.

use crate::error::{Code, Error};
use crate::fingerprint::Fingerprint;
use crate::route::{Asked, OfId, OfVersion, Route, split_context};
use crate::scope::{Call, Found, Scope, no_subject, the_one};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use waybill_broker::schemas::{REFERENCES_MAX, Schema};
use waybill_node::lookup;
use waybill_protocol::batch::SchemaId;
use waybill_tasks::blocking;

/// The size limit of one response to `/schemas`.
pub const LISTED_BYTES_MAX: usize = 16 << 20;

/// Returns the body of the response.
pub async fn answer(call: &Call, asked: &Asked, body: &[u8]) -> Result<String, Error> {
    let json = match &asked.route {
        Route::Root => json!({}),
        Route::Types => json!(["JSON", "PROTOBUF", "AVRO"]),
        Route::Mode => json!({ "mode": "READONLY" }),
        Route::Config(Some(_)) if asked.parameter("defaultToGlobal") != Some("true") => {
            return Err(Code::NoSubjectConfig.because("subjects have no compatibility level of their own here"));
        }
        Route::Config(_) => json!({ "compatibilityLevel": "NONE" }),
        Route::Contexts => {
            let scope = call.all();
            let named = caught_up(&scope).await.into_iter().map(|found| format!(".{}", found.topic.registry));
            json!(named.chain([".".into()]).collect::<BTreeSet<_>>())
        }
        Route::Subjects => {
            let scope = call.all();
            json!(page(asked, by_subject(call, asked, caught_up(&scope).await).into_keys()))
        }
        Route::Schemas => return schemas(call, asked).await,
        Route::Id(id, of) => return by_id(call, asked, *id, *of).await,
        Route::Versions(subject) => {
            let scope = call.scope_of_subject(subject).await?;
            let found = scope.all(|_| true, no_subject(subject)).await?;
            json!(page(asked, found.iter().map(|found| found.listed.version).collect::<BTreeSet<_>>()))
        }
        Route::Version(subject, version, of) => return by_version(call, asked, subject, *version, *of).await,
        Route::Lookup(subject) => look_up(call, asked, subject, body).await?,
    };
    Ok(json.to_string())
}

async fn by_id(call: &Call, asked: &Asked, id: SchemaId, of: OfId) -> Result<String, Error> {
    let scope = call.scope_of_id(id, asked.parameter("subject")).await?;
    let missing = Code::NoSchema.because(format!(
        "Schema {id} not found: no record that you may read has named it under this subject and context"
    ));
    let found = scope.known(|listed| listed.has(id), missing).await?;
    let one = the_one(&found, &id.to_string())?;
    call.broker.schemas.note_use(one.topic);
    let versions = found.iter().map(|found| (subject_of(call, found), found.listed.version));
    let json = match of {
        OfId::Subjects => json!(versions.map(|(subject, _)| subject).collect::<BTreeSet<_>>()),
        OfId::Versions => {
            let versions = versions.collect::<BTreeSet<_>>().into_iter();
            versions.map(|(subject, version)| json!({ "subject": subject, "version": version })).collect()
        }
        OfId::Text => return text(asked, &call.read(one).await?).map(str::to_owned),
        OfId::Whole => content(asked, one, &call.read(one).await?)?,
    };
    Ok(json.to_string())
}

async fn by_version(
    call: &Call,
    asked: &Asked,
    subject: &str,
    version: Option<i32>,
    of: OfVersion,
) -> Result<String, Error> {
    let scope = call.scope_of_subject(subject).await?;
    let found = match version {
        Some(version) => {
            let missing = Code::NoVersion.because(format!("Version {version} not found."));
            match scope.known(|listed| listed.version == version, missing).await {
                Err(error) if error.code == Code::NoVersion && scope.listed().is_empty() => Err(no_subject(subject)),
                found => found,
            }?
        }
        None => {
            let mut found = scope.all(|_| true, no_subject(subject)).await?;
            let latest = found.iter().map(|found| found.listed.version).max();
            found.retain(|found| Some(found.listed.version) == latest);
            found
        }
    };
    let one = the_one(&found, "this version")?;
    match of {
        OfVersion::Text => text(asked, &call.read(one).await?).map(str::to_owned),
        OfVersion::Whole => Ok(versioned(asked, subject, one, &call.read(one).await?)?.to_string()),
        OfVersion::ReferencedBy => {
            let all = call.all();
            let mut ids = BTreeSet::new();
            for other in caught_up(&all).await.iter().filter(|other| other.topic.registry == one.topic.registry) {
                let schema = call.read(other).await?;
                let mut references = schema.references().iter();
                if references.any(|it| it.subject == one.listed.subject && it.version == one.listed.version) {
                    ids.insert(schema.id);
                }
            }
            Ok(json!(ids).to_string())
        }
    }
}

/// Finds the version of a subject that has the schema in the body. Java's deserialisers use this to learn the version
/// of a schema that they fetched by its id.
async fn look_up(call: &Call, asked: &Asked, subject: &str, body: &[u8]) -> Result<Value, Error> {
    // The parser's own message may quote the whole body.
    let wanted: Schema = serde_json::from_slice(body).map_err(|error| {
        Code::InvalidSchema.because(format!(
            "the body is not a schema, at line {} column {}: send JSON with the text in `schema`, and up to {REFERENCES_MAX} `references`",
            error.line(),
            error.column()
        ))
    })?;
    let scope = call.scope_of_subject(subject).await?;
    let as_json = fingerprint(wanted.schema.clone()).await;
    let references = |schema: &Schema, registry: &str| {
        let unqualified = |subject: &str| match split_context(subject) {
            (Some(context), name) if context == registry => name.to_owned(),
            _ => subject.to_owned(),
        };
        BTreeSet::from_iter(
            schema.references().iter().map(|it| (it.name.clone(), unqualified(&it.subject), it.version)),
        )
    };
    for found in scope.all(|_| true, no_subject(subject)).await?.iter().rev() {
        let schema = call.read(found).await?;
        let registry = found.topic.registry.as_str();
        let has_text = schema.schema == wanted.schema
            || schema.serialized.as_ref() == Some(&wanted.schema)
            || as_json.is_some() && fingerprint(schema.schema.clone()).await == as_json;
        if has_text && references(&schema, registry) == references(&wanted, registry) {
            return versioned(asked, subject, found, &schema);
        }
    }
    Err(Code::NoSchema.because("Schema not found"))
}

/// Computes a fingerprint on a blocking thread, since megabytes of JSON would hold up the worker's other tasks.
async fn fingerprint(text: String) -> Option<Fingerprint> {
    blocking(move || Fingerprint::of(&text)).await
}

async fn schemas(call: &Call, asked: &Asked) -> Result<String, Error> {
    let scope = call.all();
    let mut listed = Vec::new();
    for (subject, versions) in by_subject(call, asked, caught_up(&scope).await) {
        let older = if asked.parameter("latestOnly") == Some("true") { versions.len() - 1 } else { 0 };
        listed.extend(versions.into_values().skip(older).map(|found| (subject.clone(), found)));
    }
    let mut answer = String::from("[");
    for (subject, found) in page(asked, listed) {
        let schema = call.read(&found).await?;
        if answer.len() > 1 {
            answer.push(',');
        }
        answer += &versioned(asked, &subject, &found, &schema)?.to_string();
        if answer.len() > LISTED_BYTES_MAX {
            return Err(
                Code::BadRequest.because("the answer would be too large: use subjectPrefix, or offset and limit")
            );
        }
    }
    Ok(answer + "]")
}

/// Catches up, and returns the schemas for a listing. A listing ignores errors, and shows whatever can be read now.
async fn caught_up(scope: &Scope) -> Vec<Found<'_>> {
    scope.catch_up().await;
    scope.listed()
}

/// Groups schemas by subject, and then by version and id.
fn by_subject<'a>(
    call: &Call,
    asked: &Asked,
    all: Vec<Found<'a>>,
) -> BTreeMap<String, BTreeMap<(i32, u32), Found<'a>>> {
    // Java's client sends the prefix `:*:` to ask for the subjects of all contexts.
    let prefix = asked.parameter("subjectPrefix").unwrap_or_default().trim_start_matches(":*:");
    let mut subjects: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for found in all {
        let subject = match found.listed.part {
            Some(part) => lookup::with_prefix(&call.session.names(), &found.topic.topic, &format!("-{part}"), prefix),
            None => Some(subject_of(call, &found)).filter(|subject| subject.starts_with(prefix)),
        };
        if let Some(subject) = subject {
            subjects.entry(subject).or_default().insert((found.listed.version, found.listed.id), found);
        }
    }
    subjects
}

/// A subject under which this request's URL finds the schema.
fn subject_of(call: &Call, Found { topic, listed }: &Found<'_>) -> String {
    match listed.part {
        Some(part) => format!("{}-{part}", topic.topic.name),
        None if call.context.is_some() => listed.subject.clone(),
        None => format!(":.{}:{}", topic.registry, listed.subject),
    }
}

fn page<T>(asked: &Asked, all: impl IntoIterator<Item = T>) -> Vec<T> {
    let number = |name| asked.parameter(name).and_then(|text| text.parse().ok());
    all.into_iter().skip(number("offset").unwrap_or(0)).take(number("limit").unwrap_or(usize::MAX)).collect()
}

fn text<'a>(asked: &Asked, schema: &'a Schema) -> Result<&'a str, Error> {
    if !schema.is_protobuf() || asked.parameter("format") != Some("serialized") {
        return Ok(&schema.schema);
    }
    let message = "the sender's registry could not serialize this Protobuf schema, so only its text was shared";
    schema.descriptor().ok_or_else(|| Code::InvalidSchema.because(message))
}

/// Returns a schema as JSON. The GUID is left out: clients would cache the schema under it, which would let one partner
/// supply another partner's schema.
fn content(asked: &Asked, found: &Found<'_>, schema: &Schema) -> Result<Value, Error> {
    let mut json = json!({ "schema": text(asked, schema)? });
    if let Some(kind) = &schema.schema_type {
        json["schemaType"] = kind.as_str().into();
    }
    if !schema.references().is_empty() {
        let qualified = |subject| format!(":.{}:{subject}", found.topic.registry);
        let references = schema.references().iter();
        json["references"] = references
            .map(|it| json!({ "name": it.name, "subject": qualified(&it.subject), "version": it.version }))
            .collect();
    }
    Ok(json)
}

fn versioned(asked: &Asked, subject: &str, found: &Found<'_>, schema: &Schema) -> Result<Value, Error> {
    let mut json = content(asked, found, schema)?;
    json["subject"] = subject.into();
    json["version"] = schema.version.into();
    json["id"] = schema.id.into();
    Ok(json)
}
