//! Writes a group of files into a folder, each exactly once.
//!
//! 1. The temporary files are written, synced and closed.
//! 2. The state durably records that the files are written.
//! 3. The temporary files are renamed in order, until a rename fails.
//!
//! After a crash, or a rename whose result was lost, a file has appeared if the state says so and its temporary file is
//! gone. Nothing depends on whether the file itself is still there.

use super::disk::{Disk, Opened, write_path};
use super::group::{GROUP_BYTES, Outcomes};
use super::names::Admitted;
use super::order::Setback;
use super::{Pending, Sink, Target};
use crate::medium::folder::{close_whole, unchanged};
use crate::medium::leaves_outcome_open;
use crate::root::{Place, Root, TEMPORARY_PREFIX};
use crate::session::Failure;
use crate::settings::Permissions;
use crate::state::Row;
use crate::system;
use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt};
use rustix::fs::Advice;
use rustix::io::Errno;
use std::io::{self, Write};
use std::num::NonZeroU64;
use std::sync::Arc;
use tokio::sync::mpsc;
use waybill_broker::files::{File, FileError};
use waybill_tasks::blocking;
use waybill_types::Offset;

/// The most files that are synced one by one. For more files, one sync of a whole local file system is cheaper.
const SYNCED_SINGLY_MAX: usize = 8;
/// The number of chunks that may be queued between reading and writing a large file.
const CHUNKS_QUEUED: usize = 8;
const WRITE_BACK_BYTES: u64 = 16 << 20;

impl Sink {
    /// Queues again the files that a crash has left under their temporary names.
    pub(super) async fn recover(&self) -> Result<(), Failure> {
        let Target::Disk(disk) = &self.target else { return Ok(()) };
        let state = &self.session.state;
        let (last, entries) = disk.list_last_temporary_dir(state).await?;
        let prefix = format!("{TEMPORARY_PREFIX}{}-", state.id());
        let offsets: Vec<Offset> = entries.iter().filter_map(|name| name.strip_prefix(&prefix)?.parse().ok()).collect();
        let next = state.read(Row::Next)?.unwrap_or(0);
        for offset in offsets.iter().filter(|offset| **offset < next) {
            self.session.manifest(*offset)?.inspect(|manifest| self.queue(manifest));
        }
        self.discard(offsets.into_iter().map(|offset| self.temporary(&last, offset)).collect()).await?;
        write_path(state, Row::TemporaryDir, disk.temporary_dir());
        Ok(state.sync().await?)
    }

    pub(super) async fn write_to_folder(&self, disk: &Arc<Disk>, group: &[Admitted]) -> Result<Outcomes, Failure> {
        let state = self.session.state.clone();
        let Opened { root, temporary } = match disk.open(&state).await {
            Ok(opened) => opened,
            Err(error) => return Ok(vec![Err(Setback::Paused(error))]),
        };
        let mut places = Vec::from_iter(group.iter().map(|it| self.temporary(&temporary, it.offset())));
        let mut outcomes = match group {
            [it] if it.file.manifest.size > GROUP_BYTES => vec![stream(&it.file, places[0].clone()).await],
            _ => write_small(temporary.clone(), group, places.clone()).await,
        };

        let written = &group[..count_written(&outcomes)];
        if !written.is_empty() {
            self.alert_before_writing(written).await;
            written.iter().for_each(|it| state.write(self.rows_of_written(it).into_iter().chain(it.row.clone())));
            state.sync().await?;
            let files = Vec::from_iter(written.iter().cloned().zip(places.clone()));
            let permissions = disk.permissions;
            // This closure keeps the state open, so no later session can begin its recovery until the renames are over.
            let renaming = blocking(move || {
                let mut failed = files
                    .iter()
                    .enumerate()
                    .find_map(|(at, (it, place))| Some((at, rename(place, &root, it, permissions).err()?)));
                if let Some((_, error)) = failed.take_if(|(_, error)| leaves_outcome_open(error)) {
                    // The rename may or may not have happened. End the session, so that the next one looks for the
                    // temporary file.
                    return Err(error);
                }
                let left = failed.iter().flat_map(|(at, _)| &files[*at..]);
                state.write(left.map(|(it, _)| Pending::row(it.offset(), &it.file.entry.sender, false)));
                // Make the renames durable, because our nodes will next give up their copies of these files.
                temporary.sync().map(|()| failed)
            });
            if let Some((at, error)) = renaming.await? {
                outcomes.truncate(at);
                outcomes.push(Err(error.into()));
            }
        }
        self.discard(places.split_off(count_written(&outcomes))).await.map(|()| outcomes)
    }

