#![no_main]

waybill_fuzz::fuzz!(waybill_connector::fuzzing::TARGETS);
