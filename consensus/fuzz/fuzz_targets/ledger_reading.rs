#![no_main]

waybill_fuzz::fuzz!(waybill_reading::fuzzing::TARGETS);
