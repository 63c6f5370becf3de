//! Watches a source's folders with inotify. The notifications miss other machines' writes, and anything beyond the
//! system's limits.

use crate::patterns::folder_of;
use parking_lot::Mutex;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::path::Path;
use std::time::Duration;
use tokio::net::unix::pipe;
use tokio::sync::Notify;
use tokio::time::sleep;

/// The pause between reads. Each write is an event, and the kernel merges the events that have not been read yet.
const REST: Duration = Duration::from_millis(5);
const CREATED_MAX: usize = 65_536;

pub(super) struct Watcher {
    events: pipe::Receiver,
    /// Each folder's watch, by its path below the root.
    watches: Mutex<HashMap<String, i32>>,
    /// The entries that were created and not yet closed, and whether each has been written to. A new link is never
    /// written to or closed.
    created: Mutex<HashMap<(i32, String), bool>>,
}

impl Watcher {
    pub fn new() -> Option<Self> {
        let descriptor = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).ok()?;
        // An inotify descriptor can be polled and read like a pipe.
        let events = pipe::Receiver::from_owned_fd_unchecked(descriptor).ok()?;
        Some(Watcher { events, watches: Mutex::default(), created: Mutex::default() })
    }

    pub fn add(&self, root: &Path, folder: &str) {
        let entries = WatchFlags::CREATE | WatchFlags::DELETE | WatchFlags::MOVE | WatchFlags::MOVE_SELF;
        let files = WatchFlags::MODIFY | WatchFlags::CLOSE_WRITE | WatchFlags::ATTRIB;
        if let Ok(watch) = inotify::add_watch(&self.events, root.join(folder), entries | files) {
            self.watches.lock().insert(folder.to_owned(), watch);
        }
    }

    /// Whether a program has created this file, written to it, and not closed it. Unlike a lease, this check needs no
    /// privilege.
    pub fn is_open(&self, name: &str) -> bool {
        let (folder, leaf) = name.split_at(folder_of(name).len());
        let watch = self.watches.lock().get(folder).copied();
        watch.is_some_and(|watch| self.created.lock().get(&(watch, leaf.to_owned())) == Some(&true))
    }

    /// Tells `changed` whenever a scan is worthwhile. Returns if the notifications fail.
    pub async fn run(&self, changed: &Notify) {
        while self.events.readable().await.is_ok()
            && self.events.try_io(|| self.read(changed)).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
        {
            sleep(REST).await;
        }
        self.created.lock().clear();
    }

    /// Reads events until there are no more, and then fails with `WouldBlock`.
    fn read(&self, changed: &Notify) -> io::Result<()> {
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut reader = inotify::Reader::new(&self.events, &mut buffer);
        loop {
            let event = reader.next()?;
            let entry = (event.wd(), event.file_name().unwrap_or_default().to_string_lossy().into_owned());
            let mut created = self.created.lock();
            match event.events() {
                ReadFlags::MODIFY => {
                    created.entry(entry).and_modify(|is_written| *is_written = true);
                    continue;
                }
                ReadFlags::CREATE if created.len() < CREATED_MAX => _ = created.insert(entry, false),
                ReadFlags::ATTRIB => {}
                ReadFlags::QUEUE_OVERFLOW => created.clear(),
                ReadFlags::IGNORED => self.watches.lock().retain(|_, watch| *watch != event.wd()),
                _ => _ = created.remove(&entry),
            }
            changed.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[tokio::test]
    async fn a_new_file_is_open_until_its_writer_closes_it() {
        let dir = tempfile::tempdir().unwrap();
        let watcher = Watcher::new().unwrap();
        let open = || {
            watcher.read(&Notify::new()).unwrap_err();
            ["a", "link"].map(|name| watcher.is_open(name))
        };
        watcher.add(dir.path(), "");
        let mut file = std::fs::File::create(dir.path().join("a")).unwrap();
        file.write_all(b"half").unwrap();
        std::fs::hard_link(dir.path().join("a"), dir.path().join("link")).unwrap();
        assert_eq!(open(), [true, false]);
        drop(file);
        assert_eq!(open(), [false, false]);
    }
}
