//! Downloads content from a node for `receipt export --with-content`, `file receipt` and `file get --own-copy`. These
//! commands log in as a user.

use super::searched::Searched;
use super::{EXPORT_PAUSE, EXPORT_TIMEOUT, ExportArguments, certificate, saved};
use crate::cli::output::{self, remark, word};
use crate::cli::remote::{Remote, RemoteError, from_json, malformed};
use crate::cli::{CliError, Output};
use bytes::{Buf, BytesMut};
use serde_json::json;
use std::fs;
use std::io::{self, Seek, Write};
use std::path::{Path, PathBuf};
use std::time::Instant;
use tempfile::NamedTempFile;
use waybill_admin::dispatch::Request;
use waybill_admin::operations::receipts::{ExportOutcome, OfFile, OfRecords, OwnCopy};
use waybill_protocol::text::plain;
use waybill_receipts::receipt::{ExportError, Exported};
use waybill_types::plural::{agreeing, count};
use waybill_types::{Offset, OrgId};
use waybill_web::certificate::{CertificateError, Mark, RECEIPT_BYTES_MAX};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct FileArguments {
    /// The topic.
    topic: String,
    /// The file. If it was deleted, the last one that had this name.
    name: String,
    /// This version, as `ls --versions` shows it, instead of the current one.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(Offset).range(0..))]
    version: Option<Offset>,
    /// Show only this organisation's signature, and leave out those of other readers.
    #[arg(long, value_name = "ORG", value_parser = crate::cli::node::organisation)]
    receiver: Option<OrgId>,
    /// Write a certificate: one HTML page with the receipt, which anybody can read, check, and compare a copy of the
    /// file with.
    #[arg(long)]
    html: bool,
    /// The receipt to write.
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
}

pub(in crate::cli) async fn of_file(
    remote: &mut Remote,
    arguments: FileArguments,
    out: &Output,
) -> Result<(), CliError> {
    let FileArguments { topic, name, version, receiver, html, output } = arguments;
    certificate::remark_on_name(&output, html);
    let receiver = receiver.as_ref().map(OrgId::to_string);
    let request = OfFile { topic: topic.clone(), name: name.clone(), offset: version, receiver };
    let (spool, exported, dropped) =
        remote.retrying(async |remote| download(remote, &request, &output, html).await).await?;
    if html {
        certificate::wrap(remote, &topic, &spool, &[]).await?;
    }
    save(spool, &output, &format!("receipt for {name:?}"), out)?;
    if let Some((reason, offset)) = dropped {
        let export = format!("waybill receipt export {} --partition 0 --offset {offset}", word(&topic));
        remark(&plain(&format!("The file was {reason}. This receipt does not show that, and `{export}` does.")));
    } else if exported.checks == 0 {
        remark("It shows no receiver's signature for the file. `waybill file ls` says who has signed so far.");
    }
    remark("It has the file's name, size, hash and metadata, and erasure does not affect it.");
    Ok(())
}

/// Fetches our organisation's own copy of a file. The node has compared the bytes with the file's manifest before any
/// of them reach `output`.
pub(in crate::cli) async fn own_copy(
    remote: &mut Remote,
    file: &OwnCopy,
    output: &Path,
    out: &Output,
) -> Result<(), CliError> {
    let (spool, ..) = remote.retrying(async |remote| download(remote, file, output, false).await).await?;
    save(spool, output, &format!("our copy of {:?}", file.name), out)
}

