//! These handlers prepare a topic of files, upload files and remove them.

use super::{BYTES_AT_ONCE, Begin, Complete, Prepare, Prepared, Remove, Removed, Sent};
use crate::dispatch::Call;
use crate::operations::topics::without_effect;
use crate::reply::{Refused, Reply, text};
use waybill_broker::files::{Commit, Condition, Description, File, FileError};
use waybill_ledger::manifest::Metadata;
use waybill_ledger::organisation::AclOperation;
use waybill_ledger::partition::Withheld;
use waybill_node::policy::settings::{default_of, topic_setting};

pub(in crate::operations) async fn prepare(
    call: Call,
    Prepare { topic, settings }: Prepare,
) -> Result<Prepared, FileError> {
    let is_created = call.broker.files.prepare_writing(Some(&call.session), &topic, &settings).await?;
    let files = call.files(&topic).await?;
    let end_offset = Some(files.end_offset().await?);
    let named = call.session.topic(&topic, AclOperation::Write)?;
    let actual = &named.topic.policy.settings;
    let without_effect = without_effect(&call.session, &topic, settings.iter().map(|(name, _)| name.clone()));
    let mut differing = Vec::new();
    for (name, value) in settings.into_iter().filter(|_| !is_created) {
        let setting =
            topic_setting(&name).ok_or_else(|| FileError::Invalid(format!("unknown topic setting: {name}")))?;
        let has = actual.iter().find(|(key, _)| *key == name).map_or(default_of(actual, setting), |(_, has)| has);
        if !setting.parse(&value).is_ok_and(|wanted| wanted == has) {
            differing.push(format!("{name}={value}"));
        }
    }
    // A node that has left its network refuses the files with that reason, and no grant would help.
    let has_left = call.broker.ledgers.system().roster().are_we_removed();
    let outlook = (!has_left).then(|| files.outlook()).transpose()?;
    Ok(Prepared { is_created, differing, without_effect, end_offset, outlook })
}

pub(in crate::operations) async fn begin(
    call: Call,
    Begin { topic, name, metadata, token }: Begin,
) -> Result<u64, Refused> {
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
    Ok(call.login()?.uploads.writer.lock().insert(writer).position())
}

pub(in crate::operations) async fn write(mut call: Call) -> Reply {
    let writer = call.login()?.uploads.writer.lock().take();
    let bytes = call.read_from_user(BYTES_AT_ONCE).await?;
    if writer.is_none() && bytes.is_empty() && call.login()?.uploads.staged.lock().is_some() {
        return text("");
    }
    let mut writer = writer.ok_or(FileError::NoUpload)?;
    writer.write(bytes).await?;
    *call.login()?.uploads.writer.lock() = Some(writer);
    text("")
}

pub(in crate::operations) async fn complete(call: Call, Complete { sha256 }: Complete) -> Result<Sent, Refused> {
    let writer = call.login()?.uploads.writer.lock().take().ok_or(FileError::NoUpload)?;
    Ok(sent(writer.commit(Commit { sha256: Some(sha256.0), ..Commit::default() }).await?))
}

pub(in crate::operations) async fn remove(
    call: Call,
    Remove { topic, name, erase }: Remove,
) -> Result<Option<Removed>, FileError> {
    let topic = call.files(&topic).await?;
    let name = topic.name_as_stored(&name).await?;
    let removed = match erase {
        Some(reason) => {
            topic.erase(&name, &reason).await.map(|it| Removed { versions: it.versions, unknown: it.unknown })
        }
        None => topic.delete(&name, &Condition::None).await.map(|()| Removed { versions: 1, unknown: 0 }),
    };
    if matches!(removed, Err(FileError::NoFile)) { Ok(None) } else { removed.map(Some) }
}

pub(super) fn sent(file: File) -> Sent {
    Sent {
        offset: file.entry.base_offset,
        is_unchanged: false,
        is_held: file.entry.withheld == Some(Withheld::Quarantined),
    }
}
