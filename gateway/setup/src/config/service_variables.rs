//! Reads the environment variables that systemd gives a node's service.
//!
//! Commands that read the service's configuration need them too, or they would miss a bucket's credentials, or a
//! setting that a variable overrides.

use super::bucket_credentials::assignment;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use waybill_storage::text_file;

/// The directory of the unnamed service. A named service's directory has `-NAME` appended.
pub const SERVICE_DIR: &str = "/etc/waybill";

/// The file with the variables of the service that has this directory.
pub fn variables_file(dir: &Path) -> Option<PathBuf> {
    let dir = std::path::absolute(dir).ok()?.components().collect::<PathBuf>();
    let suffix = dir.to_str()?.strip_prefix(SERVICE_DIR)?;
    let is_of_service = suffix.is_empty() || suffix.starts_with('-') && !suffix.contains('/');
    is_of_service.then(|| format!("/etc/default/waybill{suffix}").into())
}

/// Returns the variables of the service that uses this configuration file, or none if they cannot be read. Only root
/// can read their file, but the service itself already has them in its environment.
pub(super) fn of(config: &Path) -> BTreeMap<String, String> {
    let file = std::path::absolute(config).ok().and_then(|config| variables_file(config.parent()?));
    let text = file.and_then(|file| text_file::read(&file).ok()).unwrap_or_default();
    let lines = text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';']));
    lines.filter_map(assignment).map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}
