//! Casts our organisation's vote to hide members from each other.

use crate::ledgers::Ledgers;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_ledger::state_machine::SystemState;
use waybill_types::entry::SystemChange;

const TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Votes to hide members whenever our organisation may vote and has not, until members are hidden.
pub async fn run(ledgers: Ledgers) {
    let mut changes = ledgers.consensus.system_changed();
    let is_due = |system: &SystemState| {
        system.rules().can_hide_members()
            && system.roster().is_core(&ledgers.org)
            && system.votes_to_hide().all(|org| *org != ledgers.org)
    };
    while !ledgers.system().hides_members() {
        changes.borrow_and_update();
        if is_due(&ledgers.system()) {
            let voted = super::order(&ledgers, SystemChange::HideMembers(true), Instant::now() + TIMEOUT).await;
            tracing::debug!(?voted, "this organisation votes to hide members");
            sleep(RETRY_PAUSE).await;
        } else if changes.changed().await.is_err() {
            return;
        }
    }
}
