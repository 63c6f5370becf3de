//! Keeps the organisation's names in step with the network.
//!
//! It also tells operators where a name no longer leads to the topic that it seems to mean.

use super::rules::{Meaning, Sharing, Trust, Use, decide};
use super::{Names, Naming, UnresolvedName};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use waybill_ledger::findings::{Check, Finding, Subject, Watch};
use waybill_ledger::full_name::FullName;
use waybill_ledger::organisation::{BoundBy, NameTarget};
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::OrgId;
use waybill_types::access::PartnerOperation;

/// The pause in which changes accumulate, because each pass goes over all topics.
const PAUSE: Duration = Duration::from_millis(250);
/// Keeps a command of the organisation's ledger near a megabyte.
const CHANGES_AT_ONCE: usize = 1_000;

/// A plain name under which writes reach a partner, although neither `waybill access name` nor a setting says so.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutgoingName {
    /// The plain name, as clients use it.
    pub name: String,
    /// Where the writes go.
    pub topic: FullName,
    /// Whether that is because it was bound before rules 0.4. Otherwise the partner is in the core.
    pub is_from_earlier_rules: bool,
}

/// Updates the names after each change of the system ledger.
///
/// It must not start before the node has caught up, or it would mistake a partner's name for an unused prefix.
pub async fn run(naming: Naming) {
    let mut changes = naming.ledgers.consensus.system_changed();
    let mut told = BTreeSet::new();
    let _watch = watch(&naming);
    loop {
        changes.borrow_and_update();
        let recorded = record(&naming).await;
        let conflicts = naming.names().conflicts();
        told.retain(|name| conflicts.contains_key(name));
        for (_, finding) in conflicts.into_iter().filter(|(name, _)| told.insert(name.clone())) {
            naming.ledgers.consensus.findings().raise(finding);
        }
        tokio::time::sleep(PAUSE).await;
        if recorded.is_ok() && changes.changed().await.is_err() {
            return;
        }
    }
}

/// Ends the alerts about the names that are no longer in conflict.
fn watch(naming: &Naming) -> Watch {
    let watched = naming.clone();
    naming.ledgers.consensus.findings().watch(&[Check::NameHidden, Check::NameSuspended], move |finding| {
        let (Subject::Partner(partner), Some(name)) = (&finding.subject, finding.value_of("name")) else {
            return false;
        };
        let names = watched.names();
        let conflicts = names.conflicts();
        let is_its_conflict = |key: &str| conflicts.get(key).is_some_and(|conflict| conflict.kind == finding.kind);
        // A write that creates a topic raises the alert too, if a partner grants one with that plain name.
        let is_hiding = finding.kind == Check::NameHidden.kind()
            && names.system.topic_of(names.org, name).is_some()
            && finding.topic.is_none_or(|hidden| !names.system.is_deleted(hidden));
        !is_its_conflict(name) && !is_its_conflict(partner.as_str()) && !is_hiding
    })
}

async fn record(naming: &Naming) -> Result<(), Failure> {
    let ledgers = &naming.ledgers;
    let rules = ledgers.system().rules();
    let is_upgrade_due = || rules.know_acceptance() && !naming.names().is_upgraded();
    if !rules.names_belong_to_organisations() || !is_upgrade_due() && naming.names().keep_prefixes().is_empty() {
        return Ok(());
    }
    ledgers.organisation_loaded().await?;
    let upgrades = is_upgrade_due();
    let mut changes = naming.names().keep_prefixes();
    if upgrades {
        let deleted = ledgers.system().deleted_since(None);
        let known = deleted.into_iter().filter_map(|id| ledgers.consensus.global().topic_by_id(id));
        let ours = known.filter(|known| known.topic.owner == ledgers.org).map(|known| known.topic.name.clone());
        changes.extend(naming.names().upgrade(ours));
    }
    for some in changes.chunks(CHANGES_AT_ONCE) {
        match naming.alter(some.to_vec()).await {
            Err(Failure { refusal: Refusal::InvalidTopic, reason }) => tracing::warn!(reason, "names are not reserved"),
            altered => altered?,
        }
    }
    if upgrades {
        for OutgoingName { name, topic, .. } in naming.names().outgoing() {
            tracing::warn!(name, %topic, "writes under a plain name still reach a partner: `waybill access name {topic} {name}` \
                confirms that, and `waybill access reserve {name}` ends it");
        }
    }
    Ok(())
}

