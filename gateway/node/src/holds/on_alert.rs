//! Places the holds that topics ask for with `waybill.hold.on.alert`.
//!
//! The leader of the organisation ledger does this. It decides from the ledgers alone, so another node can take over at
//! any point.

use super::{HoldScope, place};
use crate::ledgers::{Changes, Ledgers};
use crate::policy::settings::hold_on_alert;
use std::time::Duration;
use tokio::time::sleep;
use waybill_ledger::findings::Subject;
use waybill_ledger::organisation::alerts::Alert;
use waybill_types::{OrgId, TopicId};

/// The detector's features that can lead to a hold. Both measure volume, because slowness is no reason to pause a
/// partner.
const FEATURES: [&str; 2] = ["pulled_bytes", "sent_bytes"];
/// An alert that has not been repeated for this long places no hold, for instance when the setting has just been turned
/// on.
const RECENT_MS: u64 = 10 * 60_000;
/// How long a released partner may catch up before an alert from before the release holds it again.
const GRACE_MS: u64 = 60 * 60_000;
/// The pause between two checks of the alerts. The organisation's ledger changes with every commit of a consumer group.
const PAUSE: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Follows the organisation's alerts until the node stops.
pub async fn run(ledgers: Ledgers) {
    let mut alerts = Changes::of(&ledgers);
    let mut system = ledgers.consensus.system_changed();
    loop {
        let leads = ledgers.consensus.organisation_status().current().leads();
        if leads && !place_due(&ledgers).await {
            sleep(RETRY_PAUSE).await;
            continue;
        }
        waybill_tasks::tick(PAUSE).await;
        tokio::select! {
            () = alerts.next() => {}
            Ok(()) = system.changed() => {}
        }
    }
}

/// Places the holds that current alerts ask for. Returns false if any must be tried again.
async fn place_due(ledgers: &Ledgers) -> bool {
    let now_ms = ledgers.now_ms();
    let current: Vec<_> =
        ledgers.organisation().alerts(|all| all.iter().filter(|alert| is_current(alert, now_ms)).cloned().collect());
    let mut is_done = true;
    for alert in &current {
        let Some((topic, partner, scope)) = due(ledgers, alert) else { continue };
        // Keep the reason vague: every organisation can read it, and the detector's findings are ours alone.
        let reason = format!("unusual behaviour (alert {})", alert.id);
        if let Err(error) = place(ledgers, topic, partner, scope, &reason, "waybill.hold.on.alert").await {
            tracing::warn!(alert = alert.id, %partner, %error, "the hold that an alert asks for is not placed yet");
            is_done = false;
        }
    }
    is_done
}

fn is_current(alert: &Alert, now_ms: u64) -> bool {
    alert.expected.is_none()
        && now_ms.saturating_sub(alert.last_ms) < RECENT_MS
        && alert.finding.unusual.as_ref().is_some_and(|unusual| FEATURES.contains(&unusual.feature.as_str()))
}

/// The hold that an alert asks for, if it is not in force yet.
fn due<'a>(ledgers: &Ledgers, alert: &'a Alert) -> Option<(TopicId, &'a OrgId, HoldScope)> {
    let Subject::Partner(partner) = &alert.finding.subject else { return None };
    let system = ledgers.system();
    let topic =
        system.topic(alert.finding.topic?).filter(|topic| topic.owner == ledgers.org && topic.owner != *partner)?;
    let scope = hold_on_alert(&topic.policy.settings)?;
    let goes_on =
        |operation: &_| topic.grants(partner, *operation, ledgers.now_ms()) && !topic.is_held(partner, *operation);
    let is_due = scope.operations().iter().any(goes_on) && !is_answered(alert, topic.hold_ended_ms(partner));
    is_due.then_some((topic.id, partner, scope))
}

/// Whether an operator who ended a hold at this time has thereby decided about the alert.
fn is_answered(alert: &Alert, ended_ms: Option<u64>) -> bool {
    ended_ms.is_some_and(|ended_ms| alert.first_ms <= ended_ms && alert.last_ms < ended_ms + GRACE_MS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_ledger::findings::{Finding, UNUSUAL, Unusual};
    use waybill_ledger::organisation::alerts::Expected;

    fn alert(feature: &str, first_ms: u64, last_ms: u64) -> Alert {
        let finding = Finding {
            kind: UNUSUAL.into(),
            subject: Subject::Partner(OrgId::new("globex").unwrap()),
            topic: None,
            unusual: Some(Unusual { feature: feature.into(), value: 9.0, usual_low: 0.0, usual_high: 1.0 }),
            summary: String::new(),
            evidence: Vec::new(),
        };
        Alert { id: 1, finding, first_ms, last_ms, count: 1, expected: None, course: <_>::default() }
    }

    #[test]
    fn only_a_recent_unexpected_alert_about_volume_holds_a_partner() {
        let copying = alert("pulled_bytes", 0, 5);
        assert!(is_current(&copying, RECENT_MS) && !is_current(&copying, RECENT_MS + 5));
        assert!(!is_current(&alert("receive_delay_ms", 0, 5), 5));
        assert!(!is_current(&Alert { expected: Some(Expected { by: "alice".into(), at_ms: 5 }), ..copying }, 5));
    }

    #[test]
    fn a_release_answers_earlier_alerts_for_an_hour_and_no_new_one() {
        let is_answered = |first_ms, last_ms| is_answered(&alert("sent_bytes", first_ms, last_ms), Some(100));
        assert!(is_answered(0, 0) && is_answered(0, GRACE_MS));
        assert!(!is_answered(0, 100 + GRACE_MS) && !is_answered(101, 101));
    }
}
