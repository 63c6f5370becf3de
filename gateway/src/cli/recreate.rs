//! `waybill network recreate` collects the roots' signatures that let a surviving node continue the system ledger after
//! its quorum is lost.

use super::client::{Preferred, fetch_report, send};
use super::confirm::{AsShown, Plan, Repeated};
use super::node::organisation;
use super::remote::RemoteError;
use super::take_over::WITH_ROOT;
use super::{CliError, NodeArguments, Output};
use serde_json::json;
use std::io::ErrorKind;
use std::path::PathBuf;
use waybill_admin::operations::network::takeovers::{Founding, PlanFounding, Planned, TakeOver};
use waybill_setup::credentials::Root;
use waybill_storage::files::{self, Readers};
use waybill_storage::text_file;
use waybill_types::calendar::utc;
use waybill_types::takeover::Consent;
use waybill_types::{Codec, LedgerId, OrgId, Takeover, hex};

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// The file with the step, which is passed on until enough roots have signed. If it does not exist, the node is
    /// asked for one.
    file: PathBuf,
    /// The directory of the root that signs. Without it, the command only shows the step.
    #[arg(long, value_name = "DIR")]
    root: Option<PathBuf>,
    /// Do not wait for these organisations. If they know of later changes, they keep those as a branch.
    #[arg(long, value_name = "ORG,ORG", value_delimiter = ',')]
    without: Vec<String>,
    #[command(flatten)]
    as_shown: AsShown,
    #[command(flatten)]
    node: NodeArguments,
}

pub(super) fn run(Arguments { file, root, without, as_shown, node }: &Arguments, out: &Output) -> Result<(), CliError> {
    let root = root.as_deref().map(Root::load).transpose()?;
    without.iter().try_for_each(|name| organisation(name).map(drop))?;
    let runtime = super::runtime()?;
    let text = match text_file::read(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let plan = PlanFounding { without: without.clone() };
            runtime.block_on(fetch_report(&node.address(Preferred::Trader)?, &plan))?
        }
        read => read.map_err(|error| CliError::file(file, error))?,
    };
    let mut founding: Founding =
        serde_json::from_str(&text).map_err(|error| CliError::file(file, format!("not a step: {error}")))?;
    let (mut step, lost) = founding.decode().map_err(|error| CliError::file(file, error))?;
    if step.last.ledger != LedgerId::SYSTEM {
        return Err(CliError::file(file, "the step is not about the system ledger"));
    }
    if let Some(other) = without.iter().find(|name| step.without.iter().all(|org| org.as_str() != *name)) {
        out.warn_of_unused(
            &["--without"],
            &format!("the step does not leave {other} out. A new file begins a new step"),
        );
    }
    let Takeover { successor, last, without, .. } = step.clone();
    let without: String = without.iter().map(|org| format!(", without {org}")).collect();
    let id = successor.node;
    let org = &successor.org;
    let height = last.height;
    let time = utc(last.time_ms);
    say!(out, "Node {id} of {org} continues the system ledger alone, from its block {height} of {time}{without}.");
    out.fields(json!({ "node": id.0, "organisation": org.as_str(), "height": height, "time": time, "done": false }));
    let plan = Plan::of(&format!("{id} {org} {height} {time}{without}"));
    let Some(root) = root else {
        return Repeated::typed(out).with_plan(&plan).with_option("--root", "DIR").say(WITH_ROOT, out);
    };
    as_shown.check(&plan, out)?;
    let ours = &root.part().org;
    let signature = root.sign(&step.signed().0);
    let is_successor = (org, step.root) == (&ours.id, ours.root_key);
    if is_successor {
        step.signature = signature;
    } else if ours.id != *org && lost.members.iter().any(|member| member.org == ours.id) {
        step.consents.retain(|consent| consent.org != ours.id);
        step.consents.push(Consent { org: ours.id.clone(), root: ours.root_key, signature });
    } else {
        return Err(CliError::Usage(format!("this root of {} is not one of its signers: check --root", ours.id)));
    }
    founding.step = hex::encode(&step.to_bytes());
    let text = serde_json::to_string_pretty(&founding).unwrap_or_default() + "\n";
    files::replace(file, text.as_bytes(), Readers::All).map_err(|error| CliError::file(file, error))?;

    let lacking = step.lacking_consent(&lost);
    if !lacking.is_empty() {
        let names: Vec<_> = lacking.into_iter().map(OrgId::as_str).collect();
        out.fields(json!({ "still_to_sign": names }));
        say!(
            out,
            "More roots must sign {}, of: {}. Each runs this command with its own --root.",
            file.display(),
            names.join(", ")
        );
    } else if !is_successor {
        say!(out, "Enough roots have signed. Give {} back to {org}, who runs this command again.", file.display());
    } else {
        let steps = TakeOver(vec![founding.step]);
        let answer = runtime.block_on(send(&node.address(Preferred::Trader)?, &steps))?;
        let done: Vec<Planned> =
            serde_json::from_str(&answer).map_err(|error| RemoteError::Refused(error.to_string()))?;
        done.into_iter().try_for_each(|done| done.step.map(drop)).map_err(CliError::Incomplete)?;
        out.fields(json!({ "done": true }));
        say!(
            out,
            "The system ledger accepts changes again. Now dismiss or restore the lost nodes: they must never start again."
        );
    }
    Ok(())
}