impl Names<'_> {
    /// The plain names under which writes leave the organisation without an operator's word, sorted.
    pub fn outgoing(&self) -> Vec<OutgoingName> {
        let partners = self.system.topics().filter(|topic| topic.owner != *self.org);
        let writable = partners.filter(|topic| topic.allows(self.org, PartnerOperation::Write, self.now_ms));
        let outgoing = writable.filter_map(|topic| {
            let found = self.look_up(&topic.name, Use::Write);
            let facts = found.facts;
            let is_chosen = facts.is_full || facts.trust == Trust::Listed || facts.bound_by == Some(BoundBy::Operator);
            let leaves = decide(&facts, Use::Write) == Meaning::Partner && found.topic?.id == topic.id;
            (leaves && !is_chosen).then(|| OutgoingName {
                name: topic.name.clone(),
                topic: topic.full_name(),
                is_from_earlier_rules: facts.bound_by == Some(BoundBy::Upgrade),
            })
        });
        let mut outgoing: Vec<_> = outgoing.collect();
        outgoing.sort_by(|left, right| left.name.cmp(&right.name));
        outgoing
    }

    /// The full names that do not lead to their owner's topic, each with its alert. A prefix of ours has one for all
    /// its names.
    pub(super) fn conflicts(&self) -> BTreeMap<String, Finding> {
        let mut conflicts = BTreeMap::new();
        // Only a name of ours that begins like a full name can hide one. Most hubs have none, and thousands of
        // partners' topics.
        let reservations = self.dotted_reservations();
        let own = self.system.dotted_topics_of(self.org).map(|topic| &topic.name);
        let reserved = reservations.iter().map(|(name, _)| name);
        let prefixes: BTreeSet<&str> = own.chain(reserved).filter_map(|name| Some(name.split_once('.')?.0)).collect();
        let owners =
            prefixes.into_iter().filter_map(|prefix| OrgId::new(prefix).ok()).filter(|owner| owner != self.org);
        for topic in owners.flat_map(|owner| self.system.topics_owned_by(&owner)) {
            if !matches!(self.sharing(topic), Sharing::Shared { .. } | Sharing::Unaccepted)
                || self.partners_topic(&topic.owner, &topic.name).is_none()
            {
                continue;
            }
            let full = topic.full_name();
            let name = full.to_string();
            let facts = self.look_up(&name, Use::Describe).facts;
            let (key, remedy) = if facts.is_own {
                (name.clone(), format!("delete your own {name}, or use `waybill access name {name} NAME`"))
            } else if !facts.is_full {
                (full.owner.to_string(), format!("`waybill partner accept {}` gives up your prefix", full.owner))
            } else {
                continue;
            };
            conflicts.insert(key, self.finding(Check::NameHidden, &name, &full).with("remedy", remedy));
        }
        let has_other_owner = |name: &str, target: &NameTarget| {
            target.topic().zip(name.split_once('.')).is_some_and(|(bound, (prefix, _))| bound.owner.as_str() != prefix)
        };
        for (name, _) in self.organisation.names_where(has_other_owner) {
            if let Err(UnresolvedName::Suspended(bound)) = self.resolve(&name, Use::Describe) {
                let finding = self.finding(Check::NameSuspended, &name, &bound);
                let remedy = format!("`waybill access free {name}`; the other topic's full name is {bound}");
                conflicts.insert(name, finding.with("remedy", remedy));
            }
        }
        conflicts
    }
}
