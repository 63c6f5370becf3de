//! `waybill topic consume` prints a topic's records.
//!
//! It tracks each partition's next offset itself, so it can continue at any node after a broken connection.

use super::print::{Encoding, FormatArguments};
use crate::cli::output::complain;
use crate::cli::remote::{Remote, RemoteError, malformed};
use crate::cli::{CliError, Output, dates, unwritten};
use bytes::Bytes;
use clap::value_parser;
use std::collections::BTreeMap;
use std::io::{self, BufWriter, IsTerminal, StdoutLock, Write};
use std::time::{Duration, Instant};
use waybill_admin::operations::files::unpack;
use waybill_admin::operations::records::{Fetched, Obstacle, OpenToRead, Read, Reading, Stretch};
use waybill_admin::typed;
use waybill_kafka::api::direct::{Located, Position};
use waybill_protocol::batch::{Canonical, Header, read_each};
use waybill_protocol::text::plain;
use waybill_types::Offset;
use waybill_types::content::Record;
use waybill_types::plural::count;

/// How long the command waits silently for a topic or batch. One that has just been created or sent takes a moment to
/// arrive.
const QUIET_FOR: Duration = Duration::from_secs(5);
/// The pause after a fetch that returned no batch, and an error for at least one partition.
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// One of your topics, or a partner's.
    topic: String,
    /// Where to begin in each partition: earliest, latest, an offset, a time such as 2027-01-31T12:00Z, 2h for so
    /// long ago, or -N for the last N offsets.
    #[arg(long, value_name = "POSITION", default_value = "earliest", value_parser = Start::parse, allow_negative_numbers = true)]
    from: Start,
    /// Read only this partition. May be repeated.
    #[arg(long, value_name = "INDEX", value_delimiter = ',', value_parser = value_parser!(i32).range(0..))]
    partition: Vec<i32>,
    /// Stop after this many records.
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Stop where the partitions ended when the command began.
    #[arg(long)]
    until_end: bool,
    /// Stop when no record has come for so long. That is a failure if --count or --until-end is not reached.
    #[arg(long, value_name = "SECONDS", value_parser = typed::seconds)]
    timeout: Option<u64>,
    /// With read_committed, aborted transactions are left out, and an open one holds back what follows it.
    #[arg(long, value_name = "LEVEL", value_enum, default_value = "read_committed")]
    isolation_level: Isolation,
    #[command(flatten)]
    format: FormatArguments,
    /// How long to keep trying after the connection to the node is lost and, with --until-end, while records cannot be
    /// read.
    #[arg(long, value_name = "SECONDS", default_value_t = 120, value_parser = typed::seconds)]
    retry_for: u64,
}

#[derive(Clone, Copy, Debug)]
enum Start {
    At(Position),
    /// This many offsets before the end of the partition.
    Last(Offset),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[value(rename_all = "snake_case")]
enum Isolation {
    ReadCommitted,
    ReadUncommitted,
}

struct Consumer<'a> {
    arguments: &'a Arguments,
    out: BufWriter<StdoutLock<'static>>,
    encoding: Encoding,
    /// The topic's full name, once the node has told it.
    full_name: Option<String>,
    /// The partitions that are still read.
    cursors: BTreeMap<i32, Cursor>,
    printed: u64,
    /// When the command began, or last printed a record.
    idle_since: Instant,
}

struct Cursor {
    /// Where the next fetch begins.
    next: Offset,
    /// The offset at which reading stops: the end of the log with `--until-end`, and otherwise the largest possible
    /// offset.
    end: Offset,
    /// The requested start. Records are skipped until one reaches it, because it can lie beyond the end of the log, or
    /// inside a lazy topic's batch.
    awaited: Option<Position>,
    /// The time since which the partition's records cannot be read, and whether the user has been told.
    stalled: Option<(Instant, bool)>,
}

pub(super) async fn run(remote: &mut Remote, arguments: &Arguments, out: &Output) -> Result<(), CliError> {
    remote.patience = Duration::from_secs(arguments.retry_for);
    out.claim();
    let encoding = match (out.is_json(), io::stdout().is_terminal()) {
        (true, _) => Encoding::Json,
        (false, true) => Encoding::Escaped,
        (false, false) => Encoding::Raw,
    };
    let idle_since = Instant::now();
    let mut consumer = Consumer {
        arguments,
        out: BufWriter::new(io::stdout().lock()),
        encoding,
        full_name: None,
        cursors: BTreeMap::new(),
        printed: 0,
        idle_since,
    };
    let Some(reading) = consumer.open(remote).await? else { return consumer.time_out() };
    consumer.full_name = out.topics().only();
    out.name_topics();
    consumer.follow(remote, &reading).await
}

impl Start {
    fn parse(text: &str) -> Result<Self, String> {
        match text.parse::<Offset>() {
            Ok(offset @ ..0) => Ok(Start::Last(offset.saturating_neg())),
            _ => dates::position(text).map(Start::At),
        }
    }
}

