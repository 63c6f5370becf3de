//! `waybill alerts`: failed checks and unusual behaviour.

use super::client::{Preferred, get_text, post_json};
use super::{CliError, NodeArguments, Output, runtime};
use clap::Subcommand;
use waybill_admin::http::Expecting;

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
            let path = format!("{}{}", Expecting::PATH, if out.is_json() { "?format=json" } else { "" });
            let page = runtime()?.block_on(get_text(&node.address(Preferred::Trader)?, &path))?;
            out.claim();
            page.lines().try_for_each(|line| out.document(line))
        }
        Some(AlertsCommand::Expect { id }) => {
            let command = Expecting { expect: id };
            let answer =
                runtime()?.block_on(post_json(&node.address(Preferred::Trader)?, Expecting::PATH, &command))?;
            out.say(format_args!("{}", answer.trim_end()))
        }
    }
}
