//! Writes messages, records and outputs in the scripts' notation, and parses the scripts' patterns.

use super::runner::Stuck;
use crate::ReplicaIndex;
use crate::io::{Event, Evidence, Output, To};
use crate::log::Content;
use crate::message::{Message, NewViewContent, Prepared, Status, ViewChangeContent};
use crate::record::Record;
use crate::tests::cluster::{Fate, Step};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use bytes::Bytes;
use waybill_types::{Body, Codec, Digest};

/// A digest by its first four figures; the null request by its name.
pub(super) fn digest(digest: &Digest) -> String {
    if *digest == Content::null().digest {
        return "null".to_string();
    }
    waybill_types::hex::encode(&digest.0[..2])
}

/// A body by its digest and what is in it: envelopes by origin and number, and the checkpoint flag.
pub(super) fn body(encoded: &Bytes) -> String {
    let name = digest(&Body::digest(encoded));
    if name == "null" {
        return name;
    }
    let Ok(body) = Body::from_bytes(encoded) else { return format!("{name} {{not a body}}") };
    let envelopes = body.envelopes.iter().map(|envelope| envelope_name(&envelope.header));
    let content: Vec<String> = envelopes.chain(body.checkpoint.then(|| "flag".to_string())).collect();
    format!("{name} {{{}}}", content.join(" "))
}

fn envelope_name(header: &waybill_types::envelope::EnvelopeHeader) -> String {
    format!("{}/{}", header.origin.0, header.number)
}

/// One message.
pub(super) fn message(message: &Message) -> String {
    let place = |view: u64, sequence: u64, of: &Digest| format!("v{view} s{sequence} {}", digest(of));
    match message {
        Message::Submit(envelope) => format!("SUBMIT {}", envelope_name(&envelope.header)),
        Message::Complain(envelope) => format!("COMPLAIN {}", envelope_name(&envelope.header)),
        Message::PrePrepare(it) => format!("PRE-PREPARE v{} s{} {}", it.view, it.sequence, body(&it.body)),
        Message::Prepare(it) => format!("PREPARE {}", place(it.view, it.sequence, &it.digest)),
        Message::Commit(it) => format!("COMMIT {}", place(it.view, it.sequence, &it.digest)),
        Message::Checkpoint(vote) => {
            format!("CHECKPOINT s{} {}", vote.checkpoint.height, digest(&vote.checkpoint.tree_root))
        }
        Message::ViewChange(it) => format!("VIEW-CHANGE v{} {}", it.view, claims(&it.content)),
        Message::NewView(it) => format!("NEW-VIEW v{} {}", it.view, opening(&it.content)),
        Message::Status(it) => status(it),
        Message::Fetch(it) => format!("FETCH s{} {}", it.sequence, digest(&it.digest)),
        Message::Body(it) => format!("BODY s{} {}", it.sequence, body(&it.body)),
        Message::Stable(certificate) => format!("STABLE s{}", certificate.checkpoint.height),
        Message::Reminder(it) => format!("REMINDER {}", place(it.view, it.sequence, &it.digest)),
        Message::Recall(_) => "RECALL".into(),
        Message::Recollection(it) => format!("RECOLLECTION v{}", it.view),
    }
}

/// The words by which a pattern names the kinds of messages.
pub(super) fn kind(message: &Message) -> &'static str {
    match message {
        Message::Submit(_) => "SUBMIT",
        Message::Complain(_) => "COMPLAIN",
        Message::PrePrepare(_) => "PRE-PREPARE",
        Message::Prepare(_) => "PREPARE",
        Message::Commit(_) => "COMMIT",
        Message::Checkpoint(_) => "CHECKPOINT",
        Message::ViewChange(_) => "VIEW-CHANGE",
        Message::NewView(_) => "NEW-VIEW",
        Message::Status(_) => "STATUS",
        Message::Fetch(_) => "FETCH",
        Message::Body(_) => "BODY",
        Message::Stable(_) => "STABLE",
        Message::Reminder(_) => "REMINDER",
        Message::Recall(_) => "RECALL",
        Message::Recollection(_) => "RECOLLECTION",
    }
}

fn place(message: &Message) -> (Option<u64>, Option<u64>) {
    match message {
        Message::PrePrepare(it) => (Some(it.view), Some(it.sequence)),
        Message::Prepare(it) => (Some(it.view), Some(it.sequence)),
        Message::Reminder(it) => (Some(it.view), Some(it.sequence)),
        Message::Commit(it) => (Some(it.view), Some(it.sequence)),
        Message::ViewChange(it) => (Some(it.view), None),
        Message::NewView(it) => (Some(it.view), None),
        Message::Checkpoint(it) => (None, Some(it.checkpoint.height)),
        Message::Stable(it) => (None, Some(it.checkpoint.height)),
        Message::Fetch(it) => (None, Some(it.sequence)),
        Message::Body(it) => (None, Some(it.sequence)),
        Message::Status(it) => (Some(it.view), None),
        Message::Recollection(it) => (Some(it.view), None),
        Message::Submit(_) | Message::Complain(_) | Message::Recall(_) => (None, None),
    }
}

