//! This module prints the results, as a table for people and as JSON for programs.

use std::fmt;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use waybill_compat_tests::process::{processor_time, resident_bytes, thread_time};

/// Processes are quiet if they take at most [`QUIET_TIME`] of a processor in so long. Idle Kafka brokers keep polling
/// each other.
const QUIET_WINDOW: Duration = Duration::from_millis(200);
const QUIET_TIME: Duration = Duration::from_millis(30);

/// A measurement under way.
pub struct Window {
    pids: Vec<u32>,
    load_pid: u32,
    started: Instant,
    network: Duration,
    load: Duration,
    compiling: Duration,
}

impl Window {
    /// Begins to count time, and the processor time of the network's processes and of this one.
    pub fn open(pids: &[u32]) -> Self {
        Self::open_with(pids, std::process::id())
    }

    /// The same where another process makes the load.
    pub fn open_with(pids: &[u32], load_pid: u32) -> Self {
        let network = processor_time_of(pids);
        let load = processor_time(load_pid);
        Self {
            pids: pids.to_vec(),
            load_pid,
            started: Instant::now(),
            network,
            load,
            compiling: compiling_time(&[pids, &[load_pid]].concat()),
        }
    }

    /// Ends the measurement of so many records, with so many bytes in their values.
    pub fn close(self, records: u64, bytes: u64) -> Rate {
        Rate {
            records,
            bytes,
            seconds: self.started.elapsed().as_secs_f64(),
            network_cpu_seconds: (processor_time_of(&self.pids) - self.network).as_secs_f64(),
            load_cpu_seconds: (processor_time(self.load_pid) - self.load).as_secs_f64(),
            // Java ends compilers that are idle.
            compiling_seconds: compiling_time(&[&self.pids[..], &[self.load_pid]].concat())
                .saturating_sub(self.compiling)
                .as_secs_f64(),
        }
    }
}

/// The processor time of Java's compilers in these processes.
pub fn compiling_time(pids: &[u32]) -> Duration {
    // HotSpot's `C1 CompilerThread0` and its like, of which Linux keeps 15 characters.
    pids.iter().map(|pid| thread_time(*pid, " CompilerThre")).sum()
}

/// How much in how long, and at what cost.
pub struct Rate {
    records: u64,
    bytes: u64,
    seconds: f64,
    network_cpu_seconds: f64,
    load_cpu_seconds: f64,
    compiling_seconds: f64,
}

impl std::ops::AddAssign for Rate {
    fn add_assign(&mut self, later: Rate) {
        self.records += later.records;
        self.bytes += later.bytes;
        self.seconds += later.seconds;
        self.network_cpu_seconds += later.network_cpu_seconds;
        self.load_cpu_seconds += later.load_cpu_seconds;
        self.compiling_seconds += later.compiling_seconds;
    }
}

impl Rate {
    /// How long it was measured.
    pub fn seconds(&self) -> f64 {
        self.seconds
    }

    /// The processor time of the network and of the load, in seconds for each gigabyte.
    pub fn cpu_seconds_per_gb(&self) -> [f64; 2] {
        [self.network_cpu_seconds, self.load_cpu_seconds].map(|seconds| seconds / self.gigabytes())
    }

    /// How many processors Java's compilers have kept busy, in brokers and load.
    pub fn compiling_share(&self) -> f64 {
        self.compiling_seconds / self.seconds
    }

    fn gigabytes(&self) -> f64 {
        self.bytes as f64 / 1e9
    }

    /// The network's processor time for each record, in milliseconds.
    pub fn cpu_ms_per_record(&self) -> f64 {
        self.network_cpu_seconds * 1e3 / self.records as f64
    }

    /// Millions of bytes of values in a second.
    pub fn mb_per_second(&self) -> f64 {
        self.bytes as f64 / 1e6 / self.seconds
    }

    fn records_per_second(&self) -> f64 {
        self.records as f64 / self.seconds
    }
}

struct RateRow {
    name: String,
    rate: Rate,
    resident_mb: f64,
}

struct LatencyRow {
    name: String,
    p50_ms: f64,
    p99_ms: f64,
    p999_ms: f64,
    max_ms: f64,
}

/// Everything that was measured.
pub struct Report {
    pid: u32,
    rates: Vec<RateRow>,
    latencies: Vec<LatencyRow>,
    cpu_seconds: f64,
    resident_mb_max: f64,
}

impl Report {
    /// An empty report about this process.
    pub fn new(pid: u32) -> Self {
        Self { pid, rates: Vec::new(), latencies: Vec::new(), cpu_seconds: 0.0, resident_mb_max: 0.0 }
    }

