#![no_main]

waybill_fuzz::fuzz!(waybill_consensus::fuzzing::TARGETS);
