//! This module maps a hook's arguments to the field numbers by which a contract asks for them.

use super::limits;
use crate::hook::Subject;
use crate::{Call, Fault, HEADERS_MAX, Record};
use bytes::Bytes;

// The field numbers for the host function `number`.
const PARTITION: u32 = 0;
const TIME_MS: u32 = 1;
const OFFSET: u32 = 2;
const RECORD_COUNT: u32 = 3;
const SIZE_BYTES: u32 = 4;
const MAX_TIMESTAMP_MS: u32 = 5;
const RELEASE: u32 = 6;
const LAST: u32 = 7;
const HEADER_COUNT: u32 = 8;

// The field numbers for the host functions `bytes` and `set`. They count up from the topic, or, in a record, from its
// key.
const KEY: u32 = 6;
const FIRST_HEADER: u32 = 8;

#[derive(Default)]
pub struct Fields {
    numbers: Vec<(u32, i64)>,
    /// Either topic, owner, org, sender, principal and producer; or key, value, and each header's name and value.
    strings: Vec<Option<Bytes>>,
    /// The field number of `strings[0]`.
    first: u32,
    /// How many more bytes `set` may write.
    room_bytes: usize,
}

impl Fields {
    pub fn of_call(call: &Call, subject: Subject) -> Self {
        let mut numbers = vec![(PARTITION, call.partition.into()), (TIME_MS, call.time_ms as i64)];
        let mut strings = vec![call.topic.as_bytes(), call.owner.as_bytes(), call.org.as_bytes()];
        match subject {
            Subject::Batch(batch) => {
                numbers.extend([
                    (OFFSET, batch.offset),
                    (RECORD_COUNT, batch.record_count.into()),
                    (SIZE_BYTES, i64::try_from(batch.size_bytes).unwrap_or(i64::MAX)),
                    (MAX_TIMESTAMP_MS, batch.max_timestamp_ms),
                ]);
                strings.extend([batch.sender.as_bytes(), &batch.principal.0]);
            }
            Subject::Decision(decision) => {
                numbers.extend([(OFFSET, decision.offset), (RELEASE, decision.release.into())]);
                strings.extend([decision.sender.as_bytes(), &decision.principal.0, &decision.producer.0]);
            }
            Subject::Delivery(delivery) => numbers.extend([(OFFSET, delivery.first), (LAST, delivery.last)]),
        }
        let strings = strings.into_iter().map(|string| Some(Bytes::copy_from_slice(string))).collect();
        Fields { numbers, strings, ..Fields::default() }
    }

    pub fn of_record(record: &Record) -> Self {
        let headers = record.headers.iter().flat_map(|(name, value)| [Some(name.clone()), value.clone()]);
        let strings = [record.key.clone(), record.value.clone()].into_iter().chain(headers).collect();
        let room_bytes = limits::OUTPUT_BYTES + limits::BYTES_PER_RECORD_BYTE * record.size_bytes();
        Fields { numbers: Vec::new(), strings, first: KEY, room_bytes }
    }

    /// Drops the headers whose name is null.
    pub fn into_record(self) -> Record {
        let mut strings = self.strings.into_iter();
        let mut record = Record { key: strings.next().flatten(), value: strings.next().flatten(), headers: Vec::new() };
        while let (Some(name), Some(value)) = (strings.next(), strings.next()) {
            record.headers.extend(name.map(|name| (name, value)));
        }
        record
    }

    pub fn number(&self, field: u32) -> Result<i64, Fault> {
        if field == HEADER_COUNT && self.first == KEY {
            return Ok(self.header_count() as i64);
        }
        let found = self.numbers.iter().find(|(known, _)| *known == field);
        found.map(|(_, number)| *number).ok_or(Fault::UnknownField(field))
    }

    pub fn string(&mut self, field: u32) -> Result<&mut Option<Bytes>, Fault> {
        let index = field.checked_sub(self.first);
        index.and_then(|index| self.strings.get_mut(index as usize)).ok_or(Fault::UnknownField(field))
    }

    /// Changes a part of the record. Setting the name of the header after the last one adds a header.
    pub fn set(&mut self, field: u32, content: Option<Bytes>) -> Result<(), Fault> {
        let written = content.as_deref().unwrap_or_default();
        self.room_bytes = self.room_bytes.checked_sub(written.len()).ok_or(Fault::Limit("output"))?;
        if field >= FIRST_HEADER && field.is_multiple_of(2) && str::from_utf8(written).is_err() {
            return Err(Fault::Trap("a header's name is not UTF-8"));
        }
        if field == self.first + self.strings.len() as u32 {
            if self.header_count() == HEADERS_MAX {
                return Err(Fault::Limit("headers"));
            }
            self.strings.extend([None, None]);
        }
        *self.string(field)? = content;
        Ok(())
    }

    fn header_count(&self) -> usize {
        self.strings.len() / 2 - 1
    }
}
