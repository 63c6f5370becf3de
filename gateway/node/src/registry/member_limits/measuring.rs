//! Reports to the system ledger how much a core node holds of each member's ledgers.
//!
//! Every report is a ledger entry, so one is made only when the amount has changed enough to matter.

use super::LOOK_EVERY;
use crate::ledgers::{Ledgers, ORDERED_WITHIN};
use crate::log_limiter::LogLimiter;
use crate::registry::{self, reaches_system};
use std::error::Error;
use std::path::Path;
use tokio::time::Instant;
use waybill_ledger::state_machine::Usage;
use waybill_storage::files::DiskSpace;
use waybill_tasks::blocking;
use waybill_types::entry::SystemChange;
use waybill_types::limits::{Measure, MeasureMember};

/// By default one member may fill this fraction of the disk. A fixed size would stop a busy member of a large network,
/// or not protect a small one.
const DISK_SHARES: u64 = 4;
/// A change by this fraction of the limit is worth an entry.
const STEPS: u64 = 16;
/// The pause after measuring, as a multiple of how long that took.
const REST: u32 = 100;

pub(super) async fn run(ledgers: &Ledgers, dir: &Path) {
    let node = &ledgers.consensus;
    let mut changes = node.system_changed();
    let failures = LogLimiter::default();
    let mut measured_revision = None;
    let has_members = || {
        let system = ledgers.system();
        let roster = system.roster();
        system.rules().bound_organisations()
            && roster.is_core(&ledgers.org)
            && roster.organisations().any(|org| roster.is_member(org))
    };
    loop {
        while !has_members() {
            if changes.changed().await.is_err() {
                return;
            }
        }
        waybill_tasks::tick(LOOK_EVERY).await;
        let revision = Some(node.global().revision());
        if revision == measured_revision || !node.organisation_status().current().leads() || !reaches_system(ledgers) {
            continue;
        }
        match measure(ledgers, dir).await {
            Ok(()) => measured_revision = revision,
            Err(error) => {
                if let Some(count) = failures.due((), Instant::now()) {
                    tracing::warn!(%error, count, "the size of members' ledgers cannot be recorded now");
                }
            }
        }
    }
}

async fn measure(ledgers: &Ledgers, dir: &Path) -> Result<(), Box<dyn Error + Send + Sync>> {
    let global = ledgers.consensus.global().clone();
    let began = Instant::now();
    let held = blocking(move || global.bytes_by_organisation()).await?;
    let rest = began.elapsed() * REST;
    let disk_bytes = DiskSpace::of(dir)?.total_bytes;
    let system = ledgers.system();
    for (member, used) in held {
        let Some(usage) = system.usage(&member, Measure::LedgerBytes) else { continue };
        if let Some(news) = news(system.measured_by(&ledgers.org, &member), Usage { used, ..usage }, disk_bytes) {
            let ordered = registry::order(ledgers, SystemChange::MeasureMember(news), Instant::now() + ORDERED_WITHIN);
            ordered.await.map_err(|failure| failure.into_parts().1)?;
        }
    }
    tokio::time::sleep(rest).await;
    Ok(())
}

/// Returns the measurement to report, if it differs enough from `last`. `now` has what we hold, and the limit in force.
fn news(last: Option<&MeasureMember>, now: Usage, disk_bytes: u64) -> Option<MeasureMember> {
    // A member that is large when it is first measured, as at an upgrade, gets room to grow.
    let least_room = last.map_or(now.used.saturating_mul(2), |last| last.room_bytes);
    let room_bytes = least_room.max(disk_bytes / DISK_SHARES);
    let before = Usage { used: last.map_or(0, |last| last.held_bytes), ..now.clone() };
    // The step also grows with the usage, or a tiny limit would make every block worth an entry.
    let step = now.limit.min(room_bytes).max(before.used) / STEPS;
    let is_news = now.used.abs_diff(before.used) > step
        || now.is_over() != before.is_over()
        || last.is_some_and(|last| room_bytes - last.room_bytes > last.room_bytes / STEPS);
    is_news.then_some(MeasureMember { member: now.member, held_bytes: now.used, room_bytes })
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::OrgId;

    #[test]
    fn the_core_speaks_of_a_member_only_when_that_matters() {
        let member = OrgId::new("initech").unwrap();
        let figures = |(held_bytes, room_bytes)| MeasureMember { member: member.clone(), held_bytes, room_bytes };
        for (case, last, used, limit, disk_bytes, said) in [
            ("small", None, 100, Usage::UNSTATED, 6400, None),
            ("growing", None, 101, Usage::UNSTATED, 6400, Some((101, 1600))),
            ("large at the upgrade", None, 2000, Usage::UNSTATED, 6400, Some((2000, 4000))),
            ("room does not grow with use", Some((2000, 4000)), 3000, 4000, 6400, Some((3000, 4000))),
            ("others have less room", None, 50, 160, 6400, Some((50, 1600))),
            ("hardly changed", Some((1500, 1600)), 1600, 1600, 6400, None),
            ("just over", Some((1600, 1600)), 1601, 1600, 6400, Some((1601, 1600))),
            ("just cut", Some((1601, 1600)), 1600, 1600, 6400, Some((1600, 1600))),
            ("a limit of nothing", Some((800, 1600)), 810, 0, 6400, None),
            ("a larger disk", Some((1601, 1600)), 1601, 1600, 8000, Some((1601, 2000))),
        ] {
            let now = Usage { member: member.clone(), measure: Measure::LedgerBytes, used, limit };
            assert_eq!(news(last.map(figures).as_ref(), now, disk_bytes), said.map(figures), "{case}");
        }
    }
}
