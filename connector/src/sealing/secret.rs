//! The node's sealing secret encrypts data keys at rest.
//!
//! It is stored with the node's other keys, so the data disk alone is not enough to decrypt anything. It is independent
//! of the signing key, which is replaced from time to time and must never be restored from a backup.

use super::cipher::{DataKey, random};
use super::keyring::Slot;
use super::messages::Recipient;
use crate::store::{Kept, Record};
use ring::hmac;
use std::path::Path;
use std::sync::OnceLock;
use std::{fs, io};
use waybill_identity::key_file;
use waybill_types::{Codec, Digest, Salt};

const FILE: &str = "sealing.key";
const NO_RANDOMNESS: &str = "the system's random number generator failed";

#[derive(Debug)]
pub(crate) struct Secret {
    current: hmac::Key,
    /// Earlier secrets, from files named `sealing-*.key`. They are used only to decrypt.
    earlier: Vec<hmac::Key>,
    recipient: OnceLock<Recipient>,
}

impl Secret {
    /// Reads the secrets in a directory, and creates the current one if it is missing. The error names the file.
    pub fn load(dir: &Path) -> Result<Self, String> {
        let file = dir.join(FILE);
        if !file.try_exists().map_err(failed(&file))? {
            let text = format!("{}\n", Digest(random().ok_or(NO_RANDOMNESS)?));
            key_file::write(&file, text.as_bytes()).map_err(failed(&file))?;
        }
        let mut earlier = Vec::new();
        for entry in fs::read_dir(dir).map_err(failed(dir))? {
            let entry = entry.map_err(failed(dir))?;
            if entry.file_name().to_str().is_some_and(|name| name.starts_with("sealing-") && name.ends_with(".key")) {
                earlier.push(read(&entry.path())?);
            }
        }
        Ok(Secret { current: read(&file)?, earlier, recipient: OnceLock::new() })
    }

    /// Creates a secret that exists only in memory, for a node whose other keys are only in memory too.
    pub fn ephemeral() -> Result<Self, String> {
        let current = hmac::Key::new(hmac::HMAC_SHA256, &random().ok_or(NO_RANDOMNESS)?);
        Ok(Secret { current, earlier: Vec::new(), recipient: OnceLock::new() })
    }

    /// Returns the key pair for which senders wrap the data keys that they give us.
    pub fn recipient(&self) -> &Recipient {
        self.recipient.get_or_init(|| Recipient::derive(hmac::sign(&self.current, b"waybill-recipient-v1\0").as_ref()))
    }

    /// Encrypts a data key for the store. `None` if the random number generator fails.
    pub fn protect(&self, slot: Slot, key: DataKey) -> Option<Record> {
        let salt = Salt(random()?);
        let encrypted = key_at_rest(&self.current, slot, salt)?.encrypt(key.bytes.to_vec(), 0)?;
        Some(Record { commitment: slot.0, parts: vec![encrypted], salt, label: None })
    }

    /// Decrypts a stored data key. Returns `None` if the record is damaged, or was encrypted under a secret that this
    /// node lacks.
    pub fn recover(&self, slot: Slot, kept: &Kept) -> Option<DataKey> {
        let decrypt = |secret| key_at_rest(secret, slot, kept.salt)?.decrypt(kept.batch.to_vec(), 0);
        DataKey::from_bytes(&[&self.current].into_iter().chain(&self.earlier).find_map(decrypt)?).ok()
    }
}

/// Derives a separate key for each record, which avoids GCM's limit on the number of messages under one key.
fn key_at_rest(secret: &hmac::Key, slot: Slot, salt: Salt) -> Option<DataKey> {
    let mut input = b"waybill-key-at-rest-v1\0".to_vec();
    (slot.0, salt).encode(&mut input);
    Some(DataKey { bytes: hmac::sign(secret, &input).as_ref().try_into().ok()? })
}

fn read(file: &Path) -> Result<hmac::Key, String> {
    let text = match key_file::read_text(file) {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => String::new(),
        text => text.map_err(failed(file))?.to_ascii_lowercase(),
    };
    match waybill_types::hex::decode(text.trim()) {
        Some(secret) if secret.len() == 32 => Ok(hmac::Key::new(hmac::HMAC_SHA256, &secret)),
        _ => Err(format!("{}: expected 64 hexadecimal digits; restore the file from its backup", file.display())),
    }
}

fn failed(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::Commitment;

    #[test]
    fn a_stored_key_needs_its_slot_and_the_secret_that_protected_it() {
        let dir = tempfile::tempdir().unwrap();
        let load = || Secret::load(dir.path()).unwrap();
        let file = dir.path().join(FILE);
        let [slot, other] = [1, 2].map(|byte| Slot(Commitment(Digest([byte; 32]))));
        let key = DataKey { bytes: [7; 32] };
        let record = load().protect(slot, key).unwrap();
        let kept = Kept { batch: record.parts.concat().into(), salt: record.salt };
        assert_eq!([slot, other].map(|slot| load().recover(slot, &kept)), [Some(key), None]);

        let text = fs::read_to_string(&file).unwrap();
        fs::remove_file(&file).unwrap();
        assert_eq!(load().recover(slot, &kept), None);
        fs::write(dir.path().join("sealing-1.key"), format!("\u{feff}{}\r\n", text.trim().to_uppercase())).unwrap();
        assert_eq!(load().recover(slot, &kept), Some(key));

        fs::write(&file, &text[2..]).unwrap();
        assert!(Secret::load(dir.path()).unwrap_err().contains("sealing.key: expected 64 hexadecimal digits"));
    }
}
