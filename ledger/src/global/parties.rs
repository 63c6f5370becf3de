//! This module handles parties-only ledgers ([`Visibility::Parties`]), whose blocks are not sent to all nodes.
//!
//! Every node has their headers and certificates, which show how far the ledger has got, that it has a single history,
//! and who sequences it. Only the blocks say who sent what to whom. A node that has the blocks
//! [feeds](GlobalLedger::feed) its own copy of the global ledger with them, and can then answer audits and export
//! receipts as for any other ledger. Whether a command is accepted never depends on these blocks, because every node
//! must decide alike.

use super::GlobalLedger;
use super::anchor::{Change, Decided, refusal};
use super::command::{Headers, Reason, Succession};
use super::epochs::stage_epoch;
use super::keys::Key;
use super::rows::LedgerRow;
use super::stage::Stage;
use crate::epochs::{Term, Terms, may_follow, taken_over};
use crate::evidence::{LedgerSource, SourceError};
use crate::partition::verify_headers;
use crate::state_machine::Visibility;
use waybill_types::merkle::verify_inclusion;
use waybill_types::{Epoch, Header, Height, LedgerId};

impl Succession {
    /// Builds the proof that `epoch` starts after the block at which the tree has `tree_size` leaves. Returns `None` if
    /// `source` has no such epoch.
    pub fn prove(source: &impl LedgerSource, epoch: Epoch, tree_size: u64) -> Result<Option<Self>, SourceError> {
        let Some(leaf_index) = source.leaf_of_epoch(epoch)? else { return Ok(None) };
        let leaf = source.signed_leaf(leaf_index)?;
        let path = match leaf.as_ref().and_then(|signed| taken_over(&signed.leaf)) {
            Some(_) => Some(Vec::new()),
            None => source.inclusion(leaf_index, tree_size)?,
        };
        let ledger = source.ledger();
        Ok(leaf.zip(path).map(|(signed, path)| Succession { ledger, leaf_index, leaf: signed.leaf, path }))
    }
}

impl GlobalLedger {
    /// Which nodes get a ledger's blocks.
    pub fn visibility(&self, ledger: LedgerId) -> Visibility {
        self.topic_by_id(ledger.topic).map_or(Visibility::Network, |known| known.topic.visibility())
    }

    /// The height of a ledger's last whole block here. Headers may extend beyond it.
    pub fn whole_height(&self, ledger: LedgerId) -> Height {
        self.row(ledger).map_or(0, |row| row.tip.height)
    }

    pub(super) fn add_headers(
        &self,
        new: &Headers,
        row: &mut LedgerRow,
        terms: &Terms,
        stage: &mut Stage<'_>,
    ) -> Decided {
        let headers: Vec<&Header> = new.headers.iter().collect();
        let known = match self.known_already(new.ledger, row.shared(), &headers)? {
            Ok(known) => known,
            Err(reason) => return Ok(Err(reason)),
        };
        let headers = &new.headers[known..];
        if headers.is_empty() {
            return Ok(Ok(()));
        }
        if let Some(header) = headers.iter().rfind(|header| header.height <= row.tip.height)
            && self.differs(new.ledger, header)?
        {
            return Ok(Err((Reason::Conflict, format!("another block of height {} is here", header.height))));
        }
        let membership = &self.shared_term(row, terms)?.membership;
        if let Err(forgery) = self.shared_scrutiny(new.ledger).check_members(new.ledger, &membership.members) {
            return Ok(Err(refusal(&forgery)));
        }
        match verify_headers(&row.tip, row.shared(), headers, &new.certificate, membership) {
            Ok(end) => {
                headers.iter().for_each(|header| stage.put(&Key::Header(new.ledger, header.height), header));
                stage.put(&Key::Certificate(new.ledger, end.height), &new.certificate);
                row.headers = Some(end);
                Ok(Ok(()))
            }
            Err(error) => Ok(Err((Reason::Unproved, error.to_string()))),
        }
    }

    pub(super) fn succeed(
        &self,
        new: &Succession,
        row: &LedgerRow,
        terms: &Terms,
        stage: &mut Stage<'_>,
        change: &mut Change,
    ) -> Decided {
        let unproved = |detail: &str| Ok(Err((Reason::Unproved, detail.to_owned())));
        let Some(Term { membership: next, .. }) = Term::begun_by(&new.leaf) else {
            return unproved("the leaf begins no epoch");
        };
        let current = &self.shared_term(row, terms)?.membership;
        if next.epoch <= current.epoch {
            return Ok(Ok(()));
        }
        let end = row.shared().height;
        let last = self.header(new.ledger, end)?;
        let is_in_tree = |last: &Header| {
            verify_inclusion(&new.leaf.hash(), new.leaf_index, last.tree_size, &new.path, &last.tree_root)
        };
        let is_proved = match taken_over(&new.leaf) {
            // No header covers a takeover's leaf yet. Instead, the root's signature fixes the leaf's position, and
            // shows that no shared header is left out.
            Some(takeover) => {
                let Header { height, tree_size, .. } = takeover.last;
                takeover.follows(row.tip.cluster, current)
                    && self.shared_scrutiny(new.ledger).keyring().knows_parties_of(takeover)
                    && (takeover.certified..=height).contains(&end)
                    && (new.leaf.height.checked_sub(1), new.leaf_index) == (Some(height), tree_size)
                    && last.is_none_or(|last| end < height || last == takeover.last)
            }
            None => end == new.leaf.height && last.as_ref().is_some_and(is_in_tree) && may_follow(current, &next),
        };
        if !is_proved {
            return unproved("the leaf is not proved to have ended the epoch here");
        }
        if let Err(forgery) = self.shared_scrutiny(new.ledger).check_members(new.ledger, &next.members) {
            return Ok(Err(refusal(&forgery)));
        }
        stage.put(&Key::Succession(new.ledger, new.leaf.height), new);
        change.epochs.extend(stage_epoch(stage, new.ledger, new.leaf_index, &new.leaf));
        Ok(Ok(()))
    }
}
