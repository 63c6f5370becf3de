//! Derives a round's nodes, stores, topics and faults from a seed.

use std::time::Duration;

use waybill_checker::Random;
use waybill_checker::topics::{self, ACME, BRIEF, GLOBEX, Topic, Writer};
use waybill_compat_tests::organisations::WITNESSES;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Store {
    Disk,
    Bucket,
    /// With `payload.bucket.wait`.
    AwaitedBucket,
    Database,
}

/// An organisation that trades.
#[derive(Debug)]
pub struct Site {
    pub name: &'static str,
    /// Its first nodes. A successor takes its predecessor's slot here, and its ports.
    pub nodes: &'static [&'static str],
    pub store: Store,
}

/// Some of a site's nodes.
#[derive(Clone, Debug)]
pub struct Nodes {
    pub site: usize,
    pub slots: Vec<usize>,
}

#[derive(Clone, Debug)]
pub enum Fault {
    /// SIGKILL, and a start at once.
    Kill(Nodes),
    /// SIGSTOP.
    Pause(Nodes, Duration),
    /// Long enough for tombstones and retention to expire. A topic is erased from and deleted meanwhile.
    Absence(Nodes, Duration, &'static str),
    /// These nodes lose their disks, each as soon as the successor of the one before is ready.
    LostDisks(Nodes),
    /// A site's only node loses its disk, and its successor gets a backup. Erasures and compaction have gone on since
    /// that was taken.
    Restore { site: usize },
    /// The bucket answers 503, or the database crashes. `kills` names a node that starts during the outage.
    StoreFails { site: usize, lasts: Duration, kills: Option<usize> },
    /// The store takes writes, and carries them out when their time limits may be over.
    StoreStalls { site: usize, lasts: Duration, kills: Option<usize> },
    /// Globex may not read these topics for a while.
    Revocation(&'static [&'static str], Duration),
    /// Globex declines these topics, or acme as a whole if there are none, and accepts again. One of its nodes is
    /// killed in between.
    Decline(&'static [&'static str], Duration),
    /// One of acme's topics gets the other ordering, and then its own again. A node is killed during the first change.
    Reordering(&'static str),
    /// A node is reset to a snapshot of its disk, and gets `waybill recover`. The harness does not know its successor's
    /// number, so this fault comes after those that need it.
    Snapshot { site: usize, slot: usize },
}

impl Fault {
    pub fn name(&self) -> &'static str {
        match self {
            Fault::Kill(..) => "kills",
            Fault::Pause(..) => "pauses",
            Fault::Absence(..) => "long absences",
            Fault::LostDisks(..) => "series of lost disks",
            Fault::Restore { .. } => "restores",
            Fault::StoreFails { .. } => "failing stores",
            Fault::StoreStalls { .. } => "stalling stores",
            Fault::Revocation(..) => "revocations",
            Fault::Decline(..) => "declines",
            Fault::Reordering(..) => "changes of ordering",
            Fault::Snapshot { .. } => "resets to a snapshot",
        }
    }
}

/// Which topics their owners sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Orderings {
    /// None, as release 0.2 requires.
    Network,
    /// Some, where the owner has three nodes.
    Mixed,
    /// All but the private ones of a single node, which would be lost with it.
    Owner,
}

