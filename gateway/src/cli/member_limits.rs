//! `waybill network limit` shows and sets how much each member may make the core hold.

use super::client::{Preferred, fetch_report, send};
use super::{CliError, NodeArguments, Output, runtime};
use waybill_admin::operations::network::member_limits::{Limiting, ListLimits};
use waybill_protocol::text::parse_size;

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// The member. Without one: list the limits, and how much of them is used.
    #[arg(requires = "amount")]
    member: Option<String>,
    /// partitions, system-bytes or ledger-bytes.
    measure: Option<String>,
    /// What this organisation allows: a number, a size such as 500GB, or `default`. What most of the core allows is in
    /// force.
    amount: Option<String>,
    #[command(flatten)]
    node: NodeArguments,
}

pub(super) fn run(Arguments { member, measure, amount, node }: Arguments, out: &Output) -> Result<(), CliError> {
    let address = node.address(Preferred::Trader)?;
    let runtime = runtime()?;
    let (Some(member), Some(measure), Some(amount)) = (member, measure, amount) else {
        let listed = runtime.block_on(fetch_report(&address, &ListLimits { format: out.format() }))?;
        return out.document(listed.trim_end());
    };
    let limit = (amount != "default").then(|| parse_size(&amount)).transpose();
    let limit =
        limit.map_err(|advice| CliError::Usage(format!("{amount:?} is not an amount or `default`: {advice}")))?;
    let told = runtime.block_on(send(&address, &Limiting { member, measure, limit }))?;
    out.say(format_args!("{}", told.trim_end()))
}
