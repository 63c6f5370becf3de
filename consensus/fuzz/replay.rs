//! Checks every run of a fuzz target, and replays a corpus.
//!
//! The fuzzer and each crate's tests include this file. It counts the memory that the allocator hands out to the thread
//! that runs the target.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::fs;
use std::path::Path;
use waybill_types::fuzzing::Target;

thread_local! {
    static HELD: Cell<isize> = const { Cell::new(0) };
    static PEAK: Cell<isize> = const { Cell::new(0) };
}

struct Counting;

fn count(bytes: isize) {
    // An exiting thread may free memory after its counters are destroyed.
    let _ = HELD.try_with(|held| {
        held.set(held.get() + bytes);
        PEAK.with(|peak| peak.set(peak.get().max(held.get())));
    });
}

// Only counts; every call is passed on.
#[allow(unsafe_code)]
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as isize);
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count(-(layout.size() as isize));
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// The most memory that `work` holds at a time, and its result.
pub fn peak_bytes<T>(work: impl FnOnce() -> T) -> (usize, T) {
    let before = HELD.with(Cell::get);
    PEAK.with(|peak| peak.set(before));
    let result = work();
    ((PEAK.with(Cell::get) - before).max(0) as usize, result)
}

/// Runs one input, and returns whether it was valid.
///
/// # Panics
/// If a property of the target does not hold, or if it took more memory than it may.
pub fn run(target: &Target, input: &[u8]) -> bool {
    let (held, understood) = peak_bytes(|| (target.run)(input));
    let (base, per_byte) = target.memory_bytes;
    let limit = base + per_byte * input.len();
    assert!(
        held <= limit,
        "{}: {held} bytes of memory for {} bytes of input, {limit} at most",
        target.name,
        input.len()
    );
    understood
}

/// Runs a target's seeds, which must all be valid, and every file of its corpus.
///
/// # Panics
/// As [`run`] does, and if there is no corpus.
#[allow(dead_code, reason = "the fuzzer has its own loop")]
pub fn replay(target: &Target, corpora: &Path) {
    for (number, seed) in (target.seeds)().iter().enumerate() {
        assert!(run(target, seed), "{}: seed {number} is not understood", target.name);
    }
    let corpus = corpora.join(target.name);
    let files = fs::read_dir(&corpus).unwrap_or_else(|error| panic!("{}: {error}", corpus.display()));
    let mut count = 0;
    for file in files {
        let path = file.expect("a directory's entry").path();
        // The last line of a failure's output says which file it was.
        eprintln!("{}", path.display());
        run(target, &fs::read(&path).expect("a readable file"));
        count += 1;
    }
    assert!(count > 0, "{}: no corpus", target.name);
}
