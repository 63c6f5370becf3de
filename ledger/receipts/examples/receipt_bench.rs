//! This example measures how long a receipt takes to verify.
//!
//! Run it as `receipt_bench [FILE GENESIS]`. Without arguments it uses the test vector with four levels among a million
//! entries.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use waybill_ledger::genesis::Genesis;
use waybill_receipts::receipt;

const DURATION: Duration = Duration::from_secs(3);

fn main() -> Result<(), Box<dyn Error>> {
    let vectors = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../compat-tests/receipt/vectors/test");
    let (file, genesis) = match &std::env::args_os().skip(1).map(PathBuf::from).collect::<Vec<_>>()[..] {
        [] => (vectors.join("valid.million.v2.receipt"), vectors.join("genesis.json")),
        [file, genesis] => (file.clone(), genesis.clone()),
        _ => return Err("usage: receipt_bench [FILE GENESIS]".into()),
    };
    let file = std::fs::read(file)?;
    let genesis = Genesis::load(&genesis)?;
    let end = Instant::now() + DURATION;
    let mut times = Vec::new();
    let mut stories = 0;
    while times.is_empty() || Instant::now() < end {
        let start = Instant::now();
        stories = receipt::stories(&file[..], &genesis)?.try_fold(0, |count, story| story.map(|_| count + 1))?;
        times.push(start.elapsed());
    }
    times.sort();
    println!("bytes: {}, stories: {stories}, runs: {}", file.len(), times.len());
    println!("fastest: {:.1?}, median: {:.1?}", times[0], times[times.len() / 2]);
    Ok(())
}
