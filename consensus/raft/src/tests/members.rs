//! Tests membership changes: the group follows its generations, whichever member leads and whichever is down.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use tokio::task::JoinHandle;

use super::harness::{Cluster, PATIENCE, members_command, soon};

/// Writes at one member for as long as something else goes on.
struct Writer {
    stop: Arc<AtomicBool>,
    task: JoinHandle<usize>,
}

impl Writer {
    fn start(cluster: &Cluster, at: u64) -> Self {
        let group = cluster.group(at).clone();
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let task = tokio::spawn(async move {
            let mut written = 0;
            while !stopped.load(Ordering::Relaxed) {
                group.write(Bytes::from(format!("at{at}-{written}")), PATIENCE).await.unwrap();
                written += 1;
            }
            written
        });
        Writer { stop, task }
    }

    async fn finish(self) {
        self.stop.store(true, Ordering::Relaxed);
        assert!(soon(self.task).await.unwrap() > 0);
    }
}

#[tokio::test]
async fn members_come_and_go_and_the_leader_too_while_commands_are_written() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let [stays, leaves] = cluster.followers(leader)[..] else { unreachable!() };
    let writer = Writer::start(&cluster, stays);
    for newcomer in [4, 5] {
        cluster.start_member(newcomer).await;
        assert!(!cluster.group(newcomer).status().member);
        let members: Vec<u64> = (1..=newcomer).collect();
        cluster.change_members(stays, &members).await;
        assert!(cluster.group(newcomer).status().member);
    }
    let without_one = [leader, stays, 4, 5];
    cluster.change_members(stays, &without_one).await;
    cluster.status_of(leaves, |status| !status.member).await;
    writer.finish().await;

    let leader = cluster.leader_among(&without_one).await;
    let rest = without_one.into_iter().filter(|id| *id != leader).collect::<Vec<_>>();
    let writer = Writer::start(&cluster, rest[0]);
    cluster.change_members(rest[1], &rest).await;
    let removed = cluster.status_of(leader, |status| !status.member && !status.leads()).await;
    let next = cluster.leader_among(&rest).await;
    writer.finish().await;

    // Long enough for several elections: who was removed stands still, and disturbs nobody.
    let term = cluster.group(next).status().term;
    tokio::time::sleep(cluster.options.election_max * 4).await;
    assert_eq!(cluster.group(leader).status().term, removed.term);
    let status = cluster.group(next).status();
    assert_eq!((status.leader, status.term), (Some(next), term));
    cluster.stop_member(leader).await;
    cluster.stop_member(leaves).await;
    cluster.write(next, "end").await;
    let length = cluster.running[&next].machine.commands().len();
    assert_eq!(cluster.converges(length).await.last().unwrap(), "end");
}

#[tokio::test]
async fn a_newcomer_gets_a_snapshot_from_after_changes_that_it_has_not_heard_of() {
    let mut cluster = Cluster::off(3);
    cluster.options.snapshot_after_entries = 20;
    cluster.options.kept_entries = 5;
    cluster.options.snapshot_chunk_bytes = 100;
    cluster.start_all().await;
    cluster.start_member(4).await;
    cluster.change_members(1, &[1, 2, 3, 4]).await;
    cluster.change_members(1, &[2, 3, 4]).await;
    cluster.write_many(2, "c", 60).await;
    let leader = cluster.leader_among(&[2, 3, 4]).await;
    cluster.status_of(leader, |status| status.purged_index >= Some(30)).await;

    cluster.start_member(5).await;
    cluster.change_members(2, &[2, 3, 4, 5]).await;
    assert!(cluster.running[&5].machine.installs.load(Ordering::Relaxed) >= 1);
    cluster.stop_member(1).await;
    cluster.write(5, "end").await;
    assert_eq!(cluster.converges(64).await.last().unwrap(), "end");
}

#[tokio::test]
async fn a_newcomer_that_is_not_there_holds_up_neither_those_who_come_nor_those_who_go() {
    let mut cluster = Cluster::start(3).await;
    cluster.start_member(4).await;
    cluster.write(1, &members_command(&[1, 2, 3, 4, 5])).await;
    cluster.reaches_members(&[1, 2, 3, 4], &[1, 2, 3, 4]).await;
    cluster.write(1, &members_command(&[2, 3, 4, 5])).await;
    cluster.reaches_members(&[2, 3, 4], &[2, 3, 4]).await;
    cluster.status_of(1, |status| !status.member).await;
    cluster.write_many(2, "without5-", 5).await;

    cluster.start_member(5).await;
    cluster.reaches_members(&[2, 3, 4, 5], &[2, 3, 4, 5]).await;
    cluster.stop_member(1).await;
    cluster.converges(7).await;
}

#[tokio::test]
async fn a_group_moves_to_nodes_none_of_which_began_it() {
    let mut cluster = Cluster::start(1).await;
    cluster.write(1, &members_command(&[2])).await;
    // Nobody is there yet: the one who is to leave has to stay, also over a restart.
    cluster.write(1, "still").await;
    cluster.stop_all().await;
    cluster.start_all().await;
    cluster.write(1, "again").await;
    cluster.start_member(2).await;
    cluster.reaches_members(&[2], &[2]).await;
    cluster.status_of(1, |status| !status.member).await;
    cluster.stop_member(1).await;
    assert_eq!(cluster.write(2, "alone").await, "3:alone");
}

