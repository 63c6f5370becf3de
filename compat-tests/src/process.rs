//! Observes a running process from outside: its ports, its memory and its processor time.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

/// Whether a process exists and is not a zombie.
pub fn is_running(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|status| !status.contains("State:\tZ"))
}

/// The TCP ports on which a process listens, in ascending order.
pub fn listening_ports(pid: u32) -> Vec<u16> {
    const LISTEN: &str = "0A";
    let open = open_files(pid);
    let table = fs::read_to_string(format!("/proc/{pid}/net/tcp")).expect("a running process");
    let port = |line: &str| {
        let [_, local, _, state, _, _, _, _, _, inode, ..] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            return None;
        };
        (state == LISTEN && open.contains(&format!("socket:[{inode}]").into())).then_some(())?;
        u16::from_str_radix(local.rsplit_once(':')?.1, 16).ok()
    };
    let mut ports: Vec<u16> = table.lines().filter_map(port).collect();
    ports.sort_unstable();
    ports
}

/// How many sockets of any kind a process has open.
pub fn socket_count(pid: u32) -> usize {
    let mut sockets = open_files(pid);
    sockets.retain(|file| file.to_string_lossy().starts_with("socket:"));
    // One socket can have several descriptors.
    sockets.sort_unstable();
    sockets.dedup();
    sockets.len()
}

fn open_files(pid: u32) -> Vec<PathBuf> {
    let files = fs::read_dir(format!("/proc/{pid}/fd")).expect("a running process");
    files.filter_map(|file| fs::read_link(file.ok()?.path()).ok()).collect()
}

/// How many bytes a process has caused to be written to disks.
pub fn written_bytes(pid: u32) -> u64 {
    io_count(pid, "write_bytes: ")
}

/// How many bytes a process has passed to `write` and its relatives, for files on any file system and for sockets.
pub fn bytes_passed_to_write(pid: u32) -> u64 {
    io_count(pid, "wchar: ")
}

fn io_count(pid: u32, label: &str) -> u64 {
    let io = fs::read_to_string(format!("/proc/{pid}/io")).expect("a running process");
    io.lines().find_map(|line| line.strip_prefix(label)?.parse().ok()).expect("proc(5)")
}

/// Resident memory of a process, in bytes.
pub fn resident_bytes(pid: u32) -> u64 {
    memory_bytes(pid, "VmRSS:")
}

/// The most that it has had.
pub fn peak_resident_bytes(pid: u32) -> u64 {
    memory_bytes(pid, "VmHWM:")
}

fn memory_bytes(pid: u32, field: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("a running process");
    let line = status.lines().find(|line| line.starts_with(field)).expect("Linux names the resident memory");
    let kibibytes: u64 = line.split_whitespace().nth(1).and_then(|word| word.parse().ok()).expect("a number of kB");
    kibibytes * 1024
}

/// Processor time that a process has used, user and system.
pub fn processor_time(pid: u32) -> Duration {
    time_in(&fs::read_to_string(format!("/proc/{pid}/stat")).expect("a running process"))
}

/// The same for its running threads that have this in their names.
pub fn thread_time(pid: u32, name: &str) -> Duration {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).expect("a running process");
    let stats = threads.filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("stat")).ok());
    stats.filter(|stat| stat.contains(name)).map(|stat| time_in(&stat)).sum()
}

/// How often a process's running threads have waited, and were woken.
pub fn wake_ups(pid: u32) -> u64 {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).expect("a running process");
    let count = |status: String| -> Option<u64> {
        status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:")?.trim().parse().ok())
    };
    threads.filter_map(|thread| count(fs::read_to_string(thread.ok()?.path().join("status")).ok()?)).sum()
}

fn time_in(stat: &str) -> Duration {
    // The second field is the program's name in parentheses and may hold spaces; the 14th and 15th are times.
    let after_name = stat.rsplit_once(')').expect("proc(5)").1;
    let ticks: u64 =
        after_name.split_whitespace().skip(11).take(2).map(|word| word.parse::<u64>().expect("ticks")).sum();
    // Linux reports to user space in hundredths of a second on every architecture that we run on.
    Duration::from_millis(ticks * 10)
}
