//! Writes the log of a run. It shows what the scenario does and what the nodes log, each line with its virtual time and
//! its machine.

use super::{Machine, elapsed, is_crashing};
use parking_lot::Mutex;
use std::fmt::{self, Write as _};
use std::io::Write as _;
use std::sync::OnceLock;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;

/// Begins the last line of a run that has found nothing.
pub const PASSED: &str = "passed, with traffic";
/// As a node logs by default. `RUST_LOG` adds to it.
const LEVELS: &str = "info,openraft=error,openraft::replication=off,openraft::core=off,turmoil=off";

static TRACE: Mutex<Trace> = Mutex::new(Trace { lines: Vec::new(), printed: 0 });
/// Where the machines have their files.
static DIRECTORY: OnceLock<String> = OnceLock::new();

struct Trace {
    /// Each with its machine's name, or none for the scenario's own.
    lines: Vec<(&'static str, String)>,
    printed: usize,
}

/// Which of the nodes' lines the trace has.
pub fn levels() -> Result<Targets, String> {
    let more = std::env::var("RUST_LOG").unwrap_or_default();
    let levels = format!("{LEVELS},{more}").trim_end_matches(',').parse();
    levels.map_err(|error| format!("RUST_LOG is {more:?}: {error}. Write it like waybill_node=debug"))
}

pub(super) fn install(targets: Targets) {
    DIRECTORY.get_or_init(|| std::env::current_dir().expect("the run's directory").display().to_string());
    let subscriber = tracing_subscriber::registry().with(Lines).with(targets);
    tracing::subscriber::set_global_default(subscriber).expect("no other subscriber");
}

/// Adds a line.
pub fn note(text: fmt::Arguments<'_>) {
    let machine = Machine::current().map_or("", |machine| machine.name);
    let line = format!("{:8.3} {machine:9} {text}\n", elapsed().as_secs_f64());
    TRACE.lock().lines.push((machine, line));
}

/// Prints the lines that are new. A machine must not call this, or its disk would take the output for its own.
pub fn flush() {
    let trace = &mut *TRACE.lock();
    // Some alerts name an absolute path, and the run's directory differs each time.
    for (_, line) in &trace.lines[trace.printed..] {
        let line = DIRECTORY.get().map_or_else(|| line.clone(), |directory| line.replace(directory, "."));
        // The reader may have gone, as `head` does.
        let _ = std::io::stdout().write_all(line.as_bytes());
    }
    trace.printed = trace.lines.len();
}

/// All lines of a machine.
pub fn log_of(machine: &str) -> String {
    TRACE.lock().lines.iter().filter(|(name, _)| *name == machine).map(|(_, line)| line.as_str()).collect()
}

struct Lines;

/// The fields of a span that a line does not have already through its machine's name.
#[derive(Default)]
struct Place(String);

impl Place {
    fn add(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if ["topic", "partition"].contains(&field.name()) {
            let _ = write!(self.0, " {field}={value:?}");
        }
    }
}

/// The machine on which a span began.
#[derive(PartialEq)]
struct Origin(Option<&'static str>);

impl Origin {
    fn current() -> Self {
        Origin(Machine::current().map(|machine| machine.name))
    }
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Lines {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        if let Some(span) = context.span(id) {
            span.extensions_mut().insert(Origin::current());
        }
        self.on_record(id, &Record::new(attributes.values()), context);
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, S>) {
        let Some(span) = context.span(id) else { return };
        let mut place = span.extensions_mut().remove::<Place>().unwrap_or_default();
        values.record(&mut |field: &Field, value: &dyn fmt::Debug| place.add(field, value));
        if !place.0.is_empty() {
            span.extensions_mut().insert(place);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        if is_crashing() {
            return;
        }
        let mut text = String::new();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            let _ =
                if field.name() == "message" { write!(text, " {value:?}") } else { write!(text, " {field}={value:?}") };
        });
        // All machines share one thread, on which a span stays entered if its process aborts in it.
        let origin = Origin::current();
        let spans = context.event_scope(event).into_iter().flatten();
        let mut spans = spans.filter(|span| span.extensions().get() == Some(&origin));
        let place =
            spans.find_map(|span| span.extensions().get::<Place>().map(|place| format!(" [{}]", place.0.trim())));
        note(format_args!("{:5}{}{text}", event.metadata().level().as_str(), place.unwrap_or_default()));
    }
}
