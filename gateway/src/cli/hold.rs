//! `waybill hold` places, lists and ends holds, which pause a partner's pulls or writes in a topic.

use super::client::{Preferred, fetch_report, send};
use super::{CliError, NodeArguments, Output, runtime};
use clap::Subcommand;
use waybill_admin::operations::holds::{HoldCommand, ListHolds};
use waybill_node::holds::HoldScope;

#[derive(Debug, clap::Args)]
pub(super) struct HoldArguments {
    /// Without one: list the holds, and how far each partner already has the data.
    #[command(subcommand)]
    command: Option<HoldSubcommand>,
    #[command(flatten)]
    node: NodeArguments,
}

#[derive(Debug, Subcommand)]
enum HoldSubcommand {
    /// Pause a partner. Its clients keep retrying.
    Place {
        #[command(flatten)]
        target: Target,
        /// What to pause: pulls, writes or both. Pulls can be put on hold only on a topic with waybill.pull=lazy.
        #[arg(long, value_name = "WHAT", default_value = "pulls")]
        pause: HoldScope,
    },
    /// End a hold. The partner's clients resume where they stopped.
    Release(Target),
    /// End a hold, and revoke the access that it has paused.
    Revoke(Target),
}

#[derive(Debug, clap::Args)]
struct Target {
    /// The partner's organisation.
    partner: String,
    /// A topic of this organisation.
    topic: String,
    /// The reason. It stays on the ledger, where other organisations can read it, so do not include personal data.
    #[arg(long)]
    reason: String,
}

pub(super) fn run(HoldArguments { command, node }: HoldArguments, out: &Output) -> Result<(), CliError> {
    let address = node.address(Preferred::Trader)?.telling(out);
    let runtime = runtime()?;
    let command = match command {
        None => {
            let listed = runtime.block_on(fetch_report(&address, &ListHolds { format: out.format() }))?;
            return out.document(listed);
        }
        Some(HoldSubcommand::Place { target: Target { partner, topic, reason }, pause }) => {
            HoldCommand::Place { topic, partner, pause: pause.to_string(), reason }
        }
        Some(HoldSubcommand::Release(Target { partner, topic, reason })) => {
            HoldCommand::Release { topic, partner, reason }
        }
        Some(HoldSubcommand::Revoke(Target { partner, topic, reason })) => {
            HoldCommand::Revoke { topic, partner, reason }
        }
    };
    out.say(format_args!("{}", runtime.block_on(send(&address, &command))?.trim_end()))
}
