//! This module stores the terms of invitations: the grants, budget, feeds and requests that wait for a partner to join.
//!
//! Terms belong to one invitation, and each applies at most once. A term takes effect through an ordinary command that
//! is [wrapped](TermsCommand::Fulfil), so that the ledger applies it only while the term still waits. A revocation
//! therefore either cancels the term, or comes after it and finds the grant.

use super::Organisation;
use super::command::{Answer, Command, Configured, Refusal};
use super::partners::{Limit, PartnerChange};
use super::state::State;
use crate::full_name::FullName;
use crate::state_machine::home::{HomeAnswer, HomeCommand, HomeStep};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use waybill_types::access::{Grant, TopicContent};
use waybill_types::entry::SystemChange;
use waybill_types::{Codec, NodeId, OrgId, PublicKey, codec_enum, codec_struct};

/// The most terms that can wait, for all partners together.
pub const TERMS_MAX: usize = 200_000;

/// The terms that wait, by partner. Each partner in it has at least one.
pub type WaitingTerms = BTreeMap<OrgId, Arc<Terms>>;

/// What the holder of one invitation gets when it joins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Terms {
    /// The invitation that these terms belong to. No other code for the same name gets them.
    pub code: IssuedCode,
    /// The terms that have yet to take effect.
    pub waiting: BTreeSet<Term>,
}
codec_struct!(Terms { code, waiting });

/// Identifies an invitation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IssuedCode {
    /// The code's public key.
    pub key: PublicKey,
    /// The node that has issued the code. Only that node learns who has used it.
    pub node: NodeId,
    /// When the code expires, in milliseconds since 1970.
    pub expires_ms: u64,
}
codec_struct!(IssuedCode { key, node, expires_ms });

/// One thing that happens when a partner joins.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Term {
    /// The partner gets this grant or denial.
    Grant(Grant),
    /// The partner gets this budget.
    Budget(Limit),
    /// We make a choice as the reader of one of the partner's topics, such as what we expect of it.
    Choice {
        /// The partner's name for the topic.
        topic: String,
        /// The name of the choice.
        name: String,
        /// The choice, without anything that depends on the time of the join.
        value: String,
    },
    /// We ask to read one of the partner's topics.
    Ask {
        /// The partner's name for the topic.
        topic: String,
        /// What people call the topic.
        label: String,
        /// What the topic is to carry.
        content: TopicContent,
    },
}
codec_enum!(Term { 1 => Grant(it), 2 => Budget(it), 3 => Choice { topic, name, value }, 4 => Ask { topic, label, content } });

/// A change of [`WaitingTerms`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TermsCommand {
    /// Adds terms, in place of those about the same subjects. Another invitation's terms for the partner are dropped.
    Add {
        /// The invited organisation.
        partner: OrgId,
        /// The invitation that the terms belong to.
        code: IssuedCode,
        /// The new terms.
        terms: Vec<Term>,
    },
    /// Removes those of these terms that still wait.
    Cancel {
        /// The invited organisation.
        partner: OrgId,
        /// The public key of the invitation's code.
        key: PublicKey,
        /// The terms to remove, or `None` for all.
        terms: Option<Vec<Term>>,
    },
    /// Applies a command if a term still waits. If the command succeeds, the term waits no longer.
    Fulfil {
        /// The organisation that has joined.
        partner: OrgId,
        /// The public key of the code with which it has joined.
        key: PublicKey,
        /// The term that the command carries out.
        term: Term,
        /// An encoded [`Command`] that changes access, a budget or a choice.
        command: Bytes,
    },
}
codec_enum!(TermsCommand {
    1 => Add { partner, code, terms },
    2 => Cancel { partner, key, terms },
    3 => Fulfil { partner, key, term, command },
});

/// What a term decides. A partner has at most one term about each subject.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub enum TermSubject {
    /// A grant, without its expiry.
    Grant(Grant),
    /// The budget, of which a partner has one.
    Budget,
    /// The choice about a topic that has this name.
    Choice(String, String),
    /// The request for a topic.
    Ask(String),
}

impl Term {
    /// Returns what the term decides.
    pub fn subject(&self) -> TermSubject {
        match self {
            Term::Grant(grant) => TermSubject::Grant(Grant { until_ms: None, ..grant.clone() }),
            Term::Budget(_) => TermSubject::Budget,
            Term::Choice { topic, name, .. } => TermSubject::Choice(topic.clone(), name.clone()),
            Term::Ask { topic, .. } => TermSubject::Ask(topic.clone()),
        }
    }

    /// Whether the term denies access. Such terms must take effect before those that allow it.
    pub fn is_denial(&self) -> bool {
        matches!(self, Term::Grant(Grant { allow: false, .. }))
    }
}

