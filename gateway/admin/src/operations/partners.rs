//! This module serves `waybill partner`: it lists partners, accepts or declines their grants, and sets their budgets.

use crate::dispatch::{AdminCommand, Applying, Authorised, Call, Encoded, Question, Request, with_fields};
use crate::partners::Partner;
use crate::profile::Profile;
use crate::reply::Refused;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_ledger::organisation::NameTarget;
use waybill_ledger::organisation::partners::{Limit, PartnerChange};
use waybill_ledger::state_machine::TOPIC_RESPONSES_MAX;
use waybill_node::budgets::{self, ChangeError};
use waybill_node::ledgers::Ledgers;
use waybill_node::registry;
use waybill_protocol::error::Failure;
use waybill_protocol::text::size;
use waybill_tasks::spawn_blocking;
use waybill_types::acceptance::{Respond, Response};
use waybill_types::entry::SystemChange;
use waybill_types::plural::count;
use waybill_types::{OrgId, Outcome, Rejection, TopicId};

/// The command line waits 30 s, and the organisation's ledger may need some of that.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Lists the other organisations, and what each takes of this node.
#[derive(Clone, Debug)]
pub struct ListPartners;

impl Request for ListPartners {}

impl Question for ListPartners {
    type Answer = Vec<Partner>;
}

/// Shows all that this node knows of one partner.
#[derive(Clone, Debug)]
pub struct ShowPartner {
    /// The partner's name.
    pub partner: OrgId,
}

impl Request for ShowPartner {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().parameters([&self.partner])
    }
}

impl Question for ShowPartner {
    type Answer = Profile;
}

/// What an operator decides about another organisation.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "lowercase", deny_unknown_fields)]
pub enum PartnerCommand {
    /// Let the partner's grants take effect.
    Accept {
        /// The organisation whose grants we accept.
        partner: String,
        /// A single topic to accept. `None` means the whole organisation.
        topic: Option<String>,
    },
    /// Receive nothing more from the partner's topics.
    Decline {
        /// The organisation whose grants we decline.
        partner: String,
        /// A single topic to decline. `None` means the whole organisation.
        topic: Option<String>,
        /// Also destroy the copies that our nodes have.
        #[serde(default)]
        drop: bool,
    },
    /// Change the partner's budget.
    Limit {
        /// The organisation whose budget changes.
        partner: String,
        /// See [`Limit::bytes`].
        bytes: Option<u64>,
        /// See [`Limit::partitions`].
        partitions: Option<u32>,
        /// Return to the defaults instead.
        #[serde(default)]
        reset: bool,
    },
}

impl PartnerCommand {
    pub(crate) fn action_and_partner(&self) -> (&'static str, &str) {
        match self {
            PartnerCommand::Accept { partner, .. } => ("accept", partner),
            PartnerCommand::Decline { partner, .. } => ("decline", partner),
            PartnerCommand::Limit { partner, .. } => ("limit", partner),
        }
    }
}

/// Why a [`PartnerCommand`] has failed. Its text is for the operator.
#[derive(Debug, thiserror::Error)]
pub enum PartnerError {
    /// The operator has named an organisation that the network never had.
    #[error("the network has no organisation {0:?}: `waybill partner list` shows them")]
    UnknownOrganisation(String),
    /// The operator has named our own organisation.
    #[error("this is a node of {0} itself: name one of its partners")]
    NamesItself(OrgId),
    /// The operator has named a topic that this owner does not share.
    #[error("{0} shares no topic {1:?}: see `waybill partner list` and `waybill access`")]
    NotShared(OrgId, String),
    /// The operator has given both a limit and a reset, or neither.
    #[error("give bytes or partitions, or else reset")]
    InvalidBudget,
    /// The system ledger has rejected our response.
    #[error(
        "the system ledger refuses it ({0:?}). At most {TOPIC_RESPONSES_MAX} single topics can be accepted or \
         declined: answer for a whole organisation instead"
    )]
    Rejected(Rejection),
    /// A ledger did not take our response, or did not answer. After a timeout it may still take effect.
    #[error("{}: see `waybill partner list`, and try again", .0.reason.as_deref().unwrap_or_default())]
    NotOrdered(Failure),
    /// The organisation's ledger has not taken the change.
    #[error(transparent)]
    NotStored(#[from] ChangeError),
}

