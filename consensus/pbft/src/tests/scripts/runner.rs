//! Runs each command of a script against a cluster, and logs what happened as lines of text.

use super::forge::{self, Bodies};
use super::notation::{self, Pattern, fate, nodes, number};
use crate::ReplicaIndex;
use crate::io::{Input, Output};
use crate::message::Message;
use crate::tests::cluster::{Cluster, Fate, Step};
use crate::vote::Kind;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use waybill_types::{ClusterId, Digest, LedgerId};

/// Why a line cannot be run.
#[derive(Debug)]
pub(super) struct Stuck(pub String);

/// Indents what the script's writer did not write.
const LOG: &str = "    ";

/// Runs a script, and gives it back with the log of this run.
pub(super) fn run(script: &str) -> String {
    let mut text = String::new();
    let mut runner = None;
    for (at, line) in script.lines().enumerate() {
        if line.starts_with(LOG) {
            continue;
        }
        text += line;
        text += "\n";
        let words: Vec<&str> = line.split_whitespace().collect();
        if words.is_empty() || line.starts_with('#') {
            continue;
        }
        let lines = match &words[..] {
            ["cluster", rest @ ..] => Runner::new(rest).map(|started| runner.insert(started).news()),
            words => {
                let runner = runner.as_mut().unwrap_or_else(|| panic!("line {}: there is no cluster yet", at + 1));
                runner.command(words)
            }
        };
        let lines = lines.unwrap_or_else(|Stuck(why)| panic!("line {}: {line}: {why}", at + 1));
        if let Some(broken) = runner.as_ref().and_then(Runner::broken_promise) {
            panic!("line {}: {line}: {broken}, after\n{}", at + 1, lines.join("\n"));
        }
        for line in lines {
            text += LOG;
            text += &line;
            text += "\n";
        }
    }
    text
}

struct Runner {
    cluster: Cluster,
    /// The time at which the script begins.
    began: u64,
    rules: Vec<(Fate, Pattern)>,
    bodies: Bodies,
    /// Nodes that say only what the script makes them say: nothing is expected of them.
    faulty: BTreeSet<usize>,
    /// How many of the cluster's steps have been told.
    told: usize,
    /// Only the steps of these are told, if any are named.
    only: Vec<ReplicaIndex>,
    /// Messages of these kinds are not told.
    hidden: Vec<String>,
    /// What is written to the journal is told, too.
    writes: bool,
}

impl Runner {
    /// `cluster 4`, or `cluster 4 interval 8 status 4000`.
    fn new(words: &[&str]) -> Result<Runner, Stuck> {
        let [n, options @ ..] = words else { return Err(Stuck("cluster N [interval K] [status MS]".into())) };
        let n = number(n)?;
        let mut interval = 16;
        let mut status_ms = None;
        for option in options.chunks(2) {
            match option {
                ["interval", k] => interval = number(k)?,
                ["status", ms] => status_ms = Some(number(ms)?),
                _ => return Err(Stuck("cluster N [interval K] [status MS]".into())),
            }
        }
        let mut cluster = Cluster::with(n, |config| {
            config.checkpoint_interval = interval;
            config.timing.status_interval_ms = status_ms.unwrap_or(config.timing.status_interval_ms);
            config.ledger = ledger_led_by_its_views();
            config.cluster = ClusterId::new(config.network, config.ledger, config.first_digest());
        });
        // Long enough for the next submission to get a checkpoint flag.
        cluster.pass(1_000);
        let told = cluster.steps.len();
        let began = cluster.now;
        cluster.nodes.iter_mut().for_each(|node| node.sent.clear());
        let rules = Vec::new();
        let bodies = Bodies::default();
        let faulty = BTreeSet::new();
        Ok(Runner { cluster, began, rules, bodies, faulty, told, only: Vec::new(), hidden: Vec::new(), writes: false })
    }

