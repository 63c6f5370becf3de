//! Provides a contract that the toy ledger runs for each envelope. Its verdicts, fuel and state go into the state root
//! that replicas certify.

use std::sync::LazyLock;
use waybill_sandbox::{Batch, Call, Module, State};
use waybill_types::digest::Hasher;
use waybill_types::{Codec, Digest, NodeId};

/// It allows, denies, quarantines, traps, loops or grows, by a batch's number of records.
static MODULE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let text = include_str!("../../../../ledger/src/state_machine/tests/by_count.wat");
    wat::parse_str(text).unwrap_or_else(|error| unreachable!("{error}"))
});

/// The contract after a block.
#[derive(Clone, Debug)]
pub(crate) struct Contract {
    module: Module,
    state: State,
    /// Whether this node starts it from stored bytes before each block, as after a restart.
    restarts: bool,
    pub root: Digest,
}

impl Contract {
    pub(crate) fn new(restarts: bool) -> Self {
        let module = Module::load(Default::default(), &MODULE).unwrap_or_else(|error| unreachable!("{error}"));
        Contract { module, state: State::default(), restarts, root: Digest::ZERO }
    }

    /// After a block with these envelopes: origin, incarnation, number.
    pub(crate) fn after(&self, envelopes: &[(NodeId, u64, u64)]) -> Self {
        let mut next = self.clone();
        if self.restarts {
            let state = State::from_bytes(&self.state.to_bytes()).unwrap_or_else(|error| unreachable!("{error}"));
            next = Contract { state, ..Contract::new(true) };
        }
        let mut root = Hasher::new(b"toy-contract");
        root.update(&self.root.0);
        for (_, _, number) in envelopes {
            let call = Call { topic: "toy", partition: 0, owner: "toy", org: "toy", time_ms: *number };
            let record_count = (number % 32) as u32;
            let batch = Batch {
                offset: 0,
                sender: "toy",
                principal: Digest::ZERO,
                record_count,
                size_bytes: 1,
                max_timestamp_ms: 0,
            };
            root.update(format!("{:?}", next.module.on_produce(&call, &batch, &mut next.state)).as_bytes());
        }
        root.update(&next.state.root().0);
        Contract { root: root.finish(), ..next }
    }
}
