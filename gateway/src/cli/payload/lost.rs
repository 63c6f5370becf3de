//! `waybill payload lost` lists lost batches, and gives them up. The list is the preview of `--skip`.

use crate::cli::client::{Preferred, Target, fetch_report, send};
use crate::cli::confirm::{AsShown, Plan, Repeated};
use crate::cli::error::AskError;
use crate::cli::{CliError, NodeArguments, Output};
use std::collections::BTreeSet;
use waybill_admin::dispatch::Format;
use waybill_admin::operations::losses::{GivingUp, ListLosses, Lost, State, as_text};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Arguments {
    /// Give up the lost batches of a topic. Your own are erased, so a backup that turns up later cannot bring them
    /// back.
    #[arg(long, requires = "topic")]
    skip: bool,
    /// The topic, for --skip.
    topic: Option<String>,
    /// Also give up those that a partner may still have.
    #[arg(long, requires = "skip")]
    without_partners: bool,
    #[command(flatten)]
    as_shown: AsShown,
    #[command(flatten)]
    node: NodeArguments,
}

pub(super) async fn run(arguments: Arguments, out: &Output) -> Result<(), CliError> {
    let Arguments { skip, topic, without_partners, as_shown, node } = arguments;
    if (topic.is_some() || as_shown.is_given()) && !skip {
        return Err(CliError::usage("a topic is only for --skip. To list what is lost in all topics, leave it out"));
    }
    let address = node.address(Preferred::Trader)?.telling(out);
    let Some(topic) = topic else { return list(&address, out).await };
    if as_shown.is_given() && !as_shown.covers(&plan(&losses(&address).await?, &topic, without_partners)) {
        return Err(CliError::Incomplete(format!(
            "nothing is given up, because these are no longer the batches of {topic} that the list has shown: run \
             `waybill payload lost` again"
        )));
    }
    out.say(send(&address, &GivingUp { topic, without_partners }).await?.trim_end())
}

async fn list(address: &Target, out: &Output) -> Result<(), CliError> {
    let report = fetch_report(address, &ListLosses { format: out.format() }).await?;
    // Without losses, the report is one line.
    if out.format() == Format::Json || report.lines().count() == 1 {
        return out.document(report);
    }
    // The table and the commands must come from the same answer.
    let all = losses(address).await?;
    out.document(as_text(&all, true).trim_end())?;
    for topic in BTreeSet::from_iter(all.iter().filter(|lost| lost.state == State::Lost).map(|lost| &lost.topic)) {
        let command = Repeated::typed(out).with_option("--topic", topic).with_flag("--skip");
        command.with_plan(&plan(&all, topic, false)).say(&format!("To give up those that are lost in {topic}"), out)?;
    }
    Ok(())
}

async fn losses(address: &Target) -> Result<Vec<Lost>, CliError> {
    let answer = send(address, &ListLosses { format: Format::Json }).await?;
    Ok(serde_json::from_str(&answer).map_err(|error| AskError::NotJson(address.to_string(), error))?)
}

/// Identifies the batches that `--skip` would give up.
fn plan(all: &[Lost], topic: &str, without_partners: bool) -> Plan {
    let would_go = |lost: &&Lost| lost.state == State::Lost || without_partners && lost.state == State::AtPartners;
    let given_up = all.iter().filter(|lost| lost.topic == topic).filter(would_go);
    let ranges = BTreeSet::from_iter(given_up.map(|lost| (lost.partition, lost.first, lost.last)));
    Plan::of(&format!("{topic} {ranges:?}"))
}
