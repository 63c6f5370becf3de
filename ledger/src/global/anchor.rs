//! This module applies one command to the global ledger.
//!
//! It validates the command, stages its rows, writes them atomically, and only then makes them visible.

use super::command::{Anchor, Answer, BLOCKS_PER_ANCHOR_MAX, Command, Reason, Rejected, Skip};
use super::cut::may_be_shared_from_a_cut;
use super::deliveries::Indexer;
use super::epochs::{KnownEpoch, stage_epoch};
use super::equivocations::stage_equivocation;
use super::hashes::stage_hashes;
use super::keys::Key;
use super::rows::{KnownTopic, LedgerRow};
use super::sizes::{stage_excess, stage_writers};
use super::stage::Stage;
use super::{CutError, GlobalLedger, StoreError, check_rules};
use crate::epochs::{Terms, admitted};
use crate::findings::{Check, Finding, Subject};
use crate::partition::{BlockRow, ChainEnd, Tip, VerifiedBlock, VerifyError, verify_headers, verify_range_by};
use crate::roster::Standing;
use crate::scrutiny::{Forgery, Scrutiny};
use crate::state_machine::{SystemEvent, SystemState, Visibility};
use bytes::Bytes;
use std::slice;
use std::sync::Arc;
use waybill_types::{Block, Body, Certificate, Codec, Header, Height, Leaf, LedgerId, Outcome, Rules};

/// What a command changes in memory.
#[derive(Default)]
pub(super) struct Change {
    pub ledger: Option<LedgerRow>,
    topics: Vec<Arc<KnownTopic>>,
    pub epochs: Vec<Arc<KnownEpoch>>,
    system: Option<Arc<SystemState>>,
    /// The state after the system ledger's shared blocks, if they end before its last one here.
    shared_system: Option<Arc<SystemState>>,
}

/// Consecutive blocks that have not been verified yet, with the certificate that is to prove them.
pub(super) struct OfferedBlocks<'a> {
    /// The blocks, in the order of their heights.
    pub blocks: &'a [Block],
    /// The certificate of the last block, which covers the others through the chain of headers.
    pub certificate: &'a Certificate,
}

/// What offered blocks are checked against.
pub(super) struct BlockChecks<'a> {
    /// The rules in force. A block that needs newer rules is rejected.
    pub rules: Rules,
    /// Knows the keys that the blocks may name and be signed with.
    pub scrutiny: &'a Scrutiny,
}

/// Whether a command is accepted, or why it is rejected.
pub(super) type Decided = Result<Result<(), (Reason, String)>, StoreError>;

/// The rejection of certified blocks that do not pass [scrutiny](crate::scrutiny).
pub(super) fn refusal(forgery: &Forgery) -> (Reason, String) {
    // An unknown key is not a final rejection: the system ledger may yet deliver the key, just as it may deliver a new
    // ledger.
    let reason = if matches!(forgery, Forgery::UnknownKey(_)) { Reason::UnknownLedger } else { Reason::Unproved };
    (reason, forgery.to_string())
}

impl GlobalLedger {
    /// Applies a decoded command, or rejects one that did not decode (`None`). The caller holds the writer lock.
    pub(super) fn apply_decoded(&self, index: Option<&[u8]>, command: Option<Command>) -> Result<Answer, StoreError> {
        debug_assert!(self.writer.is_locked(), "a command is applied without the writer lock");
        // Other nodes may accept commands that this build cannot decode, so continuing would make the ledgers diverge.
        check_rules(self.system().rules())?;
        let mut stage = Stage::new(&self.archive);
        let mut change = Change::default();
        let answer = match command {
            Some(command) => self.decide(&command, &mut stage, &mut change)?,
            None => Err(Rejected { height: 0, reason: Reason::Malformed, detail: "not a command".into() }),
        };
        self.damage.lock().take().map_or(Ok(()), Err)?;
        let ledger_known = change.ledger.is_some();
        let mut elsewhere = self.rejected_elsewhere();
        if let (Err(rejected), false) = (&answer, ledger_known) {
            tracing::debug!(%rejected, "the global ledger rejected an entry for an unknown ledger");
            metrics::counter!("waybill_global_rejected_total").increment(1);
            elsewhere += 1;
            stage.put(&Key::RejectedElsewhere, &elsewhere);
        }
        if let Some(row) = &change.ledger {
            stage.put(&Key::Ledger(row.tip.ledger), row);
        }
        let index = index.map(Bytes::copy_from_slice);
        if let Some(index) = &index {
            stage.put(&Key::Applied, index);
        }
        stage.commit();
        self.show(change, index, elsewhere);
        Ok(match answer {
            Ok(height) => Answer::Anchored(height),
            Err(rejected) => Answer::Rejected(rejected),
        })
    }

