//! This module runs the detector's rounds. A round gathers the amounts of all nodes, judges them, and stores what was
//! learned.

use super::ledgers::Tail;
use super::store::Stamp;
use super::{Detection, RETRY_PAUSE, Series, Signal, Subject, Tally, failed, findings, import, siblings};
use crate::alerts::Alerts;
use waybill_types::access::PartnerOperation;

use std::sync::Arc;
use std::time::Instant;
use waybill_detector::{Detector, HOUR_MS};
use waybill_ledger::findings::Watch;
use waybill_tasks::{Failed, spawn_blocking};

/// Runs a node's rounds. Whatever may block or panic runs on a blocking thread.
pub(super) struct Rounds {
    detection: Arc<Detection>,
    /// The earliest time for the next transfer of the state. The state may be large, so a failed transfer is not
    /// retried at once.
    next_transfer: Instant,
}

impl Rounds {
    pub fn new(detection: Arc<Detection>) -> Self {
        Rounds { detection, next_transfer: Instant::now() }
    }

    /// Runs one round, if this node is the Raft leader of the organisation's ledger and therefore its detector. An
    /// error means that some blocking work has panicked.
    pub async fn run(&mut self) -> Result<(), Failed> {
        let node = self.detection.naming.ledgers.consensus.clone();
        let stored = self.blocking(import::if_there).await?;
        if !node.organisation_status().current().leads() {
            return self.step_down().await;
        }
        let (stamps, amounts) = siblings::gather(&node).await;
        if let Some(&(sibling, _)) = stamps.iter().filter(|(_, stamp)| *stamp > stored).max_by_key(|(_, stamp)| *stamp)
            && Instant::now() >= self.next_transfer
        {
            let state = siblings::fetch(&node, sibling).await;
            let kept = self.blocking(move |detection| detection.store.keep(&state?)).await?;
            self.transferred(kept);
        }
        let stored = self.blocking(move |detection| judge(detection, amounts)).await?;
        for (sibling, _) in stamps.into_iter().filter(|(_, stamp)| *stamp < stored) {
            if Instant::now() >= self.next_transfer {
                let state = self.blocking(|detection| detection.store.read()).await?;
                self.transferred(async { siblings::hand_over(&node, sibling, state?).await }.await);
            }
        }
        Ok(())
    }

    /// Stops detecting here, and stores the state with the current hour for the node that takes over.
    pub async fn step_down(&self) -> Result<(), Failed> {
        self.blocking(|detection| {
            if let Some(mut active) = detection.active.lock().take() {
                active.save(detection, detection.naming.ledgers.now_ms());
            }
        })
        .await
    }

    fn transferred(&mut self, outcome: std::io::Result<()>) {
        if let Err(error) = outcome {
            failed("the detector's state was not copied between two of our nodes", error);
            self.next_transfer = Instant::now() + RETRY_PAUSE;
        }
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Detection) -> T + Send + 'static,
    ) -> Result<T, Failed> {
        let detection = self.detection.clone();
        spawn_blocking("detector", move || work(&detection)).await
    }
}

/// Returns the stamp of the state that is stored afterwards.
fn judge(detection: &Detection, mut amounts: Vec<(Series, Tally)>) -> Stamp {
    let now_ms = detection.naming.ledgers.now_ms();
    let mut slot = detection.active.lock();
    // Take the state out of the slot, so that a panic leaves no half-changed state behind. Discard it if a better state
    // has been imported or fetched.
    let running = slot.take().filter(|active| active.stamp >= detection.store.stamp());
    let mut active = running.unwrap_or_else(|| Active::start(detection, now_ms));
    amounts.extend(detection.take());
    active.tail.read(&mut amounts);
    if active.judge(detection, amounts, now_ms) {
        active.save(detection, now_ms);
    }
    *slot = Some(active);
    detection.store.stamp()
}

/// The detector while it runs on this node.
pub(super) struct Active {
    pub detector: Detector,
    /// The stamp that the state had when it was loaded or last saved.
    stamp: Stamp,
    tail: Tail,
    gauges: Gauges,
    is_full: bool,
    /// When it began to run here, in milliseconds since 1970.
    started_ms: u64,
    /// Ends the alerts about low feeds, by what the last hour has brought.
    shortfall_watch: Option<Watch>,
}

impl Active {
    fn start(detection: &Detection, now_ms: u64) -> Self {
        let Detection { store, settings, .. } = detection;
        let new = || (Stamp::default(), Detector::new(settings.threshold, now_ms));
        let (stamp, detector) = store.load().unwrap_or_else(new);
        if detection.naming.ledgers.consensus.organisation_size() > 1 {
            tracing::info!(hours_learned = detector.hours_learned(), "this node is the organisation's detector");
        }
        let tail = Tail::new(detection.naming.ledgers.consensus.clone());
        Active {
            detector,
            stamp,
            tail,
            gauges: Gauges::default(),
            is_full: false,
            started_ms: now_ms,
            shortfall_watch: None,
        }
    }

