//! Tests signed pull requests, disputes, demands, claims of non-delivery and their answers.

use super::super::{DEMANDS_PER_READER_MAX, Snapshot, StateMachine};
use super::evidence::{cluster, key, public_key};
use super::*;
use Outcome::{Recorded, Rejected};
use Rejection::*;
use waybill_types::claims::{Answer, Demand, Dispute, NotServed};
use waybill_types::conditions::Conditions;
use waybill_types::entry::{Advance, Erase, Receive, Retrieve};
use waybill_types::holds::HoldScope;
use waybill_types::request::{PullRequest, Request};

fn with_deadline(delivery_deadline_ms: Option<u64>) -> Config {
    let conditions = Conditions { delivery_deadline_ms, ..Conditions::default() };
    Config { rules: Rules::NEWEST, origins: cluster().membership.members.clone(), conditions, ..config() }
}

/// The writer has sent offsets 0 to 999.
fn state_machine(delivery_deadline_ms: Option<u64>) -> StateMachine {
    let mut state_machine = StateMachine::begin(cluster(), LEDGER, with_deadline(delivery_deadline_ms)).unwrap();
    state_machine.execute(&call(WRITER, 0), &LedgerEntry::Send(SendEntry { record_count: 1000, ..batch(WRITER) }));
    state_machine
}

/// Restarts the replica from its snapshot first.
fn execute(state_machine: &mut StateMachine, time_ms: u64, origin: NodeId, entry: LedgerEntry) -> Outcome {
    let root = state_machine.state_root(&Origins::default());
    *state_machine =
        StateMachine::restore(cluster(), Snapshot::from_bytes(&state_machine.snapshot().to_bytes()).unwrap()).unwrap();
    assert_eq!(state_machine.state_root(&Origins::default()), root);
    state_machine.execute(&Call { time_ms, ..call(origin, 1000) }, &entry).0
}

fn demand(first: Offset, last: Offset) -> LedgerEntry {
    LedgerEntry::Demand(Demand { first, last })
}

fn claim(first: Offset, last: Offset) -> LedgerEntry {
    LedgerEntry::NotServed(NotServed { first, last, demanded_ms: 1000, deadline_ms: 500 })
}

fn receive(first: Offset, last: Offset) -> LedgerEntry {
    LedgerEntry::Receive(Receive { first, last, salts: Digest::ZERO, batches: None })
}

fn answer(reader: &str, last: Offset, text: &str) -> LedgerEntry {
    LedgerEntry::Answer(Answer { reader: org(reader), first: 10, last, text: text.into() })
}

fn request() -> PullRequest {
    let network = cluster().network;
    let receiver = org("reader");
    PullRequest {
        network,
        ledger: LEDGER,
        receiver,
        signer: READER,
        connector: WRITER,
        first: 3,
        last: 9,
        time_ms: 1,
        nonce: [0; 16],
    }
}

fn retrieve(request: PullRequest, key_of: NodeId) -> Retrieve {
    Retrieve::requested(3, 9, &request.sign(|bytes| Signature(key(key_of).sign(bytes).as_ref().try_into().unwrap())))
}

#[test]
fn a_retrieve_needs_the_receivers_signature_for_these_offsets_from_this_connector() {
    let mut state_machine = state_machine(None);
    let mut report = |retrieve| execute(&mut state_machine, 1000, WRITER, LedgerEntry::Retrieve(retrieve));
    assert_eq!(report(retrieve(request(), READER)), Recorded);
    for forged in [
        retrieve(request(), WRITER),
        retrieve(PullRequest { signer: WRITER, ..request() }, WRITER),
        retrieve(PullRequest { connector: OWNER, ..request() }, READER),
        retrieve(PullRequest { ledger: LedgerId { partition: 1, ..LEDGER }, ..request() }, READER),
        retrieve(PullRequest { network: NetworkId(Digest::ZERO), ..request() }, READER),
        retrieve(PullRequest { first: 4, ..request() }, READER),
        retrieve(PullRequest { last: 8, ..request() }, READER),
        Retrieve { request: Request::Digest(Digest::ZERO), ..retrieve(request(), READER) },
    ] {
        assert_eq!(report(forged.clone()), Rejected(NotRequested), "{forged:?}");
    }
}

