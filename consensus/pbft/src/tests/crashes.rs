//! Tests crashes (row 12 of the test plan in `mod.rs`). A replica may crash before any output, keeping either all
//! written records or only the synced ones. It must then resend identical bytes, and never contradict them.

use super::cluster::Cluster;
use crate::io::Input;
use crate::message::Message;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use waybill_types::Codec;

/// Checks a node's votes across all restarts: a repeated vote has the same bytes.
fn assert_never_contradicts_itself(cluster: &Cluster, index: usize, what: &str) {
    let mut said = BTreeMap::new();
    let own_view_change = |replica: u8| usize::from(replica) == index;
    for (_, message) in &cluster.nodes[index].sent {
        let place = match message {
            // Handed on by others too, but the primary's bytes are the only ones there are.
            Message::PrePrepare(it) => (1, it.view, it.sequence),
            Message::Prepare(it) => (2, it.view, it.sequence),
            Message::Commit(it) => (3, it.view, it.sequence),
            Message::Checkpoint(it) => (4, 0, it.checkpoint.height),
            Message::ViewChange(it) if own_view_change(it.replica) => (5, it.view, 0),
            Message::NewView(it) => (6, it.view, 0),
            _ => continue,
        };
        let bytes = message.to_bytes();
        let before = said.entry(place).or_insert_with(|| bytes.clone());
        assert_eq!(*before, bytes, "{what}: {message:?}");
    }
}

/// Runs a story with a crash of `victim` before its n-th output; false if it makes fewer.
fn crash_at(story: fn(&mut Cluster), victim: usize, output: usize, keeps_all: bool) -> bool {
    let what = alloc::format!("replica {victim} before output {output}, keeps all: {keeps_all}");
    let mut cluster = Cluster::with(4, |config| config.checkpoint_interval = 4);
    cluster.crash_keeps_all = keeps_all;
    cluster.nodes[victim].crash_after = Some(output);
    story(&mut cluster);
    let crashed = cluster.nodes[victim].replica.is_none();
    cluster.nodes[victim].crash_after = None;
    let executed: Vec<_> = (0..4).map(|index| cluster.nodes[index].ledger.blocks().to_vec()).collect();
    if crashed {
        cluster.start(victim);
    }
    cluster.heal();
    cluster.pass(8_000);
    for index in 0..4 {
        cluster.submit(index);
    }
    cluster.pass(8_000);
    cluster.assert_agreement();
    let effective = cluster.effective(0);
    for (index, before) in executed.iter().enumerate() {
        assert_eq!(cluster.effective(index), effective, "{what}");
        assert_never_contradicts_itself(&cluster, index, &what);
        // What was executed before, anywhere, stands where it stood.
        for (block, now) in before.iter().zip(cluster.nodes[index].ledger.blocks()) {
            assert_eq!(block.head, now.head, "{what}");
        }
    }
    assert!(cluster.nodes.iter().all(|node| node.evidence.is_empty() && node.forgotten.is_none()), "{what}");
    let of_victim = effective.iter().filter(|(origin, _)| *origin as usize != victim).count();
    let submitted: u64 = (0..4).filter(|index| *index != victim).map(|index| cluster.nodes[index].submitted).sum();
    assert_eq!(of_victim as u64, submitted, "{what}: nothing that others submitted is lost, or executes twice");
    crashed
}

fn crash_everywhere(story: fn(&mut Cluster), victim: usize) {
    for keeps_all in [false, true] {
        let boundaries = (0..).take_while(|output| crash_at(story, victim, *output, keeps_all)).count();
        assert!(boundaries > 8, "{boundaries} outputs of {victim} in the story");
    }
}

/// Three rounds, one of them while another is under way.
fn rounds(cluster: &mut Cluster) {
    let one = cluster.primary_of(2);
    let other = cluster.primary_of(3);
    let envelopes = [cluster.envelope(one), cluster.envelope(other)];
    for (index, envelope) in [one, other].into_iter().zip(envelopes) {
        cluster.input(index, Input::Submit(envelope));
    }
    cluster.run();
    cluster.submit(other);
    cluster.pass(60);
}

/// Something is prepared, the primary stops, and the next view brings it back.
fn view_change(cluster: &mut Cluster) {
    let stopped = cluster.primary_of(0);
    let origin = cluster.primary_of(3);
    cluster.pass_only(move |_, _, message| !matches!(message, Message::Commit(it) if it.view == 0));
    cluster.submit(origin);
    cluster.pass_only(move |from, to, message| {
        let stale = matches!(message, Message::Commit(it) if it.view == 0);
        usize::from(from) != stopped && usize::from(to) != stopped && !stale
    });
    cluster.pass(1_600);
}

#[test]
fn a_primary_may_crash_before_any_of_its_outputs() {
    crash_everywhere(rounds, Cluster::new(4).primary_of(0));
}

#[test]
fn a_backup_may_crash_before_any_of_its_outputs() {
    let cluster = Cluster::new(4);
    crash_everywhere(rounds, cluster.primary_of(1));
    crash_everywhere(rounds, cluster.primary_of(2));
}

#[test]
fn a_new_primary_may_crash_before_any_of_its_outputs() {
    crash_everywhere(view_change, Cluster::new(4).primary_of(1));
}

#[test]
fn a_backup_may_crash_before_any_of_its_outputs_in_a_view_change() {
    crash_everywhere(view_change, Cluster::new(4).primary_of(2));
}
