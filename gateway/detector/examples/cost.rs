//! This example measures what the detector costs on the request path, and on its own thread when it is full.
//!
//! Run it with `--release`.

use std::hint::black_box;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use waybill_detector::{
    Counters, Detector, HISTORY_HOURS, HOUR_MS, SERIES_MAX, Series, Signal, Subject, THRESHOLD, Tally,
};
use waybill_types::TopicId;

const REQUESTS: usize = 1_000_000;

fn main() {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    for (users, topics, threads) in [(1, 1, 1), (1, 1, threads), (90, 100, 1), (90, 100, threads)] {
        let nanoseconds = request_ns(users, topics, threads);
        println!("a fetch or produce: {nanoseconds:4.0} ns, with {users} users, {topics} topics, {threads} threads");
    }
    full_detector();
}

fn series(user: &Arc<str>, topic: Option<usize>, signal: Signal) -> Series {
    let topic = topic.map(|number| TopicId((number as u128).to_be_bytes()));
    Series { subject: Subject::User(user.clone()), topic, signal }
}

/// What a gateway does for a request with one topic, while the amounts are taken as often as in a node.
fn request_ns(users: usize, topics: usize, threads: usize) -> f64 {
    let names: Vec<Arc<str>> = (0..users).map(|user| format!("billing-service-{user}").into()).collect();
    let counters = Counters::default();
    let is_done = AtomicBool::new(false);
    let request = |number: usize| {
        let user = &names[number % users];
        let topic = number / users % topics;
        counters.add(black_box(series(user, None, Signal::Requests)), Tally::of(1));
        counters.add(black_box(series(user, Some(topic), Signal::ReadBytes)), Tally::of(16_384));
    };
    std::thread::scope(|scope| {
        let taking = scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                black_box(counters.take());
                std::thread::park_timeout(Duration::from_secs(2));
            }
        });
        let started = Instant::now();
        std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(|| (0..REQUESTS).for_each(request)))));
        let nanoseconds = started.elapsed().as_nanos() as f64 / REQUESTS as f64;
        is_done.store(true, Ordering::Relaxed);
        taking.thread().unpark();
        nanoseconds
    })
}

fn full_detector() {
    let user = "billing-service".into();
    let all: Vec<_> = (0..SERIES_MAX).map(|topic| series(&user, Some(topic), Signal::ReadBytes)).collect();
    let mut detector = Detector::new(THRESHOLD, 0);
    let mut round = Duration::ZERO;
    let mut end_of_hour = Duration::ZERO;
    for hour in 1..=HISTORY_HOURS as u64 {
        let started = Instant::now();
        all.iter().for_each(|series| drop(black_box(detector.observe(series, Tally::of(1_000_000 + hour)))));
        round = started.elapsed();
        black_box(detector.advance(hour * HOUR_MS));
        end_of_hour = started.elapsed() - round;
    }
    let mut state = Vec::new();
    detector.encode(&mut state);
    let megabytes = state.len() as f64 / 1e6;
    println!("{SERIES_MAX} series: a round {round:.1?}, the end of an hour {end_of_hour:.1?}, state {megabytes:.1} MB");
}
