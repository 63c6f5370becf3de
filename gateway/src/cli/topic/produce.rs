//! `waybill topic produce` sends standard input to a topic as an idempotent producer.
//!
//! It has one request in flight, and repeats its batches unchanged until their partitions have answered. A partition
//! accepts each batch only once, so no record is lost, duplicated or reordered.

use super::input::{Framing, Input, InputError, find};
use super::partitioner::partition_of;
use super::record::NewRecord;
use super::{name_and_value, unescaped};
use crate::cli::output::remark;
use crate::cli::remote::{Remote, RemoteError, malformed};
use crate::cli::{CliError, Output};
use bytes::Bytes;
use futures_util::FutureExt;
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{IsTerminal, stdin};
use std::os::unix::ffi::OsStrExt;
use std::time::{Duration, Instant, SystemTime};
use waybill_admin::operations::records::{Obstacle, OpenToWrite, Write, WriteBatches, Writing, Written};
use waybill_admin::operations::search::Data;
use waybill_admin::typed;
use waybill_protocol::batch::build::Builder;
use waybill_protocol::text::{grouped, plain};
use waybill_types::Offset;
use waybill_types::plural::count;

/// A request is sent once it has about this many bytes, or once no more input is ready.
const REQUEST_BYTES: usize = 1 << 20;
/// The most bytes that a batch's header and its sealing add, which count against `max.message.bytes`.
const BATCH_OVERHEAD_BYTES: usize = 256;
/// JSON takes at most this many bytes for one byte of a record, as in `\u0000`.
const JSON_BYTES_PER_BYTE: usize = 6;
/// Room for the names of the fields in a line of JSON.
const JSON_OVERHEAD_BYTES: usize = 1 << 10;
/// How long refused batches are retried silently. A partition that is starting or moving refuses batches for a moment.
const QUIET_FOR: Duration = Duration::from_secs(3);
const QUIET_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("keys").args(["key", "key_hex", "key_separator"]))]
pub(super) struct Arguments {
    /// One of your topics, or a partner's by its full name, such as acme.orders.
    topic: String,
    /// The key of every record.
    #[arg(long, value_name = "KEY", allow_hyphen_values = true)]
    key: Option<OsString>,
    /// The same for a binary key, in hexadecimal.
    #[arg(long, value_name = "HEX", value_parser = Data::from_hex)]
    key_hex: Option<Data>,
    /// Each line is a key, this text, and a value. It can have escapes such as \t, \0 and \x1f.
    #[arg(long, value_name = "TEXT", value_parser = not_empty, allow_hyphen_values = true)]
    key_separator: Option<Bytes>,
    /// A header of every record. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = name_and_value)]
    header: Vec<(String, String)>,
    /// Send everything to this partition, whatever the keys.
    #[arg(long, value_name = "INDEX", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Exactly these bytes end a record, in place of a line's end. It can have the same escapes.
    #[arg(long, value_name = "TEXT", value_parser = not_empty, allow_hyphen_values = true)]
    delimiter: Option<Bytes>,
    /// Send all of the input as one record, byte for byte.
    #[arg(long, conflicts_with_all = ["delimiter", "key_separator"])]
    whole: bool,
    /// Each line is a record as `topic consume --json` prints it, whose key, value, headers and timestamp are kept.
    #[arg(long, conflicts_with_all = ["keys", "delimiter", "whole", "tombstones"])]
    from_json: bool,
    /// With --from-json, send each record to the partition that its line names, whatever its key.
    #[arg(long, requires = "from_json", conflicts_with_all = ["partition", "keys", "delimiter", "whole", "tombstones"])]
    keep_partitions: bool,
    /// Send an empty value as null, which deletes its key from a compacted topic.
    #[arg(long)]
    tombstones: bool,
    /// How long to keep trying after the connection to the node is lost, or while it cannot take the records.
    #[arg(long, value_name = "SECONDS", default_value_t = 120, value_parser = typed::seconds)]
    retry_for: u64,
}

struct Producer<'a> {
    arguments: &'a Arguments,
    writing: Writing,
    /// The batches of the next request, by partition.
    gathered: BTreeMap<i32, Gathered>,
    gathered_bytes: usize,
    /// A counter that chooses the partition for records without a key. It advances with each request.
    turn: usize,
    /// How many records have been taken from the input.
    taken: u64,
    /// The number of records at the start of the input that are all known to be written.
    settled: u64,
    written: BTreeMap<i32, Tally>,
}

