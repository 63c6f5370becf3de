//! Runs a topic's WebAssembly contract on one partition.
//!
//! This module keeps the contract's code, its state, and the batches that it quarantines.
//!
//! ```text
//! Config names a hash ──▶ LoadContract brings the module ──▶ hooks run
//! ```
//!
//! Between the first two steps, batches are rejected and must be sent again. That way no outcome depends on anything
//! outside this ledger, and a replica never waits for a module during execution.

use super::Call;
use super::notice::{Notice, NoticeKind};
use super::quarantine::{
    DECISION_REASON_BYTES_MAX, QUARANTINE_MAX_MS, QUARANTINED_PER_ORGANISATION_MAX, Quarantine, QuarantinedBatch,
};
use super::rights::Rights;
use crate::batch_entry::BatchEntry;
use bytes::Bytes;
use std::collections::BTreeMap;
use waybill_sandbox::{self as sandbox, Decision, Delivery, Hook, Module, Permission, Run, State, Verdict};
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::conditions::{Binding, Decide, Ruling, Runtime};
use waybill_types::digest::Hasher;
use waybill_types::entry::{Config, SendEntry};
use waybill_types::{Digest, Offset, OrgId, Rejection};

/// The state that persists between blocks. Clones are cheap.
#[derive(Clone, Debug, Default)]
pub(crate) struct Custom {
    /// The module that the configuration names, once it is loaded.
    pub module: Option<Module>,
    pub quarantine: Quarantine,
    state: State,
    /// The fuel used so far, for observation only. It is in neither the state root nor a snapshot, and differs between
    /// replicas.
    pub fuel: Fuel,
}

/// The fuel that a contract's hooks have used in the execution of blocks since this process opened the partition.
#[derive(Clone, Copy, Debug, Default)]
pub struct Fuel {
    /// The total fuel of all calls.
    pub used: u64,
    /// The number of hook calls.
    pub calls: u64,
}

/// Why a contract does not currently let an organisation fetch a batch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FetchDenied {
    /// The module is not loaded yet. This is temporary.
    #[error("the topic's contract is not loaded yet")]
    NotLoaded,
    /// `on_fetch` denied the fetch, or faulted.
    #[error("{0}")]
    Because(String),
}

impl Custom {
    pub fn is_empty(&self) -> bool {
        self.module.is_none() && self.state.is_empty() && self.quarantine.first().is_none()
    }

    pub fn root(&mut self) -> Digest {
        let module = self.module.as_ref().map(|module| (module.runtime(), module.hash()));
        Hasher::digest(b"waybill-custom-v1", &(module, (self.state.root(), self.quarantine.clone())).to_bytes())
    }

    /// A new version of a contract inherits its state. Quarantines survive any change of contract.
    pub fn rebind(&mut self, before: Option<&Binding>, after: Option<&Binding>) {
        if before != after {
            self.module = None;
        }
        if before.map(|bound| &bound.name) != after.map(|bound| &bound.name) {
            self.state = State::default();
        }
    }

    /// Any node may submit the module, since it is checked against the configured hash.
    pub fn load(&mut self, config: &Config, bytes: &[u8]) -> Result<(), Rejection> {
        if self.module.is_some() {
            return Err(Rejection::AlreadyRecorded);
        }
        let bound = config.conditions.contract.as_ref().filter(|bound| bound.module == sandbox::hash(bytes));
        let module = bound.and_then(|bound| Module::load(bound.runtime, bytes).ok());
        self.module = Some(module.ok_or(Rejection::Invalid)?);
        Ok(())
    }

    pub fn may_fetch(&self, config: &Config, org: &OrgId, entry: &BatchEntry, now_ms: u64) -> Result<(), FetchDenied> {
        let Some(module) = self.in_force(config).map_err(|_| FetchDenied::NotLoaded)? else { return Ok(()) };
        let batch = batch(entry.base_offset, &entry.sender, &entry.send);
        match module.on_fetch(&context(config, org, now_ms), &batch, &self.state).result {
            Ok(Permission::Allow) => Ok(()),
            Ok(Permission::Deny(reason)) => Err(FetchDenied::Because(reason)),
            Err(fault) => Err(FetchDenied::Because(failure(fault))),
        }
    }

