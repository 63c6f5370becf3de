//! Sends and changes files through `waybill file` while the round's faults run.
//!
//! Some of the commands are killed halfway, and only some of those are repeated.

use std::fs;
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use waybill_checker::Random;
use waybill_checker::files::{Action, Folder};
use waybill_compat_tests::binary;
use waybill_compat_tests::harness::Harness;

use super::plan::Plan;
use super::workload::{lock, now};

/// How long a command may take before it is killed.
const PATIENCE: Duration = Duration::from_secs(20);
/// One version in so many has three chunks, and its command is killed early.
const LARGE_EVERY: usize = 4;

/// The topics of files. Each has the site, the sealing and the ordering of one of the plan's topics.
pub fn all(plan: &Plan) -> Vec<Folder> {
    let folder = |(topic, like)| {
        let like = plan.topics.iter().find(|topic| topic.name == like).expect("a topic of the plan");
        Folder::new(topic, like, plan.sites[like.site].name, vec![plan.sites[1 - like.site].name], LARGE_EVERY)
    };
    [("scans", "orders"), ("sealed-scans", "secrets"), ("answers", "replies")].map(folder).into()
}

/// Sends, deletes or erases one name through a broker. A file that is sent is written to `scratch` first.
pub fn change(folder: &Mutex<Folder>, random: &mut Random, broker: &str, scratch: &Path) {
    let change = lock(folder).begin_change(random, now());
    let path = scratch.join(lock(folder).topic);
    let words = lock(folder).command(change, path.to_str().expect("a path without odd bytes"));
    let attempt = |limit| {
        let mut command = binary::command(&Vec::from_iter(words.split(' ').chain(["--bootstrap-server", broker])));
        let mut running = Harness::new().start("file.log", &mut command);
        let is_acknowledged = running.status_within(limit).is_some_and(|status| status.success());
        drop(running);
        lock(folder).end_change(change, is_acknowledged, now());
        is_acknowledged
    };
    let Action::Send(version) = change.action else {
        attempt(PATIENCE);
        return;
    };
    fs::write(&path, lock(folder).content(version)).expect("a file of ours");
    let limit = if lock(folder).is_large(version) { random.millis(30, 400) } else { PATIENCE };
    if !attempt(limit) && random.below(3) > 0 {
        attempt(PATIENCE);
    }
}
