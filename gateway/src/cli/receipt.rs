//! `waybill receipt`.

mod by_key;
mod compare;
pub(super) mod content;

use super::client::{Preferred, find_dir, get};
use super::find::ByKeyArguments;
use super::output::Stdout;
use super::{CliError, NodeArguments, runtime, say, unwritten};
use compare::Comparison;
use hyper::StatusCode;
use serde_json::json;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use waybill_ledger::genesis::{Agreement, Genesis};
use waybill_ledger::receipt::{self, RequiredRoots, Story, Summary, VerifyError};
use waybill_protocol::batch::read_for_receipt;
use waybill_types::OrgId;
use waybill_types::card::Fingerprint;

/// How long an export waits for a certificate to cover the evidence.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
const EXPORT_PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, clap::Subcommand)]
pub(super) enum ReceiptCommand {
    /// Ask a running node for the receipt of one offset, of a range, of a key, or of a whole topic.
    Export(Box<ExportArguments>),
    /// Verify a receipt, offline, and list what it proves.
    Verify(VerifyArguments),
    /// Verify a receipt, offline, and explain in plain words what happened to each batch.
    Explain(VerifyArguments),
}

#[derive(Debug, clap::Args)]
pub(super) struct ExportArguments {
    /// The topic.
    #[arg(long)]
    topic: String,
    /// The partition. By default, all.
    #[arg(long, conflicts_with = "keyed")]
    partition: Option<u32>,
    /// The offset of one record.
    #[arg(long, requires = "partition", conflicts_with_all = ["from", "to", "keyed"])]
    offset: Option<i64>,
    /// From this offset on.
    #[arg(long, value_name = "OFFSET", conflicts_with = "keyed")]
    from: Option<u64>,
    /// Up to and including this offset.
    #[arg(long, value_name = "OFFSET", conflicts_with = "keyed")]
    to: Option<u64>,
    #[command(flatten)]
    by_key: ByKeyArguments,
    /// For one offset: 1 is text, 2 is binary and smaller. The default is the newest that every node can read.
    #[arg(long, requires = "offset", conflicts_with_all = ["from", "to", "keyed"], value_parser = ["1", "2"])]
    format: Option<String>,
    /// Show only the deliveries to this organisation, and leave out those to other readers.
    #[arg(long, value_name = "ORG", conflicts_with = "format", value_parser = super::node::organisation)]
    receiver: Option<OrgId>,
    /// Include the records, with the proof that they are what was sent. This asks --bootstrap-server, as a user who may read them.
    #[arg(long, conflicts_with = "format")]
    with_content: bool,
    /// Also include the other records of their batches. A batch can only be proved whole.
    #[arg(long, requires = "with_content")]
    whole_batches: bool,
    /// The file to write.
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
    #[command(flatten)]
    node: NodeArguments,
}

