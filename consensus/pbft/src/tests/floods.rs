//! Tests floods (row 17 of the test plan in `mod.rs`). Whatever one peer sends, memory use and answers stay bounded,
//! other peers' data is not displaced, and the cluster keeps working without that peer.

use super::cluster::{Cluster, NOW_MS, envelope};
use super::normal::{pre_prepare, prepare, signed};
use crate::message::{
    CheckpointVote, Commit, Fetch, FetchedBody, Message, NewView, Reminder, Status, ViewChange, ViewChangeContent,
};
use crate::simulator::keys::Keys;
use crate::vote::Kind;
use crate::{Input, Signatures};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use waybill_types::{Body, Certificate, Codec, Digest, NodeId, Rules, Signature};

/// The kinds of floods; each is the n-th message of an attacker.
const FLOODS: [(&str, Flood); 21] = [
    ("prepares of ever later views", |its, n| prepare(its.cluster, its.bad, n, its.at + n % 4, digest(n))),
    ("prepares for ever different bodies", |its, n| prepare(its.cluster, its.bad, 0, its.at + n % 4, digest(n))),
    ("prepares that nobody has signed", |its, n| {
        let Message::Prepare(mut forged) = prepare(its.cluster, its.bad, n, its.at, digest(n)) else { unreachable!() };
        forged.signature = Signature([1; 64]);
        Message::Prepare(forged)
    }),
    ("commits of ever later views", |its, n| {
        Message::Commit(Commit { view: n, sequence: its.at + n % 4, digest: digest(n) })
    }),
    ("commits of ever later sequences", |its, n| {
        Message::Commit(Commit { view: 0, sequence: its.at + n, digest: digest(n) })
    }),
    ("proposals of ever later views", |its, n| pre_prepare(its.cluster, its.led_by_bad(n), its.at + n % 4, flagged(n))),
    ("proposals of ever later sequences", |its, n| pre_prepare(its.cluster, 0, its.at + n, flagged(n))),
    ("proposals of ever different bodies", |its, n| pre_prepare(its.cluster, 0, its.at + 1, flagged(n))),
    ("proposals of an earlier view", |its, n| pre_prepare(its.cluster, 0, its.at + n % 8, flagged(n))),
    ("view changes for ever later views", |its, n| Message::ViewChange(its.view_change(n))),
    ("new views that follow from nothing", |its, n| {
        let view = its.led_by_bad(n);
        let content = Bytes::from(vec![7; 2000]);
        let signature = signed(its.cluster, its.bad, Kind::NewView, view, 0, &NewView::digest(&content));
        Message::NewView(NewView { view, content, signature })
    }),
    ("checkpoints at ever greater heights", |its, n| its.checkpoint(its.at + n, n)),
    ("checkpoints with ever different states", |its, n| its.checkpoint(its.at + 1, n)),
    ("certificates that nobody has signed", |its, n| {
        let Message::Checkpoint(vote) = its.checkpoint(its.at + n, n) else { unreachable!() };
        let signatures = (0..3).map(|index| (index, vote.signature)).collect();
        Message::Stable(Certificate { checkpoint: vote.checkpoint, signatures })
    }),
    ("statuses of everything", |_, n| {
        let slots = Bytes::from(vec![n as u8 % 4; 3000]);
        Message::Status(Status { view: n, changing: n % 2 == 0, wish: n, stable: n, executed: n / 2, slots })
    }),
    ("reminders of what nobody has said", |its, n| {
        let signature = signed(its.cluster, its.bad, Kind::Prepare, 0, its.at, &digest(n));
        Message::Reminder(Reminder { view: 0, sequence: its.at, digest: digest(n), signature })
    }),
    ("requests for bodies", |its, n| Message::Fetch(Fetch { sequence: its.at - 1 + n % 2, digest: digest(n) })),
    ("bodies that nobody wants", |its, n| Message::Body(FetchedBody { sequence: its.at + n % 4, body: flagged(n) })),
    ("submissions without end", |its, n| its.submission(its.bad, 1, n)),
    ("submissions of ever new incarnations", |its, n| its.submission(its.bad, n + 1, 0)),
    ("complaints about strangers", |its, n| match its.submission(1000 + n as usize, 1, 0) {
        Message::Submit(envelope) => Message::Complain(envelope),
        other => other,
    }),
];

