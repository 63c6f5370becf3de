//! Writes the configuration tables of a route's source and sink.
//!
//! Each of the two has a folder on its file share that is named after the topic.

use std::path::Path;
use std::time::Duration;

use waybill_checker::folders::{OnExisting, Sender};

use super::plan::Route;

/// How long writers stall: enough for a source that does not wait to deliver their half files.
pub const STALL: Duration = Duration::from_millis(3500);
const SETTLE_MS: u64 = 500;
/// Well beyond a stall, since a source promises nothing about an unseen writer that pauses for longer.
const WATCH_MS: u64 = 10_000;

pub fn source(route: &Route, share: &Path) -> String {
    let topic = route.topic;
    let share = share.display();
    let mut lines = vec![
        format!("topic = '{topic}'"),
        format!("path = '{share}/{topic}/out'"),
        format!("settle.ms = {SETTLE_MS}"),
        "scan.ms = 500".into(),
        "trigger = ['*.ack']".into(),
    ];
    match route.sender {
        Sender::Command => return String::new(),
        Sender::Keep => {}
        Sender::Copy => lines.push("copy = true".into()),
        Sender::Move => lines.extend(["after.delivery = 'move'".into(), format!("move.to = '{share}/{topic}/sent'")]),
        Sender::Delete => lines.push("after.delivery = 'delete'".into()),
    }
    if route.removes_originals() {
        lines.extend(["resend = true".into(), format!("watch.ms = {WATCH_MS}")]);
    }
    format!("\n[[source]]\n{}\n", lines.join("\n"))
}

pub fn sink(route: &Route, share: &Path) -> String {
    let topic = route.topic;
    let share = share.display();
    let mut lines =
        vec![format!("topic = 'acme.{topic}'"), format!("path = '{share}/{topic}/in'"), "trigger = ['*.ack']".into()];
    match route.on_existing {
        OnExisting::Unset => {}
        OnExisting::Replace => lines.push("on.existing = 'replace'".into()),
        OnExisting::Wait => lines.push("on.existing = 'wait'".into()),
        OnExisting::Number => lines.push("on.existing = 'number'".into()),
    }
    if route.names_mount {
        lines.push(format!("mount = '{share}'"));
    }
    if route.has_temp_dir {
        lines.push(format!("temp.dir = '{share}/{topic}/temp'"));
    }
    format!("\n[[sink]]\n{}\n", lines.join("\n"))
}
