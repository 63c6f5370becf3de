//! Limits how many stories keep the processors busy at a time. Stories that mostly wait take no turn, and run beside
//! them.

use std::sync::{Condvar, Mutex};
use std::thread;

static TAKEN: Mutex<usize> = Mutex::new(0);
static ENDED: Condvar = Condvar::new();

/// Lasts until it is dropped. A story takes at most one.
#[derive(Debug)]
#[must_use]
pub struct Turn(());

/// Waits for a turn. There is one more than there are processors, since even a busy story waits at times.
pub fn take() -> Turn {
    let turns = 1 + thread::available_parallelism().map_or(2, usize::from);
    let taken = ENDED.wait_while(TAKEN.lock().expect("no panic under this lock"), |taken| *taken >= turns);
    *taken.expect("no panic under this lock") += 1;
    Turn(())
}

impl Drop for Turn {
    fn drop(&mut self) {
        *TAKEN.lock().expect("no panic under this lock") -= 1;
        ENDED.notify_one();
    }
}
