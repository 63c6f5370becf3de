#![no_main]

waybill_fuzz::fuzz!(waybill_protocol::fuzzing::TARGETS);
