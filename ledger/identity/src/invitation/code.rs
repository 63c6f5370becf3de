//! An invitation's code is a single word that survives mail, chat and being read aloud.
//!
//! ```text
//! "waybill1" Base32( pin[16] secret[16] address checksum[4] )
//! ```
//! The alphabet is Crockford's. Case, white space and punctuation are ignored, and `o`, `i` and `l` are read as digits.

use ring::rand::{SecureRandom, SystemRandom};
use ring::signature::{Ed25519KeyPair, KeyPair};
use std::fmt;
use std::str::FromStr;
use waybill_types::address::check_node_address;
use waybill_types::digest::Hasher;
use waybill_types::{Codec, NetworkId, PublicKey, Signature};

const PREFIX: &str = "waybill";
const VERSION: char = '1';
const ALPHABET: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
const CHECKSUM_BYTES: usize = 4;

/// A truncated hash of a network's id and one node's signing key, by which a guest recognises the inviter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pin(pub(super) [u8; 16]);

impl Pin {
    /// The pin of a node with this signing key.
    pub fn new(network: NetworkId, key: &PublicKey) -> Self {
        Pin(start_of(b"waybill-pin-v1", &(network.0, *key).to_bytes()))
    }
}

/// The code that the inviter gives to the guest. Anyone who has it can join, but only once.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("Code({address})")]
pub struct Code {
    /// The inviter's network and node.
    pub pin: Pin,
    /// Where that node is dialled: `host:port`, or `internal:host:port` for a node of its own organisation.
    pub address: String,
    secret: [u8; 16],
}

/// Why a text is not a code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodeError {
    /// The text does not begin with a code's prefix and version.
    #[error("this is not an invitation: its code begins with {PREFIX}{VERSION}, and `waybill invite` prints it")]
    NoCode,
    /// The code was made by a later release.
    #[error("this code is from a later release of Waybill: upgrade, and try again")]
    Later,
    /// The checksum does not match.
    #[error("the code is incomplete or mistyped: copy all of it again, in quotes if it has several lines")]
    Damaged,
}

impl Code {
    /// A code with a new secret. `None` if the system's random number generator fails.
    pub fn generate(pin: Pin, address: String) -> Option<Self> {
        let mut secret = [0; 16];
        SystemRandom::new().fill(&mut secret).ok()?;
        Some(Code { pin, address, secret })
    }

    /// The key by which the inviter's node recognises the code.
    pub fn key(&self) -> PublicKey {
        PublicKey(self.pair().public_key().as_ref().try_into().expect("Ed25519's keys have 32 bytes"))
    }

    pub(super) fn sign(&self, bytes: &[u8]) -> Signature {
        Signature(self.pair().sign(bytes).as_ref().try_into().expect("Ed25519's signatures have 64 bytes"))
    }

    fn pair(&self) -> Ed25519KeyPair {
        let seed = Hasher::digest(b"waybill-invitation-key-v1", &self.secret);
        Ed25519KeyPair::from_seed_unchecked(&seed.0).expect("any 32 bytes are a seed")
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (content, found) = bytes.split_last_chunk::<CHECKSUM_BYTES>()?;
        let (pin, rest) = content.split_first_chunk().filter(|_| *found == checksum(content))?;
        let (secret, address) = rest.split_first_chunk()?;
        let address = std::str::from_utf8(address).ok().filter(|address| check_node_address(address).is_ok())?;
        Some(Code { pin: Pin(*pin), address: address.to_owned(), secret: *secret })
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = [&self.pin.0, &self.secret, self.address.as_bytes()].concat();
        bytes.extend(checksum(&bytes));
        write!(f, "{PREFIX}{VERSION}{}", to_base32(&bytes))
    }
}

impl FromStr for Code {
    type Err = CodeError;

