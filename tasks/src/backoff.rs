//! This module provides exponential backoff with jitter.
//!
//! Each pause is randomly shortened by up to half, so that clients hit by the same failure do not all retry at once.

use ring::rand::{SecureRandom, SystemRandom};
use std::time::Duration;

/// The backoff state of one retry loop.
#[derive(Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    /// Creates a backoff whose pause starts at `first` and doubles up to `max`.
    pub fn new(first: Duration, max: Duration) -> Self {
        Backoff { first, max, next: first }
    }

    /// Restarts from the shortest pause. Call this after progress.
    pub fn reset(&mut self) {
        self.next = self.first;
    }

    /// The next pause, without jitter.
    pub fn whole_pause(&mut self) -> Duration {
        let whole = self.next.min(self.max);
        self.next = (whole * 2).min(self.max);
        whole
    }

    /// The next pause.
    pub fn pause(&mut self) -> Duration {
        let whole = self.whole_pause();
        let mut random = [0; 2];
        // No jitter if the random number generator fails.
        let cut = SystemRandom::new().fill(&mut random).map_or(0, |()| u32::from(u16::from_be_bytes(random)));
        whole - whole / 2 * cut / (1 << 16)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_limit_and_start_over_after_progress() {
        let ms = Duration::from_millis;
        let mut backoff = Backoff::new(ms(100), ms(400));
        for whole in [100, 200, 400, 400] {
            let pause = backoff.pause();
            assert!(pause > ms(whole / 2) && pause <= ms(whole), "{pause:?} of {whole} ms");
        }
        backoff.reset();
        assert!(backoff.pause() <= ms(100));
    }
}
