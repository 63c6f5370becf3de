//! Checks mount points, so that an empty mount point is not mistaken for its disk. All calls block.

use rustix::fs::{AtFlags, CWD, StatVfsMountFlags, StatxAttributes, StatxFlags};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use waybill_storage::mount_table::{self, Mount};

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

/// Whether something is mounted at this path, including a bind mount within one file system.
pub(crate) fn is_mount_point(path: &Path) -> bool {
    let found = rustix::fs::statx(CWD, path, AtFlags::empty(), StatxFlags::empty());
    found.is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)) || begins_file_system(path)
}

/// Whether a folder is on a different file system from its parent, or has no parent.
pub(crate) fn begins_file_system(path: &Path) -> bool {
    let both = path.metadata().ok().zip(path.join("..").metadata().ok());
    both.is_some_and(|(here, above)| here.dev() != above.dev() || here.ino() == above.ino())
}

/// Returns a mount point at or above `path` that `/etc/fstab` lists but at which nothing is mounted.
pub fn missing_above(path: &Path) -> Option<PathBuf> {
    missing_in(&String::from_utf8_lossy(&std::fs::read("/etc/fstab").unwrap_or_default()), path)
}

fn missing_in(fstab: &str, path: &Path) -> Option<PathBuf> {
    points_in(fstab).into_iter().find(|point| path.starts_with(point) && !is_mount_point(point))
}

fn points_in(fstab: &str) -> Vec<PathBuf> {
    let lines = fstab.lines().filter(|line| !line.trim_start().starts_with('#'));
    let points = lines.filter_map(|line| line.split_whitespace().nth(1)).filter(|point| point.starts_with('/'));
    points.map(|point| point.replace(r"\040", " ").into()).collect()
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

    #[test]
    fn only_the_mounts_above_a_path_are_missed() {
        let fstab = "/dev/a / ext4\n//nas/x /no/share cifs\n";
        assert_eq!(missing_in(fstab, Path::new("/no/share/sent")), Some("/no/share".into()));
        assert_eq!(missing_in(fstab, Path::new("/no/shared/sent")), None);
    }

    #[test]
    fn comments_and_swap_have_no_mount_points() {
        let fstab = " #/dev/a /old ext4\n/dev/b none swap\n\n//nas/x\t/mnt/two\\040words cifs nofail 0 0\n";
        assert_eq!(points_in(fstab), [Path::new("/mnt/two words")]);
    }
}
