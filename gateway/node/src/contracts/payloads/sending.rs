//! Runs a contract's `transform` and `check` on a batch that one of our producers sends.
//!
//! Anything that `transform` removes exists only in the memory of the request.

use super::{Violation, check, step};
use crate::contracts::declare;
use crate::contracts::denials::Denials;
use crate::ledgers::{Ledgers, Partition};
use crate::turns::{CONTRACTS, Share};
use ring::hmac;
use waybill_detector::{Series, Signal, Subject, Tally};
use waybill_protocol::batch::{self, Canonical};
use waybill_protocol::error::{Failure, Refusal};
use waybill_sandbox::{Hook, Module};
use waybill_types::conditions::Declaration;
use waybill_types::digest::Committer;
use waybill_types::{Commitment, Salt};

/// A [`Declaration`] that still needs the commitment to its stored payload.
#[derive(Debug)]
pub struct Declared {
    declaration: Box<Declaration>,
    input: Option<Box<Input>>,
}

impl Declared {
    /// Completes the commitment to the input of `transform`.
    pub fn finish(mut self, payload: Commitment) -> Box<Declaration> {
        self.declaration.input = self.input.map(|input| input.commit(payload));
        self.declaration
    }
}

/// Runs `transform` and `check`, and returns the batch to store and what to declare about it. `count` reports fuel and
/// refusals to the detector.
pub async fn prepare(
    ledgers: &Ledgers,
    denials: &Denials,
    partition: &Partition,
    module: Module,
    user: Option<&str>,
    batch: Canonical,
    count: &(dyn Fn(Series, Tally) + Sync),
) -> Result<(Canonical, Declared), Failure> {
    let declaration = declare(ledgers, partition, &module, user)?;
    if !module.has(Hook::Transform) && !module.has(Hook::Check) {
        return Ok((batch, Declared { declaration, input: None }));
    }
    let secret = ledgers.organisation().secret().ok_or(Refusal::NotLeader)?;
    let work = move || {
        let input = module.has(Hook::Transform).then(|| Box::new(Input::new(&secret, &batch)));
        let mut fuel = Tally { sum: 0, count: batch.facts().record_count.into() };
        apply(&module, batch, &mut fuel.sum).map(|output| (output, Declared { declaration, input }, fuel))
    };
    let refused = |refusal, reason| Failure { refusal, reason: Some(reason) };
    let prepared = CONTRACTS.run(Share::of(partition.topic.id, &partition.topic.owner, &ledgers.org), work).await?;
    let series = |signal| Series { subject: Subject::Topic, topic: Some(partition.topic.id), signal };
    let (output, declared, fuel) = prepared.map_err(|(hook, violation)| {
        // `transform` sees the data that it is meant to mask, so only the producer gets its reason.
        let reason = if hook == Hook::Transform { violation.redacted() } else { violation.to_string() };
        denials.add(partition, hook, reason, ledgers.now_ms());
        count(series(Signal::ContractRefusals), Tally::of(1));
        refused(Refusal::ContractRejected, violation.to_string())
    })?;
    count(series(Signal::RecordFuel), fuel);
    let size = output.facts().size_bytes;
    let limit = partition.config()?.batch_bytes_limit;
    if size > limit {
        let reason = format!("a batch of {size} bytes after the contract's transform, max.message.bytes is {limit}");
        return Err(refused(Refusal::BatchTooLarge, reason));
    }
    Ok((output, declared))
}

fn apply(module: &Module, mut batch: Canonical, fuel: &mut u64) -> Result<Canonical, (Hook, Violation)> {
    #[cfg(feature = "misbehave")]
    if crate::misbehave::skips_checks() {
        return Ok(batch);
    }
    if module.has(Hook::Transform) {
        let mut pass = module.transform();
        batch = batch::edited(&batch, |index, record| step(&mut pass, index, record, fuel))
            .map_err(|violation| (Hook::Transform, violation))?;
    }
    if module.has(Hook::Check) {
        check(module, &batch, fuel).map_err(|violation| (Hook::Check, violation))?;
    }
    Ok(batch)
}

/// The hash of a batch as it was produced, waiting for its salt.
#[derive(Debug)]
struct Input {
    committer: Committer,
    key: hmac::Key,
}

impl Input {
    fn new(secret: &[u8], batch: &Canonical) -> Self {
        let mut committer = Committer::new(batch.facts().size_bytes.into());
        batch.chunks().into_iter().for_each(|chunk| committer.update(chunk));
        Input { committer, key: hmac::Key::new(hmac::HMAC_SHA256, secret) }
    }

    /// Completes the hash with a salt derived from the payload's commitment.
    ///
    /// That commitment is unique and on the ledger, so equal inputs look different, and the sender need not store the
    /// salt.
    fn commit(self, payload: Commitment) -> Commitment {
        // Group names are hashed with the same key. They are UTF-8, and this prefix is not, so the two cannot collide.
        let tag = hmac::sign(&self.key, &[&b"\xffinput"[..], &payload.0.0].concat());
        self.committer.finish(&Salt(tag.as_ref().try_into().expect("SHA-256 has 32 bytes")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_protocol::batch::build::Builder;
    use waybill_types::Digest;

    #[test]
    fn a_right_guess_of_the_input_is_confirmed_only_with_the_senders_secret() {
        let commit = |secret: &[u8], pin: &[u8], payload| {
            let batch = batch::produced(Builder::new(0).record(0, None, Some(pin)).build()).unwrap();
            Input::new(secret, &batch).commit(Commitment(Digest([payload; 32])))
        };
        let ledgered = commit(b"sender", b"1234", 1);
        assert_eq!(commit(b"sender", b"1234", 1), ledgered);
        assert_ne!(commit(b"sender", b"1235", 1), ledgered);
        assert_ne!(commit(b"receiver", b"1234", 1), ledgered);
        assert_ne!(commit(b"sender", b"1234", 2), ledgered, "the same input, produced again");
    }
}
