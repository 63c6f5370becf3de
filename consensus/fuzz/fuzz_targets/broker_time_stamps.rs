#![no_main]

waybill_fuzz::fuzz!(waybill_folders::fuzzing::TARGETS);