#[test]
fn an_open_pull_covers_what_is_ordered_within_ten_seconds_however_late_it_is_reported() {
    let mut state_machine = state_machine(None);
    let open = PullRequest { first: 1000, last: Offset::MAX, time_ms: 50_000, ..request() };
    let mut run = |time_ms, next_offset, entry: LedgerEntry| {
        // Any entry restarts the replica from its snapshot.
        execute(&mut state_machine, time_ms, READER, demand(0, 0));
        state_machine.execute(&Call { time_ms, ..call(WRITER, next_offset) }, &entry).0
    };
    let send = || LedgerEntry::Send(SendEntry { record_count: 1, ..batch(WRITER) });
    let served = |last| LedgerEntry::Retrieve(Retrieve { first: 1000, last, ..retrieve(open.clone(), READER) });
    for (offset, time_ms) in (1000..).zip([51_000, 60_000, 61_000]) {
        assert_eq!(run(time_ms, offset, send()), Outcome::Appended { base_offset: offset });
    }
    assert_eq!(run(900_000, 1003, served(1001)), Recorded);
    assert_eq!(run(900_000, 1003, served(1002)), Rejected(NotRequested));
    // The state forgets old times, and then assumes the worst.
    for offset in 1003..1100 {
        run(offset as u64 * 1000, offset, send());
    }
    assert_eq!(run(2_000_000, 1100, served(1001)), Rejected(NotRequested));
}

#[test]
fn a_request_outlives_the_rotation_of_its_key() {
    let mut state_machine = state_machine(None);
    let mut membership = Membership::clone(&cluster().membership);
    membership.epoch += 1;
    membership.members[1].key = public_key(STRANGER);
    let vote = LedgerEntry::Reconfigure(Reconfiguration { membership, origins: Vec::new(), left: Vec::new() });
    for voter in [OWNER, WRITER, WITNESS] {
        state_machine.execute(&call(voter, 1000), &vote);
    }
    state_machine.end_block(2, 1000);
    for key_of in [READER, STRANGER] {
        assert_eq!(
            execute(&mut state_machine, 1000, WRITER, LedgerEntry::Retrieve(retrieve(request(), key_of))),
            Recorded
        );
    }
}

#[test]
fn a_claim_needs_the_readers_own_demand_and_the_deadline_by_the_ledgers_time() {
    assert_eq!(execute(&mut state_machine(None), 1000, READER, demand(0, 1)), Rejected(Invalid));
    let backdated = LedgerEntry::NotServed(NotServed { first: 10, last: 11, demanded_ms: 0, deadline_ms: 500 });
    let erase = LedgerEntry::Erase(Erase { first: 40, last: 40, reason: "wrong".into(), records_only: false });
    let dispute = |by| LedgerEntry::Dispute(Dispute { receiver: org(by), first: 20, last: 24, salts: Digest::ZERO });
    let mut state_machine = state_machine(Some(500));
    for (time_ms, origin, entry, expected) in [
        (1000, WITNESS, demand(5, 50), Rejected(NotAuthorised)),
        (1000, READER, demand(5, 1000), Rejected(OffsetOutOfRange)),
        (1000, READER, demand(5, 50), Recorded),
        (1100, READER, demand(50, 60), Rejected(AlreadyRecorded)),
        (1100, READER, receive(28, 29), Recorded),
        (1100, READER, receive(20, 24), Recorded),
        (1100, READER, receive(23, 26), Recorded),
        (1100, WRITER, dispute("reader"), Recorded),
        (1100, WRITER, dispute("witness"), Rejected(NotAuthorised)),
        (1100, WITNESS, dispute("reader"), Rejected(NotAuthorised)),
        (1499, READER, claim(10, 11), Rejected(NotOverdue)),
        (1499, READER, backdated, Rejected(NotOverdue)),
        (1500, WRITER, answer("reader", 11, "too soon"), Rejected(Invalid)),
        (1500, OWNER, claim(10, 11), Rejected(NotOverdue)),
        (1500, READER, claim(50, 51), Rejected(NotOverdue)),
        (1500, READER, claim(10, 20), Rejected(AlreadyReceived)),
        (1500, READER, claim(26, 27), Rejected(AlreadyReceived)),
        (1500, READER, claim(10, 11), Recorded),
        (1500, READER, claim(27, 27), Recorded),
        (1600, OWNER, erase, Recorded),
        (1600, READER, claim(39, 41), Rejected(OffsetOutOfRange)),
        (1600, OWNER, LedgerEntry::Advance(Advance { log_start: 6 }), Recorded),
        (1600, READER, claim(5, 6), Rejected(OffsetOutOfRange)),
        (1600, READER, answer("reader", 11, "no sender"), Rejected(NotAuthorised)),
        (1600, WRITER, answer("owner", 11, "no claim"), Rejected(Invalid)),
        (1600, WRITER, answer("reader", 28, "more than was claimed"), Rejected(Invalid)),
        (1600, WRITER, answer("reader", 11, &"x".repeat(1001)), Rejected(Invalid)),
        (1600, WRITER, answer("reader", 11, "a power cut"), Recorded),
        (1700, READER, receive(10, 11), Recorded),
    ] {
        assert_eq!(execute(&mut state_machine, time_ms, origin, entry.clone()), expected, "{entry:?}");
    }
}

