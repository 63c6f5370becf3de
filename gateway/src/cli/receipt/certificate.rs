//! Writes HTML certificates for `--html` and `waybill receipt certificate`, and the page that checks them for
//! `waybill receipt checker`.

use super::cut::CutArguments;
use super::{saved, schemas};
use crate::cli::output;
use crate::cli::output::{path, remark};
use crate::cli::remote::{Remote, malformed};
use crate::cli::{CliError, DirArgument, Output};
use bytes::Bytes;
use serde_json::json;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;
use waybill_admin::operations::receipts::SignedGenesis;
use waybill_ledger::genesis::{Agreement, Genesis};
use waybill_protocol::batch::read_for_receipt;
use waybill_receipts::receipt::{self, Arrived, Content, VerifyError};
use waybill_web::certificate::{self, Mark, RECEIPT_BYTES_MAX};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct CertificateArguments {
    /// The receipt, or an earlier certificate.
    file: PathBuf,
    /// The network's genesis file. By default, that of your node.
    #[arg(long, value_name = "FILE", conflicts_with = "dir")]
    genesis: Option<PathBuf>,
    #[command(flatten)]
    dir: DirArgument,
    #[command(flatten)]
    chosen: CutArguments,
    /// A receipt with the schemas that the records name. Can be repeated. Those in the receipt's archive are found
    /// anyway.
    #[arg(long, value_name = "FILE")]
    schemas: Vec<PathBuf>,
    /// The page to write.
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
}

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct CheckerArguments {
    /// The page to write.
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
}

/// Replaces a receipt that was just exported with its certificate. This program words the page, as it does the output
/// of `verify`, and does not take the text from the node.
pub(super) async fn wrap(
    remote: &mut Remote,
    topic: &str,
    spool: &NamedTempFile,
    marks: &[Mark],
) -> Result<(), CliError> {
    let genesis = remote.insist(&SignedGenesis { topic: topic.to_owned() }).await?;
    let agreement = Agreement::parse(&genesis).map_err(|_| malformed())?;
    let receipt = read(spool.path())?;
    let schemas = schemas::from_node(remote, topic, &receipt, &agreement.genesis, marks).await?;
    let page = page_of(&receipt, &schemas, &agreement, marks)?;
    // The receipt of a file, which has no marks, gets its own remark.
    if !marks.is_empty() && !Shown::of(&receipt, &agreement.genesis)?.has_receiver {
        remark("It shows no receiver's signature so far. If you expect one, export it again in a moment.");
    }
    fs::write(spool.path(), page).map_err(|error| CliError::file(spool.path(), error))
}

pub(super) fn remark_on_name(output: &Path, is_certificate: bool) {
    if !is_certificate && output.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("html")) {
        remark("This will be a receipt, which no browser shows. For a page, add --html.");
    }
}

pub(super) fn of_receipt(
    CertificateArguments { file, genesis, dir, chosen, schemas, output }: &CertificateArguments,
    out: &Output,
) -> Result<(), CliError> {
    let genesis = dir.genesis(genesis.as_deref())?;
    let (receipt, marks) =
        if chosen.is_given() { chosen.cut(file, &genesis, schemas)? } else { (read(file)?, Vec::new()) };
    let agreement = Agreement::load(&genesis)?;
    let schemas = schemas::from_files(file, schemas, &receipt, &agreement.genesis, &marks)?;
    let page = page_of(&receipt, &schemas, &agreement, &marks)?;
    let Shown { records, has_receiver } = Shown::of(&receipt, &agreement.genesis)?;
    match &chosen.receiver {
        _ if has_receiver => {}
        Some(receiver) => {
            return Err(CliError::usage(format!(
                "{} has no signature of {receiver} for these records",
                file.display()
            )));
        }
        None => {
            remark("It shows no receiver's signature. In an archive, a later receipt of these offsets may have one.")
        }
    }
    // Only the owner may read the page, because it may contain records, like the file that an export writes.
    let created = output::create(output, output::FOR_OWNER);
    created.and_then(|mut file| file.write_all(page.as_bytes())).map_err(|error| CliError::file(output, error))?;
    saved("certificate", page.len() as u64, output, out)?;
    if records > 1 {
        let advice = if chosen.is_given() { "" } else { " --offset, --key or --text chooses some of them." };
        remark(&format!("WARNING: anybody who has {} can read its {records} records.{advice}", output.display()));
    }
    Ok(())
}

/// What a certificate's receipt shows.
#[derive(Default)]
struct Shown {
    records: usize,
    has_receiver: bool,
}

impl Shown {
    fn of(receipt: &[u8], genesis: &Genesis) -> Result<Self, CliError> {
        let invalid = |error: VerifyError| CliError::CheckFailed(error.to_string());
        let mut shown = Shown::default();
        for story in receipt::stories(receipt, genesis).map_err(invalid)?.reading(read_for_receipt) {
            let story = story.map_err(invalid)?;
            shown.has_receiver |= story.receivers().chain(story.checked_by()).next().is_some();
            if let Some(Content::Sent(records) | Content::Rewritten(records)) = &story.content {
                shown.records += records.len();
            }
        }
        Ok(shown)
    }
}

pub(super) fn checker(CheckerArguments { output }: &CheckerArguments, out: &Output) -> Result<(), CliError> {
    let created = output::create(output, output::FOR_ALL);
    created
        .and_then(|mut file| file.write_all(certificate::checker().as_ref()))
        .map_err(|error| CliError::file(output, error))?;
    out.fields(json!({ "file": path(output) }));
    out.say(format_args!("open {} in a browser, and drop a certificate on it", output.display()))
}

/// Reads the receipt in a file. It stops one byte past the size limit, which is enough to show that a receipt is too
/// large.
fn read(path: &Path) -> Result<Vec<u8>, CliError> {
    let file = File::open(path).map_err(|error| CliError::file(path, error))?;
    let arrived = Arrived::read(file).map_err(|error| CliError::CheckFailed(error.to_string()))?;
    let mut receipt = Vec::new();
    let read = arrived.receipt.take(RECEIPT_BYTES_MAX as u64 + 1).read_to_end(&mut receipt);
    read.map_err(|error| CliError::file(path, error))?;
    Ok(receipt)
}

fn page_of(receipt: &[u8], schemas: &[Bytes], agreement: &Agreement, marks: &[Mark]) -> Result<String, CliError> {
    let page = certificate::write(receipt, schemas, agreement, marks, read_for_receipt);
    page.map_err(|error| CliError::CheckFailed(error.to_string()))
}
