//! Derives a run's parameters from its seed: limits, delays, faults and reconfigurations.

use super::byzantine::Behaviour;
use super::keys::Keys;
use super::random::Random;
use crate::config::{Config, Limits, Timing};
use std::collections::BTreeMap;
use strum::VariantArray;
use waybill_types::membership::{Member, Membership, faults};
use waybill_types::{Body, ClusterId, Codec, Digest, LedgerId, NetworkId, NodeId, OrgId, Reconfiguration, Rules};

/// A run's parameters.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed, also of everything decided on the way.
    pub seed: u64,
    /// How many replicas there are at first.
    pub n: usize,
    /// What each node does besides, or instead of, the protocol: nothing if it is correct. Nodes after the first `n`
    /// are spare ones, which a reconfiguration brings in.
    pub nodes: Vec<NodePlan>,
    /// Faulty nodes share what they see, and split the correct ones in the same way.
    pub collusion: bool,
    /// Ed25519 instead of the cheap signatures.
    pub real_keys: bool,
    /// The checkpoint interval (K).
    pub checkpoint_interval: u64,
    /// Limits of the core.
    pub limits: Limits,
    /// Requests submitted while faults happen.
    pub requests: u64,
    /// How long faults happen.
    pub faulty_ms: u64,
    /// Of 1,000 messages, how many are lost; the link reports a reconnection afterwards.
    pub lost_permille: u64,
    /// Of 1,000 messages, how many come twice.
    pub repeated_permille: u64,
    /// The longest delay of a message.
    pub delay_us_max: u64,
    /// How many times a node crashes.
    pub crashes: u64,
    /// How many times the network is partitioned.
    pub partitions: u64,
    /// For how long both halves of a twin see the same part of the network.
    pub twin_phase_us: u64,
    /// Memberships that follow the first, each with the time from which on its predecessor's members vote for it.
    pub changes: Vec<Change>,
}

/// One node's hardware and behaviour.
#[derive(Clone, Debug)]
pub struct NodePlan {
    /// What it does against the protocol; it is faulty if this is not empty.
    pub behaviours: Vec<Behaviour>,
    /// After a crash its journal can have a corrupt middle: then it must refuse to start, and counts as faulty.
    pub corruptible: bool,
    /// How its clock differs from the simulated one.
    pub clock: Clock,
    /// The longest time that a record takes to become durable.
    pub disk_us_max: u64,
    /// The longest time that a body takes to execute.
    pub execution_us_max: u64,
}

/// A clock that is off by a constant, and runs too fast or too slow.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// Added, in milliseconds.
    pub ahead_ms: u64,
    /// Thousandths of a second per second.
    pub rate_permille: u64,
}

/// A reconfiguration.
#[derive(Clone, Debug)]
pub struct Change {
    /// When voting for it begins, at the earliest.
    pub at_ms: u64,
    /// The nodes of the next membership, by index.
    pub members: Vec<u8>,
    /// The rules that the ledger follows from then on.
    pub rules: Rules,
}

impl Plan {
    /// Draws a plan.
    pub fn from_seed(seed: u64, n: usize) -> Plan {
        let mut random = Random::new(seed ^ 0x5eed);
        let calm = random.permille(100);
        // Nodes and links come and go faster than views.
        let storm = !calm && random.permille(300);
        let faulty_ms = random.between(3_000, 12_000);
        let changes = match n {
            3 if random.permille(400) => draw_changes_of_three(&mut random, faulty_ms),
            _ if n != 3 && random.permille(250) => draw_changes(&mut random, n, faulty_ms),
            _ => Vec::new(),
        };
        let count = changes.iter().flat_map(|change| &change.members).max().map_or(n, |last| n.max(*last as usize + 1));
        let slow_disks = random.permille(150);
        let mut nodes: Vec<NodePlan> = (0..count).map(|_| draw_node(&mut random, slow_disks)).collect();
        if n == 3 {
            spoil_one_of_three(&mut random, &mut nodes, &changes);
        } else {
            spoil(&mut random, &mut nodes, n, &changes);
        }
        let mut limits = draw_limits(&mut random);
        if nodes.iter().any(|node| node.behaviours.contains(&Behaviour::Slow)) {
            // One body per timeout is what such a primary leaves: it must hold what has come meanwhile.
            limits.body_envelopes = 100;
        }
        Plan {
            seed,
            n,
            nodes,
            collusion: random.permille(600),
            real_keys: false,
            checkpoint_interval: random.one_of(&[1, 2, 4, 8, 16]),
            limits,
            requests: if calm { random.between(400, 500) } else { random.between(210, 260) },
            faulty_ms,
            lost_permille: if calm { 0 } else { random.one_of(&[0, 2, 10, 50]) },
            repeated_permille: random.one_of(&[0, 20]),
            delay_us_max: random.one_of(&[500, 5_000, 50_000, 200_000]),
            crashes: if calm { 1 } else { random.between(1, if storm { 30 } else { 6 }) },
            partitions: if calm { 1 } else { random.between(1, if storm { 20 } else { 3 }) },
            twin_phase_us: random.one_of(&[100_000, 700_000, 3_000_000, 1_000_000_000]),
            changes,
        }
    }

