//! The `waybill` binary, with a subcommand for each task.

mod cli;

use std::process::ExitCode;

fn main() -> ExitCode {
    cli::run()
}