#[derive(Debug, clap::Args)]
pub(super) struct VerifyArguments {
    /// The receipt.
    file: PathBuf,
    /// The network's genesis file. It is the only thing trusted, so use your own copy. By default, that of your node.
    #[arg(long, value_name = "FILE")]
    genesis: Option<PathBuf>,
    /// Your node's directory, if this machine has several.
    #[arg(long, value_name = "DIR", conflicts_with = "genesis")]
    dir: Option<PathBuf>,
    /// Also say whether this is the file that was sent, and fail if it is not.
    #[arg(long = "file", value_name = "FILE")]
    sent: Option<PathBuf>,
    /// Fail unless this organisation has signed, and only with keys that go back to the root with this fingerprint. Can be repeated.
    #[arg(long, value_name = "ORG=FINGERPRINT", value_parser = required_root)]
    require_root: Vec<(OrgId, Fingerprint)>,
    /// Print one JSON object, for programs.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(command: &ReceiptCommand) -> Result<(), CliError> {
    let (arguments, explains) = match command {
        ReceiptCommand::Export(arguments) => return export(arguments),
        ReceiptCommand::Verify(arguments) => (arguments, false),
        ReceiptCommand::Explain(arguments) => (arguments, true),
    };
    let name = arguments.file.display();
    let unreadable = |error: io::Error| CliError::file(&arguments.file, error);
    let mut file = BufReader::new(File::open(&arguments.file).map_err(unreadable)?);
    let remedy = receipt::remedy_if_converted(file.fill_buf().map_err(unreadable)?);
    let (genesis, changes) = Genesis::load_with_changes(&arguments.genesis()?)?;
    let mut out = BufWriter::new(Stdout);
    let print = match (arguments.json, explains) {
        (true, _) => print_json,
        (false, true) => print_explanation,
        (false, false) => print_summary,
    };
    let mut comparison = arguments.sent.as_deref().map(Comparison::read).transpose()?;
    let required = arguments.required_roots(&genesis)?;
    let verdict = match required.and_then(|required| Ok((receipt::stories_with(file, &genesis, &changes)?, required))) {
        Ok((stories, required)) => {
            let mut stories = required.checking(stories.reading(read_for_receipt));
            let compared = || match (stories.next(), &mut comparison) {
                (Some(story), Some(comparison)) => Some(story.inspect(|story| comparison.add(story))),
                (None, Some(comparison)) => comparison.verdict().err().map(Err),
                (story, None) => story,
            };
            print(&mut std::iter::from_fn(compared), &mut out)
        }
        Err(error) => print(&mut std::iter::once(Err(error)), &mut out),
    };
    let verdict = out.flush().and(verdict).map_err(unwritten)?;
    match verdict.and_then(|()| comparison.as_ref().map(Comparison::verdict).transpose()) {
        Ok(Some(sentence)) if !arguments.json => say(format_args!("{sentence}")),
        Ok(_) => Ok(()),
        Err(VerifyError::OtherFile(reason)) => Err(CliError::CheckFailed(reason)),
        Err(error) => Err(CliError::CheckFailed(format!("{name} proves nothing: {error}{remedy}"))),
    }
}

fn required_root(text: &str) -> Result<(OrgId, Fingerprint), String> {
    let (org, fingerprint) = text.split_once('=').ok_or("write the organisation, `=` and its root's fingerprint")?;
    Ok((OrgId::new(org.trim()).map_err(|error| error.to_string())?, fingerprint.parse()?))
}

impl VerifyArguments {
    /// The founders' signatures are read only for this check: without it, the genesis is trusted as it is.
    fn required_roots(&self, genesis: &Genesis) -> Result<Result<RequiredRoots, VerifyError>, CliError> {
        let agreement = match self.require_root.is_empty() {
            true => Agreement::new(genesis.clone()),
            false => Agreement::load(&self.genesis()?)?,
        };
        Ok(RequiredRoots::new(&self.require_root, &agreement))
    }

    fn genesis(&self) -> Result<PathBuf, CliError> {
        let Some(named) = &self.genesis else {
            let dir = find_dir(self.dir.as_deref())?
                .ok_or_else(|| CliError::usage("name the network's genesis file with --genesis"))?;
            return Ok(dir.load()?.process.genesis);
        };
        Ok(named.clone())
    }
}

type Stories<'a> = &'a mut dyn Iterator<Item = Result<Story, VerifyError>>;
type Verdict = Result<(), VerifyError>;

/// Passes each story to `take`, up to the first error.
fn each(stories: Stories<'_>, mut take: impl FnMut(Story) -> io::Result<()>) -> io::Result<Verdict> {
    for story in stories {
        match story {
            Ok(story) => take(story)?,
            Err(error) => return Ok(Err(error)),
        }
    }
    Ok(Ok(()))
}

fn print_summary(stories: Stories<'_>, out: &mut dyn Write) -> io::Result<Verdict> {
    let mut summary = Summary::default();
    let verdict = each(stories, |story| {
        story.show_content().iter().try_for_each(|content| writeln!(out, "{content}\n"))?;
        summary.add(story);
        Ok(())
    })?;
    if verdict.is_ok() {
        writeln!(out, "{summary}")?;
    }
    Ok(verdict)
}

