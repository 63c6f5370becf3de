//! This module reports the figures of a run at a distance, and the ratios between them.

use std::fmt;
use std::time::Duration;

use serde_json::{Map, Value, json};

use super::Figures;

/// A measurement and one of its figures.
type Place = (&'static str, &'static str);

/// The first figure over the second.
const RATIOS: [(&str, Place, Place); 7] = [
    (
        "owner: acknowledgement, over no delay",
        ("owner-latency", "ms p50 acknowledged"),
        ("owner-latency", "ms p50 acknowledged without delay"),
    ),
    ("owner: Java's defaults, over no delay", ("owner-java", "MB/s"), ("owner-java", "MB/s without delay")),
    (
        "network: Java's defaults, 100 partitions over one",
        ("network-java", "MB/s on 100 partitions"),
        ("network-java", "MB/s"),
    ),
    ("owner: backlog, over MirrorMaker", ("owner-backlog", "MB/s"), ("mirror-backlog", "MB/s")),
    ("owner: lossy backlog, over MirrorMaker", ("owner-lossy", "MB/s"), ("mirror-lossy", "MB/s")),
    ("network: backlog, over MirrorMaker", ("network-backlog", "MB/s"), ("mirror-backlog", "MB/s")),
    ("network: lossy backlog, over MirrorMaker", ("network-lossy", "MB/s"), ("mirror-lossy", "MB/s")),
];

/// The results, in the order in which they were measured.
pub struct Table {
    round_trip: Duration,
    loss: f64,
    /// Linux's algorithm, which decides what loss costs.
    congestion_control: String,
    rows: Vec<(String, Result<Figures, String>)>,
}

impl Table {
    pub(super) fn new(round_trip: Duration, loss: f64) -> Self {
        let algorithm = std::fs::read_to_string("/proc/sys/net/ipv4/tcp_congestion_control");
        let congestion_control = algorithm.map_or_else(|_| "unknown".into(), |name| name.trim().into());
        Table { round_trip, loss, congestion_control, rows: Vec::new() }
    }

    pub(super) fn add(&mut self, name: &str, figures: Result<Figures, String>) {
        self.rows.push((name.into(), figures));
    }

    /// The same as it prints.
    pub fn to_json(&self) -> String {
        let row = |(name, figures): &(String, Result<Figures, String>)| match figures {
            Ok(figures) => (name.clone(), figures.iter().cloned().collect::<Value>()),
            Err(reason) => (name.clone(), json!({ "failed": reason })),
        };
        let all = json!({
            "round_trip_ms": self.round_trip.as_secs_f64() * 1e3, "loss": self.loss,
            "congestion_control": self.congestion_control,
            "figures": self.rows.iter().map(row).collect::<Map<_, _>>(),
            "comparisons": self.comparisons().into_iter().collect::<Value>(),
        });
        format!("{all:#}\n")
    }

    fn figure(&self, (measurement, figure): Place) -> Option<f64> {
        let figures = self.rows.iter().find(|(name, _)| name == measurement)?.1.as_ref().ok()?;
        figures.iter().find(|(name, _)| name == figure).map(|(_, value)| *value)
    }

    /// Those whose two figures were measured.
    fn comparisons(&self) -> Vec<(&'static str, f64)> {
        let [owner, mirror] =
            ["owner-latency", "mirror-latency"].map(|name| self.figure((name, "ms p50 at the partner")));
        let later =
            owner.zip(mirror).map(|(owner, mirror)| ("owner: ms at the partner after MirrorMaker", owner - mirror));
        let ratios =
            RATIOS.into_iter().filter_map(|(name, over, under)| Some((name, self.figure(over)? / self.figure(under)?)));
        later.into_iter().chain(ratios).collect()
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Table { round_trip, loss, congestion_control, rows } = self;
        writeln!(f, "round trip {round_trip:?}, {} % loss, TCP with {congestion_control}\n", loss * 100.0)?;
        for (name, figures) in rows {
            match figures {
                Ok(figures) => {
                    figures.iter().try_for_each(|(what, value)| writeln!(f, "{name:<16} {value:>9.2}  {what}"))?
                }
                Err(reason) => writeln!(f, "{name:<16}    failed  {reason}")?,
            }
        }
        self.comparisons().into_iter().try_for_each(|(name, value)| write!(f, "\n{name:<52} {value:>7.2}"))
    }
}
