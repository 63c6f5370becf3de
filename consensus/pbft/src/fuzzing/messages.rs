//! Fuzzes the encoding of a message, and of the values that are encoded inside it.

use crate::message::{
    CheckpointVote, Commit, Fetch, FetchedBody, Message, NewView, NewViewContent, PrePrepare, Prepare, Prepared,
    Proposal, Recollection, Reminder, Status, ViewChange, ViewChangeContent,
};
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use waybill_types::fuzzing::{
    DECODER_MEMORY_BYTES, Target, canonical, sample_certificate, sample_entries, sample_envelope,
};
use waybill_types::{Body, Codec, Digest, Epoch, Signature};

/// A message as it comes from a link.
pub(super) const MESSAGES: Target =
    Target { name: "pbft_messages", run: run_message, seeds: message_seeds, memory_bytes: DECODER_MEMORY_BYTES };

fn run_message(input: &[u8]) -> bool {
    let Some((epoch, message)) = canonical::<(Epoch, Message)>(input) else { return false };
    assert_eq!(message.to_wire(epoch), input, "one message has one encoding");
    match message {
        Message::PrePrepare(PrePrepare { body, .. }) | Message::Body(FetchedBody { body, .. }) => {
            canonical::<Body>(&body).is_some()
        }
        Message::ViewChange(ViewChange { content, .. }) => canonical::<ViewChangeContent>(&content).is_some(),
        Message::NewView(NewView { content, .. }) => canonical::<NewViewContent>(&content).is_some_and(|content| {
            let mut view_changes = content.view_changes.iter();
            view_changes.all(|view_change| canonical::<ViewChangeContent>(&view_change.content).is_some())
        }),
        _ => true,
    }
}

fn message_seeds() -> Vec<Vec<u8>> {
    let digest = Digest([7; 32]);
    let signature = Signature([8; 64]);
    let certificate = sample_certificate();
    let envelope = sample_envelope(sample_entries());
    let body =
        Body { proposed_time_ms: 9, checkpoint: true, config: None, envelopes: vec![envelope.clone()] }.to_bytes();
    let prepares = vec![(0, signature), (3, signature)];
    let prepared = Prepared { view: 1, sequence: 2, digest, proposal: signature, prepares };
    let stable = Some(certificate.clone());
    let recollection =
        Recollection { number: 6, view: 1, changing: false, proposed: 2, stable, prepared: vec![prepared.clone()] };
    let content = ViewChangeContent { stable: Some(certificate.clone()), prepared: vec![prepared] }.to_bytes();
    let view_change = ViewChange { replica: 2, view: 3, content, signature };
    let proposals = vec![Proposal { sequence: 5, digest, signature }];
    let content = NewViewContent { view_changes: vec![view_change.clone()], proposals }.to_bytes();
    let messages = vec![
        Message::Submit(envelope.clone()),
        Message::Complain(envelope),
        Message::PrePrepare(PrePrepare { view: 1, sequence: 2, digest, signature, body: body.clone() }),
        Message::Prepare(Prepare { view: 1, sequence: 2, digest, proposal: signature, signature }),
        Message::Commit(Commit { view: 1, sequence: 2, digest }),
        Message::Checkpoint(CheckpointVote { checkpoint: certificate.checkpoint.clone(), signature }),
        Message::ViewChange(view_change),
        Message::NewView(NewView { view: 3, content, signature }),
        Message::Status(Status {
            view: 1,
            changing: true,
            wish: 2,
            stable: 3,
            executed: 4,
            slots: Bytes::from_static(&[Status::DECIDED, Status::PREPARED, Status::ACCEPTED, Status::NOTHING]),
        }),
        Message::Fetch(Fetch { sequence: 2, digest }),
        Message::Body(FetchedBody { sequence: 2, body }),
        Message::Stable(certificate),
        Message::Reminder(Reminder { view: 1, sequence: 2, digest, signature }),
        Message::Recall(6),
        Message::Recollection(recollection),
    ];
    messages.iter().map(|message| message.to_wire(1).to_vec()).collect()
}
