//! Implements a toy shell around each replica. The shell performs the replica's outputs in order, executes bodies,
//! fetches blocks and submits envelopes.

use super::byzantine::Behaviour;
use super::ledger::newer_entry;
use super::world::{Event, World};
use crate::Sequence;
use crate::io::{Event as Note, Input, Output, PersistId};
use bytes::Bytes;
use waybill_types::{Body, Certificate, Codec, LedgerEntry, Rules};

/// How long the system takes to take a record.
const WRITE_US: u64 = 10;

impl World {
    pub(super) fn perform(&mut self, node: usize, outputs: Vec<Output>) -> Result<(), String> {
        let mut ended = None;
        for output in outputs {
            if let Some(left) = &mut self.nodes[node].crash_after {
                if *left == 0 {
                    self.crash(node);
                    return Ok(());
                }
                *left -= 1;
            }
            if let Output::EpochEnded(certificate) = output {
                ended = Some(certificate);
            } else {
                self.perform_one(node, output)?;
            }
        }
        if let Some(certificate) = ended {
            if self.nodes[node].correct {
                self.oracle.on_certificate(&certificate, &self.nodes[node].ledger)?;
            }
            return self.end_epoch(node, certificate);
        }
        self.schedule_tick(node);
        if self.nodes[node].correct
            && let Some(replica) = &self.nodes[node].replica
        {
            self.oracle.on_footprint(replica)?;
        }
        Ok(())
    }

    fn schedule_tick(&mut self, node: usize) {
        let this = &self.nodes[node];
        let Some(due_ms) = this.replica.as_ref().and_then(|replica| replica.next_timeout()) else { return };
        let due_us = this.due_us(due_ms);
        let life = this.life;
        if self.ticks[node].is_none_or(|known| due_us < known) {
            self.ticks[node] = Some(due_us);
            self.at(due_us.max(self.now_us + 1), Event::Tick { node, life });
        }
    }

    fn perform_one(&mut self, node: usize, output: Output) -> Result<(), String> {
        let correct = self.nodes[node].correct;
        let number = usize::from(self.nodes[node].number);
        match output {
            Output::Persist { id, record, sync } => {
                self.nodes[node].disk.write(record);
                if sync {
                    self.sync_disk(node, id);
                } else {
                    self.write_disk(node, id);
                }
            }
            Output::Sync(id) => self.sync_disk(node, id),
            Output::Send { to, message } => self.send(node, to, message)?,
            Output::Execute { sequence, body, digest, view } => {
                self.note(|| format!("{node} executes {sequence} of view {view}: {digest:?}"));
                let this = &mut self.nodes[node];
                if correct && !this.disk.has_durable_body(this.epoch(), sequence, &digest) {
                    return Err(format!("node {node} executes {sequence} without a durable body"));
                }
                // What waits can have been fetched meanwhile.
                let expected = this.to_execute.back().map_or(0, |last| last.0).max(this.ledger.height()) + 1;
                if correct && sequence > expected {
                    return Err(format!("node {node} executes {sequence} after {}", expected - 1));
                }
                this.to_execute.push_back((sequence, body));
                let life = this.life;
                // Where nobody lies, a node that will be rolled back has acknowledged what it executes, too.
                if correct || self.plan.has_three() {
                    self.oracle.on_execute(sequence, digest)?;
                }
                let longest = self.as_healed(self.plan.nodes[number].execution_us_max);
                let delay = self.random.between(0, longest);
                self.after(delay, Event::Execute { node, life });
            }
            Output::Stable(certificate) => self.keep_stable(node, certificate)?,
            Output::NeedSync { certificate, candidates, .. } => self.fetch_blocks(node, &certificate, &candidates)?,
            Output::Evidence(evidence) => {
                self.note(|| format!("{node} has evidence against {}", evidence.replica));
                self.count("core: evidence");
                if let Some(config) = self.nodes[node].config.as_ref().filter(|_| correct) {
                    self.oracle.on_evidence(&evidence, config)?;
                }
            }
            Output::Diverged { certificate, .. } if correct => {
                return Err(format!("node {node} diverges at {}", certificate.checkpoint.height));
            }
            Output::Diverged { .. } => self.count("core: diverged"),
            Output::Forgotten { what, view, sequence } if correct => {
                return Err(format!("node {node} has forgotten {what} in view {view} at {sequence}"));
            }
            Output::Forgotten { .. } => self.count("core: forgotten"),
            Output::EpochEnded(_) => {}
            Output::Event(event) => self.on_note(node, event)?,
        }
        Ok(())
    }