#[test]
fn a_flood_of_demands_and_receipts_is_bounded_and_displaces_no_other_readers_demand() {
    let mut state_machine = state_machine(Some(500));
    execute(&mut state_machine, 1000, OWNER, demand(1, 1));
    let mut sizes = Vec::new();
    for offset in (0..400).step_by(2) {
        assert_eq!(execute(&mut state_machine, 1000, READER, receive(offset, offset)), Recorded);
        assert_eq!(execute(&mut state_machine, 1000, READER, demand(offset + 1, offset + 1)), Recorded);
        sizes.push(state_machine.snapshot().to_bytes().len());
    }
    assert_eq!(sizes.last(), sizes.get(DEMANDS_PER_READER_MAX));
    assert_eq!(execute(&mut state_machine, 1500, OWNER, claim(1, 1)), Recorded);
}

#[test]
fn the_first_rules_allow_none_of_it() {
    let signed = LedgerEntry::Retrieve(retrieve(request(), READER));
    for entry in [signed, demand(0, 1), claim(0, 1), answer("reader", 11, "sorry")] {
        assert_eq!([Rules::FIRST, Rules::NEWEST].map(|rules| rules.allow(&entry)), [false, true]);
    }
}

#[test]
fn a_held_partner_neither_sends_nor_claims_and_its_deadlines_start_over() {
    let mut state_machine = state_machine(Some(500));
    let config = |version, held: &[(&str, HoldScope)]| {
        let held_partners = held.iter().map(|(name, scope)| (org(name), *scope)).collect();
        LedgerEntry::Config(Config { version, held_partners, ..with_deadline(Some(500)) })
    };
    let send = |node| LedgerEntry::Send(batch(node));
    let appended = Outcome::Appended { base_offset: 1000 };
    for (time_ms, origin, entry, expected) in [
        (1000, READER, demand(5, 50), Recorded),
        (1000, OWNER, demand(5, 50), Recorded),
        (1100, OWNER, config(2, &[("owner", HoldScope::Both)]), Rejected(Invalid)),
        (1100, OWNER, config(2, &[("witness", HoldScope::Both)]), Rejected(Invalid)),
        (1100, OWNER, config(2, &[("reader", HoldScope::Pulls), ("writer", HoldScope::Writes)]), Recorded),
        (1500, READER, claim(10, 11), Rejected(PartnerHeld)),
        (1500, READER, demand(60, 70), Rejected(PartnerHeld)),
        (1500, READER, receive(0, 4), Recorded),
        (1500, WRITER, send(WRITER), Rejected(PartnerHeld)),
        (1500, OWNER, send(OWNER), appended),
        (1500, OWNER, claim(10, 11), Recorded),
        (1600, OWNER, config(3, &[("writer", HoldScope::Pulls)]), Recorded),
        (1600, WRITER, send(WRITER), appended),
        (1600, READER, claim(10, 11), Rejected(NotOverdue)),
        (1600, READER, demand(5, 50), Recorded),
    ] {
        assert_eq!(execute(&mut state_machine, time_ms, origin, entry.clone()), expected, "{entry:?}");
    }
}
