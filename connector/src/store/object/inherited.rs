//! This module imports the local part of a store whose disk may be older than its bucket.
//!
//! The old disk's segments may have the same numbers as different objects in the bucket, and the store would wrongly
//! assume that it already has the payloads in the bucket's recent copies. The store therefore starts from the bucket,
//! as after the loss of its disk, and then imports the payloads that only the old part has.

use std::io;
use std::path::{Path, PathBuf};

use waybill_storage::files;
use waybill_storage::table::Resources;
use waybill_tasks::spawn_blocking;

use super::moving::SegmentMover;
use crate::store::disk::{DiskOptions, DiskStore, Medium, OpenError};
use crate::store::{Store, StoreError, closed, unavailable};

/// Moves the local part out of `dir`, to be imported when the store is next opened. It is safe to call this again.
pub(crate) fn set_aside(dir: &Path) -> io::Result<()> {
    let aside = aside_of(dir);
    if dir.exists() && !aside.exists() {
        std::fs::rename(dir, &aside)?;
    }
    // The old index would report the segments in the bucket as lost.
    files::remove_dir(&aside.join("index"))
}

/// Copies the missing payloads of a part that was set aside, and deletes it.
pub(super) async fn import(
    moving: &SegmentMover,
    dir: &Path,
    resources: &Resources,
    options: &DiskOptions,
) -> Result<(), OpenError> {
    let aside = aside_of(dir);
    if !aside.exists() {
        return Ok(());
    }
    let failed = |source| OpenError::Elsewhere { dir: dir.to_owned(), source };
    let path = aside.clone();
    let resources = resources.clone();
    let options = options.clone();
    let opening = spawn_blocking("payload-store", move || DiskStore::open("inherited", &path, &resources, &options));
    let old = opening.await.map_err(|_| failed(closed()))??;
    let copied = copy_missing(&old, moving).await;
    old.close().await;
    drop(old);
    copied.and_then(|()| files::remove_dir(&aside).map_err(unavailable)).map_err(failed)
}

async fn copy_missing(old: &DiskStore, moving: &SegmentMover) -> Result<(), StoreError> {
    old.on_medium(Medium::seal).await?;
    let (first, newest) = old.medium().journal.segment_numbers().into_inner();
    for segment in first..newest {
        moving.keep_missing(old.on_medium(move |medium| medium.live_payloads(segment)).await?).await?;
    }
    Ok(())
}

fn aside_of(dir: &Path) -> PathBuf {
    dir.with_extension("inherited")
}