type Flood = fn(&Attack, u64) -> Message;

struct Attack<'a> {
    cluster: &'a Cluster,
    bad: usize,
    /// The next sequence.
    at: u64,
}

impl Attack<'_> {
    /// The n-th view after view 0 that the attacker leads.
    fn led_by_bad(&self, n: u64) -> u64 {
        (n * 4 + 1..).find(|view| self.cluster.primary_of(*view) == self.bad).unwrap()
    }

    fn view_change(&self, n: u64) -> ViewChange {
        let content = ViewChangeContent { stable: None, prepared: vec![] }.to_bytes();
        let content = Bytes::from([&content[..], &[7; 2000]].concat());
        let signature = signed(self.cluster, self.bad, Kind::ViewChange, n + 1, 0, &ViewChange::digest(&content));
        ViewChange { replica: self.bad as u8, view: n + 1, content, signature }
    }

    fn checkpoint(&self, height: u64, n: u64) -> Message {
        let node = &self.cluster.nodes[self.bad];
        let mut checkpoint = node.ledger.checkpoint(&node.config, node.ledger.height()).unwrap();
        checkpoint.height = height;
        checkpoint.state_root = digest(n);
        let signature = node.keys.sign(checkpoint.text().as_bytes());
        Message::Checkpoint(CheckpointVote { checkpoint, signature })
    }

    fn submission(&self, origin: usize, incarnation: u64, number: u64) -> Message {
        let node = &self.cluster.nodes[self.bad];
        let mut envelope = envelope(&node.config, &node.keys, origin as u32, number);
        envelope.header.incarnation = incarnation;
        envelope.signature = node.keys.sign(&envelope.header.preimage());
        Message::Submit(envelope)
    }
}

fn digest(n: u64) -> Digest {
    Body::digest(&n.to_be_bytes())
}

/// Ever another body that a backup could agree to.
fn flagged(n: u64) -> Bytes {
    Body { proposed_time_ms: NOW_MS + n % 1000, checkpoint: true, ..Body::default() }.to_bytes()
}

/// What a replica holds, roughly in proportion.
fn weight(cluster: &Cluster, index: usize) -> usize {
    let replica = cluster.replica(index);
    let parts = [
        format!("{:?}", replica.log),
        format!("{:?}", replica.view_changes),
        format!("{:?}", (&replica.wishes, &replica.wanted, &replica.peers)),
        format!("{:?}", replica.checkpoints),
        format!("{:?}", replica.submissions),
        format!("{:?}", replica.keys),
        format!("{:?}", replica.journal),
    ];
    parts.iter().map(|part| part.len()).sum()
}

/// A cluster in the view, the attacker, and the replica that is shown everything.
fn flooded(name: &str) -> (Cluster, usize, usize) {
    let mut cluster = Cluster::with(4, |config| {
        config.checkpoint_interval = 4;
        config.limits.window = 2;
        config.limits.slot_bodies = 4;
        config.limits.origin_envelopes = 8;
        config.limits.verified_signatures = 64;
    });
    let leads = name.starts_with("proposals");
    let bad = if leads { cluster.primary_of(0) } else { cluster.primary_of(2) };
    if name.ends_with("an earlier view") {
        cluster.cut_off(&[bad]);
        cluster.submit(cluster.primary_of(1));
        cluster.pass(1_500);
    }
    let me = cluster.primary_of(3);
    cluster.pass_only(|_, _, _| false);
    cluster.fetches_blocks = false;
    (cluster, bad, me)
}

