//! This module reads the process's mounts, and resolves paths by them.
//!
//! A request to a share whose server is down can block for ever, and cannot always be interrupted. Whatever must work
//! without a share, such as reading the configuration, must therefore not touch it at all. Only
//! [`is_mount_point`], [`begins_file_system`] and [`missing_mount_above`] ask a file server, and can block.

use crate::hint::Hint;
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags};
use std::ffi::OsString;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

/// The beginnings of the types of file systems that wait for a server or a program.
const SHARES: [&str; 10] = ["nfs", "cifs", "smb", "fuse", "autofs", "9p", "ceph", "afs", "lustre", "gpfs"];
/// How the kernel and `/etc/fstab` write the characters that would end a field. The backslash comes last, or we would
/// decode twice.
const ESCAPES: [(&str, &str); 4] = [(r"\040", " "), (r"\011", "\t"), (r"\012", "\n"), (r"\134", r"\")];
/// Linux follows as many links in one path.
const LINKS_MAX: usize = 40;

/// One line of proc_pid_mountinfo(5).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    /// The folder of the file system that is mounted. It is `/`, except for a bind mount.
    pub root: PathBuf,
    /// Where it is mounted.
    pub point: PathBuf,
    /// The file system's type, such as `ext4`.
    pub kind: String,
}

/// Returns the mounts that this process sees, or none where `/proc` is not mounted.
pub fn mounts() -> Vec<Mount> {
    let mountinfo = fs::read("/proc/self/mountinfo").or_log("all file systems are taken for local ones");
    parse(&String::from_utf8_lossy(&mountinfo.unwrap_or_default()))
}

fn parse(mountinfo: &str) -> Vec<Mount> {
    let mount = |line: &str| {
        let mut fields = line.split(' ').skip(3);
        let root = unescaped(fields.next()?);
        let point = unescaped(fields.next()?);
        Some(Mount { root, point, kind: fields.skip_while(|field| *field != "-").nth(1)?.to_owned() })
    };
    mountinfo.lines().filter_map(mount).collect()
}

fn unescaped(field: &str) -> PathBuf {
    ESCAPES.iter().fold(field.to_owned(), |path, (code, it)| path.replace(code, it)).into()
}

/// Returns an absolute path without links and without `..`. The part that lies on a share, or that does not exist, is
/// taken as it is written.
pub fn resolve_locally(path: &Path) -> PathBuf {
    resolve_beside(path, &shares())
}

/// Whether an absolute path leads to a share.
pub fn is_on_share(path: &Path) -> bool {
    let shares = shares();
    let resolved = resolve_beside(path, &shares);
    shares.iter().any(|share| resolved.starts_with(share))
}

/// Returns the mount points of all shares.
fn shares() -> Vec<PathBuf> {
    let is_share = |mount: &Mount| mount.point.parent().is_some() && SHARES.iter().any(|it| mount.kind.starts_with(it));
    mounts().into_iter().filter(is_share).map(|mount| mount.point).collect()
}

fn resolve_beside(path: &Path, shares: &[PathBuf]) -> PathBuf {
    let reversed = |path: &Path| Vec::<OsString>::from_iter(path.components().rev().map(|it| it.as_os_str().into()));
    let mut left = reversed(path);
    let mut resolved = PathBuf::new();
    let mut links = 0;
    while let Some(part) = left.pop() {
        if part == Component::ParentDir.as_os_str() {
            resolved.pop();
        } else if part != Component::CurDir.as_os_str() {
            // Pushing the root starts the path again, as a link with an absolute target must.
            resolved.push(part);
            let is_local = !shares.iter().any(|share| resolved.starts_with(share));
            if let Some(target) = (is_local && links < LINKS_MAX).then(|| resolved.read_link().ok()).flatten() {
                resolved.pop();
                left.extend(reversed(&target));
                links += 1;
            }
        }
    }
    resolved
}

/// Whether something is mounted at this path, including a bind mount within one file system.
pub fn is_mount_point(path: &Path) -> bool {
    let found = rustix::fs::statx(CWD, path, AtFlags::empty(), StatxFlags::empty());
    found.is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)) || begins_file_system(path)
}

/// Whether a folder is on a different file system from its parent, or has no parent.
pub fn begins_file_system(path: &Path) -> bool {
    let both = path.metadata().ok().zip(path.join("..").metadata().ok());
    both.is_some_and(|(here, above)| here.dev() != above.dev() || here.ino() == above.ino())
}

/// Returns a mount point at or above `path` that `/etc/fstab` lists but at which nothing is mounted.
pub fn missing_mount_above(path: &Path) -> Option<PathBuf> {
    let fstab = match fs::read("/etc/fstab") {
        // Containers often have no such file.
        Err(error) if error.kind() == ErrorKind::NotFound => return None,
        read => read.or_log("no mount is taken for missing")?,
    };
    missing_in(&String::from_utf8_lossy(&fstab), path)
}

fn missing_in(fstab: &str, path: &Path) -> Option<PathBuf> {
    points_in(fstab).into_iter().find(|point| path.starts_with(point) && !is_mount_point(point))
}

fn points_in(fstab: &str) -> Vec<PathBuf> {
    let lines = fstab.lines().filter(|line| !line.trim_start().starts_with('#'));
    let points = lines.filter_map(|line| line.split_whitespace().nth(1)).filter(|point| point.starts_with('/'));
    points.map(unescaped).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use std::os::unix::fs::symlink;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn any_mount_point_is_read_as_the_kernel_wrote_it(point in "/([a \t\n\\\\-]|040|134){0,8}", junk in "\\PC{0,40}") {
            let escape = |it: char| if " \t\n\\".contains(it) { format!("\\{:03o}", it as u8) } else { it.into() };
            let line = format!("2 1 0:9 / {} rw - nfs nas:/ rw\n{junk}", String::from_iter(point.chars().map(escape)));
            prop_assert_eq!(parse(&line)[0].point.as_os_str().to_owned(), OsString::from(point));
        }
    }

    #[test]
    fn a_mount_has_any_number_of_optional_fields_and_escaped_spaces() {
        let mounts =
            parse("1 0 8:1 / / rw - ext4 /dev/a rw\n2 1 0:9 /a /mnt/b\\040c rw shared:1 master:2 - nfs4 nas:/ rw\n3");
        assert_eq!(mounts[1..], [Mount { root: "/a".into(), point: "/mnt/b c".into(), kind: "nfs4".into() }]);
        assert!(super::mounts().iter().any(|mount| mount.kind == "proc"));
    }

    #[test]
    fn links_are_followed_up_to_a_share_and_not_on_it() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().canonicalize().unwrap();
        fs::create_dir_all(dir.join("share/deep")).unwrap();
        symlink("share/deep", dir.join("relative")).unwrap();
        symlink(dir.join("relative"), dir.join("absolute")).unwrap();
        symlink("/etc", dir.join("share/away")).unwrap();
        symlink("loop", dir.join("loop")).unwrap();
        let resolve = |path: &str, shares: &[PathBuf]| resolve_beside(&dir.join(path), shares);
        assert_eq!(resolve("./absolute/../away/missing", &[]), Path::new("/etc/missing"));
        assert_eq!(resolve("./absolute/../away/missing", &[dir.join("share")]), dir.join("share/away/missing"));
        assert_eq!(resolve("loop/a", &[]), dir.join("loop/a"));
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
