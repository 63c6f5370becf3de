//! Tells the operator what a successor has, and what is lost.

use super::Failure;
use super::Say;
use super::payloads::{Imported, Missing};
use super::running::own_takeover_of_system;
use super::source::Source;
use std::collections::{BTreeMap, BTreeSet};
use waybill_consensus::node::{Node, Obstacle};
use waybill_node::backup::{describe, describe_grant, takeovers_since};
use waybill_node::health::some_of;
use waybill_node::wanted::Origin;
use waybill_types::calendar::utc;
use waybill_types::plural::{agreeing, count};
use waybill_types::{LedgerId, OrgId, Takeover};

/// The wording for the time from which data is lost. It is vague because a node that has kept running after a reset
/// cannot tell when its snapshot was taken.
pub(super) const SINCE_THE_COPY: &str = "since the snapshot or the damaged place, unless the backup has it";

/// What a successor can and cannot do if the core has not admitted it.
pub(super) const RUNS_ALONE: &str = "The successor runs ALONE, with its users, groups, private topics and receipts. It signs and \
     serves nothing shared until it has rejoined the network, and `waybill status` says what that waits for.";

pub(super) struct Report<'a> {
    pub node: &'a Node,
    pub source: &'a Source,
    pub imported: Imported,
    pub missing: BTreeMap<(LedgerId, Origin), Missing>,
    pub obstacles: Vec<(LedgerId, Obstacle)>,
    /// The ledgers that end at a damaged piece.
    pub shortened: &'a [LedgerId],
    /// The number of partitions from which partners are not served yet.
    pub withheld: usize,
}

impl Report<'_> {
    pub fn print(&self, say: Say<'_>) -> Result<(), Failure> {
        let &Report {
            node,
            source,
            imported: Imported { stored, gone, added, received },
            ref missing,
            ref obstacles,
            shortened,
            withheld,
        } = self;
        let system = node.global().system();
        let own = node.organisation();
        let time = utc(source.index.time_ms);
        let private = system.topics().filter(|topic| topic.is_at_home()).count();
        let users = own.users().len();
        let acls = own.acls().len();
        let groups = own.groups().len();
        let (batches, place) = match source.has_own_disk {
            true => (format!("the batches on this disk and {added} from the backup"), "here"),
            false => (count(stored, "batch"), "in the backup"),
        };
        say(format!(
            "Restored: {batches}, {}, {}, {}, {}.",
            count(private, "private topic"),
            count(users, "user"),
            count(acls, "ACL"),
            count(groups, "group")
        ));
        if received > 0 {
            say(format!(
                "{received} of the backup's batches {} received from partners.",
                agreeing(received, "was", "were")
            ));
        }
        if gone > 0 {
            say(format!(
                "Left out: {} that {} erased or deleted after the backup.",
                count(gone, "batch"),
                agreeing(gone, "was", "were")
            ));
        }
        let mut lines = BTreeSet::new();
        for replica in node.replicas() {
            let name = describe(&system, replica.ledger);
            let mut takeovers = takeovers_since(&replica.reader, source.index.time_ms)?;
            takeovers.retain(|step| step.successor.node == node.id() || replica.ledger == LedgerId::SYSTEM);
            for Takeover { last, without, .. } in takeovers {
                lines.extend(without.iter().map(|org| {
                    format!("{org} was not waited for. If it has later blocks, it keeps those as a branch.")
                }));
                let newest = utc(last.time_ms);
                let next = last.next_offset;
                lines.insert(match replica.ledger {
                    LedgerId::SYSTEM => {
                        format!("The system ledger is re-created, from its block {} of {newest}.", last.height)
                    }
                    _ => format!(
                        "{name}: taken over from its block of {newest}. If there were records from offset {next} on, they are lost."
                    ),
                });
            }
            for (origin, batch) in [(Origin::Sent, "batch"), (Origin::Received, "received batch")] {
                let Some(Missing { at_partners, lost, offsets }) = missing.get(&(replica.ledger, origin)) else {
                    continue;
                };
                if *at_partners > 0 {
                    lines.insert(format!(
                        "{name}: {} {} not {place}, and {} back from partners.",
                        count(*at_partners, batch),
                        agreeing(*at_partners, "is", "are"),
                        agreeing(*at_partners, "comes", "come")
                    ));
                }
                if let Some((first, last)) = offsets.clone().map(|offsets| offsets.into_inner()) {
                    lines.insert(format!(
                        "{name}: {} within offsets {first} to {last} {} LOST. `waybill payload lost` lets consumers skip {}.", count(*lost, batch), agreeing(*lost, "is", "are"), agreeing(*lost, "it", "them")
                    ));
                }
            }
        }
        for ledger in shortened {
            lines.insert(format!(
                "{}: its blocks in the backup are damaged from some point on.",
                describe(&system, *ledger)
            ));
        }
        for (ledger, obstacle) in obstacles {
            lines.insert(format!("{}: NOT taken over: {obstacle}.", describe(&system, *ledger)));
        }
        lines.into_iter().for_each(say);
        source.lacks().into_iter().filter(|_| !source.has_own_disk).for_each(say);
        source.skipped().into_iter().for_each(say);
        if source.kept.is_empty() {
            let since = if source.has_own_disk { SINCE_THE_COPY.to_owned() } else { format!("after {time}") };
            say(format!(
                "Lost: what only the node knew {since}. That is changes to users, ACLs and offsets, new records and erasures in private \
                 topics, and revocations that were still pending. Make those again, and restart transactional producers."
            ));
        }
        if !obstacles.is_empty() {
            say("Once the node runs, `waybill network take-over` takes over what is left.".into());
        }

        name_unproved_grants(node, say)?;
        let unheard = system.decisions().into_iter().flat_map(|decisions| decisions.unheard().keys());
        let unheard: Vec<_> = unheard.map(OrgId::to_string).collect();
        if !unheard.is_empty() {
            say(format!(
                "These partners may know of revocations since the backup, and each is served once it has shown them: {}.",
                some_of(unheard)
            ));
        }
        if system.decisions().is_some_and(|decisions| decisions.has_lost_entries()) {
            say("Retention and compaction of your shared topics wait for your confirmation: check their settings first."
                .into());
        }
        if system.roster().are_we_unadmitted() {
            say(RUNS_ALONE.into());
        } else if withheld > 0 {
            say(format!(
                "Partners get nothing from {}, and clients may get no partner's batches there, until the node has \
                 caught up: see /readyz. If that does not end, `waybill recover` lists the grants that wait, and \
                 `waybill restore --confirm` reopens them.",
                count(withheld, "partition")
            ));
        }
        Ok(())
    }
}

/// Names the grants of a core that has taken the system ledger over from its backup alone. Hidden members have no
/// blocks that would prove the ledger complete, so one that lies can keep a revocation to itself.
fn name_unproved_grants(node: &Node, say: Say<'_>) -> Result<(), Failure> {
    let system = node.global().system();
    let grants = Vec::from_iter(system.grants_of(node.org()).into_iter().filter(|grant| grant.allow));
    if system.hides_members() && !grants.is_empty() && own_takeover_of_system(node)?.is_some() {
        say("Check these grants from the backup, since only an honest member shows that you have revoked one:".into());
        grants.iter().for_each(|grant| say(format!("  {}", describe_grant(grant))));
    }
    Ok(())
}
