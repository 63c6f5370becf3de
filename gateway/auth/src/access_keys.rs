//! This module creates, revokes and reads the access keys of the S3 endpoint. Its callers must authorise the user.
//!
//! Once the organisation has an access key, each node puts the public half of its `s3.key` on the organisation's
//! ledger. Any node that can read a secret then encrypts it for the nodes that cannot, with the same cipher as backups
//! use.

use super::{Authenticated, Mechanism, Principal};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use parking_lot::Mutex;
use ring::rand::SystemRandom;
use ring::signature::{Ed25519KeyPair, KeyPair};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep};
use waybill_connector::backup::{RootLock, RootOpener};
use waybill_identity::key_file;
use waybill_ledger::organisation::access_keys::{
    ANONYMOUS, AccessKey, KEYS_MAX, KEYS_PER_USER_MAX, KeyChange, KeyList, KeyOutcome, Recipient, Secrets,
};
use waybill_ledger::organisation::{Answer, Command};
use waybill_node::backup::S3_KEY_FILE;
use waybill_node::ledgers::{Changes, Ledgers};
use waybill_tasks::{Backoff, blocking};
use waybill_types::{NodeId, PublicKey, hex};

/// How long the creation of a key waits until the other running nodes can read its secret.
const SHARED_WITHIN: Duration = Duration::from_secs(5);
const SHARED_AT_ONCE: usize = 32;

/// Why a key cannot be made or used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The key never existed, was revoked, or was removed together with its user.
    #[error("there is no such access key")]
    Unknown,
    /// A key's user must exist.
    #[error("there is no such user with a password: create one with `waybill password`")]
    NoUser,
    /// A limit is reached.
    #[error("a user can have {KEYS_PER_USER_MAX} access keys, and an organisation {KEYS_MAX}: revoke one")]
    TooMany,
    /// The network does not follow the required rules yet. Nodes of earlier releases could not read a ledger that has
    /// access keys.
    #[error("access keys need rules 0.3: `waybill network rules` shows who has yet to upgrade")]
    OldRules,
    /// Trying again later may succeed.
    #[error("{0}")]
    Unavailable(&'static str),
}

/// The organisation's access keys, as this node can read them.
pub struct AccessKeys {
    ledgers: Ledgers,
    /// The path of this node's `s3.key`, or `None` for a node that keeps all its keys only in memory.
    file: Option<PathBuf>,
    own: OnceCell<(Recipient, RootOpener)>,
    /// Decrypted secrets by their keys' ids.
    opened: Mutex<HashMap<String, String>>,
}

impl AccessKeys {
    /// Creates the access keys of a node, whose own key is a file in `keys_dir`.
    pub fn new(ledgers: Ledgers, keys_dir: Option<&Path>) -> Arc<Self> {
        let file = keys_dir.map(|dir| dir.join(S3_KEY_FILE));
        Arc::new(AccessKeys { ledgers, file, own: OnceCell::new(), opened: Mutex::default() })
    }

    /// Creates an access key for a user. Returns its id and its secret, which have the same lengths as those of AWS.
    pub async fn create(&self, user: &str) -> Result<(String, String), KeyError> {
        let id = format!("WB{}", hex::encode(&random()?[..9]).to_ascii_uppercase());
        // Without punctuation it needs no quoting in shells and URLs.
        let secret = BASE64_STANDARD.encode(&random()?[..30]).replace('+', "A").replace('/', "B");
        let secrets = close(&id, &secret, &self.recipients(&self.list()).await?)?;
        let key = AccessKey { user: user.to_owned(), created_ms: self.ledgers.now_ms(), secrets };
        self.write(KeyChange::Create((id.clone(), key))).await?;
        let is_shared = || {
            let list = self.list();
            let can_read = |node| Some(list.keys.get(&id)?.secrets.contains_key(list.recipients.get(&node)?));
            let mut up = self.others().into_iter().filter(|node| self.ledgers.consensus.responds(*node));
            up.all(|node| can_read(node) == Some(true)).then_some(())
        };
        let _ = self.ledgers.wait_for(Instant::now() + SHARED_WITHIN, is_shared).await;
        Ok((id, secret))
    }

    /// Removes a key, if it exists.
    pub async fn revoke(&self, id: &str) -> Result<(), KeyError> {
        self.write(KeyChange::Revoke(id.to_owned())).await
    }

    /// Returns the secret against which a request's signature is checked.
    pub async fn secret(&self, id: &str) -> Result<String, KeyError> {
        if let Ok(secret) = self.open(id).await {
            return Ok(secret);
        }
        // Catch up with the organisation's ledger and try again, because another node may have just created the key.
        let _ = self.ledgers.organisation_loaded().await;
        self.open(id).await
    }

    /// Returns the user to whom a key belongs. Call it only after the request's signature has been verified.
    pub fn principal(&self, id: &str) -> Result<Principal, KeyError> {
        Ok(match self.list().keys.get(id).ok_or(KeyError::Unknown)?.user.as_str() {
            ANONYMOUS => Principal::Anonymous,
            // The mechanism is arbitrary here, because only Kafka's logins are counted by their mechanism.
            user => Principal::User(Authenticated::with_password(user, Mechanism::Plain)),
        })
    }

