//! `waybill feed` sets when this organisation expects batches in a topic, and whether its consumers get a header with
//! each record's sender.

use super::client::{Preferred, ask, send};
use super::{CliError, NodeArguments, Output, runtime};
use clap::ArgGroup;
use waybill_admin::feeds::Feed;
use waybill_admin::operations::feeds::{FeedCommand, ListFeeds};
use waybill_admin::typed;
use waybill_node::feeds::{Expectation, SENDER_HEADER};
use waybill_types::columns::{Column, Columns};

#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("change").multiple(true).requires("topic")), group(ArgGroup::new("expectation")))]
pub(super) struct Arguments {
    /// A topic of yours or of a partner. Without one: list the feeds, and which of them are silent.
    #[arg(requires = "change")]
    topic: Option<String>,
    /// Raise an alert if no batch comes for this long: 15m, 2h, 31d.
    #[arg(long, value_name = "TIME", groups = ["change", "expectation"])]
    every: Option<String>,
    /// Raise an alert if no batch has come by this time on a working day: 09:00.
    #[arg(long, value_name = "HH:MM", groups = ["change", "expectation"], requires = "zone")]
    by: Option<String>,
    /// The time zone of --by: Europe/Berlin.
    #[arg(long, requires = "by")]
    zone: Option<String>,
    /// Count batches from this time on, instead of from midnight. A time after --by is one of the day before.
    #[arg(long, value_name = "HH:MM", requires = "by")]
    from: Option<String>,
    /// The working days, if not Monday to Friday: sun,mon,tue or Sun-Thu.
    #[arg(long, value_name = "DAY,DAY", value_delimiter = ',', requires = "by")]
    days: Vec<String>,
    /// Dates on which nothing is due: 2027-12-24,2027-12-31.
    #[arg(long, value_name = "DATE,DATE", value_delimiter = ',', requires = "by")]
    holidays: Vec<String>,
    /// Stop expecting anything.
    #[arg(long, groups = ["change", "expectation"])]
    expect_nothing: bool,
    /// Whether consumers get the header waybill.sender with each record: the organisation that the ledger names as its
    /// sender.
    #[arg(long, value_name = "BOOL", group = "change")]
    sender_header: Option<bool>,
    #[command(flatten)]
    node: NodeArguments,
}

pub(super) fn run(arguments: Arguments, out: &Output) -> Result<(), CliError> {
    let Arguments { topic, every, by, zone, from, days, holidays, expect_nothing, sender_header, node } = arguments;
    let address = node.address(Preferred::Trader)?.telling(out);
    let runtime = runtime()?;
    let Some(topic) = topic else {
        let all: Vec<Feed> = runtime.block_on(ask(&address, &ListFeeds))?;
        return out.show(&all, || as_text(&all));
    };
    let days = days.iter().flat_map(|day| typed::days(day)).collect();
    let expects = Some(Expectation { every, by, from, zone, days, holidays });
    let expects = expects.filter(|it| expect_nothing || *it != Expectation::default());
    let told = runtime.block_on(send(&address, &FeedCommand { topic, expects, sender_header }))?;
    out.say(format_args!("{}", told.trim_end()))
}

/// Formats the feeds as a table, with the overdue ones first.
fn as_text(all: &[Feed]) -> String {
    if all.is_empty() {
        return "no topic expects anything: see `waybill feed --help`".into();
    }
    let mut all: Vec<_> = all.iter().collect();
    all.sort_by_key(|feed| feed.overdue_since.is_none());
    let topic = Column::left("TOPIC", 0).fitting(all.iter().map(|feed| &feed.topic));
    let columns = Columns([topic, Column::left("LAST BATCH", 24), Column::rest("STATE")]);
    let row = |feed: &Feed| {
        let header = feed.sender_header.then(|| format!("has the header {SENDER_HEADER}"));
        let state = Vec::from_iter(Some(feed.standing()).filter(|it| !it.is_empty()).into_iter().chain(header));
        columns.row([&feed.topic, &feed.last_batch_in_words(), &state.join("; ")])
    };
    Vec::from_iter([columns.heading()].into_iter().chain(all.into_iter().map(row))).join("\n")
}
