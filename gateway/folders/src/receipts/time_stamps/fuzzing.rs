//! Defines the fuzz target for the answers of a time-stamping authority. This module is not part of the API.

use super::query::Query;
use super::trust::verify;
use rustls::pki_types::CertificateDer;
use waybill_types::Digest;
use waybill_types::fuzzing::Target;

/// The fuzz targets of this crate.
pub const TARGETS: [Target; 1] = [Target { name: "broker_time_stamps", run, seeds, memory_bytes: (64 << 10, 64) }];

/// The query that the seed answers.
pub(super) const QUERY: Query = Query { sha256: Digest([7; 32]), nonce: 0x8899_aabb_ccdd_eeff };

/// `openssl ts -reply` has written this answer to [`QUERY`].
pub(super) const ANSWER: &[u8] = include_bytes!("granted.tsr");

/// The root of the authority that has signed [`ANSWER`].
pub(super) fn authorities() -> [CertificateDer<'static>; 1] {
    [include_bytes!("root.der")[..].into()]
}

/// The input is an answer. It may be accepted only if it repeats the query's nonce, and trusted only if it
/// says exactly what the authority has signed.
fn run(answer: &[u8]) -> bool {
    let Ok(token) = QUERY.check(answer) else { return false };
    let contains = |part: &[u8]| token.info.windows(part.len()).any(|window| window == part);
    assert!(contains(&QUERY.nonce.to_be_bytes()), "another query's answer is accepted");
    if verify(&token, &authorities()).is_ok() {
        assert!(QUERY.check(ANSWER).is_ok_and(|signed| signed.info == token.info), "a forged time stamp is trusted");
    }
    true
}

fn seeds() -> Vec<Vec<u8>> {
    vec![ANSWER.to_vec()]
}

#[cfg(test)]
#[path = "../../../../../consensus/fuzz/replay.rs"]
mod replay;

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn the_corpus_of_time_stamps_holds_every_property() {
        let corpora = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../consensus/fuzz/corpus"));
        TARGETS.iter().for_each(|target| replay::replay(target, corpora));
    }
}
