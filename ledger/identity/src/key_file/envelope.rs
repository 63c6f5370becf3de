//! This module defines the format of an encrypted key file.
//!
//! The format is text, so that it survives any tool that delivers secrets to a machine:
//!
//! ```text
//! -----BEGIN WAYBILL ENCRYPTED KEY-----
//! Base64 of: version (1) | salt (32) | check (8) | the plain file under AES-256-GCM | tag (16)
//! -----END WAYBILL ENCRYPTED KEY-----
//! ```
//! HKDF-SHA256 derives the AES key and the check from the salt and the secret. Each AES key encrypts only once, so the
//! nonce can be zero. The check distinguishes a wrong secret from a damaged file.

use super::command::Secret;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SystemRandom, generate};
use waybill_storage::text_file;

const BEGIN: &str = "-----BEGIN WAYBILL ENCRYPTED KEY-----";
const END: &str = "-----END WAYBILL ENCRYPTED KEY-----";
const VERSION: u8 = 1;
/// The number of bytes per line, which makes 64 characters of Base64.
const LINE_BYTES: usize = 48;
const DAMAGED: &str = "it is encrypted, and damaged: restore the file from its backup";

pub(super) fn is_one(stored: &[u8]) -> bool {
    text_file::decode(stored).is_ok_and(|text| text.trim_start().starts_with(BEGIN))
}

pub(super) fn close(plain: &[u8], secret: &Secret) -> Result<Vec<u8>, String> {
    let salt = generate(&SystemRandom::new()).map_err(|_| "the system's random number generator failed")?;
    close_with(plain, secret, &salt.expose()).ok_or_else(|| "it cannot be encrypted".into())
}

fn close_with(plain: &[u8], secret: &Secret, salt: &[u8; 32]) -> Option<Vec<u8>> {
    let (key, check) = derive(secret, salt)?;
    let mut content = plain.to_vec();
    key.seal_in_place_append_tag(Nonce::assume_unique_for_key([0; 12]), Aad::empty(), &mut content).ok()?;
    let bytes = [&[VERSION][..], salt, &check, &content].concat();
    let lines: Vec<_> = bytes.chunks(LINE_BYTES).map(|line| STANDARD.encode(line)).collect();
    Some(format!("{BEGIN}\n{}\n{END}\n", lines.join("\n")).into_bytes())
}

pub(super) fn open(stored: &[u8], secret: &Secret) -> Result<Vec<u8>, &'static str> {
    let text = text_file::decode(stored).map_err(|_| DAMAGED)?;
    let (body, after) = text.trim().strip_prefix(BEGIN).and_then(|rest| rest.split_once(END)).ok_or(DAMAGED)?;
    if !after.is_empty() {
        return Err("something was appended to the encrypted key: put all of it into one plain file, and encrypt that");
    }
    let bytes = STANDARD.decode(body.split_whitespace().collect::<String>()).map_err(|_| DAMAGED)?;
    let rest = bytes.strip_prefix(&[VERSION]).ok_or("it was encrypted by a later release, or is damaged")?;
    let (salt, rest) = rest.split_first_chunk().ok_or(DAMAGED)?;
    let (found, content) = rest.split_first_chunk().ok_or(DAMAGED)?;
    let (key, check) = derive(secret, salt).ok_or(DAMAGED)?;
    let mut content = content.to_vec();
    match key.open_in_place(Nonce::assume_unique_for_key([0; 12]), Aad::empty(), &mut content) {
        Ok(plain) if check == *found => Ok(plain.to_vec()),
        Err(_) if check != *found => Err(
            "it is encrypted under another secret than the key command has printed: set WAYBILL_KEY_COMMAND to the one that opens it. \
             A running node keeps its first secret, so restart it after a change",
        ),
        _ => Err(DAMAGED),
    }
}

fn derive(secret: &Secret, salt: &[u8; 32]) -> Option<(LessSafeKey, [u8; 8])> {
    let material = Salt::new(HKDF_SHA256, salt).extract(secret.bytes());
    let mut check = [0; 32];
    material.expand(&[b"waybill-key-file-check-v1"], HKDF_SHA256).ok()?.fill(&mut check).ok()?;
    let key = material.expand(&[b"waybill-key-file-v1"], &AES_256_GCM).ok()?;
    Some((LessSafeKey::new(key.into()), *check.first_chunk()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Made with Python's `cryptography` from the description above.
    const PINNED: &str = "\
-----BEGIN WAYBILL ENCRYPTED KEY-----
AQcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHCsyiGNGROI4haGW7iAUx
fn+68PVhj5fh8R/7mCU=
-----END WAYBILL ENCRYPTED KEY-----
";

    fn secret(letter: u8) -> Secret {
        Secret::printed(&[letter; 32]).unwrap()
    }

    #[test]
    fn the_form_is_pinned_and_is_read_however_it_was_saved() {
        assert_eq!(close_with(b"a key", &secret(b'a'), &[7; 32]).unwrap(), PINNED.as_bytes());
        let windows = format!("\u{feff}{}", PINNED.replace('\n', "\r\n"));
        let utf_16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [utf_16, windows.into_bytes(), format!("\n  {}", PINNED.replace('\n', "\n  ")).into_bytes()] {
            assert!(is_one(&saved));
            assert_eq!(open(&saved, &secret(b'a')).unwrap(), b"a key");
        }
    }

    #[test]
    fn errors_tell_a_wrong_secret_from_damage() {
        let refusal = |text: &str, letter| open(text.as_bytes(), &secret(letter)).unwrap_err();
        assert!(refusal(PINNED, b'b').contains("another secret"));
        assert_eq!(refusal(&PINNED[..100], b'a'), DAMAGED);
        assert_eq!(refusal(&format!("{}AAAA{}", &PINNED[..103], &PINNED[107..]), b'a'), DAMAGED);
        assert!(refusal(&format!("{PINNED}-----BEGIN CERTIFICATE-----"), b'a').contains("appended"));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn an_altered_file_gives_the_same_key_or_none(plain: Vec<u8>, place: prop::sample::Index, byte: u8) {
            let mut closed = close_with(&plain, &secret(b'a'), &[byte; 32]).unwrap();
            prop_assert_eq!(&open(&closed, &secret(b'a')).unwrap(), &plain);
            *place.get_mut(&mut closed) = byte;
            prop_assert!(open(&closed, &secret(b'a')).ok().is_none_or(|opened| opened == plain));
        }
    }
}
