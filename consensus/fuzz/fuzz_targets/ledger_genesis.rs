#![no_main]

waybill_fuzz::fuzz!(waybill_receipts::fuzzing::TARGETS);