    fn from_str(text: &str) -> Result<Self, CodeError> {
        let text: String = text.chars().filter(char::is_ascii_alphanumeric).collect::<String>().to_ascii_lowercase();
        let mut digits = text.strip_prefix(PREFIX).ok_or(CodeError::NoCode)?.chars().map(|digit| match digit {
            'o' => '0',
            'i' | 'l' => '1',
            digit => digit,
        });
        match digits.next() {
            Some(VERSION) => from_base32(digits).and_then(|bytes| Code::from_bytes(&bytes)).ok_or(CodeError::Damaged),
            Some('2'..='9') => Err(CodeError::Later),
            _ => Err(CodeError::NoCode),
        }
    }
}

fn checksum(content: &[u8]) -> [u8; CHECKSUM_BYTES] {
    start_of(b"waybill-code-v1", content)
}

fn start_of<const N: usize>(tag: &[u8], bytes: &[u8]) -> [u8; N] {
    let digest = Hasher::digest(tag, bytes);
    std::array::from_fn(|at| digest.0[at])
}

fn to_base32(bytes: &[u8]) -> String {
    let bit = |at: usize| bytes.get(at / 8).map_or(0, |byte| usize::from(byte >> (7 - at % 8) & 1));
    let digit = |first: usize| (first..first + 5).fold(0, |digit, at| digit << 1 | bit(at));
    (0..bytes.len() * 8).step_by(5).map(|first| char::from(ALPHABET[digit(first)])).collect()
}

/// `None` unless these are the digits that [`to_base32`] gives for some bytes.
fn from_base32(digits: impl Iterator<Item = char>) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut held = 0;
    let mut bits = 0;
    for digit in digits {
        held = held << 5 | ALPHABET.iter().position(|known| char::from(*known) == digit)?;
        bits += 5;
        if bits >= 8 {
            bits -= 8;
            bytes.push((held >> bits) as u8);
            held &= (1 << bits) - 1;
        }
    }
    (bits < 5 && held == 0).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    fn codes() -> impl Strategy<Value = Code> {
        let address = "[a-z][a-z0-9.-]{0,40}:[1-9][0-9]{0,3}";
        (any::<[u8; 16]>(), any::<[u8; 16]>(), address).prop_map(|(pin, secret, address)| Code {
            pin: Pin(pin),
            address,
            secret,
        })
    }

    #[test]
    fn the_format_is_pinned() {
        let code = Code { pin: Pin([1; 16]), address: "acme.example:9094".into(), secret: [2; 16] };
        assert_eq!(
            code.to_string(),
            "waybill1040g2081040g2081040g2081041040g2081040g2081040g208162rvdcmq6ay31dnr6rs9t74r3jd7we2hk2"
        );
    }

    #[test]
    fn other_texts_are_told_from_damaged_codes() {
        for (text, error) in [
            ("", CodeError::NoCode),
            ("globex", CodeError::NoCode),
            ("waybill", CodeError::NoCode),
            ("waybill join", CodeError::NoCode),
            ("waybill1", CodeError::Damaged),
            ("waybill2abc", CodeError::Later),
        ] {
            assert_eq!(text.parse::<Code>(), Err(error), "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn a_code_survives_mail_and_chat(code in codes(), width in 1..80_usize) {
            let text = code.to_string();
            prop_assert_eq!(text.parse(), Ok(code.clone()));
            let lines: Vec<_> = text.as_bytes().chunks(width).map(String::from_utf8_lossy).collect();
            let quoted = format!("> \u{201c}{}\u{201d}.", lines.join("-\u{200b}\r\n> "));
            prop_assert_eq!(quoted.to_uppercase().replace('0', "O").replace('1', "l").parse(), Ok(code));
        }

        #[test]
        fn a_wrong_missing_or_extra_digit_is_noticed(code in codes(), at: prop::sample::Index, digit in 0..32_usize) {
            let text = code.to_string();
            let (before, after) = text.split_at(8 + at.index(text.len() - 8));
            let digit = char::from(ALPHABET[digit]);
            let wrong = format!("{before}{digit}{}", &after[1..]);
            let missing = format!("{before}{}", &after[1..]);
            for damaged in [wrong, missing, format!("{before}{digit}{after}"), before.to_owned()] {
                prop_assert!(damaged == text || damaged.parse::<Code>() == Err(CodeError::Damaged), "{}", damaged);
            }
        }
    }
}
