//! `--files` measures transfers from a folder at acme to a folder at globex, beside `sftp` and `rclone` over the same
//! link. It also measures what a node needs for a large file and for many files.
//!
//! | `--only` | measures |
//! |---|---|
//! | `large`, `small` | 2 GB in one file, and 20,000 files of 10 KB; with `--distance`, 1,000 of them |
//! | `memory` | memory and `data.dir` with a file of 20 GB, for which it needs 45 GB of disk |
//! | `listing` | pages among a million files, and a start with them |

mod listing;
mod openssh;
mod waybill;

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;
use std::time::{Duration, Instant};

use ring::digest;
use waybill_compat_tests::detour::Conditions;
use waybill_compat_tests::internet::{self, Internet};
use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::{command, disk, process};

use crate::options::Options;
use openssh::Server;
use waybill::Waybill;

const LIMIT: Duration = Duration::from_secs(3600);
/// Each end computes the file's SHA-256 and its chunks' commitments, and the sender checks each chunk that it rebuilds.
const HASHES: usize = 5;

pub fn measure(options: &Options) {
    let internet = internet::enter();
    let divisor = if options.short { 10 } else { 1 };
    if let Some(round_trip) = options.distance {
        internet.slow_down(Conditions { delay: round_trip / 2, loss: options.loss });
    }
    if options.wants("large") {
        compare(&internet, options, 1, 2_000_000_000 / divisor as u64);
    }
    if options.wants("small") {
        compare(&internet, options, options.distance.map_or(20_000, |_| 1_000) / divisor, 10_000);
    }
    if options.wants("memory") && options.distance.is_none() {
        memory(&internet, 20_000_000_000 / divisor as u64);
    }
    if options.wants("listing") && options.distance.is_none() {
        listing::measure(1_000_000 / divisor);
    }
}

/// The systems take turns. At a distance one round has to do, since `sftp` then takes minutes.
fn compare(internet: &Internet, options: &Options, count: usize, size_bytes: u64) {
    let organisations = Organisations::on(internet);
    let waybill = Waybill::start(&organisations);
    let server = Server::start(organisations.path());
    let folder = organisations.path().join("files");
    let mut random = File::open("/dev/urandom").expect("Linux");
    fs::create_dir(&folder).expect("a directory of ours");
    for number in 0..count {
        let mut file = File::create(folder.join(number.to_string())).expect("a file of ours");
        io::copy(&mut (&mut random).take(size_bytes), &mut file).expect("room on the disk");
    }
    let mut rows = [
        ("sftp", Vec::new()),
        ("sftp -f", Vec::new()),
        ("rclone", Vec::new()),
        ("owner", Vec::new()),
        ("network", Vec::new()),
        ("hashing alone", Vec::new()),
        ("batches alone", Vec::new()),
    ];
    for round in 0..options.distance.map_or(options.rounds(), |_| 1) {
        for (system, seconds) in &mut rows {
            match *system {
                "sftp -f" if options.distance.is_some() => {}
                "sftp" | "sftp -f" => seconds.push(server.sftp(&folder, *system != "sftp")),
                "rclone" | "hashing alone" if count > 1 => {}
                "hashing alone" => seconds.push(hashing(&folder.join("0"))),
                "batches alone" if count == 1 => {}
                "batches alone" => seconds.push(waybill.carry_batches(count, size_bytes as usize, round)),
                "rclone" => seconds.push(server.rclone(&folder)),
                ordering => seconds.push(waybill.carry(ordering, &folder, round)),
            }
        }
    }
    rows.iter_mut().for_each(|(_, seconds)| seconds.sort_by(f64::total_cmp));
    println!("\nfiles: {count} of {size_bytes} bytes, round trip {:?}", options.distance.unwrap_or_default());
    println!("| | seconds | fastest to slowest | times as fast as sftp |\n|---|---|---|---|");
    let median = |seconds: &[f64]| seconds[seconds.len() / 2];
    for (system, seconds) in rows.iter().filter(|(_, seconds)| !seconds.is_empty()) {
        let middle = median(seconds);
        let fastest = seconds[0];
        let slowest = seconds[seconds.len() - 1];
        println!("| {system} | {middle:.1} | {fastest:.1} to {slowest:.1} | {:.2} |", median(&rows[0].1) / middle);
    }
}

/// The floor on this machine: the seconds that a file's hashes take side by side, without any other work.
fn hashing(path: &Path) -> f64 {
    let hash = || {
        let mut file = File::open(path).expect("a file of ours");
        let mut chunk = vec![0; 1 << 20];
        let mut context = digest::Context::new(&digest::SHA256);
        while let size @ 1.. = file.read(&mut chunk).expect("a file of ours") {
            context.update(&chunk[..size]);
        }
        std::hint::black_box(context.finish());
    };
    let started = Instant::now();
    std::thread::scope(|scope| (0..HASHES).for_each(|_| _ = scope.spawn(hash)));
    started.elapsed().as_secs_f64()
}

fn memory(internet: &Internet, size_bytes: u64) {
    let organisations = Organisations::on(internet);
    let waybill = Waybill::start(&organisations);
    let folder = organisations.path().join("files");
    fs::create_dir(&folder).expect("a directory of ours");
    // Nothing is compressed, so a sparse file does.
    File::create(folder.join("0")).and_then(|file| file.set_len(size_bytes)).expect("a file of ours");
    let before = disk::used_bytes(&organisations.data("acme"));
    let seconds = waybill.carry("network", &folder, 0);
    let grown = disk::used_bytes(&organisations.data("acme")).saturating_sub(before);
    println!("\n1 file of {size_bytes} bytes in {seconds:.0} s");
    println!(
        "acme's data.dir has grown by {} MB, or {:.2} %",
        grown / 1_000_000,
        100.0 * grown as f64 / size_bytes as f64
    );
    for node in &waybill.nodes {
        println!("{} had at most {} MB", node.name, process::peak_resident_bytes(node.pid()) / 1_000_000);
    }
}

/// The seconds in which `carry` makes a copy of a folder, which is then compared and removed.
fn timed(folder: &Path, copy: &Path, carry: impl FnOnce()) -> f64 {
    // Nobody pays for what another has left to be written.
    run(&mut std::process::Command::new("sync"));
    let started = Instant::now();
    carry();
    let seconds = started.elapsed().as_secs_f64();
    run(std::process::Command::new("diff").args(["--recursive", "--brief"]).args([folder, copy]));
    fs::remove_dir_all(copy).expect("a directory of ours");
    seconds
}

fn run(program: &mut std::process::Command) {
    command::run(program, b"", LIMIT).expect_success(&format!("{program:?}"));
}
