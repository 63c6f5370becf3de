//! Tests the checks of time stamps on the answers of `openssl ts -reply`.

use super::ber::{Element, tag};
use super::fuzzing::{ANSWER, QUERY, authorities};
use super::query::Query;
use super::trust::{check_authorities, verify};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::fs;
use std::process::Command;
use tempfile::TempDir;
use waybill_types::Digest;

const P_256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
const OF_CA: &str = "-addext basicConstraints=critical,CA:true";
const OF_SIGNER: &str = "-addext extendedKeyUsage=critical,timeStamping";

/// An authority with a root and an intermediate CA.
struct Authority(TempDir);

impl Authority {
    fn new() -> Self {
        let authority = Authority(tempfile::tempdir().unwrap());
        authority.issue("root", P_256, OF_CA);
        authority.issue("middle", P_256, &format!("{OF_CA} -CA root.pem -CAkey root.key"));
        authority
    }

    fn issue(&self, name: &str, key: &str, more: &str) {
        let files = format!("-keyout {name}.key -out {name}.pem");
        self.openssl(&format!(
            "req -x509 -config /dev/null -nodes -days 1 -subj /CN={name} -newkey {key} {files} {more}"
        ));
    }

    fn issue_signer(&self, key: &str) {
        self.issue("signer", key, &format!("{OF_SIGNER} -CA middle.pem -CAkey middle.key"));
    }

    /// Answers [`QUERY`], with further lines for the configuration.
    fn answer(&self, lines: &str) -> Vec<u8> {
        let config = "[tsa]\ndefault_tsa = it\n[it]\nserial = serial\nsigner_cert = signer.pem\nsigner_key = signer.key\n\
                      signer_digest = sha256\ndefault_policy = 1.2.3\ndigests = sha256\n";
        fs::write(self.0.path().join("tsa.cnf"), format!("{config}{lines}\n")).unwrap();
        fs::write(self.0.path().join("query"), QUERY.to_der().unwrap()).unwrap();
        self.openssl("ts -reply -config tsa.cnf -queryfile query")
    }

    fn verify(&self, answer: &[u8], trusted: &[&str]) -> Result<String, String> {
        verify(&QUERY.check(answer)?, &self.certificates(trusted))
    }

    fn certificates(&self, names: &[&str]) -> Vec<CertificateDer<'static>> {
        names
            .iter()
            .map(|name| CertificateDer::from_pem_file(self.0.path().join(format!("{name}.pem"))).unwrap())
            .collect()
    }

    fn openssl(&self, words: &str) -> Vec<u8> {
        let output = Command::new("openssl").args(words.split(' ')).current_dir(&self.0).output().unwrap();
        assert!(output.status.success(), "{words}: {output:?}");
        output.stdout
    }
}

#[test]
fn only_the_answer_to_this_query_is_taken() {
    QUERY.check(ANSWER).unwrap();
    for other in [Query { nonce: 1, ..QUERY }, Query { sha256: Digest([8; 32]), ..QUERY }] {
        assert!(other.check(ANSWER).unwrap_err().contains("another hash or nonce"));
    }
    for other in [&[0x30, 5, 0x30, 3, 2, 1, 0][..], b"<html>", b""] {
        assert!(QUERY.check(other).unwrap_err().contains("no time stamp"), "{other:?}");
    }
}

