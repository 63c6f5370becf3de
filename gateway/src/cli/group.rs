//! `waybill group` covers the everyday uses of Kafka's kafka-consumer-groups and kafka-share-groups tools.

use super::remote::{Remote, RemoteError};
use super::status::age;
use super::table::{Table, or_dash};
use super::{CliError, NodeArguments, Output, confirm, runtime, unwritten};
use serde_json::json;
use waybill_admin::operations::groups::{
    Delete, Describe, Description, FindCoordinator, List, Member, Moved, Partition, Reset, Summary,
};
use waybill_kafka::api::direct::Position;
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
    /// Stop the group's consumers first. A group that does not exist is created as a consumer group. Receipts will show
    /// skipped records as committed.
    #[command(after_help = "Examples:
  waybill group reset billing --topic orders --to earliest
  waybill group reset billing --topic orders --partition 2 --to 4711 --yes
  waybill group reset billing --all-topics --to 2027-01-31T12:00Z --yes")]
    Reset(ResetArguments),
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
    },
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("scope").args(["topic", "all_topics"]).required(true))]
struct ResetArguments {
    /// The group's id.
    group: String,
    /// In this topic. May be repeated.
    #[arg(long, value_name = "TOPIC")]
    topic: Vec<String>,
    /// In every topic in which the group has offsets.
    #[arg(long)]
    all_topics: bool,
    /// Only in this partition.
    #[arg(long, value_name = "INDEX", conflicts_with = "all_topics", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// earliest, latest, an offset, or a time such as 2027-01-31T12:00Z. An offset that does not exist becomes the
    /// nearest that does.
    #[arg(long, value_name = "POSITION")]
    to: Position,
    /// Save the new offsets.
    #[arg(long)]
    yes: bool,
}

pub(super) fn run(Arguments { command, node }: Arguments, out: &Output) -> Result<(), CliError> {
    let done = runtime()?.block_on(async {
        let mut remote = node.connect().await?;
        match command {
            GroupCommand::List => list(remote.ask(&List {}).await?, out),
            GroupCommand::Describe { group } => describe(remote.ask(&Describe { group }).await?, out),
            GroupCommand::Reset(arguments) => reset(remote, arguments, out).await,
            GroupCommand::Delete { group, yes } => delete(remote, group, yes, out).await,
        }
    });
    done.map_err(|error| CliError::Escaped(Box::new(error)))
}

fn list(groups: Vec<Summary>, out: &Output) -> Result<(), CliError> {
    if out.is_json() || groups.is_empty() {
        return out.show(&groups, || "There are no groups that you may see.");
    }
    let row = |it: Summary| {
        let behind = behind(&it);
        let topics = or_dash((!it.topics.is_empty()).then(|| it.topics.join(",")));
        [it.group, it.kind, it.state, it.member_count.to_string(), or_dash(it.lag), or_dash(behind), topics]
    };
    let headings = ["GROUP", "TYPE", "STATE", "MEMBERS", "LAG", "BEHIND BY", "TOPICS"];
    Table::new(headings, out).print(groups, row).map_err(unwritten)
}

fn describe(description: Description, out: &Output) -> Result<(), CliError> {
    out.show(&description, || facts(&description.summary))?;
    if out.is_json() {
        return Ok(());
    }
    let Description { summary, members, partitions } = description;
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
                or_dash(it.lag),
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

fn facts(summary: &Summary) -> String {
    let lag = summary.lag.map_or("no commit".into(), |records| count(records, "record"));
    let lag = lag + &behind(summary).map(|age| format!(", behind by {age}")).unwrap_or_default();
    let facts = [("Group", &summary.group), ("Type", &summary.kind), ("State", &summary.state), ("Lag", &lag)];
    facts.map(|(name, value)| format!("{name:<7}{}\n", plain(value))).concat()
}

fn behind(summary: &Summary) -> Option<String> {
    let seconds = summary.behind_ms / 1000;
    summary
        .lag
        .filter(|records| *records > 0)
        .map(|_| if seconds < 120 { count(seconds, "second") } else { age(seconds) })
}

async fn reset(remote: Remote, arguments: ResetArguments, out: &Output) -> Result<(), CliError> {
    let ResetArguments { group, topic: mut topics, all_topics, partition, to, yes } = arguments;
    let mut remote = at_coordinator(remote, &group).await?;
    if all_topics {
        topics = remote.ask(&Describe { group: group.clone() }).await?.summary.topics;
    }
    if topics.is_empty() {
        return Err(CliError::Usage(format!(
            "{group} has no offsets in topics that you may see: name one with --topic"
        )));
    }
    let question =
        |topic: &String, is_applied| Reset { group: group.clone(), topic: topic.clone(), partition, to, is_applied };
    // All topics are checked before the first is changed.
    let mut moved = Vec::new();
    let mut member_count = 0;
    for topic in &topics {
        let planned = remote.ask(&question(topic, false)).await?;
        moved.extend(planned.partitions);
        member_count = planned.member_count;
    }
    if !yes {
        show_moved(&group, moved, false, out)?;
        let first = if member_count > 0 { "stop the group's consumers, and " } else { "" };
        return Err(CliError::Usage(format!(
            "nothing is changed yet. To save these offsets, {first}repeat the command with --yes"
        )));
    }
    let mut moved = Vec::new();
    for topic in &topics {
        match remote.ask(&question(topic, true)).await {
            Ok(applied) => moved.extend(applied.partitions),
            Err(error) if moved.is_empty() => return Err(error.into()),
            Err(error) => {
                show_moved(&group, moved, true, out)?;
                return Err(CliError::Incomplete(format!("{topic}: {error}. Only the topics before it were reset")));
            }
        }
    }
    show_moved(&group, moved, true, out)?;
    out.say(format_args!("Reset the offsets of {}.", plain(&group)))
}

fn show_moved(group: &str, moved: Vec<Moved>, is_applied: bool, out: &Output) -> Result<(), CliError> {
    if out.is_json() {
        out.fields(json!({ "group": group, "applied": is_applied, "partitions": moved }));
        return Ok(());
    }
    let row = |it: Moved| {
        [
            it.topic,
            it.partition.to_string(),
            or_dash(it.old_offset),
            it.new_offset.to_string(),
            it.end_offset.to_string(),
        ]
    };
    Table::new(["TOPIC", "PARTITION", "OLD OFFSET", "NEW OFFSET", "END"], out).print(moved, row).map_err(unwritten)
}

async fn delete(mut remote: Remote, group: String, is_confirmed: bool, out: &Output) -> Result<(), CliError> {
    if !is_confirmed {
        let topics = remote.ask(&Describe { group: group.clone() }).await?.summary.topics;
        let offsets = (!topics.is_empty()).then(|| format!(" and its offsets in {}", topics.join(", ")));
        confirm::by_name(&group, &format!("This deletes the group {group}{}.", offsets.unwrap_or_default()))?;
        // Reconnect, because the user may have taken longer to confirm than the node keeps an idle connection open.
        remote = remote.another();
    }
    at_coordinator(remote, &group).await?.ask(&Delete { group: group.clone() }).await?;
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
