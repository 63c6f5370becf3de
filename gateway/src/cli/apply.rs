//! `waybill apply` changes a node's state to match a TOML file, or exports that state.
//!
//! Changes and new invitation codes go to standard output, and remarks go to standard error.

use super::client::{Preferred, Target, ask, send};
use super::invite::Inviting;
use super::output::{complain, remark};
use super::{CliError, NodeArguments, Output, runtime};
use futures_util::stream::{self, StreamExt};
use serde_json::json;
use std::path::{Path, PathBuf};
use waybill_admin::operations::declaration::{Current, Plan, ShowDeclaration, Step, Wanted};
use waybill_admin::operations::invitations::InvitationCommand;
use waybill_storage::text_file;
use waybill_types::network::Role;
use waybill_types::plural::{agreeing, count};

/// The number of steps that are sent concurrently. Steps that arrive together are sequenced in one block.
const STEPS_AT_ONCE: usize = 8;

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// The TOML file.
    #[arg(required_unless_present = "export")]
    file: Option<PathBuf>,
    /// Only show what would change.
    #[arg(long)]
    dry_run: bool,
    /// Also take away the grants, invitations, budgets, feeds, ACLs and quotas that the file lacks.
    #[arg(long)]
    prune: bool,
    /// Instead, print today's state as such a file.
    #[arg(long, conflicts_with_all = ["file", "dry_run", "prune"])]
    export: bool,
    #[command(flatten)]
    node: NodeArguments,
}

pub(super) fn run(Arguments { file, dry_run, prune, node, .. }: Arguments, out: &Output) -> Result<(), CliError> {
    let wanted = file.as_deref().map(read).transpose()?;
    if let Some(file) = file.filter(|_| prune && !dry_run && wanted.as_ref().is_some_and(Wanted::is_empty)) {
        return Err(CliError::file(&file, "it has no entries, so --prune would take everything away: is it whole?"));
    }
    let address = node.address(Preferred::Trader)?;
    let runtime = runtime()?;
    let current: Current = runtime.block_on(ask(&address, &ShowDeclaration))?;
    let Some(wanted) = wanted else {
        let text = toml_edit::ser::to_string_pretty(&current.declaration).map_err(CliError::usage)?;
        return out.show(&current.declaration, || text.trim_end());
    };

    let plan =
        Plan::new(&wanted, &current, prune).map_err(|error| CliError::Usage(format!("the node's state: {error}")))?;
    out.fields(json!({
        "dry_run": dry_run,
        "changes": [],
        "invitations": [],
        "not_done": plan.refused,
        "waiting": plan.waiting,
        "unpruned": plan.unpruned,
    }));
    let failed = if dry_run {
        plan.stages.iter().flatten().for_each(|step| tell(step, out));
        plan.withdraw.iter().for_each(|org| tell(format!("withdraw the invitation of {org}"), out));
        plan.invite.iter().for_each(|org| tell(format!("invite {org}"), out));
        0
    } else {
        runtime.block_on(carry_out(&plan, &address, &node, out))
    };

    plan.refused.iter().for_each(|line| complain(&format!("NOT DONE, {line}")));
    plan.waiting.iter().for_each(|line| remark(line));
    if plan.unpruned > 0 {
        remark(&format!(
            "The file lacks {}, which only --prune takes away: see --prune --dry-run.",
            count(plan.unpruned, "thing")
        ));
    }
    let failed = failed + plan.refused.len();
    match (plan.count() + plan.refused.len(), failed) {
        (0, _) => remark("Nothing needs to change now."),
        (all, 0) if dry_run => remark(&format!("{} would be made. Nothing was changed.", count(all, "change"))),
        (all, 0) => remark(&format!("{} {} made.", count(all, "change"), agreeing(all, "was", "were"))),
        (all, _) => {
            return Err(CliError::Incomplete(format!(
                "{failed} of {} {} not made: run this again when that is mended",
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

/// Carries out the plan, and returns the number of changes that were not made.
async fn carry_out(plan: &Plan, address: &Target, node: &NodeArguments, out: &Output) -> usize {
    let mut failed = 0;
    for (number, stage) in plan.stages.iter().enumerate() {
        let take = async |step: &Step| report(step, send(address, step).await.map(drop), out);
        let outcomes: Vec<bool> = stream::iter(stage).map(take).buffered(STEPS_AT_ONCE).collect().await;
        let refused = || stage.iter().zip(&outcomes).filter(|(_, is_made)| !**is_made).map(|(step, _)| step);
        failed += refused().count();
        if refused().any(Step::restricts_partner) {
            complain("the later changes are left out, since they could give more access than the file does");
            failed += plan.stages[number + 1..].iter().map(Vec::len).sum::<usize>();
            break;
        }
    }
    for org in &plan.withdraw {
        let command = InvitationCommand::Withdraw { organisation: org.clone() };
        let withdrawn = send(address, &command).await.map(drop);
        failed += usize::from(!report(format!("withdraw the invitation of {org}"), withdrawn, out));
    }
    if plan.invite.is_empty() {
        return failed;
    }
    let inviting = match Inviting::begin(node).await {
        Ok(inviting) => inviting,
        Err(error) => {
            complain(&format!("nobody is invited: {error}"));
            return failed + plan.invite.len();
        }
    };
    for org in &plan.invite {
        match inviting.issue(org.clone(), Role::Member, None, None).await {
            Ok((draft, _)) => {
                say!(out, "invite {org}: {} (words: {})", draft.code, draft.words);
                out.push("changes", format!("invite {org}").into());
                let code = draft.code.to_string();
                out.push("invitations", json!({ "organisation": org.as_str(), "code": code, "words": draft.words }));
            }
            Err(error) => failed += usize::from(!report(format!("invite {org}"), Err(error), out)),
        }
    }
    failed
}

/// Reports the outcome of a change, and returns whether the change was made.
fn report(change: impl std::fmt::Display, outcome: Result<(), CliError>, out: &Output) -> bool {
    match &outcome {
        Ok(()) => tell(change, out),
        Err(error) => {
            complain(&format!("NOT DONE, {change}: {error}"));
            out.push("not_done", format!("{change}: {error}").into());
        }
    }
    outcome.is_ok()
}

fn tell(change: impl std::fmt::Display, out: &Output) {
    say!(out, "{change}");
    out.push("changes", change.to_string().into());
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