#[test]
fn a_refusal_is_told_in_the_authoritys_own_words() {
    assert_eq!(QUERY.check(b"\x30\x05\x30\x03\x02\x01\x02").unwrap_err(), "it has refused, with status 2");
    let refusal =
        QUERY.check(b"\x30\x16\x30\x14\x02\x01\x02\x30\x08\x0c\x06quota\x1b\x03\x05\x06\0\0\0\x40").unwrap_err();
    assert_eq!(refusal, r#"it has refused, with status 2, systemFailure: "quota\u{1b}""#);
}

#[test]
fn no_truncated_answer_is_taken_nor_one_with_a_changed_byte_in_what_is_signed() {
    assert!((0..ANSWER.len()).all(|end| QUERY.check(&ANSWER[..end]).is_err()));
    let authorities = authorities();
    let token = QUERY.check(ANSWER).unwrap();
    verify(&token, &authorities).unwrap();
    let start = ANSWER.windows(token.info.len()).position(|it| it == token.info).unwrap();
    let signature = ANSWER.len() - 64..ANSWER.len();
    for at in (start..start + token.info.len()).chain(signature) {
        let mut changed = ANSWER.to_vec();
        changed[at] ^= 1 << (at % 8);
        assert!(QUERY.check(&changed).and_then(|token| verify(&token, &authorities)).is_err(), "byte {at}");
    }
}

#[test]
fn the_signers_chain_must_lead_to_a_trusted_root_and_is_returned_whole() {
    let authority = Authority::new();
    authority.issue_signer(P_256);
    let alone = authority.answer("");
    assert!(authority.verify(&alone, &["root"]).unwrap_err().contains("add its root and its intermediate CAs"));
    let chain = authority.verify(&alone, &["middle", "root"]).unwrap();
    let chain = CertificateDer::pem_slice_iter(chain.as_bytes()).map(Result::unwrap);
    assert_eq!(Vec::from_iter(chain), authority.certificates(&["signer", "middle", "root"]));
    authority.verify(&authority.answer("certs = middle.pem"), &["root"]).unwrap();

    assert!(check_authorities(&authority.certificates(&["middle"])).is_err());
    let stranger = Authority::new().verify(&authority.answer("certs = middle.pem"), &["root"]);
    assert!(stranger.is_err(), "another root of the same name is trusted");

    authority.issue("signer", P_256, &format!("{OF_SIGNER} {OF_CA}"));
    authority.verify(&authority.answer(""), &["signer"]).unwrap();
    assert!(authority.verify(&authority.answer(""), &["root"]).is_err());
}

#[test]
fn the_usual_keys_and_hashes_and_fractions_of_a_second_are_taken() {
    let authority = Authority::new();
    for key in ["rsa:2048", "ec -pkeyopt ec_paramgen_curve:P-384"] {
        authority.issue_signer(key);
        for hash in ["sha256", "sha384", "sha512"] {
            let answer =
                authority.answer(&format!("signer_digest = {hash}\nclock_precision_digits = 6\ntsa_name = yes"));
            assert_eq!(authority.verify(&answer, &["middle", "root"]).map(drop), Ok(()), "{key} {hash}");
        }
    }
    authority.issue_signer("ec -pkeyopt ec_paramgen_curve:P-521");
    assert!(
        authority.verify(&authority.answer(""), &["middle", "root"]).unwrap_err().contains("to take them unchecked")
    );
}

#[test]
fn a_streamed_answer_is_taken() {
    /// Gives indefinite lengths to the elements on the way to the `TSTInfo`, and splits that into pieces.
    fn streamed(element: Element<'_>, way: &[usize]) -> Vec<u8> {
        let Some((next, way)) = way.split_first() else {
            let pieces = element.content().unwrap().chunks(50);
            let pieces = pieces.flat_map(|piece| [&[tag::OCTET_STRING, piece.len() as u8], piece].concat());
            return [tag::OCTET_STRING_IN_PIECES, 0x80].into_iter().chain(pieces).chain([0, 0]).collect();
        };
        let fields = element.fields().unwrap().into_iter().enumerate();
        let fields = fields.flat_map(|(at, field)| if at == *next { streamed(field, way) } else { field.0.to_vec() });
        [element.0[0], 0x80].into_iter().chain(fields).chain([0, 0]).collect()
    }
    let answer = streamed(Element(ANSWER), &[1, 1, 0, 2, 1, 0]);
    verify(&QUERY.check(&answer).unwrap(), &authorities()).unwrap();
    assert!((0..answer.len()).all(|end| QUERY.check(&answer[..end]).is_err()));
}
