//! This module drops abandoned uploads, and replaced or expired files. Only the topic's owner drops replaced and
//! expired files, because only the owner can read every name.

use super::catalogue::Version;
use super::log::FileTopicState;
use super::{Delivery, FileError, TIMEOUT, checking, delivery, expiry};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::state_machine::{Settings, UploadStage};
use waybill_node::deletion::retention::delete_before;
use waybill_node::holds;
use waybill_node::ledgers::Partition;
use waybill_node::names::Naming;
use waybill_node::policy::settings::{delete_delay, upload_timeout};
use waybill_node::policy::sparing::is_spared;
use waybill_node::registry::decisions::knows_own_decisions;
use waybill_types::Offset;
use waybill_types::entry::Retention;
use waybill_types::files::DropReason;

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How many names with several versions are examined in each round. The next round continues with the following names.
const NAMES_PER_LOOK: usize = 1024;
/// An upload that began without a note cannot be continued, so it is abandoned after this long.
const NAMELESS_MS: u64 = 4 * TIMEOUT.as_millis() as u64;

pub(super) async fn run(log: Arc<FileTopicState>, naming: Naming, check_every: Duration) {
    let node = &log.ledgers().consensus;
    let mut after = None;
    let mut expired_at = Instant::now();
    let mut skips_checks = true;
    loop {
        waybill_tasks::tick(LOOK_EVERY).await;
        let skips_now = holds::pulls_lazily(node, log.ledger) || log.folders.lock().has_sinks();
        if std::mem::replace(&mut skips_checks, skips_now) && !skips_now {
            for version in log.catalogue.read().versions().filter(|it| it.named.is_some() && it.sender != *log.org()) {
                log.checks.unchecked.add(&version.sender, version.manifest);
            }
        }
        if let Some(connector) = log.exchange.embedded_connector()
            && let Err(error) = expiry::report(&log, connector, &naming).await
        {
            tracing::debug!(ledger = %log.ledger, %error, "expired files cannot be looked at now");
        }
        let truncated = std::mem::take(&mut *log.truncated.lock());
        let Some(partition) = log.partition().ok().filter(|_| node.looks_after(log.ledger)) else { continue };
        let looking = async {
            abandon(&log, &partition).await?;
            if partition.topic.owner == *log.org() {
                log.drop_files(truncated, DropReason::Expired, None).await?;
                drop_superseded(&log, &partition, &mut after).await?;
                if expired_at.elapsed() >= check_every && knows_own_decisions(node).await {
                    let partition = log.partition()?;
                    if !is_spared(&node.global().system(), &partition.topic) {
                        expire(&log, &partition).await?;
                    }
                    expired_at = Instant::now();
                }
            }
            Ok::<(), FileError>(())
        };
        if let Err(error) = looking.await {
            tracing::debug!(ledger = %log.ledger, %error, "files cannot be dropped now");
        }
    }
}

async fn abandon(log: &FileTopicState, Partition { topic, replica }: &Partition) -> Result<(), FileError> {
    let timeout_ms = upload_timeout(&topic.policy.settings).as_millis() as u64;
    let now_ms = log.ledgers().removal_ms();
    let reader = &replica.reader;
    let mut due = Vec::new();
    for (file, upload) in reader.uploads().iter().filter(|(_, it)| [&it.sender, &topic.owner].contains(&log.org())) {
        let idle_ms = now_ms.saturating_sub(upload.touched_ms);
        let is_due = match upload.stage {
            UploadStage::Quarantined(_) => false,
            UploadStage::Rejected => true,
            UploadStage::Open if idle_ms >= timeout_ms || file < reader.log_start_offset() => true,
            // Look up the first batch only during one window of idle time, so that uploads which stay idle cause no
            // further lookups.
            UploadStage::Open => {
                idle_ms / NAMELESS_MS == 1 && reader.entry_at(file)?.is_some_and(|first| first.chunk().is_some())
            }
        };
        due.extend(is_due.then_some(file));
    }
    log.drop_files(due, DropReason::Abandoned, None).await.map(drop)
}

