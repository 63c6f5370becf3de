//! `waybill alerts` lists a node's alerts about failed checks and unusual behaviour, and marks them as expected.

use super::client::{Preferred, fetch_report, send};
use super::{CliError, NodeArguments, Output, runtime};
use clap::Subcommand;
use waybill_admin::operations::alerts::{Expecting, ListAlerts};

#[derive(Debug, clap::Args)]
pub(super) struct AlertsArguments {
    #[command(subcommand)]
    command: Option<AlertsCommand>,
    #[command(flatten)]
    node: NodeArguments,
}

#[derive(Debug, Subcommand)]
enum AlertsCommand {
    /// Mark an alert as expected. If it is about unusual behaviour, the detector learns that this is usual.
    Expect {
        /// The alert's number.
        id: u64,
    },
}

pub(super) fn run(AlertsArguments { command, node }: AlertsArguments, out: &Output) -> Result<(), CliError> {
    match command {
        None => {
            let page = runtime()?
                .block_on(fetch_report(&node.address(Preferred::Trader)?, &ListAlerts { format: out.format() }))?;
            out.claim();
            page.lines().try_for_each(|line| out.document(line))
        }
        Some(AlertsCommand::Expect { id }) => {
            let command = Expecting { expect: id };
            let answer = runtime()?.block_on(send(&node.address(Preferred::Trader)?, &command))?;
            out.say(format_args!("{}", answer.trim_end()))
        }
    }
}
