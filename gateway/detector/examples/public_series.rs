//! This example measures the detector on real traffic.
//!
//! It uses those series of the Numenta Anomaly Benchmark that count something, with the labels of the benchmark's
//! authors. The argument is a checkout of <https://github.com/numenta/NAB> (MIT licence; Ahmad, Lavin, Purdy and Agha,
//! 2017). Each counted thing stands for a record of 1 KiB from a partner.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use waybill_detector::{Detector, HOUR_MS, Series, Signal, Subject, THRESHOLD, Tally};
use waybill_types::calendar::parse_utc;

const RECORD_BYTES: u64 = 1024;
const WEEK: u64 = 7 * 24;
/// Alarms within this many hours are one alert to an operator.
const FOLD_HOURS: u64 = 24;
/// After how many hours the detector judges too much, and too little.
const LEARNING: [u64; 2] = [2 * WEEK, 3 * WEEK];

/// Counts by their hour since 1970.
type Hours = BTreeMap<u64, u64>;

fn main() -> Result<(), Box<dyn Error>> {
    let root = PathBuf::from(std::env::args_os().nth(1).ok_or("name a checkout of NAB")?);
    let labels: BTreeMap<String, Vec<[String; 2]>> =
        serde_json::from_slice(&fs::read(root.join("labels/combined_windows.json"))?)?;
    println!("{:<38} weeks  labelled  found  false: high  low  stops  found  median hours", "series");
    for (name, windows) in labels.iter().filter(|(name, _)| name.contains("nyc_taxi") || name.contains("Twitter")) {
        let hours = read(&root.join("data").join(name))?;
        let windows = windows.iter().map(|[first, last]| Ok(hour_of(first)?..=hour_of(last)?));
        report(name, &hours, &windows.collect::<Result<Vec<_>, Box<dyn Error>>>()?)?;
    }
    Ok(())
}

fn report(name: &str, hours: &Hours, windows: &[RangeInclusive<u64>]) -> Result<(), Box<dyn Error>> {
    let (first, last) = hours.keys().next().zip(hours.keys().next_back()).ok_or("an empty series")?;
    let mut detector = Detector::new(THRESHOLD, first * HOUR_MS);
    let mut alarms = [vec![], vec![]];
    let mut stops = vec![];
    for hour in *first..*last {
        // The labels have hardly a feed that stops, so a copy of the detector sees one stop, at a different hour of
        // each day.
        if hour > first + LEARNING[1] && hour % 25 == 0 {
            let mut copy = detector.clone();
            stops.push((0..48).find(|after| step(&mut copy, hour + after, 0)[1]).map(|after| after + 1));
        }
        let found = step(&mut detector, hour, hours.get(&hour).copied().unwrap_or(0));
        alarms.iter_mut().zip(found).for_each(|(alarms, is_found)| alarms.extend(is_found.then_some(hour)));
    }

    let judged: Vec<_> = windows.iter().filter(|window| *window.start() >= first + LEARNING[0]).collect();
    let found = judged.iter().filter(|window| alarms.iter().flatten().any(|hour| window.contains(hour))).count();
    let [high, low] = alarms.map(|mut alarms| {
        alarms.retain(|hour| !windows.iter().any(|window| window.contains(hour)));
        alarms.dedup_by(|later, earlier| *later < *earlier + FOLD_HOURS);
        alarms.len()
    });
    let mut delays: Vec<_> = stops.iter().flatten().collect();
    delays.sort();
    let median = delays.get(delays.len() / 2).map_or("-".into(), ToString::to_string);
    let weeks = (last - first - LEARNING[0]) as f64 / WEEK as f64;
    let labelled = judged.len();
    let stops = stops.len();
    let stops_found = delays.len();
    println!("{name:<38} {weeks:5.1} {labelled:9} {found:6} {high:12} {low:4} {stops:6} {stops_found:6} {median:>13}");
    Ok(())
}

/// Runs an hour. Returns whether it had too much, and whether too little.
fn step(detector: &mut Detector, hour: u64, count: u64) -> [bool; 2] {
    let series = Series { subject: Subject::Topic, topic: None, signal: Signal::SentBytes };
    let is_high = matches!(detector.observe(&series, Tally::of(count * RECORD_BYTES)), Ok(Some(_)));
    detector.advance((hour + 1) * HOUR_MS);
    [is_high, detector.shortfalls().next().is_some()]
}

fn read(file: &Path) -> Result<Hours, Box<dyn Error>> {
    let mut hours = Hours::new();
    for line in fs::read_to_string(file)?.lines().skip(1) {
        let (time, count) = line.split_once(',').ok_or("a line without a comma")?;
        *hours.entry(hour_of(time)?).or_default() += count.trim().parse::<u64>()?;
    }
    Ok(hours)
}

/// Of a time such as `2014-10-30 15:30:00`.
fn hour_of(time: &str) -> Result<u64, Box<dyn Error>> {
    let minute = time.get(..16).map(|minute| format!("{}Z", minute.replace(' ', "T")));
    Ok(minute.as_deref().and_then(parse_utc).ok_or_else(|| format!("{time:?} is not a time"))? / HOUR_MS)
}
