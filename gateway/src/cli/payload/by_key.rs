//! `waybill payload erase --key` shows which records would be erased, and erases them if it is repeated with `--yes`.

use super::EraseArguments;
use super::last_preview::LastPreview;
use crate::cli::confirm::{Plan, Repeated};
use crate::cli::find::{self, Matches, lines};
use crate::cli::output::{complain, remark};
use crate::cli::remote::{Purpose, RemoteError};
use crate::cli::{CliError, Output};
use serde_json::json;
use std::collections::BTreeMap;
use waybill_admin::operations::erasures::Erasing;
use waybill_admin::operations::search::{Matched, Reach};
use waybill_node::deletion::erase::check_reason;
use waybill_protocol::text::plain;
use waybill_types::Offset;
use waybill_types::calendar::utc;
use waybill_types::plural::{agreeing, count};

pub(super) async fn erase(arguments: &EraseArguments, out: &Output) -> Result<(), CliError> {
    let EraseArguments { topic, by_key, reason, node, .. } = arguments;
    let reason = reason.as_deref().unwrap_or_default();
    check_reason(reason).map_err(CliError::usage)?;
    let mut remote = node.connect_for(Purpose::Operating).await?.telling(out);
    let Matches { batches, owner, progress } = by_key.search(&mut remote, topic, find::Purpose::Erasure).await?;
    out.name_topics();
    show(&batches, out)?;
    let ranges = ranges(&batches);
    let range = |&(partition, first, last): &(u32, Offset, Offset)| json!({ "partition": partition, "first": first, "last": last });
    out.fields(json!({ "planned": Vec::from_iter(ranges.iter().map(range)), "erased": [] }));
    if !ranges.is_empty() {
        let plan = Plan::of(&format!("{} {ranges:?}", progress.topic_id));
        check_confirmed(arguments, &batches, &plan, &LastPreview::of(&progress.topic_id, &by_key.key().0), out)?;
    }
    let mut done = 0;
    for &(partition, first, last) in &ranges {
        let erasing =
            Erasing { topic: topic.to_owned(), partition: partition as i32, first, last, reason: reason.to_owned() };
        match remote.send(&erasing).await {
            Ok(answer) => {
                out.say(format_args!("partition {partition}: {}", plain(String::from_utf8_lossy(&answer).trim_end())))?;
                out.push("erased", range(&(partition, first, last)));
                done += 1;
            }
            Err(error) => {
                complain(&format!("partition {partition}, offsets {first} to {last}: {error}"));
                if matches!(error, RemoteError::Unavailable(_)) {
                    break;
                }
            }
        }
    }
    if done < ranges.len() {
        let all = ranges.len();
        return Err(CliError::Incomplete(format!(
            "{done} of {} {} confirmed. The same command, without --as-shown, finds the rest",
            count(all, "erasure"),
            agreeing(done, "is", "are")
        )));
    }
    if let Some(until_ms) = by_key.until_ms() {
        remark(&format!(
            "Records that were sent after {} are not erased. `waybill find` shows any with this key.",
            utc(until_ms)
        ));
    }
    let beyond_reach = batches.iter().filter(|batch| reach(batch) == Reach::Nothing);
    match beyond_reach.map(|batch| batch.records.len()).sum() {
        0_usize => Ok(()),
        left => Err(CliError::Incomplete(plain(&format!(
            "{} with this key {} not erased: ask the sender, or the topic's owner, {owner}",
            count(left, "record"),
            agreeing(left, "is", "are")
        )))),
    }
}

/// Fails, with the command that erases exactly this plan, unless the user has confirmed it.
fn check_confirmed(
    EraseArguments { by_key, yes, as_shown, .. }: &EraseArguments,
    batches: &[Matched],
    plan: &Plan,
    last_preview: &LastPreview,
    out: &Output,
) -> Result<(), CliError> {
    let is_as_shown = if as_shown.is_given() { as_shown.covers(plan) } else { !last_preview.differs_from(plan) };
    if *yes && is_as_shown {
        last_preview.forget();
        return Ok(());
    }
    last_preview.remember(plan);

    // The period is fixed, so that the command still fits when the key gets further records, or `30d` has moved on.
    let newest_ms = batches.iter().map(|batch| batch.sent_ms).max().unwrap_or_default();
    let mut repeated = Repeated::typed(out);
    if let Some(since_ms) = by_key.since_ms() {
        repeated = repeated.with_option("--since", utc(since_ms));
    }
    let repeated = repeated.with_option("--until", utc(newest_ms)).with_yes().with_plan(plan);
    let reason = "nothing is erased yet. To erase these records for good, and no others, repeat the command with --yes";
    Err(if *yes { repeated.changed(out) } else { repeated.unconfirmed(reason.into(), out) })
}