    /// Removes temporary files, once the state no longer says that they are written.
    async fn discard(&self, temporaries: Vec<Place>) -> Result<(), Failure> {
        if temporaries.is_empty() {
            return Ok(());
        }
        self.session.state.sync().await?;
        // Remove only files that exist, because a file system that has become read-only also refuses to remove a
        // missing file.
        let removing = move || temporaries.iter().filter(|it| it.metadata().is_ok()).try_for_each(Place::remove);
        Ok(blocking(removing).await?)
    }

    fn temporary(&self, root: &Root, manifest: Offset) -> Place {
        root.temporary(&format!("{}-{manifest}", self.session.state.id()))
    }
}

fn count_written(outcomes: &Outcomes) -> usize {
    outcomes.iter().take_while(|outcome| outcome.is_ok()).count()
}

fn rename(temporary: &Place, root: &Root, it: &Admitted, permissions: Permissions) -> io::Result<()> {
    let place = root.make_way_with(&it.name, &|folder| permissions.set_up_folder(folder))?;
    permissions.set_up_file(temporary, &place.folder)?;
    match it.replaces {
        Some(stamp) => temporary.rename_over(&unchanged(root, &it.name, stamp)?),
        None => temporary.rename_new(&place),
    }
}

/// Writes small files under their temporary names, and stops at the first failure. A write error pauses the whole sink,
/// since a disk that has no room for a small file is full.
async fn write_small(folder: Root, group: &[Admitted], places: Vec<Place>) -> Outcomes {
    let contents = join_all(group.iter().map(|it| it.file.read(0..u64::MAX).try_collect::<Vec<_>>())).await;
    let writing = blocking(move || {
        let syncs_singly = places.len() <= SYNCED_SINGLY_MAX || !system::is_local(&folder.0);
        let write = |place: &Place, content: Vec<Bytes>| {
            let mut file = place.create()?;
            content.iter().try_for_each(|bytes| file.write_all(bytes))?;
            if syncs_singly {
                file.sync_all()?;
            }
            close_whole(file, place, content.iter().map(|bytes| bytes.len() as u64).sum())
        };
        let mut outcomes = Outcomes::new();
        for (place, content) in places.iter().zip(contents) {
            outcomes.push(
                content.map_err(Setback::Unread).and_then(|content| write(place, content).map_err(Setback::Paused)),
            );
            if outcomes.last().is_some_and(Result::is_err) {
                break;
            }
        }
        let synced = match syncs_singly {
            _ if count_written(&outcomes) == 0 => Ok(()),
            true => folder.sync(),
            false => rustix::fs::syncfs(&folder.0).map_err(io::Error::from),
        };
        synced.map_or_else(|error| vec![Err(Setback::Paused(error))], |()| outcomes)
    });
    writing.await
}

/// Writes a large file under its temporary name. A thread writes the chunks while this task reads the next ones.
async fn stream(file: &File, place: Place) -> Result<(), Setback> {
    let (queue, mut queued) = mpsc::channel::<Bytes>(CHUNKS_QUEUED);
    let size = file.manifest.size;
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
        // Check for space first, or each attempt would fill the disk. Some file systems report no size at all.
        let disk = rustix::fs::fstatvfs(&place.folder.0)?;
        if disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < size {
            return Err(Errno::NOSPC.into());
        }
        let mut file = place.create()?;
        let mut position = 0;
        let mut started = 0;
        while let Some(bytes) = queued.blocking_recv() {
            if let Err(error) = file.write_all(&bytes) {
                // Close the file before removing it, since FUSE and NFS would keep an open file under another name.
                drop(file);
                let _ = place.remove();
                return Err(error);
            }
            position += bytes.len() as u64;
            if position - started >= WRITE_BACK_BYTES {
                // This starts the disk's work without waiting for it, so that little is left for the sync.
                let _ = rustix::fs::fadvise(&file, started, NonZeroU64::new(position - started), Advice::DontNeed);
                started = position;
            }
        }
        file.sync_all()?;
        close_whole(file, &place, position)?;
        place.folder.sync()
    });
    let (read, written) = tokio::join!(reading, writing);
    read?;
    written.map_err(Setback::Stalled)
}
