//! Holds a destructive command to what its preview has shown.
//!
//! Time passes between a preview and its confirmation, and more records or another topic may then fit the same words.
//! So each preview ends with a command that carries a digest of what was shown, and that refuses to do anything else.

use super::output::word;
use super::{CliError, Output};
use console::Term;
use serde_json::json;
use std::ffi::OsStr;
use std::io::{IsTerminal, stdin};
use std::os::unix::ffi::OsStrExt;
use waybill_protocol::text::plain;
use waybill_types::Digest;
use waybill_types::digest::Hasher;

/// Ends a preview that counts as a success, before its command.
pub(super) const TO_GO_ON: &str = "Nothing was changed. To go on, run this again with --yes";

/// How many hexadecimal digits of a digest are typed. They guard against accidents, and 64 bits are ample for that.
const DIGITS: usize = 16;

/// The option with which a preview's command names what was shown.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct AsShown {
    /// Go on only if this does what a preview has shown. The preview ends with the whole command.
    #[arg(long, value_name = "PLAN")]
    as_shown: Option<String>,
}

/// Identifies what a destructive command would do.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub(super) struct Plan(String);

/// A command line that is made from the one that was typed, so that it goes to the same node as the same user.
pub(super) struct Repeated<'a> {
    options: Vec<&'a OsStr>,
    /// The words from `--` on, which must stay last.
    arguments: &'a [std::ffi::OsString],
    added: Vec<String>,
}

impl Plan {
    /// Identifies a plan by a text that differs whenever the plan destroys something else.
    pub fn of(text: &str) -> Self {
        Hasher::digest(b"waybill-plan", text.as_bytes()).into()
    }
}

impl From<Digest> for Plan {
    fn from(digest: Digest) -> Self {
        Plan(format!("{:.DIGITS$}", digest.to_string()))
    }
}

impl AsShown {
    /// Whether the option is given.
    pub fn is_given(&self) -> bool {
        self.as_shown.is_some()
    }

    /// Whether the command may carry out this plan, which any plan may without the option.
    pub fn covers(&self, plan: &Plan) -> bool {
        self.as_shown.as_ref().is_none_or(|shown| *shown == plan.0)
    }

    /// Fails, and gives the command for the plan as it is now, if the option names another plan.
    pub fn check(&self, plan: &Plan, out: &Output) -> Result<(), CliError> {
        if self.covers(plan) { Ok(()) } else { Err(Repeated::typed(out).with_plan(plan).changed(out)) }
    }
}

impl<'a> Repeated<'a> {
    /// Begins with the command line as it was typed.
    pub fn typed(out: &'a Output) -> Self {
        let typed = out.typed();
        let (options, arguments) = typed.split_at(typed.iter().position(|word| word == "--").unwrap_or(typed.len()));
        Repeated { options: options.iter().map(AsRef::as_ref).collect(), arguments, added: Vec::new() }
    }

    /// Leaves out an option that has no value.
    pub fn without_flag(mut self, flag: &str) -> Self {
        self.options.retain(|word| *word != flag);
        self
    }

    /// Leaves out an option with its value, wherever it is given.
    pub fn without_option(mut self, option: &str) -> Self {
        let mut is_value = false;
        self.options.retain(|word| {
            let is_joined = word.as_bytes().strip_prefix(option.as_bytes()).is_some_and(|rest| rest.starts_with(b"="));
            let was_value = std::mem::replace(&mut is_value, *word == option);
            !was_value && !is_value && !is_joined
        });
        self
    }

    /// Adds an option with its value, in place of the typed one.
    pub fn with_option(self, option: &str, value: impl ToString) -> Self {
        let mut repeated = self.without_option(option);
        repeated.added.extend([option.to_owned(), value.to_string()]);
        repeated
    }

    /// Adds an option that has no value, unless it was typed.
    pub fn with_flag(self, flag: &str) -> Self {
        let mut repeated = self.without_flag(flag);
        repeated.added.push(flag.into());
        repeated
    }

