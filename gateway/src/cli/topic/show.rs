//! `waybill topic list` and `describe` show topics, with their partitions and settings.

use crate::cli::remote::Remote;
use crate::cli::table::{Table, or_dash};
use crate::cli::{CliError, Output, unwritten};
use waybill_admin::operations::topics::{Describe, Description, List, Partition, Setting, Summary, stored_size};
use waybill_protocol::text::plain;
use waybill_types::calendar::utc;

#[derive(Debug, clap::Args)]
pub(super) struct DescribeArguments {
    /// One of your topics, or a partner's.
    topic: String,
    /// Also show the settings that have their defaults. JSON always has them.
    #[arg(long)]
    defaults: bool,
}

pub(super) async fn list(remote: &mut Remote, out: &Output) -> Result<(), CliError> {
    let topics = remote.ask(&List {}).await?;
    if out.is_json() || topics.is_empty() {
        return out.show(&topics, || "There are no topics that you may see.");
    }
    let row = |it: Summary| {
        let [readers, writers] = [it.readers, it.writers].map(|all| or_dash((!all.is_empty()).then(|| all.join(","))));
        [
            it.topic,
            it.owner,
            it.content,
            it.partition_count.to_string(),
            stored_size(it.stored_bytes, it.is_unreadable, it.partitions_elsewhere),
            readers,
            writers,
        ]
    };
    let headings = ["TOPIC", "OWNER", "CONTENT", "PARTITIONS", "STORED", "READERS", "WRITERS"];
    Table::new(headings, out).print(topics, row).map_err(unwritten)
}

pub(super) async fn describe(remote: &mut Remote, arguments: DescribeArguments, out: &Output) -> Result<(), CliError> {
    let description = remote.ask(&Describe { topic: arguments.topic }).await?;
    out.show(&description, || facts(&description))?;
    if out.is_json() {
        return Ok(());
    }
    let headings = ["PARTITION", "FIRST OFFSET", "NEXT OFFSET", "STORED", "SEQUENCED BY", "STATE"];
    Table::new(headings, out).print(description.partitions, partition).map_err(unwritten)?;
    let Some(mut settings) = description.settings else {
        return out.say("\nSettings need the permission DescribeConfigs on the topic.");
    };
    settings.retain(|setting| arguments.defaults || !setting.is_default);
    if settings.is_empty() {
        return out.say("\nEvery setting has its default: see --defaults.");
    }
    out.say("")?;
    Table::new(["SETTING", "VALUE"], out).print(settings, setting).map_err(unwritten)
}

fn facts(Description { summary, created_ms, ordering, unaccepted, .. }: &Description) -> String {
    let partners = |all: &[String]| {
        let marked = |org: &String| unaccepted.get(org).map_or(org.clone(), |why| format!("{org} ({why})"));
        if all.is_empty() { "only the owner".into() } else { Vec::from_iter(all.iter().map(marked)).join(", ") }
    };
    let facts = [
        ("Topic", summary.topic.clone()),
        ("Full name", or_dash(Some(&summary.full_name).filter(|name| !name.is_empty()))),
        ("Owner", summary.owner.clone()),
        ("Created", utc(*created_ms)),
        ("Content", summary.content.clone()),
        ("Stored", stored_size(summary.stored_bytes, summary.is_unreadable, summary.partitions_elsewhere)),
        ("Readers", partners(&summary.readers)),
        ("Writers", partners(&summary.writers)),
        ("Ordering", ordering.clone()),
    ];
    facts.map(|(name, value)| format!("{name:<10}{}\n", plain(&value))).concat()
}

fn partition(it: Partition) -> [String; 6] {
    [
        it.partition.to_string(),
        or_dash(it.first_offset),
        or_dash(it.next_offset),
        stored_size(it.stored_bytes, it.is_unreadable, it.next_offset.is_none().into()),
        Vec::from_iter(it.sequenced_by).join(","),
        it.obstacle.map_or(it.state.clone(), |why| format!("{}: {why}", it.state)),
    ]
}

fn setting(Setting { name, value, is_default, no_effect }: Setting) -> [String; 2] {
    let note = if is_default { " (default)" } else { no_effect.map_or("", |_| " (no effect)") };
    [name, value + note]
}