pub struct Plan {
    pub seed: u64,
    pub sites: [Site; 2],
    pub topics: Vec<Topic>,
    /// Each with the quiet time before it.
    pub faults: Vec<(Duration, Fault)>,
    /// In the order in which they join: name, organisation, and the first node of the slot.
    pub successors: Vec<(&'static str, &'static str, &'static str)>,
    /// Whether globex is a member. A third witness then makes the core four.
    pub has_member: bool,
    /// Whether the core then hides its members, so that globex has only an extract of the system ledger.
    pub hides_members: bool,
    /// Whether backups are made and restored with their commands, and not by hand.
    pub uses_backup_commands: bool,
}

impl Plan {
    /// 64 consecutive seeds have every pair of sites, and each round has every kind of fault that its sites allow.
    pub fn new(seed: u64, orderings: Orderings) -> Self {
        use Store::*;
        const SHAPES: [(usize, Store); 8] = [
            (3, Disk),
            (1, Disk),
            (1, AwaitedBucket),
            (3, Database),
            (3, Bucket),
            (1, Database),
            (3, AwaitedBucket),
            (1, Bucket),
        ];
        let site = |nodes: &'static [&'static str], shape: u64| {
            let (count, store) = SHAPES[shape as usize % SHAPES.len()];
            Site { name: nodes[0], nodes: &nodes[..count], store }
        };
        let sites =
            [site(&["acme", "acme-2", "acme-3"], seed), site(&["globex", "globex-2", "globex-3"], seed + 2 + seed / 8)];
        let mut random = Random(seed);
        let mut topics = topics::all(seed, &mut random);
        let mut faults = faults(&sites, seed, &mut random);
        random.shuffle(&mut faults);
        let replaced = faults.iter().flat_map(|fault| match fault {
            Fault::LostDisks(Nodes { site, slots }) => slots.iter().map(|slot| (*site, *slot)).collect(),
            Fault::Restore { site } => vec![(*site, 0)],
            _ => Vec::new(),
        });
        let successor = |(site, slot): (usize, usize)| {
            let first = sites[site].nodes[slot];
            (&*format!("{first}-new").leak(), sites[site].name, first)
        };
        let successors = replaced.map(successor).collect();
        let mut faults: Vec<_> = faults.into_iter().map(|fault| (random.millis(1_500, 3_500), fault)).collect();
        for topic in &mut topics {
            let has_three = sites[topic.site].nodes.len() == 3;
            topic.is_ordered_by_owner = match orderings {
                Orderings::Network => false,
                Orderings::Mixed => has_three && ["payments", "stock", "_notes", BRIEF[0]].contains(&topic.name),
                Orderings::Owner => has_three || !topic.is_private(),
            };
        }
        if orderings != Orderings::Network {
            let private = Topic { name: "_drafts", site: ACME, writer: Writer::Steady, ..topics[0].clone() };
            topics.push(Topic { is_ordered_by_owner: sites[ACME].nodes.len() == 3, ..private });
            faults.insert(random.below(faults.len()), (random.millis(1_500, 3_500), Fault::Reordering("orders")));
            let declined: &[&str] = if seed % 4 < 2 { &[] } else { &["stock", "secrets", "payments", "sealed-scans"] };
            let decline = Fault::Decline(declined, random.millis(4_000, 8_000));
            faults.insert(random.below(faults.len()), (random.millis(1_500, 3_500), decline));
            for (site, Site { nodes, .. }) in sites.iter().enumerate() {
                faults.push((random.millis(1_500, 3_500), Fault::Snapshot { site, slot: random.below(nodes.len()) }));
            }
        }
        // Rounds that the network sequences must also run on release 0.2, which has no members and no backup commands.
        let may_use_newest_rules = orderings != Orderings::Network;
        let has_member = may_use_newest_rules && seed % 3 == 1;
        let uses_backup_commands = may_use_newest_rules && !seed.is_multiple_of(3);
        let hides_members = has_member && seed % 2 == 1;
        Plan { seed, sites, topics, faults, successors, has_member, hides_members, uses_backup_commands }
    }

    /// The organisations that do not trade, each with one node.
    pub fn witnesses(&self) -> &'static [&'static str] {
        &WITNESSES[..if self.has_member { 3 } else { 2 }]
    }

    /// The first nodes with their organisations.
    pub fn founders(&self) -> Vec<(&'static str, &'static str)> {
        let traders = self.sites.iter().flat_map(|site| site.nodes.iter().map(|node| (*node, site.name)));
        traders.chain(self.witnesses().iter().map(|name| (*name, *name))).collect()
    }

    pub fn nodes(&self) -> impl Iterator<Item = &'static str> {
        self.founders().into_iter().map(|founder| founder.0).chain(self.successors.iter().map(|successor| successor.0))
    }
}

fn faults(sites: &[Site; 2], seed: u64, random: &mut Random) -> Vec<Fault> {
    let some = |random: &mut Random, site: usize, at_least: usize| {
        let mut slots: Vec<_> = (0..sites[site].nodes.len()).collect();
        random.shuffle(&mut slots);
        slots.truncate(at_least + random.below(4 - at_least));
        Nodes { site, slots }
    };
    let mut faults = vec![
        Fault::Kill(some(random, ACME, 1)),
        Fault::Kill(some(random, GLOBEX, 1)),
        Fault::Pause(some(random, ACME, 2), random.millis(2_500, 5_000)),
        Fault::Absence(some(random, GLOBEX, 1), random.millis(12_000, 18_000), BRIEF[0]),
        Fault::Revocation(&["stock", "secrets", "orders"], random.millis(4_000, 8_000)),
    ];
    // CI's round leaves out what takes long.
    let is_long = seed > 0;
    if is_long {
        faults.push(Fault::Pause(some(random, GLOBEX, 1), random.millis(2_500, 14_000)));
        faults.push(Fault::Absence(some(random, ACME, 1), random.millis(8_000, 16_000), BRIEF[1]));
    }
    for (site, Site { nodes, store, .. }) in sites.iter().enumerate() {
        match (nodes.len(), store) {
            // Segments that are not full would be lost.
            (1, Store::Bucket) => {}
            (1, _) => faults.push(Fault::Restore { site }),
            _ => faults.push(Fault::LostDisks(some(random, site, if site == ACME { 3 } else { 1 }))),
        }
        if *store != Store::Disk {
            let [first, second] = [(); 2].map(|()| (random.below(2) > 0).then(|| random.below(nodes.len())));
            faults.push(Fault::StoreFails { site, lasts: random.millis(600, 6_000), kills: first });
            // Requests to a bucket time out after 20 s, and statements after 30 s.
            let lasts = if is_long && random.below(2) > 0 {
                random.millis(31_000, 33_000)
            } else {
                random.millis(3_000, 6_000)
            };
            faults.push(Fault::StoreStalls { site, lasts, kills: second });
        }
    }
    faults
}
