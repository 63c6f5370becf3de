//! Does the gateway's part of the work for topics' contracts. The hooks that replicas run are in the ledger crate.
//!
//! | module | does |
//! |---|---|
//! | this one | prepares a producer's batch for the contract, and finds out why it was denied |
//! | [`denials`] | passes the reasons for denials to the log and the events |
//! | [`quarantine`] | releases and rejects quarantined batches |
//! | [`payloads`] | runs `transform` and `check` |
//! | [`upkeep`] | loads modules into partitions, and ends quarantines at their deadlines |

pub mod denials;
pub mod payloads;
pub mod quarantine;
pub(crate) mod upkeep;

use crate::ledgers::{Ledgers, Partition};
use ring::hmac;
use std::time::Duration;
use tokio::time::timeout;
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::state_machine::{NoticeKind, Settings, conditions};
use waybill_protocol::error::Refusal;
use waybill_sandbox::{Hook, Module};
use waybill_storage::hint::Hint;
use waybill_types::conditions::Declaration;
use waybill_types::{Commitment, Digest, Height, Rules};

/// How long a request waits for a pending block.
const BLOCK_WITHIN: Duration = Duration::from_secs(2);

/// Whether a partition has applied the settings by which its contract judges a batch. Until then, a batch could bypass
/// a condition, or be refused by a limit that the owner has raised.
pub fn has_settings(partition: &Partition) -> bool {
    let reader = &partition.replica.reader;
    let given = &partition.topic.policy.settings;
    let (Some(config), Ok(wanted)) = (reader.config(), Settings::parse(given)) else { return false };
    let has_times = config.timestamp_after_ms_max == wanted.timestamp_after_ms_max
        || !reader.rules().is_some_and(Rules::timestamps_can_be_loosened);
    config.conditions == conditions(given, Rules::NEWEST)
        && (config.batch_bytes_limit, config.log_append_time) == (wanted.batch_bytes_limit, wanted.log_append_time)
        && has_times
        && !reader.awaits_contract()
}

/// Waits a moment for [`has_settings`].
pub async fn await_settings(partition: &Partition) -> bool {
    soon(&partition.replica, || has_settings(partition).then_some(())).await.is_some()
}

/// The declaration that goes on the ledger with a batch from this user.
fn declare(
    ledgers: &Ledgers,
    partition: &Partition,
    module: &Module,
    user: Option<&str>,
) -> Result<Box<Declaration>, Refusal> {
    let principal = pseudonym(ledgers, partition, user).ok_or(Refusal::NotLeader)?;
    Ok(Box::new(Declaration { module: module.hash(), runtime: module.runtime(), principal, input: None }))
}

/// Finds and logs the contract's reason for denying a batch in a block after the height `after`.
///
/// It waits briefly for that block, because a separate connector may report the denial before our replica has executed
/// it.
pub async fn denial(partition: &Partition, after: Height, batch: Commitment) -> String {
    let replica = &partition.replica;
    let reason = || {
        let notices = replica.reader.notices(after + 1..=Height::MAX).or_log("a denial lacks the contract's reason")?;
        notices.into_iter().find_map(|notice| match notice.kind {
            NoticeKind::Denied { commitment, reason } if commitment == batch => Some(reason),
            _ => None,
        })
    };
    let reason = soon(replica, reason).await.unwrap_or_else(|| "the topic's contract has denied the batch".into());
    denials::log(partition, Hook::OnProduce, &reason);
    reason
}

/// The pseudonym by which a topic's contract knows one of our users. It differs between topics. `None` until a new
/// organisation has agreed on its secret.
fn pseudonym(ledgers: &Ledgers, partition: &Partition, user: Option<&str>) -> Option<Digest> {
    let Some(user) = user else { return Some(Digest::ZERO) };
    let key = hmac::Key::new(hmac::HMAC_SHA256, &ledgers.organisation().secret()?);
    // Group names are hashed with the same key. They are UTF-8, and this prefix is not, so the two cannot collide.
    let tag = hmac::sign(&key, &[&b"\xffprincipal"[..], &partition.topic.id.0, user.as_bytes()].concat());
    tag.as_ref().try_into().ok().map(Digest)
}

/// Calls `find` after each block, for a short while.
async fn soon<T>(replica: &ReplicaHandle, find: impl Fn() -> Option<T>) -> Option<T> {
    let mut progress = replica.progress();
    let found = async move {
        loop {
            if let Some(found) = find() {
                return Some(found);
            }
            progress.changed().await.ok()?;
        }
    };
    timeout(BLOCK_WITHIN, found).await.ok().flatten()
}
