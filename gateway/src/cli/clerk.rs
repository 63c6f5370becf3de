//! `waybill clerk` lists, adds and removes the users who exchange with chosen partners on the web page.

use super::{CliError, NodeArguments, Output, password, runtime};
use clap::Subcommand;
use serde_json::json;
use waybill_admin::operations::clerks::{Clerk, List, SetClerk};
use waybill_protocol::text::plain;
use waybill_types::columns::{Column, Columns};

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// Without one: list the clerks.
    #[command(subcommand)]
    command: Option<ClerkCommand>,
    #[command(flatten)]
    node: NodeArguments,
}

#[derive(Debug, Subcommand)]
enum ClerkCommand {
    /// Create a clerk, or replace a clerk's partners. The password is asked for, or read from standard input.
    Add {
        /// The user's name.
        user: String,
        /// A partner whose files and records the clerk may see, and to which she may send. Repeat it for more.
        #[arg(long, required = true, value_delimiter = ',')]
        partner: Vec<String>,
        /// Set no password, for a user who has one, or who signs in through your identity provider.
        #[arg(long)]
        keep_password: bool,
    },
    /// Take a clerk's partners and password away.
    Remove {
        /// The clerk's name.
        user: String,
        /// Instead keep the password, and make the clerk an ordinary user, to whom the ACLs apply.
        #[arg(long)]
        make_ordinary: bool,
    },
}

pub(super) fn run(Arguments { command, node }: Arguments, out: &Output) -> Result<(), CliError> {
    let change = match command {
        None => None,
        Some(ClerkCommand::Add { user, partner, keep_password }) => {
            let password = (!keep_password).then(|| password::read_new(&user)).transpose()?;
            Some(SetClerk::Add { user, partners: partner, password })
        }
        Some(ClerkCommand::Remove { user, make_ordinary: true }) => Some(SetClerk::MakeOrdinary { user }),
        Some(ClerkCommand::Remove { user, make_ordinary: false }) => Some(SetClerk::Remove { user }),
    };
    let runtime = runtime()?;
    let mut remote = runtime.block_on(node.connect())?;
    let Some(change) = change else {
        let clerks = runtime.block_on(remote.ask(&List {}))?;
        return out.show(&clerks, || as_text(&clerks));
    };
    let done = runtime.block_on(remote.ask(&change))?;
    out.fields(json!({ "user": change.user() }));
    out.say(format_args!("{done}"))
}

fn as_text(clerks: &[Clerk]) -> String {
    if clerks.is_empty() {
        return "there are no clerks: see `waybill clerk add --help`".into();
    }
    let names = Vec::from_iter(clerks.iter().map(|clerk| plain(&clerk.user)));
    let columns =
        Columns([Column::left("CLERK", 0).fitting(&names), Column::left("PASSWORD", 8), Column::rest("PARTNERS")]);
    let row = |(name, clerk): (&String, &Clerk)| {
        let partners = if clerk.partners.is_empty() { "none: removed".to_owned() } else { clerk.partners.join(", ") };
        columns.row([name, &if clerk.has_password { "yes" } else { "no" }, &partners])
    };
    Vec::from_iter([columns.heading()].into_iter().chain(names.iter().zip(clerks).map(row))).join("\n")
}
