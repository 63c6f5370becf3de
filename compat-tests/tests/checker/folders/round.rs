//! Runs the phases of a plan.
//!
//! Nothing waits for deliveries between phases, so each fault also hits the files that the previous fault has delayed.

use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use waybill_checker::finding::Finding;
use waybill_checker::folders::Sender;
use waybill_compat_tests::command;
use waybill_compat_tests::share::Mount;
use waybill_compat_tests::wait::{LIMIT, eventually};

use super::importer::Importer;
use super::plan::{Fault, Habit, Phase, Plan};
use super::sites::{self, Site};
use super::verdict::Verdict;
use super::writer::Writer;
use crate::checker::Report;

/// About how long a node needs to notice that its share is back.
const AT_WORK_AGAIN: Duration = Duration::from_secs(1);

pub fn run(seed: u64, mount: Mount, report: &mut Report) {
    command::require(&["rsync", "--version"], "rsync");
    let started = Instant::now();
    let Plan { routes, phases } = Plan::new(seed);
    routes.iter().for_each(|route| println!("round {seed}: {route:?}"));
    let (acme, globex) = sites::start(&routes, mount);
    let importers: Vec<_> = routes.iter().map(|route| Importer::start(route, &globex)).collect();
    let mut writers: Vec<_> =
        routes.iter().zip(seed << 8..).map(|(route, seed)| Writer::new(route, &acme, mount, seed)).collect();

    // A sink can only remember a mount that it has seen.
    writers.iter_mut().for_each(|writer| writer.follow(Habit::Single));
    for (route, importer) in routes.iter().zip(&importers) {
        eventually(&format!("{}: a first file arrives", route.topic), LIMIT, || importer.collect().pop());
    }

    for phase in &phases {
        println!("round {seed}, {:.0?}: {:?}, {:?}", started.elapsed(), phase.fault, phase.habits);
        run_phase(phase, &mut writers, &importers, &acme, &globex);
    }

    // Whatever a fault has made a node send again comes before these.
    writers.iter_mut().for_each(|writer| writer.follow(Habit::Single));
    println!("round {seed}, {:.0?}: the faults are over", started.elapsed());
    let Verdict { transfers, findings } = Verdict::reach(&writers, &importers, &acme, &globex);

    println!("round {seed}, {:.0?}: {} findings", started.elapsed(), findings.len());
    findings.iter().for_each(|Finding { kind, detail }| println!("round {seed}: {kind:?}: {detail}"));
    report.findings.extend(findings.into_iter().map(|finding| (seed, finding)));
    for transfer in transfers {
        report.count("files finished".into(), transfer.versions.len());
        report.count("files imported".into(), transfer.imports.len());
        transfer.alerts.iter().for_each(|(kind, count)| report.count(format!("alerts: {kind}"), *count));
    }
}

fn run_phase(phase: &Phase, writers: &mut [Writer], importers: &[Importer], acme: &Site, globex: &Site) {
    match phase.fault {
        Fault::None => write(phase, writers, || ()),
        Fault::KillSender(pauses) => write(phase, writers, || kill_after(&pauses, acme)),
        Fault::KillPartner(pauses) => write(phase, writers, || kill_after(&pauses, globex)),
        Fault::UnsteadySink(pauses) => write(phase, writers, || break_off_after(&pauses, globex)),
        Fault::ReplacedSink => write(phase, writers, || {
            sleep(AT_WORK_AGAIN);
            globex.share.unmount_when_idle();
            Importer::pause_all(importers, || globex.share.disk.replace());
            globex.share.mount();
        }),
        Fault::UnsteadySource(pauses) => {
            write(phase, writers, || ());
            let at_sources = writers.iter_mut().filter(|writer| writer.route.sender != Sender::Command);
            at_sources.for_each(|writer| writer.follow(Habit::Backlog));
            break_off_after(&pauses, acme);
        }
        Fault::AbsentPartner => {
            globex.machine().kill();
            let finished_before: Vec<_> = writers.iter().map(|writer| writer.versions.len()).collect();
            write(phase, writers, || ());
            writers.iter_mut().zip(finished_before).for_each(|(writer, first)| writer.note_early_removals(first));
            globex.machine().start();
        }
        Fault::FullSink => {
            globex.share.disk.fill();
            write(phase, writers, || ());
            globex.share.disk.make_room();
        }
        Fault::UnmountedSink { restarts } => {
            globex.share.unmount();
            if restarts {
                globex.kill_and_start();
            }
            write(phase, writers, || ());
            globex.share.mount();
        }
    }
}

/// Lets all writers follow their habits, side by side.
fn write(phase: &Phase, writers: &mut [Writer], meanwhile: impl FnOnce()) {
    thread::scope(|scope| {
        for (writer, habits) in writers.iter_mut().zip(&phase.habits) {
            scope.spawn(move || habits.iter().for_each(|habit| writer.follow(*habit)));
        }
        meanwhile();
    });
}

fn kill_after(pauses: &[Duration], site: &Site) {
    for pause in pauses {
        sleep(*pause);
        site.kill_and_start();
    }
}

fn break_off_after(pauses: &[Duration], site: &Site) {
    for (index, pause) in pauses.iter().enumerate() {
        if index % 2 == 0 {
            site.kill_and_start();
        }
        sleep(*pause);
        site.share.unmount();
        site.share.mount();
        sleep(AT_WORK_AGAIN);
    }
}
