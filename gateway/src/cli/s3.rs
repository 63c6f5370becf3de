//! `waybill s3 key`.

use super::output::{remark, say};
use super::remote::{Remote, UserArguments, to_json};
use super::{CliError, runtime};
use waybill_admin::remote::keys::{Create, Created, List, Listed, Revoke};
use waybill_protocol::text::plain;
use waybill_types::calendar::utc;

#[derive(Debug, clap::Args)]
pub(super) struct S3Arguments {
    #[command(subcommand)]
    command: S3Command,
    #[command(flatten)]
    login: UserArguments,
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
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// List your access keys.
    List {
        /// List this user's access keys instead.
        #[arg(long, value_name = "NAME", conflicts_with = "all")]
        user: Option<String>,
        /// List the access keys of all users.
        #[arg(long)]
        all: bool,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Revoke an access key, and with it the URLs that it has presigned.
    Revoke {
        /// The access key's id.
        id: String,
    },
}

pub(super) fn run(S3Arguments { command: S3Command::Key(command), login }: S3Arguments) -> Result<(), CliError> {
    let answer = runtime()?.block_on(async { ask(login.connect().await?, command).await })?;
    say(format_args!("{answer}"))
}

async fn ask(mut remote: Remote, command: KeyCommand) -> Result<String, CliError> {
    Ok(match command {
        KeyCommand::Create { user, json: true } => as_json(&remote.ask(&Create { user }).await?),
        KeyCommand::Create { user, json: false } => {
            let Created { id, secret, user } = remote.ask(&Create { user }).await?;
            remark(&format!("This access key acts as User:{}. Its secret is not shown again.", plain(&user)));
            if waybill_broker::security::is_anonymous(&user) {
                remark("That is often a super user. For another machine, create a user and add --user NAME.");
            }
            format!("AWS_ACCESS_KEY_ID={id}\nAWS_SECRET_ACCESS_KEY={secret}")
        }
        KeyCommand::List { user, all, json: true } => as_json(&remote.ask(&List { user, all }).await?),
        KeyCommand::List { user, all, json: false } => {
            let row = |Listed { user, created_ms, id }| format!("\n{id:20}  {:24}  {}", utc(created_ms), plain(&user));
            let rows: String = remote.ask(&List { user, all }).await?.into_iter().map(row).collect();
            format!("{:20}  {:24}  USER{rows}", "KEY", "CREATED (UTC)")
        }
        KeyCommand::Revoke { id } => {
            format!("The access key of User:{} is revoked.", plain(&remote.ask(&Revoke { id }).await?))
        }
    })
}

fn as_json(answer: &impl serde::Serialize) -> String {
    String::from_utf8_lossy(&to_json(answer)).into_owned()
}
