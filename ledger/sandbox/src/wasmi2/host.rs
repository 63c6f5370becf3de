//! This module implements the host functions that a contract can import.
//!
//! Each function charges its fuel before it does its work.

use super::fields::Fields;
use super::limits::{self, Limiter};
use crate::{Event, Fault, Hook, REASON_BYTES_MAX, State, Verdict};
use bytes::Bytes;
use wasmi::{Error, Func, Memory, Store};

pub const OUT_OF_BOUNDS: Fault = Fault::Trap("memory access out of bounds");
/// The length that stands for null: -1 as an `i32`.
const NULL: u32 = u32::MAX;

type Caller<'a> = wasmi::Caller<'a, Host>;
/// Creates a host function in a store.
pub type Import = fn(&mut Store<Host>) -> Func;

/// The host's side of an instance.
pub struct Host {
    pub hook: Hook,
    pub memory: Option<Memory>,
    pub limiter: Limiter,
    pub fields: Fields,
    pub state: State,
    /// The state entries that writes have replaced, oldest first, for rolling back after a fault. Fuel bounds the
    /// length.
    pub undo: Vec<(Bytes, Bytes)>,
    pub verdict: Verdict,
    pub events: Vec<Event>,
}

impl Host {
    pub fn new(hook: Hook) -> Self {
        Host {
            hook,
            memory: None,
            limiter: Limiter::default(),
            fields: Fields::default(),
            state: State::default(),
            undo: Vec::new(),
            verdict: Verdict::Allow,
            events: Vec::new(),
        }
    }
}

pub fn import(space: &str, name: &str) -> Option<Import> {
    let import: Import = match name {
        "number" => |store| Func::wrap(store, number),
        "bytes" => |store| Func::wrap(store, bytes),
        "set" => |store| Func::wrap(store, set),
        "deny" => |store| Func::wrap(store, deny),
        "hold" => |store| Func::wrap(store, hold),
        "state_get" => |store| Func::wrap(store, state_get),
        "state_set" => |store| Func::wrap(store, state_set),
        "emit" => |store| Func::wrap(store, emit),
        _ => return None,
    };
    (space == "waybill").then_some(import)
}

fn number(mut caller: Caller, field: u32) -> Result<i64, Error> {
    charge(&mut caller, limits::FUEL_PER_HOST_CALL)?;
    Ok(caller.data().fields.number(field)?)
}

fn bytes(mut caller: Caller, field: u32, out: u32, capacity: u32) -> Result<u32, Error> {
    charge(&mut caller, limits::FUEL_PER_HOST_CALL)?;
    let content = caller.data_mut().fields.string(field)?.clone();
    write(&mut caller, content, out, capacity)
}

fn set(mut caller: Caller, field: u32, at: u32, length: u32) -> Result<(), Error> {
    enter(&mut caller, "set", |hook| hook == Hook::Transform)?;
    let content = if length == NULL { None } else { Some(read(&mut caller, at, length)?) };
    Ok(caller.data_mut().fields.set(field, content)?)
}

fn deny(mut caller: Caller, at: u32, length: u32) -> Result<(), Error> {
    enter(&mut caller, "deny", |hook| hook != Hook::OnDeliver)?;
    let reason = reason(&read(&mut caller, at, length)?);
    caller.data_mut().verdict = Verdict::Deny(reason);
    Ok(())
}

fn hold(mut caller: Caller, at: u32, length: u32, timeout_ms: u64) -> Result<(), Error> {
    enter(&mut caller, "hold", |hook| hook == Hook::OnProduce)?;
    let reason = reason(&read(&mut caller, at, length)?);
    caller.data_mut().verdict = Verdict::Hold { reason, timeout_ms };
    Ok(())
}