    fn command(&mut self, words: &[&str]) -> Result<Vec<String>, Stuck> {
        let mut lines = Vec::new();
        match words {
            ["submit", origins @ ..] => {
                for origin in self.known(origins)? {
                    let envelope = self.cluster.envelope(origin);
                    self.cluster.input(origin, Input::Submit(envelope));
                }
            }
            ["deliver"] => self.cluster.run(),
            ["deliver", pattern @ ..] => self.deliver_only(Pattern::parse(pattern)?),
            ["lose", pattern @ ..] => self.rule(Fate::Lost, Pattern::parse(pattern)?),
            ["hold", pattern @ ..] => self.rule(Fate::Waits, Pattern::parse(pattern)?),
            ["allow", pattern @ ..] => self.rule(Fate::Arrives, Pattern::parse(pattern)?),
            ["cut", cut] => {
                Pattern::around(&nodes(cut)?).into_iter().for_each(|pattern| self.rule(Fate::Lost, pattern))
            }
            ["release"] => self.release(),
            ["heal"] => {
                self.release();
                self.cluster.heal();
            }
            ["pass", ms, "ms"] => self.cluster.pass(number(ms)?),
            ["disk", node, speed @ ("slow" | "fast")] => {
                let node = self.known(&[node])?[0];
                self.cluster.nodes[node].slow_disk = *speed == "slow";
            }
            ["write", node] => self.cluster.write_disk(self.known(&[node])?[0]),
            ["persist", node] => self.cluster.sync_disk(self.known(&[node])?[0]),
            ["stop", node] => self.cluster.stop_machine(self.known(&[node])?[0]),
            ["faulty", node] => {
                let node = self.known(&[node])?[0];
                self.cluster.nodes[node].replica = None;
                self.faulty.insert(node);
            }
            ["crash", node, rest @ ..] => self.crash(self.known(&[node])?[0], rest)?,
            ["restart", node] => lines.push(self.restart(self.known(&[node])?[0])),
            ["body", rest @ ..] => lines.push(notation::body(&self.bodies.define(&self.cluster, rest)?)),
            ["forge", from, "->", to, rest @ ..] => lines.push(self.forge(from, &nodes(to)?, rest)?),
            ["show", "all"] => {
                self.only.clear();
                self.hidden.clear();
            }
            ["hide", kinds] => self.hidden = kinds.split(',').map(ToString::to_string).collect(),
            ["show", "only", shown] => self.only = nodes(shown)?,
            ["show", "writes"] => self.writes = true,
            ["state"] => lines.extend(self.describe()),
            _ => return Err(Stuck("no such command".into())),
        }
        lines.extend(self.news());
        Ok(lines)
    }

    /// Nodes that there are.
    fn known(&self, words: &[&str]) -> Result<Vec<usize>, Stuck> {
        let all = words.iter().map(|word| number::<usize>(word));
        let all: Vec<usize> = all.collect::<Result<_, _>>()?;
        let known = all.iter().all(|node| *node < self.cluster.nodes.len());
        if known { Ok(all) } else { Err(Stuck("there is no such node".into())) }
    }

    fn rule(&mut self, fate: Fate, pattern: Pattern) {
        self.rules.push((fate, pattern));
        self.apply_rules();
    }

    fn release(&mut self) {
        self.rules.clear();
        self.apply_rules();
    }

    fn apply_rules(&mut self) {
        let rules = self.rules.clone();
        self.cluster.rule_by(move |from, to, message| fate(&rules, from, to, message));
    }

    /// Lets arrive what matches, whatever the rules say, and what follows from it waits with all the rest.
    fn deliver_only(&mut self, pattern: Pattern) {
        let allowed = [(Fate::Waits, Pattern::default()), (Fate::Arrives, pattern)];
        self.cluster.rule_by(move |from, to, message| fate(&allowed, from, to, message));
        self.cluster.run();
        self.apply_rules();
    }

    /// `crash 1 [after 3 outputs] [keeping all]`: without `keeping all` its disk forgets what it has not reported.
    fn crash(&mut self, node: usize, words: &[&str]) -> Result<(), Stuck> {
        let (words, keeps_all) = match words {
            [words @ .., "keeping", "all"] => (words, true),
            words => (words, false),
        };
        match words {
            [] => self.cluster.crash(node, keeps_all),
            ["after", outputs, "outputs" | "output"] => {
                self.cluster.nodes[node].crash_after = Some(number(outputs)?);
                self.cluster.crash_keeps_all = keeps_all;
            }
            _ => return Err(Stuck("crash NODE [after COUNT outputs] [keeping all]".into())),
        }
        Ok(())
    }

    /// Starts a node again; its links come back, as the shells on both ends learn.
    fn restart(&mut self, node: usize) -> String {
        let height = self.cluster.nodes[node].ledger.height();
        let records = self.cluster.nodes[node].records.len();
        let line = format!("{node} starts with s{height} executed and {records} records");
        self.cluster.start(node);
        for other in (0..self.cluster.nodes.len()).filter(|other| *other != node) {
            if self.cluster.nodes[other].replica.is_some() {
                self.cluster.input(other, Input::Reconnected { peer: node as u8 });
                self.cluster.input(node, Input::Reconnected { peer: other as u8 });
            }
        }
        line
    }

    /// A faulty node says something to some.
    fn forge(&mut self, from: &str, to: &[ReplicaIndex], words: &[&str]) -> Result<String, Stuck> {
        let node = self.known(&[from])?[0];
        let message = forge::message(&self.cluster, &self.bodies, node, words)?;
        if !self.faulty.contains(&node) {
            return Err(Stuck(format!("{node} is not faulty")));
        }
        let bytes = message.to_wire(self.cluster.nodes[node].config.membership.epoch);
        self.cluster.queue.extend(to.iter().map(|to| (node as u8, *to, bytes.clone())));
        self.cluster.nodes[node].sent.push((crate::To::All, message.clone()));
        let to: Vec<String> = to.iter().map(ToString::to_string).collect();
        Ok(format!("{node} -> {} {} (forged)", to.join(","), notation::message(&message)))
    }

