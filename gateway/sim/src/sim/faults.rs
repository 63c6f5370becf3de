//! Lets a scenario cut the power, and disturb disks and links.

use super::{LATENCY_MAX, Sim, organisation_of};
use crate::system::{TICK, disk, preemption};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;
use waybill_checker::lapses::{Cause, Lapse};
use waybill_storage::table::{Resources, Table};

impl Sim {
    /// The machine loses its memory, and some or all of its unsynced writes. Others hear nothing until it starts again.
    pub fn power_cut(&mut self, name: &str) {
        self.note_lapse(name, Cause::Crash, self.now());
        self.host(name).has_power = false;
        self.update_links();
        self.end_process(name);
        let machine = self.machine(name);
        let lost_blocks = machine.disk.lock().lose_unsynced_writes();
        fs::remove_dir_all(machine.memory_dir())
            .and_then(|()| fs::create_dir(machine.memory_dir()))
            .expect("its memory");
        self.note(format_args!("{name} loses its power, and {lost_blocks} of its unsynced blocks"));
    }

    /// The node is killed, and its directory is gone. The organisation's root is kept elsewhere.
    pub fn lose_disk(&mut self, name: &str) {
        self.kill(name);
        self.note_lapse(name, Cause::LostDisk, self.now());
        self.delete(name, "");
    }

    /// Deletes a directory of a node that does not run, such as `data/outbox`.
    pub fn delete(&mut self, name: &str, dir: &str) {
        assert!(!self.is_running(name), "{name} runs");
        self.note(format_args!("{name}/{dir} is deleted"));
        fs::remove_dir_all(Path::new(name).join(dir)).expect("a directory of the node");
    }

    /// Copies a directory as it is at this moment, in the place of an earlier one: `acme/data` to `snapshot`, or back.
    pub fn copy(&mut self, from: &str, to: &str) {
        self.note(format_args!("{from} is copied to {to}"));
        if Path::new(to).exists() {
            fs::remove_dir_all(to).expect("a directory of the run");
        }
        disk::copy(from.as_ref(), to.as_ref());
    }

    /// Whether any of a node's files has this text.
    pub fn is_on_disk(&self, name: &str, text: &str) -> bool {
        let has_it = |(_, bytes): &(u64, Vec<u8>)| memchr::memmem::find(bytes, text.as_bytes()).is_some();
        disk::files_below(name.as_ref()).iter().any(|file| disk::extents(file).iter().any(has_it))
    }

    /// The files below a directory of a node, such as `data/archive`, in the order of their names.
    pub fn files(&self, name: &str, dir: &str) -> Vec<PathBuf> {
        let mut files = disk::files_below(&Path::new(name).join(dir));
        files.sort();
        files
    }

    /// Changes one bit of this text, in the first file below a node's directory that has it. Returns the file's name.
    #[track_caller]
    pub fn corrupt(&mut self, name: &str, dir: &str, text: &str) -> String {
        let place_in = |file: &Path| {
            let mut extents = disk::extents(file).into_iter();
            extents.find_map(|(start, bytes)| Some(start + memchr::memmem::find(&bytes, text.as_bytes())? as u64))
        };
        let found = self.files(name, dir).into_iter().find_map(|file| Some((place_in(&file)?, file)));
        let (offset, file) = found.unwrap_or_else(|| panic!("{name}/{dir} does not have {text:?}"));
        self.overwrite(&file, offset, &[text.as_bytes()[0] ^ 0x10]);
        file.file_name().expect("a file").to_string_lossy().into_owned()
    }

    /// Changes one bit of this text wherever a node's files have it. The node does not notice until it reads them.
    #[track_caller]
    pub fn corrupt_all(&mut self, name: &str, text: &str) {
        self.corrupt(name, "", text);
        while self.is_on_disk(name, text) {
            self.corrupt(name, "", text);
        }
    }

    /// Changes one bit in the header of the journal record that has this text.
    pub fn corrupt_header(&mut self, name: &str, dir: &str, text: &str) {
        for file in self.files(name, dir) {
            for (start, bytes) in disk::extents(&file) {
                let header = memchr::memmem::find(&bytes, text.as_bytes())
                    .and_then(|at| memchr::memmem::rfind(&bytes[..at], b"WBJR"));
                if let Some(at) = header.map(|header| header + 20) {
                    return self.overwrite(&file, start + at as u64, &[bytes[at] ^ 4]);
                }
            }
        }
        panic!("{name}/{dir} has no record with {text:?}");
    }

    /// Makes all rows of one kind undecodable in the archive of a node that does not run. The kind is the first byte of
    /// their keys. The files' checksums stay right, so nothing repairs that, and every read of such a row fails.
    #[track_caller]
    pub fn damage_rows(&mut self, name: &str, kind: u8, is_chosen: impl Fn(&[u8]) -> bool) {
        assert!(!self.is_running(name), "{name} runs");
        self.note(format_args!("rows of kind {kind:#x} are damaged at {name}"));
        let table = Table::open(&Path::new(name).join("data/archive"), &Resources::new(1 << 20)).expect("an archive");
        let keys = table.scan(&[kind]).map(|row| row.expect("a readable archive").0.to_vec());
        let damaged: Vec<_> = keys.filter(|key| is_chosen(key)).map(|key| (key, Some(vec![0xff; 3]))).collect();
        assert!(!damaged.is_empty(), "{name} has no such row");
        table.seal(damaged);
        table.flush().expect("a writable archive");
    }