fn state_get(mut caller: Caller, key: u32, key_length: u32, out: u32, capacity: u32) -> Result<u32, Error> {
    enter(&mut caller, "state_get", |hook| is_ordered(hook) || hook == Hook::OnFetch)?;
    let key = read(&mut caller, key, key_length)?;
    let value = caller.data().state.get(&key).cloned();
    write(&mut caller, value, out, capacity)
}

fn state_set(mut caller: Caller, key: u32, key_length: u32, value: u32, value_length: u32) -> Result<(), Error> {
    enter(&mut caller, "state_set", is_ordered)?;
    let key = read(&mut caller, key, key_length)?;
    let value = read(&mut caller, value, value_length)?;
    let host = caller.data_mut();
    host.state.admit(&key, &value)?;
    let old = host.state.replace(&key, value);
    host.undo.push((key, old));
    Ok(())
}

fn emit(mut caller: Caller, name: u32, name_length: u32, data: u32, data_length: u32) -> Result<(), Error> {
    enter(&mut caller, "emit", is_ordered)?;
    if caller.data().events.len() == limits::EVENTS {
        return Err(Fault::Limit("events").into());
    }
    let name = text(&read(&mut caller, name, name_length)?, limits::EVENT_NAME_BYTES);
    let data = text(&read(&mut caller, data, data_length)?, limits::EVENT_DATA_BYTES);
    caller.data_mut().events.push(Event { name, data });
    Ok(())
}

/// Whether every replica runs the hook at the same place in the ledger.
fn is_ordered(hook: Hook) -> bool {
    matches!(hook, Hook::OnProduce | Hook::OnDecide | Hook::OnDeliver)
}

fn enter(caller: &mut Caller, function: &'static str, is_allowed: fn(Hook) -> bool) -> Result<(), Error> {
    charge(caller, limits::FUEL_PER_HOST_CALL)?;
    if is_allowed(caller.data().hook) { Ok(()) } else { Err(Fault::Forbidden(function).into()) }
}

fn charge(caller: &mut Caller, fuel: u64) -> Result<(), Error> {
    let left = caller.get_fuel()?.checked_sub(fuel).ok_or(Fault::OutOfFuel)?;
    caller.set_fuel(left)
}

/// Charges for a range of the contract's memory, and returns it.
fn span<'a>(caller: &'a mut Caller, at: u32, length: usize) -> Result<&'a mut [u8], Error> {
    charge(caller, (length / limits::HOST_BYTES_PER_FUEL) as u64)?;
    let memory = caller.data().memory.ok_or(Fault::Trap("the module exports no `memory`"))?;
    let rest = memory.data_mut(caller).get_mut(at as usize..);
    Ok(rest.and_then(|rest| rest.get_mut(..length)).ok_or(OUT_OF_BOUNDS)?)
}

fn read(caller: &mut Caller, at: u32, length: u32) -> Result<Bytes, Error> {
    Ok(Bytes::copy_from_slice(span(caller, at, length as usize)?))
}

/// Copies as much as fits, and returns the whole length.
fn write(caller: &mut Caller, content: Option<Bytes>, out: u32, capacity: u32) -> Result<u32, Error> {
    let Some(content) = content else { return Ok(NULL) };
    let length = content.len().min(capacity as usize);
    span(caller, out, length)?.copy_from_slice(&content[..length]);
    Ok(content.len() as u32)
}

pub fn reason(bytes: &[u8]) -> String {
    text(bytes, REASON_BYTES_MAX)
}

/// Converts bytes to a single line of at most `bytes_max` bytes, because these texts end up in logs and terminals.
fn text(bytes: &[u8], bytes_max: usize) -> String {
    // Three more bytes complete a character that starts before the limit.
    let head = &bytes[..bytes.len().min(bytes_max + 3)];
    let mut text = String::from_utf8_lossy(head).replace(char::is_control, " ");
    while text.len() > bytes_max {
        text.pop();
    }
    text
}

impl wasmi::errors::HostError for Fault {}

impl From<Fault> for Error {
    fn from(fault: Fault) -> Self {
        Error::host(fault)
    }
}