struct Gathered {
    builder: Builder,
    records: u64,
    bytes: usize,
}

/// A batch that is not acknowledged yet.
struct Pending {
    partition: i32,
    records: u64,
    bytes: Bytes,
    /// Whether an attempt has ended without a definite answer, so that the batch may have been written.
    may_be_written: bool,
}

/// What one partition has acknowledged. Other producers' records can lie between the two offsets.
#[derive(Serialize)]
struct Tally {
    partition: i32,
    records: u64,
    first_offset: Offset,
    last_offset: Offset,
}

pub(super) async fn run(remote: &mut Remote, arguments: &Arguments, out: &Output) -> Result<(), CliError> {
    remote.patience = Duration::from_secs(arguments.retry_for);
    if stdin().is_terminal() {
        remark("Type the records. Ctrl-D ends the input.");
    }
    let mut input = Input::stdin(match &arguments.delimiter {
        Some(delimiter) => Framing::Delimited(delimiter.clone()),
        None if arguments.whole => Framing::Whole,
        None => Framing::Lines,
    });
    // Wait for input first, so that empty input creates no topic.
    if !input.begins().await.map_err(|error| CliError::Input("the input", error))? {
        return report(&arguments.topic, &BTreeMap::new(), out);
    }
    let writing = remote.insist(&OpenToWrite { topic: arguments.topic.clone() }).await?;
    let last = writing.partition_count.checked_sub(1).ok_or_else(malformed)?;
    if let Some(index) = arguments.partition.filter(|index| *index as usize > last) {
        return Err(CliError::Usage(format!("{} has no partition {index}: its last is {last}", arguments.topic)));
    }
    let mut producer = Producer {
        arguments,
        // Producer ids are consecutive, so a series of commands with one record each is also spread over the
        // partitions.
        turn: writing.producer_id as u32 as usize,
        writing,
        gathered: BTreeMap::new(),
        gathered_bytes: 0,
        taken: 0,
        settled: 0,
        written: BTreeMap::new(),
    };
    let done = producer.send_all(remote, &mut input).await;
    if done.is_ok() || !producer.written.is_empty() {
        report(&arguments.topic, &producer.written, out)?;
    }
    if let (Ok(()), blank @ 1..) = (&done, input.blank_lines_at_end()) {
        remark(&format!(
            r"Left out {} at the end of the input, which --delimiter '\n' would send.",
            count(blank, "blank line")
        ));
    }
    done
}

fn report(topic: &str, written: &BTreeMap<i32, Tally>, out: &Output) -> Result<(), CliError> {
    let tallies = Vec::from_iter(written.values());
    let records: u64 = tallies.iter().map(|tally| tally.records).sum();
    out.fields(json!({ "topic": topic, "records": records, "partitions": tallies }));
    let place = match tallies[..] {
        [] => String::new(),
        [Tally { partition, records: 1, first_offset, .. }] => {
            format!(": partition {partition}, offset {first_offset}")
        }
        [Tally { partition, first_offset, last_offset, .. }] => {
            format!(": partition {partition}, offsets {first_offset} to {last_offset}")
        }
        _ => format!(", in {} partitions", tallies.len()),
    };
    out.say(format_args!("Sent {} to {topic}{place}.", count(records, "record")))
}