    fn in_force(&self, config: &Config) -> Result<Option<Module>, Rejection> {
        config.conditions.contract.as_ref().map(|_| self.module.clone().ok_or(Rejection::ContractChanged)).transpose()
    }
}

/// What hooks have done in the current block.
#[derive(Debug, Default)]
pub(super) struct InBlock {
    pub notices: Vec<Notice>,
    /// A hook that has faulted is not run again for that organisation in this block, so an endless loop uses up its
    /// fuel only once.
    failures: BTreeMap<(u8, OrgId), String>,
}

/// Runs the contract's hooks for one entry.
pub(super) struct Hooks<'a> {
    pub custom: &'a mut Custom,
    pub block: &'a mut InBlock,
    pub config: &'a Config,
    pub call: &'a Call,
    pub rights: &'a Rights,
}

impl Hooks<'_> {
    /// Runs `on_produce` for a batch that has passed every other check. The batch is appended if this succeeds.
    /// For a manifest, `size_bytes` is that of its file.
    pub fn produce(mut self, send: &SendEntry, size_bytes: u64) -> Result<(), Rejection> {
        let module = self.custom.in_force(self.config)?;
        let declared = send.declaration.as_ref().map(|declared| (declared.module, declared.runtime));
        if declared != module.as_ref().map(|module| (module.hash(), module.runtime())) {
            return Err(Rejection::ContractChanged);
        }
        let Some(module) = module else { return Ok(()) };
        let first = self.call.next_offset;
        let sender = &self.rights.org;
        let batch = sandbox::Batch { size_bytes, ..batch(first, sender, send) };
        let verdict = if self.custom.quarantine.are_full_for(sender) {
            Err(format!(
                "{QUARANTINED_PER_ORGANISATION_MAX} batches of {sender} are held: release or reject some first"
            ))
        } else {
            self.run(Hook::OnProduce, |context, state| module.on_produce(context, &batch, state))
        };
        match verdict {
            Ok(Verdict::Allow) => {}
            Ok(Verdict::Hold { reason, timeout_ms }) => {
                let last = first + Offset::from(send.record_count) - 1;
                let deadline_ms = self.call.time_ms.saturating_add(timeout_ms.min(QUARANTINE_MAX_MS));
                self.note(NoticeKind::Quarantined { first, last, reason: reason.clone(), deadline_ms });
                let quarantined =
                    QuarantinedBatch { last, sender: sender.clone(), producer: batch.principal, reason, deadline_ms };
                self.custom.quarantine.insert(first, quarantined);
            }
            Ok(Verdict::Deny(reason)) | Err(reason) => {
                self.note(NoticeKind::Denied { commitment: send.commitment, reason });
                return Err(Rejection::ContractDenied);
            }
        }
        Ok(())
    }

    /// Notifies the contract of a recorded `Receive`. The hook cannot undo it.
    pub fn deliver(mut self, first: Offset, last: Offset) {
        if let Some(module) = self.custom.module.clone() {
            _ = self
                .run(Hook::OnDeliver, |context, state| module.on_deliver(context, &Delivery { first, last }, state));
        }
    }

    /// Ends a quarantine. Expiry bypasses the contract, so no contract can quarantine a batch forever.
    pub fn decide(mut self, decide: &Decide) -> Result<(), Rejection> {
        let expires = decide.ruling == Ruling::Expire;
        if decide.reason.len() > if expires { 0 } else { DECISION_REASON_BYTES_MAX } {
            return Err(Rejection::Invalid);
        }
        let is_in_time = |quarantined: &&QuarantinedBatch| expires == (self.call.time_ms >= quarantined.deadline_ms);
        let quarantined =
            self.custom.quarantine.get(decide.offset).filter(is_in_time).ok_or(Rejection::NotHeld)?.clone();
        if !expires {
            self.may_decide(decide, &quarantined)?;
        }
        let first = decide.offset;
        let last = quarantined.last;
        let reason = decide.reason.clone();
        self.custom.quarantine.remove(first);
        self.note(match decide.ruling {
            Ruling::Release => NoticeKind::Released { first, last, reason },
            Ruling::Reject => NoticeKind::Rejected { first, last, reason },
            Ruling::Expire => NoticeKind::Rejected { first, last, reason: "the deadline has passed".into() },
        });
        Ok(())
    }

    /// `on_decide` chooses which of the topic's parties may decide. Without that hook, only the owner may.
    fn may_decide(&mut self, decide: &Decide, quarantined: &QuarantinedBatch) -> Result<(), Rejection> {
        let module = match self.custom.in_force(self.config)?.filter(|module| module.has(Hook::OnDecide)) {
            Some(module) if self.rights.reads || self.rights.writes => module,
            None if self.rights.org == self.config.owner => return Ok(()),
            _ => return Err(Rejection::NotAuthorised),
        };
        let decision = Decision {
            offset: decide.offset,
            sender: quarantined.sender.as_str(),
            producer: quarantined.producer,
            principal: decide.principal,
            release: decide.ruling == Ruling::Release,
        };
        match self.run(Hook::OnDecide, |context, state| module.on_decide(context, &decision, state)) {
            Ok(Permission::Allow) => Ok(()),
            Ok(Permission::Deny(reason)) | Err(reason) => {
                self.note(NoticeKind::DecisionDenied { first: decide.offset, reason });
                Err(Rejection::ContractDenied)
            }
        }
    }

    fn run<T>(&mut self, hook: Hook, run: impl FnOnce(&sandbox::Call, &mut State) -> Run<T>) -> Result<T, String> {
        let caller = (hook as u8, self.rights.org.clone());
        if let Some(reason) = self.block.failures.get(&caller) {
            return Err(reason.clone());
        }
        let Run { result, events, fuel } =
            run(&context(self.config, &self.rights.org, self.call.time_ms), &mut self.custom.state);
        let Fuel { used, calls } = self.custom.fuel;
        self.custom.fuel = Fuel { used: used.saturating_add(fuel), calls: calls + 1 };
        events.into_iter().for_each(|event| self.note(NoticeKind::Emitted(event)));
        result.map_err(failure).inspect_err(|reason| {
            self.note(NoticeKind::Failed { reason: reason.clone() });
            self.block.failures.insert(caller, reason.clone());
        })
    }

    fn note(&mut self, kind: NoticeKind) {
        let Call { height, time_ms, .. } = *self.call;
        self.block.notices.push(Notice { height, time_ms, org: self.rights.org.clone(), kind });
    }
}

