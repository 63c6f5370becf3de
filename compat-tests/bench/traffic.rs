//! This module measures what nodes send to each other, as the kernel counts it. Needs `ss`, of Debian's `iproute2`.

use std::collections::BTreeMap;
use std::process::Command;

use waybill_compat_tests::command;
use waybill_compat_tests::wait::LIMIT;

/// IPv4, and TCP with timestamps.
const HEADER_BYTES: u64 = 52;

/// The machine's established connections at one moment.
pub struct Connections(String);

/// The counters of one node's connections to other nodes, by their two addresses.
#[derive(Clone, Default)]
pub struct Links(BTreeMap<String, Carried>);

/// What one or more connections have carried.
#[derive(Clone, Copy, Default)]
pub struct Carried {
    /// Without the headers of packets.
    pub sent_bytes: u64,
    /// Without the headers of packets.
    pub received_bytes: u64,
    packets: u64,
}

impl Connections {
    /// Asks the kernel.
    pub fn now() -> Self {
        let mut ss = Command::new("ss");
        Connections(command::run(ss.args(["-HOtinp", "state", "established"]), b"", LIMIT).expect_success("ss").text())
    }

    /// Those of a process, except the ones that clients have made to `listeners`.
    pub fn links(&self, pid: u32, listeners: [&str; 2]) -> Links {
        let link = |line: &str| {
            let words: Vec<&str> = line.split_whitespace().collect();
            let local = *words.get(2)?;
            let peer = *words.get(3)?;
            let count = |name: &str| words.iter().find_map(|word| word.strip_prefix(name)?.parse().ok()).unwrap_or(0);
            let carried = Carried {
                sent_bytes: count("bytes_acked:"),
                received_bytes: count("bytes_received:"),
                packets: count("segs_out:") + count("segs_in:"),
            };
            (!listeners.contains(&local)).then(|| (format!("{local} {peer}"), carried))
        };
        let owner = format!("pid={pid},");
        Links(self.0.lines().filter(|line| line.contains(&owner)).filter_map(link).collect())
    }
}

impl Links {
    /// Takes newer counters, and keeps those of connections that have closed since.
    pub fn update(&mut self, newer: Links) {
        self.0.extend(newer.0);
    }

    /// What all have carried since an earlier sample.
    pub fn since(&self, before: &Links) -> Carried {
        self.0.iter().fold(Carried::default(), |sum, (link, now)| {
            let before = before.0.get(link).copied().unwrap_or_default();
            Carried {
                sent_bytes: sum.sent_bytes + now.sent_bytes.saturating_sub(before.sent_bytes),
                received_bytes: sum.received_bytes + now.received_bytes.saturating_sub(before.received_bytes),
                packets: sum.packets + now.packets.saturating_sub(before.packets),
            }
        })
    }
}

impl Carried {
    /// Both directions together, with the headers of packets.
    pub fn wire_bytes(self) -> u64 {
        self.sent_bytes + self.received_bytes + self.packets * HEADER_BYTES
    }
}