    /// The disk syncs everything up to a record, one sync after the other.
    fn sync_disk(&mut self, node: usize, id: PersistId) {
        let number = usize::from(self.nodes[node].number);
        let longest = self.as_healed(self.plan.nodes[number].disk_us_max);
        let delay = self.random.between(1, longest);
        let this = &mut self.nodes[node];
        this.disk.busy_until = this.disk.busy_until.max(self.now_us) + delay;
        let at = this.disk.busy_until;
        let life = this.life;
        self.at(at, Event::Persisted { node, life, id });
    }

    /// The system takes everything up to a record, most often at once.
    fn write_disk(&mut self, node: usize, id: PersistId) {
        let busy = self.random.permille(100);
        let delay = if busy { self.nodes[node].disk.busy_until.saturating_sub(self.now_us) } else { WRITE_US };
        let life = self.nodes[node].life;
        self.after(delay, Event::Written { node, life, id });
    }

    /// How long something may take: once all has healed, no longer than is usual.
    pub(super) fn as_healed(&self, longest_us: u64) -> u64 {
        const USUAL_US: u64 = 20_000;
        if self.healed_at_us.is_some() { longest_us.min(USUAL_US) } else { longest_us }
    }

    fn keep_stable(&mut self, node: usize, certificate: Certificate) -> Result<(), String> {
        self.note(|| format!("{node} stable at {}", certificate.checkpoint.height));
        let this = &self.nodes[node];
        if this.correct {
            self.oracle.on_certificate(&certificate, &this.ledger)?;
        } else {
            let mind = self.mind_of(this.number);
            self.minds[mind].keep(&certificate);
        }
        self.nodes[node].stable = Some(certificate);
        Ok(())
    }

    fn on_note(&mut self, node: usize, event: Note) -> Result<(), String> {
        self.note(|| format!("{node} {event:?}"));
        match event {
            Note::ViewEntered { .. } => self.count("core: views entered"),
            Note::ViewWished { .. } => self.count("core: views wished"),
            Note::ViewChangeStarted { .. } => self.count("core: view changes"),
            Note::RecalledWithout { .. } => self.count("core: recalls without a peer"),
            Note::ProposalRefused { why, .. } => self.count(why),
            Note::SubmissionDropped { why, .. } => self.count(why),
            Note::PeerMisbehaved { peer, what } => {
                self.count(what);
                let this = &self.nodes[node];
                let blamed = this.number_of(peer);
                if this.correct && blamed.is_some_and(|peer| self.plan.is_correct(peer)) {
                    return Err(format!("node {node} blames correct {peer}: {what}"));
                }
            }
            Note::ShellMisbehaved(what) if self.nodes[node].correct => return Err(format!("node {node}: {what}")),
            Note::ShellMisbehaved(_) => {}
        }
        Ok(())
    }

    pub(super) fn execute(&mut self, node: usize) -> Result<(), String> {
        let interval = self.plan.checkpoint_interval;
        let this = &mut self.nodes[node];
        let Some((sequence, body)) = this.to_execute.pop_front() else { return Ok(()) };
        if sequence <= this.ledger.height() {
            return Ok(());
        }
        this.ledger.apply(body, interval);
        let block = this.ledger.block(sequence).ok_or("a block is missing after it was applied")?;
        let config = this.config.as_ref().ok_or("a replica without a configuration")?;
        let checkpoint = block.checkpoint.then(|| this.ledger.checkpoint(config, sequence)).flatten();
        if this.correct {
            if !this.ledger.follows_its_rules(sequence) {
                return Err(format!("node {node} executes a transaction at {sequence} that its rules do not know"));
            }
            self.oracle.on_effective(sequence, &block.effective)?;
            self.oracle.on_acknowledged(sequence, this.id(), this.incarnation, &block.effective);
        }
        let ends_epoch = block.next.is_some();
        self.input(node, Input::Executed { sequence, checkpoint, ends_epoch })
    }

    fn fetch_blocks(&mut self, node: usize, certificate: &Certificate, candidates: &[u8]) -> Result<(), String> {
        let height = certificate.checkpoint.height;
        let this = &mut self.nodes[node];
        if this.correct {
            self.oracle.on_foreign_certificate(certificate)?;
        }
        if this.syncing || candidates.is_empty() {
            return Ok(());
        }
        this.syncing = true;
        let life = this.life;
        let candidate = self.random.one_of(candidates);
        let Some(from) = self.nodes[node].number_of(candidate) else { return Ok(()) };
        let delay = self.random.between(1_000, 50_000);
        self.note(|| format!("{node} syncs to {height} from {from}"));
        self.count("core: syncs");
        self.after(delay, Event::Sync { node, life, from, height });
        Ok(())
    }

