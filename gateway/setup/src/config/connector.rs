//! Reads `connector.toml`, the configuration of a connector that runs as a separate process.

use super::process::{Prepared, ProcessConfig};
use super::values::{Mistakes, Values, number};
use std::path::Path;
use waybill_broker::settings::Settings;

const GIBIBYTE: i64 = 1 << 30;
/// The connector's limit on connections. Half of them are for gateways, each of which may need over a hundred.
const CONNECTIONS_MAX: usize = 2048;

/// A connector's configuration, as it was written.
#[derive(Clone, Debug)]
pub struct ConnectorConfig {
    /// The settings shared with nodes: keys, network, data directory and addresses.
    pub process: ProcessConfig,
    cache_bytes: usize,
    gateways_bytes: usize,
    pull_bytes_per_second: Option<u64>,
}

impl ConnectorConfig {
    /// Reads the file and the environment.
    pub fn load(file: &Path) -> Result<Self, Mistakes> {
        Self::read(&mut Values::load(file)?)
    }

    #[cfg(test)]
    fn parse(
        file: &Path,
        text: &str,
        environment: impl Fn(&str) -> Option<String> + 'static,
    ) -> Result<Self, Mistakes> {
        Self::read(&mut Values::parse(file, text, environment)?)
    }

    pub(super) fn read(values: &mut Values) -> Result<Self, Mistakes> {
        let file = &values.file().to_owned();
        let process = ProcessConfig::read(values, file);
        let bytes = |text: &str| number(text, 0..=64 * GIBIBYTE).map(|bytes| bytes as usize);
        let cache_bytes = values.read("cache.bytes", "16777216", bytes);
        let gateways_bytes = values.read("gateways.max.bytes.in.flight", "67108864", bytes);
        let pull_bytes_per_second = values.read("pull.max.bytes.per.second", "0", |text| {
            number(text, 0..=i64::MAX).map(|bytes| u64::try_from(bytes).ok().filter(|bytes| *bytes > 0))
        });
        let origins = values.finish()?;
        let read = || {
            Some(ConnectorConfig {
                process: ProcessConfig { origins, ..process? },
                cache_bytes: cache_bytes?,
                gateways_bytes: gateways_bytes?,
                pull_bytes_per_second: pull_bytes_per_second?,
            })
        };
        // A setting that could not be read has already been reported as a mistake.
        read().ok_or_else(|| Mistakes::one(file, None, "a setting is missing".into()))
    }

    /// Loads the files that the configuration names, and checks that they belong together.
    pub fn prepare(&self) -> Result<Prepared, Mistakes> {
        let prepared = self.process.prepare(&[])?;
        if !prepared.has_connector {
            let path = self.process.genesis();
            let id = prepared.identity.node;
            let what = format!("{path} has no connector address of node {id}: `waybill node init` takes it");
            return Err(self.process.wrong("genesis", what));
        }
        Ok(prepared)
    }

    /// The settings of the process, which runs like a node without Kafka clients.
    pub fn settings(&self) -> Settings {
        let mut settings = Settings::new(Vec::new());
        settings.payloads.store = self.process.payload_store.clone();
        settings.keeps_erased = self.process.keeps_erased.clone();
        settings.own_files = self.process.own_files("connector.toml");
        settings.review = Some(std::sync::Arc::new(self.process.clone()));
        settings.cleaner_backoff = self.process.cleaner_backoff;
        settings.ledger_retention = self.process.ledger_retention;
        settings.evidence_retention = self.process.evidence_retention;
        settings.events = self.process.events.clone();
        settings.audit = self.process.audit.clone();
        settings.detector = self.process.detector;
        settings.load_policy = self.process.load_policy;
        settings.payloads.cache_bytes_limit = self.cache_bytes;
        settings.payloads.serve.connections_limit =
            CONNECTIONS_MAX + waybill_transport::descriptors::further_partner_connections();
        settings.payloads.serve.handed_over_bytes_limit = self.gateways_bytes;
        settings.payloads.pull.bytes_per_second_limit = self.pull_bytes_per_second;
        settings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<ConnectorConfig, String> {
        let parsed = ConnectorConfig::parse(Path::new("/etc/waybill/connector.toml"), text, |_| None);
        parsed.map_err(|mistakes| mistakes.to_string())
    }

    #[test]
    fn the_defaults_are_those_of_the_connector() {
        let none = parse("").unwrap();
        let ours = none.settings().payloads;
        let mut defaults = waybill_connector::Options::default();
        defaults.serve.connections_limit =
            CONNECTIONS_MAX + waybill_transport::descriptors::further_partner_connections();
        assert_eq!(format!("{ours:?}"), format!("{defaults:?}"));
    }

    #[test]
    fn it_has_no_settings_of_a_gateway() {
        let told = parse("cache.bytes = -1\nlisteners = \"PLAINTEXT://:9092\"\n").unwrap_err();
        let expected = "/etc/waybill/connector.toml:1: cache.bytes is \"-1\": not a number from 0 to 68719476736\n\
                        /etc/waybill/connector.toml:2: listeners is not a setting";
        assert!(told.starts_with(expected), "{told}");
    }
}