impl Consumer<'_> {
    /// Waits for the topic, and sets the cursors. `None` after the time-out.
    async fn open(&mut self, remote: &mut Remote) -> Result<Option<Reading>, CliError> {
        let Arguments { topic, partition, until_end, .. } = self.arguments;
        let mut start = self.arguments.from;
        let mut has_told = false;
        loop {
            let position = if let Start::At(position) = start { position } else { Position::LATEST };
            if let Some(reading) = self.locate(remote, partition.clone(), position).await? {
                reading.partitions.iter().for_each(|located| self.begin(located, start));
                return Ok(Some(reading));
            }
            // If the topic is created later, all its records are new, so `latest` means its beginning.
            if position == Position::LATEST && !until_end {
                start = Start::At(Position::EARLIEST);
            }
            if *until_end && (self.idle_since.elapsed() >= QUIET_FOR || self.is_idle()) {
                return Err(
                    RemoteError::Refused(format!("there is no topic '{topic}': see `waybill topic list`")).into()
                );
            }
            if self.is_idle() {
                return Ok(None);
            }
            if self.idle_since.elapsed() >= QUIET_FOR && !std::mem::replace(&mut has_told, true) {
                complain(&plain(&format!(
                    "there is no topic '{topic}' yet: waiting until it is created, or shared with you"
                )));
            }
        }
    }

    async fn locate(
        &self,
        remote: &mut Remote,
        partitions: Vec<i32>,
        from: Position,
    ) -> Result<Option<Reading>, RemoteError> {
        let is_read_committed = self.arguments.isolation_level == Isolation::ReadCommitted;
        remote.insist(&OpenToRead { topic: self.arguments.topic.clone(), partitions, from, is_read_committed }).await
    }

    fn begin(&mut self, &Located { partition, first, offset, end, behind_quarantine, .. }: &Located, start: Start) {
        let (next, awaited) = match start {
            Start::Last(count) => (end.saturating_sub(count).max(first), None),
            Start::At(Position::LATEST) => (offset, None),
            Start::At(position) => (offset, Some(position)),
        };
        if let Some(Position::Offset(wanted @ 1..)) = awaited
            && wanted < first
        {
            complain(&format!("partition {partition} begins at offset {first}: earlier records have been deleted"));
        }
        if let Some(Position::Offset(wanted)) = awaited
            && wanted > end
        {
            complain(&format!("partition {partition} ends at offset {end}, so it has no offset {wanted} yet"));
        }
        if behind_quarantine > 0 {
            complain(&format!(
                "a quarantine holds back {} of partition {partition}: see `waybill contract holds`",
                count(behind_quarantine, "further offset")
            ));
        }
        let end = if self.arguments.until_end { end } else { Offset::MAX };
        self.cursors.insert(partition, Cursor { next, end, awaited, stalled: None });
    }

    async fn follow(&mut self, remote: &mut Remote, reading: &Reading) -> Result<(), CliError> {
        let Arguments { partition: only, count, until_end, isolation_level, .. } = self.arguments;
        for turn in 0_usize.. {
            self.cursors.retain(|_, cursor| cursor.next < cursor.end);
            if self.cursors.is_empty() {
                break;
            }
            let mut offsets = Vec::from_iter(self.cursors.iter().map(|(index, cursor)| (*index, cursor.next)));
            // Rotate the partitions, or a busy one could fill every response.
            offsets.rotate_left(turn % self.cursors.len());
            let request = Read {
                topic: reading.topic.clone(),
                offsets,
                is_read_committed: *isolation_level == Isolation::ReadCommitted,
                // If the command may stop early, do not fetch ahead on a lazy topic. Our organisation signs for
                // everything that is fetched, whether or not it is printed.
                is_one_batch: reading.is_lazy && (count.is_some() || *until_end),
            };
            let response = remote.retrying(async |remote| remote.send(&request).await).await?;
            let (Fetched { partitions, partition_count }, mut batches) = unpack(&response).ok_or_else(malformed)?;
            let is_empty = batches.is_empty();
            let is_refused = partitions.iter().any(|(_, fetched)| fetched.is_err());
            let printed_before = self.printed;
            for (index, fetched) in partitions {
                match fetched {
                    Ok(stretch) => self.take(index, stretch, &mut batches)?,
                    Err(obstacle) => self.overcome(remote, index, obstacle).await?,
                }
                self.out.flush().map_err(unwritten)?;
                if Some(self.printed) == *count {
                    return Ok(());
                }
            }
            if self.printed > printed_before {
                self.idle_since = Instant::now();
            } else if is_empty && self.is_idle() && self.cursors.values().any(|cursor| cursor.next < cursor.end) {
                return self.time_out();
            }
            if only.is_empty() && !until_end && partition_count > self.cursors.len() {
                let added = self.locate(remote, Vec::new(), Position::EARLIEST).await?.map(|it| it.partitions);
                let added = added.into_iter().flatten().skip(self.cursors.len());
                added.for_each(|located| self.begin(&located, Start::At(Position::EARLIEST)));
            }
            if is_empty && is_refused {
                tokio::time::sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    /// Prints one partition's batches, which it removes from the front of `batches`.
    fn take(&mut self, index: i32, stretch: Stretch, batches: &mut Bytes) -> Result<(), CliError> {
        let cursor = self.cursors.get_mut(&index).ok_or_else(malformed)?;
        for bytes in stretch.batches {
            let batch = (bytes <= batches.len()).then(|| batches.split_to(bytes)).ok_or_else(malformed)?;
            let header = Header::read(&batch).map_err(|_| malformed())?;
            let mut written = Ok(());
            let print = |mut record: Record| {
                record.offset += header.base_offset;
                if header.is_log_append_time() {
                    record.timestamp_ms = header.max_timestamp_ms;
                }
                let is_wanted = written.is_ok() && Some(self.printed) != self.arguments.count;
                if is_wanted && cursor.admits(record.offset, record.timestamp_ms) {
                    written = self.arguments.format.write(
                        &mut self.out,
                        self.encoding,
                        self.full_name.as_deref(),
                        index,
                        record,
                    );
                    self.printed += 1;
                }
            };
            let checked = Canonical::from_stored(batch).and_then(|batch| batch.check_crc().map(|()| batch));
            let read = checked.map_err(Into::into).and_then(|batch| read_each(&batch, print));
            written.map_err(unwritten)?;
            if Some(self.printed) == self.arguments.count {
                return Ok(());
            }
            read.map_err(|error| {
                let first = header.base_offset;
                let after = header.base_offset + Offset::from(header.last_offset_delta) + 1;
                CliError::Incomplete(format!(
                    "the batch at offset {first} of partition {index} cannot be read: {error}. --partition {index} --from {after} \
                     goes on after it"
                ))
            })?;
        }
        if stretch.next > cursor.next {
            cursor.next = stretch.next;
            cursor.stalled = None;
        }
        Ok(())
    }

    /// Handles a partition's error in a fetch: skips deleted offsets, waits out a transient error, or fails.
    async fn overcome(&mut self, remote: &mut Remote, index: i32, obstacle: Obstacle) -> Result<(), CliError> {
        let start = match obstacle {
            Obstacle::OutOfRange => self.locate(remote, vec![index], Position::EARLIEST).await?,
            _ => None,
        };
        let cursor = self.cursors.get_mut(&index).ok_or_else(malformed)?;
        let next = cursor.next;
        let unread =
            |why: &str| plain(&format!("the records of partition {index} from offset {next} on cannot be read: {why}"));
        match obstacle {
            Obstacle::Final(why) => Err(RemoteError::Refused(unread(&why)).into()),
            Obstacle::OutOfRange => {
                let first = start.and_then(|start| Some(start.partitions.first()?.first)).filter(|first| *first > next);
                cursor.next =
                    first.ok_or_else(|| RemoteError::Refused(unread("the partition now ends before that")))?;
                complain(&format!(
                    "offsets {next} to {} of partition {index} were deleted before they were read",
                    cursor.next - 1
                ));
                Ok(())
            }
            Obstacle::Transient(why) => {
                let (since, has_told) = cursor.stalled.get_or_insert((Instant::now(), false));
                if self.arguments.until_end && since.elapsed() >= remote.patience {
                    return Err(RemoteError::Unavailable(unread(&why)).into());
                }
                if since.elapsed() >= QUIET_FOR && !std::mem::replace(has_told, true) {
                    complain(&format!("{}. Waiting for them", unread(&why)));
                }
                Ok(())
            }
        }
    }

    fn is_idle(&self) -> bool {
        self.arguments.timeout.is_some_and(|seconds| self.idle_since.elapsed() >= Duration::from_secs(seconds))
    }

    fn time_out(&self) -> Result<(), CliError> {
        let Arguments { topic, count: wanted, until_end, timeout, .. } = self.arguments;
        let why = if self.cursors.is_empty() {
            format!("there is no topic '{topic}'")
        } else if let Some((index, _)) = self.cursors.iter().find(|(_, cursor)| cursor.stalled.is_some()) {
            format!("partition {index} cannot be read now")
        } else if wanted.is_some() || *until_end {
            "no more have come".into()
        } else {
            return Ok(());
        };
        let printed = count(self.printed, "record");
        let seconds = timeout.unwrap_or_default();
        Err(CliError::Incomplete(format!("stopped after {printed} and a wait of {seconds} s: {why}")))
    }
}

impl Cursor {
    /// Whether a record of a fetched batch is printed.
    fn admits(&mut self, offset: Offset, timestamp_ms: i64) -> bool {
        let is_early = match self.awaited {
            Some(Position::Offset(awaited)) => offset < awaited,
            Some(Position::Time(awaited_ms)) => timestamp_ms < awaited_ms,
            None => false,
        };
        let is_admitted = !is_early && (self.next..self.end).contains(&offset);
        self.awaited.take_if(|_| is_admitted);
        is_admitted
    }
}
