//! `waybill receipt` exports receipts from a node, verifies them offline, and turns them into certificates.

mod archive;
mod certificate;
mod compare;
pub(super) mod content;
mod cut;
mod genesis;
mod saving;
mod schemas;
mod searched;

use super::client::{Preferred, Target, download};
use super::find::{ByKeyArguments, TextArguments};
use super::output::{self, Stdout, remark};
use super::{CliError, DirArgument, NodeArguments, Output, runtime, unwritten};
use bytes::Bytes;
use compare::Comparison;
use hyper::StatusCode;
use saving::Saving;
use serde_json::json;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use waybill_admin::dispatch::Request;
use waybill_admin::operations::receipts::{OfOffset, OfRange};
use waybill_ledger::genesis::{Agreement, Genesis};
use waybill_protocol::batch::read_for_receipt;
use waybill_receipts::receipt;
use waybill_receipts::receipt::{Arrived, ProvedSchemas, RequiredRoots, Story, Summary, VerifyError};
use waybill_types::OrgId;
use waybill_types::card::Fingerprint;
use waybill_web::certificate::schemas_in;

/// How long an export waits for a certified checkpoint that covers the evidence.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
const EXPORT_PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, clap::Subcommand)]
pub(super) enum ReceiptCommand {
    /// Ask a running node for the receipt of one offset, of a range, of a key or a text, or of a whole topic.
    Export(Box<ExportArguments>),
    /// Verify a receipt, offline, and list what it proves.
    Verify(VerifyArguments),
    /// The same as `verify --explain`.
    #[command(hide = true)]
    Explain(VerifyArguments),
    /// Make a certificate of a receipt that you have, offline: one HTML page that anybody can read and check.
    Certificate(certificate::CertificateArguments),
    /// Write the page that checks certificates in a browser, without running them.
    Checker(certificate::CheckerArguments),
    /// Write the genesis file to hand on with receipts, offline.
    ///
    /// Unlike a node's own, it lists no members.
    Genesis(genesis::Arguments),
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("content").multiple(true))]
pub(super) struct ExportArguments {
    /// The topic.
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
    #[command(flatten)]
    text: TextArguments,
    /// In a topic of files, also look for the text in their contents.
    #[arg(long, requires = "text")]
    contents: bool,
    /// For one offset: 1 is text, 2 is binary and smaller. The default is the newest that every node can read.
    #[arg(long, requires = "offset", conflicts_with_all = ["from", "to", "keyed"], value_parser = ["1", "2"])]
    format: Option<String>,
    /// Show only the deliveries to this organisation, and leave out those to other readers.
    #[arg(long, value_name = "ORG", conflicts_with = "format", value_parser = super::node::organisation)]
    receiver: Option<OrgId>,
    /// Include the records, with the proof that they are what was sent. This asks --bootstrap-server, as a user who may
    /// read them.
    #[arg(long, group = "content", conflicts_with = "format", default_value_if("html", "true", "true"))]
    with_content: bool,
    /// Write a certificate: one HTML page with the receipt and its records, which anybody can read and check. Implies
    /// --with-content.
    #[arg(long, group = "content", conflicts_with = "format")]
    html: bool,
    /// Also include the other records of their batches. That is needed where a party has not signed for single
    /// records.
    #[arg(long, requires = "content")]
    whole_batches: bool,
    /// The file to write.
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
    #[command(flatten)]
    node: NodeArguments,
}

