//! Measures what the core costs without disk and network. Run it with
//! `cargo bench -p waybill-pbft --bench core [-- NAME-PART...]`.
//!
//! A round covers the whole cluster: one envelope, from its submission until every replica has executed it. A view
//! change also covers the whole cluster, and each replica has a prepared certificate for every sequence between the
//! watermarks. `toy` signatures are just a hash, which isolates the cost of the protocol; Ed25519 shows what signatures
//! add.

mod cluster;

use bytes::Bytes;
use cluster::{Cluster, ENTRIES};
use std::collections::BTreeMap;
use std::hint::black_box;
use std::time::{Duration, Instant};
use waybill_pbft::message::{Message, NewViewContent, ViewChangeContent};
use waybill_types::{Body, Codec};

const SIZES: [usize; 2] = [4, 7];
const BODY: &str = "body of 100 transactions";
const VIEW_CHANGE_CONTENT: &str = "content of a view-change, full log";
const NEW_VIEW_CONTENT: &str = "content of a new-view, full log";
const KEYS: [(&str, bool); 2] = [("toy", false), ("ed25519", true)];
/// How long each sample measures at least.
const SAMPLE: Duration = Duration::from_millis(200);
const SAMPLES: usize = 9;

fn main() {
    for (n, (keys, real)) in SIZES.into_iter().flat_map(|n| KEYS.map(|keys| (n, keys))) {
        measure(&format!("round of {ENTRIES} transactions/{keys}/{n}"), |times| rounds(n, real, times));
        measure(&format!("view change with a full log/{keys}/{n}"), |times| {
            (0..times).map(|_| view_change(n, real)).sum()
        });
    }
    decoding();
}

/// Prints the median time of one repetition, and the range of the samples. `repeat` returns how long so many took.
fn measure(name: &str, repeat: impl Fn(u32) -> Duration) {
    let wanted: Vec<_> = std::env::args().skip(1).filter(|word| !word.starts_with("--")).collect();
    if !wanted.is_empty() && !wanted.iter().any(|word| name.contains(word)) {
        return;
    }
    let mut times = 1;
    while repeat(times) < SAMPLE {
        times *= 2;
    }
    let mut samples = [(); SAMPLES].map(|()| repeat(times) / times);
    samples.sort_unstable();
    println!("{name:60} {:>10.2?}  ({:.2?} to {:.2?})", samples[SAMPLES / 2], samples[0], samples[SAMPLES - 1]);
}

fn rounds(n: usize, real_keys: bool, rounds: u32) -> Duration {
    let mut cluster = Cluster::new(n, real_keys);
    let mut took = Duration::ZERO;
    for _ in 0..rounds {
        let envelope = cluster.envelope(0);
        let began = Instant::now();
        cluster.submit(0, envelope);
        took += began.elapsed();
    }
    assert_eq!(cluster.executed(), 1 + u64::from(rounds), "each envelope has a block, after the first");
    took
}

fn view_change(n: usize, real_keys: bool) -> Duration {
    let mut cluster = Cluster::new(n, real_keys);
    cluster.fill_log();
    let began = Instant::now();
    cluster.change_view();
    began.elapsed()
}

/// One message of each kind, as it was sent; and what is inside a proposal.
fn decoding() {
    let mut cluster = Cluster::new(4, false);
    cluster.fill_log();
    cluster.change_view();
    let mut samples: BTreeMap<&str, Bytes> = BTreeMap::new();
    for bytes in cluster.sent() {
        if let Ok((_, message)) = Message::from_wire(bytes) {
            // The last of a kind has most in it: a view change behind a full log, a proposal behind the first body.
            samples.insert(kind(&message), bytes.clone());
            match message {
                Message::PrePrepare(proposal) => drop(samples.insert(BODY, proposal.body)),
                Message::ViewChange(change) => drop(samples.insert(VIEW_CHANGE_CONTENT, change.content)),
                Message::NewView(opening) => drop(samples.insert(NEW_VIEW_CONTENT, opening.content)),
                _ => {}
            }
        }
    }
    for (name, bytes) in samples {
        let decodes: fn(&Bytes) -> bool = match name {
            BODY => |bytes| Body::from_bytes(bytes).is_ok(),
            VIEW_CHANGE_CONTENT => |bytes| ViewChangeContent::from_bytes(bytes).is_ok(),
            NEW_VIEW_CONTENT => |bytes| NewViewContent::from_bytes(bytes).is_ok(),
            _ => |bytes| Message::from_wire(bytes).is_ok(),
        };
        assert!(decodes(&bytes), "{name}");
        measure(&format!("decode/{name}, {} bytes", bytes.len()), |times| {
            let began = Instant::now();
            for _ in 0..times {
                black_box(decodes(black_box(&bytes)));
            }
            began.elapsed()
        });
    }
}

fn kind(message: &Message) -> &'static str {
    match message {
        Message::Submit(_) => "submit, 100 transactions",
        Message::Complain(_) => "complain",
        Message::PrePrepare(_) => "pre-prepare",
        Message::Prepare(_) => "prepare",
        Message::Commit(_) => "commit",
        Message::Checkpoint(_) => "checkpoint",
        Message::ViewChange(_) => "view-change",
        Message::NewView(_) => "new-view",
        Message::Status(_) => "status",
        Message::Fetch(_) => "fetch",
        Message::Body(_) => "fetched body",
        Message::Stable(_) => "stable",
        Message::Reminder(_) => "reminder",
        Message::Recall(_) | Message::Recollection(_) => "recall",
    }
}
