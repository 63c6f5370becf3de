//! Asks the user for confirmation before a command deletes something.

use super::CliError;
use console::Term;
use std::io::{IsTerminal, stdin};
use waybill_protocol::text::plain;

/// Succeeds once the user has typed `name` at a terminal. `warning` is a sentence that says what would be lost.
pub(super) fn by_name(name: &str, warning: &str) -> Result<(), CliError> {
    let terminal = Term::stderr();
    let warning = plain(warning);
    if !stdin().is_terminal() || !terminal.is_term() {
        return Err(CliError::Usage(format!(
            "nothing is deleted yet. {warning} To do that, repeat the command with --yes"
        )));
    }
    let mut answer = String::new();
    let asked = terminal.write_str(&format!("{warning}\nTo do that, type {}: ", plain(name)));
    asked.and_then(|()| stdin().read_line(&mut answer)).map_err(|error| CliError::Input("the answer", error))?;
    if answer.trim() == name.trim() {
        Ok(())
    } else {
        Err(CliError::usage("that is not its name: nothing was deleted"))
    }
}
