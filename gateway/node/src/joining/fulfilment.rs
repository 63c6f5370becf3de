//! Gives a partner the terms of its invitation once it has joined, and removes the terms of void invitations.

use super::Invitations;
use super::terms::{self, Standing};
use crate::feeds::FeedTerm;
use crate::ledgers::Ledgers;
use crate::policy::reachability;
use crate::registry;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_ledger::full_name::FullName;
use waybill_ledger::organisation::partners::PartnerChange;
use waybill_ledger::organisation::terms::{Term, Terms, TermsCommand};
use waybill_ledger::organisation::{self, Answer, Command};
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::access::{AccessRequest, AlterAccess, AskAccess, Grant, PartnerOperation, TopicPattern};
use waybill_types::entry::SystemChange;
use waybill_types::{Codec, OrgId, Outcome, PublicKey, Rejection};

/// The pause in which changes accumulate, because each pass goes over all invitations.
const PAUSE: Duration = Duration::from_millis(100);
/// How often expiry is checked and failed terms are tried again.
const LOOK_EVERY: Duration = Duration::from_secs(5);
const ASK_TIMEOUT: Duration = Duration::from_secs(20);

/// Why a term has not taken effect.
enum Setback {
    /// It may succeed later.
    NotYet,
    /// It never can, for this reason.
    Refused(String),
}

impl From<Failure> for Setback {
    fn from(Failure { refusal, reason }: Failure) -> Self {
        match refusal {
            Refusal::InvalidRequest | Refusal::InvalidTopic => Setback::Refused(reason.unwrap_or_default()),
            _ => Setback::NotYet,
        }
    }
}

/// Runs until the node stops.
pub async fn run_terms(ledgers: &Ledgers, invitations: &Invitations) {
    let mut changes = ledgers.consensus.system_changed();
    loop {
        changes.borrow_and_update();
        for (partner, terms, standing) in terms::with_standing(ledgers, invitations) {
            let guest = Guest { ledgers, partner, key: terms.code.key };
            match standing {
                Standing::Open => {}
                Standing::Redeemed => guest.fulfil_all(&terms).await,
                Standing::Void => guest.cancel(None).await,
            }
        }
        // A join changes the system ledger. The organisation's ledger is not watched, since each of its commits would
        // wake this task.
        tokio::select! {
            changed = changes.changed() => if changed.is_ok() { sleep(PAUSE).await } else { return },
            _ = waybill_tasks::tick(LOOK_EVERY) => {}
        }
    }
}

/// An organisation that we have invited with the code that has this key.
struct Guest<'a> {
    ledgers: &'a Ledgers,
    partner: OrgId,
    key: PublicKey,
}