impl AdminCommand for PartnerCommand {
    type Done = String;
    type Error = PartnerError;

    fn change(&self, _: &Broker) -> Option<Change> {
        let (action, partner) = self.action_and_partner();
        Some(with_fields(
            Change::new("partner", action, partner),
            self,
            &["topic", "drop", "bytes", "partitions", "reset"],
        ))
    }

    fn apply(self, Authorised { broker, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(async move {
            let ledgers = &broker.ledgers;
            let owner = organisation(ledgers, self.action_and_partner().1)?;
            match self {
                PartnerCommand::Accept { topic, .. } => Scope::of(ledgers, owner, topic)?.accept().await,
                PartnerCommand::Decline { topic, drop, .. } => Scope::of(ledgers, owner, topic)?.decline(drop).await,
                PartnerCommand::Limit { bytes, partitions, reset, .. } => {
                    limit(ledgers, owner, Limit { bytes, partitions }, reset).await
                }
            }
        })
    }
}

fn organisation(ledgers: &Ledgers, name: &str) -> Result<OrgId, PartnerError> {
    let system = ledgers.system();
    match OrgId::new(name).ok().filter(|org| system.roster().has_known(org)) {
        _ if !system.rules().know_acceptance() => Err(ChangeError::RulesTooOld.into()),
        None => Err(PartnerError::UnknownOrganisation(name.to_owned())),
        Some(org) if org == ledgers.org => Err(PartnerError::NamesItself(org)),
        Some(org) => Ok(org),
    }
}

async fn limit(ledgers: &Ledgers, partner: OrgId, limit: Limit, reset: bool) -> Result<String, PartnerError> {
    let new = match (limit == Limit::default(), reset) {
        (true, true) => PartnerChange::Reset(partner.clone()),
        (false, false) => PartnerChange::Limit((partner.clone(), limit)),
        _ => return Err(PartnerError::InvalidBudget),
    };
    change(ledgers, new).await?;
    let partners = ledgers.organisation().partners();
    let partitions = count(partners.partitions_max(&partner), "partition");
    Ok(format!("{partner}'s budget is {} and {partitions} at each node", size(partners.bytes_max(&partner))))
}

async fn change(ledgers: &Ledgers, change: PartnerChange) -> Result<(), PartnerError> {
    Ok(budgets::change(&ledgers.consensus, change).await?)
}

/// The topics that a response applies to: all of an owner's topics, or a single one under the owner's name for it.
struct Scope<'a> {
    ledgers: &'a Ledgers,
    owner: OrgId,
    topic: Option<String>,
}

impl<'a> Scope<'a> {
    /// Resolves `asked`, which may be a full name, a name that we have bound, or the owner's name for the topic.
    fn of(ledgers: &'a Ledgers, owner: OrgId, asked: Option<String>) -> Result<Self, PartnerError> {
        let Some(asked) = asked else { return Ok(Scope { ledgers, owner, topic: None }) };
        let system = ledgers.system();
        let is_known = |name: &&str| {
            system.topic_of(&owner, name).is_some()
                || system.topic_responses(&ledgers.org, &owner).any(|(answered, _)| answered == *name)
        };
        let target = ledgers.organisation().meaning(&asked);
        let bound = target.as_ref().and_then(NameTarget::topic);
        let bound = bound.filter(|bound| bound.owner == owner && system.topic_of(&owner, &bound.name).is_some());
        let meant = [asked.strip_prefix(&format!("{owner}.")), bound.map(|it| it.name.as_str()), Some(asked.as_str())];
        match meant.into_iter().flatten().find(is_known) {
            Some(name) => Ok(Scope { ledgers, owner, topic: Some(name.to_owned()) }),
            None => Err(PartnerError::NotShared(owner, asked.clone())),
        }
    }

