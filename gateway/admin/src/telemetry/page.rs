//! Writes the response to `/metrics`, in Prometheus' text format.

use super::reference;
use std::fmt::{Display, Write};

/// A page of metrics. Each metric gets its `# HELP` line from `docs/reference/metrics.md`.
#[derive(Debug)]
pub struct Page(String);

/// The samples of one metric.
#[derive(Debug)]
pub struct Samples<'a> {
    name: &'static str,
    page: &'a mut String,
}

impl Page {
    /// Begins with what the process's recorder has rendered.
    pub fn new(recorded: &str) -> Self {
        let mut page = Page(String::with_capacity(2 * recorded.len()));
        for line in recorded.lines() {
            if let Some((name, _)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) {
                page.help(name);
            }
            page.0.extend([line, "\n"]);
        }
        page
    }

    /// Begins a metric that is computed for each scrape. Unlike the recorder's series, its series disappear when their
    /// subject is gone.
    pub fn metric(&mut self, name: &'static str) -> Samples<'_> {
        self.help(name);
        let _ = writeln!(self.0, "# TYPE {name} {}", reference::find(name).map_or("untyped", |metric| metric.kind));
        Samples { name, page: &mut self.0 }
    }

    /// The whole text.
    pub fn finish(self) -> String {
        self.0
    }

    fn help(&mut self, name: &str) {
        if let Some(metric) = reference::find(name) {
            let _ = writeln!(self.0, "# HELP {name} {}", metric.help.replace('`', "").replace('\\', r"\\"));
        }
    }
}

impl Samples<'_> {
    /// Adds a sample. The values of labels may be any text.
    pub fn add(&mut self, labels: &[(&str, &dyn Display)], value: impl Display) {
        let label = |(name, value): &(&str, &dyn Display)| {
            format!("{name}=\"{}\"", value.to_string().replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n"))
        };
        let labels = labels.iter().map(label).collect::<Vec<_>>().join(",");
        let _ = match labels.is_empty() {
            true => writeln!(self.page, "{} {value}", self.name),
            false => writeln!(self.page, "{}{{{labels}}} {value}", self.name),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_metric_has_help_and_labels_stay_text() {
        let mut page = Page::new("# TYPE waybill_kafka_connections gauge\nwaybill_kafka_connections 2\n");
        page.metric("waybill_group_lag_records").add(&[("group", &"a\"} 1\nb\\"), ("topic", &"orders")], 7);
        let page = page.finish();
        let lines: Vec<_> = page.lines().collect();
        assert_eq!(lines[0], "# HELP waybill_kafka_connections Open connections of Kafka clients.");
        assert!(lines[3].starts_with("# HELP waybill_group_lag_records Records "), "{page}");
        let sample = r#"waybill_group_lag_records{group="a\"} 1\nb\\",topic="orders"} 7"#;
        assert_eq!(lines[4..], ["# TYPE waybill_group_lag_records gauge", sample]);
    }
}