/// Drops superseded versions, so that each name is left with one. A replaced version stays until its readers have it.
async fn drop_superseded(
    log: &FileTopicState,
    partition: &Partition,
    after: &mut Option<Arc<str>>,
) -> Result<(), FileError> {
    let from = (after.take().map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
    let names: Vec<_> = log.catalogue.read().repeated.range(from).take(NAMES_PER_LOOK).cloned().collect();
    if names.is_empty() {
        return Ok(());
    }
    *after = names.get(NAMES_PER_LOOK - 1).cloned();
    log.settle().await?;
    // A replaced version is kept for a delay, because somebody may still be reading it.
    let old_ms =
        log.ledgers().removal_ms().saturating_sub(delete_delay(&partition.topic.policy.settings).as_millis() as u64);
    let mut refused = Vec::new();
    let mut replaced = Vec::new();
    for name in names {
        let catalogue = log.catalogue.read();
        let history = catalogue.history(&name);
        let Some(current) = history.current else { continue };
        let is_taken = |version: &&Version| version.sender == *log.org() || checking::is_signed(log, version.manifest);
        // If we have sent or signed for a refused version and for none of the others, drop the others instead.
        // Otherwise a partner could displace a file by disclosing an earlier manifest of its own late.
        if history.refused.iter().any(is_taken) && !history.replaced.iter().chain([&current]).any(is_taken) {
            refused.extend(history.replaced.iter().chain([&current]).map(|version| version.file));
            continue;
        }
        refused.extend(history.refused.iter().map(|version| version.file));
        let successors = history.replaced.iter().skip(1).chain([&current]);
        for (version, _) in history.replaced.iter().zip(successors).take_while(|(_, next)| next.time_ms <= old_ms) {
            let mut deliveries =
                delivery::deliveries(log.ledgers(), partition, version.manifest, &version.sender)?.into_iter();
            if !deliveries.any(|(_, delivery)| matches!(delivery, Delivery::Due | Delivery::Unanswered)) {
                replaced.push(version.file);
            }
        }
    }
    // Drop the refused versions first. Otherwise a refused version could become the oldest, and so get the name.
    log.drop_files(refused, DropReason::Refused, None).await?;
    log.drop_files(replaced, DropReason::Replaced, None).await.map(drop)
}

async fn expire(log: &FileTopicState, Partition { topic, replica }: &Partition) -> Result<(), FileError> {
    let Some(retention) = Settings::parse(&topic.policy.settings).ok().and_then(|it| it.retention) else {
        return Ok(());
    };
    let reader = &replica.reader;
    let now_ms = log.ledgers().removal_ms();
    // Reading in this order ensures that no file is missed: each is beyond `end`, among the uploads, or in the
    // catalogue. The manifests of dropped files stay for as long as records would.
    let end = reader.tail_start(retention, now_ms)?;
    let uploads = reader.uploads();
    log.settle().await?;
    let (mut expired, first_kept) =
        split(log.catalogue.read().versions().filter(|it| uploads.get(it.file).is_none()), retention, now_ms);
    let log_start = uploads.iter().map(|(file, _)| file).take(1).chain(first_kept).fold(end, Offset::min);
    expired.retain(|(_, manifest)| *manifest >= log_start);
    log.drop_files(expired.into_iter().map(|(file, _)| file).collect(), DropReason::Expired, None).await?;
    if log_start > reader.log_start_offset() {
        delete_before(replica, log_start, Some(now_ms), Instant::now() + TIMEOUT).await?;
    }
    Ok(())
}

/// Returns the first and last offsets of each expired file, and the lowest offset of the files that are kept. As with
/// Kafka's segments, a file expires by size only if the newer files alone fill the limit.
fn split<'a>(
    versions: impl Iterator<Item = &'a Version>,
    retention: Retention,
    now_ms: u64,
) -> (Vec<(Offset, Offset)>, Option<Offset>) {
    let mut versions = Vec::from_iter(versions);
    let mut newer_bytes = 0;
    versions.sort_by_key(|version| std::cmp::Reverse(version.manifest));
    let (expired, kept): (Vec<_>, Vec<_>) = versions.into_iter().partition(|version| {
        let is_excess = retention.bytes.is_some_and(|kept| newer_bytes >= kept);
        newer_bytes += version.stored_bytes;
        is_excess || retention.time_ms.is_some_and(|kept_ms| version.time_ms.saturating_add(kept_ms) < now_ms)
    });
    (expired.iter().map(|it| (it.file, it.manifest)).collect(), kept.iter().map(|it| it.file).min())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_expire_by_their_manifests_and_the_log_keeps_the_first_chunk_of_each_other() {
        let sender = waybill_types::OrgId::new("acme").unwrap();
        let versions = [(0, 1), (2, 9), (3, 4), (10, 11)].map(|(file, manifest)| Version {
            file,
            manifest,
            sender: sender.clone(),
            time_ms: manifest as u64,
            stored_bytes: 100,
            named: None,
        });
        let by = |time_ms, bytes| split(versions.iter(), Retention { time_ms, bytes }, 20);
        assert_eq!(by(Some(11), None), (vec![(3, 4), (0, 1)], Some(2)));
        assert_eq!(by(None, Some(101)), (vec![(3, 4), (0, 1)], Some(2)));
        assert_eq!(by(None, Some(1)), (vec![(2, 9), (3, 4), (0, 1)], Some(10)));
        assert_eq!(by(Some(0), None).1, None);
    }
}