    /// Writes half a record behind the last whole one of a node's journal.
    pub fn tear_journal(&mut self, name: &str) {
        const MAGIC: &[u8] = b"WBJR";
        const LENGTH_AT: usize = 32;
        const HEADER_BYTES: usize = 48;
        let last_record = |file: PathBuf| {
            let mut extents = disk::extents(&file).into_iter().rev();
            extents.find_map(|(start, bytes)| Some((file.clone(), start, memchr::memmem::rfind(&bytes, MAGIC)?, bytes)))
        };
        let (file, start, at, bytes) =
            self.files(name, "data/journal").into_iter().rev().find_map(last_record).expect("a record");
        let length = u32::from_le_bytes(*bytes[at + LENGTH_AT..].first_chunk().expect("a whole header"));
        let end = (at + HEADER_BYTES + length as usize).next_multiple_of(8);
        self.overwrite(&file, start + end as u64, &[&bytes[at..at + 40], &[0x5a; 20]].concat());
    }

    /// A full disk refuses every write that needs a new block.
    pub fn set_disk_full(&mut self, name: &str, is_full: bool) {
        self.note(format_args!("the disk of {name} {}", if is_full { "is full" } else { "has room again" }));
        self.machine(name).disk.lock().is_full = is_full;
        let now = self.now();
        if let Some(since) = std::mem::replace(&mut self.host(name).full_since, is_full.then_some(now)) {
            self.note_lapse(name, Cause::NoRoom, since);
        }
    }

    /// Each sync of a machine's journals takes this much longer.
    pub fn slow_down_disk(&mut self, name: &str, delay: Duration) {
        self.note(format_args!("syncs take {delay:?} longer at {name}"));
        self.machine(name).disk.lock().sync_delay = delay;
    }

    /// On all machines, one poll of a task in so many may be paused half way, as on busy processors. At first it is one
    /// in 16.
    pub fn preempt(&mut self, one_in: usize) {
        self.note(format_args!("one poll in {one_in} may be paused"));
        preemption::set_rate(one_in);
    }

    /// Sets how far a machine's wall clock is ahead.
    pub fn set_clock(&mut self, name: &str, offset_ms: i64) {
        self.note(format_args!("the clock of {name} is {offset_ms} ms ahead"));
        self.machine(name).clock_offset_ms.store(offset_ms, Ordering::Relaxed);
    }

    /// These machines reach each other and their clients, and no other machine. Packets wait, as TCP repeats them.
    pub fn cut_off(&mut self, machines: &[&str]) {
        self.note(format_args!("{machines:?} are cut off"));
        self.hosts.iter_mut().for_each(|host| host.is_cut_off = machines.contains(&host.machine.name));
        self.update_links();
    }

    /// Holds back the packets between two machines. Both still reach all others.
    pub fn cut_link(&mut self, ends: [&'static str; 2]) {
        self.note(format_args!("the link between {ends:?} is cut"));
        self.cut_links.push(ends);
        self.update_links();
    }

    /// Each segment takes up to this long, and a fifth of it on average.
    pub fn slow_down(&mut self, latency_max: Duration) {
        self.note(format_args!("messages take up to {latency_max:?}"));
        self.world.set_max_message_latency(latency_max);
    }

    /// Each segment between this machine and the other nodes takes this long. [`heal`](Self::heal) does not undo that.
    pub fn move_away(&mut self, name: &str, latency: Duration) {
        self.note(format_args!("{name} is {latency:?} away"));
        for other in self.machines().into_iter().filter(|other| *other != name) {
            self.world.set_link_latency(name, other, latency);
        }
    }

    /// Ends partitions and delays.
    pub fn heal(&mut self) {
        self.note("the links are healthy");
        self.hosts.iter_mut().for_each(|host| host.is_cut_off = false);
        self.cut_links.clear();
        self.world.set_max_message_latency(LATENCY_MAX);
        self.update_links();
    }

    /// Tells the verdict of an accident at a machine, which has lasted from `since` until now.
    pub(super) fn note_lapse(&mut self, name: &str, cause: Cause, since: Duration) {
        let organisation = organisation_of(self.machine(name).name);
        // What a node wrote in its last steps had not been synced yet.
        let accident = since.saturating_sub(2 * TICK)..=self.now();
        self.workload.lapses.lock().push(Lapse::new(organisation, cause, accident));
        self.workload.flows().iter().for_each(|flow| flow.log.lock().note_lapse(organisation, cause));
    }

    pub(super) fn switch_on(&mut self, name: &str) {
        self.host(name).has_power = true;
        self.update_links();
    }

    pub(super) fn overwrite(&self, file: &Path, offset: u64, bytes: &[u8]) {
        self.note(format_args!("{} is damaged at byte {offset}", file.display()));
        let opened = fs::File::options().write(true).open(file);
        opened.and_then(|file| file.write_all_at(bytes, offset)).expect("a file of the node");
    }

    fn update_links(&mut self) {
        let mut held = std::collections::BTreeSet::new();
        for (index, host) in self.hosts.iter().enumerate() {
            held.extend((!host.has_power).then_some((host.machine.name, self.clients.name)));
            let is_apart = |other: &&super::Host| {
                let joins_them = |ends: &[&str; 2]| [host, other].iter().all(|it| ends.contains(&it.machine.name));
                !host.has_power
                    || !other.has_power
                    || host.is_cut_off != other.is_cut_off
                    || self.cut_links.iter().any(joins_them)
            };
            held.extend(
                self.hosts[..index].iter().filter(is_apart).map(|other| (host.machine.name, other.machine.name)),
            );
        }
        held.difference(&self.held).for_each(|(a, b)| self.world.hold(*a, *b));
        self.held.difference(&held).for_each(|(a, b)| self.world.release(*a, *b));
        self.held = held;
    }
}