    /// Enrols this node to receive the secrets, and passes the secrets on to the organisation's other nodes.
    pub async fn run(self: Arc<Self>) {
        let mut changes = Changes::of(&self.ledgers);
        let mut done = (Arc::default(), Vec::new());
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
        loop {
            let list = self.list();
            let others = self.others();
            if Arc::ptr_eq(&list, &done.0) && others == done.1 {
                changes.next().await;
                continue;
            }
            self.opened.lock().retain(|id, _| list.keys.contains_key(id));
            if list.keys.is_empty() || self.share(&list).await.is_ok() {
                done = (list, others);
                backoff.reset();
            } else {
                sleep(backoff.pause()).await;
            }
        }
    }

    /// Takes the next step: enrols this node, or shares some secrets. The step changes the list of keys, which triggers
    /// the step after it.
    async fn share(&self, list: &KeyList) -> Result<(), KeyError> {
        let node = self.ledgers.node;
        let own = self.own().await?.0;
        if list.recipients.get(&node) != Some(&own) {
            return self.write(KeyChange::Enrol((node, own))).await;
        }
        let recipients = self.recipients(list).await?;
        let mut shared = BTreeMap::new();
        for (id, key) in &list.keys {
            if shared.len() < SHARED_AT_ONCE
                && recipients.iter().any(|recipient| !key.secrets.contains_key(recipient))
                && let Ok(secret) = self.open(id).await
            {
                shared.insert(id.clone(), close(id, &secret, &recipients)?);
            }
        }
        if shared.is_empty() { Ok(()) } else { self.write(KeyChange::Share(shared)).await }
    }

    fn list(&self) -> Arc<KeyList> {
        self.ledgers.organisation().access_keys()
    }

    fn others(&self) -> Vec<NodeId> {
        let Ledgers { consensus, org, node, .. } = &self.ledgers;
        consensus.roster().nodes_of(org).iter().map(|other| other.id).filter(|other| other != node).collect()
    }

    /// Returns the public keys for which secrets are encrypted: our own, and those of the other nodes in the roster. A
    /// dismissed node is left out.
    async fn recipients(&self, list: &KeyList) -> Result<BTreeSet<Recipient>, KeyError> {
        let own = self.own().await?.0;
        Ok(self.others().iter().filter_map(|node| list.recipients.get(node).copied()).chain([own]).collect())
    }

    async fn open(&self, id: &str) -> Result<String, KeyError> {
        let key = self.list().keys.get(id).cloned().ok_or(KeyError::Unknown)?;
        if let Some(secret) = self.opened.lock().get(id) {
            return Ok(secret.clone());
        }
        let (recipient, opener) = self.own().await?;
        let opened = key.secrets.get(recipient).and_then(|closed| opener.open::<(String, String)>(closed.clone()));
        let (id, secret) = opened.filter(|(of, _)| of == id).ok_or(KeyError::Unavailable(
            "this node cannot decrypt the access key's secret: start a node that has it, or create another access key",
        ))?;
        self.opened.lock().insert(id, secret.clone());
        Ok(secret)
    }

    async fn own(&self) -> Result<&(Recipient, RootOpener), KeyError> {
        let unusable = || KeyError::Unavailable("this node cannot read or create its s3.key: see its log");
        let loading = || async {
            let file = self.file.clone();
            let fresh = random()?;
            let seed =
                blocking(move || file.map_or(Some(fresh), |file| load(&file, fresh))).await.ok_or_else(unusable)?;
            let pair = Ed25519KeyPair::from_seed_unchecked(&seed).map_err(|_| unusable())?;
            pair.public_key().as_ref().try_into().ok().zip(RootOpener::new(&seed)).ok_or_else(unusable)
        };
        self.own.get_or_try_init(loading).await
    }

    async fn write(&self, change: KeyChange) -> Result<(), KeyError> {
        if !self.ledgers.system().rules().know_files() {
            return Err(KeyError::OldRules);
        }
        match self.ledgers.write_organisation(Command::AccessKeys(change)).await {
            Ok(Answer::AccessKeys(KeyOutcome::Changed)) => Ok(()),
            Ok(Answer::AccessKeys(KeyOutcome::NoUser)) => Err(KeyError::NoUser),
            Ok(Answer::AccessKeys(KeyOutcome::TooManyKeys)) => Err(KeyError::TooMany),
            _ => Err(KeyError::Unavailable("too few of the organisation's nodes answer: see `waybill status`")),
        }
    }
}

/// Reads the node's key, or stores `fresh` if it has none.
fn load(file: &Path, fresh: [u8; 32]) -> Option<[u8; 32]> {
    let loaded = match key_file::read_text(file) {
        Ok(text) => hex::decode_array(text.trim()).ok_or_else(|| io::Error::other("expected 64 hexadecimal digits")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            key_file::write(file, format!("{}\n", hex::encode(&fresh)).as_bytes()).map(|()| fresh)
        }
        Err(error) => Err(error),
    };
    loaded.inspect_err(|error| tracing::error!(file = %file.display(), %error, "access keys do not work here")).ok()
}

fn close(id: &str, secret: &str, recipients: &BTreeSet<Recipient>) -> Result<Secrets, KeyError> {
    let content = (id.to_owned(), secret.to_owned());
    let closed = recipients.iter().map(|it| Some((*it, RootLock::new(&PublicKey(*it))?.close(&content)?)));
    closed.collect::<Option<_>>().ok_or(KeyError::Unavailable("the secret cannot be encrypted"))
}

fn random() -> Result<[u8; 32], KeyError> {
    let random = ring::rand::generate(&SystemRandom::new());
    random.map(|it| it.expose()).map_err(|_| KeyError::Unavailable("the system's random number generator failed"))
}
