//! This module looks up the organisation's users, and checks their passwords.
//!
//! A user who does not exist gets a decoy credential, with a fixed salt for that name and keys that no one knows. So
//! neither the responses nor their timing reveal which users exist. (SCRAM sends the salt and iteration count to anyone
//! who asks. A user with more than the usual iterations, or with a salt unlike those of Kafka's tools, can therefore be
//! told from a decoy.)
//!
//! Only PLAIN makes this node hash passwords. Wrong passwords must not delay correct ones, so a password that was
//! verified before is not hashed again. All other attempts pass through three queues, which makes the wait fair:
//!
//! ```text
//! those of one user at one host -> those of one host -> those of all hosts, some at a time -> hashed
//!         one at a time              one at a time
//! ```

use super::credential::{SALT_SEED_BYTES, from_salted_password, keyed, salt, salted_password};
use super::remembered::Remembered;
use super::turns::Turns;
use super::{Authenticated, Mechanism, is_anonymous, plain};
use bytes::Bytes;
use ring::hmac;
use std::net::IpAddr;
use std::sync::Arc;
use subtle::ConstantTimeEq;
use tokio::sync::Semaphore;
use waybill_ledger::organisation::{Organisation, SCRAM_ITERATIONS_MIN, ScramCredential, ScramMechanism};
use waybill_tasks::spawn_blocking;

/// Looks users up on the organisation's ledger, and checks passwords.
#[derive(Debug)]
pub struct Users {
    pub(super) organisation: Arc<Organisation>,
    /// This node's secret for deriving decoys. It is never revealed.
    secret: hmac::Key,
    /// Limits concurrent hashing. Further logins wait, which counts against their time limit.
    hashing: Arc<Semaphore>,
    turns_of_hosts: Turns<IpAddr>,
    /// Queued per user too, because a client that keeps retrying a wrong password often shares its host with others.
    turns_of_users: Turns<(IpAddr, String)>,
    remembered: Remembered,
}

/// What a proof is checked against.
pub(super) struct Lookup {
    pub(super) credential: ScramCredential,
    /// False for a decoy, which never authenticates.
    pub(super) exists: bool,
}

impl Users {
    /// The users of this ledger. Decoys come from the secret.
    pub fn new(organisation: Arc<Organisation>, secret: &[u8]) -> Self {
        // At most half of the cores, so that logins do not starve authenticated clients.
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Users {
            organisation,
            secret: hmac::Key::new(hmac::HMAC_SHA512, secret),
            hashing: Arc::new(Semaphore::new((cores / 2).max(1))),
            turns_of_hosts: Turns::default(),
            turns_of_users: Turns::default(),
            remembered: Remembered::new(),
        }
    }

    /// Whether a user has a password. A name without one must stay out of logs, because people sometimes type their
    /// password in place of their name.
    pub fn has(organisation: &Organisation, user: &str) -> bool {
        ScramMechanism::ALL.iter().any(|mechanism| organisation.credential(user, *mechanism).is_some())
    }

    pub(super) fn lookup(&self, user: &str, mechanism: ScramMechanism) -> Lookup {
        // Computed for real users too, to keep the timing equal. It takes microseconds.
        let decoy = self.decoy(user, mechanism);
        // A node of release 0.3, or its backup, can give the user `ANONYMOUS` a password. Nobody may log in with it.
        let found = self.organisation.credential(user, mechanism).filter(|_| !is_anonymous(user));
        Lookup { exists: found.is_some(), credential: found.unwrap_or(decoy) }
    }

    /// Signs a user in outside of a Kafka connection. The name and the password have the same limits as with PLAIN.
    pub async fn sign_in(&self, host: IpAddr, user: &str, password: &str) -> Option<Authenticated> {
        let is_right = plain::has_valid_lengths(user, password) && self.check_password(host, user, password).await;
        is_right.then(|| Authenticated::with_password(user, Mechanism::Plain))
    }