    /// Writes and publishes a change to one ledger that does not come from a command. The caller holds the writer lock.
    pub(super) fn commit_locally(&self, row: LedgerRow, mut stage: Stage<'_>, mut change: Change) {
        debug_assert!(self.writer.is_locked(), "a ledger is changed without the writer lock");
        stage.put(&Key::Ledger(row.tip.ledger), &row);
        stage.commit();
        change.ledger = Some(row);
        self.show(change, None, self.rejected_elsewhere());
    }

    /// Makes a written change visible, and notifies the watchers.
    pub(super) fn show(&self, change: Change, index: Option<Bytes>, rejected_elsewhere: u64) {
        let is_watched = !change.epochs.is_empty() || change.system.is_some();
        let with_new_epochs: Vec<_> = change.epochs.iter().map(|epoch| epoch.ledger).collect();
        let mut memory = self.memory.write();
        memory.topics.extend(change.topics.into_iter().map(|known| (known.topic.id, known)));
        change.epochs.into_iter().for_each(|epoch| memory.know_epoch(epoch));
        let has_new_state = change.system.is_some();
        if let Some(system) = change.system {
            self.scrutiny.follow(system.rules().max(memory.system.rules()));
            memory.ledgered = system;
        }
        if let Some(row) = change.ledger {
            if row.tip.ledger == LedgerId::SYSTEM && row.headers.is_none() {
                memory.shared = memory.ledgered.clone();
            }
            debug_assert!(row.removed <= row.sifted.height, "blocks must be sifted before they are removed");
            debug_assert!(
                row.sifted.height <= row.cut.height && row.cut.height <= row.tip.height,
                "the sifted part must end by the cut, and the cut by the tip"
            );
            memory.know_ledger(row);
        }
        // Renew the directory only after storing the ledger's row, because the row's height says whether the blocks
        // have overtaken an extract.
        if has_new_state {
            memory.renew_directory();
        }
        if let Some(shared) = change.shared_system {
            memory.shared = shared;
        }
        if index.is_some() {
            memory.applied = index;
        }
        memory.rejected_elsewhere = rejected_elsewhere;
        drop(memory);
        if is_watched {
            self.notify(Some(&with_new_epochs));
        }
    }

    /// Returns the new height, or the reason for rejection. A known ledger's row is put in `change` either way, since
    /// rejections are counted.
    fn decide(
        &self,
        command: &Command,
        stage: &mut Stage<'_>,
        change: &mut Change,
    ) -> Result<Result<Height, Rejected>, StoreError> {
        let ledger = command.ledger();
        let Some((mut row, terms)) = self.known_to_all(ledger) else { return Ok(Err(Rejected::unknown(ledger))) };
        let decided = match (self.visibility(ledger), command) {
            (Visibility::Network, Command::Anchor(new)) => self.add_blocks(new, &mut row, &terms, stage, change)?,
            (Visibility::Network, Command::Skip(new)) => self.skip(new, &mut row, &terms, stage, change)?,
            (Visibility::Parties, Command::Headers(new)) => self.add_headers(new, &mut row, &terms, stage)?,
            (Visibility::Parties, Command::Succession(new)) => self.succeed(new, &row, &terms, stage, change)?,
            (Visibility::Network, _) => {
                Err((Reason::Visibility, "this ledger must be anchored with whole blocks, not headers".into()))
            }
            (Visibility::Parties, _) => {
                Err((Reason::Visibility, "this ledger is parties-only, so only its headers may be anchored".into()))
            }
        };
        let decided = decided.map(|()| row.shared().height).map_err(|(reason, detail)| {
            if matches!(reason, Reason::Unproved | Reason::Conflict) {
                match command {
                    Command::Anchor(Anchor { blocks, certificate, .. }) => {
                        self.scrutiny.suspect(certificate, blocks.iter().map(|block| block.header.clone()));
                    }
                    Command::Headers(new) => self.scrutiny.suspect(&new.certificate, new.headers.iter().cloned()),
                    Command::Succession(_) | Command::Skip(_) => {}
                }
                tracing::warn!(%ledger, %detail, "the global ledger was offered forged blocks, and rejected them");
                self.findings
                    .raise(Finding::failed(Check::ForgedBlocks, Subject::Topic).on(ledger).with("reason", &detail));
            } else {
                tracing::debug!(%ledger, %detail, "the global ledger rejected blocks");
            }
            metrics::counter!("waybill_global_rejected_total").increment(1);
            row.rejected += 1;
            Rejected { height: row.shared().height, reason, detail }
        });
        change.ledger = Some(row);
        Ok(decided)
    }

