//! Tests sealed topics, and the keys that nodes publish for them.

use super::super::{Exchange, SystemState};
use super::system::{apply, state};
use super::*;
use waybill_types::conditions::Conditions;
use waybill_types::conditions::Sealing::{self, KeyOnPull, KeyOnReceipt};
use waybill_types::entry::SystemChange;
use waybill_types::sealing::{SEAL_BYTES, SealingKey};

#[test]
fn a_batch_must_be_sealed_as_demanded_and_its_plain_size_counts() {
    let limit = config().batch_bytes_limit;
    let new = Rules::NEWEST;
    for (rules, topic, sealed, size_bytes, rejection) in [
        (new, Some(KeyOnPull), None, 100, Some(Rejection::NotSealed)),
        (new, Some(KeyOnReceipt), Some(KeyOnPull), 100, Some(Rejection::NotSealed)),
        (new, Some(KeyOnPull), Some(KeyOnReceipt), 100, None),
        (new, None, Some(KeyOnPull), limit + SEAL_BYTES, None),
        (new, None, Some(KeyOnPull), limit + SEAL_BYTES + 1, Some(Rejection::TooLarge)),
        (new, None, Some(KeyOnPull), SEAL_BYTES, Some(Rejection::Invalid)),
        (Rules::FIRST, None, Some(KeyOnPull), limit + 1, Some(Rejection::TooLarge)),
        (Rules::FIRST, None, Some(KeyOnPull), SEAL_BYTES, None),
    ] {
        let conditions = Conditions { sealing: topic, ..Conditions::default() };
        let mut exchange = Exchange::new(Arc::new(Config { rules, conditions, ..config() }));
        let send = SendEntry { attributes: sealed.map_or(0, Sealing::attributes), size_bytes, ..batch(WRITER) };
        assert_eq!(send.sealing(), sealed);
        let expected = rejection.map_or(Outcome::Appended { base_offset: 0 }, Outcome::Rejected);
        assert_eq!(exchange.execute(&call(WRITER, 0), &LedgerEntry::Send(send)), expected, "{topic:?} {size_bytes}");
    }
}

#[test]
fn a_node_publishes_and_replaces_its_own_sealing_key() {
    let mut state = state();
    let key = |byte| SealingKey { x25519: [byte; 32] };
    let publish = |byte| SystemChange::PublishSealingKey(key(byte));
    assert!(!Rules::FIRST.allow(&LedgerEntry::System(publish(1))));
    state.follow(Rules::NEWEST);
    for byte in [1, 2] {
        let before = state.root();
        assert_eq!(apply(&mut state, 1, publish(byte)).0, Outcome::Recorded);
        assert_eq!(apply(&mut state, 1, publish(byte)).0, Outcome::Rejected(Rejection::AlreadyRecorded));
        let mut restored = SystemState::from_bytes(&state.to_bytes()).unwrap();
        assert_eq!([1, 2].map(|node| restored.sealing_key(NodeId(node))), [Some(key(byte)), None]);
        assert!(restored.root() == state.root() && state.root() != before);
    }
}
