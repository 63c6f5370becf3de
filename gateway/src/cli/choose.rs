//! `waybill network choose` signs, with the organisation's root, which of two successors stays.
//!
//! The command verifies the other successor's changes itself, so a compromised node cannot make the root certify a key
//! that it has never admitted.

use super::approve::{NetworkChangeContext, Signing};
use super::client::{ask, send};
use super::confirm::{AsShown, Plan, Repeated, TO_GO_ON};
use super::{CliError, Output};
use serde_json::json;
use waybill_admin::operations::network::SubmitChanges;
use waybill_admin::operations::network::rivals::ListRivals;
use waybill_admin::wire::Hex;
use waybill_node::rivals::{Lineage, Standing};
use waybill_types::NodeId;

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// The number of the successor that is to stay. Run the command at that node.
    #[arg(value_name = "NODE")]
    number: u32,
    /// Sign the choice. Without this, nothing is changed.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    as_shown: AsShown,
    #[command(flatten)]
    signing: Signing,
}

pub(super) fn run(Arguments { number, yes, as_shown, signing }: &Arguments, out: &Output) -> Result<(), CliError> {
    let context = NetworkChangeContext::open(signing)?;
    let org = &context.org;
    let mut agreement = context.agreement.clone();
    let ours = Lineage::of(org, &agreement.genesis, agreement.changes());
    if ours.nodes().iter().all(|node| node.id != NodeId(*number)) {
        return Err(CliError::Usage(format!(
            "here {org} has {}, and no node {number}: the operator of the successor that is to stay runs this at that node",
            ours.name()
        )));
    }
    let listed = context.runtime.block_on(ask(&context.address, &ListRivals))?;
    let mut rivals: Vec<_> = listed.iter().map(|Hex(changes)| ours.verify_other(context.roster(), changes)).collect();
    rivals.retain(|rival| ours.standing_to(rival) == Standing::Contested);
    let dismissed: Vec<_> = rivals.iter().flat_map(Lineage::nodes).map(|node| node.id.0).collect();
    out.fields(json!({ "dismissed": dismissed, "confirmed": yes }));
    if rivals.is_empty() {
        return out.say(format_args!("Nothing to choose: this node knows of no other successor of {org}."));
    }

    let others = rivals.iter().map(Lineage::name).collect::<Vec<_>>().join(" and ");
    say!(
        out,
        "This keeps {}, and dismisses {others} for good.\n\
         What only the other successor has is given up: its private records, users and offsets, and its grants, revocations and \
         erasures. Repeat those here.\n\
         Partners that have followed it keep its blocks as a branch. Those that have signed in them run `waybill recover --yes`.",
        ours.name()
    );
    let plan = Plan::of(&format!("{} {dismissed:?}", ours.name()));
    if !yes {
        return Repeated::typed(out).with_yes().with_plan(&plan).say(TO_GO_ON, out);
    }
    as_shown.check(&plan, out)?;
    let root = context.root(signing)?;
    if !agreement.roster().has_root(org, root.part().org.root_key) {
        return Err(CliError::Usage(format!("this is not the current root of {org}: check --root")));
    }
    for rival in &rivals {
        let ours = Lineage::of(org, &agreement.genesis, agreement.changes());
        let changes = ours.choose_over(rival, agreement.roster(), |roster, change| root.consent(roster, change));
        for change in changes.map_err(CliError::usage)? {
            agreement.propose(change)?;
        }
    }
    // The other successor's nodes have none of this history's batches, so there are no copies to count.
    context.runtime.block_on(send(&context.address, &SubmitChanges { changes: agreement.changes(), force: true }))?;
    out.say(format_args!(
        "Done. The other successor stops when it hears of this. If it cannot reach this node, stop it."
    ))
}
