//! This module lets the destruction of payloads wait for the writes that began before it, without holding up later
//! writes.

use parking_lot::Mutex;
use tokio::sync::watch;

/// The writes that are under way, in generations. Each [`earlier`](Self::earlier) begins a new one.
#[derive(Debug, Default)]
pub(crate) struct Writes(Mutex<Vec<watch::Sender<()>>>);

/// One write. It ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Write(#[expect(dead_code, reason = "only its drop matters")] watch::Receiver<()>);

impl Writes {
    pub fn begin(&self) -> Write {
        let mut generations = self.0.lock();
        if generations.is_empty() {
            generations.push(watch::Sender::new(()));
        }
        Write(generations[generations.len() - 1].subscribe())
    }

    /// Resolves when all writes that began before the call have ended.
    pub async fn earlier(&self) {
        let earlier = {
            let mut generations = self.0.lock();
            generations.retain(|generation| !generation.is_closed());
            let earlier = generations.clone();
            generations.push(watch::Sender::new(()));
            earlier
        };
        for generation in earlier {
            generation.closed().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn only_earlier_writes_are_waited_for_also_after_a_wait_was_given_up() {
        let writes = Writes::default();
        assert!(writes.earlier().now_or_never().is_some());
        let first = writes.begin();
        assert!(writes.earlier().now_or_never().is_none());
        let mut waiting = Box::pin(writes.earlier());
        assert!((&mut waiting).now_or_never().is_none());
        let _later = writes.begin();
        drop(first);
        assert!(waiting.now_or_never().is_some());
    }
}