    /// A ledger's row and epochs, according to the genesis and the blocks stored here.
    pub(super) fn known(&self, ledger: LedgerId) -> Option<(LedgerRow, Terms)> {
        let terms = self.terms_of(ledger)?;
        if let Some(row) = self.row(ledger) {
            return Some((row.as_ref().clone(), terms));
        }
        let cluster = if ledger == LedgerId::SYSTEM {
            self.genesis.system_cluster()
        } else {
            let known = self.topic_by_id(ledger.topic)?;
            known.topic.cluster(self.network, ledger.partition, self.system().founders())
        };
        Some((LedgerRow::new(Tip::new(self.network, ledger, cluster)), terms))
    }

    /// Adds the blocks that follow the last shared block. Blocks that we have already fed into our copy must pass the
    /// same checks as on other nodes, so that all nodes decide alike.
    fn add_blocks(
        &self,
        new: &Anchor,
        row: &mut LedgerRow,
        terms: &Terms,
        stage: &mut Stage<'_>,
        change: &mut Change,
    ) -> Decided {
        let ledger = new.ledger;
        let shared = row.shared();
        let system = self.memory.read().shared.clone();
        let headers: Vec<&Header> = new.blocks.iter().map(|block| &block.header).collect();
        let blocks = match self.known_already(ledger, shared, &headers)? {
            Ok(known) => &new.blocks[known..],
            Err(reason) => return Ok(Err(reason)),
        };
        let Some(last) = blocks.last().map(|block| &block.header) else { return Ok(Ok(())) };
        debug_assert_eq!(blocks[0].header.height, shared.height + 1, "the new blocks must follow the last shared one");
        let (fed, unfed) = blocks.split_at(blocks.partition_point(|block| block.header.height <= row.tip.height));
        let unproved = |error: VerifyError| Ok(Err((Reason::Unproved, error.to_string())));
        if let Some(end) = terms.end_of(shared.height + 1).filter(|end| *end < last.height) {
            return unproved(VerifyError::CrossesEpoch(end));
        }
        let has_newer_rules = system.rules() < self.system().rules();
        let scrutiny = self.shared_scrutiny(ledger);
        let has_newer_keys = system.roster().revision() < self.system().roster().revision();
        for block in fed {
            let height = block.header.height;
            if self.block(ledger, height)?.is_some_and(|ours| ours != *block) {
                return Ok(Err((Reason::Conflict, format!("another block of height {height} is here"))));
            }
            if has_newer_rules
                && !Body::from_bytes(&block.body).is_ok_and(|body| Rules::of_body(&body) <= system.rules())
            {
                return unproved(VerifyError::Undecodable(height));
            }
            let leaves = if has_newer_keys { self.leaves(ledger, height)?.unwrap_or_default() } else { Vec::new() };
            if let Err(forgery) = leaves.iter().try_for_each(|leaf| scrutiny.check_members(ledger, admitted(leaf))) {
                return Ok(Err(refusal(&forgery)));
            }
        }
        if let Err(forgery) = self.check_keys_between(&scrutiny, ledger, terms, shared.height, last.height) {
            return Ok(Err(refusal(&forgery)));
        }
        if unfed.is_empty() {
            let key = Key::Certificate(ledger, last.height);
            let is_ours = stage.get::<Certificate>(&key)?.is_some_and(|ours| ours == new.certificate);
            if !is_ours || new.certificate.checkpoint.head != last.hash() {
                let headers: Vec<Header> = fed.iter().map(|block| block.header.clone()).collect();
                let membership = &terms.at(last.height).membership;
                if let Err(error) = verify_headers(&row.tip, shared, &headers, &new.certificate, membership) {
                    return unproved(error);
                }
                stage.put(&key, &new.certificate);
            }
        } else {
            let offered = OfferedBlocks { blocks: unfed, certificate: &new.certificate };
            let checks = BlockChecks { rules: system.rules(), scrutiny: &scrutiny };
            if let Err(reason) = self.append(offered, checks, row, terms, stage, change)? {
                return Ok(Err(reason));
            }
        }
        row.share(ChainEnd { height: last.height, head: last.hash() });
        if ledger == LedgerId::SYSTEM && row.headers.is_some() {
            change.shared_system = Some(self.replay_system(&system, shared.height + 1..=last.height)?);
        }
        Ok(Ok(()))
    }

