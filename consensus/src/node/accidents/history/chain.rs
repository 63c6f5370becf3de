//! Defines the hash chain of a node's history, and its signed statements.
//!
//! A *run* is the part of the chain that begins at one start of the node, or at one jump of the clock. Its secret seed
//! is a hash of the previous statement and of random bytes, so two instances that continue from the same disk never
//! make the same statement.

use waybill_types::digest::Hasher;
use waybill_types::{Codec, Digest, NetworkId, NodeId, Signature, codec_struct};

/// The number of runs that the chain remembers. Statements of older runs are assumed to be our own.
const RUNS_MAX: usize = 512;

/// A node's signed claim that its history has reached this point. Only that node can interpret it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Statement {
    /// Counts the seconds that the node has run. Counting its writes instead would reveal volumes.
    pub(super) number: u64,
    pub(super) hash: Digest,
    pub(super) signature: Signature,
}
codec_struct!(Statement { number, hash, signature });

#[derive(Clone, Debug, Default)]
pub(super) struct Chain {
    /// For each run, the number of its first statement and its seed.
    runs: Vec<(u64, Digest)>,
    newest: u64,
}
codec_struct!(Chain { runs, newest });

impl Chain {
    /// Replaces a chain that cannot be read, and accepts all of that chain's statements as our own. This works because
    /// their numbers have grown more slowly than `now_ms`.
    pub fn forgotten(now_ms: u64) -> Self {
        Chain { runs: Vec::new(), newest: now_ms }
    }

    pub fn begin_run(&mut self, random: &[u8]) {
        let seed = Hasher::digest(b"waybill-history-run-v1", &[&self.head().1.0, random].concat());
        self.newest += 1;
        self.runs.push((self.newest, seed));
        self.runs.drain(..self.runs.len().saturating_sub(RUNS_MAX));
    }

    pub fn advance(&mut self, seconds: u64) {
        self.newest += seconds.max(1);
    }

    /// The number and hash of the newest statement.
    pub fn head(&self) -> (u64, Digest) {
        (self.newest, self.hash_at(self.newest).unwrap_or(Digest::ZERO))
    }

    pub fn contains(&self, (number, hash): (u64, Digest)) -> bool {
        number <= self.newest && self.hash_at(number).is_none_or(|ours| ours == hash)
    }

    fn hash_at(&self, number: u64) -> Option<Digest> {
        let (_, seed) = self.runs.iter().rfind(|(first, _)| *first <= number)?;
        Some(Hasher::digest(b"waybill-history-v1", &(*seed, number).to_bytes()))
    }
}

/// The bytes that the node signs to make a statement.
pub(super) fn preimage(signer: (NetworkId, NodeId), head: (u64, Digest)) -> Vec<u8> {
    [&b"waybill-history-statement-v1\0"[..], &(signer, head).to_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_never_contains_what_the_original_stated_later_however_far_it_runs() {
        let mut original = Chain::default();
        original.begin_run(b"first");
        let shared = original.head();
        let mut copy = original.clone();
        original.advance(5);
        assert!(!copy.contains(original.head()) && !Chain::default().contains(shared));

        copy.begin_run(b"second");
        copy.advance(1_000);
        assert!(copy.contains(shared) && !copy.contains(original.head()) && !original.contains(copy.head()));
    }

    #[test]
    fn no_own_statement_is_ever_outside_the_chain() {
        let mut chain = Chain::default();
        let mut stated = Vec::new();
        for run in 0..2 * RUNS_MAX as u64 {
            chain.begin_run(&run.to_be_bytes());
            stated.push(chain.head());
            chain.advance(run % 3);
            stated.push(chain.head());
        }
        let mut replacement = Chain::forgotten(1_700_000_000_000);
        replacement.begin_run(b"after damage");
        assert!(stated.into_iter().all(|head| chain.contains(head) && replacement.contains(head)));
        assert_eq!(chain.runs.len(), RUNS_MAX);
    }
}
