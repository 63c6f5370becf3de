//! Provides the steps that several of the failure stories share.

use std::process::Command;

use waybill_compat_tests::harness::Process;
use waybill_compat_tests::librdkafka::{keyed, produce_together, read_all};
use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{command, http};

pub struct Story<'o> {
    pub organisations: &'o Organisations,
    pub nodes: Vec<Process>,
}

impl Story<'_> {
    /// One batch of `key=value`s. A key alone is a tombstone.
    pub fn send(&self, sender: &str, topic: &str, records: &str) {
        let record =
            |text: &str| text.split_once('=').map_or(keyed(text, None), |(key, value)| keyed(key, Some(value)));
        let records: Vec<_> = records.split(' ').map(record).collect();
        produce_together(&self.organisations.kafka(sender), topic, &[("enable.idempotence", "true")], &records);
    }

    /// Waits until a consumer that reads the topic to its end finds these records, each behind its offset.
    pub fn reads(&self, reader: &str, topic: &str, expected: &str) {
        eventually(&format!("{reader} reads {expected:?} in {topic}"), LIMIT, || {
            let read = read_all(&self.organisations.kafka(reader), topic, &[0], 0).into_iter().map(|read| {
                let parts: Vec<_> = read.record.key.into_iter().chain(read.record.value).collect();
                format!("{}:{}", read.offset, String::from_utf8_lossy(&parts.join(&b'=')))
            });
            (read.collect::<Vec<_>>().join(" ") == expected).then_some(())
        });
    }

    pub fn receipt_says(&self, node: &str, topic: &str, offset: i64, line: &str) -> String {
        eventually(&format!("{node}'s receipt of {topic} says {line:?}"), LIMIT, || {
            let (_, receipt) = http::get(&self.organisations.http(node), &format!("/v1/receipts/{topic}/0/{offset}"))?;
            receipt.contains(&format!("\n{line}\n")).then_some(receipt)
        })
    }

    pub fn metric(&self, node: &str, name: &str) -> f64 {
        http::metric(&self.organisations.http(node), name).unwrap_or(0.0)
    }

    pub fn is_on_disk(&self, node: &str, text: &str) -> bool {
        command::run(Command::new("grep").args(["-rqF", text]).arg(self.organisations.data(node)), b"", LIMIT)
            .status
            .success()
    }
}
