#![no_main]

waybill_fuzz::fuzz!(waybill_auth::fuzzing::TARGETS);
