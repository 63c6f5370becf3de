//! What the core costs, without disk and network: `cargo bench -p waybill-pbft --bench core`.
//!
//! A round covers the whole cluster: one envelope, from its submission until every replica has executed it. A view
//! change also covers the whole cluster, and each replica has a prepared certificate for every sequence between the
//! watermarks. `toy` signatures are just a hash, which isolates the cost of the protocol; Ed25519 shows what signatures
//! add.

#![allow(missing_docs)] // What criterion generates has none.

mod cluster;

use bytes::Bytes;
use cluster::{Cluster, TRANSACTIONS};
use criterion::{BenchmarkId, Criterion, SamplingMode, Throughput, criterion_group, criterion_main};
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

criterion_group! {
    name = core;
    config = Criterion::default().sample_size(10).warm_up_time(Duration::from_millis(500));
    targets = rounds, view_changes, decoding
}
criterion_main!(core);

fn rounds(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("round");
    group.throughput(Throughput::Elements(TRANSACTIONS as u64));
    for (n, (name, real)) in combinations() {
        group.bench_function(BenchmarkId::new(name, n), |bencher| {
            bencher.iter_custom(|rounds| {
                let mut cluster = Cluster::new(n, real);
                let mut took = Duration::ZERO;
                for _ in 0..rounds {
                    let envelope = cluster.envelope(0);
                    let began = Instant::now();
                    cluster.submit(0, envelope);
                    took += began.elapsed();
                }
                assert_eq!(cluster.executed(), 1 + rounds, "each envelope has a block, after the first");
                took
            });
        });
    }
}

fn view_changes(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("view change with a full log");
    group.sampling_mode(SamplingMode::Flat).measurement_time(Duration::from_secs(2));
    for (n, (name, real)) in combinations() {
        group.bench_function(BenchmarkId::new(name, n), |bencher| {
            bencher.iter_custom(|changes| {
                let change = |_| {
                    let mut cluster = Cluster::new(n, real);
                    cluster.fill_log();
                    let began = Instant::now();
                    cluster.change_view();
                    began.elapsed()
                };
                (0..changes).map(change).sum()
            });
        });
    }
}

/// One message of each kind, as it was sent; and what is inside a proposal.
fn decoding(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("decode");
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
        group.throughput(Throughput::Bytes(bytes.len() as u64));
        group.bench_function(name, |bencher| {
            let decodes: fn(&Bytes) -> bool = match name {
                BODY => |bytes| Body::from_bytes(bytes).is_ok(),
                VIEW_CHANGE_CONTENT => |bytes| ViewChangeContent::from_bytes(bytes).is_ok(),
                NEW_VIEW_CONTENT => |bytes| NewViewContent::from_bytes(bytes).is_ok(),
                _ => |bytes| Message::from_wire(bytes).is_ok(),
            };
            assert!(decodes(&bytes), "{name}");
            bencher.iter(|| black_box(decodes(black_box(&bytes))));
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
    }
}

fn combinations() -> impl Iterator<Item = (usize, (&'static str, bool))> {
    SIZES.into_iter().flat_map(|n| KEYS.map(|keys| (n, keys)))
}
