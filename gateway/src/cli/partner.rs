//! `waybill partner` decides whose grants this organisation accepts, and how much each partner may make its nodes hold.

use super::client::{self, Preferred, ask, send};
use super::{CliError, NodeArguments, Output, runtime};
use clap::{ArgGroup, Subcommand};
use hyper::StatusCode;
use waybill_admin::feeds::Feed;
use waybill_admin::operations::partners::{ListPartners, PartnerCommand, ShowPartner};
use waybill_admin::partners::Partner;
use waybill_admin::profile::{PartnerAlert, Profile};
use waybill_protocol::text::parse_size;
use waybill_types::OrgId;
use waybill_types::columns::{Column, Columns};

/// The most topics that the table lists for one partner. Further topics are only counted.
const TOPICS_MAX: usize = 20;

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// Without one: list.
    #[command(subcommand)]
    command: Option<PartnerSubcommand>,
    #[command(flatten)]
    node: NodeArguments,
}

#[derive(Debug, Subcommand)]
enum PartnerSubcommand {
    /// Show who is accepted, which grants wait for an answer, and how much of its budget each partner uses at this
    /// node.
    List,
    /// Show one partner: its card, when it was last seen, topics in both directions, what waits for whom, and what it
    /// can see of you.
    Show {
        /// The organisation.
        #[arg(value_parser = super::node::organisation)]
        partner: OrgId,
    },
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
        #[arg(long, value_name = "SIZE", value_parser = parse_size, group = "budget")]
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
    topic: Option<String>,
}

pub(super) fn run(Arguments { command, node }: Arguments, out: &Output) -> Result<(), CliError> {
    let address = node.address(Preferred::Trader)?;
    let command = match command.unwrap_or(PartnerSubcommand::List) {
        PartnerSubcommand::List => {
            let all = runtime()?.block_on(ask(&address, &ListPartners))?;
            return out.show(&all, || as_text(&all));
        }
        PartnerSubcommand::Show { partner } => {
            let one = runtime()?.block_on(profile(&address, partner))?;
            return out.show(&one, || report(&one));
        }
        PartnerSubcommand::Accept(Target { partner, topic }) => PartnerCommand::Accept { partner, topic },
        PartnerSubcommand::Decline { target: Target { partner, topic }, drop } => {
            PartnerCommand::Decline { partner, topic, drop }
        }
        PartnerSubcommand::Limit { partner, bytes, partitions, reset } => {
            PartnerCommand::Limit { partner, bytes, partitions, reset }
        }
    };
    let result = runtime()?.block_on(send(&address, &command))?;
    out.say(result.trim_end())
}

async fn profile(node: &client::Target, partner: OrgId) -> Result<Profile, CliError> {
    let answer = ask(node, &ShowPartner { partner }).await;
    // A 404 means that the node does not know the partner, or that it is older than release 0.4 and lacks the route.
    // The list of partners came with the same release, so asking for it fails only in the second case, and says so.
    if answer.as_ref().is_err_and(|error| error.has_status(StatusCode::NOT_FOUND)) {
        ask(node, &ListPartners).await?;
    }
    answer
}

fn report(profile: &Profile) -> String {
    let name = &profile.partner.organisation;
    let [grants, stored, partitions] = profile.partner.cells();
    let seen = match (&profile.last_seen, profile.connected) {
        (_, true) => "connected".to_owned(),
        (Some(time), false) => format!("last seen at {time}"),
        (None, false) => "never seen by this node".to_owned(),
    };
    let mut out = format!("{name}: {}, {seen}\n", profile.standing());
    let card = profile.card.as_ref().map_or("none".to_owned(), ToString::to_string);
    let root = profile.root_fingerprint.clone().unwrap_or("-".into());
    let facts = [
        ("card", card),
        ("root", root),
        ("its grants", grants),
        ("stored here", stored),
        ("unused partitions", partitions),
    ];
    out.extend(facts.map(|(fact, value)| format!("  {fact:<18} {value}\n")));

    let feed = |feed: &Feed| {
        let line = format!("{}: last batch {}", feed.topic, feed.last_batch_in_words());
        if feed.expects.is_some() { format!("{line}; {}", feed.standing()) } else { line }
    };
    let alert = |it: &PartnerAlert| {
        let topic = it.topic.as_ref().map(|topic| format!(" on {topic}")).unwrap_or_default();
        format!("{} {}{topic}, last at {}: {}", it.alert, it.kind, it.last, it.summary)
    };
    let statement = |month: &String| format!("waybill statement --partner {name} --month {month}");
    for (title, lines) in [
        (format!("Topics to {name}"), profile.to_it.iter().map(feed).collect()),
        (format!("Topics from {name}"), profile.from_it.iter().map(feed).collect()),
        ("Waiting for you".into(), profile.waits_for_us.clone()),
        (format!("Waiting for {name}"), profile.waits_for_it.clone()),
        ("Alerts".into(), profile.alerts.iter().map(alert).collect()),
        ("Statements".into(), profile.statement_months.iter().map(statement).collect()),
        (format!("What {name} can see of you"), profile.sees.clone()),
    ] {
        out += &format!("\n{title}\n  {}\n", if lines.is_empty() { "none".into() } else { lines.join("\n  ") });
    }
    out.trim_end().to_owned()
}

fn as_text(all: &[Partner]) -> String {
    if all.is_empty() {
        return "the network has no other organisation: `waybill invite NAME` adds one".into();
    }
    let columns = Columns([
        Column::left("ORGANISATION", 16).close(),
        Column::left("ITS GRANTS", 22).close(),
        Column::left("STORED HERE", 27).close(),
        Column::rest("UNUSED PARTITIONS"),
    ]);
    let mut lines = vec![columns.heading()];
    for partner in all {
        let [state, bytes, partitions] = partner.cells();
        lines.push(columns.row([&partner.organisation, &state, &bytes, &partitions]));
        lines.extend(partner.topics.iter().take(TOPICS_MAX).map(|(topic, state)| format!("    {topic}: {state}")));
        if partner.topics.len() > TOPICS_MAX {
            lines.push(format!("    and {} more: --json lists them", partner.topics.len() - TOPICS_MAX));
        }
    }
    lines.join("\n")
}
