//! Replaces functions of the C library, so that they behave differently on the simulator's thread.
//!
//! A program's own symbols take precedence over those of shared libraries. So the standard library and all dependencies
//! call these, and no new call in the product can get past them.
#![expect(unsafe_code, reason = "these are the C library's interfaces")]

use super::coroutine::{self, Kind};
use super::disk::{self, Write};
use super::{IS_SIMULATED, MONOTONIC_START, Machine, elapsed, is_crashing, preemption, random, threads, wall_clock};
use libc::{DIR, clockid_t, cpu_set_t, dirent64, iovec, off64_t, pid_t, size_t, ssize_t, timespec};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::{CStr, c_char, c_int, c_long, c_uint, c_void};
use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicPtr, Ordering};
use std::time::Duration;
use std::{mem, ptr, slice};

/// Defines functions with the C library's names. On the simulator's thread the body runs, and may answer with `Some`.
/// Otherwise the call goes to the real function, which a body can also name as `real::NAME`.
macro_rules! replace {
    ($($(#[$doc:meta])* fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty $body:block)*) => {
        $(
            $(#[$doc])*
            #[unsafe(no_mangle)]
            #[allow(unused_unsafe)]
            unsafe extern "C" fn $name($($argument: $type),*) -> $result {
                // SAFETY: callers keep to the function's contract in POSIX, so the pointers are valid for their
                // lengths.
                let simulated = || -> Option<$result> { unsafe { $body } };
                let answer = if IS_SIMULATED.get() { simulated() } else { None };
                // SAFETY: these are the caller's own arguments.
                answer.unwrap_or_else(|| unsafe { real::$name($($argument),*) })
            }
        )*

        mod real {
            use super::*;
            $(
                pub unsafe fn $name($($argument: $type),*) -> $result {
                    // Not a `OnceLock`, which would call `syscall`.
                    static ADDRESS: AtomicPtr<c_void> = AtomicPtr::new(ptr::null_mut());
                    // SAFETY: the name ends with a zero, and the C library's function has this signature.
                    unsafe {
                        if ADDRESS.load(Ordering::Relaxed).is_null() {
                            let name = concat!(stringify!($name), "\0");
                            ADDRESS.store(libc::dlsym(libc::RTLD_NEXT, name.as_ptr().cast()), Ordering::Relaxed);
                        }
                        type Function = unsafe extern "C" fn($($type),*) -> $result;
                        mem::transmute::<*mut c_void, Function>(ADDRESS.load(Ordering::Relaxed))($($argument),*)
                    }
                }
            )*
        }
    };
}

replace! {
    fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
        let now = match clock {
            libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => wall_clock(),
            _ => MONOTONIC_START + elapsed(),
        };
        *time = timespec { tv_sec: now.as_secs() as _, tv_nsec: now.subsec_nanos().into() };
        Some(0)
    }

    fn nanosleep(time: *const timespec, left: *mut timespec) -> c_int {
        Some(sleep(*time))
    }

    fn clock_nanosleep(clock: clockid_t, flags: c_int, time: *const timespec, left: *mut timespec) -> c_int {
        assert_eq!(flags, 0, "only a relative sleep is simulated");
        Some(sleep(*time))
    }

    fn getrandom(buffer: *mut c_void, length: size_t, flags: c_uint) -> ssize_t {
        for index in 0..length {
            *buffer.cast::<u8>().add(index) = random(|random| random.below(256)) as u8;
        }
        Some(length as ssize_t)
    }

    /// Used by `ring` for random numbers, and by locks to wait. On Linux, a variadic call passes integers as any other
    /// does.
    fn syscall(number: c_long, a: c_long, b: c_long, c: c_long, d: c_long, e: c_long, f: c_long) -> c_long {
        match (number, b as c_int & libc::FUTEX_CMD_MASK) {
            (libc::SYS_getrandom, _) => Some(getrandom(a as *mut c_void, b as size_t, c as c_uint) as c_long),
            (libc::SYS_futex, libc::FUTEX_WAIT | libc::FUTEX_WAIT_BITSET) => preemption::on_contention().then_some(0),
            _ => None,
        }
    }

    /// The locks of `parking_lot` and `dashmap` do this before they wait.
    fn sched_yield() -> c_int {
        preemption::on_contention().then_some(0)
    }

    /// Limits and the number of shards follow the processors, so every machine has one.
    fn sched_getaffinity(process: pid_t, size: size_t, processors: *mut cpu_set_t) -> c_int {
        ptr::write_bytes(processors.cast::<u8>(), 0, size);
        libc::CPU_SET(0, &mut *processors);
        Some(0)
    }

    fn write(fd: c_int, bytes: *const c_void, length: size_t) -> ssize_t {
        if coroutine::captures(fd, || slice::from_raw_parts(bytes.cast(), length)) {
            return Some(length as ssize_t);
        }
        before_write(fd, None, length)
    }

    fn writev(fd: c_int, parts: *const iovec, count: c_int) -> ssize_t {
        let parts = slice::from_raw_parts(parts, count as usize);
        // A short write is allowed, and callers continue with the rest.
        parts.iter().find(|part| part.iov_len > 0).map(|part| write(fd, part.iov_base, part.iov_len))
    }

    fn pwrite64(fd: c_int, bytes: *const c_void, length: size_t, offset: off64_t) -> ssize_t {
        before_write(fd, Some(offset as u64), length)
    }

    fn pwritev64(fd: c_int, parts: *const iovec, count: c_int, offset: off64_t) -> ssize_t {
        let length = slice::from_raw_parts(parts, count as usize).iter().map(|part| part.iov_len).sum();
        before_write(fd, Some(offset as u64), length)
    }

    fn ftruncate64(fd: c_int, length: off64_t) -> c_int {
        Machine::current()?.disk.lock().before_truncation(BorrowedFd::borrow_raw(fd), length as u64);
        None
    }

    /// The blocks are only counted as reserved: real ones would cost time and space.
    fn fallocate64(fd: c_int, mode: c_int, offset: off64_t, length: off64_t) -> c_int {
        let machine = Machine::current()?;
        let end = offset + length;
        assert_eq!(mode, 0, "only the default mode of fallocate is simulated");
        if disk::length_of(BorrowedFd::borrow_raw(fd))? >= end as u64 {
            return Some(0);
        }
        let is_full = machine.disk.lock().is_full;
        Some(if is_full { fail(libc::ENOSPC) } else { ftruncate64(fd, end) })
    }

    fn fsync(fd: c_int) -> c_int {
        if let Some(machine) = Machine::current().filter(|_| !is_crashing()) {
            machine.disk.lock().sync(BorrowedFd::borrow_raw(fd));
        }
        Some(0)
    }

    /// A journal's sync takes time, so that a crash can come between it and the write. Other callers may hold locks.
    fn fdatasync(fd: c_int) -> c_int {
        if coroutine::current_kind() == Some(Kind::Thread) {
            threads::wait_for_disk();
        }
        Some(fsync(fd))
    }

    fn statvfs64(path: *const c_char, space: *mut libc::statvfs64) -> c_int {
        let usable_bytes = Machine::current()?.disk.lock().usable_bytes();
        let result = real::statvfs64(path, space);
        let total = disk::TOTAL_BYTES / disk::BLOCK_BYTES;
        let usable = usable_bytes / disk::BLOCK_BYTES;
        let space = &mut *space;
        space.f_frsize = disk::BLOCK_BYTES;
        space.f_blocks = total;
        space.f_bfree = usable;
        space.f_bavail = usable;
        Some(result)
    }

    fn flock(fd: c_int, operation: c_int) -> c_int {
        let machine = Machine::current().filter(|_| operation != libc::LOCK_UN)?;
        machine.disk.lock().note_lock(BorrowedFd::borrow_raw(fd));
        None
    }

    /// Lists by name. The real order depends on the file system.
    fn readdir64(dir: *mut DIR) -> *mut dirent64 {
        LISTINGS.with_borrow_mut(|listings| {
            let listing = listings.entry(dir).or_insert_with(|| Listing { entries: sorted_entries(dir), next: 0 });
            listing.next += 1;
            *libc::__errno_location() = 0;
            Some(listing.entries.get_mut(listing.next - 1).map_or(ptr::null_mut(), ptr::from_mut))
        })
    }

    fn closedir(dir: *mut DIR) -> c_int {
        LISTINGS.with_borrow_mut(|listings| listings.remove(&dir));
        None
    }

    /// A journal aborts after a failed write. That ends only its machine's process.
    fn abort() -> ! {
        assert_eq!(coroutine::current_kind(), Some(Kind::Thread), "the process aborts");
        Machine::current()?.has_aborted.store(true, Ordering::Relaxed);
        coroutine::halt()
    }

    fn exit(code: c_int) -> ! {
        panic!("the process exits with {code}")
    }
}

thread_local! {
    static LISTINGS: RefCell<BTreeMap<*mut DIR, Listing>> = const { RefCell::new(BTreeMap::new()) };
}

struct Listing {
    entries: Vec<dirent64>,
    next: usize,
}

/// Ends the process without destructors, which would unwind the suspended coroutines.
pub fn exit_at_once(code: i32) -> ! {
    // SAFETY: the call takes a number, and does not return.
    unsafe { libc::_exit(code) }
}

/// Releases the lock of a descriptor that may have been closed since.
pub(super) fn unlock(fd: c_int, inode: u64) {
    // SAFETY: `stat64` is plain data, and both calls fail harmlessly on a closed descriptor.
    unsafe {
        let mut status: libc::stat64 = mem::zeroed();
        if libc::fstat64(fd, &mut status) == 0 && status.st_ino == inode {
            real::flock(fd, libc::LOCK_UN);
        }
    }
}

/// `None` lets the write go ahead. Without an offset it goes to the descriptor's position.
unsafe fn before_write(fd: c_int, offset: Option<u64>, length: size_t) -> Option<ssize_t> {
    // SAFETY: the caller is about to write to this descriptor, so it is open.
    let fd = unsafe { BorrowedFd::borrow_raw(fd) };
    let machine = Machine::current()?;
    if is_crashing() {
        return Some(length as ssize_t);
    }
    let write = machine.disk.lock().before_write(fd, offset, length as u64);
    (write == Write::NoSpace).then(|| fail(libc::ENOSPC) as ssize_t)
}

fn sleep(time: timespec) -> c_int {
    coroutine::block_on(tokio::time::sleep(Duration::new(time.tv_sec as u64, time.tv_nsec as u32)));
    0
}

fn fail(error: c_int) -> c_int {
    // SAFETY: each thread has an `errno` of its own.
    unsafe { *libc::__errno_location() = error };
    -1
}

unsafe fn sorted_entries(dir: *mut DIR) -> Vec<dirent64> {
    let mut entries = Vec::new();
    // SAFETY: `dir` is open. An entry has `d_reclen` bytes, which may be fewer than the struct's, and its name ends
    // with a zero.
    unsafe {
        while let Some(entry) = ptr::NonNull::new(real::readdir64(dir)) {
            let length = usize::from((*entry.as_ptr()).d_reclen).min(size_of::<dirent64>());
            let mut copy: dirent64 = mem::zeroed();
            ptr::copy_nonoverlapping(entry.as_ptr().cast::<u8>(), ptr::from_mut(&mut copy).cast(), length);
            entries.push(copy);
        }
        entries.sort_by(|a, b| CStr::from_ptr(a.d_name.as_ptr()).cmp(CStr::from_ptr(b.d_name.as_ptr())));
    }
    entries
}
