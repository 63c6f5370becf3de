//! Keeps track of who is signed in.
//!
//! Sessions live only in this node's memory, so they end when the node stops.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use ring::rand::SystemRandom;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use subtle::ConstantTimeEq;
use waybill_auth::{Authenticated, NoRandomness};
use waybill_ledger::organisation::{Organisation, ScramCredential, ScramMechanism};
use waybill_types::Digest;
use waybill_types::digest::Hasher;

const LIFETIME: Duration = Duration::from_secs(12 * 60 * 60);
/// A sign-in beyond this limit ends the user's oldest session. The number of users is limited by the ledger and the
/// provider.
const SESSIONS_PER_USER_MAX: usize = 16;

/// The ledger's credentials for a user, by which a session notices a change of password. Setting a password always
/// makes a new salt, even if the password is the same.
#[derive(PartialEq, Eq)]
pub(crate) struct Credentials([Option<ScramCredential>; 2]);

impl Credentials {
    pub fn of(organisation: &Organisation, user: &str) -> Self {
        Credentials(ScramMechanism::ALL.map(|mechanism| organisation.credential(user, mechanism)))
    }
}

/// The result of a change, shown once on the next page.
pub(crate) enum Notice {
    /// The change was made. The second field is a secret for the user, which must never be logged.
    Done(String, Option<String>),
    Refused(String),
}

pub(crate) struct SignedIn {
    pub user: Authenticated,
    /// The token against cross-site request forgery. Every form carries it, and another site cannot read it.
    pub token: String,
    pub notice: Mutex<Option<Notice>>,
    credentials: Credentials,
    began: Instant,
    /// When the session ends: after [`LIFETIME`], or when the provider's token expires if that is sooner.
    ends: Instant,
}

impl SignedIn {
    pub fn has_token(&self, token: &str) -> bool {
        self.token.as_bytes().ct_eq(token.as_bytes()).into()
    }
}

pub(crate) struct Sessions {
    organisation: Arc<Organisation>,
    /// The sessions, keyed by the hash of their ids, so that the duration of a look-up reveals nothing about an id.
    open: Mutex<HashMap<Digest, Arc<SignedIn>>>,
}

impl Sessions {
    pub fn new(organisation: Arc<Organisation>) -> Self {
        Sessions { organisation, open: Mutex::default() }
    }

    /// Returns the new session's id.
    pub fn begin(&self, user: Authenticated, credentials: Credentials, now: Instant) -> Result<String, NoRandomness> {
        let id = random()?;
        let token = random()?;
        let mut open = self.open.lock();
        open.retain(|_, session| now < session.ends);
        let own = || open.iter().filter(|(_, session)| session.user.user() == user.user());
        if own().count() >= SESSIONS_PER_USER_MAX
            && let Some(oldest) = own().min_by_key(|(_, session)| session.began).map(|(key, _)| *key)
        {
            open.remove(&oldest);
        }
        let ends = user.until().map_or(now + LIFETIME, |until| until.into_std().min(now + LIFETIME));
        open.insert(
            key(&id),
            Arc::new(SignedIn { user, token, notice: Mutex::default(), credentials, began: now, ends }),
        );
        Ok(id)
    }

    /// None if the session has expired, or its user has been changed or deleted.
    pub fn find(&self, id: &str, now: Instant) -> Option<Arc<SignedIn>> {
        let session = self.open.lock().get(&key(id))?.clone();
        let is_unchanged = session.credentials == Credentials::of(&self.organisation, session.user.user());
        if is_unchanged && now < session.ends {
            return Some(session);
        }
        self.end(id);
        None
    }

    pub fn end(&self, id: &str) {
        self.open.lock().remove(&key(id));
    }
}

fn key(id: &str) -> Digest {
    Hasher::digest(b"waybill-web-session", id.as_bytes())
}

pub(crate) fn random() -> Result<String, NoRandomness> {
    let bytes: [u8; 32] = ring::rand::generate(&SystemRandom::new()).map_err(|_| NoRandomness)?.expose();
    Ok(URL_SAFE_NO_PAD.encode(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;
    use waybill_auth::{Users, derive};
    use waybill_ledger::organisation::{Command, SetCredential, UserChange};
    use waybill_types::Codec;

    async fn signed_in(organisation: &Arc<Organisation>, name: &str) -> Authenticated {
        let mechanism = ScramMechanism::Sha256;
        let set = SetCredential { user: name.into(), mechanism, credential: derive(mechanism, "password").unwrap() };
        organisation.apply(&Command::AlterUsers(vec![UserChange::Set(set)]).to_bytes());
        let users = Users::new(organisation.clone(), b"secret");
        users.sign_in(Ipv4Addr::LOCALHOST.into(), name, "password").await.unwrap()
    }

    #[tokio::test]
    async fn sessions_expire_and_a_user_displaces_only_their_own() {
        let organisation = Arc::new(Organisation::new(1).unwrap());
        let alice = signed_in(&organisation, "alice").await;
        let bob = signed_in(&organisation, "bob").await;
        let sessions = Sessions::new(organisation.clone());
        let start = Instant::now();
        let begin = |user: &Authenticated, second: usize| {
            let now = start + Duration::from_secs(second as u64);
            sessions.begin(user.clone(), Credentials::of(&organisation, user.user()), now).unwrap()
        };
        let bobs = begin(&bob, 0);
        let alices: Vec<_> = (0..=SESSIONS_PER_USER_MAX).map(|second| begin(&alice, second)).collect();
        assert!(sessions.find(&alices[0], start).is_none());
        assert!(alices[1..].iter().all(|id| sessions.find(id, start).is_some()));
        assert!(sessions.find(&bobs, start + LIFETIME - Duration::from_secs(1)).is_some());
        assert!(sessions.find(&bobs, start + LIFETIME).is_none());
        assert!(sessions.find("", start).is_none());
    }
}
