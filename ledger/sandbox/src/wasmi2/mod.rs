//! This module implements the runtime `wasmi-2.0.6`.
//!
//! It is frozen, because everything in it decides outcomes on ledgers.

mod fields;
mod host;
mod limits;
mod screen;

use crate::hook::Subject;
use crate::{Call, Fault, HEADERS_MAX, Hook, LoadError, Record, Run, State, Verdict};
use fields::Fields;
use host::{Host, Import};
use std::mem;
use std::panic::catch_unwind;
use wasmi::{CompilationMode, Config, Engine, Extern, ExternType, Store, TrapCode, TypedFunc};

/// A compiled module. Each has its own engine, because an engine never frees code.
pub struct Code {
    module: wasmi::Module,
    imports: Vec<Import>,
    hooks: Vec<Hook>,
}

impl Code {
    pub fn compile(bytes: &[u8]) -> Result<Code, LoadError> {
        screen::screen(bytes)?;
        // A module that triggers a bug in the translator must not stop the ledger on which it is installed.
        let module = catch_unwind(|| wasmi::Module::new(&Engine::new(&config()), bytes).map_err(invalid))
            .unwrap_or_else(|_| Err(invalid("the interpreter cannot translate it")))?;
        let imports = module.imports().map(|import| {
            let space = import.module();
            let name = import.name();
            host::import(space, name).ok_or_else(|| LoadError::UnknownImport(format!("{space:.64}.{name:.64}")))
        });
        let imports = imports.collect::<Result<_, _>>()?;
        let mut hooks = Vec::new();
        for hook in Hook::ALL {
            match module.get_export(hook.name()) {
                None => {}
                Some(ExternType::Func(ty)) if ty.params().is_empty() && ty.results().is_empty() => hooks.push(hook),
                Some(_) => return Err(invalid(format!("`{hook}` must be a function without parameters or results"))),
            }
        }
        let first = *hooks.first().ok_or(LoadError::NoHook)?;
        let code = Code { module, imports, hooks };
        // Use a fixed message, because wasmi's own contains identifiers that differ between processes.
        let misfit = "an import has the wrong type, or a segment does not fit its memory or table";
        code.instantiate(first).map_err(|_| invalid(misfit))?;
        Ok(code)
    }

    pub fn has(&self, hook: Hook) -> bool {
        self.hooks.contains(&hook)
    }

    /// A fresh instance for a hook that the module has.
    pub fn start(&self, hook: Hook) -> Instance {
        self.instantiate(hook).expect("the module was instantiated when it was loaded")
    }

    fn instantiate(&self, hook: Hook) -> Result<Instance, wasmi::Error> {
        let mut store = Store::new(self.module.engine(), Host::new(hook));
        store.limiter(|host| &mut host.limiter);
        let imports: Vec<Extern> = self.imports.iter().map(|import| import(&mut store).into()).collect();
        let instance = wasmi::Instance::new(&mut store, &self.module, &imports)?;
        store.data_mut().memory = instance.get_memory(&store, "memory");
        let entry = instance.get_typed_func(&store, hook.name())?;
        Ok(Instance { store, entry, fuel: limits::FUEL })
    }
}

/// Configures the engine. WebAssembly features are not restricted here, because `screen` has already checked them, more
/// strictly than wasmi's default.
fn config() -> Config {
    let mut config = Config::default();
    config
        // Lazy compilation charges fuel to the first call, so a restarted replica would count fuel differently.
        .compilation_mode(CompilationMode::Eager)
        .consume_fuel(true)
        .ignore_custom_sections(true)
        .set_max_recursion_depth(limits::CALL_DEPTH)
        .set_max_stack_height(limits::STACK_BYTES)
        .set_max_cached_stacks(0);
    config
}

fn invalid(error: impl ToString) -> LoadError {
    LoadError::Invalid(host::reason(error.to_string().as_bytes()))
}

/// A module's memory and globals, ready to run one hook.
pub struct Instance {
    store: Store<Host>,
    entry: TypedFunc<(), ()>,
    /// The remaining fuel.
    fuel: u64,
}

impl Instance {
    pub fn on_ledger(mut self, call: &Call, subject: Subject, state: &mut State) -> Run<Verdict> {
        let host = self.store.data_mut();
        host.fields = Fields::of_call(call, subject);
        mem::swap(&mut host.state, state);
        let run = self.call();
        let host = self.store.data_mut();
        mem::swap(&mut host.state, state);
        if run.result.is_err() {
            for (key, value) in host.undo.drain(..).rev() {
                state.replace(&key, value);
            }
        }
        run
    }

    pub fn on_record(&mut self, record: &mut Record) -> Run<Verdict> {
        if record.headers.len() > HEADERS_MAX {
            return Run::free(Err(Fault::Limit("headers")));
        }
        let size = record.size_bytes();
        let reserve = self.fuel;
        self.fuel += limits::FUEL_PER_RECORD + limits::FUEL_PER_RECORD_BYTE * size as u64;
        self.fuel += limits::FUEL_PER_HEADER * record.headers.len() as u64;
        let host = self.store.data_mut();
        host.limiter.make_room_for(size);
        host.fields = Fields::of_record(record);
        let run = self.call();
        // A record must not depend on fuel left over by earlier ones: compaction may remove those before a receiver
        // checks the batch.
        self.fuel = self.fuel.min(reserve);
        let host = self.store.data_mut();
        if host.hook == Hook::Transform && run.result == Ok(Verdict::Allow) {
            *record = mem::take(&mut host.fields).into_record();
        }
        run
    }

    fn call(&mut self) -> Run<Verdict> {
        self.store.set_fuel(self.fuel).expect("fuel is metered");
        let ended = self.entry.call(&mut self.store, ());
        let left = self.store.get_fuel().expect("fuel is metered");
        let fuel = mem::replace(&mut self.fuel, left) - left;
        let host = self.store.data_mut();
        let verdict = mem::replace(&mut host.verdict, Verdict::Allow);
        let events = mem::take(&mut host.events);
        match ended {
            Ok(()) => Run { result: Ok(verdict), events, fuel },
            Err(error) => Run { result: Err(fault(&error)), events: Vec::new(), fuel },
        }
    }
}

fn fault(error: &wasmi::Error) -> Fault {
    if let Some(fault) = error.downcast_ref::<Fault>() {
        return *fault;
    }
    match error.as_trap_code() {
        Some(TrapCode::OutOfSystemMemory) => limits::out_of_memory(),
        Some(TrapCode::OutOfFuel) => Fault::OutOfFuel,
        Some(TrapCode::StackOverflow) => Fault::Limit("the stack"),
        Some(TrapCode::GrowthOperationLimited) => Fault::Limit("memory"),
        Some(TrapCode::UnreachableCodeReached) => Fault::Trap("a panic or `unreachable`"),
        Some(TrapCode::MemoryOutOfBounds) => host::OUT_OF_BOUNDS,
        Some(TrapCode::IntegerDivisionByZero) => Fault::Trap("division by zero"),
        Some(TrapCode::IntegerOverflow) => Fault::Trap("integer overflow"),
        _ => Fault::Trap("an invalid table access or indirect call"),
    }
}
