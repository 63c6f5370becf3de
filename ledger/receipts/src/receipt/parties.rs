//! This module identifies a story's signers, by the roots that certified their keys and by their cards.

use super::{Event, ParseError, Story, VerifyError};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use waybill_ledger::genesis::Agreement;
use waybill_ledger::keyring::Keyring;
use waybill_types::card::{Card, Fingerprint, SignedCard};
use waybill_types::{NodeId, OrgId, PublicKey};

pub(super) const BAD_CARD: &str = "its root has not signed it, or its fields are not allowed";

/// An organisation that has signed something in a story, with keys that its root has certified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Party {
    /// The organisation's name in the network.
    pub org: OrgId,
    /// The root that has certified those keys. If there are several, the oldest.
    pub root: PublicKey,
    /// The roots before that one, oldest first. Each has signed the change to the next.
    pub earlier_roots: Vec<PublicKey>,
    /// The organisation's own statement of its legal name and address, if the receipt has one.
    pub card: Option<Arc<Card>>,
}

/// The verified cards of a receipt.
#[derive(Debug, Default)]
pub(super) struct Cards(BTreeMap<OrgId, Arc<Card>>);

impl Cards {
    pub fn verify(cards: &[SignedCard], keyring: &Keyring) -> Result<Self, VerifyError> {
        if !cards.is_sorted_by(|left, right| left.card.org < right.card.org) {
            return Err(ParseError::NotCanonical.into());
        }
        if let Some(invalid) = cards.iter().find(|signed| !keyring.confirms(signed)) {
            return Err(VerifyError::Evidence {
                section: format!("the card of {}", invalid.card.org),
                reason: BAD_CARD,
            });
        }
        Ok(Cards(cards.iter().map(|signed| (signed.card.org.clone(), Arc::new(signed.card.clone()))).collect()))
    }

    /// Returns the parties of these events, sorted by name. An organisation that has used an uncertified key is left
    /// out.
    pub fn parties(&self, events: &[Event], keyring: &Keyring) -> Vec<Party> {
        let mut roots: BTreeMap<&OrgId, &[PublicKey]> = BTreeMap::new();
        for (org, node) in events.iter().flat_map(signers) {
            let is_certified = events.iter().all(|it| it.actor.node != node || keyring.certifies(&it.actor));
            let behind = if is_certified { keyring.roots_behind(org, node) } else { &[] };
            let shortest = roots.entry(org).or_insert(behind);
            *shortest = &shortest[..shortest.len().min(behind.len())];
        }
        let party = |(org, roots): (&OrgId, &[PublicKey])| {
            let (root, earlier) = roots.split_last()?;
            Some(Party {
                org: org.clone(),
                root: *root,
                earlier_roots: earlier.to_vec(),
                card: self.0.get(org).cloned(),
            })
        };
        roots.into_iter().filter_map(party).collect()
    }
}

/// The nodes that have signed an event: its entry, and a request within it.
fn signers(event: &Event) -> impl Iterator<Item = (&OrgId, NodeId)> {
    [(&event.actor.org, event.actor.node)].into_iter().chain(event.requested_by().map(|node| (&event.org, node)))
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.card {
            Some(card) => writeln!(f, "{} is, by its own statement, {card}.", self.org)?,
            None => writeln!(f, "{} has not stated a legal name.", self.org)?,
        }
        write!(f, "    Its root's fingerprint: {}", self.root.fingerprint())
    }
}

/// Checks that organisations have the roots that the verifier knows from elsewhere, such as a legal contract. The check
/// is sound even if the genesis file comes from an opponent.
#[derive(Debug)]
pub struct RequiredRoots {
    /// For each organisation, the acceptable fingerprints, and whether any story so far has its signature.
    wanted: BTreeMap<OrgId, (Vec<Fingerprint>, bool)>,
}

impl RequiredRoots {
    /// Fails if the genesis names one of these roots without that root's signature, since anybody can write such a
    /// file.
    pub fn new(required: &[(OrgId, Fingerprint)], genesis: &Agreement) -> Result<Self, VerifyError> {
        let mut wanted = BTreeMap::<_, (Vec<_>, _)>::new();
        let unsigned = genesis.missing();
        for (org, fingerprint) in required {
            let founder = genesis.genesis.organisations.iter().find(|founder| founder.id == *org);
            if founder.is_some_and(|founder| founder.root_key.fingerprint() == *fingerprint) && unsigned.contains(org) {
                return Err(VerifyError::OtherRoot(format!(
                    "the genesis file names the required root of {org}, but that root has not signed it"
                )));
            }
            wanted.entry(org.clone()).or_default().0.push(*fingerprint);
        }
        Ok(RequiredRoots { wanted })
    }

    /// Passes the stories on as each is checked. After the last, it fails if one of the organisations has signed
    /// nothing.
    pub fn checking(
        self,
        mut stories: impl Iterator<Item = Result<Story, VerifyError>>,
    ) -> impl Iterator<Item = Result<Story, VerifyError>> {
        let mut unfinished = Some(self);
        std::iter::from_fn(move || match stories.next() {
            Some(story) => {
                let required = unfinished.as_mut()?;
                Some(story.and_then(|story| required.check(&story).map(|()| story)))
            }
            None => unfinished.take()?.finish().err().map(Err),
        })
    }

    fn check(&mut self, story: &Story) -> Result<(), VerifyError> {
        for (org, _) in story.events.iter().flat_map(signers) {
            let Some((fingerprints, has_signed)) = self.wanted.get_mut(org) else { continue };
            let Some(party) = story.parties.iter().find(|party| party.org == *org) else {
                return Err(VerifyError::OtherRoot(format!("no root has certified a key that signs for {org}")));
            };
            if !party.earlier_roots.iter().chain([&party.root]).any(|root| fingerprints.contains(&root.fingerprint())) {
                return Err(VerifyError::OtherRoot(format!(
                    "what it calls {org} is NOT the required organisation: its root's fingerprint is {}",
                    party.root.fingerprint()
                )));
            }
            *has_signed = true;
        }
        Ok(())
    }

    fn finish(&self) -> Result<(), VerifyError> {
        match self.wanted.iter().find(|(_, (_, has_signed))| !has_signed) {
            Some((org, _)) => Err(VerifyError::OtherRoot(format!("{org} has signed nothing in it"))),
            None => Ok(()),
        }
    }
}
