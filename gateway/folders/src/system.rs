//! Asks the operating system about open files, file systems and groups. All calls block.
#![expect(unsafe_code, reason = "neither the standard library nor rustix has these calls")]

use std::ffi::{CString, c_int};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, IntoRawFd};

/// From `fcntl.h`. The crate `libc` has it only for some targets.
const F_SETSIG: c_int = 10;
/// The numbers of ext4, XFS, Btrfs, ZFS, F2FS, bcachefs, tmpfs and overlayfs in `statfs(2)`.
const LOCAL: [u32; 8] =
    [0xef53, 0x5846_5342, 0x9123_683e, 0x2fc1_2fc1, 0xf2f5_2010, 0xca45_1a4e, 0x0102_1994, 0x794c_7630];
const FUSE: u32 = 0x6573_5546;
/// The size of the buffer for a group's entry. It is large because the entry lists all members.
const GROUP_BYTES_MAX: usize = 4 << 20;

/// Whether a program has a file open for writing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Writers {
    Some,
    None,
    /// Other machines can write there, or the file is another user's and this process lacks `CAP_LEASE`.
    Unknown,
}

/// Finds out whether a file has writers, by taking a read lease, which the kernel grants only while there are none.
/// `file` must be open only for reading.
pub(crate) fn writers(file: File) -> Writers {
    let is_local = is_local(&file);
    // NFS and SMB also refuse a lease when their server has not delegated the file.
    if !is_local && kind(&file) != Some(FUSE) {
        return Writers::Unknown;
    }
    let control = |command: c_int, argument: c_int| {
        // SAFETY: The descriptor is open, and these commands take an integer.
        checked(unsafe { libc::fcntl(file.as_raw_fd(), command, argument) })
    };
    // A writer that opens the file during the lease causes a signal. The default, SIGIO, would end the process, so use
    // SIGURG, which is ignored.
    let leased = control(F_SETSIG, libc::SIGURG).and_then(|()| control(libc::F_SETLEASE, libc::F_RDLCK));
    match leased.and_then(|()| control(libc::F_SETLEASE, libc::F_UNLCK)) {
        Ok(()) if is_local => Writers::None,
        Err(error) if error.kind() == ErrorKind::WouldBlock => Writers::Some,
        _ => Writers::Unknown,
    }
}

/// Whether this kernel sees every writer of the file system, and `syncfs` reports every failed write.
pub(crate) fn is_local(file: &File) -> bool {
    kind(file).is_some_and(|kind| LOCAL.contains(&kind))
}

/// Closes a file and returns any error. Network file systems may report a failed write only on close, and dropping a
/// `File` ignores that error.
pub(crate) fn close(file: File) -> io::Result<()> {
    // SAFETY: The descriptor is ours, and is not used again.
    checked(unsafe { libc::close(file.into_raw_fd()) })
}

/// A group by its name or number.
pub fn group_id(name: &str) -> Option<u32> {
    if let Ok(number) = name.parse() {
        return Some(number);
    }
    let name = CString::new(name).ok()?;
    let mut group = MaybeUninit::uninit();
    let mut buffer = vec![0; GROUP_BYTES_MAX];
    let mut found = std::ptr::null_mut();
    // SAFETY: All pointers are valid during the call. `found` then is null, or points to the initialised `group`.
    unsafe {
        libc::getgrnam_r(name.as_ptr(), group.as_mut_ptr(), buffer.as_mut_ptr(), buffer.len(), &raw mut found);
        found.as_ref().map(|group| group.gr_gid)
    }
}

fn kind(file: &File) -> Option<u32> {
    rustix::fs::fstatfs(file).ok().map(|system| system.f_type as u32)
}

fn checked(result: c_int) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_writers_until_it_is_closed() {
        let (writer, path) = tempfile::NamedTempFile::new().unwrap().into_parts();
        let _reader = File::open(&path).unwrap();
        assert_eq!(writers(File::open(&path).unwrap()), Writers::Some);
        close(writer).unwrap();
        assert_eq!(writers(File::open(&path).unwrap()), Writers::None);
    }

    #[test]
    fn groups_have_names_or_numbers() {
        assert_eq!(["root", "4711", "no such group"].map(group_id), [Some(0), Some(4711), None]);
    }
}
