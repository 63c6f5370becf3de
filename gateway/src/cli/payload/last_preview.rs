//! Remembers what the last preview of a key's erasure has shown to this user.
//!
//! People confirm a preview by repeating its command with `--yes`, and scripts give `--yes` without any preview. Only
//! this memory tells the two apart, so that the first does not erase records that have arrived in between. It is best
//! effort: the command that the preview prints does not depend on it.

use crate::cli::confirm::Plan;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;
use waybill_setup::directory::user_state;
use waybill_storage::files::{self, Readers};
use waybill_types::digest::Hasher;

/// How long a preview is remembered, which is enough for a weekend.
const KEPT_FOR: Duration = Duration::from_secs(4 * 24 * 60 * 60);

/// The file for one key of one topic. It has only digests, because a key may be personal data.
pub(super) struct LastPreview(Option<PathBuf>);

impl LastPreview {
    /// Finds the file, and removes those of old previews.
    pub fn of(topic_id: &str, key: &[u8]) -> Self {
        let folder = user_state().map(|state| state.join("previews"));
        for entry in folder.iter().flat_map(fs::read_dir).flatten().flatten() {
            let written = entry.metadata().and_then(|metadata| metadata.modified());
            if written.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > KEPT_FOR)) {
                let _ = fs::remove_file(entry.path());
            }
        }
        let name = Hasher::digest(b"waybill-erasure-preview", &[topic_id.as_bytes(), key].concat());
        LastPreview(folder.map(|folder| folder.join(name.to_string())))
    }

    /// Whether a preview has shown another plan than this one.
    pub fn differs_from(&self, plan: &Plan) -> bool {
        self.0.iter().flat_map(fs::read_to_string).any(|shown| shown != plan.to_string())
    }

    pub fn remember(&self, plan: &Plan) {
        let Some((path, folder)) = self.0.as_ref().and_then(|path| Some((path, path.parent()?))) else { return };
        let write = || files::replace(path, plan.to_string().as_bytes(), Readers::Owner);
        if let Err(error) = fs::create_dir_all(folder).and_then(|()| write()) {
            tracing::debug!(%error, "the preview is not remembered");
        }
    }

    pub fn forget(&self) {
        // There is usually no such file.
        let _ = self.0.iter().try_for_each(fs::remove_file);
    }
}
