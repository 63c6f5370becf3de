//! Notifies subscribers of changes to topics and partitions, so that they need not poll.
//!
//! For new entries, watch [`ReplicaHandle::progress`](crate::replica::ReplicaHandle::progress).

use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::broadcast::{self, error::TryRecvError};
use waybill_ledger::state_machine::{SystemState, Topic};
use waybill_types::LedgerId;

/// A subscriber that is further behind is told that anything may have changed.
const BEHIND_MAX: usize = 1024;

/// What has changed since a subscriber last asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Changed {
    /// The ledgers that are affected. A ledger is listed when its replica starts or stops, has a new role, epoch,
    /// configuration, log start or erasure, or gets its first record or rewrite. It is also listed when a change of the
    /// system ledger concerns its partition, even if it has no replica here. Every change of the system ledger lists
    /// the system ledger too.
    Replicas(BTreeSet<LedgerId>),
    /// Topics, organisations, nodes or any replica may have changed. Every subscription starts with this.
    Anything,
}

impl Changed {
    /// Whether this ledger may have changed.
    pub fn concerns(&self, ledger: LedgerId) -> bool {
        match self {
            Changed::Replicas(ledgers) => ledgers.contains(&ledger),
            Changed::Anything => true,
        }
    }

    /// Adds further ledgers to the set of changed ones.
    pub fn and(mut self, further: impl IntoIterator<Item = LedgerId>) -> Self {
        if let Changed::Replicas(ledgers) = &mut self {
            ledgers.extend(further);
        }
        self
    }

    /// The existing topics that may have changed, in the order of their ids.
    pub fn topics<'a>(&self, system: &'a SystemState) -> Vec<&'a Arc<Topic>> {
        let Changed::Replicas(ledgers) = self else { return system.topics().collect() };
        let ids: BTreeSet<_> = ledgers.iter().map(|ledger| ledger.topic).collect();
        ids.into_iter().filter_map(|id| system.topic(id)).collect()
    }
}

/// Nothing has changed.
impl Default for Changed {
    fn default() -> Self {
        Changed::Replicas(BTreeSet::new())
    }
}

/// Publishes changes. `None` stands for [`Changed::Anything`].
#[derive(Clone, Debug)]
pub(crate) struct EventSender(broadcast::Sender<Option<LedgerId>>);

impl Default for EventSender {
    fn default() -> Self {
        EventSender(broadcast::Sender::new(BEHIND_MAX))
    }
}

impl EventSender {
    pub(crate) fn replica_changed(&self, ledger: LedgerId) {
        // There may be no subscriber.
        let _ = self.0.send(Some(ledger));
    }

    pub(crate) fn anything_changed(&self) {
        let _ = self.0.send(None);
    }

    pub(crate) fn subscribe(&self) -> TopicEvents {
        TopicEvents { events: self.0.subscribe(), changed: Some(Changed::Anything), _open: self.clone() }
    }
}

/// A subscription to a node's changes.
#[derive(Debug)]
pub struct TopicEvents {
    events: broadcast::Receiver<Option<LedgerId>>,
    changed: Option<Changed>,
    /// Keeps the channel open, so that the only possible error is a lagging subscriber.
    _open: EventSender,
}

impl TopicEvents {
    /// Waits for changes. Cancel-safe.
    pub async fn next(&mut self) -> Changed {
        loop {
            if let Some(changed) = self.take() {
                return changed;
            }
            let event = self.events.recv().await;
            self.note(event.ok().flatten());
        }
    }

    /// The changes so far, if there are any.
    pub fn take(&mut self) -> Option<Changed> {
        loop {
            match self.events.try_recv() {
                Err(TryRecvError::Empty | TryRecvError::Closed) => return self.changed.take(),
                event => self.note(event.ok().flatten()),
            }
        }
    }

    fn note(&mut self, event: Option<LedgerId>) {
        match (self.changed.get_or_insert_default(), event) {
            (Changed::Replicas(ledgers), Some(ledger)) => ledgers.extend([ledger]),
            (changed, _) => *changed = Changed::Anything,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::TopicId;

    #[test]
    fn changes_are_joined_and_a_subscriber_that_falls_behind_misses_none() {
        let sender = EventSender::default();
        let mut events = sender.subscribe();
        assert_eq!((events.take(), events.take()), (Some(Changed::Anything), None));
        let [first, second] = [0, 1].map(|partition| LedgerId::new(TopicId([1; 16]), partition));
        [first, second, first].into_iter().for_each(|ledger| sender.replica_changed(ledger));
        assert_eq!(events.take(), Some(Changed::Replicas([first, second].into())));
        sender.replica_changed(first);
        (0..BEHIND_MAX).for_each(|_| sender.replica_changed(second));
        assert_eq!((events.take(), events.take()), (Some(Changed::Anything), None));
    }
}