fn print_explanation(stories: Stories<'_>, out: &mut dyn Write) -> io::Result<Verdict> {
    let mut has_content = false;
    let verdict = each(stories, |story| {
        has_content |= story.content.is_some();
        writeln!(out, "{}\n", story.explain())
    })?;
    if verdict.is_ok() {
        let data = if has_content {
            "The content that it shows is what was signed."
        } else {
            "It does not show what the data says."
        };
        writeln!(out, "The receipt is genuine: every signature in it leads back to the genesis file that you gave.")?;
        writeln!(out, "{data} What it does not mention may still have happened.")?;
    }
    Ok(verdict)
}

/// Stories are written as they are proved, so the verdict comes last.
fn print_json(stories: Stories<'_>, out: &mut dyn Write) -> io::Result<Verdict> {
    write!(out, r#"{{"stories":["#)?;
    let mut separator = "";
    let verdict =
        each(stories, |story| write!(out, "{}\n{}", std::mem::replace(&mut separator, ","), story.to_json()))?;
    match &verdict {
        Ok(()) => writeln!(out, r#"],"valid":true}}"#)?,
        Err(error) => {
            let (reason, message) = (error.code(), json!(error.to_string()));
            writeln!(out, r#"],"valid":false,"reason":"{reason}","message":{message}}}"#)?;
        }
    }
    Ok(verdict)
}

/// The file is created with the first bytes, so a refusal leaves an earlier one as it was.
fn export(arguments: &ExportArguments) -> Result<(), CliError> {
    if arguments.by_key.is_given()? || arguments.with_content {
        return runtime()?.block_on(content::of_records(arguments));
    }
    let address = arguments.node.address(Preferred::Trader)?;
    let ((path, what), name) = (arguments.request(), arguments.output.display());
    let (mut file, mut size) = (None, 0);
    let mut write = |bytes: &[u8]| {
        let file = match &mut file {
            Some(file) => file,
            none => none.insert(File::create(&arguments.output)?),
        };
        size += bytes.len();
        file.write_all(bytes)
    };
    // The file may be /dev/stdout.
    let failed = |error| CliError::file(&arguments.output, unwritten(error));
    let (runtime, deadline) = (runtime()?, Instant::now() + EXPORT_TIMEOUT);
    loop {
        match runtime.block_on(get(&address, &path, |bytes| write(bytes).map_err(failed))) {
            Ok(()) => return say(format_args!("receipt for {what}: {size} bytes in {name}")),
            Err(error) if error.has_status(StatusCode::TOO_EARLY) && Instant::now() < deadline => {
                std::thread::sleep(EXPORT_PAUSE)
            }
            Err(error) if size > 0 => return Err(CliError::Incomplete(format!("{error}; {name} is incomplete"))),
            Err(error) => return Err(error),
        }
    }
}

impl ExportArguments {
    /// The path to request, and a description of it.
    fn request(&self) -> (String, String) {
        let topic = &self.topic;
        if let Some((partition, offset)) = self.partition.zip(self.offset).filter(|_| self.receiver.is_none()) {
            // A node of release 0.1 ignores the query, and answers in format 1.
            let format = self.format.as_deref().unwrap_or("auto");
            let path = format!("/v1/receipts/{topic}/{partition}/{offset}?format={format}");
            return (path, format!("{topic}-{partition} offset {offset}"));
        }
        let (mut path, mut what) = (format!("/v1/receipts/{topic}?"), topic.clone());
        let offset = |bound: Option<u64>| self.offset.map(|it| it.to_string()).or(bound.map(|it| it.to_string()));
        for (name, value) in [
            ("partition", self.partition.map(|it| it.to_string())),
            ("from", offset(self.from)),
            ("to", offset(self.to)),
            ("receiver", self.receiver.as_ref().map(ToString::to_string)),
        ] {
            if let Some(value) = value {
                path += &format!("&{name}={value}");
                what += &format!(" {name} {value}");
            }
        }
        (path, what)
    }
}