fn certificate(prepared: &Prepared) -> String {
    format!("s{} v{} {}", prepared.sequence, prepared.view, digest(&prepared.digest))
}

fn claims(content: &Bytes) -> String {
    let Ok(ViewChangeContent { stable, prepared }) = ViewChangeContent::from_bytes(content) else {
        return "that does not decode".to_string();
    };
    let stable = stable.map_or(0, |certificate| certificate.checkpoint.height);
    let prepared: Vec<String> = prepared.iter().map(certificate).collect();
    format!("stable s{stable} prepared [{}]", prepared.join(", "))
}

fn opening(content: &Bytes) -> String {
    let Ok(NewViewContent { view_changes, proposals }) = NewViewContent::from_bytes(content) else {
        return "that does not decode".to_string();
    };
    let from: Vec<String> = view_changes.iter().map(|view_change| view_change.replica.to_string()).collect();
    let proposals = proposals.iter().map(|proposal| format!("s{} {}", proposal.sequence, digest(&proposal.digest)));
    format!("from {} proposes [{}]", from.join(","), proposals.collect::<Vec<_>>().join(", "))
}

fn status(it: &Status) -> String {
    let changing = if it.changing { " changing" } else { "" };
    let wish = if it.wish > it.view { format!(" wish v{}", it.wish) } else { String::new() };
    let slot = |state: &u8| match *state {
        Status::NOTHING => "nothing",
        Status::ACCEPTED => "accepted",
        Status::PREPARED => "prepared",
        _ => "decided",
    };
    let slots: Vec<&str> = it.slots.iter().map(slot).collect();
    format!("STATUS v{}{changing}{wish} stable s{} executed s{} [{}]", it.view, it.stable, it.executed, slots.join(" "))
}

/// A journal record.
pub(super) fn record(encoded: &Bytes) -> String {
    match Record::parse(encoded) {
        Ok((_, Record::Accepted(it))) => format!("ACCEPTED v{} s{} {}", it.view, it.sequence, body(&it.body)),
        Ok((_, Record::Learned(it))) => format!("LEARNED v{} s{} {}", it.view, it.sequence, body(&it.body)),
        Ok((_, Record::Prepared(it))) => format!("PREPARED {}", certificate(&it)),
        Ok((_, Record::ViewChange(it))) => format!("VIEW-CHANGE v{}", it.view),
        Ok((_, Record::NewView(it))) => format!("NEW-VIEW v{}", it.view),
        Ok((_, Record::Checkpoint(it))) => format!("CHECKPOINT s{}", it.checkpoint.height),
        Ok((_, Record::Stable(it))) => format!("STABLE s{}", it.certificate.checkpoint.height),
        Ok((_, Record::Boot(it))) if it.silent_until > 0 => {
            format!("BOOT, silent in v{} to s{}", it.view, it.silent_until)
        }
        Ok((_, Record::Boot(_))) => "BOOT".to_string(),
        Err(error) => format!("what cannot be read: {error}"),
    }
}

/// A step as a line of the log; none for a tick, which is written when something follows.
pub(super) fn step(step: &Step) -> Option<String> {
    Some(match step {
        Step::Performed(node, output) => format!("{node} {}", performed(output)),
        Step::Lost(from, to, lost) => format!("lost: {from} -> {to} {}", message(lost)),
        Step::Crashed(node, 0, 0) => format!("{node} crashes, nothing is lost"),
        Step::Crashed(node, records, blocks) => format!("{node} crashes, lost: {records} records, {blocks} blocks"),
        Step::Tick(_) => return None,
    })
}

/// One line for the same message lost to several, if both lines tell of that.
pub(super) fn lost_too(last: &str, next: &str) -> Option<String> {
    let split = |line: &'_ str| -> Option<(String, String, String)> {
        let (from, rest) = line.strip_prefix("lost: ")?.split_once(" -> ")?;
        let (to, message) = rest.split_once(' ')?;
        Some((from.to_string(), to.to_string(), message.to_string()))
    };
    let (from, to, message) = split(last)?;
    let (next_from, next_to, next_message) = split(next)?;
    let same = from == next_from && message == next_message;
    same.then(|| format!("lost: {from} -> {to},{next_to} {message}"))
}