impl Producer<'_> {
    async fn send_all(&mut self, remote: &mut Remote, input: &mut Input) -> Result<(), CliError> {
        let limit = self.writing.batch_bytes_limit;
        let line_limit =
            if self.arguments.from_json { JSON_BYTES_PER_BYTE * limit + JSON_OVERHEAD_BYTES } else { limit };
        loop {
            let next = match input.next(line_limit).now_or_never() {
                Some(next) => next,
                None => {
                    self.send(remote).await?;
                    input.next(line_limit).await
                }
            };
            let record = match self.parse(next) {
                Ok(Some(record)) => record,
                end => {
                    self.send(remote).await?;
                    return end.map(drop).map_err(|reason| self.failure(RemoteError::Refused(reason), &[]));
                }
            };
            let bytes = record.bytes_max();
            let batch_bytes = self.gathered.get(&self.partition(&record)).map_or(0, |batch| batch.bytes);
            if self.gathered_bytes + bytes > REQUEST_BYTES || BATCH_OVERHEAD_BYTES + batch_bytes + bytes > limit {
                self.send(remote).await?;
            }
            self.gather(&record);
        }
    }

    /// Turns a piece of the input into a record. The error says why no more of the input can be sent.
    fn parse(&self, next: Result<Option<Bytes>, InputError>) -> Result<Option<NewRecord>, String> {
        let Arguments { from_json, header, .. } = self.arguments;
        let place = || format!("record {} of the input", grouped(self.taken + 1));
        let line = next.map_err(|error| match error {
            InputError::Unreadable(error) => format!("the input cannot be read: {error}"),
            InputError::TooLarge => format!(
                "{} is larger than the topic's max.message.bytes, {}: raise that, or use `waybill file send`",
                place(),
                self.writing.batch_bytes_limit
            ),
        })?;
        let Some(line) = line else { return Ok(None) };
        let record = if *from_json { self.parse_json(&line) } else { self.parse_text(line) };
        let mut record = record.map_err(|fault| format!("{} {fault}", place()))?;
        record.headers.extend(header.iter().map(|(name, value)| (name.clone().into(), Some(value.clone().into()))));
        Ok(Some(record))
    }

    fn parse_text(&self, line: Bytes) -> Result<NewRecord, String> {
        let Arguments { key, key_hex, key_separator, tombstones, .. } = self.arguments;
        let (key, value) = match key_separator {
            Some(separator) => {
                let at = find(&line, separator).ok_or_else(|| match line.starts_with(&[0]) {
                    true => "has no key separator, and looks like UTF-16 without a byte-order mark: save it as UTF-8",
                    false => "has no key separator",
                })?;
                (Some(line.slice(..at)), line.slice(at + separator.len()..))
            }
            None => {
                let key = key.as_ref().map(|key| Bytes::copy_from_slice(key.as_bytes()));
                (key.or_else(|| key_hex.as_ref().map(|key| key.0.clone())), line)
            }
        };
        Ok(NewRecord { key, value: (!value.is_empty() || !tombstones).then_some(value), ..NewRecord::default() })
    }

    fn parse_json(&self, line: &[u8]) -> Result<NewRecord, String> {
        let record = NewRecord::from_json(line);
        let record = record.map_err(|error| format!("is not a line of `waybill topic consume --json`: {error}"))?;
        let count = self.writing.partition_count;
        match record.partition {
            _ if !self.arguments.keep_partitions => Ok(NewRecord { partition: None, ..record }),
            Some(index) if usize::try_from(index).is_ok_and(|index| index < count) => Ok(record),
            Some(index) => Err(format!("is from partition {index}, which the topic lacks: see `waybill topic alter`")),
            None => Err("names no partition".into()),
        }
    }

    fn partition(&self, record: &NewRecord) -> i32 {
        let count = self.writing.partition_count;
        let usual = || record.key.as_ref().map_or((self.turn % count) as i32, |key| partition_of(key, count));
        self.arguments.partition.or(record.partition).unwrap_or_else(usual)
    }

    fn gather(&mut self, record: &NewRecord) {
        let now_ms = || SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as i64);
        let time_ms = record.timestamp_ms.unwrap_or_else(now_ms);
        let partition = self.partition(record);
        let new = || Gathered { builder: Builder::new(time_ms), records: 0, bytes: 0 };
        let batch = self.gathered.entry(partition).or_insert_with(new);
        let builder = std::mem::replace(&mut batch.builder, Builder::new(time_ms));
        let headers = record.headers.iter().map(|(name, value)| (&name[..], value.as_deref()));
        batch.builder =
            builder.record_with_any_headers(time_ms, record.key.as_deref(), record.value.as_deref(), headers);
        batch.records += 1;
        batch.bytes += record.bytes_max();
        self.gathered_bytes += record.bytes_max();
        self.taken += 1;
    }

    /// Sends the gathered batches, and returns once all of them have been acknowledged.
    async fn send(&mut self, remote: &mut Remote) -> Result<(), CliError> {
        if self.gathered.is_empty() {
            return Ok(());
        }
        let batches =
            std::mem::take(&mut self.gathered).into_iter().map(|(partition, Gathered { builder, records, .. })| {
                // Sequence numbers count a partition's records, and begin again after `i32::MAX` (KIP-98).
                let sequence = self.written.get(&partition).map_or(0, |tally| tally.records as i32 & i32::MAX);
                let bytes = builder.producer(self.writing.producer_id, 0, sequence).build();
                Pending { partition, records, bytes, may_be_written: false }
            });
        let mut pending = batches.collect();
        let quiet_until = Instant::now() + QUIET_FOR;
        let sent = remote.retrying(async |remote| {
            while let Some(reason) = self.attempt(remote, &mut pending).await? {
                if Instant::now() >= quiet_until {
                    return Err(RemoteError::Unavailable(reason));
                }
                tokio::time::sleep(QUIET_PAUSE).await;
            }
            Ok(())
        });
        sent.await.map_err(|error| self.failure(error, &pending))?;
        self.settled = self.taken;
        self.gathered_bytes = 0;
        self.turn += 1;
        Ok(())
    }

    /// Sends the batches once, and leaves the unacknowledged ones in `pending`. If they can be retried, returns the
    /// reason why they failed.
    async fn attempt(
        &mut self,
        remote: &mut Remote,
        pending: &mut Vec<Pending>,
    ) -> Result<Option<String>, RemoteError> {
        let batches = pending.iter().map(|batch| (batch.partition, batch.bytes.len())).collect();
        let contents = Vec::from_iter(pending.iter().map(|batch| batch.bytes.clone()));
        let request = WriteBatches { head: Write { topic: self.writing.topic.clone(), batches }, contents };
        let answer = remote.ask(&request).await;
        if let Err(RemoteError::Unavailable(_)) = answer {
            pending.iter_mut().for_each(|batch| batch.may_be_written = true);
        }
        let Written { offsets, partition_count } = answer?;
        if offsets.len() != pending.len() {
            return Err(malformed());
        }
        self.writing.partition_count = partition_count.max(self.writing.partition_count);
        let mut transient = None;
        let mut last = None;
        for (mut batch, offset) in std::mem::take(pending).into_iter().zip(offsets) {
            let Pending { partition, records, .. } = batch;
            match offset {
                Ok(first_offset) => {
                    let new = Tally { partition, records: 0, first_offset, last_offset: first_offset };
                    let tally = self.written.entry(partition).or_insert(new);
                    tally.records += records;
                    tally.last_offset = first_offset + records as Offset - 1;
                    continue;
                }
                Err(Obstacle::Transient(reason)) => {
                    batch.may_be_written = true;
                    transient = Some(plain(&format!("partition {partition}: {reason}")));
                }
                Err(Obstacle::Final(reason)) => {
                    last = Some(RemoteError::Refused(format!("partition {partition}: {reason}")))
                }
                Err(Obstacle::OutOfRange) => last = Some(malformed()),
            }
            pending.push(batch);
        }
        last.map_or(Ok(transient), Err)
    }

    /// Builds an error that says which records of the input were written. `pending` holds the last request's
    /// unacknowledged batches.
    fn failure(&self, error: RemoteError, pending: &[Pending]) -> CliError {
        let partitions = |may_be_written| {
            let batches = pending.iter().filter(|batch| batch.may_be_written == may_be_written);
            let indices = Vec::from_iter(batches.map(|batch| batch.partition.to_string()));
            let plural = if indices.len() == 1 { "" } else { "s" };
            (!indices.is_empty()).then(|| format!("those for partition{plural} {}", indices.join(", ")))
        };
        let open = self.taken - self.settled;
        let has_some = pending.iter().map(|batch| batch.records).sum::<u64>() < open;
        let unknown = partitions(true);
        let refused = partitions(false);
        let settled = format!("The input is written up to record {}", grouped(self.settled));
        if unknown.is_none() && !has_some {
            return match self.settled {
                0 => RemoteError::Refused(format!("{error}. Nothing was written")).into(),
                _ => CliError::Incomplete(format!("{error}. {settled}, and no further")),
            };
        }
        let fates = [
            unknown.map(|those| format!("{those} may or may not be written")),
            refused.map(|those| format!("{those} are not written")),
            has_some.then(|| "the others are written".into()),
        ];
        let fates = Vec::from_iter(fates.into_iter().flatten()).join("; ");
        let before = if self.settled == 0 { "Of the first".into() } else { format!("{settled}. Of the next") };
        CliError::Incomplete(format!("{error}. {before} {}, {fates}. Nothing later was sent", count(open, "record")))
    }
}

fn not_empty(text: &str) -> Result<Bytes, &'static str> {
    Some(unescaped(text)?).filter(|bytes| !bytes.is_empty()).ok_or("it is empty")
}
