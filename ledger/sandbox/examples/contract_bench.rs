//! This benchmark times the hooks of the `.wasm` files that it is given. Run it with `just contract-bench`.

use bytes::Bytes;
use std::error::Error;
use std::hint::black_box;
use std::time::Instant;
use waybill_sandbox::{Batch, Call, Hook, Module, Permission, Record, Runtime, State, Verdict};
use waybill_types::Digest;

/// Within the daily volume of the example.
const CALLS: usize = 10_000;
const MONDAY_NOON_MS: u64 = 1_894_017_600_000;
const ORDER: &[u8] = br#"{"item": "book", "card": "4111 1111 1111 1111", "quantity": 2}"#;

fn main() -> Result<(), Box<dyn Error>> {
    if std::env::args().len() < 2 {
        return Err("name one or more .wasm files".into());
    }
    for file in std::env::args().skip(1) {
        let bytes = std::fs::read(&file)?;
        let started = Instant::now();
        let module = Module::load(Runtime::default(), &bytes)?;
        println!("{file}: {} bytes, loaded in {:.1?}", bytes.len(), started.elapsed());
        if module.has(Hook::OnProduce) {
            on_produce(&module);
        }
        if module.has(Hook::Check) {
            records(&module);
        }
    }
    Ok(())
}

fn on_produce(module: &Module) {
    let call = Call { topic: "orders", partition: 0, owner: "acme", org: "acme", time_ms: MONDAY_NOON_MS };
    let principal = Digest([1; 32]);
    let batch = Batch { offset: 0, sender: "acme", principal, record_count: 1, size_bytes: 100, max_timestamp_ms: 0 };
    let mut state = State::default();
    measure("on_produce per batch, with a fresh instance and the state's root", || {
        let run = module.on_produce(&call, &batch, &mut state);
        assert!(matches!(run.result, Ok(Verdict::Allow | Verdict::Hold { .. })), "{run:?}");
        black_box(state.root());
        run.fuel
    });
}

fn records(module: &Module) {
    let mut passes = [module.transform(), module.check()];
    measure(&format!("transform and check per record of {} bytes", ORDER.len()), || {
        let mut record = Record { value: Some(Bytes::from_static(ORDER)), ..Record::default() };
        let runs = passes.iter_mut().map(|pass| pass.run(&mut record));
        runs.inspect(|run| assert_eq!(run.result, Ok(Permission::Allow))).map(|run| run.fuel).sum()
    });
}

fn measure(what: &str, mut call: impl FnMut() -> u64) {
    let timed = |_| {
        let started = Instant::now();
        let fuel = call();
        (started.elapsed(), fuel)
    };
    let mut samples: Vec<_> = (0..CALLS).map(timed).collect();
    samples.sort();
    let (median, fuel) = samples[CALLS / 2];
    let (p99, _) = samples[CALLS * 99 / 100];
    println!("  {what}: median {median:.1?}, p99 {p99:.1?}, {fuel} fuel");
}
