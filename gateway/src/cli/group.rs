//! `waybill group` covers the everyday uses of Kafka's kafka-consumer-groups and kafka-share-groups tools.

mod reset;

use super::confirm::{self, AsShown, Plan};
use super::output::remark;
use super::remote::{Remote, RemoteError};
use super::status::age;
use super::table::{Table, or_dash};
use super::{CliError, NodeArguments, Output, runtime, unwritten};
use serde_json::json;
use waybill_admin::groups::{TotalLag, lag_in_words};
use waybill_admin::operations::groups::{
    Delete, Describe, Description, FindCoordinator, List, Member, Partition, Summary,
};
use waybill_node::listener::Address;
use waybill_protocol::text::plain;
use waybill_types::plural::count;

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: GroupCommand,
    #[command(flatten)]
    node: NodeArguments,
}

#[derive(Debug, clap::Subcommand)]
enum GroupCommand {
    /// List consumer groups and share groups, with their lag as of a few seconds ago.
    #[command(after_help = "Examples:
  waybill group list
  waybill group list --json")]
    List,
    /// Show a group's members, and its offset and lag in each partition.
    #[command(after_help = "Examples:
  waybill group describe billing")]
    Describe {
        /// The group's id.
        group: String,
    },
    /// Move a group to other offsets. Without --yes, only show them.
    ///
    /// Stop the group's consumers first. A group that does not exist is created as a consumer group, or with --share as
    /// a share group. Receipts will show skipped records as committed.
    #[command(after_help = "Examples:
  waybill group reset billing --topic orders --to earliest
  waybill group reset billing --topic orders --partition 2 --to 4711 --yes
  waybill group reset billing --all-topics --to 2027-01-31T12:00Z --yes
  waybill group reset workers --share --topic orders --to earliest --yes")]
    Reset(reset::Arguments),
    /// Delete a group that has no members, with its offsets.
    #[command(after_help = "Examples:
  waybill group delete billing
  waybill group delete billing --yes")]
    Delete {
        /// The group's id.
        group: String,
        /// Do not ask. Without a terminal, nothing is deleted unless this is given.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        as_shown: AsShown,
    },
}

pub(super) fn run(Arguments { command, node }: Arguments, out: &Output) -> Result<(), CliError> {
    let done = runtime()?.block_on(async {
        let mut remote = node.connect().await?.telling(out);
        match command {
            GroupCommand::List => list(remote.ask(&List {}).await?, out),
            GroupCommand::Describe { group } => describe(remote.ask(&Describe { group }).await?, out),
            GroupCommand::Reset(arguments) => reset::run(remote, arguments, out).await,
            GroupCommand::Delete { group, yes, as_shown } => delete(remote, group, yes, &as_shown, out).await,
        }
    });
    done.map_err(CliError::escaped)
}

fn list(mut groups: Vec<Summary>, out: &Output) -> Result<(), CliError> {
    groups.iter_mut().for_each(clear_unknown_age);
    if out.is_json() || groups.is_empty() {
        return out.show(&groups, || "There are no groups that you may see.");
    }
    groups.iter().for_each(remark_on_former_topics);
    let row = |it: Summary| {
        let behind = behind(&it);
        let lag = match (it.lag, it.lag_unknown_partitions) {
            (lag, 0) => or_dash(lag),
            (Some(records), _) => format!("{records} or more"),
            (None, _) => "unknown".into(),
        };
        let topics = or_dash((!it.topics.is_empty()).then(|| it.topics.join(",")));
        [it.group, it.kind, it.state, it.member_count.to_string(), lag, or_dash(behind), topics]
    };
    let headings = ["GROUP", "TYPE", "STATE", "MEMBERS", "LAG", "BEHIND BY", "TOPICS"];
    Table::new(headings, out).print(groups, row).map_err(unwritten)
}