fn reach(batch: &Matched) -> Reach {
    batch.reach.unwrap_or(Reach::Nothing)
}

fn goes_whole(batch: &Matched) -> bool {
    matches!(reach(batch), Reach::WholeBatch | Reach::OwnCopy)
}

fn show(batches: &[Matched], out: &Output) -> Result<(), CliError> {
    out.say(format_args!("{:<9}  {}", "ERASE", lines::COLUMNS.heading()))?;
    for batch in batches {
        let label = match reach(batch) {
            Reach::Nothing => "cannot",
            Reach::Deleted => "deleted",
            Reach::OwnCopy => "own copy",
            Reach::Records | Reach::WholeBatch if batch.is_file => "file",
            Reach::Records | Reach::WholeBatch => "match",
        };
        let fields = json!({
            "partition": batch.partition,
            "offsets": Vec::from_iter(batch.records.iter().map(|record| record.offset)),
            "sender": batch.sender,
            "erase": label,
            "neighbours": if goes_whole(batch) { batch.others } else { 0 },
        });
        out.push("matches", fields);
        batch
            .records
            .iter()
            .try_for_each(|record| out.say(format_args!("{label:<9}  {}", lines::line(batch, record))))?;
        if goes_whole(batch) {
            batch
                .neighbours
                .iter()
                .try_for_each(|record| out.say(format_args!("NEIGHBOUR  {}", lines::line(batch, record))))?;
            let Matched { partition, first, last, others, .. } = batch;
            if let unlisted @ 1.. = others.saturating_sub(batch.neighbours.len() as u64) {
                out.say(format_args!(
                    "NEIGHBOUR  {partition:<9}  and {unlisted} more of the offsets {first} to {last}"
                ))?;
            }
        }
    }
    match batches.iter().filter(|batch| goes_whole(batch)).map(|batch| batch.others).sum() {
        0_u64 => return Ok(()),
        neighbours => out.say(format_args!(
            "{} with {} too, since you can only erase these batches whole.",
            count(neighbours, "record"),
            agreeing(neighbours, "ANOTHER key goes", "OTHER keys go")
        ))?,
    }
    let with_neighbours = batches.iter().filter(|batch| reach(batch) == Reach::WholeBatch && batch.others > 0);
    let mut senders = BTreeMap::<_, usize>::new();
    with_neighbours.for_each(|batch| *senders.entry(plain(&batch.sender)).or_default() += batch.records.len());
    senders.into_iter().try_for_each(|(sender, matches)| {
        let just = if matches == 1 { "the one record".to_owned() } else { format!("the {matches} records") };
        out.say(format_args!("Their sender, {sender}, could erase just {just}: ask it to run this command instead."))
    })
}

/// Returns the ranges of offsets to erase, each with its partition.
///
/// A partition allows only a limited number of erasures, so adjacent offsets of one sender are merged. Different
/// senders' offsets are never merged, because such a range would also erase our own batch whole.
fn ranges(batches: &[Matched]) -> Vec<(u32, Offset, Offset)> {
    let mut all = Vec::new();
    for batch in batches {
        let source = (batch.partition, &batch.sender);
        if goes_whole(batch) {
            all.push((source, batch.first, batch.last));
        } else if reach(batch) == Reach::Records {
            all.extend(batch.records.iter().map(|record| (source, record.offset, record.offset)));
        }
    }
    all.dedup_by(|(source, first, last), (earlier_source, _, earlier_last)| {
        let is_adjacent = source == earlier_source && *first == *earlier_last + 1;
        if is_adjacent {
            *earlier_last = *last;
        }
        is_adjacent
    });
    all.into_iter().map(|((partition, _), first, last)| (partition, first, last)).collect()
}
