//! Acts as a user who sends, replaces, deletes and erases files with `waybill file`, through any of the owner's nodes.

use super::{Activity, Workload, any_of};
use crate::command::{self, Echo};
use crate::kafka;
use crate::system::{Machine, elapsed, random};
use std::fs;
use std::sync::Arc;
use tokio::time::sleep;
use waybill_checker::files::{Action, Folder};

/// Makes the first change, and further ones until the workload is over. `brokers` are the owner's machines.
pub async fn begin(workload: Arc<Workload>, folder: Folder, brokers: Vec<&'static str>) {
    let index = workload.folders.lock().len();
    workload.folders.lock().push(folder);
    change(&workload, index, &brokers).await;
    workload.clone().spawn(async move {
        loop {
            sleep(random(|random| random.millis(2_000, 10_000))).await;
            if !workload.goes_on() {
                return;
            }
            change(&workload, index, &brokers).await;
        }
    });
}

/// A command that a fault interrupts is not repeated, so its outcome stays unknown.
async fn change(workload: &Workload, index: usize, brokers: &[&'static str]) {
    let owner = workload.folders.lock()[index].owner;
    let _writing = workload.enter(Activity::Writing, owner).await;
    let (change, words) = {
        let folder = &mut workload.folders.lock()[index];
        let now = elapsed();
        let change = random(|random| folder.begin_change(random, now));
        let path = format!("{}.upload", folder.topic);
        if let Action::Send(version) = change.action {
            fs::write(&path, folder.content(version)).expect("a file of the run");
        }
        (change, folder.command(change, &path))
    };
    let broker = any_of(brokers).expect("the owner has a node");
    let line = format!("{words} --retry-for 10 --bootstrap-server {broker}:{}", kafka::PORT);
    let clients = Machine::current().expect("the workload runs on a machine");
    let finished = command::spawn(clients, &line, Echo::Output).await.expect("the clients' machine does not crash");
    workload.folders.lock()[index].end_change(change, finished.is_success, elapsed());
}
