//! Tests the order of the core's outputs, on the real journal.
//!
//! A replica is stopped at each boundary and restarts from what its disk holds. It must neither forget nor contradict a
//! vote.
//!
//! A crash is simulated by copying the journal's directory, either in the writer thread or between two outputs.
//! Unsynced data in the copy is cut off, torn in the middle, or kept (if only the process dies). Nothing that the
//! replica does afterwards reaches the others. The other three continue, and the replica then restarts from the copy.
//!
//! | boundary | moments |
//! |---|---|
//! | a `Persist` is asked for | not written |
//! | written, and the machine stops before the sync | written, not synced: lost, torn, kept |
//! | synced (or written, where that is enough), and the core was not told | on the disk, not reported: lost, torn, kept |
//! | the core was told, and has sent nothing yet | reported, not sent |
//! | the message is sent | sent: what was written for it is lost, torn, kept |
//! | a body is decided | decided, not applied |
//! | it is applied, and the record of that is lazy | a decided body: not written; on the disk (not synced), not reported |
//! | a checkpoint is certified | certified, not appended; a certificate: not written, written, on the disk |
//!
//! Every such moment in a run is tried, for each kind of record and message ([`moments`]). The tests name the moments
//! that must have occurred. Afterwards:
//!
//! - when the replica is asked before any peer could remind it, it repeats every vote that it ever sent and that still
//!   matters, except for proposals and prepares lost in a machine crash;
//! - a vote, checkpoint, view change or new view that was ever sent is sent again in the same bytes or not at all;
//! - every entry that any node has acknowledged, including the stopped node, is in every ledger exactly once, at the
//!   acknowledged offset;
//! - all four ledgers are the same block for block, as their tips show, and are certified;
//! - the replica accepts new entries.

mod catching_up;
mod cluster;
mod failing;
mod group_commit;
mod moments;
mod submissions;
mod wasting;

use cluster::{Cluster, SITES, Stage};
use moments::{
    BEFORE_APPEND, BEFORE_APPLY, BEFORE_REPORT, BEFORE_SEND, BEFORE_SYNC, BEFORE_WRITE, Crash, End, Fate, Moment, SENT,
};
use std::collections::BTreeSet;

/// What happens until the crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Story {
    /// Blocks are decided and certified.
    Blocks,
    /// The primary of view 0 is cut off in between, and the others change view.
    ViewChange,
}

/// Runs a story in which the victim is stopped at a moment, if at all. Returns the moments of its (first) life.
fn run(stage: &Stage, story: Story, victim: usize, crash: Option<Crash>) -> Vec<Moment> {
    let primary = usize::from(stage.config(0).primary(0));
    let other = (0..SITES).find(|site| ![victim, primary].contains(site)).unwrap();
    let mut cluster = Cluster::start(stage, victim, crash);
    let is_down = move |cluster: &Cluster<'_>| !cluster.is_up(victim);
    let agrees_or_down = move |cluster: &Cluster<'_>| is_down(cluster) || cluster.agrees();
    cluster.run_until("the first block", agrees_or_down);
    cluster.submit(victim);
    cluster.submit(other);
    cluster.run_until("two batches", agrees_or_down);
    if story == Story::ViewChange {
        cluster.isolate(primary);
        cluster.submit(victim);
        cluster.run_until("another view", move |cluster| {
            is_down(cluster) || (cluster.view(victim) > 0 && cluster.view(other) > 0)
        });
        // The cluster cannot make progress with two of four replicas missing.
        cluster.heal();
        cluster.submit(other);
        cluster.run_until("a batch in another view", agrees_or_down);
    }
    let moments = cluster.moments(victim);
    if crash.is_none() {
        assert!(cluster.agrees());
    }
    for site in (0..SITES).filter(|site| *site != victim) {
        cluster.submit(site);
    }
    cluster.run_until("batches without the victim", Cluster::agrees);
    if crash.is_some() {
        assert!(is_down(&cluster), "the moment did not come");
        cluster.restart(victim);
    }
    cluster.submit(victim);
    cluster.submit(primary);
    cluster.run_until("all are level", Cluster::agrees);
    assert!(cluster.acknowledged() > SITES);
    cluster.check_ledgers();
    moments
}

/// Stops the victim at each moment of the story in turn. What was written and not synced is lost; where there is such,
/// it is also torn, and kept. Returns the moments.
fn crash_at_each_moment(story: Story, victim: impl Fn(&Stage) -> usize) -> BTreeSet<Moment> {
    let stage = Stage::new();
    let victim = victim(&stage);
    let all = run(&stage, story, victim, None);
    for (at, moment) in all.iter().enumerate() {
        let is_unsynced = [BEFORE_SYNC, BEFORE_REPORT, SENT].contains(&moment.step);
        let fates = if is_unsynced { &[Fate::Lost, Fate::Torn, Fate::Kept][..] } else { &[Fate::Lost] };
        for fate in fates {
            run(&stage, story, victim, Some(Crash { at, end: End::Crash(*fate) }));
        }
    }
    all.into_iter().collect()
}

#[track_caller]
fn assert_among(moments: &BTreeSet<Moment>, expected: &[(&'static str, &[&'static str])]) {
    for (what, steps) in expected {
        for step in *steps {
            assert!(moments.contains(&Moment { what, step }), "{what}: {step} is not among {moments:?}");
        }
    }
}

const RECORD: &[&str] = &[BEFORE_WRITE, BEFORE_SYNC, BEFORE_REPORT];
const WRITTEN: &[&str] = &[BEFORE_WRITE, BEFORE_REPORT];
const MESSAGE: &[&str] = &[BEFORE_SEND, SENT];

#[test]
fn a_backup_stopped_at_any_boundary_keeps_its_word_and_comes_back() {
    let moments = crash_at_each_moment(Story::Blocks, |stage| usize::from(stage.config(0).primary(1)));
    assert_among(
        &moments,
        &[
            ("an accepted proposal", WRITTEN),
            ("a prepare", MESSAGE),
            ("a prepared certificate", RECORD),
            ("a commit", MESSAGE),
            ("a decided body", &[BEFORE_APPLY, BEFORE_WRITE, BEFORE_REPORT]),
            ("an own checkpoint", RECORD),
            ("a checkpoint vote", MESSAGE),
            ("a certificate", &[BEFORE_APPEND, BEFORE_WRITE, BEFORE_REPORT]),
            ("a stable mark", WRITTEN),
        ],
    );
}

#[test]
fn a_primary_stopped_at_any_boundary_keeps_its_word_and_comes_back() {
    let moments = crash_at_each_moment(Story::Blocks, |stage| usize::from(stage.config(0).primary(0)));
    assert_among(&moments, &[("an accepted proposal", WRITTEN), ("a pre-prepare", MESSAGE), ("a commit", MESSAGE)]);
}

#[test]
#[ignore = "slow: takes ten processor seconds or more"]
fn the_next_primary_stopped_at_any_boundary_of_a_view_change_keeps_its_word_and_comes_back() {
    let moments = crash_at_each_moment(Story::ViewChange, |stage| usize::from(stage.config(0).primary(1)));
    assert_among(
        &moments,
        &[("a view change", RECORD), ("a view change", MESSAGE), ("a new view", RECORD), ("a new view", MESSAGE)],
    );
}
