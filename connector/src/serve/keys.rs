//! This module hands out the keys of sealed batches, and stores the keys that our own gateways hand over.

use super::Server;
use super::answer::Caller;
use super::body::AnswerBody;
use super::limits::try_take;
use crate::deliver::{KeyLoss, Seal};
use crate::evidence::Event;
use crate::model::{BatchRef, DeliverError, Fate, Refusal, read_groups};
use crate::sealing::Slot;
use crate::sealing::cipher::DataKey;
use crate::sealing::messages::{KEYS_MAX, KeyReply, KeyRequest, MESSAGE_BYTES_MAX, NoKey};
use crate::wire::ErrorCode;
use bytes::Bytes;
use futures_util::future::try_join_all;
use hyper::Response;
use hyper::body::Incoming;
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::Instant;
use waybill_identity::Peer;
use waybill_ledger::state_machine::RefuseReason;
use waybill_types::conditions::Sealing;
use waybill_types::{Codec, Commitment, LedgerId, Offset};

/// How long a caller waits for keys that we have to fetch first.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A key that the caller may have.
struct Allowed {
    /// The key's index in the request.
    place: usize,
    batch: BatchRef,
    commitment: Commitment,
}

/// Stores the keys that one of our gateways hands over, and answers once all are durable.
pub(super) async fn keep(server: &Server, body: Incoming) -> Result<Response<AnswerBody>, ErrorCode> {
    let keys: Vec<(Commitment, DataKey)> = read(server, body).await?;
    let keep =
        |(payload, key)| server.delivery.storage.keyring.keep(Slot::new(&server.identity.org, payload), key, None);
    try_join_all(keys.into_iter().map(keep)).await.map_err(|error| {
        tracing::error!(%error, "keys that a gateway hands over cannot be stored");
        ErrorCode::Unavailable
    })?;
    Ok(Response::new(AnswerBody::Whole(Bytes::new())))
}

/// Returns the keys that the caller may have, wrapped for its published key.
pub(super) async fn release(
    server: &Server,
    caller: &Caller,
    ledger: LedgerId,
    body: Incoming,
) -> Result<Response<AnswerBody>, ErrorCode> {
    let delivery = &server.delivery;
    let peer = &*caller.peer;
    let _turn = try_take(&caller.share.pulls).ok_or(ErrorCode::Busy)?;
    let request: KeyRequest = read(server, body).await?;
    if request.payloads.len() > KEYS_MAX {
        return Err(ErrorCode::BadRequest);
    }
    if !delivery.ledgers.trusts_unpublished_key(ledger, peer.node)
        && delivery.ledgers.sealing_key(peer.node) != Some(request.recipient)
    {
        return Err(ErrorCode::Refused(Refusal::NotReached));
    }
    let mut replies = vec![KeyReply::NoKey(NoKey::NotYet); request.payloads.len()];
    let mut allowed = Vec::new();
    let mut missing = Vec::new();
    // Remember the last range. One `Receive` covers many batches, and checking it reads them all.
    let mut signed: Option<RangeInclusive<Offset>> = None;
    let mut is_signed_for = |offset| {
        if signed.as_ref().is_none_or(|signed| !signed.contains(&offset)) {
            signed = delivery.ledgers.truly_received(ledger, offset, &peer.org);
        }
        signed.is_some()
    };
    for (place, &(offset, commitment)) in request.payloads.iter().enumerate() {
        match permitted(server, peer, ledger, offset, commitment) {
            Ok(batch) if needs_receipt(server, peer, &batch) && !is_signed_for(offset) => {
                replies[place] = KeyReply::NoKey(NoKey::Refused);
            }
            Ok(batch) => allowed.push(Allowed { place, batch, commitment }),
            Err(reason) => replies[place] = KeyReply::NoKey(reason),
        }
    }
    let stored = delivery
        .storage
        .keyring
        .read(allowed.iter().map(|one| Slot::new(&one.batch.sender, one.commitment)).collect())
        .await;
    for (one, key) in allowed.into_iter().zip(stored) {
        match key.map_err(|_| ErrorCode::Unavailable)? {
            Some(key) => replies[one.place] = KeyReply::Key(key),
            None if server.is_restoring(peer, &one.batch) => {
                // The batch may have been rewritten or deleted since the first check.
                let reason = match permitted(server, peer, ledger, one.batch.first, one.commitment) {
                    Ok(batch) if batch.commitment == one.commitment => NoKey::Lost,
                    Ok(_) => NoKey::Replaced,
                    Err(reason) => reason,
                };
                replies[one.place] = KeyReply::NoKey(reason);
            }
            None => missing.push(one),
        }
    }
    fetch(server, caller, missing, &mut replies).await;
    for (reply, (offset, _)) in replies.iter_mut().zip(&request.payloads) {
        // The caller may have lost access while the keys were being read or fetched.
        if matches!(reply, KeyReply::Key(_)) && !server.permissions.still_allows(&peer.org, ledger, *offset) {
            *reply = KeyReply::NoKey(NoKey::Refused);
        }
    }
    Ok(Response::new(AnswerBody::Whole(request.wrap(replies).ok_or(ErrorCode::BadRequest)?)))
}