fn describe(mut description: Description, out: &Output) -> Result<(), CliError> {
    clear_unknown_age(&mut description.summary);
    out.show(&description, || facts(&description.summary))?;
    if out.is_json() {
        return Ok(());
    }
    let Description { summary, members, partitions } = description;
    remark_on_former_topics(&summary);
    if partitions.is_empty() {
        out.say("The group has no offsets in topics that you may see.")?;
    } else {
        let row = |it: Partition| {
            let members = or_dash((!it.members.is_empty()).then(|| it.members.join(",")));
            [
                it.topic,
                it.partition.to_string(),
                or_dash(it.committed_offset),
                or_dash(it.end_offset),
                lag_in_words(it.lag, it.lag_max),
                members,
            ]
        };
        let offset = if summary.kind == "share" { "START" } else { "COMMITTED" };
        let headings = ["TOPIC", "PARTITION", offset, "END", "LAG", "MEMBER"];
        Table::new(headings, out).print(partitions, row).map_err(unwritten)?;
    }
    if members.is_empty() {
        return out.say("\nNo consumer is in the group now.");
    }
    out.say("")?;
    let row = |it: Member| {
        let assigned: usize = it.assigned.values().map(Vec::len).sum();
        [it.member, it.client_id, it.host, assigned.to_string()]
    };
    Table::new(["MEMBER", "CLIENT", "HOST", "PARTITIONS"], out).print(members, row).map_err(unwritten)
}

/// The node sends 0 for the age of a backlog that it does not know.
fn clear_unknown_age(summary: &mut Summary) {
    if summary.lag.is_none() && summary.lag_unknown_partitions > 0 {
        summary.behind_ms = None;
    }
}

fn remark_on_former_topics(Summary { group, former_topics, .. }: &Summary) {
    if !former_topics.is_empty() {
        let topics = former_topics.join(", ");
        remark(&plain(&format!(
            "This leaves out the offsets of {group} in what is no longer shared with you: {topics}."
        )));
    }
}

fn facts(summary: &Summary) -> String {
    let lag = TotalLag { records: summary.lag, unknown_partitions: summary.lag_unknown_partitions }.to_string();
    let lag = lag + &behind(summary).map(|age| format!(", behind by {age}")).unwrap_or_default();
    let facts = [("Group", &summary.group), ("Type", &summary.kind), ("State", &summary.state), ("Lag", &lag)];
    facts.map(|(name, value)| format!("{name:<7}{}\n", plain(value))).concat()
}

fn behind(summary: &Summary) -> Option<String> {
    let seconds = summary.behind_ms? / 1000;
    summary
        .lag
        .filter(|records| *records > 0)
        .map(|_| if seconds < 120 { count(seconds, "second") } else { age(seconds) })
}

async fn delete(
    remote: Remote,
    group: String,
    is_confirmed: bool,
    as_shown: &AsShown,
    out: &Output,
) -> Result<(), CliError> {
    // Each request has a connection of its own, because the user may take longer than the node keeps an idle one open.
    let preview = async || {
        let topics = remote.another().ask(&Describe { group: group.clone() }).await?.summary.topics;
        let offsets = (!topics.is_empty()).then(|| format!(" and its offsets in {}", topics.join(", ")));
        let warning = format!("This deletes the group {group}{}.", offsets.unwrap_or_default());
        let plan = Plan::of(&warning);
        Ok((warning, plan))
    };
    confirm::deletion(&group, is_confirmed, as_shown, preview, out).await?;
    at_coordinator(remote.another(), &group).await?.ask(&Delete { group: group.clone() }).await?;
    out.fields(json!({ "group": group }));
    out.say(format_args!("Deleted the group {}.", plain(&group)))
}

/// Connects to the group's coordinator at its advertised address, as Kafka's tools do.
async fn at_coordinator(mut remote: Remote, group: &str) -> Result<Remote, RemoteError> {
    let elsewhere = remote.ask(&FindCoordinator { group: group.into() }).await?;
    Ok(match elsewhere {
        Some((host, port)) => remote.at(Address { host, port }),
        None => remote,
    })
}
