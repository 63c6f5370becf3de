//! Imitates an application on the file server that takes files out of a sink's folder.
//!
//! It learns the order in which files appeared from inotify, since neither listings nor file times are exact enough.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::Errno;
use waybill_checker::folders::Import;

use super::plan::Route;
use super::sites::Site;

/// Runs until it is dropped.
pub struct Importer {
    folder: Arc<Mutex<WatchedFolder>>,
    stop: mpsc::Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Importer {
    pub fn start(route: &Route, site: &Site) -> Self {
        let folder = Arc::new(Mutex::new(WatchedFolder::new(route, site)));
        let (stop, stopped) = mpsc::channel();
        let watched = folder.clone();
        let every = route.import_every;
        let thread = thread::spawn(move || {
            while stopped.recv_timeout(every) == Err(RecvTimeoutError::Timeout) {
                watched.lock().unwrap().take_all();
            }
        });
        Importer { folder, stop, thread: Some(thread) }
    }

    /// Lets `replace` put a new disk below these importers, which have taken all files by then.
    pub fn pause_all(importers: &[Importer], replace: impl FnOnce()) {
        let mut folders =
            Vec::from_iter(importers.iter().map(|it| it.folder.lock().expect("the importer has not failed")));
        for folder in &mut folders {
            folder.take_all();
            folder.read_events();
        }
        replace();
        folders.iter_mut().for_each(|folder| folder.events = watch(&folder.path));
    }

    /// Takes what is there now, and returns all that it has taken, in the order of appearance.
    pub fn collect(&self) -> Vec<Import> {
        let mut folder = self.folder.lock().expect("the importer has not failed");
        folder.take_all();
        folder.imports.values().cloned().collect()
    }
}

impl Drop for Importer {
    fn drop(&mut self) {
        // Both fail only after a panic of the thread, which `collect` reports.
        let _ = self.stop.send(());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

struct WatchedFolder {
    path: PathBuf,
    /// Files stay here, on the same disk, so that taking them makes no room on a full one.
    taken: PathBuf,
    takes_temporary_files: bool,
    events: OwnedFd,
    appearances: usize,
    /// The number of each name's latest appearance.
    appeared: BTreeMap<String, usize>,
    /// The same, when the name was last moved away. It may have appeared again since.
    departed: BTreeMap<String, usize>,
    imports: BTreeMap<usize, Import>,
}

impl WatchedFolder {
    fn new(route: &Route, site: &Site) -> Self {
        let path = site.folder(route, "in");
        let events = watch(&path);
        WatchedFolder {
            path,
            taken: site.folder(route, "taken"),
            takes_temporary_files: route.has_temp_dir,
            events,
            appearances: 0,
            appeared: BTreeMap::new(),
            departed: BTreeMap::new(),
            imports: BTreeMap::new(),
        }
    }

    fn take_all(&mut self) {
        for entry in fs::read_dir(&self.path).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            if name.starts_with(".waybill-") && !self.takes_temporary_files {
                continue;
            }
            let taken = self.taken.join(self.imports.len().to_string());
            match fs::rename(self.path.join(&name), &taken) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                renamed => renamed.unwrap(),
            }
            let content = fs::read(taken).unwrap();
            self.read_events();
            self.imports.insert(self.departed[&name], Import { name, content });
        }
    }

    fn read_events(&mut self) {
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut reader = inotify::Reader::new(&self.events, &mut buffer);
        loop {
            let event = match reader.next() {
                Err(Errno::AGAIN) => return,
                event => event.unwrap(),
            };
            let name = event.file_name().expect("no event is lost").to_string_lossy().into_owned();
            if !event.events().contains(ReadFlags::MOVED_FROM) {
                self.appearances += 1;
                self.appeared.insert(name, self.appearances);
            } else if let Some(number) = self.appeared.remove(&name) {
                self.departed.insert(name, number);
            }
        }
    }
}

fn watch(folder: &Path) -> OwnedFd {
    let events = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).unwrap();
    inotify::add_watch(&events, folder, WatchFlags::CREATE | WatchFlags::MOVE).unwrap();
    events
}