    /// Keeps a rate, and how large the network is now.
    pub fn rate(&mut self, name: &str, rate: Rate) {
        let resident_mb = megabytes(resident_bytes(self.pid));
        self.resident_mb_max = self.resident_mb_max.max(resident_mb);
        eprintln!("{name}: {:.0} MB/s", rate.mb_per_second());
        self.rates.push(RateRow { name: name.into(), rate, resident_mb });
    }

    /// Keeps the percentiles of these times.
    pub fn latency(&mut self, name: &str, mut times: Vec<Duration>) {
        let mut at = |share| percentile_ms(&mut times, share);
        let row =
            LatencyRow { name: name.into(), p50_ms: at(0.5), p99_ms: at(0.99), p999_ms: at(0.999), max_ms: at(1.0) };
        self.latencies.push(row);
    }

    /// Notes what the whole run has cost.
    pub fn finish(&mut self) {
        self.cpu_seconds = processor_time(self.pid).as_secs_f64();
        self.resident_mb_max = self.resident_mb_max.max(megabytes(resident_bytes(self.pid)));
    }

    /// The same as JSON, units in the names.
    pub fn to_json(&self) -> String {
        let rate = |RateRow { name, rate, resident_mb }: &RateRow| -> Value {
            json!({
                "name": name, "mb_per_second": rate.mb_per_second(), "records_per_second": rate.records_per_second(),
                "gigabytes": rate.gigabytes(), "seconds": rate.seconds, "resident_mb": resident_mb,
                "network_cpu_seconds": rate.network_cpu_seconds, "load_cpu_seconds": rate.load_cpu_seconds,
            })
        };
        let latency = |row: &LatencyRow| -> Value {
            json!({
                "name": row.name, "p50_ms": row.p50_ms, "p99_ms": row.p99_ms, "p999_ms": row.p999_ms, "max_ms": row.max_ms,
            })
        };
        let report = json!({
            "rates": self.rates.iter().map(rate).collect::<Vec<_>>(),
            "latencies": self.latencies.iter().map(latency).collect::<Vec<_>>(),
            "network_cpu_seconds": self.cpu_seconds, "resident_mb_max": self.resident_mb_max,
        });
        format!("{report:#}\n")
    }
}

/// The processor time that these processes have used together.
pub fn processor_time_of(pids: &[u32]) -> Duration {
    pids.iter().copied().map(processor_time).sum()
}

/// Waits until these processes are quiet. False if they are not at the limit.
pub fn await_quiet(pids: &[u32], limit: Duration) -> bool {
    // What one system has left to the kernel must not be written during another's turn.
    rustix::fs::sync();
    let started = Instant::now();
    while started.elapsed() < limit {
        let before = processor_time_of(pids);
        std::thread::sleep(QUIET_WINDOW);
        if processor_time_of(pids) - before <= QUIET_TIME {
            return true;
        }
    }
    false
}

/// The time that this share of the times does not exceed, in milliseconds.
pub fn percentile_ms(times: &mut [Duration], share: f64) -> f64 {
    let index = ((times.len() - 1) as f64 * share).round() as usize;
    times.select_nth_unstable(index).1.as_secs_f64() * 1e3
}

/// Millions of bytes.
pub fn megabytes(bytes: u64) -> f64 {
    bytes as f64 / 1e6
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{:<40} {:>8} {:>11} {:>16} {:>13} {:>8}",
            "", "MB/s", "records/s", "network CPU s/GB", "load CPU s/GB", "RSS MB"
        )?;
        for RateRow { name, rate, resident_mb } in &self.rates {
            let mb = rate.mb_per_second();
            let records = rate.records_per_second();
            let [network, load] = rate.cpu_seconds_per_gb();
            writeln!(f, "{name:<40} {mb:>8.0} {records:>11.0} {network:>16.1} {load:>13.1} {resident_mb:>8.0}")?;
        }
        writeln!(f, "\n{:<40} {:>8} {:>8} {:>8} {:>8}", "", "p50 ms", "p99 ms", "p99.9 ms", "max ms")?;
        for row in &self.latencies {
            let LatencyRow { name, p50_ms, p99_ms, p999_ms, max_ms } = row;
            writeln!(f, "{name:<40} {p50_ms:>8.2} {p99_ms:>8.2} {p999_ms:>8.2} {max_ms:>8.2}")?;
        }
        write!(
            f,
            "\nfour organisations in one process: {:.1} processor seconds, at most {:.0} MB resident",
            self.cpu_seconds, self.resident_mb_max
        )
    }
}
