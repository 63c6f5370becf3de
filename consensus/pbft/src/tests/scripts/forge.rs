//! Builds a faulty node's messages from a short notation. They can only be signed with its own key.

use super::notation::{nodes, numbered};
use super::runner::Stuck;
use crate::log::Content;
use crate::message::{
    Commit, Message, NewView, NewViewContent, PrePrepare, Prepare, Prepared, Proposal, Status, ViewChange,
    ViewChangeContent,
};
use crate::record::Record;
use crate::tests::cluster::{Cluster, NOW_MS, envelope};
use crate::tests::normal::signed;
use crate::vote::Kind;
use crate::{Sequence, View};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use bytes::Bytes;
use waybill_types::{Body, Codec, Digest, Signature};

/// Bodies that a script has given names.
#[derive(Default)]
pub(super) struct Bodies(BTreeMap<String, Bytes>);

impl Bodies {
    /// `A = 1/0 2/0 flag`: envelopes by origin and number, and perhaps the checkpoint flag.
    pub(super) fn define(&mut self, cluster: &Cluster, words: &[&str]) -> Result<Bytes, Stuck> {
        let [name, "=", content @ ..] = words else { return Err(Stuck("body NAME = ORIGIN/NUMBER ... [flag]".into())) };
        let mut body = Body { proposed_time_ms: NOW_MS, ..Body::default() };
        for word in content {
            match word.split_once('/') {
                Some((origin, number)) => {
                    let origin: usize = super::notation::number(origin)?;
                    let node = cluster.nodes.get(origin).ok_or_else(|| Stuck(format!("no node {origin}")))?;
                    let number = super::notation::number(number)?;
                    body.envelopes.push(envelope(&node.config, &node.keys, origin as u32, number));
                }
                None if *word == "flag" => body.checkpoint = true,
                None => return Err(Stuck(format!("{word} is no part of a body"))),
            }
        }
        let bytes = body.to_bytes();
        self.0.insert(name.to_string(), bytes.clone());
        Ok(bytes)
    }

    fn named(&self, name: &str) -> Result<Bytes, Stuck> {
        if name == "null" {
            return Ok(Content::null().bytes);
        }
        self.0.get(name).cloned().ok_or_else(|| Stuck(format!("no body is named {name}")))
    }
}

/// A message of node `from`, as the words say.
pub(super) fn message(cluster: &Cluster, bodies: &Bodies, from: usize, words: &[&str]) -> Result<Message, Stuck> {
    let vote = |view: &str, sequence: &str, name: &str| -> Result<(View, Sequence, Bytes, Digest), Stuck> {
        let body = bodies.named(name)?;
        let digest = Body::digest(&body);
        Ok((numbered("v", view)?, numbered("s", sequence)?, body, digest))
    };
    match words {
        ["PRE-PREPARE", view, sequence, name] => {
            let (view, sequence, body, digest) = vote(view, sequence, name)?;
            let signature = signed(cluster, from, Kind::PrePrepare, view, sequence, &digest);
            Ok(Message::PrePrepare(PrePrepare { view, sequence, digest, signature, body }))
        }
        ["PREPARE", view, sequence, name] => {
            let (view, sequence, _, digest) = vote(view, sequence, name)?;
            let proposal = proposed(cluster, view, sequence, &digest);
            let signature = signed(cluster, from, Kind::Prepare, view, sequence, &digest);
            Ok(Message::Prepare(Prepare { view, sequence, digest, proposal, signature }))
        }
        ["COMMIT", view, sequence, name] => {
            let (view, sequence, _, digest) = vote(view, sequence, name)?;
            Ok(Message::Commit(Commit { view, sequence, digest }))
        }
        ["STATUS", view, "wish", wish] => {
            let view = numbered("v", view)?;
            let wish = numbered("v", wish)?;
            let slots = Bytes::new();
            Ok(Message::Status(Status { view, changing: false, wish, stable: 0, executed: 0, slots }))
        }
        ["VIEW-CHANGE", view, "with", certificates @ ..] => {
            let view = numbered("v", view)?;
            let prepared = certificates.iter().map(|word| certificate(cluster, from, word));
            let stable = cluster.nodes[from].stable.clone();
            let content = ViewChangeContent { stable, prepared: prepared.collect::<Result<_, _>>()? }.to_bytes();
            let signature = signed(cluster, from, Kind::ViewChange, view, 0, &ViewChange::digest(&content));
            Ok(Message::ViewChange(ViewChange { replica: from as u8, view, content, signature }))
        }
        ["NEW-VIEW", view, "from", replicas, "proposing", proposals @ ..] => {
            let view = numbered("v", view)?;
            let view_changes = nodes(replicas)?.into_iter().map(|replica| asked(cluster, replica, view));
            let view_changes = view_changes.collect::<Result<_, _>>()?;
            let mut proposed = Vec::new();
            for pair in proposals.chunks(2) {
                let [sequence, name] = pair else { return Err(Stuck("a sequence without a body".into())) };
                let sequence = numbered("s", sequence)?;
                let digest = Body::digest(&bodies.named(name)?);
                let signature = signed(cluster, from, Kind::PrePrepare, view, sequence, &digest);
                proposed.push(Proposal { sequence, digest, signature });
            }
            let content = NewViewContent { view_changes, proposals: proposed }.to_bytes();
            let signature = signed(cluster, from, Kind::NewView, view, 0, &NewView::digest(&content));
            Ok(Message::NewView(NewView { view, content, signature }))
        }
        _ => Err(Stuck(format!("cannot forge {}", words.join(" ")))),
    }
}

/// A faulty node's own real certificate of a sequence: the newest that it has written down.
fn certificate(cluster: &Cluster, from: usize, word: &str) -> Result<Prepared, Stuck> {
    let sequence = numbered("s", word)?;
    let records = cluster.nodes[from].records.iter().rev();
    let mut prepared = records.filter_map(|record| match Record::parse(record) {
        Ok((_, Record::Prepared(prepared))) if prepared.sequence == sequence => Some(prepared),
        _ => None,
    });
    prepared.next().ok_or_else(|| Stuck(format!("{from} has no certificate of s{sequence}")))
}

/// Everything that was said so far, and by whom.
fn said(cluster: &Cluster) -> impl Iterator<Item = &Message> {
    cluster.nodes.iter().flat_map(|node| &node.sent).map(|(_, message)| message)
}

/// The view change that a replica has really sent.
fn asked(cluster: &Cluster, replica: u8, view: View) -> Result<ViewChange, Stuck> {
    let mut all = said(cluster).filter_map(|message| match message {
        Message::ViewChange(it) if it.replica == replica && it.view == view => Some(it.clone()),
        _ => None,
    });
    all.next().ok_or_else(|| Stuck(format!("{replica} has not asked for v{view}")))
}

/// The primary's signature on a proposal, if it has made it.
fn proposed(cluster: &Cluster, view: View, sequence: Sequence, digest: &Digest) -> Signature {
    let mut all = said(cluster).filter_map(|message| match message {
        Message::PrePrepare(it) if (it.view, it.sequence, it.digest) == (view, sequence, *digest) => Some(it.signature),
        _ => None,
    });
    all.next().unwrap_or(Signature([0; 64]))
}