impl Organisation {
    /// Returns the terms that wait for partners to join.
    pub fn waiting_terms(&self) -> Arc<WaitingTerms> {
        self.state.read().terms.clone()
    }
}

impl State {
    pub(super) fn change_terms(&mut self, command: TermsCommand) -> Result<Answer, Refusal> {
        match command {
            TermsCommand::Add { partner, code, terms } => self.add_terms(partner, code, terms),
            TermsCommand::Cancel { partner, key, terms } => {
                let is_meant = |term: &Term| terms.as_ref().is_none_or(|terms| terms.contains(term));
                let is_current = self.terms.get(&partner).is_some_and(|terms| terms.code.key == key);
                Ok(Answer::Terms(if is_current { self.remove_terms(&partner, is_meant) } else { 0 }))
            }
            TermsCommand::Fulfil { partner, key, term, command } => {
                let command = Command::from_bytes(&command).map_err(|_| Refusal::Malformed)?;
                if !matches!(command, Command::Home(_) | Command::Partners(_) | Command::Choose(_)) {
                    return Err(Refusal::Malformed);
                }
                if !self.terms.get(&partner).is_some_and(|it| it.code.key == key && it.waiting.contains(&term)) {
                    return Err(Refusal::TermCancelled);
                }
                let answer = self.apply(command);
                if has_succeeded(&answer) {
                    self.remove_terms(&partner, |other| *other == term);
                }
                Ok(answer)
            }
        }
    }

    /// Returns the subjects that a command decides, for the partners that have terms. Once it has succeeded, an older
    /// term about the same subject must not undo it.
    pub(super) fn terms_decided_by(&self, command: &Command) -> Vec<(OrgId, TermSubject)> {
        if self.terms.is_empty() {
            return Vec::new();
        }
        let mut decided = match command {
            Command::Home(HomeCommand { step: HomeStep::Change(SystemChange::AlterAccess(change)), .. }) => {
                let subject = |it: &Grant| Some((it.partner.clone()?, Term::Grant(it.clone()).subject()));
                change.removed.iter().chain(&change.added).filter_map(subject).collect()
            }
            Command::Partners(PartnerChange::Limit((partner, _)) | PartnerChange::Reset(partner)) => {
                vec![(partner.clone(), TermSubject::Budget)]
            }
            Command::Choose(choose) => match &choose.resource {
                Configured::ReadingByName(FullName { owner, name }) => {
                    vec![(owner.clone(), TermSubject::Choice(name.clone(), choose.name.clone()))]
                }
                _ => Vec::new(),
            },
            _ => Vec::new(),
        };
        decided.retain(|(partner, _)| self.terms.contains_key(partner));
        decided
    }

    /// Removes the terms about the subjects that [`Self::terms_decided_by`] has returned, if the command has succeeded.
    pub(super) fn supersede_terms(&mut self, decided: Vec<(OrgId, TermSubject)>, answer: &Answer) {
        for (partner, subject) in decided.into_iter().filter(|_| has_succeeded(answer)) {
            self.remove_terms(&partner, |term| term.subject() == subject);
        }
    }

    fn add_terms(&mut self, partner: OrgId, code: IssuedCode, terms: Vec<Term>) -> Result<Answer, Refusal> {
        let earlier = self.terms.get(&partner).filter(|earlier| earlier.code.key == code.key);
        let all = earlier.into_iter().flat_map(|earlier| &earlier.waiting).chain(&terms);
        let by_subject = BTreeMap::from_iter(all.map(|term| (term.subject(), term.clone())));
        let of_others = self.terms.iter().filter(|(other, _)| **other != partner).map(|(_, it)| it.waiting.len());
        if of_others.sum::<usize>() + by_subject.len() > TERMS_MAX {
            return Err(Refusal::TooManyTerms);
        }
        if !by_subject.is_empty() {
            let waiting = by_subject.into_values().collect();
            Arc::make_mut(&mut self.terms).insert(partner, Arc::new(Terms { code, waiting }));
        }
        Ok(Answer::Terms(terms.len() as u32))
    }

    /// Removes some of a partner's terms, and returns how many.
    fn remove_terms(&mut self, partner: &OrgId, is_meant: impl Fn(&Term) -> bool) -> u32 {
        let all = Arc::make_mut(&mut self.terms);
        let Some(terms) = all.get_mut(partner).map(Arc::make_mut) else { return 0 };
        let removed = terms.waiting.extract_if(.., is_meant).count();
        if terms.waiting.is_empty() {
            all.remove(partner);
        }
        removed as u32
    }
}

