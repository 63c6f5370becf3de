//! Turns what a file says of a partner that has yet to join into the terms of its invitation, and back.

use super::state::Current;
use super::wanted::Wanted;
use super::{AskEntry, Declaration, FeedEntry};
use crate::dispatch::{AdminCommand, Applying, Authorised};
use crate::operations::access::unoffered::check_request;
use crate::terms::describe_term;
use crate::wire::Hex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_ledger::full_name::FullName;
use waybill_ledger::organisation::partners::Limit;
use waybill_ledger::organisation::terms::Term;
use waybill_node::feeds::{Expectation, FeedTerm};
use waybill_node::joining::terms::{self, TermsError};
use waybill_types::OrgId;
use waybill_types::access::{Grant, TopicContent};

/// The most terms in one request. With the longest names, they fit into half of the largest command.
const TERMS_PER_STEP_MAX: usize = 200;

/// Adds terms to a partner's invitation, or cancels some.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ChangeTerms {
    partner: Hex<OrgId>,
    terms: Vec<Hex<Term>>,
    cancels: bool,
}

/// Why a [`ChangeTerms`] has failed. The text is for the operator.
#[derive(Debug, thiserror::Error)]
pub enum ChangeTermsError {
    /// The request has a term that `waybill apply` would not send.
    #[error("a term is invalid, or is about another partner")]
    Invalid,
    /// The terms to cancel have taken effect, or have changed, since the plan was made.
    #[error("{0} has joined meanwhile, or its invitation has changed")]
    Overtaken(OrgId),
    /// The organisation's ledger has not taken the change.
    #[error(transparent)]
    NotStored(#[from] TermsError),
}

impl ChangeTerms {
    /// Returns the requests that add these terms or, with `cancels`, remove them. They must be sent in their order:
    /// denials are added first, since the partner may join between two of them.
    pub(super) fn of(partner: &OrgId, mut terms: Vec<Term>, cancels: bool) -> Vec<Self> {
        terms.sort_by_key(|term| term.is_denial() == cancels);
        let change = |some: &[Term]| ChangeTerms {
            partner: Hex(partner.clone()),
            terms: some.iter().cloned().map(Hex).collect(),
            cancels,
        };
        terms.chunks(TERMS_PER_STEP_MAX).map(change).collect()
    }

    /// Whether the partner would get less access with this change.
    pub(super) fn restricts(&self) -> bool {
        self.grants().any(|grant| grant.allow == self.cancels)
    }

    /// Whether the partner would get more access with this change.
    pub(super) fn widens(&self) -> bool {
        self.grants().any(|grant| grant.allow != self.cancels)
    }

    fn grants(&self) -> impl Iterator<Item = &Grant> {
        self.terms.iter().filter_map(|Hex(term)| if let Term::Grant(grant) = term { Some(grant) } else { None })
    }

    fn in_words(&self) -> Vec<String> {
        self.terms.iter().map(|Hex(term)| describe_term(&self.partner.0, term)).collect()
    }
}

impl fmt::Display for ChangeTerms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cancel = if self.cancels { "cancel for " } else { "" };
        write!(f, "{cancel}when {} joins: {}", self.partner.0, self.in_words().join("; "))
    }
}

impl AdminCommand for ChangeTerms {
    type Done = ();
    type Error = ChangeTermsError;

    fn change(&self, _: &Broker) -> Option<Change> {
        let action = if self.cancels { "cancel-terms" } else { "add-terms" };
        Some(Change::new("invitation", action, self.partner.0.as_str()).with("terms", self.in_words()))
    }

