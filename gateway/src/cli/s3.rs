//! `waybill s3 key` creates, lists and revokes access keys for the S3 endpoint.

use super::output::remark;
use super::remote::Remote;
use super::{CliError, NodeArguments, Output, runtime};
use serde_json::json;
use waybill_admin::operations::keys::{Create, Created, List, Listed, Revoke};
use waybill_protocol::text::plain;
use waybill_types::calendar::utc;
use waybill_types::columns::{Column, Columns};

#[derive(Debug, clap::Args)]
pub(super) struct S3Arguments {
    #[command(subcommand)]
    command: S3Command,
    #[command(flatten)]
    node: NodeArguments,
}

#[derive(Debug, clap::Subcommand)]
enum S3Command {
    /// Create, list and revoke access keys. Each has its user's ACLs and quotas, at all of the organisation's nodes.
    #[command(subcommand)]
    Key(KeyCommand),
}

#[derive(Debug, clap::Subcommand)]
enum KeyCommand {
    /// Create an access key, and print it as environment variables. Its secret is shown only this once.
    Create {
        /// Create it for this user instead of the logged-in one.
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
    },
    /// List your access keys.
    List {
        /// List this user's access keys instead.
        #[arg(long, value_name = "NAME", conflicts_with = "all")]
        user: Option<String>,
        /// List the access keys of all users.
        #[arg(long)]
        all: bool,
    },
    /// Revoke an access key, and with it the URLs that it has presigned.
    Revoke {
        /// The access key's id.
        id: String,
    },
}

pub(super) fn run(
    S3Arguments { command: S3Command::Key(command), node }: S3Arguments,
    out: &Output,
) -> Result<(), CliError> {
    runtime()?.block_on(async { ask(node.connect().await?, command, out).await })
}

async fn ask(mut remote: Remote, command: KeyCommand, out: &Output) -> Result<(), CliError> {
    match command {
        KeyCommand::Create { user } if out.is_json() => out.document(as_json(&remote.ask(&Create { user }).await?)),
        KeyCommand::Create { user } => {
            let Created { id, secret, user } = remote.ask(&Create { user }).await?;
            remark(&format!("This access key acts as User:{}. Its secret is not shown again.", plain(&user)));
            if waybill_auth::is_anonymous(&user) {
                remark("That is often a super user. For another machine, create a user and add --user NAME.");
            }
            out.say(format_args!("AWS_ACCESS_KEY_ID={id}\nAWS_SECRET_ACCESS_KEY={secret}"))
        }
        KeyCommand::List { user, all } if out.is_json() => {
            out.document(as_json(&remote.ask(&List { user, all }).await?))
        }
        KeyCommand::List { user, all } => {
            let columns = Columns([Column::left("KEY", 20), Column::left("CREATED (UTC)", 24), Column::rest("USER")]);
            let row =
                |Listed { user, created_ms, id }| format!("\n{}", columns.row([&id, &utc(created_ms), &plain(&user)]));
            let rows: String = remote.ask(&List { user, all }).await?.into_iter().map(row).collect();
            out.say(format_args!("{}{rows}", columns.heading()))
        }
        KeyCommand::Revoke { id } => {
            let user = remote.ask(&Revoke { id: id.clone() }).await?;
            out.fields(json!({ "id": id, "user": user }));
            out.say(format_args!("The access key of User:{} is revoked.", plain(&user)))
        }
    }
}

fn as_json(answer: &impl serde::Serialize) -> String {
    serde_json::to_string(answer).expect("all keys are strings")
}
