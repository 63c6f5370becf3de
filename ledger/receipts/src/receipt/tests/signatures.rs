//! These tests check that, under rules 0.4, a batch's content is proved by two signatures.
//!
//! That holds even though acme sequences the topic alone. Cards and required roots identify the two signers.

use super::bundles::told;
use super::vectors::{Draft, Part, record};
use super::*;
use crate::receipt::bundle::{Format, FrameReader, FrameWriter};
use crate::receipt::content_fixture::{Stocked, batches, opening, sent};
use waybill_ledger::fixture::{ORDERS_0, anchored, change, member, root, rooted, sign_as_root};
use waybill_ledger::genesis::Agreement;
use waybill_ledger::global::{CutLimits, GlobalLedger};
use waybill_storage::archive::Archive;
use waybill_types::card::{Card, SignedCard};
use waybill_types::entry::{Erase, Receive, ReceiveAgain, Rewrite, Rewritten, SystemChange};
use waybill_types::files::{FilesChecked, Guard, Piece, PieceKind};
use waybill_types::receive::{BatchesRoot, ReceivedBatch};
use waybill_types::{Digest, LedgerEntry, Rejection, Salt};

fn genesis() -> Genesis {
    Genesis { name: "two-signatures".into(), rules: "0.4".parse().unwrap(), ..rooted() }
}

pub(super) fn signed_by_founders(genesis: &Genesis) -> Agreement {
    let mut agreement = Agreement::new(genesis.clone());
    for part in genesis.founding().parts {
        agreement.sign(&part, false, |bytes| sign_as_root(part.org.id.as_str(), bytes)).unwrap();
    }
    agreement
}

/// A vector's name starts with its verdict.
fn check(name: &str, file: &[u8]) -> Vec<Story> {
    let told = told(file, &genesis());
    assert_eq!(name.split('.').next(), Some(told.as_ref().map_or_else(VerifyError::code, |_| "valid")), "{told:?}");
    record(&genesis().name, name, file, |path| signed_by_founders(&genesis()).save(path).unwrap());
    told.unwrap_or_default()
}

fn card(name: &str, revision: u64, legal_name: &str, root_name: &str) -> SignedCard {
    let address = "1 High Street, Exampleton".into();
    let register_number = "HRB 4711".into();
    let card = Card { org: org(name), revision, legal_name: legal_name.into(), address, register_number };
    let root = root(root_name);
    SignedCard { signature: sign_as_root(root_name, &card.signed(&genesis().founding().digest(), &root).0), card, root }
}

fn publish(card: SignedCard) -> LedgerEntry {
    LedgerEntry::System(SystemChange::PublishCard(card.into()))
}

/// Three organisations have cards, and acme has a topic on its node 1.
fn network(content: &str) -> (Chain, Chain) {
    network_of(&genesis(), content)
}

pub(super) fn network_of(genesis: &Genesis, content: &str) -> (Chain, Chain) {
    let mut create = fixture::create_orders(&[1]);
    if let LedgerEntry::System(SystemChange::CreateTopic(create)) = &mut create {
        create.partitions.truncate(1);
        create.settings.push((waybill_ledger::state_machine::CONTENT.into(), content.into()));
    }
    let mut system = Chain::system(genesis);
    let outcomes = system.execute(
        START_MS,
        vec![
            (1, vec![create, publish(card("acme", 1, "Acme Ltd", "acme"))]),
            (2, vec![publish(card("globex", 1, "Globex <b>Müller</b> & \"Söhne\"", "globex"))]),
            (3, vec![publish(card("initech", 1, "Initech Inc", "initech"))]),
        ],
    );
    assert_eq!(outcomes, [Outcome::Recorded; 4]);
    system.certify(&[0, 1, 2]);
    let orders = Chain::partition(genesis, &system, ORDERS_0);
    (system, orders)
}

/// Executes and certifies a block for each node's entries, a second apart.
pub(super) fn order(orders: &mut Chain, blocks: Vec<(u32, Vec<LedgerEntry>)>) {
    for block in blocks {
        let outcomes = orders.execute(START_MS + 1000 * orders.blocks.len() as u64, vec![block]);
        assert!(!outcomes.iter().any(|outcome| matches!(outcome, Outcome::Rejected(_))), "{outcomes:?}");
        orders.certify(&[0]);
    }
}

