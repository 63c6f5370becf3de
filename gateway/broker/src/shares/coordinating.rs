//! This module answers gateways' requests about share groups. It runs on the coordinator, for its own gateway and for
//! the others.

use super::Shares;
use super::calls::{Acquisition, Call, Demand, Reply, Step};
use super::log;
use waybill_groups::settings::{OffsetReset, ShareSettings};
use waybill_groups::share::{Acknowledgement, Holder, ShareGroup};
use waybill_node::backup_ends;
use waybill_node::ledgers::Ledgers;
use waybill_protocol::error::Refusal;

impl Shares {
    pub(super) async fn answer(&self, call: Call) -> Reply {
        self.try_answer(call).await.unwrap_or_else(|refusal| match refusal {
            Refusal::UnknownGroup | Refusal::InvalidGroupId => Reply::NoGroup,
            _ => Reply::Unavailable,
        })
    }

    async fn try_answer(&self, Call { group: name, holder, step }: Call) -> Result<Reply, Refusal> {
        let groups = &self.groups;
        let settings = self.groups.share_settings(&name);
        match step {
            Step::Acquire(demand) => {
                let ledgers = self.ledgers.clone();
                let acquire =
                    move |group: &mut ShareGroup, now_ms| acquire(group, now_ms, &ledgers, &holder, demand, settings);
                let acquisition = groups.change_locks(&name, acquire).await?;
                if acquisition.partitions.iter().any(|acquired| !acquired.is_empty()) {
                    // Confirm that we are still the coordinator. One that has been replaced would deliver records that
                    // its successor has already confirmed as accepted.
                    groups.confirm_appointment().await?;
                }
                Ok(Reply::Acquired(acquisition))
            }
            Step::Acknowledge(partitions) => {
                let acknowledge = move |group: &mut ShareGroup, now_ms| {
                    let errors = partitions.iter().map(|(ledger, its)| {
                        group.acknowledge(now_ms, &holder.member_id, *ledger, its, &settings).map(|()| count(its)).err()
                    });
                    Reply::Acknowledged(errors.collect())
                };
                groups.change_shares(&name, acknowledge).await
            }
            Step::Report(partitions) => {
                let report = move |group: &mut ShareGroup, _| {
                    partitions.iter().for_each(|(ledger, unserved)| group.report(&holder, *ledger, unserved));
                };
                groups.change_locks(&name, report).await.map(|()| Reply::Done)
            }
            Step::Release => {
                groups.change_shares(&name, move |group, _| group.release(&holder)).await.map(|()| Reply::Done)
            }
        }
    }
}

fn acquire(
    group: &mut ShareGroup,
    now_ms: u64,
    ledgers: &Ledgers,
    holder: &Holder,
    demand: Demand,
    settings: ShareSettings,
) -> Acquisition {
    let Demand { partitions, mut budget, mut bytes_min, reads_committed } = demand;
    let mut logs: Vec<_> =
        partitions.iter().map(|wanted| (wanted, log::open(ledgers, wanted, reads_committed))).collect();
    let is_behind = logs.iter().any(|(wanted, log)| log.as_ref().is_none_or(|log| log.end() < wanted.end));
    let has_enough = bytes_min <= 1
        || logs.iter_mut().any(|(wanted, log)| {
            log.as_mut().is_some_and(|log| group.has_bytes(wanted.ledger, &mut **log, &mut bytes_min))
        });
    let acquired = logs.into_iter().map(|(wanted, log)| {
        let is_added = group.is_added(wanted.ledger, wanted.partition_count);
        let Some(mut log) = log.filter(|_| has_enough) else { return Vec::new() };
        let offset_reset = if wanted.is_early || is_added { OffsetReset::Earliest } else { settings.offset_reset };
        let backup_end = || backup_ends::of_partition(ledgers.organisation(), wanted.ledger);
        group.begin(now_ms, wanted.ledger, &mut *log, offset_reset, backup_end);
        group.acquire(
            now_ms,
            holder,
            wanted.ledger,
            &mut *log,
            &mut budget,
            &ShareSettings { offset_reset, ..settings },
        )
    });
    Acquisition { partitions: acquired.collect(), is_behind }
}

fn count(acknowledgements: &[Acknowledgement]) {
    for Acknowledgement { start, end, outcome } in acknowledgements {
        metrics::counter!("waybill_share_acknowledgements_total", "type" => <&str>::from(outcome))
            .increment(start.abs_diff(*end));
    }
}