#[tokio::test]
async fn a_member_that_has_not_heard_of_a_generation_takes_what_comes_before_it_and_the_rest_when_it_has() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let [late, other] = cluster.followers(leader)[..] else { unreachable!() };
    cluster.net.set_cut_off(late, &[1, 2, 3, 4].into(), true);
    cluster.write(leader, "before").await;
    cluster.start_member(4).await;
    for id in [leader, other, 4] {
        cluster.running[&id].machine.hear([1, 2, 3, 4]);
    }
    cluster.reaches_members(&[leader, other, 4], &[1, 2, 3, 4]).await;
    cluster.write(4, "after").await;

    cluster.net.set_cut_off(late, &[1, 2, 3, 4].into(), false);
    cluster.running[&late].machine.reaches(1).await;
    cluster.status_of(late, |status| status.leader == Some(leader)).await;
    // The leader tries again and again, and does not lose the lead over it.
    let term = cluster.group(leader).status().term;
    tokio::time::sleep(cluster.options.election_max * 2).await;
    assert_eq!(cluster.running[&late].machine.commands(), ["before"]);
    assert_eq!((cluster.leader().await, cluster.group(leader).status().term), (leader, term));

    cluster.running[&late].machine.hear([1, 2, 3, 4]);
    cluster.reaches_members(&[late], &[1, 2, 3, 4]).await;
    cluster.converges(2).await;
}

#[tokio::test]
async fn a_member_that_was_away_finds_back_to_a_group_whose_leader_it_has_never_heard_of() {
    let mut cluster = Cluster::start(3).await;
    let everyone = [1, 2, 3, 4, 5];
    cluster.net.set_cut_off(3, &everyone.into(), true);
    cluster.start_member(4).await;
    cluster.start_member(5).await;
    cluster.write(1, &members_command(&everyone)).await;
    cluster.reaches_members(&[1, 2, 4, 5], &everyone).await;
    // Three of five have to go on, and two of them are new.
    for leaves in [1, 2] {
        let members: Vec<u64> = everyone.into_iter().filter(|id| *id > leaves).collect();
        cluster.write(4, &members_command(&members)).await;
        cluster.reaches_members(&[4, 5], &members).await;
        cluster.stop_member(leaves).await;
    }
    cluster.leader_among(&[4, 5]).await;
    cluster.net.set_cut_off(3, &everyone.into(), false);
    cluster.reaches_members(&[3], &[3, 4, 5]).await;
    cluster.write(3, "back").await;
    cluster.converges(4).await;
}

#[tokio::test]
async fn a_leader_that_was_removed_when_it_was_away_hears_that_it_leads_no_more() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let rest = cluster.followers(leader);
    cluster.net.set_cut_off(leader, &cluster.ids, true);
    cluster.leader_among(&rest).await;
    cluster.change_members(rest[0], &rest).await;
    assert!(cluster.group(leader).status().leads());
    cluster.net.set_cut_off(leader, &cluster.ids, false);
    cluster.status_of(leader, |status| !status.leads()).await;
    cluster.write(rest[1], "without it").await;
    cluster.stop_member(leader).await;
    cluster.converges(2).await;
}

#[tokio::test]
async fn whoever_leads_takes_a_change_to_its_end() {
    let mut cluster = Cluster::start(3).await;
    cluster.start_member(4).await;
    cluster.start_member(5).await;
    let everyone = [1, 2, 3, 4, 5];
    cluster.change_members(1, &everyone).await;
    for leaves in everyone {
        let leader = cluster.leader().await;
        let rest: Vec<u64> = everyone.into_iter().filter(|id| *id != leaves).collect();
        cluster.write(leader, &members_command(&rest)).await;
        // Somewhere on the way.
        cluster.stop_member(leader).await;
        let there: Vec<u64> = rest.iter().copied().filter(|id| *id != leader).collect();
        cluster.reaches_members(&there, &rest).await;
        cluster.start_member(leader).await;
        cluster.reaches_members(&rest, &rest).await;
        cluster.change_members(rest[0], &everyone).await;
    }
    cluster.converges(11).await;
}

#[tokio::test]
async fn the_last_of_three_goes_on_once_the_others_are_dismissed_and_newcomers_join_it() {
    let mut cluster = Cluster::start(3).await;
    cluster.write_many(3, "before", 3).await;
    cluster.stop_member(1).await;
    cluster.stop_member(2).await;
    for member in [4, 5] {
        cluster.start_member(member).await;
    }
    cluster.running.values().for_each(|member| member.machine.hear([3, 4, 5]));
    cluster.reaches_members(&[3, 4, 5], &[3, 4, 5]).await;
    cluster.write(4, "after").await;
    let length = cluster.running[&4].machine.commands().len();
    let commands = cluster.converges(length).await;
    assert!(length >= 4 && commands.last().unwrap() == "after", "{commands:?}");
}

#[tokio::test]
async fn two_of_four_go_on_with_all_that_either_has_once_the_others_are_dismissed() {
    let mut cluster = Cluster::start(4).await;
    cluster.write_many(3, "before", 3).await;
    cluster.stop_member(3).await;
    cluster.write(4, "only at 4").await;
    cluster.stop_member(1).await;
    cluster.stop_member(2).await;
    for member in [3, 5] {
        cluster.start_member(member).await;
    }
    cluster.running.values().for_each(|member| member.machine.hear([3, 4, 5]));
    cluster.reaches_members(&[3, 4, 5], &[3, 4, 5]).await;
    cluster.write(3, "after").await;
    let length = cluster.running[&3].machine.commands().len();
    let commands = cluster.converges(length).await;
    assert!(commands.iter().any(|it| it == "only at 4") && commands.last().unwrap() == "after", "{commands:?}");
}
