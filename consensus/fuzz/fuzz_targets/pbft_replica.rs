#![no_main]

waybill_fuzz::fuzz!(waybill_pbft::fuzzing::TARGETS);