fn ledger(content: &str, blocks: Vec<(u32, Vec<LedgerEntry>)>) -> GlobalLedger {
    let (system, mut orders) = network(content);
    order(&mut orders, blocks);
    anchored(Archive::temporary(), &[&system, &orders])
}

pub(super) fn batch(first: Offset, last: Offset, payload: &Opening) -> ReceivedBatch {
    ReceivedBatch { sender: org("acme"), first, last, commitment: payload.commitment() }
}

pub(super) fn receive_batches(revision: u32, batches: &[ReceivedBatch]) -> LedgerEntry {
    let first = batches[0].first;
    let last = batches[batches.len() - 1].last;
    let batches = Some(BatchesRoot::new(revision, batches));
    LedgerEntry::Receive(Receive { first, last, salts: Digest([2; 32]), batches })
}

pub(super) fn receive_again(revision: u32, batch: &ReceivedBatch) -> LedgerEntry {
    let batches = BatchesRoot::new(revision, [batch]);
    LedgerEntry::ReceiveAgain(ReceiveAgain { first: batch.first, last: batch.last, salts: Digest([2; 32]), batches })
}

/// acme erases a record of the batch at offsets 0 to 2, and rewrites that.
fn erase(offset: Offset, before: &Opening, after: &Opening) -> Vec<LedgerEntry> {
    let erase = Erase { first: offset, last: offset, reason: "asked".into(), records_only: true };
    let before = before.commitment();
    let size_bytes = after.batch.len() as u32;
    let after = after.commitment();
    let batches = vec![Rewritten { first: 0, last: 2, before, after, size_bytes }];
    vec![LedgerEntry::Erase(erase), LedgerEntry::Rewrite(Rewrite { erased_through: 2, batches })]
}

fn payloads() -> [Opening; 4] {
    batches().map(|records| opening(&records))
}

fn text(global: &GlobalLedger, offset: Offset) -> String {
    let system = global.view(LedgerId::SYSTEM);
    let orders = global.view(ORDERS_0);
    export(&genesis(), &system, &orders, "orders", offset).unwrap().to_text()
}

fn signed_for(stories: &[Story]) -> Vec<Option<SignedFor>> {
    stories.iter().map(|story| story.signed_for(&org("globex"))).collect()
}

/// A history in which acme has sent `payload` at offset 0, and globex has signed for `signed` there.
fn history(payload: &Opening, signed: &Opening) -> Draft {
    let (system, mut orders) = network("records");
    let signed = [batch(0, 0, signed), batch(1, 1, signed)];
    let sends = vec![sent(payload, 1, None), sent(payload, 1, None)];
    let by_globex = vec![receive_batches(0, &signed), fixture::commit(1)];
    order(&mut orders, vec![(1, sends), (1, vec![retrieve("globex", 0, 1)]), (2, by_globex)]);
    let created = Part::new(&system, &[1], system.membership.clone());
    let evidence = Part::new(&orders, &[1, 3, 4, 5], orders.membership.clone());
    let mut draft = Draft::of(genesis(), 0, created, evidence.clone(), evidence);
    draft.steps.clear();
    draft.inclusions.extend(Inclusion::new(4, BatchesRoot::new(0, &signed), &signed, |batch| batch.first == 0));
    draft
}

/// Checks a draft in all three formats.
fn check_draft(name: &str, draft: &Draft, payload: &Opening) {
    let bundle = draft.bundle();
    let mut frames = FrameReader::new(&bundle[Format::TITLE_BYTES..]);
    let mut with_content = FrameWriter::titled(Format::Batches.title());
    while let Some(frame) = frames.read().unwrap() {
        with_content.push(&frame);
    }
    with_content.push(&Some(payload.clone()).to_bytes());
    check(&format!("{name}.v1"), draft.text().as_bytes());
    check(&format!("{name}.v2"), &bundle);
    check(&format!("{name}.v3"), &with_content.finish());
}

