//! This module holds the `Detector`, which follows all series of one organisation.
//!
//! Its caller adds amounts to the current hour and advances the time, and gets the anomalies in return.

use crate::history::History;
use crate::outlook::Context;
use crate::shortfall::{self, Shortfall};
use crate::watch::Watch;
use crate::{Excess, HOUR_MS, Range, SERIES_MAX, Series, Signal, Subject, Tally};
use std::collections::{BTreeMap, BTreeSet};
use waybill_types::codec::{Codec, DecodeError, Reader};

/// What a detector has learned, and the current hour so far.
#[derive(Clone, Debug, PartialEq)]
pub struct Detector {
    threshold: f64,
    /// The current hour, counted from 1970.
    hour: u64,
    hours_learned: u64,
    /// For how many hours each signal has been gathered.
    gathered_hours: BTreeMap<Signal, u64>,
    watches: BTreeMap<Series, Watch>,
}

/// An unusual value that the detector has found.
#[derive(Clone, Debug, PartialEq)]
pub struct Anomaly {
    /// The series that had the unusual value.
    pub series: Series,
    /// The start of the hour in which it occurred, in milliseconds since 1970.
    pub hour_ms: u64,
    /// The value, and what is usual.
    pub excess: Excess,
}

/// A series' amounts in the current hour, with the range that is usual for that hour.
#[derive(Clone, Debug, PartialEq)]
pub struct SeriesStatus {
    /// The series that is described.
    pub series: Series,
    /// The amounts of the current hour so far.
    pub tally: Tally,
    /// The usual range for the whole hour, or `None` while the series has too little history.
    pub usual: Option<Range>,
    /// The length of the series' history, in hours.
    pub history_hours: usize,
}

/// The error for a new series when the detector already follows [`SERIES_MAX`] series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Full;

impl Detector {
    /// Creates a detector without any history. A higher threshold gives fewer alerts: see
    /// [`THRESHOLD`](crate::THRESHOLD).
    pub fn new(threshold: f64, now_ms: u64) -> Self {
        Detector {
            threshold,
            hour: now_ms / HOUR_MS,
            hours_learned: 0,
            gathered_hours: BTreeMap::new(),
            watches: BTreeMap::new(),
        }
    }

    /// Creates a detector from past values, given as `(time_ms, series, value)` with one value per hour.
    ///
    /// Hours that are missing up to `now_ms` count as hours without activity. Signals that do not occur at all start to
    /// learn now.
    pub fn from_history(threshold: f64, mut values: Vec<(u64, Series, u64)>, now_ms: u64) -> Result<Self, Full> {
        let oldest_ms = now_ms.saturating_sub(crate::HISTORY_HOURS as u64 * HOUR_MS);
        values.retain(|(time_ms, ..)| (oldest_ms..=now_ms).contains(time_ms));
        values.sort_by_key(|(time_ms, ..)| *time_ms);
        let mut detector = Detector::new(threshold, values.first().map_or(now_ms, |(time_ms, ..)| *time_ms));
        let signals: BTreeSet<_> = values.iter().map(|(_, series, _)| series.signal).collect();
        let pass_until = |detector: &mut Detector, time_ms: u64| {
            (detector.hour + 1..=time_ms / HOUR_MS).for_each(|hour| drop(detector.advance(hour * HOUR_MS)));
        };
        for (time_ms, series, value) in values {
            pass_until(&mut detector, time_ms);
            let count = if series.signal.shape().is_mean() { Tally::MEAN_COUNT_MIN } else { 1 };
            detector.observe(&series, Tally { sum: value.saturating_mul(count), count })?;
        }
        pass_until(&mut detector, now_ms);
        detector.gathered_hours.retain(|signal, _| signals.contains(signal));
        Ok(detector)
    }

    /// Adds amounts to a series' current hour, and returns an anomaly if the new sum must be reported.
    pub fn observe(&mut self, series: &Series, tally: Tally) -> Result<Option<Anomaly>, Full> {
        let context = self.context(series);
        if !self.watches.contains_key(series) {
            self.begin(series, self.quiet_hours(series))?;
        }
        let excess = self.watches.get_mut(series).and_then(|watch| watch.add(tally, context));
        Ok(excess.map(|excess| Anomaly { series: series.clone(), hour_ms: self.hour * HOUR_MS, excess }))
    }

    /// Discards a series' history, so that it learns from scratch. Use this when its past says nothing about what is to
    /// come.
    pub fn restart(&mut self, series: &Series) -> Result<(), Full> {
        self.watches.remove(series);
        self.begin(series, 0)
    }

