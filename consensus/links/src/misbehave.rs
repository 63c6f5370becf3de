//! Lets a test see what other nodes tell this one. No release build has this module.

use std::fs::File;
use std::io::Write;
use std::sync::LazyLock;
use waybill_tasks::misbehave::instructions_file;

/// Keeps every frame that arrives, if a test has created the file `$WAYBILL_MISBEHAVE.overheard` before the start.
pub(crate) fn overhear(frame: &[u8]) {
    static KEPT: LazyLock<Option<File>> = LazyLock::new(|| {
        let path = instructions_file()?.with_extension("overheard");
        File::options().append(true).open(path).ok()
    });
    if let Some(mut file) = KEPT.as_ref()
        && let Err(error) = file.write_all(frame)
    {
        tracing::error!(%error, "an overheard frame is lost");
    }
}
