//! `waybill apply` changes a node's state to match a TOML file, or exports that state.
//!
//! Changes and new invitation codes go to standard output, and remarks go to standard error.

mod carrying_out;

use super::client::{Preferred, ask};
use super::confirm::{self, AsShown, Repeated};
use super::output::{complain, remark};
use super::{CliError, NodeArguments, Output, runtime};
use carrying_out::{carry_out, tell};
use serde_json::json;
use std::path::{Path, PathBuf};
use waybill_admin::operations::declaration::{Current, Plan, ShowDeclaration, Wanted, check_text_size};
use waybill_storage::text_file;
use waybill_types::plural::{agreeing, count};

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// The TOML file.
    #[arg(required_unless_present = "export")]
    file: Option<PathBuf>,
    /// Only show what would change.
    #[arg(long)]
    dry_run: bool,
    /// Also take away the grants, invitations, budgets, feeds, requests, ACLs and quotas that the file lacks.
    #[arg(long)]
    prune: bool,
    /// Prune even by a file without entries, which takes everything away.
    #[arg(long, requires = "prune")]
    allow_empty: bool,
    #[command(flatten)]
    as_shown: AsShown,
    /// Instead, print today's state as such a file.
    #[arg(long, conflicts_with_all = ["file", "dry_run", "prune", "as_shown"])]
    export: bool,
    #[command(flatten)]
    node: NodeArguments,
}

pub(super) fn run(arguments: Arguments, out: &Output) -> Result<(), CliError> {
    let Arguments { ref file, dry_run, prune, ref node, .. } = arguments;
    let wanted = file.as_deref().map(read).transpose()?;
    let address = node.address(Preferred::Trader)?;
    let runtime = runtime()?;
    let current: Current = runtime.block_on(ask(&address, &ShowDeclaration))?;
    let Some(wanted) = wanted else {
        let file = current.exported();
        let text = toml_edit::ser::to_string_pretty(&file).map_err(CliError::usage)?;
        return out.show(&file, || text.trim_end());
    };

    if let Some(file) = file {
        wanted.check_own_names(&current).map_err(|error| CliError::file(file, error.to_string()))?;
    }
    let plan =
        Plan::new(&wanted, &current, prune).map_err(|error| CliError::Usage(format!("the node's state: {error}")))?;
    let digest = confirm::Plan::from(plan.digest(&current.organisation));
    let empties = wanted.is_empty() && plan.pruned > 0 && !arguments.allow_empty;
    if let Some(file) = file.as_ref().filter(|_| empties && !dry_run) {
        return Err(CliError::file(file, emptying(&plan)));
    }
    // A command that is repeated after it has succeeded finds nothing to do, and may succeed again.
    if !dry_run && plan.count() > 0 && !arguments.as_shown.covers(&digest) {
        let reason = "nothing is changed, because the changes are not those of the preview: the file or the node's state \
                      differs now. To see them, run";
        let preview = Repeated::typed(out).without_option("--as-shown").with_flag("--dry-run");
        return Err(preview.unconfirmed(reason.into(), out));
    }
    out.fields(json!({
        "dry_run": dry_run,
        "changes": [],
        "invitations": [],
        "not_done": plan.refused,
        "waiting": plan.waiting,
        "unpruned": plan.unpruned,
        "without_effect": plan.without_effect,
    }));
    let failed = if dry_run {
        plan.stages.iter().flatten().for_each(|step| tell(step, out));
        plan.withdraw.iter().for_each(|org| tell(format!("withdraw the invitation of {org}"), out));
        for org in &plan.invite {
            tell(format!("invite {org}"), out);
            plan.terms.get(org).into_iter().flatten().for_each(|step| tell(step, out));
        }
        0
    } else {
        runtime.block_on(carry_out(&plan, current.grants_per_step, &address, node, out))
    };

    plan.refused.iter().for_each(|line| complain(&format!("NOT DONE, {line}")));
    plan.without_effect.iter().for_each(|line| complain(line));
    plan.waiting.iter().for_each(|line| remark(line));
    if plan.unpruned > 0 {
        remark(&format!(
            "The file lacks {}, which only --prune takes away: see --prune --dry-run.",
            count(plan.unpruned, "thing")
        ));
    }
    if empties {
        remark("The file has no entries, so --prune takes everything away: is it whole?");
    }
    let offer = (dry_run && prune && plan.count() > 0).then(|| offer(&digest, empties, out));
    conclude(&plan, failed + plan.refused.len(), dry_run, &offer.unwrap_or_default())
}

fn emptying(plan: &Plan) -> String {
    format!(
        "it has no entries, so --prune would take everything away, which is {}: is it whole? If you mean that, add \
         --allow-empty",
        count(plan.pruned, "thing")
    )
}

/// Returns the end of a preview: the command that makes these changes and no others. It goes to standard error, since
/// scripts take each line of standard output for a change.
fn offer(digest: &confirm::Plan, empties: bool, out: &Output) -> String {
    let command = Repeated::typed(out).without_flag("--dry-run");
    let command = if empties { command.with_flag("--allow-empty") } else { command };
    format!("\nTo make exactly the changes above, run:\n{}", command.with_plan(digest).quoted(out))
}

/// Sums up, and fails if any change was not made. `offer` comes last in either case.
fn conclude(plan: &Plan, failed: usize, dry_run: bool, offer: &str) -> Result<(), CliError> {
    match (plan.count() + plan.refused.len(), failed) {
        (0, _) => remark("Nothing needs to change now."),
        (all, 0) if dry_run => remark(&format!("{} would be made. Nothing was changed.{offer}", count(all, "change"))),
        (all, 0) => remark(&format!("{} {} made.", count(all, "change"), agreeing(all, "was", "were"))),
        (all, _) => {
            return Err(CliError::Incomplete(format!(
                "{failed} of {} {} not made: run this again when that is mended{offer}",
                count(all, "change"),
                agreeing(failed, "was", "were")
            )));
        }
    }
    Ok(())
}

fn read(path: &Path) -> Result<Wanted, CliError> {
    let text = text_file::read(path).map_err(|error| CliError::Unreadable(path.to_owned(), error))?;
    let mistake = |error: String| CliError::file(path, for_terminal(&error));
    check_text_size(&text).map_err(mistake)?;
    let file = toml_edit::de::from_str(&text).map_err(|error| mistake(error.to_string()))?;
    Wanted::of(&file).map_err(|error| mistake(error.to_string()))
}

/// Returns a message that quotes the file, without control characters, and without the middle of very long lines.
fn for_terminal(message: &str) -> String {
    const END_CHARS: usize = 200;
    let line = |line: &str| {
        let start = line.char_indices().nth(END_CHARS).map(|(at, _)| at);
        let end = line.char_indices().nth_back(END_CHARS).map(|(at, _)| at);
        let line = match start.zip(end) {
            Some((start, end)) if start < end => format!("{} ... {}", &line[..start], &line[end..]),
            _ => line.to_owned(),
        };
        line.replace(|letter: char| letter.is_control() && letter != '\t', "\u{fffd}")
    };
    Vec::from_iter(message.lines().map(line)).join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_neither_controls_the_terminal_nor_floods_it() {
        let shown = for_terminal(&format!("line 1\n\u{1b}[2J{} is not a name\n", "ü".repeat(5_000_000)));
        assert!(shown.starts_with("line 1\n\u{fffd}[2Jü") && shown.ends_with("ü is not a name") && shown.len() < 1000);
    }
}
