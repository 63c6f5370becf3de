//! Pushes certified blocks to learners unasked, which saves the round trip of a fetch.
//!
//! Every replica pushes, so no single replica can delay a learner. A push is only a shortcut. If it would be too large,
//! only the certificate is sent, and if it does not continue a learner's chain, the learner fetches the blocks. A push
//! is trusted no more than the answer to a fetch.

use bytes::Bytes;
use std::collections::BTreeMap;
use waybill_ledger::partition::Reader;
use waybill_storage::hint::Hint;
use waybill_types::codec::Reader as Input;
use waybill_types::{Block, Certificate, Codec, Epoch, Height};

/// The byte that marks a push. It follows the epoch, where a PBFT message has its kind, and no kind is this high.
const TAG: u8 = 0x80;
/// The most bytes in one push, and the most that a learner keeps of pushes that it cannot use yet.
const BYTES_MAX: usize = 256 << 10;

/// A certificate with its blocks, encoded as `epoch u32 | 0x80 | certificate | blocks`. The blocks are decoded only if
/// they are new to us, which those of most pushes are not.
#[derive(Clone, Debug)]
pub(super) struct Push {
    pub(super) certificate: Certificate,
    blocks: Bytes,
}

impl Push {
    /// Builds the message for the blocks after a height, up to a certificate. Returns `None` if they are too large, or
    /// span two epochs.
    pub(super) fn after(height: Height, certificate: &Certificate, reader: &Reader) -> Option<Bytes> {
        let first = height + 1;
        let last = certificate.checkpoint.height;
        if reader.membership_at(first).epoch != certificate.checkpoint.epoch {
            return None;
        }
        let blocks = reader.blocks(first, last, BYTES_MAX).or_log("learners must fetch these blocks")?;
        let is_whole = blocks.last().is_some_and(|block| block.header.height == last);
        is_whole.then(|| Push::encode(certificate, &blocks)).filter(|message| message.len() <= BYTES_MAX)
    }

    pub(super) fn encode(certificate: &Certificate, blocks: &Vec<Block>) -> Bytes {
        let mut message = Vec::new();
        (certificate.checkpoint.epoch, TAG).encode(&mut message);
        certificate.encode(&mut message);
        blocks.encode(&mut message);
        message.into()
    }

    /// Decodes a push. Returns `None` if the message is something else.
    pub(super) fn decode(message: &Bytes) -> Option<Self> {
        let mut input = Input::new(message.clone());
        let (_, TAG) = <(Epoch, u8)>::decode(&mut input).ok()? else { return None };
        let certificate = Certificate::decode(&mut input).ok().filter(|_| message.len() <= BYTES_MAX)?;
        Some(Push { certificate, blocks: input.take(input.remaining()).ok()? })
    }

    /// The blocks after a height, not verified yet. None unless they begin right after it.
    pub(super) fn blocks_after(&self, height: Height) -> Option<Vec<Block>> {
        let mut blocks = Vec::<Block>::from_bytes(&self.blocks).ok()?;
        blocks.retain(|block| block.header.height > height);
        (blocks.first()?.header.height - 1 == height).then_some(blocks)
    }
}

/// Pushes that arrived while a fetch was under way, by their certificates' heights. Without them, a learner of a busy
/// ledger would be behind again at the end of each fetch, and would never stop fetching.
#[derive(Debug, Default)]
pub(super) struct EarlyPushes(BTreeMap<Height, Push>);

impl EarlyPushes {
    /// Keeps a push. The oldest pushes are dropped to make room, since the fetch is most likely to bring their blocks.
    pub(super) fn keep(&mut self, push: Push) {
        self.0.entry(push.certificate.checkpoint.height).or_insert(push);
        let size = |push: &Push| push.blocks.len() + size_of::<Push>() + size_of_val(&push.certificate.signatures[..]);
        while self.0.values().map(size).sum::<usize>() > BYTES_MAX {
            self.0.pop_first();
        }
    }

    /// Takes them all, in ascending order.
    pub(super) fn take(&mut self) -> impl Iterator<Item = Push> + use<> {
        std::mem::take(&mut self.0).into_values()
    }
}
