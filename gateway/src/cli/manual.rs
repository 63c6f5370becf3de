//! `waybill completions` and `waybill man`.

use super::output::Stdout;
use super::{Cli, CliError, unwritten};
use clap::{Command, CommandFactory};
use clap_complete::Shell;
use std::io::Write;
use std::path::PathBuf;

#[derive(Debug, clap::Args)]
pub(super) struct ManArguments {
    /// The command whose page to print, such as `file send`. The default is the overview.
    command: Vec<String>,
    /// Write the pages of all commands into this directory, such as ~/.local/share/man/man1.
    #[arg(short, long, value_name = "DIR", conflicts_with = "command")]
    output: Option<PathBuf>,
}

pub(super) fn completions(shell: Shell) -> Result<(), CliError> {
    // The generator panics if a write fails.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "waybill", &mut script);
    Stdout.write_all(&script).map_err(unwritten)
}

pub(super) fn man(ManArguments { command, output }: ManArguments) -> Result<(), CliError> {
    let all = commands();
    if let Some(dir) = output {
        let written = std::fs::create_dir_all(&dir).and_then(|()| clap_mangen::generate_to(all, &dir));
        return written.map_err(|error| CliError::Unwritable(dir, error));
    }
    let found = command.iter().try_fold(&all, |parent, name| parent.find_subcommand(name));
    let found = found
        .ok_or_else(|| CliError::Usage(format!("there is no command `{}`: see `waybill --help`", command.join(" "))))?;
    clap_mangen::Man::new(found.clone()).render(&mut Stdout).map_err(unwritten)
}

/// The tree of commands, each with its full name and the options that it inherits.
pub(super) fn commands() -> Command {
    let mut all = Cli::command().disable_help_subcommand(true);
    all.build();
    all
}