    /// Whether it begins with three replicas. No node lies in such a run, and links may work in one direction only.
    pub fn has_three(&self) -> bool {
        self.n == 3
    }

    /// Whether a node follows the protocol.
    pub fn is_correct(&self, node: u8) -> bool {
        self.nodes[usize::from(node)].behaviours.is_empty()
    }

    /// How a node behaves.
    pub fn behaves(&self, node: u8, behaviour: Behaviour) -> bool {
        self.nodes[usize::from(node)].behaviours.contains(&behaviour)
    }

    /// The membership that these nodes make in an epoch.
    pub fn membership(&self, epoch: u32, nodes: &[u8]) -> Membership {
        Membership { epoch, members: nodes.iter().map(|node| self.member(*node)).collect() }
    }

    /// Few seeds do: the interpreter is slow in a debug build.
    pub(crate) fn runs_a_contract(&self) -> bool {
        self.seed % 64 == 1
    }

    /// The first membership.
    pub fn genesis(&self) -> Membership {
        let nodes: Vec<u8> = (0..self.n as u8).collect();
        self.membership(1, &nodes)
    }

    /// What an epoch begins with, as planned.
    pub fn planned(&self, epoch: u32) -> Option<Reconfiguration> {
        let change = self.changes.get((epoch as usize).checked_sub(2)?)?;
        let newer = change.rules > self.rules(epoch - 1);
        let left = newer.then(|| change.rules.as_node()).into_iter().collect();
        Some(Reconfiguration { left, ..self.membership(epoch, &change.members).into() })
    }

    /// The rules of an epoch, as planned.
    pub fn rules(&self, epoch: u32) -> Rules {
        let change = (epoch as usize).checked_sub(2).and_then(|at| self.changes.get(at));
        change.map_or(Rules::FIRST, |change| change.rules)
    }

    /// The configuration of one of the first replicas.
    pub fn config(&self, me: u8) -> Config {
        self.configuration(me, self.genesis(), 0, Rules::FIRST)
    }

    /// The configuration of a node in a membership, if it belongs to it.
    pub fn config_in(&self, node: u8, membership: &Membership, base: u64, rules: Rules) -> Option<Config> {
        let me = membership.index_of(NodeId(u32::from(node)))?;
        Some(self.configuration(me as u8, membership.clone(), base, rules))
    }

    /// Everybody may submit.
    fn configuration(&self, me: u8, membership: Membership, base: u64, rules: Rules) -> Config {
        let network = NetworkId(Digest([9; 32]));
        let ledger = LedgerId::SYSTEM;
        let first_body = Body { proposed_time_ms: 1, ..Body::default() }.to_bytes();
        let everybody = (0..self.nodes.len() as u8).map(|node| self.member(node));
        Config {
            network,
            ledger,
            cluster: ClusterId::new(network, ledger, Body::digest(&first_body)),
            rules,
            me,
            base,
            origins: everybody.map(|member| (member.node, member.key)).collect::<BTreeMap<_, _>>(),
            membership,
            first_body,
            checkpoint_interval: self.checkpoint_interval,
            limits: self.limits,
            timing: Timing::default(),
        }
    }

    fn member(&self, index: u8) -> Member {
        // Three replicas are one owner's in every other run, and then do not sign their votes.
        let org = if self.n == 3 && self.seed.is_multiple_of(2) { 0 } else { index };
        let org = OrgId::new(&format!("org-{org}")).unwrap_or_else(|_| unreachable!("a DNS label"));
        Member { node: NodeId(u32::from(index)), org, key: Keys::of(index, self.real_keys).public() }
    }
}

fn draw_node(random: &mut Random, slow_disks: bool) -> NodePlan {
    let slow = slow_disks && random.permille(500);
    NodePlan {
        behaviours: Vec::new(),
        corruptible: false,
        clock: Clock { ahead_ms: random.between(0, 20_000), rate_permille: random.between(980, 1020) },
        disk_us_max: if slow { 300_000 } else { random.one_of(&[100, 1_000, 20_000]) },
        execution_us_max: random.one_of(&[0, 500, 10_000, 60_000]),
    }
}