    /// Returns the checks to apply to a command. They use only the shared blocks of the system ledger, so that all
    /// nodes decide alike.
    pub(super) fn shared_scrutiny(&self, ledger: LedgerId) -> Scrutiny {
        // The system ledger needs no height limit, because it contains a key's certificate before any block that names
        // the key.
        let height = if ledger == LedgerId::SYSTEM { Height::MAX } else { self.shared_height(LedgerId::SYSTEM) };
        self.scrutiny.as_of(height, self.memory.read().shared.rules())
    }

    /// Checks the keys of the replicas and origins that a ledger is known to name in the blocks above `after`, up to
    /// and including `last`.
    fn check_keys_between(
        &self,
        scrutiny: &Scrutiny,
        ledger: LedgerId,
        terms: &Terms,
        after: Height,
        last: Height,
    ) -> Result<(), Forgery> {
        if after == 0
            && let Some(known) = self.topic_by_id(ledger.topic)
        {
            scrutiny.check_members(ledger, &known.topic.founders(ledger.partition, self.system().founders()).nodes)?;
        }
        let begun = terms.later().iter().filter(|term| after < term.base && term.base <= last);
        begun
            .flat_map(|term| [&term.membership.members, &*term.origins])
            .try_for_each(|members| scrutiny.check_members(ledger, members))
    }

    /// Verifies and stages blocks that follow the last whole one.
    pub(super) fn append(
        &self,
        offered: OfferedBlocks<'_>,
        checks: BlockChecks<'_>,
        row: &mut LedgerRow,
        terms: &Terms,
        stage: &mut Stage<'_>,
        change: &mut Change,
    ) -> Decided {
        let OfferedBlocks { blocks, certificate } = offered;
        let BlockChecks { rules: in_force, scrutiny } = checks;
        let orderers = &self.term_after(&row.tip, terms).membership;
        let verified = verify_range_by(&scrutiny.keyring(), &row.tip, blocks, certificate, orderers);
        let (tip, verified) = match verified {
            Ok(verified) => verified.into_parts(),
            Err(error) => return Ok(Err((Reason::Unproved, error.to_string()))),
        };
        // Releases that only know the rules in force reject what they cannot decode, and all nodes must decide alike.
        if let Some(VerifiedBlock { header, .. }) = verified.iter().find(|block| block.rules > in_force) {
            return Ok(Err((Reason::Unproved, VerifyError::Undecodable(header.height).to_string())));
        }
        if tip.ledger == LedgerId::SYSTEM {
            scrutiny.learn(verified.iter().flat_map(|block| &block.leaves));
        }
        if let Err(forgery) = scrutiny.check_blocks(self.network, orderers, blocks, &verified) {
            return Ok(Err(refusal(&forgery)));
        }
        self.stage_range(stage, change, row, terms, blocks, &verified)?;
        stage.put(&Key::Certificate(tip.ledger, tip.height), certificate);
        debug_assert_eq!(tip.height, row.tip.height + blocks.len() as u64, "the tip must advance by the staged blocks");
        row.tip = tip;
        Ok(Ok(()))
    }

    /// Accepts a cut in place of earlier blocks, but only for a ledger that may have begun as a private topic. Any
    /// other ledger's blocks are shared before they are cut.
    fn skip(
        &self,
        new: &Skip,
        row: &mut LedgerRow,
        terms: &Terms,
        stage: &mut Stage<'_>,
        change: &mut Change,
    ) -> Decided {
        let rules = self.memory.read().shared.rules();
        if !rules.know_owner_ordering() || !may_be_shared_from_a_cut(terms) {
            return Ok(Err((Reason::Gap, "this ledger must be anchored from its first block".into())));
        }
        match self.share_cut(new.cut.clone(), row, terms, stage, change) {
            Ok(()) => Ok(Ok(())),
            Err(CutError::Store(error)) => Err(error),
            Err(error) => Ok(Err((Reason::Unproved, error.to_string()))),
        }
    }