    /// Checks a password against the user's SCRAM credentials. Both mechanisms are always computed, and a user may have
    /// a different password for each.
    pub(super) async fn check_password(&self, host: IpAddr, user: &str, password: &str) -> bool {
        let lookups = ScramMechanism::ALL.map(|mechanism| (mechanism, self.lookup(user, mechanism)));
        let mac = self.remembered.mac(user, password, lookups.iter().map(|(_, lookup)| &lookup.credential));
        if self.remembered.knows(mac) {
            return true;
        }
        let _turn_of_user = self.turns_of_users.take((host, user.to_string())).await;
        let _turn_of_host = self.turns_of_hosts.take(host).await;
        let Ok(permit) = self.hashing.clone().acquire_owned().await else { return false };
        let password = password.to_string();
        let checked = spawn_blocking("log-in", move || {
            let verdicts = lookups
                .map(|(mechanism, lookup)| lookup.exists & is_password_of(mechanism, &lookup.credential, &password));
            // Hold the permit until the answer has arrived, so that logins are answered in the order of their turns.
            (verdicts.into_iter().any(|is_right| is_right), permit)
        });
        let is_right = checked.await.is_ok_and(|(is_right, _permit)| is_right);
        if is_right {
            self.remembered.remember(mac);
        }
        is_right
    }

    fn decoy(&self, user: &str, mechanism: ScramMechanism) -> ScramCredential {
        let mut context = hmac::Context::with_key(&self.secret);
        context.update(b"waybill decoy\0");
        context.update(&[mechanism as u8]);
        context.update(user.as_bytes());
        let tag = context.sign();
        let key = keyed(mechanism, tag.as_ref(), b"key");
        let mut seed = [0; SALT_SEED_BYTES];
        seed.copy_from_slice(&tag.as_ref()[..SALT_SEED_BYTES]);
        ScramCredential {
            salt: salt(seed),
            iterations: SCRAM_ITERATIONS_MIN,
            stored_key: Bytes::copy_from_slice(key.as_ref()),
            server_key: Bytes::copy_from_slice(key.as_ref()),
        }
    }
}

