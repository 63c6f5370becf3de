//! `waybill find` searches a topic's records. Other commands use the same search for `--key` and `--text`.

mod all_matches;
pub(super) mod lines;
mod readings;
mod scan;

pub(super) use all_matches::{ByKeyArguments, Matches, Purpose, TextArguments};
pub(super) use readings::ReadingArguments;
pub(super) use scan::KeyArguments;

use super::output::Stdout;
use super::remote::Remote;
use super::{CliError, NodeArguments, Output, runtime, unwritten};
use scan::{Scan, ScanArguments};
use serde_json::{Value, json};
use std::io::{self, BufWriter, Write};
use waybill_admin::operations::search::{Criteria, Data, Found, Matched, Progress};

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// The topic.
    topic: String,
    #[command(flatten)]
    key: KeyArguments,
    /// Those with this header, and with exactly this value if one is given. May be repeated.
    #[arg(long, value_name = "NAME[=VALUE]")]
    header: Vec<String>,
    /// Those with this text in their key, their value or a header's value, in any encoding.
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    text: Option<String>,
    /// Ignore capitals in --key, --text and a header's value.
    #[arg(short, long)]
    ignore_case: bool,
    /// In a topic of files, also look for the text in their contents.
    #[arg(long, requires = "text")]
    contents: bool,
    #[command(flatten)]
    scan: ScanArguments,
    /// Stop after this many matches.
    #[arg(long, value_name = "COUNT", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..))]
    max_matches: u64,
    #[command(flatten)]
    node: NodeArguments,
}

pub(super) fn run(arguments: &Arguments, out: &Output) -> Result<(), CliError> {
    let criteria = Criteria {
        key: arguments.key.key(),
        headers: arguments.header.iter().map(|header| Criteria::parse_header(header)).collect(),
        text: arguments.text.as_deref().map(Data::from),
        key_comparison: arguments.key.comparison(),
        ignore_case: arguments.ignore_case,
        contents: arguments.contents,
        ..Criteria::default()
    };
    let mut scan = Scan::new(&arguments.topic, criteria, &arguments.scan, arguments.max_matches)?;
    out.claim();
    let mut printer = Printer { out: BufWriter::new(Stdout), is_json: out.is_json(), has_begun: false };
    let searched = runtime()?.block_on(async {
        let mut remote = arguments.node.connect().await?.telling(out);
        print_all(&mut scan, &mut remote, &mut printer).await
    });
    printer.end(&scan.progress(), out.topics().only(), searched.is_ok()).map_err(unwritten)?;
    searched?;
    out.name_topics();
    scan.report();
    match scan.remedy("raise --max-matches") {
        Some(remedy) => Err(CliError::Incomplete(format!("the search is incomplete: {remedy}"))),
        None => Ok(()),
    }
}

async fn print_all(scan: &mut Scan, remote: &mut Remote, printer: &mut Printer) -> Result<(), CliError> {
    while let Some(step) = scan.next(remote).await? {
        scan.suspend(|| printer.print(&step.batches)).map_err(unwritten)?;
    }
    Ok(())
}

/// Prints matches as they are found. In JSON, the field that says whether the search was complete therefore comes last.
struct Printer {
    out: BufWriter<Stdout>,
    is_json: bool,
    has_begun: bool,
}

impl Printer {
    fn print(&mut self, batches: &[Matched]) -> io::Result<()> {
        for (batch, record) in lines::all_in(batches) {
            let has_begun = std::mem::replace(&mut self.has_begun, true);
            match (self.is_json, has_begun) {
                (true, false) => write!(self.out, "{{\"matches\":[\n{}", to_json(batch, record))?,
                (true, true) => write!(self.out, ",\n{}", to_json(batch, record))?,
                (false, false) => writeln!(self.out, "{}\n{}", lines::COLUMNS.heading(), lines::line(batch, record))?,
                (false, true) => writeln!(self.out, "{}", lines::line(batch, record))?,
            }
        }
        self.out.flush()
    }

    fn end(&mut self, progress: &Progress, full_name: Option<String>, has_succeeded: bool) -> io::Result<()> {
        if !self.is_json {
            return Ok(());
        }
        let start = if self.has_begun { "" } else { r#"{"matches":["# };
        let stopped_at = (!progress.is_finished()).then(|| {
            json!({ "partition": progress.partition, "offset": progress.remaining.as_ref().map_or(0, |left| left.start) })
        });
        let searched = json!({
            "partitions": progress.partitions,
            "records": progress.records,
            "bytes": progress.bytes,
            "stopped_at": stopped_at,
            "omitted": progress.omitted,
        });
        let is_complete = has_succeeded && progress.is_complete();
        let full_name = json!(full_name);
        writeln!(self.out, r#"{start}],"full_name":{full_name},"searched":{searched},"complete":{is_complete}}}"#)?;
        self.out.flush()
    }
}

fn to_json(batch: &Matched, record: &Found) -> Value {
    let Found { offset, timestamp_ms, key, value, headers, shortened, .. } = record;
    json!({
        "partition": batch.partition,
        "offset": offset,
        "sender": batch.sender,
        "sent_ms": batch.sent_ms,
        "note": batch.note,
        "timestamp_ms": timestamp_ms,
        "key": key,
        "value": value,
        "headers": headers,
        "shortened": shortened,
        "key_reading": record.key_reading,
        "value_reading": record.value_reading,
        "key_matched_as": record.key_matched_as,
    })
}
