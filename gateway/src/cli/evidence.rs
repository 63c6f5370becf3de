//! `waybill audit`.

use super::client::{Preferred, get};
use super::{AuditArguments, CliError, NarrowedArguments, runtime, unwritten};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use std::io::Write;

/// Prints the audit of topics, or the replicas proved to have signed conflicting messages.
pub(super) fn audit(arguments: &AuditArguments) -> Result<(), CliError> {
    let address = arguments.node.address(Preferred::Witness)?;
    let format = if arguments.json { "json" } else { "table" };
    let partition = arguments.partition.map(|partition| format!("&partition={partition}")).unwrap_or_default();
    let path = match (&arguments.topic, arguments.evidence) {
        (topic, _) if arguments.permissions => {
            let topic = topic.as_ref().map(|topic| format!("/{topic}")).unwrap_or_default();
            let at = arguments.at.as_ref().map(|at| format!("&at={}", utf8_percent_encode(at, NON_ALPHANUMERIC)));
            format!("/v1/permissions{topic}?format={format}{}", at.unwrap_or_default())
        }
        (Some(topic), true) => format!("/v1/evidence/{topic}?format={format}{partition}"),
        (Some(topic), false) => {
            format!("/v1/audit/{topic}?format={format}{partition}{}", narrowed(&arguments.narrowed))
        }
        (None, true) => format!("/v1/evidence?format={format}"),
        (None, false) => format!("/v1/audit?format={format}{}", narrowed(&arguments.narrowed)),
    };
    let mut out = std::io::stdout().lock();
    runtime()?.block_on(get(&address, &path, |bytes| out.write_all(bytes).map_err(unwritten)))?;
    out.flush().map_err(unwritten)
}

/// The query parameters that select batches.
fn narrowed(arguments: &NarrowedArguments) -> String {
    let NarrowedArguments { from, to, since, until, organisation, group } = arguments;
    let (from, to) = (from.map(|offset| offset.to_string()), to.map(|offset| offset.to_string()));
    let all = [
        ("from", &from),
        ("to", &to),
        ("since", since),
        ("until", until),
        ("organisation", organisation),
        ("group", group),
    ];
    let given = all.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
    given.map(|(name, value)| format!("&{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC))).collect()
}