fn has_succeeded(answer: &Answer) -> bool {
    matches!(answer, Answer::Home(HomeAnswer::Queued(_)) | Answer::Partners | Answer::Configured(_))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::organisation::Inheritance;
    use waybill_types::access::{AlterAccess, PartnerOperation};

    fn globex() -> OrgId {
        OrgId::new("globex").unwrap()
    }

    fn grant(topics: &str, until_ms: Option<u64>) -> Grant {
        let operation = PartnerOperation::Read;
        Grant { topics: topics.into(), partner: Some(globex()), operation, allow: true, until_ms }
    }

    fn apply(ledger: &Organisation, command: Command) -> Answer {
        Answer::from_bytes(&ledger.apply(&command.to_bytes())).unwrap()
    }

    fn add(ledger: &Organisation, key: u8, terms: &[Term]) {
        let code = IssuedCode { key: PublicKey([key; 32]), node: NodeId(1), expires_ms: 9 };
        apply(ledger, Command::Terms(TermsCommand::Add { partner: globex(), code, terms: terms.to_vec() }));
    }

    fn granting(grant: Grant) -> Command {
        let step = HomeStep::Change(SystemChange::AlterAccess(AlterAccess { removed: Vec::new(), added: vec![grant] }));
        Command::Home(HomeCommand {
            owner: OrgId::new("acme").unwrap(),
            node: NodeId(1),
            time_ms: 1,
            forwarded: 0,
            step,
        })
    }

    fn fulfil(ledger: &Organisation, key: u8, grant: Grant) -> Answer {
        let command = granting(grant.clone()).to_bytes();
        let key = PublicKey([key; 32]);
        apply(
            ledger,
            Command::Terms(TermsCommand::Fulfil { partner: globex(), key, term: Term::Grant(grant), command }),
        )
    }

    fn waiting(ledger: &Organisation) -> Vec<Term> {
        ledger.waiting_terms().values().flat_map(|terms| terms.waiting.clone()).collect()
    }

    #[test]
    fn a_term_applies_once_and_only_for_its_own_code_while_it_waits() {
        let ledger = Organisation::new(1).unwrap();
        let [orders, prices] = ["orders", "prices"].map(|topic| grant(topic, None));
        add(&ledger, 1, &[Term::Grant(orders.clone()), Term::Grant(prices.clone())]);
        let cancelled = Answer::Refused(Refusal::TermCancelled);
        assert_eq!(fulfil(&ledger, 2, orders.clone()), cancelled);
        assert_eq!(fulfil(&ledger, 1, orders.clone()), Answer::Home(HomeAnswer::Queued(1)));
        assert_eq!(fulfil(&ledger, 1, orders), cancelled);

        let cancel = |key| {
            let key = PublicKey([key; 32]);
            apply(&ledger, Command::Terms(TermsCommand::Cancel { partner: globex(), key, terms: None }))
        };
        assert_eq!([cancel(2), cancel(1)], [Answer::Terms(0), Answer::Terms(1)]);
        assert_eq!(fulfil(&ledger, 1, prices), cancelled);
        assert_eq!(ledger.home().queue().len(), 1);
    }

    #[test]
    fn a_newer_decision_or_a_new_code_replaces_a_term() {
        let ledger = Organisation::new(1).unwrap();
        let budget = Term::Budget(Limit { bytes: Some(5), partitions: None });
        add(&ledger, 1, &[Term::Grant(grant("orders", None)), budget.clone()]);
        add(&ledger, 1, &[Term::Grant(grant("orders", Some(7)))]);
        assert_eq!(waiting(&ledger), [Term::Grant(grant("orders", Some(7))), budget.clone()]);
        apply(&ledger, granting(grant("orders", Some(3))));
        assert_eq!(waiting(&ledger), [budget]);

        add(&ledger, 2, &[Term::Budget(Limit::default())]);
        assert_eq!(waiting(&ledger), [Term::Budget(Limit::default())]);
        apply(&ledger, Command::Partners(PartnerChange::Reset(globex())));
        assert!(ledger.waiting_terms().is_empty());
    }

    #[test]
    fn terms_survive_a_snapshot_and_not_a_restore() {
        let ledger = Organisation::new(1).unwrap();
        let ask = Term::Ask { topic: "invoices".into(), label: "Invoices".into(), content: TopicContent::Files };
        add(&ledger, 1, std::slice::from_ref(&ask));
        apply(&ledger, Command::Clerk(("anna".into(), Some([globex()].into()))));
        let copy = Organisation::new(1).unwrap();
        copy.install(&ledger.snapshot()).unwrap();
        assert_eq!(waiting(&copy), [ask]);

        let restored = Organisation::new(1).unwrap();
        for command in Inheritance::of(&ledger.snapshot()).unwrap().commands {
            apply(&restored, command);
        }
        assert_eq!(waiting(&restored), []);
        assert_eq!(restored.partners_of_clerk("anna"), Some(Arc::new([globex()].into())));
    }
}