fn performed(output: &Output) -> String {
    match output {
        Output::Persist { record: bytes, sync: false, .. } => format!("writes {}", record(bytes)),
        Output::Persist { record: bytes, .. } => format!("syncs {}", record(bytes)),
        Output::Sync(_) => "syncs what is written".to_string(),
        Output::Send { to, message: bytes } => {
            let to = match to {
                To::All => "all".to_string(),
                To::One(peer) => peer.to_string(),
            };
            let text = Message::from_wire(bytes).map(|(_, sent)| message(&sent));
            format!("-> {to} {}", text.unwrap_or_else(|error| error.to_string()))
        }
        Output::Execute { sequence, body: bytes, .. } => format!("executes s{sequence} {}", body(bytes)),
        Output::Stable(certificate) => format!("stable s{}", certificate.checkpoint.height),
        Output::NeedSync { certificate, executed, .. } => {
            format!("needs blocks s{} to s{}", executed + 1, certificate.checkpoint.height)
        }
        Output::Evidence(it) => evidence(it),
        Output::Diverged { certificate, .. } => format!("stops: it diverged at s{}", certificate.checkpoint.height),
        Output::Event(it) => event(it),
        // Nothing else happens within an epoch of replicas with good memories.
        other => format!("{other:?}"),
    }
}

fn evidence(it: &Evidence) -> String {
    let Evidence { replica, kind, view, sequence, first, second } = it;
    let first = digest(&first.0);
    let second = digest(&second.0);
    format!("evidence: {replica} signed {kind:?} v{view} s{sequence} {first} and {second}")
}

fn event(event: &Event) -> String {
    match event {
        Event::ViewWished { view, reason } => format!("wishes for v{view} ({reason:?})"),
        Event::ViewChangeStarted { view, reason } => format!("asks for v{view} ({reason:?})"),
        Event::ViewEntered { view, primary } => format!("enters v{view} of {primary}"),
        Event::ProposalRefused { sequence, why } => format!("refuses s{sequence}: {why}"),
        Event::PeerMisbehaved { peer, what } => format!("blames {peer}: {what}"),
        Event::SubmissionDropped { origin, number, why, .. } => format!("drops {}/{number}: {why}", origin.0),
        other => format!("{other:?}"),
    }
}

/// Which messages: `0,1 -> 2 COMMIT,PREPARE v0 s3`, every part of it optional, `*` for all nodes.
#[derive(Clone, Debug, Default)]
pub(super) struct Pattern {
    from: Option<Vec<ReplicaIndex>>,
    to: Option<Vec<ReplicaIndex>>,
    kinds: Vec<String>,
    view: Option<u64>,
    sequence: Option<u64>,
}

impl Pattern {
    pub(super) fn parse(words: &[&str]) -> Result<Pattern, Stuck> {
        let mut pattern = Pattern::default();
        let mut words = words;
        if let [from, "->", to, rest @ ..] = words {
            pattern.from = nodes_or_all(from)?;
            pattern.to = nodes_or_all(to)?;
            words = rest;
        }
        for word in words {
            match word.split_at(1) {
                ("v", view) => pattern.view = Some(number(view)?),
                ("s", sequence) => pattern.sequence = Some(number(sequence)?),
                _ => pattern.kinds = word.split(',').map(ToString::to_string).collect(),
            }
        }
        Ok(pattern)
    }

    /// All messages from these nodes, and all to them.
    pub(super) fn around(nodes: &[ReplicaIndex]) -> [Pattern; 2] {
        let from = Pattern { from: Some(nodes.to_vec()), ..Pattern::default() };
        [from, Pattern { to: Some(nodes.to_vec()), ..Pattern::default() }]
    }

    fn matches(&self, from: ReplicaIndex, to: ReplicaIndex, message: &Message) -> bool {
        let (view, sequence) = place(message);
        self.from.as_ref().is_none_or(|nodes| nodes.contains(&from))
            && self.to.as_ref().is_none_or(|nodes| nodes.contains(&to))
            && (self.kinds.is_empty() || self.kinds.iter().any(|wanted| wanted == kind(message)))
            && (self.view.is_none() || self.view == view)
            && (self.sequence.is_none() || self.sequence == sequence)
    }
}

/// What the last of the rules that match says; without one, the message arrives.
pub(super) fn fate(rules: &[(Fate, Pattern)], from: ReplicaIndex, to: ReplicaIndex, message: &Message) -> Fate {
    let last = rules.iter().rev().find(|(_, pattern)| pattern.matches(from, to, message));
    last.map_or(Fate::Arrives, |(fate, _)| *fate)
}

pub(super) fn number<T: core::str::FromStr>(word: &str) -> Result<T, Stuck> {
    word.parse().map_err(|_| Stuck(format!("{word} is no number")))
}

/// A number behind a letter: `v0`, `s3`.
pub(super) fn numbered(letter: &str, word: &str) -> Result<u64, Stuck> {
    number(word.strip_prefix(letter).ok_or_else(|| Stuck(format!("{word} does not begin with {letter}")))?)
}

pub(super) fn nodes(word: &str) -> Result<Vec<ReplicaIndex>, Stuck> {
    word.split(',').map(number).collect()
}

fn nodes_or_all(word: &str) -> Result<Option<Vec<ReplicaIndex>>, Stuck> {
    if word == "*" { Ok(None) } else { nodes(word).map(Some) }
}
