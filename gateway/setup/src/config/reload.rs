//! Reloads the settings that a running node can change: which clients' certificates it accepts, and its sources and
//! sinks.

use super::{ConnectorConfig, NodeConfig, folders};
use std::path::Path;
use std::sync::Arc;
use waybill_auth::Logins;
use waybill_auth::certificates::Trust;
use waybill_broker::broker::Broker;
use waybill_folders::Folders;
use waybill_ledger::findings::{Check, Finding, Subject};

/// Reloads the settings for clients' certificates, and their files. If the configuration has a mistake, the files are
/// still reloaded under the old settings, so that an unrelated mistake cannot delay a revocation.
pub fn reload_trust(config_file: &Path, logins: &Logins) {
    let loaded = match NodeConfig::load(config_file) {
        Ok(config) => config.trust().map_err(|mistakes| mistakes.to_string()),
        Err(mistakes) => {
            tracing::error!(%mistakes, "the settings for clients' certificates were not read: keeping the old ones");
            return reload_trust_files(logins);
        }
    };
    replace_trust(logins, loaded);
}

/// Reads the trust store and the revocation lists again, under the settings that are in force.
pub fn reload_trust_files(logins: &Logins) {
    replace_trust(logins, logins.trust().settings.load().map_err(|(_, reason)| reason));
}

fn replace_trust(logins: &Logins, loaded: Result<Trust, String>) {
    match loaded {
        Ok(trust) => {
            for warning in &trust.warnings {
                tracing::warn!("{warning}");
            }
            logins.replace_trust(Arc::new(trust));
            tracing::info!("the trust store was reloaded");
        }
        Err(error) => tracing::error!(error, "the trust store was not loaded: keeping the old one"),
    }
}

/// Reloads the sources and sinks. If the configuration has a mistake, they keep running unchanged, with an alert.
pub fn reload_folders(config_file: &Path, is_connector: bool, broker: &Broker, running: &Folders) {
    let loaded = match is_connector {
        true => ConnectorConfig::load(config_file).map(|config| config.process),
        false => NodeConfig::load(config_file).and_then(|config| {
            folders::check_connector(&config.process, broker.connector.is_some(), config.connector)?;
            Ok(config.process)
        }),
    };
    match loaded {
        Ok(config) => {
            let sources = config.folders.sources.len();
            let sinks = config.folders.sinks.len();
            running.reload(config.folders);
            tracing::info!(sources, sinks, "the sources and sinks were reloaded");
        }
        Err(mistakes) => {
            tracing::error!(%mistakes, "the sources and sinks were not reloaded: keeping the old ones");
            // `systemctl reload` reports success as soon as it has sent its signal.
            let finding = Finding::failed(Check::ReloadRefused, Subject::Node(broker.ledgers.node));
            running.note_refused_reload();
            broker.alerts.raise(finding.with("reason", mistakes));
        }
    }
}
