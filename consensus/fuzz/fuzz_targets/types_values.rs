#![no_main]

waybill_fuzz::fuzz!(waybill_types::fuzzing::TARGETS);
