//! This module tracks what Raft's commands have *shared* with all nodes, and builds commands to share more.
//!
//! A node that has [fed](super::feed) its own copy knows more than the others, and that knowledge must not affect its
//! decisions. If it accepted a command that the others reject, it would count blocks as shared that they never get. A
//! command is therefore judged only by the shared part of its ledger and of the system ledger, and snapshots end there
//! too. Private topics are in neither shared part.

use super::anchor::Change;
use super::command::{Anchor, BLOCKS_PER_ANCHOR_MAX, Command, Headers, Skip, Succession};
use super::keys::Key;
use super::rows::LedgerRow;
use super::stage::{Stage, stored};
use super::{CutError, GlobalLedger, StoreError};
use crate::epochs::{Term, Terms};
use crate::partition::ChainEnd;
use crate::state_machine::SystemState;
use crate::state_machine::Visibility;
use waybill_types::{Certificate, Height, LedgerId};

/// A command ends at the first certificate after about this many bytes.
const COMMAND_BYTES: usize = 1 << 20;

impl GlobalLedger {
    /// The height up to which all nodes get a ledger from commands.
    pub fn shared_height(&self, ledger: LedgerId) -> Height {
        self.row(ledger).map_or(0, |row| row.shared().height)
    }

    /// Whether we hold blocks or an epoch that all nodes should know of, but that no command has delivered yet.
    pub fn has_unshared(&self, ledger: LedgerId) -> Result<bool, StoreError> {
        let Some((row, terms)) = self.known(ledger).filter(|_| !self.system().is_at_home(ledger.topic)) else {
            return Ok(false);
        };
        Ok(row.tip.height > row.shared().height || self.shared_term(&row, &terms)? != terms.current())
    }

    /// Builds the command that shares the part of a ledger after a height. Returns `None` if there is nothing to share,
    /// if we lack the blocks, or if the other nodes do not know the ledger yet.
    pub fn next_command(&self, ledger: LedgerId, after: Height) -> Result<Option<Command>, CutError> {
        let Some((row, terms)) = self.known_to_core(ledger) else { return Ok(None) };
        let is_for_all = self.visibility(ledger) == Visibility::Network;
        if is_for_all && after < row.cut.height {
            return Ok(self.cut_of(ledger)?.map(|cut| Command::Skip(Box::new(Skip { ledger, cut }))));
        }
        let untold = terms.of(self.told_term(ledger, after, &terms)?.membership.epoch + 1);
        if let Some(term) = untold.filter(|term| term.base <= after) {
            let Some(last) = self.header(ledger, term.base)? else { return Ok(None) };
            let succession = Succession::prove(&self.view(ledger), term.membership.epoch, last.tree_size)?;
            return Ok(succession.map(Command::Succession));
        }
        // A certificate is valid for only one epoch, so stop at the epoch's end.
        let end = terms.end_of(after + 1).unwrap_or(Height::MAX).min(row.tip.height);
        let end = end.min(after + BLOCKS_PER_ANCHOR_MAX as Height);
        if end <= after {
            return Ok(None);
        }
        let mut blocks = Vec::new();
        let mut headers = Vec::new();
        let mut bytes = 0;
        let mut certified: Option<Certificate> = None;
        for found in stored(&self.archive, &Key::Certificate(ledger, after + 1), &Key::Certificate(ledger, end)) {
            let (last, certificate) = found?;
            for height in certified.map_or(after, |before| before.checkpoint.height) + 1..=last {
                if is_for_all {
                    let Some(block) = self.block(ledger, height)? else { return Ok(None) };
                    bytes += block.body.len();
                    blocks.push(block);
                } else {
                    let Some(header) = self.header(ledger, height)? else { return Ok(None) };
                    headers.push(header);
                }
            }
            certified = Some(certificate);
            if bytes >= COMMAND_BYTES {
                break;
            }
        }
        Ok(certified.map(|certificate| match is_for_all {
            true => Command::Anchor(Anchor { ledger, blocks, certificate }),
            false => Command::Headers(Headers { ledger, headers, certificate }),
        }))
    }

