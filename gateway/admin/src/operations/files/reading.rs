//! These handlers find, list, read and watch the files of a topic.

use super::{BYTES_AT_ONCE, FILES_AT_ONCE, Fate, Find, List, Listed, Read, ReadSmall, Row, Version, Watch, pack};
use crate::dispatch::Call;
use crate::reply::{Refused, Reply, typed};
use crate::wire::Hex;
use axum::body::Body;
use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_broker::files::{self, Delivery, File, FileError, Listing};
use waybill_ledger::partition::Withheld;
use waybill_types::OrgId;
use waybill_types::calendar::utc;
use waybill_types::files::DropReason;

const BYTES: &str = "application/octet-stream";
const WATCH_FOR: Duration = Duration::from_secs(3);
const WATCH_EVERY: Duration = Duration::from_millis(25);

pub(in crate::operations) async fn find(
    call: Call,
    Find { topic, name, only_own, or_readable }: Find,
) -> Result<Option<Version>, FileError> {
    let topic = call.files(&topic).await?;
    // A sender asks for exactly the name that it is about to write.
    let name = if only_own { name } else { topic.name_as_stored(&name).await? };
    match if only_own { topic.current(&name).await } else { topic.get(&name).await } {
        Ok(file) => {
            let found = Version { unread_later: topic.count_unread(Some(&file.entry))?, ..version(&file) };
            Ok((!only_own || or_readable || file.entry.sender == call.broker.ledgers.org).then_some(found))
        }
        Err(FileError::NoFile) => Ok(None),
        Err(error) => Err(error),
    }
}

pub(in crate::operations) async fn list(call: Call, List { topic, prefix, after }: List) -> Result<Listed, FileError> {
    let topic = call.files(&topic).await?;
    let mut files = Vec::new();
    let page =
        topic.list_as_typed(Listing { prefix: &prefix, delimiter: "", after: &after, limit: FILES_AT_ONCE }).await?;
    for file in page.files {
        files.push(row(&file, &topic.deliveries(&file)?));
        tokio::task::coop::consume_budget().await;
    }
    Ok(Listed { files, next: page.next, unknown: topic.count_unread(None)? })
}

pub(in crate::operations) async fn read(mut call: Call) -> Reply {
    let Read { topic, offset, from } = call.json().await?;
    let mut content = call.files(&topic).await?.version(offset).await?.read(from..u64::MAX);
    // Read the first piece before responding, so that an error gets a status and a text. A command whose transfer broke
    // asks for the rest, and learns the reason that way.
    let first = content.try_next().await?;
    typed(BYTES, Body::from_stream(stream::iter(first.map(Ok)).chain(content)))
}

pub(in crate::operations) async fn read_small(mut call: Call) -> Reply {
    let ReadSmall { topic, offsets } = call.json().await?;
    if offsets.len() > FILES_AT_ONCE || !offsets.is_sorted() || offsets.last() == Some(&waybill_types::Offset::MAX) {
        return Err(Refused::bad_request(format!("ask for up to {FILES_AT_ONCE} files, in ascending order")));
    }
    let mut versions = Vec::new();
    let mut contents = Vec::new();
    let mut room = BYTES_AT_ONCE as u64;
    for file in call.files(&topic).await?.files_at(&offsets).await? {
        if let Ok(file) = file
            && file.manifest.size <= room.min(ReadSmall::BYTES_MAX)
            && let Ok(bytes) = file.read(0..u64::MAX).try_collect::<Vec<_>>().await
        {
            room -= file.manifest.size;
            contents.extend(bytes);
            versions.push(Some(version(&file)));
        } else {
            versions.push(None);
        }
    }
    typed(BYTES, pack(&versions, &contents))
}

pub(in crate::operations) async fn watch(call: Call, Watch { topic, offsets }: Watch) -> Result<Vec<Fate>, FileError> {
    if offsets.len() > FILES_AT_ONCE {
        return Err(FileError::Invalid(format!("ask for up to {FILES_AT_ONCE} files")));
    }
    let topic = call.files(&topic).await?;
    let deadline = Instant::now() + WATCH_FOR;
    let mut fates = Vec::new();
    // Catch up first, since the files may have been sent through another node.
    topic.settle().await?;
    for mut file in join_all(offsets.into_iter().map(|offset| topic.version(offset))).await {
        fates.push(loop {
            match file.as_mut().map_err(|error| error.clone()).and_then(fate) {
                Ok(Fate::Awaits(_)) if Instant::now() < deadline => sleep(WATCH_EVERY).await,
                // Nobody may read the file yet, but a grant may be on its way to the system ledger.
                Ok(Fate::Received(by)) if by.is_empty() && Instant::now() < deadline => sleep(WATCH_EVERY).await,
                Err(FileError::NoFile) => break Fate::Failed("it was rejected or erased, or has expired".into()),
                fate => break fate?,
            }
        });
    }
    Ok(fates)
}

fn fate(file: &mut File) -> Result<Fate, FileError> {
    file.refresh()?;
    let deliveries = file.deliveries()?;
    let received = those(&deliveries, |it| matches!(it, Delivery::Checked(_)));
    let [refusing, declining, unanswered, due, unread] =
        [Delivery::Refused, Delivery::Declined, Delivery::Unanswered, Delivery::Due, Delivery::Unread]
            .map(|it| those(&deliveries, |is| is == it).join(", "));
    Ok(match (file.entry.dropped, file.entry.withheld) {
        (Some(DropReason::Refused), _) => Fate::Failed("another organisation's file has its name".into()),
        _ if !refusing.is_empty() => Fate::Failed(format!("it was refused by {refusing}")),
        _ if !received.is_empty() && received.len() == deliveries.len() => Fate::Received(received),
        (Some(DropReason::Abandoned), _) | (None, Some(Withheld::Rejected)) => Fate::Failed("it was rejected".into()),
        (Some(reason), _) => Fate::Failed(format!("it was {reason} before every partner had it")),
        _ if !declining.is_empty() => Fate::Failed(format!(
            "the topic was declined by {declining}: the file arrives after `waybill partner accept` there"
        )),
        (None, Some(Withheld::Quarantined)) => Fate::Awaits("a release (see `waybill contract holds`)".into()),
        _ if !unanswered.is_empty() => {
            Fate::Awaits(format!("{unanswered} to accept the topic, with `waybill partner accept`"))
        }
        _ if !due.is_empty() => Fate::Awaits(due),
        _ if !unread.is_empty() => Fate::Awaits(format!("a reader at {unread}, since the topic is lazy")),
        _ => Fate::Received(received),
    })
}

pub(super) fn row(file: &files::Listed, deliveries: &BTreeMap<OrgId, Delivery>) -> Row {
    Row {
        name: file.name.to_string(),
        size: file.size,
        sender: file.sender.to_string(),
        offset: file.offset,
        time: utc(file.time_ms),
        received_by: those(deliveries, |it| matches!(it, Delivery::Checked(_))),
        declined_by: those(deliveries, |it| it == Delivery::Declined),
        unanswered_by: those(deliveries, |it| it == Delivery::Unanswered),
    }
}

fn those(deliveries: &BTreeMap<OrgId, Delivery>, counts: impl Fn(Delivery) -> bool) -> Vec<String> {
    deliveries.iter().filter(|(_, delivery)| counts(**delivery)).map(|(org, _)| org.to_string()).collect()
}

pub(super) fn version(File { manifest, entry, .. }: &File) -> Version {
    let sha256 = Hex(manifest.sha256);
    let metadata = manifest.metadata.clone();
    Version { offset: entry.base_offset, size: manifest.size, sha256, metadata, unread_later: 0 }
}
