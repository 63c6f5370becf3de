//! This module serves the routes behind `waybill org card`, which shows who the organisations are.
//!
//! `GET /v1/cards` lists their cards, and `POST` publishes our own.

use crate::dispatch::{AdminCommand, Applying, Authorised, Call, Question, Request};
use crate::profile::CardDetails;
use crate::reply::Refused;
use crate::wire::Hex;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_ledger::evidence::SystemSource;
use waybill_ledger::state_machine::CARDS_PER_ORGANISATION_MAX;
use waybill_node::ledgers::Ledgers;
use waybill_node::registry;
use waybill_protocol::error::Failure;
use waybill_types::card::{CardError, SignedCard};
use waybill_types::entry::SystemChange;
use waybill_types::{LedgerId, OrganisationNodes, Outcome, PublicKey, Rejection};

const TIMEOUT: Duration = Duration::from_secs(20);

/// Lists the network's organisations, with their roots' fingerprints and their cards.
#[derive(Clone, Debug)]
pub struct ListCards;

impl Request for ListCards {}

impl Question for ListCards {
    type Answer = Vec<OrganisationIdentity>;
}

/// An organisation of the network.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OrganisationIdentity {
    /// The organisation's name in the network.
    pub organisation: String,
    /// The fingerprint of the organisation's current root, in hexadecimal.
    pub root_fingerprint: String,
    /// The fingerprints of the organisation's earlier roots, oldest first. A receipt shows an earlier root for the
    /// nodes that this root certified.
    pub earlier_fingerprints: Vec<String>,
    /// The organisation's newest card, if it has published one.
    pub card: Option<CardDetails>,
}

/// Publishes a card that our root has signed.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Publishing {
    /// The card, with our root's signature.
    pub card: Hex<SignedCard>,
}

/// Why a card was not published.
#[derive(Debug, thiserror::Error)]
pub enum PublishingError {
    /// The card's content is invalid.
    #[error(transparent)]
    Invalid(#[from] CardError),
    /// Some nodes have yet to be upgraded.
    #[error("organisations have cards from rules 0.4 on: see `waybill network rules`")]
    RulesTooOld,
    /// The signature is not that of our current root, for this network.
    #[error("the card is not signed by the root that the network knows for this organisation")]
    OtherRoot,
    /// Our organisation has published as many cards as the system ledger allows.
    #[error("an organisation can publish {CARDS_PER_ORGANISATION_MAX} cards, and this one has")]
    TooMany,
    /// The system ledger has rejected the card, because another card was published at the same time.
    #[error("another card was published at the same time: try again")]
    Overtaken,
    /// The system ledger did not take it, or did not answer. After a timeout it may still take effect.
    #[error("{}", .0.reason.as_deref().unwrap_or_default())]
    NotOrdered(Failure),
    /// The card is sequenced, but this node has not caught up with it.
    #[error("the card is sequenced, but not yet visible on this node")]
    NotVisibleYet,
}

impl AdminCommand for Publishing {
    type Done = String;
    type Error = PublishingError;

    fn change(&self, _: &Broker) -> Option<Change> {
        let card = &self.card.0.card;
        Some(Change::new("network", "card", card.org.as_str()).with("legal_name", card.legal_name.as_str()))
    }

    fn apply(self, Authorised { broker, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(async move { publish(&broker.ledgers, self.card.0).await })
    }
}

async fn publish(ledgers: &Ledgers, signed: SignedCard) -> Result<String, PublishingError> {
    signed.card.check()?;
    if !ledgers.system().rules().know_cards() {
        return Err(PublishingError::RulesTooOld);
    }
    let done = format!("Receipts of later deliveries say that {} is {}.", signed.card.org, signed.card);
    let deadline = Instant::now() + TIMEOUT;
    let ordering = registry::order(ledgers, SystemChange::PublishCard(signed.into()), deadline);
    match ordering.await.map_err(PublishingError::NotOrdered)? {
        Outcome::Recorded => {}
        Outcome::Rejected(Rejection::NotAuthorised) => return Err(PublishingError::OtherRoot),
        Outcome::Rejected(Rejection::Invalid) => return Err(PublishingError::TooMany),
        _ => return Err(PublishingError::Overtaken),
    }
    ledgers.system_loaded(deadline).await.map_err(|_| PublishingError::NotVisibleYet)?;
    Ok(done)
}

pub(super) async fn tell(call: Call) -> Result<Vec<OrganisationIdentity>, Refused> {
    let system = call.ledgers().system();
    let keyring = call.ledgers().consensus.global().view(LedgerId::SYSTEM).keyring();
    let fingerprint = |root: &PublicKey| root.fingerprint().0.to_string();
    let identified = |OrganisationNodes { org, .. }: &OrganisationNodes| OrganisationIdentity {
        organisation: org.id.to_string(),
        root_fingerprint: fingerprint(&org.root_key),
        earlier_fingerprints: keyring.earlier_roots(&org.id).iter().map(fingerprint).collect(),
        card: system.card(&org.id).map(|signed| CardDetails::from(&signed.card)),
    };
    Ok(system.roster().parts().map(identified).collect())
}