impl Guest<'_> {
    async fn fulfil_all(&self, terms: &Terms) {
        let mut ordered = Vec::from_iter(&terms.waiting);
        // A request comes last, since it may have to wait for the partner's node.
        ordered.sort_by_key(|term| match term {
            Term::Grant(grant) if !grant.allow => 0,
            Term::Budget(_) | Term::Choice { .. } => 1,
            Term::Grant(_) => 2,
            Term::Ask { .. } => 3,
        });
        for term in ordered {
            match self.fulfil(term).await {
                Ok(()) => tracing::info!(partner = %self.partner, ?term, "a term of an invitation is settled"),
                Err(Setback::NotYet) => return,
                // Without one of its denials, the partner's grants could give more than the operator has meant.
                Err(Setback::Refused(reason)) if term.is_denial() => {
                    self.alert(&format!("a denial, and so all its grants: {reason}"));
                    let grants = terms.waiting.iter().filter(|term| matches!(term, Term::Grant(_)));
                    return self.cancel(Some(grants.cloned().collect())).await;
                }
                Err(Setback::Refused(reason)) => {
                    self.alert(&reason);
                    self.cancel(Some(vec![term.clone()])).await;
                }
            }
        }
    }

    async fn fulfil(&self, term: &Term) -> Result<(), Setback> {
        let command = match term {
            Term::Grant(grant) => return self.grant(term, grant).await,
            Term::Ask { topic, label, content } => {
                let topics = TopicPattern::Literal(topic.clone());
                let request = AccessRequest { owner: self.partner.clone(), topics, operation: PartnerOperation::Read };
                self.ask(AskAccess { request, purpose: Some(label.clone()), unoffered: Some(*content) }).await?;
                self.cancel(Some(vec![term.clone()])).await;
                return Ok(());
            }
            Term::Budget(limit) => Command::Partners(PartnerChange::Limit((self.partner.clone(), *limit))),
            Term::Choice { topic, name, value } => {
                let choice = FeedTerm::parse(name, value)
                    .ok_or_else(|| Setback::Refused(format!("the feed {topic} is invalid")))?;
                Command::Choose(choice.command(self.ledgers, FullName::new(&self.partner, topic)))
            }
        };
        match self.ledgers.write_organisation(self.wrap(term, command)).await {
            Ok(Answer::Refused(organisation::Refusal::ChoiceChanged | organisation::Refusal::TermCancelled))
            | Err(_) => Err(Setback::NotYet),
            Ok(Answer::Refused(refusal)) => Err(Setback::Refused(refusal.to_string())),
            Ok(_) => Ok(()),
        }
    }

    async fn grant(&self, term: &Term, grant: &Grant) -> Result<(), Setback> {
        if grant.until_ms.is_some_and(|until_ms| until_ms <= self.ledgers.now_ms()) {
            self.cancel(Some(vec![term.clone()])).await;
            return Ok(());
        }
        // A partner that comes back after its removal may still have this grant with another end.
        let earlier = self.ledgers.system().grants_of(&self.ledgers.org).into_iter();
        let removed =
            earlier.filter(|other| other != grant && Grant { until_ms: grant.until_ms, ..other.clone() } == *grant);
        let change = AlterAccess { removed: removed.collect(), added: vec![grant.clone()] };
        let about =
            |reason: &dyn std::fmt::Display| Setback::Refused(format!("the grant of {}: {reason}", grant.topics));
        reachability::check(self.ledgers, &change.removed, &change.added).map_err(|reason| about(&reason))?;
        match registry::queue_term(self.ledgers, change, &|command| self.wrap(term, command)).await? {
            // The queue is full.
            Outcome::Rejected(Rejection::TooLarge) => Err(Setback::NotYet),
            Outcome::Rejected(_) => {
                Err(about(&"the system ledger refuses it, as it does when there are too many grants"))
            }
            _ => Ok(()),
        }
    }

    async fn ask(&self, ask: AskAccess) -> Result<(), Setback> {
        let Ledgers { org, .. } = self.ledgers;
        let system = self.ledgers.system();
        let refused = |reason: &str| Err(Setback::Refused(format!("the request for {}: {reason}", ask.request.topics)));
        // The request may have been made just before a crash. Repeating it would undo the partner's refusal.
        if system.access_requests().any(|(asker, request, _)| asker == org && *request == ask.request) {
            return Ok(());
        }
        // A member accepts its inviter when its node first runs.
        if system.response(&self.partner, org).is_none() || !registry::reaches_system(self.ledgers) {
            return Err(Setback::NotYet);
        }
        if !system.may_ask_unoffered(org, &self.partner) {
            return refused("the partner has declined us, or is in the core and we are not");
        }
        match registry::order(self.ledgers, SystemChange::AskAccess(ask.clone()), Instant::now() + ASK_TIMEOUT).await? {
            Outcome::Rejected(Rejection::AlreadyRecorded) => Ok(()),
            Outcome::Rejected(_) => refused("the system ledger refuses it, as it does when too many requests are open"),
            _ => Ok(()),
        }
    }

    fn wrap(&self, term: &Term, command: Command) -> Command {
        let partner = self.partner.clone();
        Command::Terms(TermsCommand::Fulfil { partner, key: self.key, term: term.clone(), command: command.to_bytes() })
    }

    /// Cancels these terms, or all. After a failure they still wait, so the next pass comes here again.
    async fn cancel(&self, terms: Option<Vec<Term>>) {
        let command = TermsCommand::Cancel { partner: self.partner.clone(), key: self.key, terms };
        if let Err(error) = terms::write(self.ledgers, command).await {
            tracing::debug!(%error, partner = %self.partner, "terms of an invitation are not cancelled yet");
        }
    }

    fn alert(&self, reason: &str) {
        let finding = Finding::failed(Check::TermRefused, Subject::Partner(self.partner.clone()));
        self.ledgers.consensus.findings().raise(finding.with("reason", reason));
    }
}