    /// Adds `--yes`.
    pub fn with_yes(self) -> Self {
        self.with_flag("--yes")
    }

    /// Adds the option that holds the command to a plan.
    pub fn with_plan(self, plan: &Plan) -> Self {
        self.with_option("--as-shown", plan)
    }

    /// Ends a preview that counts as a success. `sentence` says what the command is for, and has no full stop.
    pub fn say(self, sentence: &str, out: &Output) -> Result<(), CliError> {
        out.say(format_args!("{sentence}:\n{}", self.quoted(out)))
    }

    /// Ends a preview that counts as a failure, because the command has not done what it was asked.
    pub fn unconfirmed(self, reason: String, out: &Output) -> CliError {
        CliError::Unconfirmed { reason, command: self.quoted(out) }
    }

    /// Ends a command that has found another plan than the one that was confirmed.
    pub fn changed(self, out: &Output) -> CliError {
        let reason = "nothing is changed, because this would no longer do what the preview has shown. To do what it shows now, run";
        self.unconfirmed(reason.into(), out)
    }

    /// Quotes the command for a shell, and adds it to what `--json` prints.
    pub fn quoted(self, out: &Output) -> String {
        let added = self.added.iter().map(OsStr::new);
        let words = self.options.into_iter().chain(added).chain(self.arguments.iter().map(AsRef::as_ref));
        let command = Vec::from_iter(words.map(word)).join(" ");
        out.fields(json!({ "command": command }));
        command
    }
}

/// Succeeds once the user has typed `name` at a terminal. `warning` is a sentence that says what would be lost.
fn by_name(name: &str, warning: &str, plan: &Plan, out: &Output) -> Result<(), CliError> {
    let terminal = Term::stderr();
    let warning = plain(warning);
    if !stdin().is_terminal() || !terminal.is_term() {
        let reason = format!("nothing is deleted yet. {warning} To do that, repeat the command with --yes");
        return Err(Repeated::typed(out).with_yes().with_plan(plan).unconfirmed(reason, out));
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

/// Gets the confirmation for deleting something that has a name. `preview` asks the node, and returns the warning and
/// the plan. It is asked again after the user has answered, which may take any time.
pub(super) async fn deletion(
    name: &str,
    is_confirmed: bool,
    as_shown: &AsShown,
    mut preview: impl AsyncFnMut() -> Result<(String, Plan), CliError>,
    out: &Output,
) -> Result<(), CliError> {
    let mut shown = as_shown.clone();
    if !is_confirmed {
        let (warning, plan) = preview().await?;
        by_name(name, &warning, &plan, out)?;
        shown = AsShown { as_shown: Some(plan.0) };
    }
    if !shown.is_given() {
        return Ok(());
    }
    let (warning, plan) = preview().await?;
    if shown.covers(&plan) {
        return Ok(());
    }
    let reason = format!("nothing is deleted, because {name} has changed since the preview. {warning} To do that, run");
    Err(Repeated::typed(out).with_yes().with_plan(&plan).unconfirmed(reason, out))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ffi::OsString;
    use std::os::unix::ffi::OsStringExt;

    #[test]
    fn a_repeated_command_keeps_every_word_that_it_does_not_replace() {
        let typed = ["waybill", "x", "--to", "5", "--to=6", "--top", "--yes", "--key", "a b's", "--", "--to"];
        let out = Output::new(false, typed.map(OsString::from).into());
        let repeated = Repeated::typed(&out).with_option("--to", "$7").with_yes();
        assert_eq!(repeated.quoted(&out), r"waybill x --top --key 'a b'\''s' --to '$7' --yes -- --to");
    }

    #[test]
    fn a_key_that_is_not_text_survives_the_shell() {
        let out = Output::new(false, vec!["waybill".into(), OsString::from_vec(b"a'\xff\n".into())]);
        assert_eq!(Repeated::typed(&out).quoted(&out), r"waybill $'a\'\xff\n'");
    }
}
