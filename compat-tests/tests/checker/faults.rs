//! Inflicts the faults of a round's plan.
//!
//! A fault lasts for its planned time whatever the nodes do, and ends only when all nodes are ready again.

use std::thread::{self, sleep};
use std::time::Duration;

use waybill_checker::lapses::Cause;
use waybill_checker::topics::{ACME, GLOBEX, Topic};
use waybill_compat_tests::librdkafka::{alter_topic, topic_setting};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire::set_read_acl;
use waybill_test_servers::s3;

use super::cluster::{Cluster, Server};
use super::plan::{Fault, Nodes, Store};
use super::workers;
use super::workload::{Workload, lock, now};

/// The age of a backup when it is needed.
const BACKUP_AGE: Duration = Duration::from_secs(6);

pub fn inflict(fault: &Fault, cluster: &mut Cluster<'_>, workload: &Workload<'_>) {
    let servers = cluster.servers.clone();
    let began_at = now();
    match *fault {
        Fault::Kill(ref nodes) => stop_for(cluster, workload, nodes, || workload.on_fault()),
        Fault::Pause(Nodes { site, ref slots }, lasts) => {
            slots.iter().for_each(|slot| cluster.process(site, *slot).hang());
            workload.on_fault();
            sleep(lasts);
            slots.iter().for_each(|slot| cluster.process(site, *slot).wake());
        }
        Fault::Absence(ref nodes, lasts, doomed) => stop_for(cluster, workload, nodes, || {
            workload.on_fault();
            workload.doom(doomed);
            sleep(lasts);
        }),
        Fault::LostDisks(Nodes { site, ref slots }) => {
            for slot in slots {
                workload.on_fault();
                cluster.replace(site, *slot, None);
            }
        }
        Fault::Restore { site } if cluster.plan.uses_backup_commands => {
            let _quiet = workload.pause_writers(site);
            cluster.back_up_by_command(site);
            sleep(BACKUP_AGE);
            cluster.restore(site);
            cluster.wait_until_ready();
        }
        Fault::Restore { site } => {
            // What was sent after the backup would be lost.
            let _quiet = workload.pause_writers(site);
            let is_disk = cluster.plan.sites[site].store == Store::Disk;
            if is_disk {
                cluster.take(site, 0).terminate();
                let backup = cluster.back_up(site, 0);
                cluster.spawn(site, 0);
                cluster.wait_until_ready();
                sleep(BACKUP_AGE);
                cluster.replace(site, 0, Some(backup));
            } else {
                // The store is newer than any backup, so it needs the newest keys.
                sleep(BACKUP_AGE / 2);
                cluster.process(site, 0).hang();
                let backup = cluster.back_up(site, 0);
                cluster.replace(site, 0, Some(backup));
            }
            // Copied files have no groups.
            if site == GLOBEX {
                lock(workload.log(workers::TOPIC)).groups[0].forget_confirmations();
            }
            if cluster.plan.topics.iter().any(|topic| topic.site == site && topic.is_ordered_by_owner) {
                cluster.take_over(site);
            }
        }
        Fault::Snapshot { site, slot } => {
            let snapshot = cluster.snapshot(site, slot);
            workload.on_fault();
            sleep(BACKUP_AGE);
            // What an only node has taken since the snapshot is safe once it is in a backup.
            let is_alone = cluster.nodes[site].len() == 1;
            let _quiet = is_alone.then(|| workload.pause_writers(site));
            if is_alone {
                cluster.back_up_by_command(site);
            }
            cluster.reset_and_recover(site, slot, &snapshot);
            cluster.wait_until_ready();
        }
        Fault::StoreFails { site, lasts, kills } => {
            match &servers[site] {
                Server::Bucket(bucket) => bucket.set_fault(Some(s3::Fault::Refuses(&["GET", "HEAD", "PUT", "DELETE"]))),
                Server::Database(postgres) => postgres.go_away(),
                Server::None => unreachable!("no plan has this"),
            }
            outage(cluster, workload, site, lasts, kills);
            match &servers[site] {
                Server::Bucket(bucket) => bucket.set_fault(None),
                Server::Database(postgres) => postgres.come_back(),
                Server::None => {}
            }
        }
        Fault::StoreStalls { site, lasts, kills } => match &servers[site] {
            Server::Bucket(bucket) => {
                bucket.set_fault(Some(s3::Fault::HoldsWrites));
                outage(cluster, workload, site, lasts, kills);
                bucket.set_fault(None);
            }
            Server::Database(postgres) => thread::scope(|scope| {
                let seconds = lasts.as_secs_f32();
                scope.spawn(move || {
                    postgres.run(&format!("LOCK waybill_payloads IN SHARE MODE; SELECT pg_sleep({seconds})"))
                });
                outage(cluster, workload, site, lasts, kills);
            }),
            Server::None => unreachable!("no plan has this"),
        },
        Fault::Revocation(topics, lasts) => {
            let acme = cluster.organisations.kafka(cluster.nodes[ACME][0]);
            for topic in topics {
                set_read_acl(&acme, "Org:globex", topic, false);
                lock(workload.log(topic)).confirm_revocation("globex");
            }
            sleep(lasts);
            for topic in topics {
                lock(workload.log(topic)).begin_grant("globex", now());
                set_read_acl(&acme, "Org:globex", topic, true);
            }
        }
        Fault::Decline(topics, lasts) => {
            let of_acme = cluster.plan.topics.iter().filter(|topic| topic.site == ACME);
            for topic in of_acme.filter(|topic| topics.is_empty() || topics.contains(&topic.name)) {
                lock(workload.log(topic.name)).declined_by.insert("globex");
            }
            respond(cluster, "decline", topics);
            sleep(lasts / 2);
            stop_for(cluster, workload, &Nodes { site: GLOBEX, slots: vec![0] }, || workload.on_fault());
            cluster.wait_until_ready();
            sleep(lasts / 2);
            respond(cluster, "accept", topics);
        }
        Fault::Reordering(name) => {
            let topic = cluster.plan.topics.iter().find(|topic| topic.name == name).expect("a topic of the plan");
            reorder(cluster, topic, !topic.is_ordered_by_owner);
            stop_for(cluster, workload, &Nodes { site: ACME, slots: vec![0] }, || workload.on_fault());
            cluster.wait_until_ready();
            reorder(cluster, topic, topic.is_ordered_by_owner);
        }
    }
    cluster.wait_until_ready();
    match *fault {
        Fault::LostDisks(Nodes { site, .. }) | Fault::Restore { site } | Fault::Snapshot { site, .. } => {
            workload.note_lapse(site, Cause::LostDisk, began_at)
        }
        Fault::StoreFails { site, .. } | Fault::StoreStalls { site, .. } => {
            workload.note_lapse(site, Cause::NoRoom, began_at)
        }
        _ => {}
    }
}

