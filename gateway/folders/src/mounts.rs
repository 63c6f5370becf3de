//! Checks mount points, so that an empty mount point is not mistaken for its disk. All calls block.

use rustix::fs::StatVfsMountFlags;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use waybill_storage::mount_table::{self, Mount, is_mount_point};

/// The folders that `ProtectSystem=full` makes read-only.
const SYSTEM_TREES: [&str; 4] = ["/usr", "/boot", "/efi", "/etc"];

/// Fails unless something is mounted at this path.
pub(crate) fn require(point: &Path) -> io::Result<()> {
    if is_mount_point(point) {
        return Ok(());
    }
    let point = point.display();
    Err(io::Error::other(format!(
        "nothing is mounted at {point}: mount it, or set `mount` to where the folder's disk is"
    )))
}

/// Fails if systemd has put a private or an inaccessible folder above this path, for this process alone. Files that
/// were written there would reach nobody, and would be deleted when the service stops.
pub(crate) fn require_shared(path: &Path) -> io::Result<()> {
    static HIDDEN: LazyLock<Vec<PathBuf>> = LazyLock::new(|| {
        let covers = mount_table::mounts().into_iter().filter(|mount| is_service() && is_cover(mount));
        covers.map(|mount| mount.point).collect()
    });
    HIDDEN.iter().find(|hidden| path.starts_with(hidden)).map_or(Ok(()), |hidden| {
        let hidden = hidden.display();
        Err(io::Error::other(format!("the service cannot see the machine's {hidden}: choose a place such as /srv")))
    })
}

/// Fails like [`require_shared`], and also if systemd has made the path read-only for this process.
pub(crate) fn require_writable(path: &Path) -> io::Result<()> {
    require_shared(path)?;
    let Some(tree) = SYSTEM_TREES.into_iter().find(|tree| path.starts_with(tree)) else { return Ok(()) };
    let nearest = path.ancestors().find_map(|above| rustix::fs::statvfs(above).ok());
    if is_service() && nearest.is_some_and(|found| found.f_flag.contains(StatVfsMountFlags::RDONLY)) {
        let remedy = "run `waybill install` again, or choose a place such as /srv";
        return Err(io::Error::other(format!("the service may not write below {tree}: {remedy}")));
    }
    Ok(())
}

/// Whether systemd has started this very process. One that a service's shell has started shares its folders with the
/// programs beside it.
fn is_service() -> bool {
    std::env::var("SYSTEMD_EXEC_PID").is_ok_and(|id| id == std::process::id().to_string())
}

/// Whether this is a mount of `PrivateTmp` or `ProtectHome`.
fn is_cover(mount: &Mount) -> bool {
    let root = mount.root.to_string_lossy();
    root.contains("/systemd-private-") || root.contains("/systemd/inaccessible/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_folder_with_a_mount_will_do() {
        let plain = tempfile::tempdir().unwrap();
        let paths = [Path::new("/"), Path::new("/proc"), plain.path(), &plain.path().join("missing")];
        assert_eq!(paths.map(|path| require(path).is_ok()), [true, true, false, false]);
    }
}
