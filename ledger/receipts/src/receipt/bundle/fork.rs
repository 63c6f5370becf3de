//! This module writes and verifies the proof of a [`Fork`], as a file that verifies offline like a receipt.
//!
//! The file has a [`Head`] that proves the topic, then the steps that lead to the epoch's replicas, and their two
//! conflicting certificates.

use super::export::{carried_for, head, steps};
use super::frames::{Format, FrameReader, FrameWriter, decode, read_up_to};
use super::verify::{Verifier, follow};
use super::{Certified, Head};
use crate::receipt::{ExportError, Orderers, ParseError, VerifyError};
use std::fmt;
use std::io::Read;
use waybill_ledger::fork::Fork;
use waybill_ledger::genesis::Genesis;
use waybill_ledger::global::GlobalLedger;
use waybill_types::calendar::utc;
use waybill_types::{Checkpoint, Codec, DecodeError, NetworkChange, codec_struct};

const TITLE: &[u8] = b"waybill-fork@v1\n";

/// The second frame.
struct Proof {
    steps: Vec<Certified>,
    fork: Fork,
}
codec_struct!(Proof { steps, fork });

/// The facts that a fork's file proves. Only verification creates this type.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProvedFork {
    /// The topic's name.
    pub topic: String,
    /// The organisations that sequence the partition, whose replicas signed both checkpoints.
    pub orderers: Orderers,
    /// The checkpoints that conflict, the lower one first.
    pub checkpoints: [Checkpoint; 2],
}

/// Builds and verifies the file.
pub fn export_fork(global: &GlobalLedger, fork: &Fork) -> Result<Vec<u8>, ExportError> {
    let Checkpoint { ledger, epoch, .. } = fork.earlier.checkpoint;
    let known = global.topic_by_id(ledger.topic).ok_or_else(|| ExportError::UnknownTopic(ledger.topic.to_string()))?;
    let mut frames = FrameWriter::titled(TITLE);
    let mut carried = carried_for(global, [ledger]);
    frames.push(&head(global, known.leaf_index, &mut carried)?.to_bytes());
    frames.push(&Proof { steps: steps(&global.view(ledger), 1..epoch)?, fork: fork.clone() }.to_bytes());
    let file = frames.finish();
    verify_fork(&file[..], global.genesis(), carried.expected())?;
    Ok(file)
}

/// Verifies the file. Only `genesis` is trusted. `changes` are any further changes of the network that the verifier
/// knows of.
pub fn verify_fork(
    mut input: impl Read,
    genesis: &Genesis,
    changes: &[NetworkChange],
) -> Result<ProvedFork, VerifyError> {
    let malformed = |what| VerifyError::from(ParseError::Encoding(DecodeError::Invalid(what)));
    if read_up_to(&mut input, TITLE.len())? != TITLE {
        return Err(malformed("its first line is not waybill-fork@v1"));
    }
    let mut frames = FrameReader::new(input);
    let head: Head = decode(&frames.read()?.unwrap_or_default())?;
    let Proof { steps, fork } = decode(&frames.read()?.unwrap_or_default())?;
    if frames.read()?.is_some() {
        return Err(malformed("it has more than two frames"));
    }
    let created = Verifier::new(Format::Evidence, &head, genesis, changes)?.created;
    let checkpoint = &fork.earlier.checkpoint;
    let mut trusted = created.partition(checkpoint.ledger.partition)?;
    follow(&steps, &mut trusted)?;
    trusted.check_ledger(checkpoint)?;
    let ledger = trusted.ledger;
    fork.verify_signatures(&trusted.membership).map_err(|reason| VerifyError::Certificate { ledger, reason })?;
    if !fork.conflicts() {
        return Err(VerifyError::Evidence {
            section: "the fork".into(),
            reason: "its checkpoints are not shown to conflict",
        });
    }
    let topic = created.topic.name;
    let orderers = Orderers::new(&trusted.membership);
    Ok(ProvedFork { topic, orderers, checkpoints: [fork.earlier.checkpoint, fork.later.checkpoint] })
}

impl fmt::Display for ProvedFork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ProvedFork { topic, orderers, checkpoints } = self;
        writeln!(f, "Topic {topic}, partition {} has FORKED.", checkpoints[0].ledger.partition)?;
        writeln!(f, "It is sequenced by {orderers}. These signed checkpoints cannot both be true:")?;
        for Checkpoint { height, time_ms, head, .. } in checkpoints {
            writeln!(f, "  block {height} at {}, with the hash {head}", utc(*time_ms))?;
        }
        write!(
            f,
            "Not proved: which came first, or whether it was meant. A node that is restored from a backup can do this."
        )
    }
}
