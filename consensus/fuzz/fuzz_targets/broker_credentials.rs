#![no_main]

waybill_fuzz::fuzz!(waybill_setup::fuzzing::TARGETS);
