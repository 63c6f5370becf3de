//! Reads again which clients' certificates a running node accepts.

use super::NodeConfig;
use std::path::Path;
use std::sync::Arc;
use waybill_broker::security::Logins;

/// A mistake elsewhere in the configuration must not hold up a revocation, so the files are then read under the old settings.
pub fn reload_trust(config_file: &Path, logins: &Logins) {
    let loaded = match NodeConfig::load(config_file) {
        Ok(config) => config.trust().map_err(|mistakes| mistakes.to_string()),
        Err(mistakes) => {
            tracing::error!(%mistakes, "the settings for clients' certificates were not read: keeping the old ones");
            logins.trust().settings.load().map_err(|(_, reason)| reason)
        }
    };
    match loaded {
        Ok(trust) => {
            if trust.has_stale_list {
                tracing::warn!("ssl.crl.location has a list that is past its next update");
            }
            logins.replace_trust(Arc::new(trust));
            tracing::info!("the trust store was reloaded");
        }
        Err(error) => tracing::error!(error, "the trust store was not loaded: keeping the old one"),
    }
}
