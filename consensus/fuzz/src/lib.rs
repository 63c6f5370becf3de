//! This crate holds the main loop of every fuzz target. The targets themselves are in each crate's `fuzzing` module.

#[path = "../replay.rs"]
pub mod replay;

pub use libfuzzer_sys;

/// The program of the target that has its name, among those of a crate.
#[macro_export]
macro_rules! fuzz {
    ($targets:expr) => {
        $crate::libfuzzer_sys::fuzz_target!(|input: &[u8]| {
            let target = $targets.into_iter().find(|target| target.name == env!("CARGO_BIN_NAME"));
            $crate::replay::run(&target.expect("a target of this name"), input);
        });
    };
}

/// The targets of all crates.
pub fn targets() -> Vec<waybill_types::fuzzing::Target> {
    [
        &waybill_types::fuzzing::TARGETS[..],
        &waybill_pbft::fuzzing::TARGETS[..],
        &waybill_consensus::fuzzing::TARGETS[..],
        &waybill_ledger::fuzzing::TARGETS[..],
        &waybill_reading::fuzzing::TARGETS[..],
        &waybill_receipts::fuzzing::TARGETS[..],
        &waybill_identity::fuzzing::TARGETS[..],
        &waybill_connector::fuzzing::TARGETS[..],
        &waybill_protocol::fuzzing::TARGETS[..],
        #[cfg(feature = "broker")]
        &waybill_auth::fuzzing::TARGETS[..],
        #[cfg(feature = "broker")]
        &waybill_folders::fuzzing::TARGETS[..],
        #[cfg(feature = "broker")]
        &waybill_setup::fuzzing::TARGETS[..],
    ]
    .concat()
}
