//! Keeps clients from waiting in every request for a name that the organisation ledger is slow to bind.
//!
//! A pause covers only the names that were tried. If it covered all names, a client could write to another partner's
//! topic without binding its name. After a revocation, that client would go on writing to a new topic of our own.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long a name is not tried again after its binding has failed.
const PAUSE: Duration = Duration::from_secs(10);

/// The names whose binding has failed, each with the end of its pause.
#[derive(Default)]
pub(super) struct BindingPauses(Mutex<BTreeMap<String, Instant>>);

impl BindingPauses {
    /// Pauses the binding of these names, and forgets the pauses that are over.
    pub fn begin<'a>(&self, names: impl Iterator<Item = &'a str>, now: Instant) {
        let mut ends = self.0.lock();
        ends.retain(|_, end| now < *end);
        ends.extend(names.map(|name| (name.to_owned(), now + PAUSE)));
    }

    /// Whether the binding of this name is paused.
    pub fn has(&self, name: &str, now: Instant) -> bool {
        self.0.lock().get(name).is_some_and(|end| now < *end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_pauses_only_the_names_that_were_tried() {
        let pauses = BindingPauses::default();
        let now = Instant::now();
        pauses.begin(["orders"].into_iter(), now);
        assert!(pauses.has("orders", now + PAUSE / 2));
        assert!(!pauses.has("invoices", now));

        pauses.begin(["invoices"].into_iter(), now + PAUSE / 2);
        assert!(!pauses.has("orders", now + PAUSE));
        assert!(pauses.has("invoices", now + PAUSE));
    }
}