/// Globex's operator accepts or declines these topics of acme's, or all if there are none.
fn respond(cluster: &Cluster<'_>, verb: &str, topics: &[&str]) {
    let node = cluster.organisations.http(cluster.nodes[GLOBEX][0]);
    let run = |more: &[&str]| {
        let words = [&["partner", verb, "acme", "--node", &node], more].concat();
        eventually(&words.join(" "), LIMIT, || {
            cluster.organisations.try_waybill(&words).status.success().then_some(())
        });
    };
    if topics.is_empty() {
        run(&[]);
    }
    topics.iter().for_each(|topic| run(&["--topic", topic]));
}

fn reorder(cluster: &Cluster<'_>, topic: &Topic, is_ordered_by_owner: bool) {
    let organisations = cluster.organisations;
    let ordering = if is_ordered_by_owner { "owner" } else { "network" };
    let acme = organisations.kafka(cluster.nodes[ACME][0]);
    let at_globex = organisations.http(cluster.nodes[GLOBEX][0]);
    let settings = Topic { is_ordered_by_owner: false, ..topic.clone() }.settings();
    let settings = [&settings[..], &[("waybill.ordering", ordering)]].concat();
    eventually("the ordering is changed", LIMIT, || {
        if is_ordered_by_owner {
            organisations.try_waybill(&["access", "consent", &format!("acme.{}", topic.name), "--node", &at_globex]);
        }
        alter_topic(&acme, topic.name, &settings);
        topic_setting(&acme, topic.name, "waybill.ordering").filter(|now| now == ordering)
    });
}

fn stop_for(
    cluster: &mut Cluster<'_>,
    workload: &Workload<'_>,
    Nodes { site, slots }: &Nodes,
    meanwhile: impl FnOnce(),
) {
    for slot in slots {
        let since = now();
        cluster.take(*site, *slot).kill();
        workload.note_lapse(*site, Cause::Crash, since);
    }
    meanwhile();
    slots.iter().for_each(|slot| cluster.spawn(*site, *slot));
}

fn outage(cluster: &mut Cluster<'_>, workload: &Workload<'_>, site: usize, lasts: Duration, kills: Option<usize>) {
    workload.on_fault();
    sleep(lasts / 2);
    stop_for(cluster, workload, &Nodes { site, slots: kills.into_iter().collect() }, || {});
    sleep(lasts / 2);
}