/// Small enough that some runs reach them.
fn draw_limits(random: &mut Random) -> Limits {
    let small = random.permille(300);
    Limits {
        window: random.one_of(&[1, 2, 4, 8]),
        body_envelopes: random.one_of(&[1, 3, 100]),
        body_bytes: if small { 2_000 } else { 50_000 },
        origin_envelopes: if small { 8 } else { 4096 },
        slot_bodies: if small { 4 } else { 8 },
        verified_signatures: if small { 256 } else { 1 << 14 },
        ..Limits::default()
    }
}

/// Makes up to f nodes faulty, in every membership: Byzantine, or with a journal that will be corrupt.
fn spoil(random: &mut Random, nodes: &mut [NodePlan], n: usize, changes: &[Change]) {
    let first: Vec<u8> = (0..n as u8).collect();
    let memberships: Vec<&Vec<u8>> =
        core::iter::once(&first).chain(changes.iter().map(|change| &change.members)).collect();
    // Mostly as many as can be.
    let wanted = if random.permille(250) { random.between(0, 1) } else { 2 };
    for _ in 0..wanted {
        let index = random.index(nodes.len());
        let spoilt = |at: &u8| usize::from(*at) == index || nodes[usize::from(*at)].is_spoilt();
        let tolerable =
            memberships.iter().all(|members| members.iter().filter(|at| spoilt(at)).count() <= faults(members.len()));
        if !tolerable || nodes[index].is_spoilt() {
            continue;
        }
        if random.permille(120) {
            nodes[index].corruptible = true;
            continue;
        }
        let behaviour = random.one_of(Behaviour::VARIANTS);
        nodes[index].behaviours.push(behaviour);
        if random.permille(300) && behaviour != Behaviour::Silent {
            nodes[index].behaviours.push(random.one_of(&Behaviour::VARIANTS[1..]));
        }
    }
}

/// Mostly one node is rolled back or gone for good, but none that is ever the only replica.
fn spoil_one_of_three(random: &mut Random, nodes: &mut [NodePlan], changes: &[Change]) {
    let index = random.index(nodes.len());
    if random.permille(850) && !changes.iter().any(|change| change.members == [index as u8]) {
        nodes[index].behaviours.push(if random.permille(700) { Behaviour::Amnesiac } else { Behaviour::Silent });
    }
}

impl NodePlan {
    fn is_spoilt(&self) -> bool {
        self.corruptible || !self.behaviours.is_empty()
    }
}

/// One to three reconfigurations: a replica is replaced, or the cluster grows from four to seven, or shrinks to four,
/// or all stay. One of them may bring newer rules, and one where all stay does.
fn draw_changes(random: &mut Random, n: usize, faulty_ms: u64) -> Vec<Change> {
    let mut members: Vec<u8> = (0..n as u8).collect();
    let mut next_node = n as u8;
    let mut changes = Vec::new();
    let mut rules = Rules::FIRST;
    for _ in 0..random.between(1, 3) {
        let at_ms = random.between(0, faulty_ms);
        let all_stay = rules == Rules::FIRST && random.permille(400);
        if all_stay || random.permille(300) {
            rules = Rules::NEWEST;
        }
        match members.len() {
            _ if all_stay => {}
            4 if random.permille(500) => {
                members.extend(next_node..next_node + 3);
                next_node += 3;
            }
            7 if random.permille(500) => {
                for _ in 0..3 {
                    members.remove(random.index(members.len()));
                }
            }
            _ => {
                let at = random.index(members.len());
                members[at] = next_node;
                next_node += 1;
            }
        }
        changes.push(Change { at_ms, members: members.clone(), rules });
    }
    changes
}

/// One to four reconfigurations: from three replicas to one or four, and back to three. Some replace a replica besides.
fn draw_changes_of_three(random: &mut Random, faulty_ms: u64) -> Vec<Change> {
    let mut members = vec![0, 1, 2];
    let mut spare = 3..;
    let change = |_| {
        let size = if members.len() == 3 { random.one_of(&[1, 4]) } else { 3 };
        let kept = size.min(members.len()) - usize::from(random.permille(200));
        while members.len() > kept {
            members.remove(random.index(members.len()));
        }
        members.extend(spare.by_ref().take(size - kept));
        Change { at_ms: random.between(0, faulty_ms), members: members.clone(), rules: Rules::FIRST }
    };
    (0..=faulty_ms % 4).map(change).collect()
}
