//! Writes a group of files into a folder, each exactly once.
//!
//! 1. The temporary files are written and synced.
//! 2. The state says, durably, that the files are written.
//! 3. The temporary files are renamed.
//!
//! After a crash, a file has appeared if the state says so and its temporary file is gone. Nothing depends on whether the file
//! itself is still there.

use super::names::Admitted;
use super::page::{GROUP_BYTES, Outcomes};
use super::{Pending, Sink};
use crate::medium::Stamp;
use crate::medium::folder::{Folder, unchanged};
use crate::root::{Place, Root, TEMPORARY_PREFIX};
use crate::session::Failure;
use crate::state::Row;
use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt};
use rustix::fs::{Advice, Dir};
use rustix::io::Errno;
use std::io::{self, Write};
use std::num::NonZeroU64;
use std::sync::Arc;
use tokio::sync::mpsc;
use waybill_broker::files::{File, FileError};
use waybill_tasks::blocking;
use waybill_types::Offset;

/// For more files, one sync of the whole file system is cheaper.
const SYNCED_SINGLY_MAX: usize = 8;
/// What waits between reading and writing a large file.
const CHUNKS_QUEUED: usize = 8;
const WRITE_BACK_BYTES: u64 = 16 << 20;

impl Sink {
    /// Makes the files pending again that a crash has left temporary.
    pub(super) async fn recover(&self, folder: &Arc<Folder>) -> Result<(), Failure> {
        let (state, reader, folder) = (&self.session.state, self.session.reader()?, folder.clone());
        let prefix = format!("{TEMPORARY_PREFIX}{}-", state.id());
        let listing = blocking(move || {
            let (root, mut offsets) = (folder.create()?, Vec::<Offset>::new());
            for entry in Dir::read_from(&root.0)? {
                let offset = |name: &str| name.strip_prefix(&prefix)?.parse::<Offset>().ok();
                offsets.extend(entry?.file_name().to_str().ok().and_then(offset));
            }
            io::Result::Ok((root, offsets))
        });
        let ((root, offsets), next) = (listing.await?, state.read(Row::Next)?.unwrap_or(0));
        if reader.log_end_offset() < next {
            return Err(FileError::Unavailable("this node is still catching up with the topic".into()).into());
        }
        for offset in offsets.iter().filter(|offset| **offset < next) {
            state.write(reader.entry_at(*offset)?.map(|entry| Pending::row(&entry, false)));
        }
        self.discard(offsets.into_iter().map(|offset| self.temporary(&root, offset)).collect()).await
    }

    pub(super) async fn write_to_folder(
        &self,
        folder: &Arc<Folder>,
        group: Vec<Admitted>,
    ) -> Result<Outcomes, Failure> {
        let (state, root) = (self.session.state.clone(), folder.with_root(|root| Ok(root.clone())).await?);
        let temporary = |file: &File| self.temporary(&root, file.entry.base_offset);
        let files = Vec::from_iter(group.iter().map(|it| (it.file.clone(), temporary(&it.file))));
        let written = match &files[..] {
            [(file, place)] if file.manifest.size > GROUP_BYTES => vec![stream(file, place.clone()).await],
            _ => write_small(root.clone(), files.clone()).await?,
        };
        for (it, _) in group.iter().zip(&written).filter(|(_, written)| written.is_ok()) {
            state.write([it.row.clone(), Pending::row(&it.file.entry, true)]);
        }
        state.sync().await?;
        // While this has the state, no later session can begin its recovery.
        let renaming = blocking(move || {
            let (mut outcomes, mut left) = (Outcomes::new(), Vec::new());
            for (((file, place), it), written) in files.into_iter().zip(group).zip(written) {
                let was_written = written.is_ok();
                let renamed = written.and_then(|()| Ok(rename(&place, &file.manifest.name, it.replaces)?));
                if renamed.is_err() {
                    state.write(was_written.then(|| Pending::row(&file.entry, false)));
                    left.push(place);
                }
                outcomes.push((file, renamed));
            }
            (outcomes, left)
        });
        let (outcomes, left) = renaming.await;
        self.discard(left).await.map(|()| outcomes)
    }

    /// Removes temporary files, once the state no longer says that they are written.
    async fn discard(&self, temporaries: Vec<Place>) -> Result<(), Failure> {
        if temporaries.is_empty() {
            return Ok(());
        }
        self.session.state.sync().await?;
        // A file system that has become read-only also refuses to remove what is not there.
        let removing = move || temporaries.iter().filter(|it| it.metadata().is_ok()).try_for_each(Place::remove);
        Ok(blocking(removing).await?)
    }

    fn temporary(&self, root: &Root, manifest: Offset) -> Place {
        root.temporary(&format!("{}-{manifest}", self.session.state.id()))
    }
}

fn rename(temporary: &Place, name: &str, replaces: Option<Stamp>) -> io::Result<()> {
    match replaces {
        Some(stamp) => temporary.rename_over(&unchanged(&temporary.folder, name, stamp)?),
        None => temporary.rename_new(&temporary.folder.make_way(name)?),
    }
}

async fn write_small(root: Root, files: Vec<(File, Place)>) -> io::Result<Vec<Result<(), Failure>>> {
    let contents = join_all(files.iter().map(|(file, _)| file.read(0..u64::MAX).try_collect::<Vec<_>>())).await;
    let writing = blocking(move || {
        let syncs_singly = files.len() <= SYNCED_SINGLY_MAX;
        let write = |place: &Place, content: Vec<Bytes>| {
            let mut file = place.create()?;
            content.iter().try_for_each(|bytes| file.write_all(bytes))?;
            if syncs_singly { file.sync_all() } else { Ok(()) }
        };
        let written = files.iter().zip(contents).map(|((_, place), content)| Ok(write(place, content?)?));
        let written: Vec<Result<(), Failure>> = written.collect();
        match syncs_singly {
            _ if written.iter().all(Result::is_err) => {}
            true => root.sync()?,
            false => rustix::fs::syncfs(&root.0)?,
        }
        Ok(written)
    });
    writing.await
}

/// Reads on while a thread writes.
async fn stream(file: &File, place: Place) -> Result<(), Failure> {
    let ((queue, mut queued), size) = (mpsc::channel::<Bytes>(CHUNKS_QUEUED), file.manifest.size);
    let mut content = file.read(0..size);
    let reading = async move {
        while let Some(bytes) = content.next().await {
            if queue.send(bytes?).await.is_err() {
                break;
            }
        }
        Ok::<_, FileError>(())
    };
    let writing = blocking(move || {
        // Each attempt would otherwise fill the disk. Some file systems report no size at all.
        let disk = rustix::fs::fstatvfs(&place.folder.0)?;
        if disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < size {
            return Err(Errno::NOSPC.into());
        }
        let (mut file, mut position, mut started) = (place.create()?, 0, 0);
        while let Some(bytes) = queued.blocking_recv() {
            file.write_all(&bytes).inspect_err(|_| _ = place.remove())?;
            position += bytes.len() as u64;
            if position - started >= WRITE_BACK_BYTES {
                // This starts the disk's work without waiting for it, so that little is left for the sync.
                let _ = rustix::fs::fadvise(&file, started, NonZeroU64::new(position - started), Advice::DontNeed);
                started = position;
            }
        }
        file.sync_all().and_then(|()| place.folder.sync())
    });
    let (read, written) = tokio::join!(reading, writing);
    read?;
    Ok(written?)
}