    /// Blocks come from another node, up to a certificate of the epoch that this one is in, and are verified.
    pub(super) fn sync(&mut self, node: usize, from: u8, height: Sequence) -> Result<(), String> {
        self.nodes[node].syncing = false;
        let this = &self.nodes[node];
        let epoch = this.epoch();
        let source = &self.nodes[usize::from(from)];
        let withholds = [Behaviour::Silent, Behaviour::Withholding].iter().any(|it| self.plan.behaves(from, *it));
        let reachable = source.up && !withholds && self.are_linked(this.number, from) && from != this.number;
        let newest = source.stable.as_ref().filter(|stable| stable.checkpoint.epoch == epoch);
        let certificate = source.ended.get(&epoch).or(newest).filter(|_| reachable).cloned();
        let certificate = certificate.filter(|certificate| certificate.checkpoint.height >= height);
        if let Some(certificate) = certificate
            && self.take_blocks(node, from, &certificate)
        {
            let this = &self.nodes[node];
            if this.replica.is_none() {
                return self.observe(node, certificate);
            }
            let origins = this.ledger.origins();
            let executed = this.ledger.height();
            let ends_epoch = this.ledger.ends_epoch();
            return self.input(node, Input::Synced { certificate, origins, executed, ends_epoch });
        }
        self.learn_membership(node);
        Ok(())
    }

    /// Applies another node's blocks if they fit the certificate.
    fn take_blocks(&mut self, node: usize, from: u8, certificate: &Certificate) -> bool {
        let target = certificate.checkpoint.height;
        let interval = self.plan.checkpoint_interval;
        let own = self.nodes[node].ledger.height();
        let source = &self.nodes[usize::from(from)];
        let mut bodies: Vec<Bytes> = source
            .ledger
            .blocks()
            .iter()
            .take(target as usize)
            .skip(own as usize)
            .map(|block| block.body.clone())
            .collect();
        let lies =
            [Behaviour::Lying, Behaviour::Stale, Behaviour::Mutating].iter().any(|it| self.plan.behaves(from, *it));
        if let Some(last) = bodies.last_mut().filter(|_| lies && self.random.permille(500)) {
            *last = Body { proposed_time_ms: 1, ..Body::default() }.to_bytes();
        }
        let this = &mut self.nodes[node];
        bodies.into_iter().for_each(|body| this.ledger.apply(body, interval));
        let Some(config) = this.config.clone().or_else(|| Some(self.plan.config(0))) else { return false };
        let fits = this.ledger.checkpoint(&config, target).as_ref() == Some(&certificate.checkpoint)
            && self.oracle.on_foreign_certificate(certificate).is_ok();
        if fits {
            this.fetched = this.fetched.max(target);
        } else {
            this.ledger.truncate(own);
            self.count("attack: bodies that do not fit a certificate");
        }
        fits
    }

    /// A node without a replica has come nearer to the epoch that it is to vote in.
    fn observe(&mut self, node: usize, certificate: Certificate) -> Result<(), String> {
        let this = &mut self.nodes[node];
        let height = this.ledger.height();
        if this.ledger.ends_epoch() && certificate.checkpoint.height == height {
            this.ended.insert(certificate.checkpoint.epoch, certificate.clone());
        }
        this.stable = Some(certificate);
        if this.ledger.membership().epoch == self.epoch {
            self.count("core: newcomers");
            self.begin_epoch(node)?;
        }
        self.learn_membership(node);
        Ok(())
    }

    /// A node submits an envelope, if it can.
    pub(super) fn submit(&mut self, node: usize, entry: Option<LedgerEntry>) -> Result<bool, String> {
        let this = &mut self.nodes[node];
        let room = this.replica.as_ref().map_or(0, |replica| replica.room());
        if room == 0 || self.plan.behaves(this.number, Behaviour::Silent) {
            return Ok(false);
        }
        let newest = this.config.as_ref().is_some_and(|config| config.rules == Rules::NEWEST);
        let entry = entry.or_else(|| (newest && self.random.permille(200)).then(newer_entry));
        if entry.as_ref().is_some_and(|entry| !Rules::FIRST.allow(entry)) {
            self.count("requests by newer rules");
        }
        let this = &mut self.nodes[node];
        let Some(envelope) = this.next_envelope(entry, self.plan.real_keys) else { return Ok(false) };
        self.count("requests");
        self.input(node, Input::Submit(envelope))?;
        Ok(true)
    }
}
