//! The route `/v1/unpulled/ORG` serves `waybill remove`.
//!
//! It lists the batches that would never arrive if the organisation left the network now.

use crate::dispatch::query::only_format;
use crate::dispatch::{Call, Encoded, Format, Request};
use crate::reply::{Refused, Reply, json, text};
use serde::Serialize;
use std::fmt::Write;
use waybill_node::delivery::unpulled::{self, Count, Unpulled};
use waybill_tasks::spawn_blocking;
use waybill_types::OrgId;

/// Lists the batches that would never arrive if an organisation left now.
#[derive(Clone, Debug)]
pub struct ListUnpulled {
    /// The organisation that would leave.
    pub organisation: OrgId,
    /// Whether the node answers with a table or with JSON.
    pub format: Format,
}

impl Request for ListUnpulled {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().parameters([&self.organisation]).query("format", self.format)
    }
}

#[derive(Serialize)]
struct Answer<'a> {
    unpulled: Vec<Row<'a>>,
    partial: bool,
}

#[derive(Serialize)]
struct Row<'a> {
    partition: &'a str,
    sender: &'a str,
    reader: &'a str,
    first: i64,
    last: i64,
    batches: u64,
}

pub(in crate::operations) async fn tell(call: Call) -> Reply {
    let is_json = only_format(call.query()).map_err(Refused::bad_request)?;
    if !call.session.is_operator() {
        call.session.every_topic().map_err(Refused::denied)?;
    }
    let name = call.parameter(0).unwrap_or_default();
    let node = call.ledgers().consensus.clone();
    let leaving = node.roster().organisations().find(|org| org.as_str() == name).cloned();
    let leaving =
        leaving.ok_or_else(|| Refused::not_found(format!("there is no organisation {name} in the network")))?;
    let partner = if leaving == *node.org() { "its partners".to_owned() } else { leaving.to_string() };
    let count = spawn_blocking("http-request", move || unpulled::count(&node, &leaving)).await?;
    let Count { unpulled, is_partial } = count.map_err(Refused::internal)?;
    if is_json {
        return json(&Answer { unpulled: unpulled.iter().map(Row::from).collect(), partial: is_partial });
    }

    let us = &call.ledgers().org;
    let mut said = match unpulled.is_empty() {
        true => format!("No batch between {us} and {partner} is known to wait for a pull.\n"),
        false => {
            format!("These batches between {us} and {partner} have not been pulled, and cannot be after the removal:\n")
        }
    };
    for Row { partition, sender, reader, first, last, batches } in unpulled.iter().map(Row::from) {
        let _ = writeln!(said, "  {partition}: {batches} from {sender} to {reader}, within offsets {first} to {last}");
    }
    if is_partial {
        said += "There may be more: this node does not follow all partitions, or could not count them in time.\n";
    }
    text(said)
}

impl<'a> From<&'a Unpulled> for Row<'a> {
    fn from(Unpulled { partition, sender, reader, offsets, batches }: &'a Unpulled) -> Self {
        let first = *offsets.start();
        let last = *offsets.end();
        Row { partition, sender: sender.as_str(), reader: reader.as_str(), first, last, batches: *batches }
    }
}