    /// Notes that the core has a ledger up to a height, or will get it from its own replicas. This is for members,
    /// which receive no commands.
    pub fn note_shared(&self, ledger: LedgerId, height: Height) -> Result<(), StoreError> {
        let _one_at_a_time = self.writer.lock();
        let Some((mut row, _)) = self.known(ledger) else { return Ok(()) };
        let height = height.min(row.tip.height);
        if height <= row.shared().height || ledger == LedgerId::SYSTEM && height < row.tip.height {
            return Ok(());
        }
        let Some(header) = self.header(ledger, height)? else { return Ok(()) };
        row.share(ChainEnd { height, head: header.hash() });
        self.commit_locally(row, Stage::new(&self.archive), Change::default());
        Ok(())
    }

    /// Notes, at a member, that the core has accepted one of our commands and now has its ledger up to `height`.
    pub fn note_taken(&self, command: Command, height: Height) -> Result<(), StoreError> {
        let Command::Succession(succession) = &command else { return self.note_shared(command.ledger(), height) };
        let _one_at_a_time = self.writer.lock();
        let Some((row, terms)) = self.known_to_core(succession.ledger) else { return Ok(()) };
        let mut stage = Stage::new(&self.archive);
        let mut change = Change::default();
        if self.succeed(succession, &row, &terms, &mut stage, &mut change)?.is_ok() {
            self.commit_locally(row, stage, change);
        }
        Ok(())
    }

    /// Like [`known_to_all`](Self::known_to_all), except that a hidden member checks whether its extract has the
    /// ledger.
    fn known_to_core(&self, ledger: LedgerId) -> Option<(LedgerRow, Terms)> {
        let Some(system) = self.memory.read().extracted().cloned() else { return self.known_to_all(ledger) };
        has_ledger(&system, ledger).then(|| self.known(ledger)).flatten()
    }

    /// Like [`known`](Self::known), but only if the shared part of the system ledger has the ledger.
    pub(super) fn known_to_all(&self, ledger: LedgerId) -> Option<(LedgerRow, Terms)> {
        self.is_known_to_all(ledger).then(|| self.known(ledger)).flatten()
    }

    pub(super) fn is_known_to_all(&self, ledger: LedgerId) -> bool {
        let system = self.memory.read().shared.clone();
        ledger == LedgerId::SYSTEM || has_ledger(&system, ledger)
    }

    /// The newest epoch of a ledger that all nodes know.
    pub(super) fn shared_term<'t>(&self, row: &LedgerRow, terms: &'t Terms) -> Result<&'t Term, StoreError> {
        self.told_term(row.tip.ledger, row.shared().height, terms)
    }

    /// Returns the newest epoch that all nodes know once the ledger is shared up to `height`. The epochs of a
    /// parties-only ledger become known only through `Succession` commands.
    fn told_term<'t>(&self, ledger: LedgerId, height: Height, terms: &'t Terms) -> Result<&'t Term, StoreError> {
        let next = terms.at(height + 1);
        if next.base == 0 || self.visibility(ledger) == Visibility::Network {
            return Ok(next);
        }
        let newest = Stage::new(&self.archive).at_or_before::<Succession>(&Key::Succession(ledger, Height::MAX))?;
        let told = newest.and_then(|(_, succession)| Term::begun_by(&succession.leaf));
        let told = told.and_then(|told| terms.of(told.membership.epoch.min(next.membership.epoch)));
        Ok(told.unwrap_or(terms.at(0)))
    }
}

/// Whether the system ledger has this partition, or has deleted its topic.
fn has_ledger(system: &SystemState, ledger: LedgerId) -> bool {
    system.is_deleted(ledger.topic)
        || system.topic(ledger.topic).is_some_and(|topic| (ledger.partition as usize) < topic.partitions.len())
}
