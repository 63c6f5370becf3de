//! Parses the command line, and runs the command that it names.
//!
//! The module `commands` defines the tree of commands. Each command has a module with its arguments, and an entry in
//! `help::jobs`. All commands follow three conventions, which a test checks:
//!
//! - They print through an [`Output`], which gives them `--json`.
//! - They find their node through [`NodeArguments`] or, if they need only its files, through [`DirArgument`].
//! - They take the topic as their first argument, or as their second if the first is a partner, and call it `topic`.
//!   The module `words` makes `--topic` work too.

#![deny(clippy::print_stdout)]

/// Calls [`Output::say_and_go_on`] with a format string.
macro_rules! say {
    ($out:expr, $($words:tt)*) => {{
        $out.say_and_go_on(format_args!($($words)*));
    }};
}

mod access;
mod alerts;
mod apply;
mod approve;
mod audit;
mod backup;
mod card;
mod choose;
mod clerk;
mod client;
mod commands;
mod config;
mod confirm;
mod contract;
#[cfg(test)]
mod conventions;
mod dates;
mod delivery;
mod dev;
mod error;
mod feed;
mod file;
mod find;
mod fork;
mod group;
mod help;
mod hold;
mod init;
mod install;
mod invite;
mod keys;
mod manual;
mod member_limits;
mod network;
mod node;
mod org;
mod output;
mod partner;
mod password;
mod payload;
mod place;
mod receipt;
mod recover;
mod recreate;
#[cfg(test)]
mod reference;
mod rejoin;
mod remote;
mod restore;
mod s3;
mod secure;
mod statement;
mod status;
mod table;
mod take_over;
mod topic;
mod topic_names;
mod words;

pub use client::request;

use clap::FromArgMatches;
use commands::Cli;
use error::CliError;
use output::{Output, unwritten};
use place::{DirArgument, NodeArguments};
use std::ffi::OsString;
use std::process::ExitCode;
use waybill_tasks::Runtime;

/// Parses the command line, runs the command, and reports any failure in one sentence.
pub fn run(words: impl IntoIterator<Item = impl Into<OsString>>) -> ExitCode {
    let words: Vec<OsString> = words.into_iter().map(Into::into).collect();
    let asks_for_json = words::ask_for_json(&words);
    match parse(words.clone()) {
        Ok(Cli { json, command }) => {
            let out = Output::new(json, words);
            let done = command.execute(&out);
            out.finish(done)
        }
        Err(error) if asks_for_json && error.use_stderr() => {
            Output::new(true, words).finish(Err(CliError::Arguments(error)))
        }
        // clap also returns the help text and the version as errors.
        Err(error) => match error.print() {
            Err(failure) if !error.use_stderr() => Output::new(false, words).finish(Err(unwritten(failure))),
            _ => ExitCode::from(error.exit_code() as u8),
        },
    }
}

fn parse(words: Vec<OsString>) -> Result<Cli, clap::Error> {
    let mut tree = help::tree();
    let words = words::with_topic_in_place(&tree, words);
    let mut matches = tree.try_get_matches_from_mut(words)?;
    Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut tree))
}

/// Creates a single-threaded runtime, which is enough for commands that only send requests to a node.
fn runtime() -> Result<Runtime, CliError> {
    Runtime::single_threaded().map_err(CliError::NoRuntime)
}

/// Creates a multi-threaded runtime, for commands that run a node.
fn node_runtime() -> Result<Runtime, CliError> {
    Runtime::multi_threaded().map_err(CliError::NoRuntime)
}
