//! `waybill partner`: whose grants this organisation accepts, and how much each partner may make its nodes hold.

use super::client::{Preferred, get_json, post_json};
use super::{CliError, NodeArguments, runtime, say};
use clap::{ArgGroup, Subcommand};
use serde_json::json;
use waybill_admin::commands::PartnerCommand;
use waybill_admin::partners::Partner;

/// More topics of one partner are only counted.
const TOPICS_MAX: usize = 20;

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// Without one: list.
    #[command(subcommand)]
    command: Option<PartnerSubcommand>,
    /// Print JSON, for programs.
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    node: NodeArguments,
}

#[derive(Debug, Subcommand)]
enum PartnerSubcommand {
    /// Show who is accepted, which grants wait for an answer, and how much of its budget each partner uses at this node.
    List,
    /// Let an organisation's grants take effect, now and later. This also undoes a decline.
    Accept(Target),
    /// Stop listing, pulling and signing for an organisation's topics. It can see that.
    Decline {
        #[command(flatten)]
        target: Target,
        /// Also destroy the copies of these topics at all our nodes. Only their senders can supply them again.
        #[arg(long)]
        drop: bool,
    },
    /// Set how much a partner can make each of our nodes hold. Beyond that, only what clients ask for is fetched.
    #[command(group(ArgGroup::new("budget").required(true).multiple(true)))]
    Limit {
        /// The partner's organisation.
        partner: String,
        /// The size of its batches that a node stores, such as 500MB or 2TiB.
        #[arg(long, value_name = "SIZE", value_parser = bytes, group = "budget")]
        bytes: Option<u64>,
        /// The partitions of its topics that a node follows before a client uses them.
        #[arg(long, value_name = "COUNT", group = "budget")]
        partitions: Option<u32>,
        /// Return to the default budget.
        #[arg(long, group = "budget", conflicts_with_all = ["bytes", "partitions"])]
        reset: bool,
    },
}

#[derive(Debug, clap::Args)]
struct Target {
    /// The organisation.
    partner: String,
    /// Only this topic of it. Without it, earlier answers about its single topics are replaced.
    #[arg(long)]
    topic: Option<String>,
}

pub(super) fn run(Arguments { command, json, node }: Arguments) -> Result<(), CliError> {
    let address = node.address(Preferred::Trader)?;
    let command = match command.unwrap_or(PartnerSubcommand::List) {
        PartnerSubcommand::List => {
            let all = runtime()?.block_on(get_json::<Vec<Partner>>(&address, Partner::PATH))?;
            return if json { say(format_args!("{:#}", json!(all))) } else { say(format_args!("{}", table(&all))) };
        }
        PartnerSubcommand::Accept(Target { partner, topic }) => PartnerCommand::Accept { partner, topic },
        PartnerSubcommand::Decline { target: Target { partner, topic }, drop } => {
            PartnerCommand::Decline { partner, topic, drop }
        }
        PartnerSubcommand::Limit { partner, bytes, partitions, reset } => {
            PartnerCommand::Limit { partner, bytes, partitions, reset }
        }
    };
    let result = runtime()?.block_on(post_json(&address, Partner::PATH, &command))?;
    let result = result.trim_end();
    if json { say(format_args!("{}", json!({ "result": result }))) } else { say(format_args!("{result}")) }
}

fn table(all: &[Partner]) -> String {
    if all.is_empty() {
        return "the network has no other organisation: `waybill invite NAME` adds one".into();
    }
    let row = |name: &str, [state, bytes, partitions]: [String; 3]| {
        format!("{name:<16} {state:<22} {bytes:<27} {partitions}")
    };
    let mut lines = vec![row("ORGANISATION", ["ITS GRANTS", "STORED HERE", "UNUSED PARTITIONS"].map(String::from))];
    for partner in all {
        lines.push(row(&partner.organisation, partner.cells()));
        lines.extend(partner.topics.iter().take(TOPICS_MAX).map(|(topic, state)| format!("    {topic}: {state}")));
        if partner.topics.len() > TOPICS_MAX {
            lines.push(format!("    and {} more: --json lists them", partner.topics.len() - TOPICS_MAX));
        }
    }
    lines.join("\n")
}

pub(super) fn bytes(text: &str) -> Result<u64, &'static str> {
    let (number, unit) = text.split_at(text.find(|it: char| !it.is_ascii_digit()).unwrap_or(text.len()));
    let factor = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "tb" => 1_000_000_000_000,
        "kib" => 1 << 10,
        "mib" => 1 << 20,
        "gib" => 1 << 30,
        "tib" => 1 << 40,
        _ => return Err("write a whole number with kB, MB, GB, TB, KiB, MiB, GiB or TiB, such as 500GB"),
    };
    let bytes = number.parse::<u64>().ok().and_then(|number| number.checked_mul(factor));
    bytes.ok_or("the number is missing or too large: write a size such as 500GB")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_a_whole_number_with_a_decimal_or_binary_unit() {
        assert_eq!(["0", "5 kB", "3gb", "2TiB"].map(bytes), [0, 5_000, 3_000_000_000, 2 << 40].map(Ok));
        assert!(["", "GB", "-1", "1.5GB", "7G", "99999999TB"].map(bytes).iter().all(Result::is_err));
    }
}
