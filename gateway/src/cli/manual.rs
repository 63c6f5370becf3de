//! `waybill completions` prints a shell's completion script, and `waybill man` prints or writes man pages.
//!
//! Their text has a format of its own, so `--json` wraps it in the field `result`.

use super::output::path;
use super::{Cli, CliError, Output, help};
use clap::{Command, CommandFactory};
use clap_complete::Shell;
use serde_json::json;
use std::path::PathBuf;

#[derive(Debug, clap::Args)]
pub(super) struct ManArguments {
    /// The command whose page to print, such as `file send`. The default is the overview.
    command: Vec<String>,
    /// Write the pages of all commands into this directory, such as ~/.local/share/man/man1.
    #[arg(short, long, value_name = "DIR", conflicts_with = "command")]
    output: Option<PathBuf>,
}

pub(super) fn completions(shell: Shell, out: &Output) -> Result<(), CliError> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "waybill", &mut script);
    out.say(String::from_utf8_lossy(&script).trim_end())
}

pub(super) fn man(ManArguments { command, output }: ManArguments, out: &Output) -> Result<(), CliError> {
    let all = commands();
    if let Some(dir) = output {
        let written = std::fs::create_dir_all(&dir).and_then(|()| clap_mangen::generate_to(all, &dir));
        return written
            .map(|()| out.fields(json!({ "dir": path(&dir) })))
            .map_err(|error| CliError::Unwritable(dir, error));
    }
    let found = command.iter().try_fold(&all, |parent, name| parent.find_subcommand(name));
    let found = found
        .ok_or_else(|| CliError::Usage(format!("there is no command `{}`: see `waybill --help`", command.join(" "))))?;
    let mut page = Vec::new();
    clap_mangen::Man::new(found.clone()).render(&mut page).map_err(CliError::Output)?;
    out.say(String::from_utf8_lossy(&page).trim_end())
}

/// The tree of commands, each with its full name and the options that it inherits.
pub(super) fn commands() -> Command {
    let mut all = help::tree().disable_help_subcommand(true);
    all.build();
    all
}
