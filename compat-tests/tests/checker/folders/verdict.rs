//! Gathers the facts for a round's verdict, and looks for files where none should be.

use std::collections::BTreeMap;
use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::Value;
use waybill_checker::finding::{Finding, Kind};
use waybill_checker::folders::Transfer;
use waybill_compat_tests::disk;
use waybill_compat_tests::wait::LIMIT;

use super::importer::Importer;
use super::plan::Route;
use super::sites::Site;
use super::writer::Writer;

pub struct Verdict {
    pub transfers: Vec<Transfer>,
    pub findings: Vec<Finding>,
}

impl Verdict {
    /// Gives the nodes time to catch up, and ends with the sinks' share unmounted. Any finding keeps the logs.
    pub fn reach(writers: &[Writer], importers: &[Importer], acme: &Site, globex: &Site) -> Self {
        let started = Instant::now();
        let mut verdict = Verdict::at_present(writers, importers, acme, globex);
        while !verdict.findings.is_empty() && started.elapsed() < LIMIT {
            sleep(Duration::from_secs(1));
            verdict = Verdict::at_present(writers, importers, acme, globex);
        }

        globex.share.unmount();
        for path in disk::files(&globex.share.mount_point) {
            verdict.findings.push(Kind::Misplaced.at(format!("{} is below the mount point", path.display())));
        }
        for site in [acme, globex] {
            let log = fs::read_to_string(site.machine().path("node.log")).unwrap();
            let panics = log.lines().filter(|line| line.contains("panicked"));
            verdict.findings.extend(panics.map(|line| Kind::Panic.at(line)));
        }

        if !verdict.findings.is_empty() {
            for site in [acme, globex] {
                alerts_of(site).iter().for_each(|alert| println!("{alert}"));
                site.machine().harness().keep_logs();
            }
        }
        verdict
    }

    fn at_present(writers: &[Writer], importers: &[Importer], acme: &Site, globex: &Site) -> Self {
        let alerts = [alerts_of(acme), alerts_of(globex)].concat();
        let mut verdict = Verdict { transfers: Vec::new(), findings: Vec::new() };
        for (writer, importer) in writers.iter().zip(importers) {
            let route = writer.route;
            let originals = ["out", "sent"].into_iter().flat_map(|name| disk::files(&acme.folder(route, name)));
            let transfer = Transfer {
                topic: route.topic.into(),
                sender: route.sender,
                on_existing: route.on_existing,
                versions: writer.versions.clone(),
                imports: importer.collect(),
                // The source may be moving them.
                originals: originals.filter_map(|path| fs::read(path).ok()).collect(),
                alerts: count_alerts(&alerts, route),
            };
            verdict.findings.extend(transfer.judge());
            verdict.findings.extend(leftovers(route, acme, globex));
            verdict.transfers.push(transfer);
        }
        verdict
    }
}

/// The failed checks, without the detector's alerts.
fn alerts_of(site: &Site) -> Vec<Value> {
    // The command has the token that an installed node asks for.
    let listed = site.machine().run("alerts --json").expect_success("alerts").text();
    let mut alerts = Vec::from_iter(listed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()));
    alerts.retain(|alert| alert["kind"] != "unusual");
    alerts
}

fn count_alerts(alerts: &[Value], route: &Route) -> BTreeMap<String, usize> {
    let full_name = format!("acme.{}", route.topic);
    let mut counts = BTreeMap::new();
    for alert in alerts.iter().filter(|alert| alert["topic"] == route.topic || alert["topic"] == full_name) {
        let kind = alert["kind"].as_str().unwrap().to_owned();
        *counts.entry(kind).or_default() += alert["count"].as_u64().unwrap() as usize;
    }
    counts
}

/// A sink's temporary files, and originals that a source should have moved or deleted.
fn leftovers(route: &Route, acme: &Site, globex: &Site) -> Vec<Finding> {
    let mut folders = vec![globex.folder(route, "in"), globex.folder(route, "temp")];
    if route.removes_originals() {
        folders.push(acme.folder(route, "out"));
    }
    let files = folders.iter().flat_map(|folder| disk::files(folder));
    files.map(|path| Kind::Stuck.at(format!("{} is left over", path.display()))).collect()
}