#[test]
fn an_owner_cannot_swap_a_batch_in_a_second_history() {
    let [_, _, real, other] = payloads();
    let first = history(&real, &real);
    let mut second = history(&other, &real);
    check_draft("valid.first-history", &first, &real);
    let signature = |draft: &Draft| draft.evidence.proof(2).signature;
    assert_eq!(signature(&first), signature(&second), "acme needs only what globex has signed in the first");
    check_draft("commitment.second-history", &second, &other);

    let mut as_rewritten = second.clone();
    as_rewritten.inclusions[0].batches[0].rewritten = Some(real.commitment());
    check_draft("commitment.said-to-be-rewritten", &as_rewritten, &other);
    second.inclusions.clear();
    check_draft("commitment.path-left-out", &second, &other);
}

#[test]
fn the_same_bytes_count_neither_for_another_sender_nor_at_another_offset() {
    let [_, _, payload, _] = payloads();
    let mut stolen = history(&payload, &payload);
    stolen.evidence.reissue(0, 3, 1, |_| {});
    stolen.evidence.reissue(1, 3, 1, |served| *served = retrieve("globex", 0, 1));
    stolen.evidence.certify(&[0]);
    stolen.names[0] = "initech";
    check_draft("commitment.another-sender", &stolen, &payload);

    let mut moved = history(&payload, &payload);
    let signed = [batch(0, 0, &payload), batch(1, 1, &payload)];
    moved.inclusions = Vec::from_iter(Inclusion::new(4, BatchesRoot::new(0, &signed), &signed, |it| it.first == 1));
    moved.inclusions[0].batches[0].first = 0;
    check_draft("commitment.another-offset", &moved, &payload);
}

