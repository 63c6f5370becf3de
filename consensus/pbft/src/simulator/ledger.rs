//! Implements a toy ledger, which keeps a chain of body digests, each origin's progress, and the membership.

use super::contract::Contract;
use crate::Sequence;
use crate::config::Config;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_types::digest::Hasher;
use waybill_types::entry::Config as LedgerConfig;
use waybill_types::{
    Body, Checkpoint, Codec, Digest, Epoch, LedgerEntry, LedgerId, Membership, NodeId, OrgId, Origins, Reconfiguration,
    Rules,
};

/// One executed body.
#[derive(Clone, Debug)]
pub(crate) struct Block {
    pub body: Bytes,
    /// The chain head after it.
    pub head: Digest,
    /// The envelopes that took effect: origin, incarnation, number.
    pub effective: Vec<(NodeId, u64, u64)>,
    pub origins: Origins,
    pub checkpoint: bool,
    /// The epoch that decided it.
    pub epoch: Epoch,
    /// What the members of its epoch would have begin with the next, so far.
    pub votes: BTreeMap<NodeId, Reconfiguration>,
    /// It ends its epoch: a quorum of its members agrees on this.
    pub next: Option<Reconfiguration>,
    /// Who decides the block after it.
    members: Arc<Membership>,
    /// The last height of the epoch before theirs.
    base: Sequence,
    /// The rules that the block after it follows.
    rules: Rules,
    pub contract: Option<Contract>,
}

/// What only ledgers that follow the newest rules can have.
pub(crate) fn newer_entry() -> LedgerEntry {
    LedgerEntry::Config(LedgerConfig {
        version: 2,
        ledger: LedgerId::SYSTEM,
        topic: "newer".into(),
        owner: OrgId::new("org-0").unwrap_or_else(|_| unreachable!("a DNS label")),
        readers: Vec::new(),
        writers: Vec::new(),
        origins: Vec::new(),
        rules: Rules::NEWEST,
        batch_bytes_limit: 0,
        log_append_time: false,
        retention: None,
        compacted: false,
        has_files: false,
        conditions: Default::default(),
        held_partners: Default::default(),
        timestamp_after_ms_max: None,
        founding: None,
    })
}

#[derive(Clone, Debug)]
pub(crate) struct Ledger {
    first: Arc<Membership>,
    /// Before the first block.
    contract: Option<Contract>,
    blocks: Vec<Block>,
}

impl Ledger {
    /// Without a block, in the hands of its first members.
    pub(crate) fn new(first: Membership) -> Self {
        Ledger { first: Arc::new(first), contract: None, blocks: Vec::new() }
    }

    pub(crate) fn running(self, contract: Option<Contract>) -> Self {
        Ledger { contract, ..self }
    }

    /// The members who decide the next block.
    pub(crate) fn membership(&self) -> &Membership {
        self.blocks.last().map_or(&self.first, |block| &block.members)
    }

    /// The members who decided the block of a height and certify it.
    pub(crate) fn membership_at(&self, height: Sequence) -> &Membership {
        self.block(height.saturating_sub(1)).map_or(&self.first, |block| &block.members)
    }

    /// The last height of the epoch before the one that decides the next block.
    pub(crate) fn base(&self) -> Sequence {
        self.blocks.last().map_or(0, |block| block.base)
    }

    /// The rules that the next block follows.
    pub(crate) fn rules(&self) -> Rules {
        self.blocks.last().map_or(Rules::FIRST, |block| block.rules)
    }

    /// The rules that the block of a height follows.
    pub(crate) fn rules_at(&self, height: Sequence) -> Rules {
        self.block(height.saturating_sub(1)).map_or(Rules::FIRST, |block| block.rules)
    }

    /// The last height of the epoch before the one that decided a height.
    pub(crate) fn base_at(&self, height: Sequence) -> Sequence {
        self.block(height.saturating_sub(1)).map_or(0, |block| block.base)
    }

    /// Whether the last block ends its epoch.
    pub(crate) fn ends_epoch(&self) -> bool {
        self.blocks.last().is_some_and(|block| block.next.is_some())
    }

    pub(crate) fn height(&self) -> Sequence {
        self.blocks.len() as Sequence
    }

    pub(crate) fn block(&self, height: Sequence) -> Option<&Block> {
        self.blocks.get(usize::try_from(height).ok()?.checked_sub(1)?)
    }

