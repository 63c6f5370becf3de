//! Lets a command that runs as root work on the files of a node that runs as another user.

use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{self, CapabilitySet, CapabilitySets};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// If the process runs as root, switches to the user who owns `dir`, so that the node can use the files that we write,
/// even if we are interrupted.
///
/// We can still open every file, such as a root key that only root may read, but programs that we start cannot. The
/// switch applies to the calling thread, and to the threads that it starts afterwards.
pub fn become_owner(dir: &Path) -> io::Result<()> {
    let found = dir.metadata().ok().filter(|found| found.uid() != 0 && geteuid().is_root());
    let Some(found) = found else { return Ok(()) };
    let user = Uid::from_raw(found.uid());
    let group = Gid::from_raw(found.gid());
    let kept = thread::capabilities(None)?.permitted & CapabilitySet::DAC_OVERRIDE;
    thread::set_keep_capabilities(true)?;
    thread::set_thread_groups(&[])?;
    thread::set_thread_res_gid(group, group, group)?;
    thread::set_thread_res_uid(user, user, user)?;
    let sets = CapabilitySets { effective: kept, permitted: kept, inheritable: CapabilitySet::empty() };
    Ok(thread::set_capabilities(None, sets)?)
}
