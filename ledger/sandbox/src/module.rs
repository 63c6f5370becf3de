//! This module loads contracts and calls their hooks, independently of the runtime that executes them.

use crate::hook::Subject;
use crate::{Batch, Call, Decision, Delivery, Hook, LoadError, Permission, Record, Run, Runtime, State, Verdict};
use crate::{MODULE_BYTES_MAX, wasmi2};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use waybill_types::Digest;

/// The modules in use, so that all partitions of a topic share one compilation.
static LOADED: Mutex<BTreeMap<(Runtime, Digest), Weak<Loaded>>> = Mutex::new(BTreeMap::new());

/// A compiled contract, which is freed with its last clone. A hook that the contract does not export allows everything,
/// and each call starts with fresh memory.
#[derive(Clone, derive_more::Debug)]
#[debug("Module({:?}, {:?})", self.runtime(), self.hash())]
pub struct Module(Arc<Loaded>);

struct Loaded {
    hash: Digest,
    bytes: Box<[u8]>,
    code: Code,
}

enum Code {
    Wasmi2(wasmi2::Code),
}

impl Module {
    /// Validates and compiles `bytes`, unless the same module is already in use.
    pub fn load(runtime: Runtime, bytes: &[u8]) -> Result<Module, LoadError> {
        if bytes.len() > MODULE_BYTES_MAX {
            return Err(LoadError::TooLarge(bytes.len()));
        }
        if !bytes.starts_with(b"\0asm") {
            return Err(LoadError::NotWasm);
        }
        let hash = crate::hash(bytes);
        if let Some(module) = Module::in_use(runtime, hash) {
            return Ok(module);
        }
        // Compiled outside the lock, so that other topics do not wait.
        let code = match runtime {
            Runtime::Wasmi2 => Code::Wasmi2(wasmi2::Code::compile(bytes)?),
        };
        let mut all = LOADED.lock();
        all.retain(|_, loaded| loaded.strong_count() > 0);
        let slot = all.entry((runtime, hash)).or_default();
        let loaded = slot.upgrade().unwrap_or_else(|| Arc::new(Loaded { hash, bytes: bytes.into(), code }));
        *slot = Arc::downgrade(&loaded);
        Ok(Module(loaded))
    }

    /// The module with this hash, if any part of the process holds it.
    pub fn in_use(runtime: Runtime, hash: Digest) -> Option<Module> {
        LOADED.lock().get(&(runtime, hash))?.upgrade().map(Module)
    }

    /// The SHA-256 of its bytes.
    pub fn hash(&self) -> Digest {
        self.0.hash
    }

    /// The bytes it was loaded from.
    pub fn bytes(&self) -> &[u8] {
        &self.0.bytes
    }

    /// The runtime that executes it.
    pub fn runtime(&self) -> Runtime {
        match self.0.code {
            Code::Wasmi2(_) => Runtime::Wasmi2,
        }
    }

    /// Whether it exports `hook`.
    pub fn has(&self, hook: Hook) -> bool {
        match &self.0.code {
            Code::Wasmi2(code) => code.has(hook),
        }
    }

    /// Asks whether a batch may be appended. State changes and events take effect whatever the verdict.
    pub fn on_produce(&self, call: &Call, batch: &Batch, state: &mut State) -> Run<Verdict> {
        self.run(Hook::OnProduce, call, Subject::Batch(batch), state)
    }

    /// Asks whether a person may release or reject a quarantined batch.
    pub fn on_decide(&self, call: &Call, decision: &Decision, state: &mut State) -> Run<Permission> {
        self.run(Hook::OnDecide, call, Subject::Decision(decision), state).map(Verdict::into_permission)
    }

    /// Asks whether an organisation may read a batch.
    pub fn on_fetch(&self, call: &Call, batch: &Batch, state: &State) -> Run<Permission> {
        self.run(Hook::OnFetch, call, Subject::Batch(batch), &mut state.clone()).map(Verdict::into_permission)
    }

    /// Reports a delivery.
    pub fn on_deliver(&self, call: &Call, delivery: &Delivery, state: &mut State) -> Run<()> {
        self.run(Hook::OnDeliver, call, Subject::Delivery(delivery), state).map(drop)
    }

    /// Starts `transform` for one batch.
    pub fn transform(&self) -> Pass {
        self.pass(Hook::Transform)
    }

    /// Starts `check` for one batch. It shares no state with `transform`, so receivers get the same result as the
    /// sender.
    pub fn check(&self) -> Pass {
        self.pass(Hook::Check)
    }

    fn run(&self, hook: Hook, call: &Call, subject: Subject, state: &mut State) -> Run<Verdict> {
        match &self.0.code {
            _ if !self.has(hook) => Run::free(Ok(Verdict::Allow)),
            Code::Wasmi2(code) => code.start(hook).on_ledger(call, subject, state),
        }
    }

    fn pass(&self, hook: Hook) -> Pass {
        Pass(self.has(hook).then(|| match &self.0.code {
            Code::Wasmi2(code) => Instance::Wasmi2(code.start(hook)),
        }))
    }
}

/// One hook's pass over the records of one batch. The records share the instance's memory and a reserve of fuel.
#[derive(derive_more::Debug)]
#[debug("Pass(..)")]
pub struct Pass(Option<Instance>);

enum Instance {
    Wasmi2(wasmi2::Instance),
}

impl Pass {
    /// Runs the hook on the batch's next record. Only `transform` can change the record, and only if it also allows it.
    pub fn run(&mut self, record: &mut Record) -> Run<Permission> {
        match &mut self.0 {
            None => Run::free(Ok(Permission::Allow)),
            Some(Instance::Wasmi2(instance)) => instance.on_record(record).map(Verdict::into_permission),
        }
    }
}