    /// Where everyone is.
    fn describe(&self) -> Vec<String> {
        let nodes = self.cluster.nodes.iter().enumerate();
        nodes
            .map(|(index, node)| match &node.replica {
                None if self.faulty.contains(&index) => format!("{index} is faulty"),
                None => format!("{index} is down, s{} executed", node.ledger.height()),
                Some(replica) => {
                    let voting = if replica.is_voting() { "in" } else { "waits for" };
                    let view = replica.view();
                    let stable = replica.stable();
                    let height = node.ledger.height();
                    format!("{index} {voting} v{view} of {}, s{height} executed, s{stable} stable", replica.primary())
                }
            })
            .collect()
    }

    /// What has happened since it was last told.
    fn news(&mut self) -> Vec<String> {
        let mut lines = Vec::new();
        let mut tick = None;
        for step in &self.cluster.steps[self.told..] {
            if let Step::Tick(now) = step {
                tick = Some(now - self.began);
            } else if self.is_shown(step)
                && let Some(line) = notation::step(step)
            {
                lines.extend(tick.take().map(|at| format!("-- {at} ms")));
                match lines.last_mut().and_then(|last| notation::lost_too(last, &line)) {
                    Some(both) => *lines.last_mut().unwrap() = both,
                    None => lines.push(line),
                }
            }
        }
        self.told = self.cluster.steps.len();
        lines
    }

    fn is_shown(&self, step: &Step) -> bool {
        let shown = |node: usize| self.only.is_empty() || self.only.contains(&(node as u8));
        let told = |message: &Message| !self.hidden.iter().any(|hidden| hidden == notation::kind(message));
        match step {
            Step::Performed(node, Output::Send { message, .. }) => {
                shown(*node) && Message::from_wire(message).is_ok_and(|(_, message)| told(&message))
            }
            Step::Performed(node, Output::Persist { .. }) => {
                shown(*node) && (self.writes || self.cluster.nodes[*node].slow_disk)
            }
            Step::Performed(node, _) | Step::Crashed(node, ..) => shown(*node),
            Step::Lost(from, to, message) => {
                told(message)
                    && !self.hidden.iter().any(|hidden| hidden == "LOST")
                    && (shown(usize::from(*from)) || shown(usize::from(*to)))
            }
            Step::Tick(_) => true,
        }
    }

    /// What must never happen: two correct ledgers that differ, or a correct node that signs two digests for one place.
    fn broken_promise(&self) -> Option<String> {
        let correct = self.cluster.nodes.iter().enumerate().filter(|(index, _)| !self.faulty.contains(index));
        let correct: Vec<_> = correct.collect();
        let mut heads: BTreeMap<usize, (Digest, usize)> = BTreeMap::new();
        for (index, node) in &correct {
            for (at, block) in node.ledger.blocks().iter().enumerate() {
                let (head, other) = *heads.entry(at).or_insert((block.head, *index));
                if head != block.head {
                    return Some(format!("{other} and {index} have executed different bodies at s{}", at + 1));
                }
            }
        }
        for (index, node) in &correct {
            let mut votes: BTreeMap<(Kind, u64, u64), Digest> = BTreeMap::new();
            for (kind, view, sequence, digest) in node.sent.iter().filter_map(|(_, message)| signed_vote(message)) {
                if *votes.entry((kind, view, sequence)).or_insert(digest) != digest {
                    return Some(format!("{index} has signed two digests for {kind:?} v{view} s{sequence}"));
                }
            }
        }
        None
    }
}

/// The place and the digest that a message's own signature is over.
fn signed_vote(message: &Message) -> Option<(Kind, u64, u64, Digest)> {
    match message {
        Message::PrePrepare(it) => Some((Kind::PrePrepare, it.view, it.sequence, it.digest)),
        Message::Prepare(it) => Some((Kind::Prepare, it.view, it.sequence, it.digest)),
        _ => None,
    }
}

/// A ledger in which the primary of view v is replica v mod n, for four and for seven replicas.
pub(in crate::tests) fn ledger_led_by_its_views() -> LedgerId {
    let leads = |ledger: &LedgerId, n: usize| {
        let mut config = crate::simulator::Plan::from_seed(0, n).config(0);
        config.ledger = *ledger;
        config.primary(0) == 0
    };
    let mut all = (0..).map(|partition| LedgerId::new(LedgerId::SYSTEM.topic, partition));
    all.find(|ledger| leads(ledger, 4) && leads(ledger, 7)).unwrap_or(LedgerId::SYSTEM)
}
