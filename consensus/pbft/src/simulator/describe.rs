//! Describes each transition in one line, for a run's trace.

use crate::io::Input;
use crate::message::Message;

pub(super) fn describe(input: &Input) -> String {
    match input {
        Input::Message { from, bytes } => match Message::from_wire(bytes) {
            Ok((epoch, message)) => format!("{from}: e{epoch} {}", describe_message(&message)),
            Err(error) => format!("{from}: {error}"),
        },
        Input::Submit(envelope) => format!("submit {}/{}", envelope.header.incarnation, envelope.header.number),
        Input::Executed { sequence, checkpoint, ends_epoch } => {
            let checkpoint = if checkpoint.is_some() { ", a checkpoint" } else { "" };
            let end = if *ends_epoch { ", the epoch's last" } else { "" };
            format!("executed {sequence}{checkpoint}{end}")
        }
        Input::Synced { executed, certificate, .. } => {
            format!("synced {executed} by {}", certificate.checkpoint.height)
        }
        other => format!("{other:?}"),
    }
}

pub(super) fn describe_message(message: &Message) -> String {
    match message {
        Message::Submit(it) => {
            format!("submit {}/{}/{}", it.header.origin, it.header.incarnation, it.header.number)
        }
        Message::Complain(it) => {
            format!("complain {}/{}/{}", it.header.origin, it.header.incarnation, it.header.number)
        }
        Message::PrePrepare(it) => format!("pre-prepare v{} s{} {:?}", it.view, it.sequence, it.digest),
        Message::Prepare(it) => format!("prepare v{} s{} {:?}", it.view, it.sequence, it.digest),
        Message::Commit(it) => format!("commit v{} s{} {:?}", it.view, it.sequence, it.digest),
        Message::Checkpoint(it) => format!("checkpoint {}", it.checkpoint.height),
        Message::ViewChange(it) => format!("view-change v{} of {}", it.view, it.replica),
        Message::NewView(it) => format!("new-view v{}", it.view),
        Message::Status(it) => format!("status {it:?}"),
        Message::Fetch(it) => format!("fetch s{} {:?}", it.sequence, it.digest),
        Message::Body(it) => format!("body s{}", it.sequence),
        Message::Stable(it) => format!("stable {}", it.checkpoint.height),
        Message::Reminder(it) => format!("reminder v{} s{} {:?}", it.view, it.sequence, it.digest),
        Message::Recall(number) => format!("recall {number}"),
        Message::Recollection(it) => format!("recollection {} v{} s{}", it.number, it.view, it.proposed),
    }
}