/// Checks that the peer may have a payload's key. A key is given only to a peer that could pull the payload from here.
fn permitted(
    server: &Server,
    peer: &Peer,
    ledger: LedgerId,
    offset: Offset,
    commitment: Commitment,
) -> Result<BatchRef, NoKey> {
    let delivery = &server.delivery;
    let permit = server.permissions.authorise(&peer.org, ledger, offset).map_err(|refusal| match refusal {
        Refusal::UnknownLedger | Refusal::NotReached => NoKey::NotYet,
        Refusal::Gone if peer.org == delivery.org => NoKey::Replaced,
        _ => NoKey::Refused,
    })?;
    let batch = delivery.batch_ref(&permit);
    if batch.sealing.is_none() || is_partner(server, peer, &batch) && batch.connector != delivery.node {
        return Err(NoKey::Refused);
    }
    if commitment != batch.commitment {
        if !batch.former.iter().any(|version| version.commitment == commitment) {
            return Err(NoKey::NotYet);
        }
        if peer.org != delivery.org && delivery.ledgers.fate(batch.copy(commitment)) == Fate::Erased {
            return Err(NoKey::Replaced);
        }
    }
    if needs_receipt(server, peer, &batch) && !delivery.ledgers.received_by(ledger, offset).contains(&peer.org) {
        return Err(NoKey::NotYet);
    }
    Ok(batch)
}

fn is_partner(server: &Server, peer: &Peer, batch: &BatchRef) -> bool {
    peer.org != server.delivery.org && !server.is_restoring(peer, batch)
}

fn needs_receipt(server: &Server, peer: &Peer, batch: &BatchRef) -> bool {
    is_partner(server, peer, batch) && batch.sealing == Some(Sealing::KeyOnReceipt)
}

/// Fetches the keys that are not in our keyring. Their payloads are read first, because those contain the hashes
/// against which the keys are checked.
async fn fetch(server: &Server, caller: &Caller, missing: Vec<Allowed>, replies: &mut [KeyReply]) {
    let delivery = &server.delivery;
    let deadline = Instant::now() + TIMEOUT;
    let mut wanted = Vec::new();
    let mut seals = Vec::new();
    for group in read_groups(missing, |one| one.batch.size_bytes) {
        let _memory = caller.share.bytes.take(group.iter().map(|one| u64::from(one.batch.size_bytes)).sum()).await;
        let payloads = delivery.payloads(group.iter().map(|one| one.batch.clone()).collect(), deadline).await;
        for (one, payload) in group.into_iter().zip(payloads) {
            match payload {
                Ok(payload) if payload.commitment() == one.commitment => {
                    seals.push(Seal::new(&one.batch.sender, &one.batch, &payload));
                    wanted.push(one);
                }
                Ok(_) => replies[one.place] = KeyReply::NoKey(NoKey::Replaced),
                Err(error) => replies[one.place] = no_key(server, &caller.peer, &one, &error).await,
            }
        }
        if Instant::now() >= deadline {
            break;
        }
    }
    for (one, key) in wanted.iter().zip(delivery.keys(&seals, deadline).await) {
        replies[one.place] = match key {
            Ok(key) => KeyReply::Key(key),
            Err(error) => no_key(server, &caller.peer, one, &error).await,
        };
    }
}

async fn no_key(server: &Server, peer: &Peer, one: &Allowed, error: &DeliverError) -> KeyReply {
    let ledger = one.batch.ledger;
    let offset = one.batch.first;
    // If the batch has been deleted or rewritten since the request came, or is about to be rewritten, the missing key
    // is not a loss.
    let will_change = error.is_key_lost() && server.delivery.key_loss(&one.batch).await == KeyLoss::RewrittenHere;
    let has_changed = permitted(server, peer, ledger, offset, one.commitment).as_ref() != Ok(&one.batch);
    KeyReply::NoKey(match error {
        _ if has_changed || will_change || error.is_retriable() => NoKey::NotYet,
        DeliverError::Pull(_) if !error.is_key_lost() => NoKey::Refused,
        _ => {
            if peer.org != server.identity.org {
                let refused = Event::Refused { ledger, to: peer.org.clone(), offset, reason: RefuseReason::KeyLost };
                server.delivery.evidence.note_if_room(refused);
            }
            NoKey::Lost
        }
    })
}

async fn read<T: Codec>(server: &Server, body: Incoming) -> Result<T, ErrorCode> {
    T::from_bytes(&server.read(body, MESSAGE_BYTES_MAX).await?).map_err(|_| ErrorCode::BadRequest)
}
