//! `waybill statement` writes a folder that shows what this organisation and a partner sent each other in one month.

use super::client::{Preferred, Target, download};
use super::error::AskError;
use super::output::remark;
use super::{CliError, NodeArguments, Output, runtime};
use bytes::{Buf, BytesMut};
use hyper::StatusCode;
use serde_json::json;
use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use tempfile::TempDir;
use waybill_admin::operations::statements::ExportStatement;
use waybill_receipts::statement::{GENESIS_FILE, Month, NO_NAME, SUMMARY_FILE};
use waybill_types::OrgId;

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// The other organisation.
    #[arg(long, value_name = "ORG", value_parser = super::node::organisation)]
    partner: OrgId,
    /// The month in which the batches were sent, in UTC: 2027-01.
    #[arg(long, value_name = "YYYY-MM")]
    month: Month,
    /// The folder to create. By default, statement-ORG-YYYY-MM.
    #[arg(short, long, value_name = "DIR")]
    output: Option<PathBuf>,
    #[command(flatten)]
    node: NodeArguments,
}

/// Downloads the statement into a temporary folder, which is renamed only once it is complete.
pub(super) fn run(Arguments { partner, month, output, node }: Arguments, out: &Output) -> Result<(), CliError> {
    let output = output.unwrap_or_else(|| format!("statement-{partner}-{month}").into());
    if output.symlink_metadata().is_ok() {
        return Err(CliError::Usage(format!("{} exists: remove it, or name a new folder with -o", output.display())));
    }
    let address = node.address(Preferred::Trader)?;
    let unwritable = |error| CliError::Unwritable(output.clone(), error);
    let request = ExportStatement { partner: partner.clone(), month: month.clone() };
    // The HTTP port shows no names of files, so a login comes first. A statement must not depend on one, though: the
    // node may have no listener that we can reach, or our user may lack the permission.
    let runtime = runtime()?;
    let as_user = async || fetch(&Target::User(node.connect().await?), &request, &output).await;
    let (unfinished, login_failure) = match (!node.login.is_given()).then(|| runtime.block_on(as_user())) {
        Some(Ok(unfinished)) => (unfinished, None),
        failed => (runtime.block_on(fetch(&address, &request, &output))?, failed.and_then(Result::err)),
    };
    let summary = match fs::read_to_string(unfinished.path().join(SUMMARY_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(AskError::EndedEarly(address.to_string()).into());
        }
        read => read.map_err(unwritable)?,
    };
    if let Some(failure) = login_failure.filter(|_| summary.contains(NO_NAME)) {
        remark(&format!(
            "The files have no names, because the statement could not be asked for with a login: {failure}"
        ));
    }
    fs::rename(unfinished.path(), &output).map_err(unwritable)?;
    let _ = unfinished.keep();
    let names = fs::read_dir(&output).and_then(|entries| {
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect::<io::Result<BTreeSet<_>>>()
    });
    let files = names.map_err(|error| CliError::file(&output, error))?;
    if !files.contains(GENESIS_FILE) {
        remark(
            "The node's release puts no genesis file into a statement. `waybill receipt genesis` writes the one to hand on.",
        );
    }
    let dir = super::output::path(&output);
    out.fields(json!({ "partner": partner.as_str(), "month": month.to_string(), "dir": dir, "files": files }));
    out.say(format_args!("{summary}\nThe statement, its table and its receipts are in {}", output.display()))
}

/// Downloads a statement into a temporary folder beside `output`.
async fn fetch(node: &Target, request: &ExportStatement, output: &Path) -> Result<TempDir, CliError> {
    let unwritable = |error| CliError::Unwritable(output.to_owned(), error);
    let beside = output.parent().unwrap_or(Path::new(""));
    let unfinished = tempfile::Builder::new().prefix(".waybill-").tempdir_in(beside).map_err(unwritable)?;
    let mut buffer = BytesMut::new();
    let asked = download(node, request, |bytes| {
        buffer.extend_from_slice(bytes);
        while let Some((name, rest)) = split_part(&buffer)
            && let Some((piece, rest)) = split_part(rest)
        {
            append(unfinished.path(), name, piece).map_err(unwritable)?;
            let taken = buffer.len() - rest.len();
            buffer.advance(taken);
        }
        Ok(())
    });
    match asked.await {
        Err(error) if error.has_status(StatusCode::NOT_FOUND) => Err(AskError::UnknownRoute(node.to_string()).into()),
        asked => asked.map(|()| unfinished),
    }
}

/// Splits off one length-prefixed part, and returns it with the remaining bytes.
fn split_part(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(u32::from_be_bytes(*length) as usize)
}

fn append(folder: &Path, name: &[u8], piece: &[u8]) -> io::Result<()> {
    let name = str::from_utf8(name).ok().filter(|name| !name.contains('/') && !name.starts_with('.'));
    let name = name.ok_or_else(|| io::Error::other("the node has sent a path in place of a file's name"))?;
    OpenOptions::new().create(true).append(true).open(folder.join(name))?.write_all(piece)
}
