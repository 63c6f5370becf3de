//! A running node's certificates: reloaded on request, and monitored for expiry.

use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use waybill_broker::security::tls::Keystore;
use waybill_consensus::node::Node;
use waybill_identity::{Directory, Identity, expiry_unix_s};
use waybill_ledger::genesis::Agreement;

const DAY_S: u64 = 24 * 60 * 60;
/// From this many days before expiry, a warning is logged daily.
const WARNING_DAYS: u64 = 30;

/// The certificates that the node presents to other nodes, and to clients on TLS listeners.
pub struct Certificates {
    /// The genesis file.
    genesis: PathBuf,
    consensus: Node,
    identity: Arc<Identity>,
    directory: Arc<Directory>,
    listeners: Option<Keystore>,
}

impl Certificates {
    /// The certificates with which the node started.
    pub fn new(
        genesis: PathBuf,
        consensus: Node,
        identity: Arc<Identity>,
        directory: Arc<Directory>,
        listeners: Option<Keystore>,
    ) -> Self {
        Certificates { genesis, consensus, identity, directory, listeners }
    }

    /// Reloads them for new connections. An unusable certificate is ignored.
    pub fn reload(&self) {
        let mut links = self.identity.reload(&self.directory);
        if links.is_err() {
            // If it is from the organisation's new CA, other nodes may have disconnected this one before it learned of
            // the change.
            self.read_network();
            links = self.identity.reload(&self.directory);
        }
        tell("links", links);
        if let Some(listeners) = &self.listeners {
            tell("listeners", listeners.reload());
        }
        self.measure();
    }

    /// Reads network changes from the genesis file that the organisations have signed.
    fn read_network(&self) {
        match Agreement::load(&self.genesis) {
            Ok(agreement) if agreement.genesis.network_id() == self.consensus.network() => {
                self.consensus.adopt_roster(agreement.roster().clone());
            }
            Ok(_) => tracing::error!(file = %self.genesis.display(), "the file belongs to another network"),
            Err(error) => tracing::error!(%error, "the genesis file was not reloaded"),
        }
    }

    /// Checks for expiry daily, until the node stops.
    pub async fn watch(self: Arc<Self>) {
        let mut days = tokio::time::interval(Duration::from_secs(DAY_S));
        loop {
            days.tick().await;
            self.measure();
        }
    }

    fn measure(&self) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let of_listeners = self.listeners.as_ref().and_then(Keystore::expiry_unix_s);
        for (of, expiry) in [("links", expiry_unix_s(&self.identity.certificate())), ("listeners", of_listeners)] {
            let Some(expiry) = expiry else { continue };
            metrics::gauge!("waybill_certificate_expiry_timestamp_seconds", "of" => of).set(expiry as f64);
            let days = expiry.saturating_sub(now) / DAY_S;
            if expiry <= now {
                tracing::error!(of, "a certificate has expired: renew it, and send SIGHUP");
            } else if days < WARNING_DAYS {
                tracing::warn!(of, days, "a certificate expires soon: renew it, and send SIGHUP");
            }
        }
    }
}

fn tell(of: &str, reloaded: Result<(), impl Display>) {
    match reloaded {
        Ok(()) => tracing::info!(of, "the certificate was reloaded"),
        Err(error) => tracing::error!(of, %error, "the certificate was not loaded: keeping the old one"),
    }
}