#[derive(Debug, clap::Args)]
pub(super) struct VerifyArguments {
    /// The receipt, or a certificate.
    file: PathBuf,
    /// The network's genesis file. It is the only thing trusted, so use your own copy. By default, that of your node.
    #[arg(long, value_name = "FILE", conflicts_with = "dir")]
    genesis: Option<PathBuf>,
    #[command(flatten)]
    dir: DirArgument,
    /// Explain in plain words what happened to each batch.
    #[arg(long)]
    explain: bool,
    /// Also say whether this is the file that was sent, and fail if it is not.
    #[arg(long = "file", value_name = "FILE")]
    sent: Option<PathBuf>,
    /// Decode Avro and Protobuf by the schemas in this receipt of the topic's schemas, such as an archive has. Can be
    /// repeated.
    #[arg(long, value_name = "FILE")]
    schemas: Vec<PathBuf>,
    /// Write the original bytes of each record's key, value and headers to this new folder, if the receipt is valid.
    #[arg(long, value_name = "DIR")]
    save: Option<PathBuf>,
    /// Fail unless this organisation has signed, and only with keys that go back to the root with this fingerprint. Can
    /// be repeated.
    #[arg(long, value_name = "ORG=FINGERPRINT", value_parser = required_root)]
    require_root: Vec<(OrgId, Fingerprint)>,
}

pub(super) fn run(command: &ReceiptCommand, out: &Output) -> Result<(), CliError> {
    let (arguments, explains) = match command {
        ReceiptCommand::Export(arguments) => return export(arguments, out),
        ReceiptCommand::Certificate(arguments) => return certificate::of_receipt(arguments, out),
        ReceiptCommand::Checker(arguments) => return certificate::checker(arguments, out),
        ReceiptCommand::Genesis(arguments) => return genesis::run(arguments, out),
        ReceiptCommand::Verify(arguments) => (arguments, arguments.explain),
        ReceiptCommand::Explain(arguments) => (arguments, true),
    };
    let name = arguments.file.display();
    let unreadable = |error: io::Error| CliError::file(&arguments.file, error);
    let mut file = BufReader::new(File::open(&arguments.file).map_err(unreadable)?);
    let remedy = receipt::remedy_if_converted(file.fill_buf().map_err(unreadable)?);
    let (genesis, changes) = Genesis::load_with_changes(&arguments.genesis()?)?;
    let named_schemas = arguments.read_schemas()?;
    let prove = |carried: &[Bytes]| {
        let receipts = named_schemas.iter().chain(carried).map(Bytes::as_ref);
        ProvedSchemas::verify(receipts, &genesis, &changes, read_for_receipt)
    };
    let schemas = prove(&[]).map_err(schemas::invalid)?;
    let mut saving = arguments.save.as_deref().map(Saving::begin).transpose()?;
    out.claim();
    let mut stdout = BufWriter::new(Stdout);
    let print = match (out.is_json(), explains) {
        (true, _) => print_json,
        (false, true) => print_explanation,
        (false, false) => print_summary,
    };
    let mut comparison = arguments.sent.as_deref().map(Comparison::read).transpose()?;
    let required = arguments.required_roots(&genesis)?;
    let opened = required.and_then(|required| {
        let Arrived { receipt, page } = Arrived::read(file)?;
        Ok((required.checking(receipt::stories_with(receipt, &genesis, &changes)?.reading(read_for_receipt)), page))
    });
    let mut wording = None;
    let verdict = match opened {
        Ok((mut stories, page)) => {
            // If the schemas that a certificate carries do not hold, the comparison of its page below says so.
            let with_carried = page.as_ref().and_then(|page| schemas_in(page).and_then(|it| prove(&it)).ok());
            let schemas = with_carried.unwrap_or(schemas);
            let compared = || match (stories.next(), &mut comparison) {
                (Some(story), Some(comparison)) => Some(story.inspect(|story| comparison.add(story))),
                (None, Some(comparison)) => comparison.verdict().err().map(Err),
                (story, None) => story,
            };
            // Compare a certificate's page with its receipt only after the receipt has proved valid.
            let of_page = page.iter().filter_map(|page| {
                let compared = waybill_web::certificate::compare(page, &genesis, read_for_receipt);
                compared.map(|found| wording = Some(found)).err().map(Err)
            });
            let mut save = |story: &Story| saving.iter_mut().for_each(|saving| saving.add(story));
            let mut all = std::iter::from_fn(compared).chain(of_page).map(|story| story.inspect(&mut save));
            print(&mut all, &schemas, &mut stdout)
        }
        Err(error) => print(&mut std::iter::once(Err(error)), &schemas, &mut stdout),
    };
    let verdict = stdout.flush().and(verdict).map_err(unwritten)?;
    wording.iter().for_each(|wording| remark(wording.sentence()));
    saving.filter(|_| verdict.is_ok()).map(Saving::finish).transpose()?;
    match verdict.and_then(|()| comparison.as_ref().map(Comparison::verdict).transpose()) {
        Ok(Some(sentence)) if !out.is_json() => out.say(format_args!("{sentence}")),
        Ok(_) => Ok(()),
        Err(error @ (VerifyError::OtherFile(_) | VerifyError::EditedPage)) => {
            Err(CliError::CheckFailed(error.to_string()))
        }
        Err(error) => Err(CliError::CheckFailed(format!("{name} proves nothing: {error}{remedy}"))),
    }
}

