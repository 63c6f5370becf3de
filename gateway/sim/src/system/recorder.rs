//! Gives each machine its own counters and gauges. Histograms are left out, since their recorder reads the processor's
//! clock.

use super::{Machine, System};
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};

impl Recorder for System {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        let Some(machine) = Machine::current() else { return Counter::noop() };
        machine.with_process(|process| process.recorder.register_counter(key, metadata))
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        let Some(machine) = Machine::current() else { return Gauge::noop() };
        machine.with_process(|process| process.recorder.register_gauge(key, metadata))
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}
