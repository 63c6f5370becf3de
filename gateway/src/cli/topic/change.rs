//! `waybill topic create`, `alter` and `delete` change topics.
//!
//! They send each request only once, because repeating a change whose answer was lost would fail.

use super::{check_once, setting};
use crate::cli::confirm::{self, AsShown, Plan};
use crate::cli::output::complain;
use crate::cli::remote::Remote;
use crate::cli::{CliError, Output};
use clap::value_parser;
use serde_json::json;
use std::collections::BTreeMap;
use waybill_admin::operations::topics::{AddPartitions, Configure, Create, Created, Delete, Deleted, stored_size};
use waybill_protocol::text::plain;
use waybill_types::plural::count;

#[derive(Debug, clap::Args)]
pub(super) struct CreateArguments {
    /// Its name.
    topic: String,
    /// How many partitions it has. The default is the node's num.partitions.
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// How many replicas each partition has. Less than the network's default is raised to that.
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// A setting, such as retention.ms=30d or waybill.pull=lazy. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = setting)]
    set: Vec<(String, String)>,
    /// Succeed if the topic exists, and leave it as it is.
    #[arg(long)]
    if_not_exists: bool,
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("change").args(["set", "unset", "partitions"]).required(true).multiple(true))]
pub(super) struct AlterArguments {
    /// One of your own topics.
    topic: String,
    /// Change a setting. May be repeated: all settings change together, or none.
    #[arg(long, value_name = "NAME=VALUE", value_parser = setting)]
    set: Vec<(String, String)>,
    /// Give a setting its default again. May be repeated.
    #[arg(long, value_name = "NAME")]
    unset: Vec<String>,
    /// The new total. Partitions cannot be removed again, and keys may go to other partitions afterwards.
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(i32).range(1..))]
    partitions: Option<i32>,
}

#[derive(Debug, clap::Args)]
pub(super) struct DeleteArguments {
    /// The topic.
    topic: String,
    /// Do not ask. Without a terminal, nothing is deleted unless this is given.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    as_shown: AsShown,
}

pub(super) async fn create(remote: &mut Remote, arguments: CreateArguments, out: &Output) -> Result<(), CliError> {
    let CreateArguments { topic, partitions, replication_factor, set: settings, if_not_exists: may_exist } = arguments;
    check_once("--set", &settings)?;
    let create = Create { topic: topic.clone(), partitions, replication_factor, settings, may_exist };
    let Created { is_new, partition_count, replica_count, without_effect } = remote.ask(&create).await?;
    warn_of(&without_effect);
    if let Some((asked, has)) = replication_factor.zip(replica_count).filter(|(asked, has)| *asked as usize != *has) {
        let has = count(has, "replica");
        complain(&format!("each partition has {has} instead of {asked}, since the network decides who sequences it"));
    }
    out.fields(json!({ "topic": topic, "created": is_new, "partition_count": partition_count, "replica_count": replica_count }));
    match (is_new, partition_count) {
        (false, _) => out.say(format_args!("The topic {topic} exists, and was left as it is.")),
        (true, Some(partitions)) => {
            out.say(format_args!("Created the topic {topic} with {}.", count(partitions, "partition")))
        }
        (true, None) => out.say(format_args!("Created the topic {topic}.")),
    }
}

pub(super) async fn alter(remote: &mut Remote, arguments: AlterArguments, out: &Output) -> Result<(), CliError> {
    let AlterArguments { topic, set, unset, partitions } = arguments;
    let set = set.into_iter().map(|(name, value)| (name, Some(value)));
    let settings: Vec<_> = set.chain(unset.into_iter().map(|name| (name, None))).collect();
    // The settings come first, since a mistake in them is likelier, and they can be changed back.
    if !settings.is_empty() {
        warn_of(&remote.ask(&Configure { topic: topic.clone(), settings: settings.clone() }).await?);
        for (name, value) in &settings {
            say!(out, "{name} of {topic} is now {}.", value.as_deref().unwrap_or("the default"));
        }
        out.fields(json!({ "topic": topic, "settings": BTreeMap::from_iter(settings) }));
    }
    if let Some(partitions) = partitions {
        remote.ask(&AddPartitions { topic: topic.clone(), partitions }).await?;
        out.fields(json!({ "topic": topic, "partition_count": partitions }));
        say!(out, "{topic} now has {}.", count(partitions, "partition"));
    }
    Ok(())
}

pub(super) async fn delete(remote: &mut Remote, arguments: DeleteArguments, out: &Output) -> Result<(), CliError> {
    let DeleteArguments { topic, yes, as_shown } = arguments;
    // Each request has a connection of its own, because the user may take longer than the node keeps an idle one open.
    let preview = async || {
        let deleted = remote.another().ask(&Delete { topic: topic.clone(), is_applied: false }).await?;
        Ok((warning(&topic, &deleted), plan(&deleted)))
    };
    confirm::deletion(&topic, yes, &as_shown, preview, out).await?;
    let deleted = remote.another().ask(&Delete { topic: topic.clone(), is_applied: true }).await?;
    out.fields(
        json!({ "topic": topic, "deleted": if matches!(deleted, Deleted::Topic(_)) { "topic" } else { "name" } }),
    );
    match deleted {
        Deleted::Topic(_) => out.say(format_args!("Deleted the topic {topic}.")),
        Deleted::Name(None) => out.say(format_args!("Freed the name {topic}.")),
        Deleted::Name(Some(owner)) => out.say(format_args!(
            "Freed the name {topic}. The topic belongs to {owner}, and is still shared with you: see `waybill partner decline`."
        )),
    }
}

/// Identifies the topic and its partners. Its size is left out, since a topic in use would never match.
fn plan(deleted: &Deleted) -> Plan {
    Plan::of(&match deleted {
        Deleted::Topic(summary) => format!("topic {} {:?} {:?}", summary.id, summary.readers, summary.writers),
        Deleted::Name(owner) => format!("name {owner:?}"),
    })
}

fn warning(topic: &str, deleted: &Deleted) -> String {
    match deleted {
        Deleted::Topic(summary) => {
            let mut partners = [&summary.readers[..], &summary.writers].concat();
            partners.sort_unstable();
            partners.dedup();
            let shared = (!partners.is_empty()).then(|| format!(" It is shared with {}.", partners.join(", ")));
            let stored = stored_size(summary.stored_bytes, summary.is_unreadable, summary.partitions_elsewhere);
            format!(
                "This deletes {topic} and its {stored} of {} for good.{}",
                summary.content,
                shared.unwrap_or_default()
            )
        }
        Deleted::Name(Some(owner)) => {
            format!("This frees your name {topic} for a topic of {owner}, and deletes no records.")
        }
        Deleted::Name(None) => format!("This frees the name {topic}, which a client has only asked for."),
    }
}

/// Warns of settings that have no effect, each with the reason.
pub(in crate::cli) fn warn_of(without_effect: &BTreeMap<String, String>) {
    without_effect.iter().for_each(|(name, why)| complain(&plain(&format!("{name} has no effect. {why}"))));
}