    /// Moves on to the hour of `now_ms`, and returns the means that were unusual in the hour that has ended. Any hours
    /// in between count as unknown, so call this at least once an hour.
    pub fn advance(&mut self, now_ms: u64) -> Vec<Anomaly> {
        let ended = self.hour;
        let hour = now_ms / HOUR_MS;
        let mut anomalies = Vec::new();
        // Tolerate a time in the previous hour, because a node that takes over may have a clock that is a little
        // behind.
        if hour == ended || hour + 1 == ended {
            return anomalies;
        }
        for (series, watch) in &mut self.watches {
            let context = Context { signal: series.signal, hour: ended, threshold: self.threshold };
            let excess = watch.close(context);
            anomalies.extend(excess.map(|excess| Anomaly { series: series.clone(), hour_ms: ended * HOUR_MS, excess }));
            if hour > ended {
                watch.skip(hour - ended - 1, series.signal);
            } else {
                // The clock was ahead, and has been corrected.
                watch.history.rewind((ended + 1 - hour) as usize);
            }
            watch.prepare(Context { hour, ..context });
        }
        self.watches.retain(|_, watch| !watch.history.has_lapsed());
        for signal in Signal::ALL {
            let hours = self.gathered_hours.entry(*signal).or_default();
            *hours = hours.saturating_add(1);
        }
        self.hour = hour;
        self.hours_learned = self.hours_learned.saturating_add(1);
        anomalies
    }

    /// The regular feeds that have stopped, or fallen far below their usual level, by the end of the last hour.
    pub fn shortfalls(&self) -> impl Iterator<Item = (&Series, Shortfall)> {
        self.feeds().filter_map(|(series, watch)| Some((series, shortfall::find(&watch.history)?)))
    }

    /// What each feed has delivered in the last hour that is complete, if that is known.
    pub fn last_hours(&self) -> impl Iterator<Item = (&Series, f64)> {
        self.feeds().filter_map(|(series, watch)| Some((series, watch.history.newest_first().next()??)))
    }

    fn feeds(&self) -> impl Iterator<Item = (&Series, &Watch)> {
        self.watches.iter().filter(|(series, _)| matches!(series.signal, Signal::SentBytes | Signal::WrittenBytes))
    }

    /// Marks what was reported about a series between these times as expected. Returns false if that changes nothing.
    pub fn expect(&mut self, series: &Series, first_ms: u64, last_ms: u64) -> bool {
        // A mean is reported in the hour after its own.
        let first = (first_ms / HOUR_MS).saturating_sub(series.signal.shape().is_mean().into());
        let context = self.context(series);
        self.watches.get_mut(series).is_some_and(|watch| watch.expect(first..=last_ms / HOUR_MS, context))
    }

    /// Forgets the series for which `keep` is false.
    pub fn retain(&mut self, keep: impl Fn(&Series) -> bool) {
        self.watches.retain(|series, _| keep(series));
    }

    /// Returns how many hours the detector has completed in its whole life.
    pub fn hours_learned(&self) -> u64 {
        self.hours_learned
    }

    /// Returns the current state of every series, sorted by series.
    pub fn statuses(&self) -> impl Iterator<Item = SeriesStatus> {
        self.watches.iter().map(|(series, watch)| SeriesStatus {
            series: series.clone(),
            tally: watch.current,
            usual: watch.usual(),
            history_hours: watch.history.hours(),
        })
    }

    /// Appends the detector's state, without its threshold, to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        (self.hour, self.hours_learned).encode(out);
        self.gathered_hours.encode(out);
        self.watches.encode(out);
    }

    /// Reads what [`Detector::encode`] has written. The threshold is not stored, so it may differ from the earlier one.
    pub fn decode(input: &mut Reader, threshold: f64) -> Result<Self, DecodeError> {
        let (hour, hours_learned): (u64, _) = Codec::decode(input)?;
        let (gathered_hours, mut watches): (_, BTreeMap<Series, Watch>) = Codec::decode(input)?;
        if hour >= u64::MAX / HOUR_MS || watches.len() > SERIES_MAX {
            return Err(DecodeError::Invalid("a detector's state is out of range"));
        }
        for (series, watch) in &mut watches {
            watch.prepare(Context { signal: series.signal, hour, threshold });
        }
        Ok(Detector { threshold, hour, hours_learned, gathered_hours, watches })
    }

    fn begin(&mut self, series: &Series, quiet_hours: usize) -> Result<(), Full> {
        if self.watches.len() >= SERIES_MAX {
            return Err(Full);
        }
        self.watches.insert(series.clone(), Watch::new(History::of_zeros(quiet_hours), self.context(series)));
        Ok(())
    }

    /// Returns for how many hours a new series is known to have been zero.
    ///
    /// A new topic or user has no such history and must be learned first. But if a known user or any partner starts to
    /// use a known topic, that can be reported as unusual at once.
    fn quiet_hours(&self, new: &Series) -> usize {
        if new.signal.shape().is_mean() {
            return 0;
        }
        let known_hours = |shares: &dyn Fn(&Series) -> bool| {
            let related = self.watches.iter().filter(|(series, _)| shares(series));
            related.map(|(_, watch)| watch.history.hours()).max().unwrap_or(0)
        };
        let mut hours = self.gathered_hours.get(&new.signal).map_or(0, |hours| *hours as usize);
        if new.topic.is_some() {
            hours = hours.min(known_hours(&|series| series.topic == new.topic));
        }
        if let Subject::User(_) = new.subject {
            hours = hours.min(known_hours(&|series| series.subject == new.subject));
        }
        hours
    }

    fn context(&self, series: &Series) -> Context {
        Context { signal: series.signal, hour: self.hour, threshold: self.threshold }
    }
}
