//! `waybill network limit`: how much a member may make the core hold.

use super::client::{Preferred, get_text, post_json};
use super::{CliError, NodeArguments, Output, runtime};
use waybill_admin::http::Limiting;
use waybill_protocol::text::parse_size;

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// The member. Without one: list the limits, and how much of them is used.
    #[arg(requires = "amount")]
    member: Option<String>,
    /// partitions, system-bytes or ledger-bytes.
    measure: Option<String>,
    /// What this organisation allows: a number, a size such as 500GB, or `default`. What most of the core allows is in force.
    amount: Option<String>,
    #[command(flatten)]
    node: NodeArguments,
}

pub(super) fn run(Arguments { member, measure, amount, node }: Arguments, out: &Output) -> Result<(), CliError> {
    let address = node.address(Preferred::Trader)?;
    let runtime = runtime()?;
    let (Some(member), Some(measure), Some(amount)) = (member, measure, amount) else {
        let path = format!("{}?format={}", Limiting::PATH, out.format());
        let listed = runtime.block_on(get_text(&address, &path))?;
        return out.document(listed.trim_end());
    };
    let limit = (amount != "default").then(|| parse_size(&amount)).transpose();
    let limit = limit.map_err(|_| {
        CliError::Usage(format!("{amount:?} is not a whole number, a size such as 500GB, or `default`"))
    })?;
    let told = runtime.block_on(post_json(&address, Limiting::PATH, &Limiting { member, measure, limit }))?;
    out.say(format_args!("{}", told.trim_end()))
}