fn failure(fault: sandbox::Fault) -> String {
    format!("the topic's contract has failed: {fault}")
}

fn context<'a>(config: &'a Config, org: &'a OrgId, time_ms: u64) -> sandbox::Call<'a> {
    sandbox::Call {
        topic: &config.topic,
        partition: config.ledger.partition,
        owner: config.owner.as_str(),
        org: org.as_str(),
        time_ms,
    }
}

fn batch<'a>(offset: Offset, sender: &'a OrgId, send: &SendEntry) -> sandbox::Batch<'a> {
    sandbox::Batch {
        offset,
        sender: sender.as_str(),
        principal: send.declaration.as_ref().map_or(Digest::ZERO, |declared| declared.principal),
        record_count: send.record_count,
        size_bytes: send.plain_bytes().into(),
        max_timestamp_ms: send.max_timestamp_ms,
    }
}

impl Codec for Custom {
    fn encode(&self, out: &mut Vec<u8>) {
        self.module.as_ref().map(|module| (module.runtime(), Bytes::copy_from_slice(module.bytes()))).encode(out);
        self.quarantine.encode(out);
        self.state.encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let module = Option::<(Runtime, Bytes)>::decode(input)?.map(|(runtime, bytes)| Module::load(runtime, &bytes));
        let module = module.transpose().map_err(|_| DecodeError::Invalid("a contract does not load"))?;
        Ok(Custom { module, quarantine: Codec::decode(input)?, state: Codec::decode(input)?, fuel: Fuel::default() })
    }
}
