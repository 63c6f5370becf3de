//! This module validates a contract before wasmi sees it.
//!
//! It also bounds the work that fuel does not meter, namely compiling and instantiating.

use super::{invalid, limits};
use crate::LoadError;
use wasmparser::{BinaryReaderError, ElementItems, FuncValidator, FunctionBody, Parser, Payload};
use wasmparser::{ValidPayload, Validator, ValidatorResources, WasmFeatures};

/// The WebAssembly features that rustc emits for integer code. Floats, SIMD, threads, tail calls and multiple results
/// are excluded.
const FEATURES: WasmFeatures = WasmFeatures::MUTABLE_GLOBAL
    .union(WasmFeatures::SIGN_EXTENSION)
    .union(WasmFeatures::BULK_MEMORY)
    .union(WasmFeatures::REFERENCE_TYPES);

pub fn screen(bytes: &[u8]) -> Result<(), LoadError> {
    let mut validator = Validator::new_with_features(FEATURES);
    let mut parser = Parser::new(0);
    parser.set_features(FEATURES);
    for payload in parser.parse_all(bytes) {
        let payload = payload?;
        section(&payload)?;
        if let ValidPayload::Func(next, body) = validator.payload(&payload)? {
            function(next.into_validator(Default::default()), &body)?;
        }
    }
    Ok(())
}

fn section(payload: &Payload) -> Result<(), LoadError> {
    match payload {
        Payload::StartSection { .. } => Err(invalid("it has a start function")),
        Payload::TypeSection(types) => {
            at_most(256, "types", types.count())?;
            let mut types = types.clone().into_iter_err_on_gc_types();
            types.try_for_each(|ty| at_most(32, "parameters of a function", ty?.params().len() as u64))
        }
        Payload::ImportSection(imports) => at_most(32, "imports", imports.count()),
        Payload::ExportSection(exports) => {
            at_most(32, "exports", exports.count())?;
            let mut exports = exports.clone().into_iter();
            exports.try_for_each(|export| at_most(128, "bytes in an export's name", export?.name.len() as u64))
        }
        Payload::FunctionSection(functions) => at_most(2048, "functions", functions.count()),
        Payload::GlobalSection(globals) => at_most(128, "globals", globals.count()),
        Payload::DataSection(segments) => at_most(128, "data segments", segments.count()),
        Payload::MemorySection(memories) => memories.clone().into_iter().try_for_each(|memory| {
            let what = "pages of initial memory: link it with a smaller stack, such as -zstack-size=16384";
            at_most(limits::MEMORY_BYTES as u64 >> 16, what, memory?.initial)
        }),
        Payload::TableSection(tables) => {
            at_most(1, "table", tables.count())?;
            let mut tables = tables.clone().into_iter();
            tables.try_for_each(|table| at_most(limits::TABLE_ELEMENTS as u64, "table elements", table?.ty.initial))
        }
        Payload::ElementSection(segments) => {
            at_most(4, "element segments", segments.count())?;
            segments.clone().into_iter().try_for_each(|segment| {
                let count = match segment?.items {
                    ElementItems::Functions(items) => items.count(),
                    ElementItems::Expressions(_, items) => items.count(),
                };
                at_most(limits::TABLE_ELEMENTS as u64, "table elements", count)
            })
        }
        _ => Ok(()),
    }
}

/// Validates a function, and limits its locals, operands and nesting. Translating one instruction can walk all
/// operands, and a few bytes can declare thousands of locals.
fn function(mut validator: FuncValidator<ValidatorResources>, body: &FunctionBody) -> Result<(), LoadError> {
    let mut reader = body.get_binary_reader();
    validator.read_locals(&mut reader)?;
    at_most(1024, "locals in a function", validator.len_locals())?;
    while !reader.eof() {
        let position = reader.original_position();
        validator.op(position, &reader.read_operator()?)?;
        at_most(128, "operands on the stack", validator.operand_stack_height())?;
        at_most(512, "nested blocks", validator.control_stack_height())?;
    }
    Ok(validator.finish(reader.original_position())?)
}

fn at_most(max: u64, what: &'static str, count: impl Into<u64>) -> Result<(), LoadError> {
    if count.into() <= max { Ok(()) } else { Err(LoadError::TooMany { what, max }) }
}

impl From<BinaryReaderError> for LoadError {
    fn from(error: BinaryReaderError) -> Self {
        invalid(error)
    }
}