    /// Feeds one round's amounts to the detector, and raises alerts. Returns whether the detector has learned something
    /// that should be stored.
    fn judge(&mut self, detection: &Detection, amounts: Vec<(Series, Tally)>, now_ms: u64) -> bool {
        let system = detection.naming.ledgers.system();
        let alerts = Alerts::new(detection.naming.ledgers.clone());
        let hours_before = self.detector.hours_learned();
        let mut dropped = 0;
        let has_new_marks = findings::learn_expected(&detection.naming.ledgers, &mut self.detector);
        let mut anomalies = self.detector.advance(now_ms);
        let is_new_hour = self.detector.hours_learned() != hours_before;
        if is_new_hour {
            self.detector.retain(|series| !series.topic.is_some_and(|topic| system.is_deleted(topic)));
            self.report_shortfalls(detection, now_ms);
        }
        for (series, tally) in amounts {
            // An eager partner pulls whatever is sent, which says nothing about its reading, now or once the topic is
            // lazy.
            let is_lazy = || series.topic.and_then(|topic| system.topic(topic)).is_some_and(|topic| topic.is_lazy());
            let observed = if series.signal == Signal::PulledBytes && !is_lazy() {
                self.detector.restart(&series).map(|()| None)
            } else {
                self.detector.observe(&series, tally)
            };
            match observed {
                Ok(anomaly) => anomalies.extend(anomaly),
                Err(_) => dropped += 1,
            }
        }
        anomalies.iter().for_each(|anomaly| alerts.raise(findings::of(anomaly, &detection.naming)));
        metrics::counter!("waybill_detector_dropped_total").increment(dropped);
        if dropped > 0 && !std::mem::replace(&mut self.is_full, true) {
            tracing::warn!(limit = waybill_detector::SERIES_MAX, "the detector is full, and ignores further series");
        }
        self.gauges.show(&self.detector);
        is_new_hour || has_new_marks
    }

    /// Raises a finding for each feed with unusually little traffic. It skips periods that this node has partly missed,
    /// and partners whose access has ended.
    fn report_shortfalls(&mut self, Detection { naming, .. }: &Detection, now_ms: u64) {
        let system = naming.ledgers.system();
        let us = &naming.ledgers.org;
        let mut low = Vec::new();
        for (series, shortfall) in self.detector.shortfalls() {
            low.push(series);
            let Some(topic) = series.topic.and_then(|id| system.topic(id)) else { continue };
            let is_wanted = match &series.subject {
                Subject::Partner(sender) => {
                    system.roster().part(sender).is_some()
                        && topic.allows(sender, PartnerOperation::Write, now_ms)
                        && topic.allows(us, PartnerOperation::Read, now_ms)
                }
                _ => true,
            };
            if is_wanted && self.started_ms + (shortfall.hours as u64) * HOUR_MS <= now_ms {
                naming.ledgers.consensus.findings().raise(findings::of_shortfall(series, shortfall, naming));
            }
        }
        self.shortfall_watch = Some(findings::watch_shortfalls(&self.detector, &low, naming));
    }

    fn save(&mut self, detection: &Detection, now_ms: u64) {
        if self.stamp == Stamp::default() && self.detector.statuses().next().is_none() {
            return;
        }
        let saved_ms = now_ms.max(self.stamp.saved_ms.saturating_add(1));
        self.stamp = Stamp { hours_learned: self.detector.hours_learned(), saved_ms, ..self.stamp };
        if let Err(error) = detection.store.save(self.stamp, &self.detector) {
            failed("the detector's state was not stored", error);
        }
    }
}

/// This detector's contribution to the gauges. The gauges are incremented and not set, because `waybill dev` has
/// several detectors in one process.
#[derive(Default)]
struct Gauges([f64; 3]);

impl Gauges {
    fn show(&mut self, detector: &Detector) {
        let mut values = [1.0, 0.0, 0.0];
        detector.statuses().for_each(|status| values[if status.usual.is_some() { 1 } else { 2 }] += 1.0);
        self.set(values);
    }

    fn set(&mut self, values: [f64; 3]) {
        let before = std::mem::replace(&mut self.0, values);
        metrics::gauge!("waybill_detector_active").increment(values[0] - before[0]);
        metrics::gauge!("waybill_detector_series", "state" => "judged").increment(values[1] - before[1]);
        metrics::gauge!("waybill_detector_series", "state" => "learning").increment(values[2] - before[2]);
    }
}

impl Drop for Gauges {
    fn drop(&mut self) {
        self.set([0.0; 3]);
    }
}