    fn apply(self, Authorised { broker, .. }: Authorised) -> Applying<ChangeTermsError, ()> {
        Box::pin(async move {
            let ChangeTerms { partner: Hex(partner), terms, cancels } = self;
            let changed = Vec::from_iter(terms.into_iter().map(|Hex(term)| term));
            if cancels {
                let cancelled = terms::cancel(&broker.ledgers, &partner, |term| changed.contains(term)).await?;
                return if cancelled == changed.len() { Ok(()) } else { Err(ChangeTermsError::Overtaken(partner)) };
            }
            if !changed.iter().all(|term| is_valid(&partner, term)) {
                return Err(ChangeTermsError::Invalid);
            }
            Ok(terms::add(&broker.ledgers, &broker.invitations, partner, changed).await?)
        })
    }
}

fn is_valid(partner: &OrgId, term: &Term) -> bool {
    match term {
        Term::Grant(grant) => grant.partner.as_ref() == Some(partner),
        Term::Budget(_) => true,
        Term::Choice { name, value, .. } => FeedTerm::parse(name, value).is_some(),
        Term::Ask { topic, label, .. } => check_request(partner, topic, label).is_ok(),
    }
}

/// Returns what the file says of each of these partners, as terms.
pub(super) fn wanted_terms<'a>(
    wanted: &Wanted,
    partners: impl Iterator<Item = &'a OrgId>,
    now_ms: u64,
) -> BTreeMap<OrgId, BTreeSet<Term>> {
    let mut all = BTreeMap::from_iter(partners.map(|org| (org.clone(), BTreeSet::new())));
    let mut add = |partner: &OrgId, term: Term| _ = all.get_mut(partner).map(|terms| terms.insert(term));
    for (partner, limit) in wanted.partners.iter().filter(|(_, limit)| **limit != Limit::default()) {
        add(partner, Term::Budget(*limit));
    }
    for (grant, until_ms) in
        wanted.grants.iter().filter(|(_, until_ms)| until_ms.is_none_or(|until_ms| now_ms < until_ms))
    {
        grant
            .partner
            .iter()
            .for_each(|partner| add(partner, Term::Grant(Grant { until_ms: *until_ms, ..grant.clone() })));
    }
    for (topic, (expectation, has_header)) in
        wanted.feeds.iter().filter(|(topic, _)| !wanted.topics.contains_key(*topic))
    {
        let Some(FullName { owner, name }) = FullName::parse(topic) else { continue };
        let expects = (*expectation != Expectation::default()).then(|| FeedTerm::Expects(expectation.clone()));
        expects
            .into_iter()
            .chain(has_header.then_some(FeedTerm::SenderHeader))
            .for_each(|it| add(&owner, it.about(&name)));
    }
    for (FullName { owner, name }, (label, has_files)) in &wanted.asks {
        add(
            owner,
            Term::Ask { topic: name.clone(), label: label.clone(), content: TopicContent::files_if(*has_files) },
        );
    }
    all
}

impl Current {
    /// Returns the file that `--export` writes: what is in force, and what waits for partners to join.
    pub fn exported(&self) -> Declaration {
        let mut file = self.declaration.clone();
        for partner in &mut file.partner {
            let name = partner.name.clone().unwrap_or_default();
            let mut feeds = BTreeMap::<_, (Expectation, bool)>::new();
            for Hex(term) in self.terms.get(&name).into_iter().flatten() {
                match term {
                    Term::Grant(grant) => partner.grant.push(grant.into()),
                    Term::Budget(limit) => partner.budget = Some(limit.into()),
                    Term::Choice { topic, name, value } => match FeedTerm::parse(name, value) {
                        Some(FeedTerm::Expects(expectation)) => feeds.entry(topic).or_default().0 = expectation,
                        Some(FeedTerm::SenderHeader) => feeds.entry(topic).or_default().1 = true,
                        None => {}
                    },
                    Term::Ask { topic, label, content } => {
                        let files = *content == TopicContent::Files;
                        partner.ask.push(AskEntry { topic: format!("{name}.{topic}"), label: label.clone(), files });
                    }
                }
            }
            let entry =
                |(topic, (expectation, has_header))| FeedEntry::new(format!("{name}.{topic}"), expectation, has_header);
            partner.feed.extend(feeds.into_iter().map(entry));
        }
        file
    }
}
