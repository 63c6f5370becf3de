//! The requests that change a topic of files.

use super::{BYTES_AT_ONCE, Begin, Complete, FILES_AT_ONCE, Prepare, Prepared, Put, Remove, Removed, Sent, unpack};
use crate::remote::call::{Call, compact};
use crate::reply::{Refused, Reply, text};
use bytes::Bytes;
use futures_util::future::join_all;
use waybill_broker::files::{Commit, Condition, Description, File, FileError, FileTopic};
use waybill_ledger::manifest::{Metadata, NAME_BYTES_MAX};
use waybill_ledger::organisation::AclOperation;
use waybill_ledger::partition::Withheld;
use waybill_node::policy::settings::{default_of, topic_setting};
use waybill_types::OrgId;
use waybill_types::digest::Hasher;

/// The most JSON in a [`Put`]. Escapes can double a name.
const HEAD_BYTES_MAX: usize = 3 * NAME_BYTES_MAX * FILES_AT_ONCE;

pub(in crate::remote) async fn prepare(
    call: Call,
    Prepare { topic, settings }: Prepare,
) -> Result<Prepared, FileError> {
    let is_created = call.broker.files.prepare_writing(Some(&call.session), &topic, &settings).await?;
    call.files(&topic).await?;
    let named = call.session.topic(&topic, AclOperation::Write)?;
    let (actual, mut differing) = (&named.topic.policy.settings, Vec::new());
    for (name, value) in settings.into_iter().filter(|_| !is_created) {
        let setting =
            topic_setting(&name).ok_or_else(|| FileError::Invalid(format!("unknown topic setting: {name}")))?;
        let has = actual.iter().find(|(key, _)| *key == name).map_or(default_of(actual, setting), |(_, has)| has);
        if !setting.parse(&value).is_ok_and(|wanted| wanted == has) {
            differing.push(format!("{name}={value}"));
        }
    }
    Ok(Prepared { is_created, differing })
}

pub(in crate::remote) async fn put(mut call: Call) -> Reply {
    let malformed = || Refused::bad_request("there are too many files, or their sizes differ from those declared");
    let body = call.read(HEAD_BYTES_MAX + BYTES_AT_ONCE).await?;
    let (Put { topic, metadata, files }, rest) =
        unpack(&body.slice(..body.len().min(HEAD_BYTES_MAX))).ok_or_else(malformed)?;
    let mut contents = body.slice(body.len().min(HEAD_BYTES_MAX) - rest.len()..);
    let total = files.iter().try_fold(0, |total, (_, size)| size.checked_add(total));
    if files.len() > FILES_AT_ONCE || total != Some(contents.len()) {
        return Err(malformed());
    }
    // Before it is copied for each file.
    waybill_ledger::manifest::check("-", &metadata).map_err(FileError::from)?;
    let (topic, org) = (call.files(&topic).await?, &call.broker.ledgers.org);
    let putting = files.into_iter().map(|(name, size)| {
        let description = Description { name, metadata: metadata.clone(), ..Description::default() };
        Box::pin(put_one(&topic, org, description, contents.split_to(size)))
    });
    let mut outcomes = Vec::new();
    for outcome in join_all(putting).await {
        match outcome {
            // The command repeats all, and those that have arrived are then unchanged.
            Err(error @ (FileError::Unavailable(_) | FileError::NoUpload)) => return Err(error.into()),
            outcome => outcomes.push(outcome.map_err(|error| error.to_string())),
        }
    }
    compact(&outcomes)
}

async fn put_one(topic: &FileTopic, org: &OrgId, description: Description, bytes: Bytes) -> Result<Sent, FileError> {
    if let Ok(File { manifest, entry, .. }) = topic.current(&description.name).await
        && (&entry.sender, manifest.size, &manifest.metadata) == (org, bytes.len() as u64, &description.metadata)
    {
        let mut hasher = Hasher::untagged();
        hasher.update(&bytes);
        if hasher.finish() == manifest.sha256 {
            return Ok(Sent { offset: entry.base_offset, is_unchanged: true, is_held: false });
        }
    }
    let mut writer = topic.put(description).await?;
    writer.write(bytes).await?;
    writer.commit(Commit::default()).await.map(sent)
}

pub(in crate::remote) async fn begin(
    call: Call,
    Begin { topic, name, metadata, token }: Begin,
) -> Result<u64, FileError> {
    let topic = call.files(&topic).await?;
    let attributes = Metadata::from_iter(token.map(|token| ("token".to_owned(), token)));
    let description = Description { name, metadata, attributes };
    let writer = if description.attributes.is_empty() {
        topic.put(description).await?
    } else {
        let earlier = topic.uploads().await?.into_iter().find(|upload| upload.description == description);
        let upload = if let Some(upload) = earlier { upload } else { topic.begin(description).await? };
        upload.resume().await?
    };
    Ok(call.connection.upload.lock().insert(writer).position())
}

pub(in crate::remote) async fn write(mut call: Call) -> Reply {
    let writer = call.connection.upload.lock().take();
    let (bytes, mut writer) = (call.read(BYTES_AT_ONCE).await?, writer.ok_or(FileError::NoUpload)?);
    writer.write(bytes).await?;
    *call.connection.upload.lock() = Some(writer);
    text("")
}

pub(in crate::remote) async fn complete(call: Call, Complete { sha256 }: Complete) -> Result<Sent, FileError> {
    let writer = call.connection.upload.lock().take().ok_or(FileError::NoUpload)?;
    writer.commit(Commit { sha256: Some(sha256.0), ..Commit::default() }).await.map(sent)
}

pub(in crate::remote) async fn remove(
    call: Call,
    Remove { topic, name, erase }: Remove,
) -> Result<Option<Removed>, FileError> {
    let topic = call.files(&topic).await?;
    let removed = match erase {
        Some(reason) => {
            topic.erase(&name, &reason).await.map(|it| Removed { versions: it.versions, unknown: it.unknown })
        }
        None => topic.delete(&name, &Condition::None).await.map(|()| Removed { versions: 1, unknown: 0 }),
    };
    if matches!(removed, Err(FileError::NoFile)) { Ok(None) } else { removed.map(Some) }
}

fn sent(file: File) -> Sent {
    Sent {
        offset: file.entry.base_offset,
        is_unchanged: false,
        is_held: file.entry.withheld == Some(Withheld::Quarantined),
    }
}
