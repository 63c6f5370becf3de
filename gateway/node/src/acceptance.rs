//! Accepts partners for the reasons that only this node knows.
//!
//! Those reasons are an invitation, a setting, and a client's use of a full name. The system ledger applies the other
//! reasons without the node's help. No reason overrides an operator who has declined a partner.

use crate::joining::{Invitations, Usage};
use crate::ledgers::Ledgers;
use crate::names::Naming;
use crate::registry;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_ledger::organisation::NameTarget;
use waybill_ledger::roster::Roster;
use waybill_ledger::state_machine::{SystemState, Topic, may_read, may_write};
use waybill_protocol::error::Failure;
use waybill_types::OrgId;
use waybill_types::acceptance::{Respond, Response};
use waybill_types::entry::SystemChange;

/// The pause in which changes accumulate, because each pass goes over the topics of all unanswered partners.
const PAUSE: Duration = Duration::from_millis(100);
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How long the request that accepts a partner waits for its topic. Clients retry after that.
const USE_TIMEOUT: Duration = Duration::from_secs(3);

/// Accepts partners as reasons to do so arise. `inviter` is the organisation that invited ours, if it is known.
pub async fn run(naming: &Naming, invitations: &Invitations, inviter: Option<&OrgId>) {
    let mut changes = naming.ledgers.consensus.system_changed();
    // The last roster for which we have accepted every organisation that we invited. A new one changes the roster when
    // it joins.
    let mut settled: Option<Arc<Roster>> = None;
    loop {
        changes.borrow_and_update();
        let system = naming.ledgers.system();
        let mut due = due_for_topics(naming, &system);
        if settled.is_none_or(|settled| !Arc::ptr_eq(&settled, system.roster())) {
            due.extend(guests(&system, invitations).chain(inviter).map(|org| (org.clone(), Response::Invited)));
        }
        due.retain(|owner, _| *owner != naming.ledgers.org && system.roster().part(owner).is_some());
        let mut is_complete = true;
        for (owner, response) in due {
            is_complete &= accept(&naming.ledgers, owner, response).await.is_ok();
        }
        // Under earlier rules everybody counts as accepted, and nothing is recorded.
        settled = (is_complete && system.needs_acceptance()).then(|| system.roster().clone());
        sleep(if is_complete { PAUSE } else { RETRY_PAUSE }).await;
        if is_complete && changes.changed().await.is_err() {
            return;
        }
    }
}

/// Accepts the owner of a topic that a client uses under its full name. Does nothing for any other name.
///
/// It then waits briefly for the topic's ledgers, because a consumer would otherwise conclude that the partitions are
/// empty.
pub async fn on_use(naming: &Naming, name: &str) -> Result<(), Failure> {
    let Some(topic) = naming.names().unanswered(name) else { return Ok(()) };
    let ledgers = &naming.ledgers;
    accept(ledgers, topic.owner.clone(), Response::Used).await?;
    let deadline = Instant::now() + USE_TIMEOUT;
    while !has_arrived(ledgers, &topic) && Instant::now() < deadline {
        sleep(PAUSE).await;
    }
    Ok(())
}

/// Queues the acceptance of an owner, unless the organisation has responded to it.
pub async fn accept(ledgers: &Ledgers, owner: OrgId, response: Response) -> Result<(), Failure> {
    if ledgers.system().response(&ledgers.org, &owner).is_none() {
        let respond = Respond { owner: owner.clone(), topic: None, response };
        registry::order_at_home(ledgers, SystemChange::Respond(respond)).await?;
        tracing::info!(partner = %owner, reason = ?response, "what a partner shares is accepted");
    }
    Ok(())
}

fn due_for_topics(naming: &Naming, system: &SystemState) -> BTreeMap<OrgId, Response> {
    let ledgers = &naming.ledgers;
    let mut due = BTreeMap::new();
    for topic in system.unanswered(&ledgers.org, ledgers.now_ms()) {
        let is_awaited = |name: &String| {
            ledgers.organisation().meaning(name).as_ref().and_then(NameTarget::awaited).is_some()
                && naming.names().unanswered(name).is_some_and(|meant| meant.id == topic.id)
        };
        if naming.plain_names().covers(&topic.owner) {
            due.insert(topic.owner.clone(), Response::Configured);
        } else if is_awaited(&topic.full_name().to_string()) || is_awaited(&topic.name) {
            due.insert(topic.owner.clone(), Response::Used);
        }
    }
    due
}

/// Returns the organisations that have joined with an invitation code issued by this node.
fn guests<'a>(system: &'a SystemState, invitations: &Invitations) -> impl Iterator<Item = &'a OrgId> {
    // Another guest may have joined under the name that our code was for.
    invitations.all().into_iter().filter_map(|issued| match issued.usage {
        Usage::Used { node, .. } => system.org_of(node).filter(|org| **org == issued.invitation.org),
        Usage::Unused | Usage::Withdrawn => None,
    })
}

/// Whether we have followed each partition up to the configuration that names us.
fn has_arrived(ledgers: &Ledgers, topic: &Topic) -> bool {
    let org = &ledgers.org;
    let mut configs = topic.ledgers().map(|ledger| ledgers.consensus.replica(ledger)?.reader.config());
    ledgers.system().topic(topic.id).is_some_and(|topic| topic.parties().any(|party| party == org))
        && configs.all(|config| config.is_some_and(|config| may_read(&config, org) || may_write(&config, org)))
}
