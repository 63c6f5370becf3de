//! Stores the organisations' [cards](waybill_types::card) on the system ledger.
//!
//! No card is ever removed, so that an organisation cannot change the name that appears on the receipts of its earlier
//! deliveries.

use super::SystemState;
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_types::card::SignedCard;
use waybill_types::{OrgId, Rejection};

/// How many cards one organisation can publish.
pub const CARDS_PER_ORGANISATION_MAX: usize = 100;

/// Each organisation's cards, oldest first, with the times at which they were recorded.
pub(super) type Cards = BTreeMap<OrgId, Vec<(u64, Arc<SignedCard>)>>;

impl SystemState {
    /// An organisation's newest card.
    pub fn card(&self, org: &OrgId) -> Option<&SignedCard> {
        self.card_at(org, u64::MAX)
    }

    /// Returns the card that an organisation had at `time_ms`, in milliseconds since 1970. If it had none yet, returns
    /// its first card.
    pub fn card_at(&self, org: &OrgId, time_ms: u64) -> Option<&SignedCard> {
        let cards = self.cards.get(org)?;
        let (_, card) = cards.iter().rfind(|(since_ms, _)| *since_ms <= time_ms).or(cards.first())?;
        Some(card)
    }

    /// Whether any organisation has a card.
    pub fn has_cards(&self) -> bool {
        !self.cards.is_empty()
    }

    pub(super) fn check_card(&self, org: &OrgId, signed: &SignedCard) -> Result<(), Rejection> {
        let is_its_root = self.roster().part(org).is_some_and(|part| part.org.root_key == signed.root);
        if signed.card.org != *org || !is_its_root || !signed.verifies(&self.roster().founding_digest()) {
            return Err(Rejection::NotAuthorised);
        }
        let count = self.cards.get(org).map_or(0, Vec::len);
        if signed.card.revision != count as u64 + 1 {
            return Err(Rejection::StaleVersion);
        }
        if count < CARDS_PER_ORGANISATION_MAX && signed.card.check().is_ok() { Ok(()) } else { Err(Rejection::Invalid) }
    }

    pub(super) fn note_card(&mut self, org: OrgId, signed: &SignedCard, time_ms: u64) {
        Arc::make_mut(&mut self.cards).entry(org).or_default().push((time_ms, Arc::new(signed.clone())));
    }
}
