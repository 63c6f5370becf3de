//! `waybill network take-over` signs, with the organisation's root, that a node continues the partitions that lost
//! nodes sequenced.

use super::client::{Preferred, send};
use super::confirm::{AsShown, Plan, Repeated};
use super::error::AskError;
use super::node::organisation;
use super::{CliError, NodeArguments, Output};
use serde_json::json;
use std::path::PathBuf;
use waybill_admin::operations::network::takeovers::{PlanTakeovers, Planned, TakeOver};
use waybill_setup::credentials::Root;
use waybill_types::plural::count;
use waybill_types::takeover::GAP;
use waybill_types::{Codec, Takeover, hex};

/// Ends the preview of a command that signs only when it is given the root.
pub(super) const WITH_ROOT: &str = "Nothing was changed. To go on, run this with the root's directory for DIR";

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// The root's directory. Without it, the command only shows what it would do.
    #[arg(long, value_name = "DIR")]
    root: Option<PathBuf>,
    /// Do not wait for this organisation. If it has later blocks, it keeps those as a branch. May be repeated.
    #[arg(long, value_name = "ORG")]
    without: Vec<String>,
    #[command(flatten)]
    gap: GapArgument,
    #[command(flatten)]
    as_shown: AsShown,
    #[command(flatten)]
    node: NodeArguments,
}

#[derive(Debug, clap::Args)]
pub(super) struct GapArgument {
    /// Skip this many offsets instead of two billion. That is safe only if no partition took so many records after its
    /// newest copy.
    #[arg(long, value_name = "OFFSETS", value_parser = clap::value_parser!(u32).range(1..=i64::from(GAP)))]
    pub gap: Option<u32>,
}

pub(super) fn run(
    Arguments { root, without, gap: GapArgument { gap }, as_shown, node }: &Arguments,
    out: &Output,
) -> Result<(), CliError> {
    let root = root.as_deref().map(Root::load).transpose()?;
    without.iter().try_for_each(|name| organisation(name).map(drop))?;
    let address = node.address(Preferred::Trader)?;
    let runtime = super::runtime()?;
    let parse = |text: String| {
        serde_json::from_str::<Vec<Planned>>(&text)
            .map_err(|error| AskError::InvalidResponse(address.to_string(), error.into()))
    };
    let plan = PlanTakeovers { without: without.clone() };
    let mut planned = parse(runtime.block_on(send(&address, &plan))?)?;
    out.fields(json!({ "partitions": [] }));
    if planned.is_empty() {
        return out.say(format_args!(
            "Nothing to take over: no partition of this organisation has lost its quorum to dismissed nodes. If nodes are lost, dismiss them first, and make sure that `waybill network sync` succeeds."
        ));
    }
    if let Some(skipped) = *gap {
        out.say(format_args!("{}", waybill_recovery::gap_advice(skipped)))?;
        for step in planned.iter_mut().flat_map(|planned| &mut planned.step) {
            *step = hex::encode(&Takeover { skipped, ..Planned::decode(step)? }.to_bytes());
        }
    }
    let mut shown = Vec::new();
    for Planned { topic, partition, step } in &planned {
        let step = step.iter().map(|step| Planned::decode(step)).collect::<Result<Vec<_>, _>>()?;
        shown.extend(step.iter().map(|step| format!("{topic}, partition {partition}, {}", describe(step, "can be"))));
    }
    let plan = Plan::of(&shown.join("\n"));
    if let Some(root) = &root {
        if !as_shown.covers(&plan) {
            shown.iter().try_for_each(|line| out.say(line))?;
        }
        as_shown.check(&plan, out)?;
        let steps = planned.iter().flat_map(|planned| &planned.step).map(|step| sign(root, step));
        let steps = steps.collect::<Result<Vec<_>, _>>()?;
        planned.retain(|planned| planned.step.is_err());
        planned.splice(0..0, parse(runtime.block_on(send(&address, &TakeOver(steps)))?)?);
    }
    for Planned { topic, partition, step } in &planned {
        let outcome = match step {
            Ok(step) => describe(&Planned::decode(step)?, if root.is_some() { "is" } else { "can be" }),
            Err(obstacle) => format!("is NOT taken over: {obstacle}"),
        };
        out.say(format_args!("{topic}, partition {partition}, {outcome}"))?;
        let is_taken_over = root.is_some() && step.is_ok();
        let obstacle = step.as_ref().err();
        out.push(
            "partitions",
            json!({ "topic": topic, "partition": partition, "taken_over": is_taken_over, "obstacle": obstacle }),
        );
    }
    if root.is_none() && !shown.is_empty() {
        Repeated::typed(out).with_plan(&plan).with_option("--root", "DIR").say(WITH_ROOT, out)?;
    }
    match planned.iter().filter(|planned| planned.step.is_err()).count() {
        0 => Ok(()),
        left => Err(CliError::Incomplete(format!("{} cannot be taken over yet", count(left, "partition")))),
    }
}

pub(super) fn sign(root: &Root, step: &str) -> Result<String, CliError> {
    let mut takeover = Planned::decode(step)?;
    let org = &root.part().org;
    if (&takeover.successor.org, takeover.root) != (&org.id, org.root_key) {
        return Err(CliError::Usage(format!(
            "this is not the current root of {}: check --root and --node",
            takeover.successor.org
        )));
    }
    takeover.signature = root.sign(&takeover.signed().0);
    Ok(hex::encode(&takeover.to_bytes()))
}

fn describe(takeover: &Takeover, verb: &str) -> String {
    let node = takeover.successor.node;
    let gap = takeover.gap();
    let without: Vec<_> = takeover.without.iter().map(|org| format!(", without {org}")).collect();
    format!(
        "{verb} taken over by node {node}{}: offsets {} to {} are skipped",
        without.concat(),
        gap.start(),
        gap.end()
    )
}
