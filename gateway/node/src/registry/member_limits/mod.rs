//! Keeps members within what the core allows them.
//!
//! The system ledger has the limits, and refuses changes beyond them. A gateway checks first, since even a refused
//! entry stays on the ledger. The core measures the usage that only it can know, and both the core and the member get
//! an alert before a limit is reached.

mod measuring;

use crate::ledgers::Ledgers;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_ledger::state_machine::{SystemState, Topic, Usage};
use waybill_protocol::error::{Failure, Refusal};
use waybill_protocol::text::grouped;
use waybill_types::OrgId;
use waybill_types::entry::SystemChange;
use waybill_types::limits::Measure;

const LOOK_EVERY: Duration = Duration::from_secs(2);
/// How often a lasting alert is raised again, which is often enough to count as a repeat of the same alert.
const ALERT_AGAIN_AFTER: Duration = Duration::from_secs(3600);

/// Refuses a change that the system ledger would refuse for a member's limit.
pub(crate) fn check_change(ledgers: &Ledgers, change: &SystemChange) -> Result<(), Failure> {
    let Some(usage) = ledgers.system().exceeded_by(&ledgers.org, change) else { return Ok(()) };
    // Raise an alert too, since topics are also published in the background, where nobody sees the error.
    alert(ledgers, &usage);
    Err(Failure::new(Refusal::LimitReached, explain(&usage)))
}

/// The error for a change that passed [`check_change`] together with others, and came after them.
pub(crate) fn overtaken() -> Failure {
    Failure::new(Refusal::LimitReached, "this member has just reached a limit of the core: see `waybill network limit`")
}

/// Refuses new batches while the topic's owner, or we, take more of the core's ledgers than it allows. Producers retry,
/// as on a full disk.
pub fn check_room(ledgers: &Ledgers, topic: &Topic) -> Result<(), Failure> {
    if topic.is_at_home() {
        return Ok(());
    }
    let system = ledgers.system();
    let writer = (ledgers.org != topic.owner).then_some(&ledgers.org);
    let charged = std::iter::once(&topic.owner).chain(writer);
    let exceeded = charged.filter_map(|org| system.usage(org, Measure::LedgerBytes)).find(Usage::is_over);
    exceeded.map_or(Ok(()), |usage| {
        alert(ledgers, &usage);
        Err(Failure::new(Refusal::StoreUnavailable, explain(&usage)))
    })
}

/// The limits that concern an organisation: all members' in the core, and otherwise its own.
pub fn concerning(system: &SystemState, org: &OrgId) -> Vec<Usage> {
    let is_core = system.roster().is_core(org);
    let members = system.roster().organisations().filter(|member| is_core || *member == org);
    members.flat_map(|member| Measure::ALL.into_iter().filter_map(|measure| system.usage(member, measure))).collect()
}

/// Measures and raises alerts, until the node stops. `dir` is on the disk of its ledgers.
pub async fn run(ledgers: Ledgers, dir: PathBuf) {
    tokio::join!(measuring::run(&ledgers, &dir), raise_alerts(&ledgers));
}

async fn raise_alerts(ledgers: &Ledgers) {
    let mut changes = ledgers.consensus.system_changed();
    let watched = ledgers.clone();
    let checks = [Check::MemberNearLimit, Check::MemberOverLimit];
    let _watch = ledgers.consensus.findings().watch(&checks, move |finding| has_room(&watched.system(), finding));
    let mut alerted = BTreeMap::new();
    loop {
        changes.borrow_and_update();
        let before = std::mem::take(&mut alerted);
        for usage in concerning(&ledgers.system(), &ledgers.org).into_iter().filter(Usage::is_near) {
            let key = (usage.member.clone(), usage.measure, usage.is_over());
            let recent = before.get(&key).copied().filter(|at: &Instant| at.elapsed() < ALERT_AGAIN_AFTER);
            if recent.is_none() {
                alert(ledgers, &usage);
            }
            alerted.insert(key, recent.unwrap_or_else(Instant::now));
        }
        waybill_tasks::tick(LOOK_EVERY).await;
        if let Ok(Err(_)) = tokio::time::timeout(ALERT_AGAIN_AFTER, changes.changed()).await {
            return;
        }
    }
}

fn alert(ledgers: &Ledgers, usage: &Usage) {
    let check = if usage.is_over() { Check::MemberOverLimit } else { Check::MemberNearLimit };
    let finding = Finding::failed(check, Subject::Partner(usage.member.clone()));
    let finding = finding.with("measure", usage.measure).with("needed", usage.used).with("limit", usage.limit);
    let used = ledgers.system().usage(&usage.member, usage.measure).map_or(usage.used, |now| now.used);
    let refused = Some(usage.used.saturating_sub(used)).filter(|refused| *refused > 0);
    ledgers.consensus.findings().raise(refused.into_iter().fold(finding, |it, refused| it.with("refused", refused)));
}

/// Whether the member in an alert has left, or is clear of that limit now. A change that was refused must fit too.
fn has_room(system: &SystemState, finding: &Finding) -> bool {
    let Subject::Partner(member) = &finding.subject else { return false };
    let measure = Measure::ALL.into_iter().find(|measure| finding.has("measure", &measure.to_string()));
    let Some(measure) = measure else { return false };
    let Some(usage) = system.usage(member, measure) else { return true };
    if finding.kind == Check::MemberNearLimit.kind() {
        return !usage.is_near();
    }
    let refused = finding.value_of("refused").and_then(|refused| refused.parse().ok()).unwrap_or(0);
    !Usage { used: usage.used.saturating_add(refused), ..usage }.is_over()
}

fn explain(Usage { member, measure, used, limit }: &Usage) -> String {
    let (what, remedy) = match measure {
        Measure::Partitions => ("partitions in shared topics", "delete some, or ask"),
        Measure::SystemBytes => ("bytes on the system ledger", "ask"),
        Measure::LedgerBytes => ("bytes of the core's ledgers for its topics and batches", "ask"),
    };
    format!(
        "{member} needs {} {what}, and the core allows it {}: {remedy} the core to run `waybill network limit {member} {measure} AMOUNT`",
        grouped(*used),
        grouped(*limit)
    )
}
