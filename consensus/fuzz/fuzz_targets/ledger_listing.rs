#![no_main]

waybill_fuzz::fuzz!(waybill_ledger::fuzzing::TARGETS);
