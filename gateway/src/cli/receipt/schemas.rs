//! Finds the schemas that a certificate's records name: at a node, or else in files.

use super::archive;
use crate::cli::CliError;
use crate::cli::output::remark;
use crate::cli::remote::{Remote, RemoteError, from_json};
use bytes::Bytes;
use hyper::StatusCode;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use waybill_admin::dispatch::Request;
use waybill_admin::operations::receipts::OfSchemas;
use waybill_admin::wire::Hex;
use waybill_ledger::genesis::Genesis;
use waybill_ledger::state_machine::{Topic, schema_topic_name};
use waybill_protocol::batch::{RecordPart, SchemaId, read_for_receipt};
use waybill_protocol::text::plain;
use waybill_reading::PLAUSIBLE_ID_MAX;
use waybill_receipts::receipt::{Arrived, VerifyError};
use waybill_web::certificate::{FoundSchemas, Mark, WantedSchemas, schemas_in};

/// Asks a node for the receipts of the schemas that the marked records of a receipt name.
pub(super) async fn from_node(
    remote: &mut Remote,
    topic: &str,
    receipt: &[u8],
    genesis: &Genesis,
    marks: &[Mark],
) -> Result<Vec<Bytes>, CliError> {
    let Some(wanted) = wanted(receipt, genesis, marks)? else { return Ok(Vec::new()) };
    let request = OfSchemas::new(topic, &wanted.named);
    let answer = remote.retrying(async |remote| {
        let (status, response) = remote.request(request.encode()).await?;
        let body = remote.rest(response).await?;
        let reason = || format!("the records' schemas: {}", plain(&String::from_utf8_lossy(&body)));
        match status {
            StatusCode::OK => from_json::<Option<Hex<Bytes>>>(&body),
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => {
                remark("The node's release exports no schemas.");
                Ok(None)
            }
            StatusCode::SERVICE_UNAVAILABLE => Err(RemoteError::Unavailable(reason())),
            _ => Err(RemoteError::Refused(reason())),
        }
    });
    let receipts = Vec::from_iter(answer.await?.map(|Hex(receipt)| receipt));
    narrowed(&wanted, &receipts, genesis, "The topic does not share it, or the node cannot get it")
}

/// Looks for those receipts offline, as [`of_topic`] does.
pub(super) fn from_files(
    file: &Path,
    named: &[PathBuf],
    receipt: &[u8],
    genesis: &Genesis,
    marks: &[Mark],
) -> Result<Vec<Bytes>, CliError> {
    let Some(wanted) = wanted(receipt, genesis, marks)? else { return Ok(Vec::new()) };
    let advice = format!("If you have receipts named *{}*, add them with --schemas", stem(&wanted.topic));
    narrowed(&wanted, &of_topic(file, named, &wanted.topic)?, genesis, &advice)
}

/// Reads the receipts of a topic's schemas, unverified: from `file` if that is a certificate, from the `named` files,
/// and from the receipt archive that `file` lies in.
pub(super) fn of_topic(file: &Path, named: &[PathBuf], topic: &Topic) -> Result<Vec<Bytes>, CliError> {
    let opened = File::open(file).map_err(|error| CliError::file(file, error))?;
    let page = Arrived::read(opened).map_err(invalid)?.page;
    let mut receipts = page.as_ref().map(schemas_in).transpose().map_err(invalid)?.unwrap_or_default();
    let stem = stem(topic);
    let archived = archive::files_beside(file, |name| name.contains(&stem) && name.ends_with(".receipt"))?;
    for path in named.iter().chain(&archived) {
        receipts.push(fs::read(path).map_err(|error| CliError::file(path, error))?.into());
    }
    Ok(receipts)
}

/// The part that the names of all archived receipts of a topic's schemas have in common.
fn stem(topic: &Topic) -> String {
    format!("-{}.{}-p0-", topic.owner, schema_topic_name(topic.id))
}

/// Returns `None` if the marked records name no schema.
fn wanted(receipt: &[u8], genesis: &Genesis, marks: &[Mark]) -> Result<Option<WantedSchemas>, CliError> {
    let wanted = WantedSchemas::of(receipt, genesis, marks, read_for_receipt);
    let wanted = wanted.map_err(|error| CliError::CheckFailed(error.to_string()))?;
    Ok((!wanted.named.is_empty()).then_some(wanted))
}

/// Keeps the wanted schemas, and says which values stay undecoded. It is silent on keys, since a key that is a number
/// often looks as if it named a schema.
fn narrowed(wanted: &WantedSchemas, all: &[Bytes], genesis: &Genesis, advice: &str) -> Result<Vec<Bytes>, CliError> {
    let FoundSchemas { receipts, missing } = wanted.among(all, genesis, read_for_receipt).map_err(invalid)?;
    let of_values = missing.iter().filter(|(part, id)| *part == RecordPart::Value && is_plausible(id));
    let ids = Vec::from_iter(of_values.map(|(_, id)| id.to_string()));
    if !ids.is_empty() {
        remark(&format!("The certificate lacks a schema that its records name: {}. {advice}.", ids.join(", ")));
    }
    Ok(receipts)
}

/// UTF-16 without its mark begins like a frame, but with an id that no registry gives out.
fn is_plausible(id: &SchemaId) -> bool {
    !matches!(id, SchemaId::Number(number) if *number > PLAUSIBLE_ID_MAX)
}

pub(super) fn invalid(error: VerifyError) -> CliError {
    CliError::CheckFailed(format!("a receipt of schemas cannot be used: {error}"))
}
