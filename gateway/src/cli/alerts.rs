//! `waybill alerts`: failed checks and unusual behaviour.

use super::client::{Preferred, get_text, post_json};
use super::{CliError, NodeArguments, runtime, say};
use clap::Subcommand;
use waybill_admin::http::Expecting;

#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct AlertsArguments {
    #[command(subcommand)]
    command: Option<AlertsCommand>,
    /// Print one JSON object per alert.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    node: NodeArguments,
}

#[derive(Debug, Subcommand)]
enum AlertsCommand {
    /// Mark an alert as expected. If it is about unusual behaviour, the detector learns that this is usual.
    Expect {
        /// The alert's number.
        id: u64,
        #[command(flatten)]
        node: NodeArguments,
    },
}

pub(super) fn run(AlertsArguments { command, json, node }: AlertsArguments) -> Result<(), CliError> {
    match command {
        None => {
            let path = format!("{}{}", Expecting::PATH, if json { "?format=json" } else { "" });
            let page = runtime()?.block_on(get_text(&node.address(Preferred::Trader)?, &path))?;
            page.lines().try_for_each(|line| say(format_args!("{line}")))
        }
        Some(AlertsCommand::Expect { id, node }) => {
            let command = Expecting { expect: id };
            let answer =
                runtime()?.block_on(post_json(&node.address(Preferred::Trader)?, Expecting::PATH, &command))?;
            say(format_args!("{}", answer.trim_end()))
        }
    }
}
