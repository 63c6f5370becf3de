#![no_main]

waybill_fuzz::fuzz!(waybill_identity::fuzzing::TARGETS);
