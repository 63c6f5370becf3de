//! `waybill password` sets a user's password or deletes the user. Other commands use this module to prompt for a
//! password.

use super::{CliError, NodeArguments, Output, runtime};
use console::Term;
use serde_json::json;
use std::io::{IsTerminal, stdin};
use waybill_admin::operations::passwords::SetPassword;
use waybill_setup::directory::administrator::{Login, fits_properties};

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// The user's name.
    user: String,
    /// Delete the user instead. Their ACLs remain.
    #[arg(long)]
    delete: bool,
    #[command(flatten)]
    node: NodeArguments,
}

pub(super) fn run(Arguments { user, delete, node }: Arguments, out: &Output) -> Result<(), CliError> {
    let user = user.strip_prefix("User:").unwrap_or(&user);
    let password = (!delete).then(|| read_new(user)).transpose()?;
    let dir = node.found_dir().ok().flatten();
    let is_administrator = dir.as_ref().is_some_and(|dir| dir.is_administrator(user));
    if is_administrator && password.as_ref().is_some_and(|it| !it.is_empty() && !fits_properties(it)) {
        return Err(CliError::usage(
            "commands on this machine log in with this password, so it cannot have a control character, or a space at either end",
        ));
    }
    let question = SetPassword { user: user.to_owned(), password };
    let runtime = runtime()?;
    let mut remote = runtime.block_on(node.connect())?;
    runtime.block_on(remote.ask(&question))?;
    // Keep the administrator's file up to date, because commands on this machine log in with it.
    if let (Some(dir), Some(password)) = (dir.filter(|_| is_administrator), question.password) {
        dir.cancel_pending_password(user)?;
        dir.update_administrator(Some(Login { user: user.to_owned(), password }))?;
    }
    out.fields(json!({ "user": user, "deleted": delete }));
    out.say(format_args!("{} {user}.", if delete { "Deleted the user" } else { "Set the password of" }))
}

/// Reads a user's new password, and at a terminal asks for it twice.
pub(super) fn read_new(user: &str) -> Result<String, CliError> {
    let password = read(&format!("New password of {user}"))?;
    if stdin().is_terminal() && password != read("Again")? {
        return Err(CliError::usage("the passwords differ: nothing was changed"));
    }
    Ok(password)
}

/// Reads a password from the terminal without echoing it or, if there is no terminal, from the first line of standard
/// input.
pub(super) fn read(prompt: &str) -> Result<String, CliError> {
    let terminal = Term::stderr();
    let line = match stdin().is_terminal() {
        true => terminal
            .is_term()
            .then(|| terminal.write_str(&format!("{prompt}: ")).and_then(|()| terminal.read_secure_line())),
        false => stdin().lines().next(),
    };
    let line =
        line.ok_or_else(|| CliError::usage("this needs the password on standard input: pipe it in, or add `< FILE`"))?;
    Ok(line.map_err(|error| CliError::Input("the password", error))?.trim_start_matches('\u{feff}').to_owned())
}