pub(super) async fn of_records(arguments: &ExportArguments, out: &Output) -> Result<(), CliError> {
    let ExportArguments { topic, partition, offset, from, to, receiver, output, whole_batches, node, .. } = arguments;
    let bound = |given: &Option<u64>| offset.or(given.map(|given| given.try_into().unwrap_or(Offset::MAX)));
    let offsets = (bound(from).unwrap_or(0), bound(to).unwrap_or(Offset::MAX));
    let mut remote = node.connect().await?.telling(out);
    let searched = Searched::find(arguments, &mut remote).await?;
    let request = OfRecords {
        topic: topic.clone(),
        partition: *partition,
        offsets,
        receiver: receiver.as_ref().map(OrgId::to_string),
        whole_batches: *whole_batches,
        only: searched.as_ref().map(Searched::listed),
    };
    let deadline = Instant::now() + EXPORT_TIMEOUT;
    let (spool, Exported { records, without_content, .. }, _) = loop {
        let downloaded = download(&mut remote, &request, output, arguments.html).await;
        // A search finds a record before its batch is rewritten without an erased neighbour, and can be proved.
        let may_succeed_later = match (&downloaded, &searched) {
            (Err(RemoteError::Unavailable(_)), _) => true,
            (Err(RemoteError::Refused(reason)), Some(_)) => *reason == ExportError::NoContent.to_string(),
            (Ok((_, exported, _)), Some(searched)) => searched.lacks_some(exported.records),
            (_, None) => false,
        };
        if !may_succeed_later || Instant::now() >= deadline {
            break downloaded?;
        }
        tokio::time::sleep(EXPORT_PAUSE).await;
    };
    if let Some(searched) = &searched {
        searched.check(records)?;
        if !searched.with_content {
            save(
                spool,
                output,
                &format!("receipt for {} of {topic}", count(searched.offsets().count(), "offset")),
                out,
            )?;
            remark("It shows neither keys nor values. --with-content adds those.");
            return Ok(());
        }
    }
    if arguments.html {
        let of_match = |(partition, offset)| Mark { partition: Some(partition), first: offset, last: offset };
        let marks = match &searched {
            Some(searched) => searched.offsets().map(of_match).collect(),
            None => vec![Mark { partition: *partition, first: offsets.0, last: offsets.1 }],
        };
        certificate::wrap(&mut remote, topic, &spool, &marks).await?;
    }
    save(spool, output, &format!("receipt for {}, with {}", arguments.description(), count(records, "record")), out)?;
    out.fields(json!({ "records": records, "without_content": without_content }));
    if without_content > 0 {
        remark(&format!(
            "{} {} evidence only: consumers do not get that content either, or an erasure in its batch is under way.",
            count(without_content, "offset"),
            agreeing(without_content, "has", "have")
        ));
    }
    remark(&format!(
        "WARNING: anybody who has {} can read these records, and erasure does not affect it.",
        output.display()
    ));
    Ok(())
}

/// Downloads an export into a temporary file, which only this user can read and which is deleted if the export fails.
async fn download(
    remote: &mut Remote,
    request: &impl Request,
    output: &Path,
    is_for_certificate: bool,
) -> Result<(NamedTempFile, Exported, Option<(String, Offset)>), RemoteError> {
    let failed = |error: io::Error| RemoteError::Refused(format!("{} cannot be written: {error}", output.display()));
    let folder = output.parent().filter(|_| can_be_replaced(output));
    let mut spool = folder.map_or_else(NamedTempFile::new, NamedTempFile::new_in).map_err(failed)?;
    let mut response = remote.open(request).await?;
    let mut buffer = BytesMut::new();
    while let Some(bytes) = remote.next(&mut response).await? {
        if is_for_certificate && spool.stream_position().map_err(failed)? > RECEIPT_BYTES_MAX as u64 {
            return Err(RemoteError::Refused(CertificateError::TooLarge.to_string()));
        }
        buffer.extend_from_slice(&bytes);
        while let Some((length, rest)) = buffer.split_first_chunk()
            && let Some(piece @ [_, ..]) = rest.get(..u32::from_be_bytes(*length) as usize)
        {
            spool.write_all(piece).map_err(failed)?;
            let taken = length.len() + piece.len();
            buffer.advance(taken);
        }
    }
    match from_json(buffer.strip_prefix(&[0; 4]).ok_or_else(malformed)?)? {
        ExportOutcome::Done { exported, dropped } => Ok((spool, exported, dropped)),
        ExportOutcome::Unavailable(reason) => Err(RemoteError::Unavailable(plain(&reason))),
        ExportOutcome::Refused(reason) => Err(RemoteError::Refused(plain(&reason))),
    }
}

fn save(spool: NamedTempFile, output: &Path, what: &str, out: &Output) -> Result<(), CliError> {
    let is_replaced = can_be_replaced(output);
    let saving = || match is_replaced {
        true => Ok(spool.persist(output)?.metadata()?.len()),
        false => io::copy(&mut spool.reopen()?, &mut output::create(output, output::FOR_ALL)?),
    };
    let bytes = saving().map_err(|error: io::Error| CliError::file(output, error))?;
    if is_replaced || out.is_json() {
        return saved(what, bytes, output, out);
    }
    // Report on standard error, because the output may be a link to standard output.
    remark(&format!("{what}: {bytes} bytes in {}", output.display()));
    Ok(())
}

/// Returns whether a rename may replace `output`. It may not replace a link or a device, such as `/dev/stdout`.
fn can_be_replaced(output: &Path) -> bool {
    fs::symlink_metadata(output).map_or(true, |found| found.is_file())
}
