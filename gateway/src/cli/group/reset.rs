//! `waybill group reset` shows where a group would continue, and moves it there.

use super::{at_coordinator, remark_on_former_topics};
use crate::cli::confirm::Repeated;
use crate::cli::output::remark;
use crate::cli::remote::Remote;
use crate::cli::table::{Table, or_dash};
use crate::cli::{CliError, Output, dates, unwritten};
use serde_json::json;
use std::collections::BTreeMap;
use waybill_admin::operations::groups::{Describe, Description, Moved, Moves, PartitionOffsets, Reset};
use waybill_kafka::api::direct::Position;
use waybill_protocol::text::plain;

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("scope").args(["topic", "all_topics", "offsets"]).required(true))]
pub(super) struct Arguments {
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
    /// earliest, latest, an offset, a time such as 2027-01-31T12:00Z, or 2h for so long ago. An offset that does not
    /// exist becomes the nearest that does, and the command says so.
    #[arg(long, value_name = "POSITION", required_unless_present = "offsets", value_parser = dates::position)]
    to: Option<Position>,
    /// Exactly these offsets, as in acme.orders:0=500,1=20. May be repeated.
    #[arg(long, value_name = "TOPIC:INDEX=OFFSET,...", conflicts_with_all = ["to", "partition"])]
    offsets: Vec<PartitionOffsets>,
    /// The group is a share group, and is created as one if it does not exist.
    #[arg(long)]
    share: bool,
    /// Save the new offsets.
    #[arg(long)]
    yes: bool,
}

pub(super) async fn run(remote: Remote, arguments: Arguments, out: &Output) -> Result<(), CliError> {
    let group = &arguments.group;
    let mut remote = at_coordinator(remote, group).await?;
    let mut resets = requests(&mut remote, &arguments).await?;

    // All topics are checked before the first is changed.
    let mut planned = Vec::new();
    for (name, reset) in &resets {
        planned.push(under_name(remote.ask(reset).await?, name));
    }
    if !arguments.yes {
        let first =
            if planned.iter().any(|moves| moves.member_count > 0) { "stop the group's consumers, and " } else { "" };
        let reason = format!("nothing is changed yet. To save these offsets, {first}repeat the command with --yes");
        let repeated = exact_command(&planned, out);
        show(group, planned, false, out)?;
        return Err(repeated.with_yes().unconfirmed(reason, out));
    }

    let mut applied = Vec::new();
    for (name, reset) in &mut resets {
        reset.is_applied = true;
        match remote.ask(reset).await {
            Ok(moves) => applied.push(under_name(moves, name)),
            Err(error) if applied.is_empty() => return Err(error.into()),
            Err(error) => {
                show(group, applied, true, out)?;
                return Err(CliError::Incomplete(format!("{name}: {error}. Only the topics before it were reset")));
            }
        }
    }
    show(group, applied, true, out)?;
    out.say(format_args!("Reset the offsets of {}.", plain(group)))
}

/// Returns the preview's request for each topic, with the name under which the answer shows that topic.
async fn requests(remote: &mut Remote, arguments: &Arguments) -> Result<Vec<(String, Reset)>, CliError> {
    let Arguments { group, topic: topics, all_topics, partition, to, offsets, share, .. } = arguments;
    let request = |topic: &String, offsets| Reset {
        group: group.clone(),
        topic: topic.clone(),
        partition: *partition,
        to: to.unwrap_or(Position::EARLIEST),
        offsets,
        is_share_group: *share,
        is_applied: false,
    };
    let mut resets = Vec::from_iter(topics.iter().map(|topic| (topic.clone(), request(topic, BTreeMap::new()))));
    resets.extend(offsets.iter().map(|it| (it.topic.clone(), request(&it.topic, it.offsets.clone()))));
    if *all_topics {
        let Description { summary, partitions, .. } = remote.ask(&Describe { group: group.clone() }).await?;
        remark_on_former_topics(&summary);
        for name in summary.topics {
            // The name by which clients know a topic may be one that several partners' topics have.
            let full_name = partitions.iter().find(|it| it.topic == name).and_then(|it| it.full_name.as_ref());
            let reset = request(full_name.unwrap_or(&name), BTreeMap::new());
            resets.push((name, reset));
        }
    }
    if resets.is_empty() {
        return Err(CliError::Usage(format!(
            "{group} has no offsets in topics that you may see: name one with --topic"
        )));
    }
    Ok(resets)
}

fn under_name(mut moves: Moves, name: &str) -> Moves {
    moves.partitions.iter_mut().for_each(|moved| moved.topic = name.to_owned());
    moves
}

/// Spells out the offsets, because `latest` or a time would skip the records that arrive after the preview.
fn exact_command<'a>(planned: &[Moves], out: &'a Output) -> Repeated<'a> {
    let typed = Repeated::typed(out);
    let Some(offsets) = planned.iter().map(Moves::offsets).collect::<Option<Vec<_>>>() else { return typed };
    let bare = ["--topic", "--partition", "--to"].into_iter().fold(typed, Repeated::without_option);
    offsets.iter().fold(bare.without_flag("--all-topics"), |repeated, it| repeated.with_option("--offsets", it))
}

fn show(group: &str, moves: Vec<Moves>, is_applied: bool, out: &Output) -> Result<(), CliError> {
    let adjustments = Vec::from_iter(moves.iter().flat_map(Moves::adjustments));
    let moved = Vec::from_iter(moves.into_iter().flat_map(|moves| moves.partitions));
    if out.is_json() {
        out.fields(json!({ "group": group, "applied": is_applied, "partitions": moved }));
    } else {
        let row = |it: Moved| {
            [
                it.topic,
                it.partition.to_string(),
                or_dash(it.old_offset),
                it.new_offset.to_string(),
                it.end_offset.to_string(),
            ]
        };
        let mut table = Table::new(["TOPIC", "PARTITION", "OLD OFFSET", "NEW OFFSET", "END"], out);
        table.print(moved, row).map_err(unwritten)?;
    }
    adjustments.iter().for_each(|sentence| remark(&plain(sentence)));
    Ok(())
}