fn required_root(text: &str) -> Result<(OrgId, Fingerprint), String> {
    let (org, fingerprint) = text.split_once('=').ok_or("write the organisation, `=` and its root's fingerprint")?;
    Ok((OrgId::new(org.trim()).map_err(|error| error.to_string())?, fingerprint.parse()?))
}

impl VerifyArguments {
    /// Prepares the check for `--require-root`. Only this check reads the founders' signatures: without it, the genesis
    /// is trusted as it is.
    fn required_roots(&self, genesis: &Genesis) -> Result<Result<RequiredRoots, VerifyError>, CliError> {
        let agreement = match self.require_root.is_empty() {
            true => Agreement::new(genesis.clone()),
            false => Agreement::load(&self.genesis()?)?,
        };
        Ok(RequiredRoots::new(&self.require_root, &agreement))
    }

    fn read_schemas(&self) -> Result<Vec<Bytes>, CliError> {
        let read = |path: &PathBuf| std::fs::read(path).map(Bytes::from).map_err(|error| CliError::file(path, error));
        self.schemas.iter().map(read).collect()
    }

    fn genesis(&self) -> Result<PathBuf, CliError> {
        self.dir.genesis(self.genesis.as_deref())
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

fn print_summary(stories: Stories<'_>, schemas: &ProvedSchemas, out: &mut dyn Write) -> io::Result<Verdict> {
    let mut summary = Summary::default();
    let verdict = each(stories, |story| {
        story.show_content_with(schemas.of(&story)).iter().try_for_each(|content| writeln!(out, "{content}\n"))?;
        summary.add(story);
        Ok(())
    })?;
    if verdict.is_ok() {
        writeln!(out, "{summary}")?;
    }
    Ok(verdict)
}

fn print_explanation(stories: Stories<'_>, schemas: &ProvedSchemas, out: &mut dyn Write) -> io::Result<Verdict> {
    let mut has_content = false;
    let verdict = each(stories, |story| {
        has_content |= story.content.is_some();
        writeln!(out, "{}\n", story.explain_with(schemas.of(&story)))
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

/// Prints each story as soon as it is proved, so the field `valid` comes last.
fn print_json(stories: Stories<'_>, schemas: &ProvedSchemas, out: &mut dyn Write) -> io::Result<Verdict> {
    write!(out, r#"{{"stories":["#)?;
    // Without schemas the output is that of the Python verifier, which reads no content.
    let to_json =
        |story: &Story| if schemas.is_empty() { story.to_json() } else { story.to_json_with(schemas.of(story)) };
    let mut separator = "";
    let verdict =
        each(stories, |story| write!(out, "{}\n{}", std::mem::replace(&mut separator, ","), to_json(&story)))?;
    match &verdict {
        Ok(()) => writeln!(out, r#"],"valid":true}}"#)?,
        Err(error) => {
            let reason = error.code();
            let message = json!(error.to_string());
            writeln!(out, r#"],"valid":false,"reason":"{reason}","message":{message}}}"#)?;
        }
    }
    Ok(verdict)
}

fn export(arguments: &ExportArguments, out: &Output) -> Result<(), CliError> {
    certificate::remark_on_name(&arguments.output, arguments.html);
    if arguments.asks_for_search()? || arguments.with_content {
        return runtime()?.block_on(content::of_records(arguments, out));
    }
    let address = arguments.node.address(Preferred::Trader)?.telling(out);
    let ExportArguments { topic, partition, format, receiver, .. } = arguments;
    let topic = topic.clone();
    if let Some((partition, offset)) = arguments.single_offset() {
        let format = format.clone().unwrap_or_else(|| "auto".into());
        return save_receipt(&address, &OfOffset { topic, partition, offset, format }, arguments, out);
    }
    let from = arguments.bound(arguments.from);
    let to = arguments.bound(arguments.to);
    save_receipt(
        &address,
        &OfRange { topic, partition: *partition, from, to, receiver: receiver.clone() },
        arguments,
        out,
    )
}

/// Exports a receipt into a file. The file is created only when the first bytes arrive, so a refusal leaves an existing
/// file intact.
fn save_receipt(
    node: &Target,
    request: &impl Request,
    arguments: &ExportArguments,
    out: &Output,
) -> Result<(), CliError> {
    let what = arguments.description();
    let name = arguments.output.display();
    let mut file = None;
    let mut size = 0;
    let mut write = |bytes: &[u8]| {
        let file = match &mut file {
            Some(file) => file,
            none => none.insert(output::create(&arguments.output, output::FOR_ALL)?),
        };
        size += bytes.len();
        file.write_all(bytes)
    };
    // The file may be /dev/stdout.
    let failed = |error| CliError::file(&arguments.output, unwritten(error));
    let runtime = runtime()?;
    let deadline = Instant::now() + EXPORT_TIMEOUT;
    loop {
        match runtime.block_on(download(node, request, |bytes| write(bytes).map_err(failed))) {
            Ok(()) => return saved(&format!("receipt for {what}"), size as u64, &arguments.output, out),
            Err(error) if error.has_status(StatusCode::TOO_EARLY) && Instant::now() < deadline => {
                std::thread::sleep(EXPORT_PAUSE)
            }
            Err(error) if size > 0 => return Err(CliError::Incomplete(format!("{error}; {name} is incomplete"))),
            Err(error) => return Err(error),
        }
    }
}

/// Reports that a file has been written. If that file is standard output, the report goes to standard error.
pub(super) fn saved(what: &str, bytes: u64, file: &Path, out: &Output) -> Result<(), CliError> {
    let done = format!("{what}: {bytes} bytes in {}", file.display());
    if output::is_stdout(file) {
        out.claim();
        remark(&done);
        return Ok(());
    }
    out.fields(json!({ "file": output::path(file), "bytes": bytes }));
    out.say(done)
}

impl ExportArguments {
    fn asks_for_search(&self) -> Result<bool, CliError> {
        Ok(self.text.is_given() || self.by_key.is_given()?)
    }

    /// Returns the partition and the offset, if the arguments ask for one offset with all of its deliveries.
    fn single_offset(&self) -> Option<(u32, i64)> {
        self.partition.zip(self.offset).filter(|_| self.receiver.is_none())
    }

    /// Returns one end of the range of offsets: `--offset`, or else `given`, which is `--from` or `--to`.
    fn bound(&self, given: Option<u64>) -> Option<i128> {
        self.offset.map(i128::from).or(given.map(i128::from))
    }

    /// Says in words what is exported.
    fn description(&self) -> String {
        let topic = &self.topic;
        if let Some((partition, offset)) = self.single_offset() {
            return format!("{topic}-{partition} offset {offset}");
        }
        let mut what = topic.clone();
        for (name, value) in [
            ("partition", self.partition.map(|it| it.to_string())),
            ("from", self.bound(self.from).map(|it| it.to_string())),
            ("to", self.bound(self.to).map(|it| it.to_string())),
            ("receiver", self.receiver.as_ref().map(ToString::to_string)),
        ] {
            if let Some(value) = value {
                what += &format!(" {name} {value}");
            }
        }
        what
    }
}