    pub(crate) fn blocks(&self) -> &[Block] {
        &self.blocks
    }

    pub(crate) fn origins(&self) -> Origins {
        self.blocks.last().map(|block| block.origins.clone()).unwrap_or_default()
    }

    /// What a member would have begin next.
    pub(crate) fn vote_of(&self, node: NodeId) -> Option<&Reconfiguration> {
        self.blocks.last()?.votes.get(&node)
    }

    /// Forgets everything above a height, as a crash before a sync does.
    pub(crate) fn truncate(&mut self, height: Sequence) {
        self.blocks.truncate(height as usize);
    }

    /// Executes a body. Envelopes out of order are skipped; what votes of members come to a quorum ends the epoch.
    pub(crate) fn apply(&mut self, body: Bytes, interval: u64) {
        let decoded = Body::from_agreed(&body).unwrap_or_default();
        let mut origins = self.origins();
        let last = self.blocks.last();
        let mut members = last.map_or(&self.first, |block| &block.members).clone();
        let epoch = members.epoch;
        let mut votes = last.filter(|last| last.next.is_none()).map(|last| last.votes.clone()).unwrap_or_default();
        let mut effective = Vec::with_capacity(decoded.envelopes.len());
        let mut next = None;
        for envelope in &decoded.envelopes {
            let header = &envelope.header;
            if !origins.advance(header) {
                continue;
            }
            effective.push((header.origin, header.incarnation, header.number));
            for entry in &envelope.entries {
                if let LedgerEntry::Reconfigure(wanted) = entry
                    && wanted.membership.epoch == epoch + 1
                    && matches!(wanted.membership.size(), 1 | 3 | 4 | 7)
                    && members.index_of(header.origin).is_some()
                {
                    votes.insert(header.origin, wanted.clone());
                    let agree = votes.values().filter(|vote| *vote == wanted).count();
                    next = next.or((agree >= members.quorum()).then(|| wanted.clone()));
                }
            }
        }
        let mut hasher = Hasher::new(b"toy-head");
        hasher.update(&last.map_or([0; 32], |block| block.head.0));
        hasher.update(&Body::digest(&body).0);
        let checkpoint = decoded.asks_checkpoint() || (self.height() + 1).is_multiple_of(interval);
        let head = hasher.finish();
        let mut base = self.base();
        let mut rules = self.rules();
        if let Some(Reconfiguration { membership, left, .. }) = &next {
            members = Arc::new(membership.clone());
            base = self.height() + 1;
            rules = left.iter().filter_map(|node| Rules::from_node(*node)).fold(rules, Rules::max);
        }
        let contract =
            last.map_or(&self.contract, |block| &block.contract).as_ref().map(|before| before.after(&effective));
        self.blocks.push(Block {
            body,
            head,
            effective,
            origins,
            checkpoint,
            epoch,
            votes,
            next,
            members,
            base,
            rules,
            contract,
        });
    }

    /// Whether all that a block has is known to the rules that it follows.
    pub(crate) fn follows_its_rules(&self, height: Sequence) -> bool {
        let body = self.block(height).and_then(|block| Body::from_agreed(&block.body).ok()).unwrap_or_default();
        let rules = self.rules_at(height);
        body.envelopes.iter().flat_map(|envelope| &envelope.entries).all(|entry| rules.allow(entry))
    }

    /// The state at a height, as replicas sign it.
    pub(crate) fn checkpoint(&self, config: &Config, height: Sequence) -> Option<Checkpoint> {
        let block = self.block(height)?;
        Some(Checkpoint {
            network: config.network,
            ledger: config.ledger,
            cluster: config.cluster,
            epoch: block.epoch,
            height,
            head: block.head,
            time_ms: 0,
            tree_size: height,
            tree_root: block.head,
            state_root: block.state_root(),
        })
    }
}

impl Block {
    pub(crate) fn state_root(&self) -> Digest {
        let mut hasher = Hasher::new(b"toy-state");
        hasher.update(&self.origins.to_bytes());
        for (node, vote) in &self.votes {
            hasher.update(&(*node, vote.clone()).to_bytes());
        }
        hasher.update(&self.next.to_bytes());
        if let Some(contract) = &self.contract {
            hasher.update(&contract.root.0);
        }
        hasher.finish()
    }
}