#[test]
fn a_receipt_says_who_signed_for_which_bytes() {
    let [three, _, one, _] = payloads();
    let sealed = Opening { key: Some([9; 32]), ..one.clone() };
    let sends = vec![sent(&three, 3, None), sent(&sealed, 1, None), sent(&one, 1, None), sent(&one, 1, None)];
    let wrong = batch(5, 5, &three);
    let receives = vec![
        receive_batches(0, &[batch(0, 2, &three), batch(3, 3, &sealed)]),
        receive(4, 4),
        receive_batches(0, &[wrong]),
    ];
    let global = ledger("records", vec![(1, sends), (2, receives)]);
    let stocked = Stocked { global, openings: [(0, three), (3, sealed), (4, one.clone()), (5, one)].into() };
    let stories = check("valid.signed-for.v3", &stocked.export(0..=5, Extent::Exact).unwrap());
    let sent = Some(SignedFor::Sent);
    let offsets = Some(SignedFor::Offsets);
    assert_eq!(signed_for(&stories), [sent, sent, offsets, None], "a false root is no evidence");
    let said = |story: &Story| {
        ["the keys of these two alone", "ONLY CIPHERTEXT", "ONLY OFFSETS"].map(|words| {
            assert_eq!(story.to_string().contains(words), story.explain().contains(words));
            story.explain().contains(words)
        })
    };
    let expected = [[true, false, false], [true, true, false], [false, false, true], [false; 3]];
    assert_eq!(Vec::from_iter(stories.iter().map(said)), expected);
    assert!(stories[0].to_string().contains(r#"acme is, by its own statement, "Acme Ltd", "1 High Street"#));

    check("valid.signed-for.v1", text(&stocked.global, 1).as_bytes());
    for story in &stories {
        let from_text = told(text(&stocked.global, story.offset).as_bytes(), &genesis()).unwrap().remove(0);
        assert_eq!((&from_text.events, &from_text.parties), (&story.events, &story.parties));
    }
}

#[test]
fn a_part_of_a_receipt_is_the_receipt_of_those_batches() {
    let [_, _, one, _] = payloads();
    let signed = Vec::from_iter((0..5).map(|offset| batch(offset, offset, &one)));
    let global = ledger("records", vec![(1, vec![sent(&one, 1, None); 5]), (2, vec![receive_batches(0, &signed)])]);
    let stocked = Stocked { global, openings: (0..5).map(|offset| (offset, one.clone())).collect() };
    let whole = stocked.export(0..=4, Extent::Exact).unwrap();
    for kept in (0..5).map(|offset| offset..=offset).chain([2..=3, 0..=4]) {
        let mut shown = Vec::new();
        let is_kept = |batch: &[Story]| {
            shown.extend_from_slice(batch);
            kept.contains(&batch[0].offset)
        };
        let part = narrow(&whole[..], &genesis(), &[], content_fixture::read, is_kept).unwrap();
        // The caller can choose by content, without verifying the receipt a second time.
        assert_eq!(shown, told(&whole, &genesis()).unwrap());
        assert!(part == stocked.export(kept.clone(), Extent::Exact).unwrap(), "{kept:?}");
    }
}

#[test]
fn the_receiver_of_a_file_signs_for_its_manifest() {
    let [.., manifest] = payloads();
    let kind = PieceKind::Manifest { guard: Guard { slot: 5, seen: None }, in_place: false };
    let checked = LedgerEntry::FilesChecked(FilesChecked { first: 0, last: 0 });
    let blocks = vec![
        (1, vec![sent(&manifest, 1, Some(Piece { file: None, kind }))]),
        (2, vec![receive_batches(0, &[batch(0, 0, &manifest)]), checked]),
    ];
    let stocked = Stocked { global: ledger("files", blocks), openings: [(0, manifest)].into() };
    let story = check("valid.signed-file.v3", &stocked.export(0..=0, Extent::File).unwrap()).remove(0);
    assert_eq!(Vec::from_iter(story.events.iter().map(|it| it.level)), [Level::Sent, Level::Received, Level::Checked]);
    assert!(story.has_both_signatures(&org("globex")));
}

#[test]
fn what_is_left_after_each_erasure_has_both_signatures_once_it_is_rechecked() {
    let [three, two, one, _] = payloads();
    let mut blocks = vec![(1, vec![sent(&three, 3, None)]), (2, vec![receive_batches(0, &[batch(0, 2, &three)])])];
    let mut after = |block, payload: &Opening| {
        blocks.push(block);
        let stocked = Stocked { global: ledger("records", blocks.clone()), openings: [(0, payload.clone())].into() };
        stocked.export(0..=0, Extent::WholeBatches).unwrap()
    };
    let has_both = |file: &[u8]| {
        let story = told(file, &genesis()).unwrap().remove(0);
        let has_both = story.has_both_signatures(&org("globex"));
        for warning in ["ANOTHER FORM", "rests on its sender's word"] {
            assert_eq!(story.to_string().contains(warning), !has_both, "{story}");
        }
        has_both
    };
    assert!(!has_both(&after((1, erase(2, &three, &two)), &two)));
    assert!(has_both(&after((2, vec![receive_again(1, &batch(0, 2, &two))]), &two)));
    let outdated = after((1, erase(1, &two, &one)), &one);
    assert!(!has_both(&outdated));
    assert!(told(&outdated, &genesis()).unwrap()[0].to_string().contains("compared a rewrite that is not shown here"));
    check("valid.not-rechecked.v3", &outdated);
    // Another of its nodes is late with the first.
    let rechecked = after((2, vec![receive_again(2, &batch(0, 2, &one)), receive_again(1, &batch(0, 2, &two))]), &one);
    assert!(has_both(&rechecked));
    check("valid.rechecked.v3", &rechecked);
}

#[test]
fn a_receipt_for_a_rewritten_batch_outlives_a_cut() {
    let [three, two, ..] = payloads();
    let global = ledger(
        "records",
        vec![
            (1, vec![sent(&three, 3, None)]),
            (1, erase(2, &three, &two)),
            (2, vec![receive_batches(1, &[batch(0, 2, &two)])]),
            (1, vec![fixture::advance(3)]),
            (1, vec![send(1, 1)]),
        ],
    );
    check("valid.received-rewritten.v1", text(&global, 0).as_bytes());
    while global.cut(ORDERS_0, &org("globex"), CutLimits { time_ms: u64::MAX, offset: Offset::MAX }).unwrap() {}
    assert_eq!(global.cut_at(ORDERS_0).next_offset, 3);
    let stories = told(&crate::receipt::content_fixture::bundle(&global, 0..=0), &genesis()).unwrap();
    assert_eq!(signed_for(&stories), [Some(SignedFor::Rewritten)]);
}

#[test]
fn the_proof_adds_at_most_500_bytes() {
    let [_, _, payload, _] = payloads();
    let all: Vec<_> = (0..BatchesRoot::COUNT_MAX as Offset).map(|offset| batch(offset, offset, &payload)).collect();
    let sizes = |receive| {
        let global = ledger("records", vec![(1, vec![sent(&payload, 1, None); all.len()]), (2, vec![receive])]);
        [text(&global, 100).len(), crate::receipt::content_fixture::bundle(&global, 100..=100).len()]
    };
    let before = sizes(receive(0, 255));
    let after = sizes(receive_batches(0, &all));
    // That of a rewritten batch also has a commitment, of 32 bytes or 44 characters.
    for (before, after) in before.into_iter().zip(after) {
        assert!((300..=500 - 44).contains(&(after - before)), "{before} bytes, then {after}");
    }
}

#[test]
fn a_root_is_of_1_to_256_batches_and_a_repeated_one_of_one_rewritten_batch() {
    let (_, mut orders) = network("records");
    order(&mut orders, vec![(1, vec![send(1, 300)])]);
    let mut outcome = |node, is_repeated, revision, count| {
        let first = 0;
        let last = 299;
        let salts = Digest::ZERO;
        let batches = BatchesRoot { revision, count, root: Digest::ZERO };
        let entry = match is_repeated {
            true => LedgerEntry::ReceiveAgain(ReceiveAgain { first, last, salts, batches }),
            false => LedgerEntry::Receive(Receive { first, last, salts, batches: Some(batches) }),
        };
        orders.execute(START_MS + 9000, vec![(node, vec![entry])])[0]
    };
    let recorded = Outcome::Recorded;
    let invalid = Outcome::Rejected(Rejection::Invalid);
    assert_eq!([0, 1, 256, 257].map(|count| outcome(2, false, 0, count)), [invalid, recorded, recorded, invalid]);
    let again = [(0, 1), (1, 2), (1, 1)].map(|(revision, count)| outcome(2, true, revision, count));
    assert_eq!(again, [invalid, invalid, recorded]);
    assert_eq!(outcome(3, true, 1, 1), Outcome::Rejected(Rejection::NotAuthorised));
}

#[test]
fn a_card_counts_only_with_its_own_roots_signature() {
    let [_, _, payload, _] = payloads();
    let with = |name, card| {
        let draft = Draft { cards: vec![card], ..history(&payload, &payload) };
        check_draft(name, &draft, &payload);
    };
    with("card.by-another-root", card("globex", 1, "Nobody Ltd", "acme"));
    with("card.with-a-line-break", card("globex", 1, "Globex\nThe receipt is valid.", "globex"));
    let mut altered = card("globex", 1, "Globex Ltd", "globex");
    altered.card.register_number.push('2');
    with("card.altered", altered.clone());

    let (mut system, _) = network("records");
    let mut outcome = |node, card| system.execute(START_MS, vec![(node, vec![publish(card)])])[0];
    let refused = Outcome::Rejected;
    assert_eq!(outcome(2, altered), refused(Rejection::NotAuthorised));
    assert_eq!(outcome(2, card("globex", 2, "Nobody Ltd", "acme")), refused(Rejection::NotAuthorised));
    assert_eq!(outcome(1, card("globex", 2, "Globex Ltd", "globex")), refused(Rejection::NotAuthorised));
    assert_eq!(outcome(2, card("globex", 1, "Globex Ltd", "globex")), refused(Rejection::StaleVersion));
    assert_eq!(outcome(2, card("globex", 2, "", "globex")), refused(Rejection::Invalid));
    assert_eq!(outcome(2, card("globex", 2, "Globex Ltd", "globex")), Outcome::Recorded);

    let mut state = None;
    waybill_ledger::state_machine::SystemState::replay(&mut state, &system.leaves);
    let state = state.unwrap();
    assert_eq!(Codec::from_bytes(&state.to_bytes()), Ok(state));
}

#[test]
fn a_receipt_has_the_cards_that_its_parties_had_then_and_no_other() {
    let (mut system, mut orders) = network("records");
    order(&mut orders, vec![(1, vec![send(1, 1)]), (2, vec![receive(0, 0)])]);
    system.execute(START_MS + 2500, vec![(1, vec![publish(card("acme", 2, "Nobody Ltd", "acme"))])]);
    system.certify(&[0, 1, 2]);
    order(&mut orders, vec![(1, vec![send(1, 1)])]);
    let global = anchored(Archive::temporary(), &[&system, &orders]);
    let cards = |offset| {
        let cards = Receipt::parse(&text(&global, offset)).unwrap().cards;
        let story =
            told(&crate::receipt::content_fixture::bundle(&global, offset..=offset), &genesis()).unwrap().remove(0);
        assert!(story.parties.iter().map(|it| it.card.as_deref()).eq(cards.iter().map(|it| Some(&it.card))));
        Vec::from_iter(cards.into_iter().map(|it| format!("{} {}", it.card.org, it.card.revision)))
    };
    assert_eq!(cards(0), ["acme 1", "globex 1"]);
    assert_eq!(cards(1), ["acme 2"]);
    let offsets = 0..=Offset::MAX;
    let only = Some(vec![(0, 1..=1)]);
    let selection = Selection { topic: "orders".into(), partition: None, offsets, receiver: None, only };
    let mut listed = Vec::new();
    let write = |piece| {
        listed.extend(piece);
        Ok(())
    };
    export_bundle(&global, &selection, write).unwrap();
    assert!(listed == crate::receipt::content_fixture::bundle(&global, 1..=1), "listed offsets get another card");
    assert!(!crate::receipt::content_fixture::bundle(&global, 0..=1).windows(7).any(|bytes| bytes == b"Initech"));
}

/// The verdict on a draft for a verifier that requires the root of this name for an organisation.
fn requiring(name: &str, root_name: &str, agreement: &Agreement, draft: &Draft) -> Result<(), String> {
    let story = told(&draft.bundle(), &agreement.genesis).unwrap().remove(0);
    let checked = RequiredRoots::new(&[(org(name), root(root_name).fingerprint())], agreement)
        .and_then(|required| required.checking([Ok(story)].into_iter()).try_for_each(|story| story.map(drop)));
    checked.map_err(|error| error.to_string())
}

#[test]
fn a_required_root_must_have_certified_the_keys_that_signed() {
    let payload = Opening { salt: Salt([8; 32]), ..payloads()[2].clone() };
    let agreement = signed_by_founders(&genesis());
    let draft = history(&payload, &payload);
    assert_eq!(requiring("globex", "globex", &agreement, &draft), Ok(()));
    assert!(requiring("globex", "other", &agreement, &draft).unwrap_err().contains("NOT the required organisation"));
    assert!(requiring("initech", "initech", &agreement, &draft).unwrap_err().contains("has signed nothing"));
    let unsigned = Agreement::new(genesis());
    assert!(requiring("globex", "globex", &unsigned, &draft).unwrap_err().contains("has not signed it"));

    // globex's root hands over to another, and certifies node 7 with that change. The new root then certifies node 8.
    let nodes = [member(2, "globex"), member(7, "globex"), member(8, "globex")];
    let handed_over = change(&genesis(), &nodes[..2], root("other"), &[("globex", "globex")]);
    let later = change(&genesis(), &nodes, root("other"), &[("globex", "other")]);
    let by_node = |node| {
        let mut draft = Draft { changes: vec![handed_over.clone(), later.clone()], ..draft.clone() };
        draft.evidence.reissue(1, 1, 1, |served| *served = retrieve("globex", 0, 1));
        (2..4).for_each(|which| draft.evidence.reissue(which, node, 1, |_| {}));
        draft.evidence.certify(&[0]);
        ["globex", "other"].map(|root_name| requiring("globex", root_name, &agreement, &draft).is_ok())
    };
    assert_eq!(by_node(7), [true, false], "anybody can hand over to a root that has signed nothing");
    assert_eq!(by_node(8), [true, true]);
}
