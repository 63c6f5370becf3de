//! The model has no signatures. These tests compare its notion of a valid certificate or opening with the core's checks
//! on real signatures.

use super::rules::{Rules, SEQUENCE, digest};
use super::state::{Certified, REPLICAS, State, VIEWS, Value, correct};
use crate::config::Config;
use crate::message::{NewView, NewViewContent, Prepared, Proposal, ViewChange, ViewChangeContent};
use crate::new_view::{is_prepared, verify_opening};
use crate::tests::opening::{keys, prepared, sign, view_change};
use crate::vote::Kind;
use crate::{Sequence, View};
use alloc::vec::Vec;
use waybill_types::{Codec, Digest, Signature};

/// The view that is opened.
const VIEW: View = 2;

#[test]
fn a_certificate_can_be_made_in_the_model_where_the_core_accepts_what_the_signatures_give() {
    for faulty in 0..REPLICAS {
        let rules = Rules::of_the_core(faulty);
        let mut keys = keys(&rules.config);
        for (view, accepting) in (0..VIEWS).flat_map(|view| (0..8).map(move |accepting| (view, accepting))) {
            let mut state = State::default();
            for (_, index) in correct(faulty).enumerate().filter(|(at, _)| accepting >> at & 1 == 1) {
                state.replicas[index].slots[view as usize].accepted = Some(Value::A);
            }
            let made = assemble(&rules, &state, view);
            let accepted = is_prepared(&rules.config, &mut keys, &made);
            assert_eq!(rules.is_certifiable(&state, view, Value::A), accepted, "{faulty} {view} {accepting:b}");
        }
    }
}

/// A certificate of A from all signatures that there are: those of who has accepted it, and of the faulty replica.
fn assemble(rules: &Rules, state: &State, view: View) -> Prepared {
    let config = &rules.config;
    let digest = digest(Value::A);
    let primary = config.primary(view);
    let signs = |index: &u8| {
        *index == rules.faulty || state.replicas[usize::from(*index)].slots[view as usize].accepted.is_some()
    };
    let backups = (0..REPLICAS).filter(|index| *index != primary && signs(index)).take(config.quorum() - 1);
    let prepares = backups.map(|index| (index, sign(config, index, Kind::Prepare, view, SEQUENCE, &digest))).collect();
    let proposal = sign(config, primary, Kind::PrePrepare, view, SEQUENCE, &digest);
    let proposal = if signs(&primary) { proposal } else { Signature([0; 64]) };
    Prepared { view, sequence: SEQUENCE, digest, proposal, prepares }
}

#[test]
fn a_view_opens_in_the_model_as_the_core_accepts_it_and_in_no_other_way() {
    let rules = Rules::of_the_core(0);
    let config = &rules.config;
    let mut keys = keys(config);
    let mut accepts = |opening: &NewView| verify_opening(config, &mut keys, opening).is_ok();
    let certified = (0..VIEW).flat_map(|view| Value::ALL.map(|value| Some((view, value))));
    let all: Vec<Certified> = certified.chain([None]).collect();
    let pairs = all.iter().flat_map(|first| all.iter().map(move |second| [*first, *second]));
    let triples: Vec<[Certified; 3]> = pairs.flat_map(|[a, b]| all.iter().map(move |c| [a, b, *c])).collect();
    for (claims, above) in triples.iter().flat_map(|claims| [(claims, false), (claims, true)]) {
        let view_changes = view_changes(config, claims, above);
        let chosen = rules.chosen(claims, above);
        for proposed in Value::ALL.map(Some).into_iter().chain([None]) {
            let opening = opening(config, &view_changes, proposed, above);
            assert_eq!(accepts(&opening), proposed == chosen, "{claims:?} {above} {proposed:?}");
        }
    }
}

/// Signed view changes of replicas 1, 2 and 3. The first has a certificate above the sequence as well, if there is one.
fn view_changes(config: &Config, claims: &[Certified; 3], above: bool) -> Vec<ViewChange> {
    let numbered = claims.iter().zip(1..);
    let contents = numbered.map(|(claim, replica)| {
        let own = claim.map(|(view, value)| prepared(config, view, SEQUENCE, digest(value)));
        let above = (above && replica == 1).then(|| prepared(config, 0, SEQUENCE + 1, digest(Value::A)));
        let content = ViewChangeContent { stable: None, prepared: own.into_iter().chain(above).collect() };
        view_change(config, replica, VIEW, &content)
    });
    contents.collect()
}

/// An opening that proposes this at the sequence, and what was certified above it.
fn opening(config: &Config, view_changes: &[ViewChange], proposed: Option<Value>, above: bool) -> NewView {
    let at = proposed.map(|value| (SEQUENCE, digest(value)));
    let proposals = at.into_iter().chain(above.then(|| (SEQUENCE + 1, digest(Value::A))));
    let primary = config.primary(VIEW);
    let propose = |(sequence, digest): (Sequence, Digest)| {
        let signature = sign(config, primary, Kind::PrePrepare, VIEW, sequence, &digest);
        Proposal { sequence, digest, signature }
    };
    let proposals = proposals.map(propose).collect();
    let content = NewViewContent { view_changes: view_changes.to_vec(), proposals }.to_bytes();
    let signature = sign(config, primary, Kind::NewView, VIEW, 0, &NewView::digest(&content));
    NewView { view: VIEW, content, signature }
}
