//! Parses the benchmark's command line.

use crate::Failure;
use crate::protocol::Setup;
use std::num::NonZeroUsize;
use std::path::PathBuf;

const HELP: &str = "\
Throughput and latency of a cluster of nodes on this machine.

  --n LIST            cluster sizes, of 4 and 7                            [4,7]
  --seconds S         measured under load, after the warm-up               [5]
  --warm-up S         under load, not measured                             [2]
  --idle-seconds S    before that, one transaction at a time, at a backup and at the primary   [2]
  --idle-pause MS     between them: a machine that rests wakes slowly                       [0]
  --in-flight N       transactions under way in the whole cluster          [16384]
  --loaders N         nodes that submit                                    [all]
  --workers N         worker threads of each node                          [its share of the cores]
  --rounds N          runs of each scenario; the median is shown           [1, with --against 3]
  --against PROGRAM   another build of this program, run in turns; prints ratios
  --dir DIR           where the nodes' directories are made                [the system's temporary directory]
  --json FILE         writes every run as JSON
";

/// What to measure.
pub struct Options {
    sizes: Vec<usize>,
    workers: Option<NonZeroUsize>,
    /// Entries under way in the whole cluster. The default lets blocks reach their full size.
    pub in_flight: usize,
    /// Measured under load.
    pub seconds: f64,
    /// Under load before.
    pub warm_up: f64,
    /// Measured with one entry at a time.
    pub idle_seconds: f64,
    /// Between two entries of an idle cluster.
    pub idle_pause_ms: u64,
    /// How many nodes submit; all if none.
    pub loaders: Option<usize>,
    /// Runs of each scenario.
    pub rounds: usize,
    /// Another build.
    pub against: Option<PathBuf>,
    /// Where the nodes' directories are made.
    pub dir: Option<PathBuf>,
    /// Where the results go.
    pub json: Option<PathBuf>,
}

impl Options {
    /// Returns `None` if it has only printed the help.
    pub fn parse(arguments: &[String]) -> Result<Option<Self>, Failure> {
        let mut options = Options {
            sizes: vec![4, 7],
            workers: None,
            in_flight: 16 << 10,
            seconds: 5.0,
            warm_up: 2.0,
            idle_seconds: 2.0,
            idle_pause_ms: 0,
            loaders: None,
            rounds: 0,
            against: None,
            dir: None,
            json: None,
        };
        let mut arguments = arguments.iter();
        while let Some(name) = arguments.next() {
            if name == "--help" {
                print!("{HELP}");
                return Ok(None);
            }
            let value = arguments.next().ok_or_else(|| format!("{name} needs a value; --help lists the options"))?;
            options.set(name, value).map_err(|error| format!("{name} {value}: {error}"))?;
        }
        if options.rounds == 0 {
            options.rounds = if options.against.is_some() { 3 } else { 1 };
        }
        Ok(Some(options))
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), Failure> {
        let number = || value.parse::<usize>();
        let seconds = || value.parse::<f64>();
        match name {
            "--n" => self.sizes = value.split(',').map(str::parse).collect::<Result<_, _>>()?,
            "--seconds" => self.seconds = seconds()?,
            "--warm-up" => self.warm_up = seconds()?,
            "--idle-seconds" => self.idle_seconds = seconds()?,
            "--idle-pause" => self.idle_pause_ms = value.parse()?,
            "--in-flight" => self.in_flight = number()?,
            "--loaders" => self.loaders = Some(number()?),
            "--workers" => self.workers = Some(value.parse()?),
            "--rounds" => self.rounds = number()?,
            "--against" => self.against = Some(value.into()),
            "--dir" => self.dir = Some(value.into()),
            "--json" => self.json = Some(value.into()),
            _ => return Err("no such option; --help lists them".into()),
        }
        Ok(())
    }

    /// One for each size.
    pub fn scenarios(&self) -> Vec<Setup> {
        let workers = |nodes| self.workers.map_or_else(|| share_of_cores(nodes), NonZeroUsize::get);
        self.sizes.iter().map(|&nodes| Setup { nodes, workers: workers(nodes) }).collect()
    }
}

/// The worker threads per node. Nodes that share a machine would compete if each used all its cores.
fn share_of_cores(nodes: usize) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    (cores / nodes).max(1)
}
