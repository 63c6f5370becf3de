//! Models the view change at a size that can be explored exhaustively: four replicas of which one is faulty, three
//! views, one sequence. Seeds and scripts show that some runs are safe. The model shows that all runs within these
//! bounds are safe, and that each rule is necessary.
//!
//! # What is checked
//! - **Agreement**: no two values are committed at the sequence, in whatever views.
//! - No view has prepared certificates of two values.
//! - Each value can be committed in each view (otherwise the model would prove nothing).
//! - Breaking any one of nine rules lets two values be committed, and the shortest path to that is known.
//!
//! Each of the four replicas takes a turn as the faulty one, so it is the primary of view 0, 1 or 2, or of none. There
//! are 3,499,868 states in all.
//!
//! # What the faulty replica may do
//! It can send anything that its key can sign, at any time: any proposal in its view, to any replica; prepares and
//! commits for anything; view changes for any view, with any certificate whose signatures exist, or with none; and a
//! different opening to each replica, over any quorum of the existing view changes. As primary it can propose anything
//! where its opening leaves the sequence free.
//!
//! # What the network may do
//! It can drop, duplicate, delay and reorder: any message ever sent can arrive at any later time, or never. A state
//! therefore holds no messages; they follow from what the correct replicas have sent ([`state`]). Timers can expire at
//! any time: a correct replica may request any later view at any moment, without the quorum of wishes that the core
//! waits for.
//!
//! # What is shared with the core
//! The model uses the core's quorum size, its primary of each view, and its choice of a new view's proposals
//! ([`new_view::choose`](crate::new_view::choose)). [`correspondence`] compares certificates and openings with the
//! core's signature checks. The rest (when a correct replica accepts, commits and requests a view) is restated in
//! [`rules`], in forty lines. [`refinement`] compares it with real replicas in random runs ([`chaos`]) with crashes and
//! slow disks: each message that they send must be a step of the model.
//!
//! # Why one sequence is enough
//! Other sequences affect this one in only one way: a certificate above it turns a gap into a null request. Each time a
//! view may open, the model allows both cases. So any run with any number of sequences, viewed at one of them, is a run
//! of the model. The null request is the third value.
//!
//! Each of these simplifications allows more than the core does, never less, so agreement in the model implies
//! agreement in the core:
//! - A replica accepts its view's proposal whether or not it has already executed something at that sequence.
//! - All of a replica's votes from different views count; the core keeps only the newest.
//! - A new primary may open with any available quorum, not just the first. An opening that leaves the sequence free and
//!   the fresh proposal after it are one step, since the first has no effect without the second.
//! - Two values suffice for fresh proposals. If a run with many values committed two, call one of them A and all others
//!   B: every step of that run is still a step of the model, and both A and B are committed.
//!
//! # What is not covered
//! The model does not cover more than three views, seven replicas, checkpoints within the bounds (the low watermark is
//! fixed), crashes and the journal, state transfer, epochs or liveness. The journal makes a restart equivalent to a
//! long pause, which `recovery`, the scripts and the simulator test.
//!
//! We do not use a library (`stateright` has twelve direct dependencies, including a web server): a state is one
//! number, and exploring all of them takes forty lines.

mod chaos;
mod correspondence;
mod explorer;
mod refinement;
mod rules;
mod state;

use crate::config::Config;
use crate::new_view::{self, Claim};
use crate::simulator::Plan;
use crate::{ReplicaIndex, Sequence, View};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use explorer::explore;
use rules::{Rules, digest};
use state::{VIEWS, Value};
use std::thread;
use waybill_types::Digest;

/// Four replicas; the primary of view v is replica v.
fn config() -> Config {
    let mut config = Plan::from_seed(0, 4).config(0);
    config.ledger = super::scripts::ledger_led_by_its_views();
    config
}

/// The number of reachable states for each faulty replica. These only change with the model or the core's rules:
/// understand why before updating them.
const STATES: [(ReplicaIndex, usize); 4] = [(0, 852_803), (1, 1_303_964), (2, 996_560), (3, 346_541)];

#[test]
fn no_two_values_are_committed_whoever_is_faulty_and_whatever_it_says() {
    let free = (0..VIEWS).flat_map(|view| Value::FRESH.map(|value| (view, value)));
    let all: BTreeSet<(View, Value)> = free.chain((1..VIEWS).map(|view| (view, Value::Null))).collect();
    thread::scope(|scope| {
        for (faulty, states) in STATES {
            let all = &all;
            scope.spawn(move || {
                let report = explore(&Rules::of_the_core(faulty));
                assert_eq!(report.broken, None, "{faulty} is faulty");
                assert!(!report.certified_twice, "{faulty} is faulty");
                assert_eq!(report.committed, *all, "everything that may be committed can be, {faulty} is faulty");
                assert_eq!(report.states, states, "{faulty} is faulty");
            });
        }
    });
}

type Break = fn(&mut Rules);

#[test]
fn every_broken_rule_lets_two_values_be_committed() {
    let breaks: [(&str, Break, &str); 9] = [
        (
            "a quorum of 2f",
            |rules| {
                rules.prepare_quorum = 2;
                rules.commit_quorum = 2;
                rules.view_change_quorum = 2;
            },
            "A is committed in v0, and B in v0",
        ),
        ("certificates of 2f", |rules| rules.prepare_quorum = 2, "A is committed in v0, and B in v1"),
        ("commits of 2f", |rules| rules.commit_quorum = 2, "A is committed in v0, and B in v1"),
        ("views opened by 2f", |rules| rules.view_change_quorum = 2, "A is committed in v0, and B in v2"),
        ("a primary's prepare counts", |rules| rules.primary_prepares = true, "A is committed in v0, and B in v1"),
        (
            "view changes without their prepared set",
            |rules| rules.view_changes_prove = false,
            "A is committed in v0, and B in v1",
        ),
        ("votes in views that were given up", |rules| rules.leaves_views = false, "A is committed in v0, and B in v1"),
        ("the certificate of the lowest view", |rules| rules.choose = lowest, "B is committed in v1, and A in v2"),
        ("null everywhere", |rules| rules.choose = nulls, "A is committed in v0, and Null in v1"),
    ];
    for (what, break_it, expected) in breaks {
        let mut rules = Rules::of_the_core(0);
        break_it(&mut rules);
        let way = explore(&rules).broken.unwrap_or_else(|| panic!("{what}: nothing bad was found"));
        assert_eq!(way.last().map(|bad| bad.as_str()), Some(expected), "{what}: {way:#?}");
    }
}

/// The core's rule with the views turned round.
fn lowest(config: &Config, claims: &[Claim]) -> Vec<(Sequence, Digest)> {
    let mut turned = claims.to_vec();
    for prepared in turned.iter_mut().flat_map(|claim| &mut claim.prepared) {
        prepared.view = View::MAX - prepared.view;
    }
    new_view::choose(config, &turned).1
}

/// The core's sequences with null at each.
fn nulls(config: &Config, claims: &[Claim]) -> Vec<(Sequence, Digest)> {
    let chosen = new_view::choose(config, claims).1;
    chosen.into_iter().map(|(sequence, _)| (sequence, digest(Value::Null))).collect()
}