    async fn accept(self) -> Result<String, PartnerError> {
        // Cancel the dropping of copies first. Otherwise a failure could leave a topic accepted but still marked as
        // dropped, and a later revocation would destroy its copies.
        let dropped = &self.topics() & &self.ledgers.organisation().partners().dropped;
        if !dropped.is_empty() {
            change(self.ledgers, PartnerChange::Keep(dropped)).await?;
        }
        self.respond(Response::Accepted).await?;
        let system = self.ledgers.system();
        let named = self.topic.as_ref().and_then(|name| system.topic_of(&self.owner, name));
        let is_ungranted = named.is_some_and(|topic| !topic.grants_anything(&self.ledgers.org, self.ledgers.now_ms()));
        let ungranted =
            if is_ungranted { format!(", but {} does not share it with us", self.owner) } else { String::new() };
        let pending = self.if_queued("; that takes effect when the network answers");
        Ok(format!("{} is accepted{ungranted}{pending}", self.name()))
    }

    async fn decline(self, drops: bool) -> Result<String, PartnerError> {
        self.respond(Response::Declined).await?;
        let copies = if drops {
            change(self.ledgers, PartnerChange::Drop(self.topics())).await?;
            "our nodes are dropping their copies"
        } else {
            "the copies that our nodes have stay until you add --drop"
        };
        let pending = self.if_queued("; its sender learns of it when the network answers");
        let system = self.ledgers.system();
        let writes = self.topic.is_none()
            && system.topics().any(|it| it.owner == self.ledgers.org && it.policy.writers.contains(&self.owner));
        let ours =
            if writes { ". What it writes to our own topics is not affected: see `waybill access revoke`" } else { "" };
        Ok(format!("{} is declined, and {copies}{pending}{ours}", self.name()))
    }

    async fn respond(&self, response: Response) -> Result<(), PartnerError> {
        let change = SystemChange::Respond(Respond { owner: self.owner.clone(), topic: self.topic.clone(), response });
        match registry::order(self.ledgers, change, Instant::now() + TIMEOUT).await {
            Ok(Outcome::Rejected(rejection)) if rejection != Rejection::AlreadyRecorded => {
                Err(PartnerError::Rejected(rejection))
            }
            Ok(_) => Ok(()),
            Err(failure) => Err(PartnerError::NotOrdered(failure)),
        }
    }

    /// Returns the ids of the topics in this scope, including their schema topics.
    fn topics(&self) -> BTreeSet<TopicId> {
        let system = self.ledgers.system();
        let owned = system.topics().filter(|topic| topic.owner == self.owner);
        let meant = owned.filter(|topic| {
            self.topic.as_ref().is_none_or(|name| system.described_topic(topic).unwrap_or(topic).name == *name)
        });
        meant.map(|topic| topic.id).collect()
    }

    fn name(&self) -> String {
        self.topic.as_ref().map_or(self.owner.to_string(), |topic| format!("{}.{topic}", self.owner))
    }

    fn if_queued(&self, remark: &'static str) -> &'static str {
        if self.ledgers.system().queued().next().is_some() { remark } else { "" }
    }
}

pub(super) async fn list(call: Call) -> Result<Vec<Partner>, Refused> {
    Ok(Partner::all(&call.broker))
}

pub(super) async fn show(call: Call) -> Result<Profile, Refused> {
    call.check_sees_private_topics()?;
    let broker = call.broker.clone();
    let name = call.parameter(0).unwrap_or_default().to_owned();
    let unknown = format!(
        "there is no other organisation {name:?} in the network: see `waybill partner list`, and `waybill status` for invitations"
    );
    let found = spawn_blocking("http-request", move || Profile::of(&broker, &name, &|_| true, &|_| true)).await?;
    found.ok_or_else(|| Refused::not_found(unknown))
}
