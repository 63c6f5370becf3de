//! This module finds where a rejected contract uses floating point.
//!
//! The result is only advice for the contract's author: no replica runs this code.

use std::collections::BTreeMap;
use wasmparser::{BinaryReaderError, ExternalKind, FunctionBody, KnownCustom, Name, Parser, Payload, TypeRef, ValType};

/// How many functions the advice names. Parsing or printing a single float pulls in dozens of them.
const NAMED_MAX: usize = 3;
const NAME_CHARS_MAX: usize = 120;

/// Says which functions use floating point, and what to do. `None` if the module is malformed, or has no floats.
pub fn explain_floats(bytes: &[u8]) -> Option<String> {
    let Survey { mut users, names, has_other_use } = survey(bytes).ok()?;
    // The author's own functions come first.
    let is_library = |name: &&str| {
        ["core", "alloc", "compiler_builtins"].iter().any(|it| name.contains(&format!("{}{it}", it.len())))
    };
    users.sort_by_key(|index| names.get(index).is_none_or(is_library));
    let name = |index: &u32| match names.get(index) {
        Some(name) => {
            let name = format!("{:#}", rustc_demangle::demangle(name)).replace(char::is_control, " ");
            format!("`{name:.NAME_CHARS_MAX$}`")
        }
        None => format!("number {index}"),
    };
    let named = users.iter().take(NAMED_MAX).map(name).collect::<Vec<_>>().join(", ");
    let place = match users.len() {
        0 if has_other_use => "a global or a type".into(),
        0 => return None,
        1 => format!("function {named}"),
        2..=NAMED_MAX => format!("functions {named}"),
        count => format!("functions {named} and {} more", count - NAMED_MAX),
    };
    let lacks_names = users.first().is_some_and(|index| !names.contains_key(index));
    Some(format!(
        "contracts cannot use floating point, and this module does in {place}. Replace f32 and f64 with integers, such as \
         amounts in cents, and avoid crates that parse or print floats, as most JSON crates do{}",
        if lacks_names { ". To see the names of functions, build it without stripping" } else { "" }
    ))
}

#[derive(Default)]
struct Survey<'a> {
    /// The indices of the functions with a float in their signature, locals or code.
    users: Vec<u32>,
    names: BTreeMap<u32, &'a str>,
    has_other_use: bool,
}

fn survey(bytes: &[u8]) -> Result<Survey<'_>, BinaryReaderError> {
    let mut survey = Survey::default();
    let mut float_types = Vec::new();
    let mut type_of_function = Vec::new();
    let mut next = 0;
    for payload in Parser::new(0).parse_all(bytes) {
        match payload? {
            Payload::TypeSection(types) => {
                for ty in types.into_iter_err_on_gc_types() {
                    float_types.push(ty.map(|ty| ty.params().iter().chain(ty.results()).any(is_float))?);
                }
                survey.has_other_use |= float_types.contains(&true);
            }
            Payload::ImportSection(imports) => {
                for import in imports {
                    if let TypeRef::Func(ty) = import?.ty {
                        type_of_function.push(ty);
                        next += 1;
                    }
                }
            }
            Payload::FunctionSection(functions) => type_of_function.extend(functions.into_iter().map_while(Result::ok)),
            Payload::GlobalSection(globals) => {
                survey.has_other_use |=
                    globals.into_iter().map_while(Result::ok).any(|it| is_float(&it.ty.content_type));
            }
            Payload::ExportSection(exports) => {
                let functions = exports.into_iter().map_while(Result::ok).filter(|it| it.kind == ExternalKind::Func);
                survey.names.extend(functions.map(|export| (export.index, export.name)));
            }
            Payload::CodeSectionEntry(body) => {
                let in_signature = type_of_function.get(next as usize).and_then(|ty| float_types.get(*ty as usize));
                if in_signature == Some(&true) || has_floats(&body)? {
                    survey.users.push(next);
                }
                next += 1;
            }
            Payload::CustomSection(section) => {
                let KnownCustom::Name(parts) = section.as_known() else { continue };
                for part in parts.map_while(Result::ok) {
                    if let Name::Function(names) = part {
                        survey.names.extend(names.into_iter().map_while(Result::ok).map(|it| (it.index, it.name)));
                    }
                }
            }
            _ => {}
        }
    }
    Ok(survey)
}

fn has_floats(body: &FunctionBody) -> Result<bool, BinaryReaderError> {
    let mut locals = body.get_locals_reader()?.into_iter().map_while(Result::ok);
    // wasmparser does not classify its operators, but every floating-point operator has the type in its name.
    let mut operators = body.get_operators_reader()?.into_iter().map_while(Result::ok).map(|it| format!("{it:?}"));
    Ok(locals.any(|(_, ty)| is_float(&ty)) || operators.any(|name| name.contains("F32") || name.contains("F64")))
}

fn is_float(ty: &ValType) -> bool {
    matches!(ty, ValType::F32 | ValType::F64)
}

#[cfg(test)]
mod tests {
    use crate::{Module, Runtime};

    #[test]
    fn a_refusal_names_the_functions_with_floats() {
        for (part, words) in [
            ("(func $_ZN8contract5price17h0123456789abcdefE (param f64))", "function `contract::price`. Replace f32"),
            (r#"(func (export "check") (drop (f32.const 1)))"#, "function `check`."),
            ("(func (local f64))", "function number 2."),
            ("(func (local f64))", "without stripping"),
            ("(func $_ZN4core3fmtE (local f32)) (func $own (local f32))", "functions `own`, `core::fmt`."),
            (&"(func (local f32))".repeat(5), "number 4 and 2 more."),
            (r#"(func (export "a\nb") (local f32))"#, "`a b`"),
            ("(global f64 (f64.const 1))", "a global"),
            ("(func (return_call 1))", "tail calls"),
        ] {
            let text = format!(r#"(module (import "waybill" "deny" (func (param i32 i32))) (func $integers) {part})"#);
            let bytes = wat::parse_str(text).unwrap();
            let said = Module::load(Runtime::Wasmi2, &bytes).unwrap_err().explain(&bytes);
            assert!(said.contains(words), "{part}: {said}");
        }
    }
}
