//! This module parses the command line.

use std::fmt::Display;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use crate::against::Other;
use crate::against::setup::Setup;
use crate::members;
use crate::starts::History;
use crate::timing::Timing;

/// What is printed after a mistake.
pub const USAGE: &str = "usage: bench [--seconds N] [--short] [--only WORD,...] [--json FILE]
             [--against kafka|kafka-sync|floor|PATH [--against ...] [--rounds N] [--plot FILE] [--setups owner-1,owner-3,network]]
             [--companies [--against kafka|PATH ...]] [--starts GB:BATCHES,...] [--soak GB]
             [--balance [--pause-ms N] [--rounds N]] [--sizing] [--distance MS [--loss PERCENT] [--backlog-mb N] [--minutes N]]
             [--organisations N] [--files [--rounds N | --distance MS]]";

const WARM_UP_MAX: Duration = Duration::from_secs(3);

/// What the user has asked for.
#[derive(Default)]
pub struct Options {
    /// The systems that Waybill is compared with.
    pub against: Vec<Other>,
    /// The setups that are compared; all if it is empty.
    pub setups: Vec<Setup>,
    /// Fewer and shorter measurements.
    pub short: bool,
    /// Words of the names that are wanted; all are if it is empty.
    pub only: Vec<String>,
    /// Where the results go as JSON.
    pub json: Option<PathBuf>,
    /// Where the ratios go as SVG.
    pub plot: Option<PathBuf>,
    /// The histories with which starts are measured.
    pub starts: Vec<History>,
    /// How much a soak sends.
    pub soak_gigabytes: usize,
    /// Whether the policies for load are compared.
    pub balance: bool,
    pause: Option<Duration>,
    /// Whether disk, memory and traffic are measured.
    pub sizing: bool,
    /// Many topics with few records.
    pub companies: bool,
    /// Files instead of records.
    pub files: bool,
    /// The size of a network with members.
    pub organisations: Option<usize>,
    /// The round trip between organisations.
    pub distance: Option<Duration>,
    /// The share of the packets between them that is lost.
    pub loss: f64,
    backlog_megabytes: Option<NonZeroUsize>,
    load_length: Option<Duration>,
    length: Option<Duration>,
    rounds: Option<NonZeroUsize>,
}

impl Options {
    /// Reads the arguments after the program's name.
    pub fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Self, String> {
        let mut options = Options::default();
        while let Some(flag) = arguments.next() {
            let mut value = || arguments.next().ok_or_else(|| format!("{flag} needs a value"));
            match flag.as_str() {
                "--against" => options.against.push(parsed(&flag, &value()?)?),
                "--balance" => options.balance = true,
                "--pause-ms" => options.pause = Some(Duration::from_millis(parsed(&flag, &value()?)?)),
                "--setups" => {
                    options.setups = value()?.split(',').map(|name| parsed(&flag, name)).collect::<Result<_, _>>()?
                }
                "--short" => options.short = true,
                "--seconds" => {
                    let length = Duration::try_from_secs_f64(parsed(&flag, &value()?)?).ok();
                    options.length =
                        Some(length.filter(|length| !length.is_zero()).ok_or("--seconds must be above 0")?);
                }
                "--distance" => {
                    let ms = Some(parsed(&flag, &value()?)?).filter(|ms| *ms <= 2_000);
                    options.distance = Some(Duration::from_millis(ms.ok_or("--distance must be at most 2000")?));
                }
                "--loss" => {
                    let percent =
                        Some(parsed::<f64>(&flag, &value()?)?).filter(|percent| (0.0..=20.0).contains(percent));
                    options.loss = percent.ok_or("--loss is a percentage from 0 to 20")? / 100.0;
                }
                "--backlog-mb" => options.backlog_megabytes = Some(positive(&flag, &value()?)?),
                "--minutes" => {
                    let length = Duration::try_from_secs_f64(parsed::<f64>(&flag, &value()?)? * 60.0).ok();
                    options.load_length =
                        Some(length.filter(|length| !length.is_zero()).ok_or("--minutes must be above 0")?);
                }
                "--rounds" => options.rounds = Some(positive(&flag, &value()?)?),
                "--only" => options.only = value()?.split_terminator(',').map(String::from).collect(),
                "--json" => options.json = Some(value()?.into()),
                "--plot" => options.plot = Some(value()?.into()),
                "--soak" => options.soak_gigabytes = parsed(&flag, &value()?)?,
                "--organisations" => {
                    let count = Some(parsed(&flag, &value()?)?).filter(|count| (members::FEW..=1_000).contains(count));
                    options.organisations = Some(count.ok_or("--organisations must be from 10 to 1000")?);
                }
                "--companies" => options.companies = true,
                "--files" => options.files = true,
                "--sizing" => options.sizing = true,
                "--starts" => options.starts = History::parse_all(&value()?)?,
                _ => return Err(format!("unknown option {flag}")),
            }
        }
        if options.against.is_empty()
            && (options.plot.is_some() || options.rounds.is_some() && !options.files && !options.balance)
        {
            return Err("--plot needs --against, and --rounds needs --against, --files or --balance".into());
        }
        if options.against.is_empty() && !options.setups.is_empty() {
            return Err("--setups needs --against".into());
        }
        if !options.balance && options.pause.is_some() {
            return Err("--pause-ms needs --balance".into());
        }
        let is_far = options.loss > 0.0 || options.backlog_megabytes.is_some() || options.load_length.is_some();
        if is_far && options.distance.is_none() {
            return Err("--loss, --backlog-mb and --minutes need --distance".into());
        }
        Ok(options)
    }

    /// Whether `--only` keeps this name.
    pub fn wants(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|word| name.contains(word))
    }

    /// How long each load lasts.
    pub fn timing(&self) -> Timing {
        let seconds = match self.against[..] {
            _ if self.short => 1,
            _ if self.companies => 40,
            [] => 10,
            _ => 20,
        };
        let length = self.length.unwrap_or(Duration::from_secs(seconds));
        Timing { warm_up: WARM_UP_MAX.min(length / 3), length }
    }

    /// Whether measurements are so short that their warm-up is shortened too.
    pub fn cuts_warm_up(&self) -> bool {
        self.timing().warm_up < WARM_UP_MAX
    }

    /// For how long idle nodes are watched. Linux counts their processor time in hundredths of a second.
    pub fn idle_length(&self) -> Duration {
        Duration::from_secs(if self.short { 10 } else { 60 })
    }

    /// How long each sender of `--balance` pauses between records.
    pub fn pause(&self) -> Duration {
        self.pause.unwrap_or(Duration::from_millis(200))
    }

    /// The size of the backlog at a distance.
    pub fn backlog_megabytes(&self) -> usize {
        self.backlog_megabytes.map_or(if self.short { 100 } else { 1_000 }, NonZeroUsize::get)
    }

    /// For how long view changes are counted at each distance.
    pub fn load_length(&self) -> Duration {
        self.load_length.unwrap_or(Duration::from_secs(if self.short { 10 } else { 600 }))
    }

    /// How often each system does each workload.
    pub fn rounds(&self) -> usize {
        self.rounds.map_or(if self.short { 2 } else { 3 }, NonZeroUsize::get)
    }
}

fn positive(flag: &str, value: &str) -> Result<NonZeroUsize, String> {
    value.parse().map_err(|_| format!("{flag} must be a whole number above 0"))
}

fn parsed<T: FromStr<Err: Display>>(flag: &str, value: &str) -> Result<T, String> {
    value.parse().map_err(|error| format!("{flag}: {error}"))
}
