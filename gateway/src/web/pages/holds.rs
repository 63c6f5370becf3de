//! Everything that is on hold.

use super::{Page, Visit, batches};

pub(super) fn page(visit: &Visit) -> Page {
    Page::new("Holds", batches::list(visit, &batches::held(visit, None)))
}

pub(super) fn count(visit: &Visit) -> usize {
    batches::held(visit, None).iter().map(|held| held.holds.iter().count()).sum()
}