fn is_password_of(mechanism: ScramMechanism, credential: &ScramCredential, password: &str) -> bool {
    let salted = salted_password(mechanism, password.as_bytes(), &credential.salt, credential.iterations);
    let derived = from_salted_password(mechanism, Bytes::new(), credential.iterations, &salted);
    derived.stored_key.ct_eq(&credential.stored_key).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::derive;
    use futures_util::FutureExt;
    use futures_util::future::join_all;
    use std::cell::Cell;
    use std::net::Ipv4Addr;
    use waybill_ledger::organisation::{Command, DeleteCredential, SetCredential, UserChange};
    use waybill_types::Codec;

    const HOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
    const OTHER_HOST: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 7));

    fn change(organisation: &Organisation, change: UserChange) {
        organisation.apply(&Command::AlterUsers(vec![change]).to_bytes());
    }

    #[tokio::test]
    async fn a_password_fits_either_mechanism_until_the_user_goes() {
        let organisation = Arc::new(Organisation::new(1).unwrap());
        let users = Users::new(organisation.clone(), b"secret");
        for (mechanism, password) in [(ScramMechanism::Sha256, "one"), (ScramMechanism::Sha512, "two")] {
            assert!(!users.check_password(HOST, "alice", password).await);
            let credential = derive(mechanism, password).unwrap();
            change(&organisation, UserChange::Set(SetCredential { user: "alice".into(), mechanism, credential }));
            assert!(users.check_password(HOST, "alice", password).await);
        }
        assert!(users.check_password(HOST, "alice", "one").await);
        for (user, password) in [("alice", "three"), ("alice", "one "), ("Alice", "one"), ("bob", "one")] {
            assert!(!users.check_password(HOST, user, password).await, "{user} {password}");
        }
        for mechanism in ScramMechanism::ALL {
            change(&organisation, UserChange::Delete(DeleteCredential { user: "alice".into(), mechanism }));
        }
        assert!(!users.check_password(HOST, "alice", "one").await && !users.check_password(HOST, "alice", "two").await);
    }

    /// A node with one user, that hashes one password at a time.
    fn with_alice(password: &str) -> (Arc<Organisation>, Users) {
        let organisation = Arc::new(Organisation::new(1).unwrap());
        set_password(&organisation, password);
        let users = Users::new(organisation.clone(), b"secret");
        (organisation, Users { hashing: Arc::new(Semaphore::new(1)), ..users })
    }

    fn set_password(organisation: &Organisation, password: &str) {
        let mechanism = ScramMechanism::Sha256;
        let credential = derive(mechanism, password).unwrap();
        change(organisation, UserChange::Set(SetCredential { user: "alice".into(), mechanism, credential }));
    }

    #[tokio::test]
    async fn a_password_that_was_right_is_not_hashed_again_until_it_changes() {
        let (organisation, users) = with_alice("one");
        assert!(users.check_password(HOST, "alice", "one").await);
        let hashing = users.hashing.clone().acquire_owned().await.unwrap();
        let at_once = |host, user, password| users.check_password(host, user, password).now_or_never();
        assert_eq!(at_once(HOST, "alice", "one"), Some(true));
        assert_eq!(at_once(OTHER_HOST, "alice", "one"), Some(true));
        for (user, password) in [("alice", "two"), ("alic", "eone"), ("bob", "one")] {
            assert_eq!(at_once(HOST, user, password), None, "{user} {password}");
        }
        set_password(&organisation, "two");
        assert_eq!(at_once(HOST, "alice", "one"), None);
        drop(hashing);
        assert!(!users.check_password(HOST, "alice", "one").await);
        assert!(users.check_password(HOST, "alice", "two").await);
    }

    /// Whom the wrong password of this number is for.
    type Name = fn(usize) -> String;

    #[tokio::test]
    async fn a_right_password_does_not_queue_behind_wrong_ones() {
        let all_of_mallory = |_| "mallory".to_string();
        let each_of_another = |number: usize| format!("mallory-{number}");
        let floods: [(IpAddr, Name); 2] = [(HOST, all_of_mallory), (OTHER_HOST, each_of_another)];
        for (host, name) in floods {
            let (_, users) = with_alice("one");
            let checked = Cell::new(0);
            let wrong = join_all((0..40).map(|number| {
                let users = &users;
                let checked = &checked;
                async move {
                    assert!(!users.check_password(host, &name(number), "wrong").await);
                    checked.set(checked.get() + 1);
                }
            }));
            let right = async {
                assert!(users.check_password(HOST, "alice", "one").await);
                checked.get()
            };
            let (_, before) = tokio::join!(wrong, right);
            // The one that was being hashed, and at most one more while alice's answer was on its way.
            assert!(before <= 2, "{before} wrong passwords were checked before the right one");
        }
    }

    #[test]
    fn who_does_not_exist_looks_like_one_who_does() {
        let users = Users::new(Arc::new(Organisation::new(1).unwrap()), b"secret");
        let decoy = |user: &str, mechanism| users.lookup(user, mechanism).credential;
        for mechanism in ScramMechanism::ALL {
            let one = decoy("eve", mechanism);
            let real = derive(mechanism, "x").unwrap();
            assert!(!users.lookup("eve", mechanism).exists);
            assert_eq!(one, decoy("eve", mechanism), "asked twice it answers the same");
            assert_ne!(one.salt, decoy("eva", mechanism).salt);
            for salt in [&one.salt, &real.salt] {
                assert!(salt.len() > 20 && salt.iter().all(|byte| byte.is_ascii_digit() || byte.is_ascii_lowercase()));
            }
            assert_eq!(one.iterations, real.iterations);
            assert_eq!(one.stored_key.len(), real.stored_key.len());
        }
    }
}