    /// How many of these blocks are already stored and need no proof. Comparing the last of them is enough, since a
    /// header commits to all earlier ones.
    pub(super) fn known_already(
        &self,
        ledger: LedgerId,
        end: ChainEnd,
        headers: &[&Header],
    ) -> Result<Result<usize, (Reason, String)>, StoreError> {
        let consecutive = headers.windows(2).all(|pair| pair[0].height.checked_add(1) == Some(pair[1].height));
        let Some(first) = headers.first().map(|header| header.height).filter(|first| *first > 0 && consecutive) else {
            return Ok(Err((Reason::NoRange, "no blocks, or not consecutive ones".into())));
        };
        if headers.len() > BLOCKS_PER_ANCHOR_MAX {
            return Ok(Err((Reason::NoRange, format!("more than {BLOCKS_PER_ANCHOR_MAX} blocks"))));
        }
        if first > end.height + 1 {
            return Ok(Err((Reason::Gap, format!("blocks {} to {} are missing", end.height + 1, first - 1))));
        }
        let known = usize::try_from(end.height + 1 - first).unwrap_or(usize::MAX).min(headers.len());
        if let Some(last) = headers[..known].last() {
            let height = last.height;
            let here = if height == end.height {
                Some(end.head)
            } else {
                self.header(ledger, height)?.map(|header| header.hash())
            };
            // A header before our cut cannot be compared. Such a command adds nothing new either way.
            if here.is_some_and(|here| here != last.hash()) {
                return Ok(Err((Reason::Conflict, format!("another block of height {height} is here"))));
            }
        }
        Ok(Ok(known))
    }

    fn stage_range(
        &self,
        stage: &mut Stage<'_>,
        change: &mut Change,
        row: &mut LedgerRow,
        terms: &Terms,
        blocks: &[Block],
        verified: &[VerifiedBlock],
    ) -> Result<(), StoreError> {
        debug_assert_eq!(blocks.len(), verified.len(), "every staged block must have been verified");
        let before = &row.tip;
        let ledger = before.ledger;
        let hashes = verified.iter().flat_map(|block| &block.leaves).map(Leaf::hash);
        stage_hashes(stage, ledger, before.tree.clone(), hashes);
        let memory = self.memory.read();
        let is_known = ledger != LedgerId::SYSTEM && memory.system.owner_of(ledger.topic).is_some();
        let extracted = memory.extracted().filter(|_| is_known);
        // A node that runs alone signs in private topics before the system ledger knows it. Only the directory has it.
        let is_alone =
            memory.system.roster().standing() != Standing::Recorded && memory.system.is_at_home(ledger.topic);
        let system = if is_alone { &memory.system } else { extracted.unwrap_or(&memory.ledgered) }.clone();
        drop(memory);
        let mut replayed = (before.height > 0).then(|| system.as_ref().clone());
        let mut indexer = Indexer::new(ledger, &system, terms);
        for (block, verified) in blocks.iter().zip(verified) {
            let header = &verified.header;
            let key = Key::Block(ledger, header.height);
            // Usually the partition on this node has already written it.
            if !stage.has(&key)? {
                stage.put(&key, &BlockRow { block: block.clone(), skipped: verified.skipped.clone() });
            }
            stage_excess(stage, ledger, block, verified.leaves.len());
            stage_writers(stage, ledger, &system, verified)?;
            let first_leaf = header.tree_size - verified.leaves.len() as u64;
            if !verified.leaves.is_empty() {
                stage.put(&Key::BlockOfLeaf(ledger, first_leaf), &header.height);
            }
            for (leaf_index, leaf) in (first_leaf..).zip(&verified.leaves) {
                stage_equivocation(stage, ledger, leaf_index, leaf, |proof| {
                    terms.of(proof.epoch).map(|term| &*term.membership)
                });
                change.epochs.extend(stage_epoch(stage, ledger, leaf_index, leaf));
                if let (Some(log_start), Outcome::Recorded) = (leaf.entry.log_start(), leaf.outcome) {
                    row.log_start = Some((log_start, leaf_index));
                }
                if ledger != LedgerId::SYSTEM {
                    indexer.leaf(stage, leaf_index, leaf)?;
                    continue;
                }
                for event in SystemState::replay(&mut replayed, slice::from_ref(leaf)) {
                    if let SystemEvent::TopicCreated(topic) | SystemEvent::PartitionsAdded(topic) = event {
                        let known = KnownTopic { topic: topic.as_ref().clone(), leaf_index };
                        stage.put(&Key::Topic(topic.id), &known);
                        change.topics.push(Arc::new(known));
                    }
                }
            }
        }
        if ledger == LedgerId::SYSTEM {
            change.system = replayed.map(Arc::new);
        }
        Ok(())
    }
}