fn send(cluster: &mut Cluster, flood: Flood, bad: usize, me: usize, numbers: core::ops::Range<u64>) {
    let at = cluster.nodes[me].ledger.height() + 1;
    for n in numbers {
        let message = flood(&Attack { cluster, bad, at }, n);
        cluster.inject(bad, me, &message);
    }
}

#[test]
fn no_flood_of_one_peer_takes_more_memory_than_the_limits_allow() {
    for (name, flood) in FLOODS {
        let (mut cluster, bad, me) = flooded(name);
        send(&mut cluster, flood, bad, me, 0..150);
        let before = weight(&cluster, me);
        send(&mut cluster, flood, bad, me, 150..1_200);
        let after = weight(&cluster, me);
        assert!(after <= before + before / 10, "{name}: {before} grew to {after}");
    }
}

#[test]
fn no_flood_of_one_peer_makes_a_replica_talk_without_end() {
    for (name, flood) in FLOODS {
        let (mut cluster, bad, me) = flooded(name);
        cluster.nodes[me].sent.clear();
        let said = |cluster: &Cluster| cluster.nodes[me].sent.len() + cluster.nodes[me].evidence.len();
        let records = cluster.nodes[me].records.len();
        send(&mut cluster, flood, bad, me, 0..1_000);
        assert!(said(&cluster) < 60, "{name}: {} answers", said(&cluster));
        let records = cluster.nodes[me].records.len() - records;
        assert!(records < 20, "{name}: {records} records");
    }
}

#[test]
fn no_message_that_comes_a_thousand_times_is_worked_on_a_thousand_times() {
    for (name, flood) in FLOODS {
        let (mut cluster, bad, me) = flooded(name);
        let at = cluster.nodes[me].ledger.height() + 1;
        let message = flood(&Attack { cluster: &cluster, bad, at }, 1);
        cluster.nodes[me].sent.clear();
        (0..1_000).for_each(|_| cluster.inject(bad, me, &message));
        let node = &cluster.nodes[me];
        assert!(node.sent.len() < 60, "{name}: {} answers", node.sent.len());
        assert!(node.evidence.is_empty(), "{name}: a repetition is no equivocation");
    }
}

#[test]
fn after_a_flood_the_others_go_on_without_its_sender() {
    for (name, flood) in FLOODS {
        let (mut cluster, bad, me) = flooded(name);
        send(&mut cluster, flood, bad, me, 0..300);
        cluster.fetches_blocks = true;
        cluster.cut_off(&[bad]);
        let other = (0..4).find(|index| ![bad, me].contains(index)).unwrap();
        let before = cluster.effective(me).len();
        cluster.submit(me);
        cluster.submit(other);
        cluster.pass(6_000);
        assert_eq!(cluster.effective(me).len(), before + 2, "{name}");
        assert_eq!(cluster.effective(other).len(), before + 2, "{name}");
    }
}

#[test]
fn votes_of_one_peer_displace_only_its_own() {
    let mut cluster = Cluster::new(4);
    let primary = cluster.primary_of(0);
    let good = cluster.primary_of(1);
    let bad = cluster.primary_of(2);
    let me = cluster.primary_of(3);
    cluster.pass_only(|_, _, _| false);
    let at = cluster.heights()[0] + 1;
    let body = flagged(0);
    let digest = Body::digest(&body);
    // A good backup's votes come first, then ten thousand of the bad one.
    let prepared = prepare(&cluster, good, 0, at, digest);
    cluster.inject(good, me, &prepared);
    cluster.inject(good, me, &Message::Commit(Commit { view: 0, sequence: at, digest }));
    for n in 0..10_000 {
        cluster.inject(bad, me, &Message::Commit(Commit { view: n, sequence: at, digest: self::digest(n) }));
    }
    let proposed = pre_prepare(&cluster, 0, at, body);
    cluster.inject(primary, me, &proposed);
    let committed = |(_, message): &(crate::To, Message)| matches!(message, Message::Commit(it) if it.sequence == at);
    assert!(cluster.nodes[me].sent.iter().any(committed), "the good one's prepare still counts");
    cluster.inject(primary, me, &Message::Commit(Commit { view: 0, sequence: at, digest }));
    assert_eq!(cluster.nodes[me].ledger.height(), at, "and its commit");
}

