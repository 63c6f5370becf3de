//! Monitors the free space on a node's data disk, and warns before it is full.

use std::path::{Path, PathBuf};
use std::time::Duration;
use waybill_storage::files::DiskSpace;

const LOOK_EVERY: Duration = Duration::from_secs(10);
/// Warn when less than this fraction of the disk is free.
const LOW: f64 = 0.1;

/// Keeps the metrics of the disk current, and warns when it fills, until the node stops.
pub async fn run(dir: PathBuf) {
    let total = metrics::gauge!("waybill_disk_total_bytes");
    let usable = metrics::gauge!("waybill_disk_usable_bytes");
    let mut was_low = false;
    loop {
        match DiskSpace::of(&dir) {
            Ok(DiskSpace { total_bytes, usable_bytes }) => {
                total.set(total_bytes as f64);
                usable.set(usable_bytes as f64);
                let is_low = (usable_bytes as f64) < LOW * total_bytes as f64;
                if is_low && !was_low {
                    warn(&dir, usable_bytes);
                }
                was_low = is_low;
            }
            Err(error) => tracing::warn!(dir = %dir.display(), %error, "cannot determine the free disk space"),
        }
        waybill_tasks::tick(LOOK_EVERY).await;
    }
}

fn warn(dir: &Path, usable_bytes: u64) {
    tracing::warn!(dir = %dir.display(), usable_bytes, "the disk is nearly full: add space, or have topics keep less \
        (retention.ms, retention.bytes)");
}
