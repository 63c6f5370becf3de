//! Compares models on synthetic weeks of exchange, and prints the table of `docs/detector.md`.
//!
//! Each model's threshold is set on the tuning seeds, so that it gives at most one false alarm a week for each organisation. Then
//! the model runs on the report's seeds. Arguments choose models by a part of their names. With `--tuning` the tuning seeds are
//! reported instead: use that while you change a model.

mod candidates;
mod scores;

use scores::Scores;
use std::time::Instant;
use waybill_detector::Window;
use waybill_detector::replay::{Exchange, Kind, Outcome, REPORT_SEEDS, TUNING_SEEDS};

const FALSE_ALARMS_A_WEEK: f64 = 1.0;

fn main() {
    let (flags, wanted): (Vec<_>, Vec<_>) = std::env::args().skip(1).partition(|word| word == "--tuning");
    let is_wanted = |name: &str| wanted.is_empty() || wanted.iter().any(|part| name.contains(part));
    let tuning: Vec<_> = TUNING_SEEDS.map(Exchange::generate).collect();
    let report: Vec<_> = if flags.is_empty() { REPORT_SEEDS } else { TUNING_SEEDS }.map(Exchange::generate).collect();
    println!("Synthetic data: {} organisations, {} incidents of each kind.\n", report.len(), 2 * report.len());
    println!(
        "| model | false alarms a week | found | night copy | stolen credential | slow exfiltration | looping consumer | broken transform |"
    );
    println!("|---|---|---|---|---|---|---|---|");
    let medians = [
        ("seasonal median, hours", &[Window::Hour][..]),
        ("seasonal median, hours and days", &[Window::Hour, Window::Day]),
    ];
    for (name, windows) in medians.into_iter().filter(|(name, _)| is_wanted(name)) {
        let run = |exchanges: &[Exchange], threshold| {
            let mut outcome = Outcome::default();
            exchanges.iter().for_each(|exchange| outcome.add(exchange, &exchange.detect(threshold, windows)));
            outcome
        };
        let tried: Vec<_> = (20..200).map(|step| f64::from(step) / 20.0).collect();
        let threshold = lowest(&tried, FALSE_ALARMS_A_WEEK, |threshold| run(&tuning, threshold));
        eprintln!("{name}: threshold {threshold}");
        print_row(name, &run(&report, threshold));
    }
    for (name, new) in candidates::ALL.into_iter().filter(|(name, _)| is_wanted(name)) {
        let started = Instant::now();
        let thresholds = Scores::of(&tuning, new).tune(FALSE_ALARMS_A_WEEK);
        print_row(name, &Scores::of(&report, new).outcome(thresholds));
        eprintln!("{name}: thresholds {thresholds:.3?}, {:.0?}", started.elapsed());
    }
}

/// The lowest of these ascending thresholds that keeps within the false alarms.
fn lowest(thresholds: &[f64], false_alarms_a_week: f64, run: impl Fn(f64) -> Outcome) -> f64 {
    let too_low = thresholds.partition_point(|threshold| run(*threshold).false_alarms_a_week() > false_alarms_a_week);
    thresholds.get(too_low).copied().unwrap_or(f64::INFINITY)
}

/// Each kind's cell has how many were found, and the median time until they were.
fn print_row(name: &str, outcome: &Outcome) {
    let cell = |kind| match &outcome.delays(Some(kind))[..] {
        [] => "0".to_owned(),
        delays => match delays[delays.len() / 2] {
            minutes @ ..120 => format!("{}, {minutes} min", delays.len()),
            minutes => format!("{}, {} h", delays.len(), (minutes + 30) / 60),
        },
    };
    let (false_alarms, found) = (outcome.false_alarms_a_week(), outcome.delays(None).len());
    println!("| {name} | {false_alarms:.2} | {found} | {} |", Kind::ALL.map(cell).join(" | "));
}