#[test]
fn an_origin_may_fill_its_own_quota_and_nobody_elses() {
    let mut cluster = Cluster::with(4, |config| {
        config.limits.origin_bytes = 4_000;
        config.limits.body_bytes = 3_000;
    });
    let bad = cluster.primary_of(2);
    let me = cluster.primary_of(3);
    cluster.pass_only(|_, _, _| false);
    send(&mut cluster, |its, n| its.submission(its.bad, 1, n), bad, me, 0..200);
    let held = |cluster: &Cluster, origin: usize| cluster.replica(me).submissions.count(NodeId(origin as u32));
    assert!((5..40).contains(&held(&cluster, bad)), "{} envelopes within 4,000 bytes", held(&cluster, bad));
    cluster.submit(me);
    assert_eq!(held(&cluster, me), 1);
    let keys = Keys::of(bad as u8, false);
    let huge = waybill_types::entry::Commit { group: digest(0), offset: 0 };
    let entries = vec![waybill_types::LedgerEntry::Commit(huge); 100];
    let cluster_id = cluster.nodes[me].config.cluster;
    let sign = |preimage: &[u8]| keys.sign(preimage);
    let next = held(&cluster, bad) as u64;
    let huge = waybill_types::Envelope::new(cluster_id, NodeId(bad as u32), 1, next, entries, sign);
    assert!(huge.to_bytes().len() > 3_000);
    let before = cluster.nodes[me].events.len();
    cluster.inject(bad, me, &Message::Submit(huge));
    let refused: Vec<_> = cluster.nodes[me].events[before..].iter().collect();
    let too_large = |event: &&crate::Event| {
        matches!(event, crate::Event::SubmissionDropped { why: "larger than a body may be", .. })
    };
    assert!(refused.iter().any(too_large), "{refused:?}");
}

#[test]
fn an_origin_whose_entries_are_rejected_waits_and_the_others_go_on_in_the_same_view() {
    let mut cluster = Cluster::with(4, |config| config.rules = Rules::NEWEST);
    let bad = cluster.primary_of(2);
    let good = cluster.primary_of(3);
    let reject = |cluster: &mut Cluster, bytes| {
        let wasted = BTreeMap::from([(NodeId(bad as u32), bytes)]);
        (0..4).for_each(|index| cluster.input(index, Input::Rejected(wasted.clone())));
    };
    let of = |cluster: &Cluster, origin: usize| {
        cluster.effective(good).iter().filter(|(from, _)| *from == origin as u32).count()
    };
    reject(&mut cluster, 1 << 20);
    cluster.submit(bad);
    assert_eq!(of(&cluster, bad), 1, "an honest node may be wrong for a moment");
    reject(&mut cluster, 2 << 20);
    for _ in 0..10 {
        cluster.submit(bad);
        cluster.submit(good);
        cluster.pass(10_000);
    }
    assert_eq!((of(&cluster, bad), of(&cluster, good)), (1, 10));
    cluster.pass(300_000);
    assert_eq!((of(&cluster, bad), of(&cluster, good)), (11, 10), "nothing of it is lost");
    assert!((0..4).all(|index| cluster.replica(index).view() == 0), "nobody blames the primary");
}

#[test]
fn no_origin_waits_before_all_replicas_know_that_it_may_have_to() {
    let mut cluster = Cluster::with(4, |config| config.rules = Rules::FIRST);
    let bad = cluster.primary_of(2);
    let wasted = BTreeMap::from([(NodeId(bad as u32), 9 << 20)]);
    (0..4).for_each(|index| cluster.input(index, Input::Rejected(wasted.clone())));
    let before = cluster.effective(bad).len();
    cluster.submit(bad);
    assert_eq!(cluster.effective(bad).len(), before + 1);
}
