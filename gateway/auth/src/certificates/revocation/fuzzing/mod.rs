//! Defines the fuzz target for the file `ssl.crl.location`. This module is not part of the API.
//!
//! The files beside it were made with `openssl`: a root, an issuing CA, a client of that CA, and lists that revoke the
//! client. Their private keys were thrown away, so no input can have a validly signed list that omits the client.

use super::parts::Certificate;
use super::{Objection, Revocations};
use rustls::pki_types::{CertificateDer, UnixTime};
use std::time::Duration;
use waybill_types::fuzzing::Target;

/// The fuzz targets of this crate.
pub const TARGETS: [Target; 1] = [Target { name: "broker_revocation_lists", run, seeds, memory_bytes: (1 << 20, 256) }];

const STORE: [&[u8]; 2] = [include_bytes!("root.der"), include_bytes!("issuing.der")];
const REVOKED_CLIENT: &[u8] = include_bytes!("client.der");
/// A time in 2030, at which the certificates and the seeds' lists are valid.
const NOW: UnixTime = UnixTime::since_unix_epoch(Duration::from_secs(1_900_000_000));

/// The input is a file of lists. Whatever it holds, the revoked client must not be admitted.
fn run(input: &[u8]) -> bool {
    // Clients' certificates go through the same DER reader.
    let _ = Certificate::parse(&CertificateDer::from(input));
    [true, false].into_iter().all(|is_strict| {
        let Ok(verdict) = judge_client(input, is_strict) else { return false };
        assert!(verdict.is_err(), "a revoked client is admitted");
        true
    })
}

/// Returns the verdict on the revoked client, or the reason why the file is refused.
fn judge_client(file: &[u8], is_strict: bool) -> Result<Result<(), Objection>, String> {
    let revocations = Revocations::without_lists(&STORE.map(CertificateDer::from), is_strict)?.with_lists(file)?;
    // A node computes these for every file that it accepts, so they must not panic either.
    revocations.warnings(NOW);
    revocations.renewal_unix_s(NOW);
    Ok(revocations.check(&CertificateDer::from(REVOKED_CLIENT), &[], NOW))
}

fn seeds() -> Vec<Vec<u8>> {
    let files: [&[u8]; 3] =
        [include_bytes!("lists.pem"), include_bytes!("version-1.crl"), include_bytes!("version-2.crl")];
    files.map(<[u8]>::to_vec).into()
}

#[cfg(test)]
#[path = "../../../../../../consensus/fuzz/replay.rs"]
mod replay;

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn the_corpus_of_revocation_lists_holds_every_property() {
        let corpora = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../consensus/fuzz/corpus"));
        TARGETS.iter().for_each(|target| replay::replay(target, corpora));
    }

    /// If the client were refused for its chain or its dates, the target's property would hold for any input.
    #[test]
    fn the_seeds_refuse_the_client_because_it_is_revoked() {
        for seed in seeds() {
            assert_eq!(judge_client(&seed, true), Ok(Err(Objection::Revoked)));
        }
    }
}
