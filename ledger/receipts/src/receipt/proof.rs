//! This module writes and parses a [`Proof`] in a text receipt.

use super::text::{Lines, ParseError, base64, line};
use base64::{Engine, engine::general_purpose::STANDARD};
use waybill_ledger::evidence::Proof;
use waybill_types::{Digest, Signature};

/// No tree is higher than this.
const PATH_MAX: usize = 64;

pub(super) fn render(proof: &Proof, text: &mut String) {
    line(text, format_args!("entry {}", STANDARD.encode(&proof.leaf)));
    line(text, format_args!("signature {}", STANDARD.encode(proof.signature.0)));
    for digest in &proof.branch {
        line(text, format_args!("branch {}", STANDARD.encode(digest.0)));
    }
    line(text, format_args!("index {}", proof.index));
    for digest in &proof.path {
        line(text, format_args!("{}", STANDARD.encode(digest.0)));
    }
}

/// Parses a proof and the empty line after it.
pub(super) fn parse(lines: &mut Lines<'_>) -> Result<Proof, ParseError> {
    let leaf = lines.field("entry", "entry")?;
    let leaf = STANDARD.decode(leaf).map_err(|_| lines.expected("base64 of an entry"))?.into();
    let signature = lines.field("signature", "signature")?;
    let signature = Signature(base64(signature).ok_or_else(|| lines.expected("base64 of a signature"))?);
    let mut branch = Vec::new();
    while lines.peek()?.starts_with("branch ") && branch.len() < PATH_MAX {
        let digest = lines.field("branch", "branch")?;
        branch.push(Digest(base64(digest).ok_or_else(|| lines.expected("base64 of a digest"))?));
    }
    let index = lines.number("index", "index and its number")?;
    let mut path = Vec::new();
    while !lines.peek()?.is_empty() && path.len() < PATH_MAX {
        path.push(Digest(base64(lines.next()?).ok_or_else(|| lines.expected("base64 of a digest"))?));
    }
    lines.empty()?;
    Ok(Proof { leaf, signature, branch, index, path })
}
