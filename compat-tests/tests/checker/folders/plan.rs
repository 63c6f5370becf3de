//! Derives a round of sources and sinks from a seed.
//!
//! Every round has every kind of sender, sink, habit and fault. The seed decides how they are combined.

use std::time::Duration;

use waybill_checker::Random;
use waybill_checker::folders::{OnExisting, Sender};

pub struct Plan {
    pub routes: Vec<Route>,
    pub phases: Vec<Phase>,
}

/// A topic, with one writer and one importer.
#[derive(Debug)]
pub struct Route {
    pub topic: &'static str,
    pub sender: Sender,
    pub on_existing: OnExisting,
    pub is_sealed: bool,
    /// Whether the writer runs on the file server, and so behind the mount.
    pub writes_at_server: bool,
    /// Whether the sink is told its mount point. Otherwise it has to remember it.
    pub names_mount: bool,
    /// Whether the sink has its temporary files elsewhere. The importer then takes every file that it sees.
    pub has_temp_dir: bool,
    pub import_every: Duration,
}

/// A fault, and what each route's writer does meanwhile.
pub struct Phase {
    pub fault: Fault,
    pub habits: Vec<Vec<Habit>>,
}

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    None,
    /// SIGKILL and a new start, after each of these times.
    KillSender([Duration; 2]),
    KillPartner([Duration; 2]),
    AbsentPartner,
    FullSink,
    UnmountedSink {
        restarts: bool,
    },
    /// Another file system with the same files takes the place of the sink's share, while the node runs.
    ReplacedSink,
    /// The share breaks off and comes back after each of these times, and every other time the node has just been
    /// killed and started.
    UnsteadySink([Duration; 12]),
    /// The same at the sender, once the writers have finished.
    UnsteadySource([Duration; 6]),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Habit {
    /// Drops one file.
    Single,
    /// Drops small files in quick succession.
    Burst,
    /// Drops small files for several seconds, so that the sink is always at work.
    Stream,
    /// Drops enough small files at once to keep the source at work.
    Backlog,
    /// Pauses with its file open, while another file is finished.
    PausedExport,
    /// Stalls under `NAME.filepart`, as WinSCP does, and then renames the file.
    StalledUpload,
    /// Runs rsync, which stalls.
    StalledRsync,
    /// Writes a large file, and then an empty trigger.
    Trigger,
    /// Writes three versions of one name, each when the one before has been sent.
    Daily,
    /// Drops a file again with the same content, when the source has taken it away.
    DropAgain,
    /// Sends a file with `--wait`, and then removes it from the topic.
    SendAndRemove,
}

impl Plan {
    pub fn new(seed: u64) -> Self {
        let mut random = Random(seed);
        let routes = routes(&mut random);
        let mut phases = Vec::from(faults(&mut random).map(|fault| Phase { fault, habits: Vec::new() }));
        for route in &routes {
            let mut usual = route.usual_habits();
            random.shuffle(&mut usual);
            for (phase, habit) in phases.iter_mut().zip(usual.into_iter().cycle()) {
                let telling = route.telling_habit(phase.fault).filter(|telling| *telling != habit);
                phase.habits.push(telling.into_iter().chain([habit]).collect());
            }
        }
        Plan { routes, phases }
    }
}

impl Route {
    pub fn removes_originals(&self) -> bool {
        matches!(self.sender, Sender::Move | Sender::Delete)
    }

    /// These need no partner, so they go with any fault.
    fn usual_habits(&self) -> Vec<Habit> {
        use Habit::*;
        match self.sender {
            Sender::Command => vec![Burst, Trigger, Daily],
            Sender::Keep | Sender::Copy => vec![Burst, Trigger, PausedExport, StalledUpload, StalledRsync, Daily],
            Sender::Move | Sender::Delete => vec![Burst, Trigger, PausedExport, StalledUpload, StalledRsync],
        }
    }

    /// The habit that is most likely to lose a file under a fault. Every seed has it.
    fn telling_habit(&self, fault: Fault) -> Option<Habit> {
        match fault {
            Fault::None if self.writes_at_server => Some(Habit::PausedExport),
            Fault::None if self.removes_originals() => Some(Habit::DropAgain),
            Fault::AbsentPartner if !self.removes_originals() => Some(Habit::Daily),
            Fault::UnsteadySink(_) | Fault::ReplacedSink => Some(Habit::Stream),
            Fault::FullSink | Fault::UnmountedSink { .. } => match self.sender {
                Sender::Command => Some(Habit::SendAndRemove),
                _ => Some(Habit::Single),
            },
            _ => None,
        }
    }
}

fn routes(random: &mut Random) -> Vec<Route> {
    let mut lossless = [OnExisting::Wait, OnExisting::Number];
    random.shuffle(&mut lossless);
    let kinds = [
        ("invoices", Sender::Delete, lossless[0]),
        ("payroll", Sender::Move, lossless[1]),
        ("orders", Sender::Copy, lossless[0]),
        ("bills", Sender::Command, lossless[1]),
        ("scans", [Sender::Delete, Sender::Move][random.below(2)], lossless[random.below(2)]),
        ("prices", Sender::Keep, OnExisting::Replace),
        ("reports", Sender::Keep, OnExisting::Unset),
    ];
    let first_sealed = random.below(3);
    let routes = kinds.into_iter().enumerate().map(|(index, (topic, sender, on_existing))| Route {
        topic,
        sender,
        on_existing,
        is_sealed: index % 3 == first_sealed,
        writes_at_server: topic == "scans",
        names_mount: random.below(2) == 0,
        has_temp_dir: random.below(2) == 0,
        import_every: Duration::from_millis(match on_existing {
            // Slow enough for the next version to find its name taken.
            OnExisting::Replace | OnExisting::Unset => 4000,
            OnExisting::Wait | OnExisting::Number => [20, 1500][random.below(2)],
        }),
    });
    routes.collect()
}

fn faults(random: &mut Random) -> [Fault; 9] {
    let mut faults = [
        Fault::None,
        Fault::KillSender([random.millis(500, 2000), random.millis(500, 2500)]),
        Fault::KillPartner([random.millis(500, 2000), random.millis(100, 2500)]),
        Fault::AbsentPartner,
        Fault::FullSink,
        Fault::UnmountedSink { restarts: random.below(2) == 0 },
        Fault::ReplacedSink,
        Fault::UnsteadySink(std::array::from_fn(|_| random.millis(0, 150))),
        Fault::UnsteadySource(std::array::from_fn(|_| random.millis(0, 900))),
    ];
    random.shuffle(&mut faults[1..]);
    faults
}
