use super::*;
use proptest::prelude::*;
use waybill_types::TopicId;

const SESSION_MS: u32 = 45_000;
const REBALANCE_MS: u32 = 10_000;

/// Every number names a topic with so many partitions.
struct Numbers;

impl Catalog for Numbers {
    fn named(&self, name: &str) -> Option<Topic> {
        let partitions = name.parse().ok()?;
        Some(Topic { name: name.into(), id: TopicId(u128::from(partitions).to_be_bytes()), partitions })
    }
    fn matching(&self, pattern: &str) -> Vec<Topic> {
        self.named(pattern).into_iter().collect()
    }
    fn user(&self) -> String {
        String::new()
    }
}

/// A group, and each client's next heartbeat.
struct World {
    group: ConsumerGroup,
    clients: BTreeMap<u8, ConsumerHeartbeat>,
}

fn joining(client: u8, topics: &[u32]) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        member_id: client.to_string(),
        session_timeout_ms: SESSION_MS,
        rebalance_timeout_ms: Some(REBALANCE_MS),
        names: Some(topics.iter().map(u32::to_string).collect()),
        owned: Some(Partitions::new()),
        ..ConsumerHeartbeat::default()
    }
}

impl World {
    fn of(clients: impl IntoIterator<Item = ConsumerHeartbeat>) -> Self {
        let mut world = World {
            group: ConsumerGroup::restore(Limits::default(), 0, State::default()),
            clients: (0..).zip(clients).collect(),
        };
        world.settle();
        world
    }

    fn beat(&mut self, client: u8, answer_arrives: bool) {
        let Some(beat) = self.clients.get_mut(&client) else { return };
        match self.group.beat(0, beat.clone(), &Numbers) {
            _ if !answer_arrives => {}
            Ok(told) => (beat.epoch, beat.owned) = (told.epoch, told.assignment.or(beat.owned.take())),
            Err(_) => (beat.epoch, beat.owned) = (JOINING, Some(Partitions::new())),
        }
        let owned = self.owned().concat();
        assert_eq!(owned.len(), Partitions::from_iter(owned.clone()).len(), "a partition has two owners");
    }

    fn settle(&mut self) {
        for client in Vec::from_iter(self.clients.keys().copied()).repeat(6) {
            self.beat(client, true);
        }
        assert!(self.group.state.is_stable());
    }

    fn owned(&self) -> Vec<Vec<LedgerId>> {
        self.clients.values().map(|beat| beat.owned.iter().flatten().copied().collect()).collect()
    }
}

#[test]
fn uniform_moves_only_what_a_new_member_needs() {
    let mut world = World::of([joining(0, &[5, 8])]);
    for client in 1..16 {
        let before = world.owned();
        world.clients.insert(client, joining(client, &[5, 8]));
        world.settle();
        let after = world.owned();
        let fair = 13 / world.clients.len();
        assert!(after.iter().all(|owned| (fair..=fair + 1).contains(&owned.len())), "{after:?}");
        assert!(
            before.iter().zip(&after).all(|(before, after)| after.iter().all(|partition| before.contains(partition)))
        );
    }
}

#[test]
fn range_gives_each_member_a_run_of_each_topic() {
    let world = World::of(
        [0, 1, 2].map(|client| ConsumerHeartbeat { assignor: Some(Assignor::Range), ..joining(client, &[2, 7]) }),
    );
    let indexes = |owned: &Vec<LedgerId>| Vec::from_iter(owned.iter().map(|ledger| ledger.partition));
    assert_eq!(Vec::from_iter(world.owned().iter().map(indexes)), [vec![0, 0, 1, 2], vec![1, 3, 4], vec![5, 6]]);
}

#[test]
fn a_member_is_removed_when_it_keeps_what_it_has_to_give_up_or_falls_silent() {
    let mut world = World::of([joining(0, &[2])]);
    world.clients.insert(1, joining(1, &[2]));
    world.beat(1, true);
    world.beat(0, false);
    for (time_ms, left) in [(REBALANCE_MS, &["1"][..]), (SESSION_MS, &[])] {
        assert_eq!(world.group.next_timeout(), Some(time_ms.into()));
        world.group.handle_timeout(time_ms.into());
        assert!(world.group.state.members.keys().eq(left));
    }
}

#[test]
fn a_static_member_comes_back_to_its_partitions_without_a_new_epoch() {
    let named = |client| ConsumerHeartbeat { instance_id: Some("desk".into()), ..joining(client, &[4]) };
    let World { mut group, clients } = World::of([named(0), joining(1, &[4])]);
    let first = clients[&0].clone();
    assert_eq!(group.beat(0, named(2), &Numbers), Err(GroupError::UnreleasedInstance));
    group.beat(0, ConsumerHeartbeat { epoch: AWAY, ..first.clone() }, &Numbers).unwrap();
    assert_eq!(
        group.beat(0, named(2), &Numbers),
        Ok(HeartbeatReply { epoch: first.epoch, assignment: first.owned.clone() })
    );
    assert_eq!(group.beat(0, first, &Numbers), Err(GroupError::FencedInstance));
}

#[test]
fn a_heartbeat_without_news_is_not_saved() {
    let World { mut group, clients } = World::of([joining(0, &[4])]);
    assert!(group.take_unsaved(0, false).is_some());
    group.beat(5_000, clients[&0].clone(), &Numbers).unwrap();
    assert_eq!(group.take_unsaved(0, false), None);
}

proptest! {
    #[test]
    fn each_partition_gets_one_owner_whatever_members_do_and_whenever_the_coordinator_restarts(
        steps in prop::collection::vec((0..8, 0_u8..5, prop::collection::vec(1_u32..6, 0..3)), 0..80),
    ) {
        let mut world = World::of([]);
        let mut saved = State::default();
        for (step, client, topics) in steps {
            match step {
                0 | 1 => world.clients.entry(client).or_insert(joining(client, &[])).names = joining(client, &topics).names,
                2 => _ = world.clients.remove(&client).map(|beat| world.group.beat(0, ConsumerHeartbeat { epoch: LEAVING, ..beat }, &Numbers)),
                3 => world.group = ConsumerGroup::restore(Limits::default(), 0, saved.clone()),
                _ => world.beat(client, step > 4),
            }
            saved = world.group.take_unsaved(0, false).map_or(saved, |bytes| State::from_saved(&bytes).unwrap());
        }
        world.settle();
        let topics: BTreeSet<usize> = world.clients.values().flat_map(|beat| beat.names.iter().flatten()).map(|name| name.parse().unwrap()).collect();
        prop_assert_eq!(world.owned().concat().len(), topics.iter().sum::<usize>());
    }
}
