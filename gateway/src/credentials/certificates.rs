//! The certificates of a running node: loaded again when an operator says so, and watched as their end comes near.

use crate::security::tls::Keystore;
use crate::server::stopped;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::watch;
use waybill_consensus::node::Node;
use waybill_ledger::genesis::Agreement;
use waybill_ledger::identity::{Directory, Identity, expiry_unix_s};

const DAY_S: u64 = 24 * 60 * 60;
/// From then on the log says it, once a day.
const WARNING_DAYS: u64 = 30;

/// What the node shows to other nodes, and to clients where listeners have TLS.
pub struct Certificates {
    /// The network's file.
    genesis: PathBuf,
    consensus: Node,
    identity: Arc<Identity>,
    directory: Arc<Directory>,
    listeners: Option<Keystore>,
}

impl Certificates {
    /// Those that the node has started with.
    pub fn new(
        genesis: PathBuf,
        consensus: Node,
        identity: Arc<Identity>,
        directory: Arc<Directory>,
        listeners: Option<Keystore>,
    ) -> Self {
        Certificates { genesis, consensus, identity, directory, listeners }
    }

    /// Loads them again, for all connections to come. One that is of no use changes nothing.
    pub fn reload(&self) {
        let mut links = self.identity.reload(&self.directory);
        if links.is_err() {
            // If it is of the organisation's new CA, the others may have let go of this node before it heard of that.
            self.read_network();
            links = self.identity.reload(&self.directory);
        }
        tell("links", links);
        if let Some(listeners) = &self.listeners {
            tell("listeners", listeners.reload());
        }
        self.measure();
    }

    /// Looks for what has changed into the file that the organisations have signed.
    fn read_network(&self) {
        match Agreement::load(&self.genesis) {
            Ok(agreement) if agreement.genesis.network_id() == self.consensus.network() => {
                self.consensus.adopt_roster(agreement.roster().clone());
            }
            Ok(_) => tracing::error!(file = %self.genesis.display(), "the file is of another network"),
            Err(error) => tracing::error!(%error, "the network's file was not loaded again"),
        }
    }

    /// Looks at them every day until the node stops.
    pub async fn watch(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        let mut days = tokio::time::interval(Duration::from_secs(DAY_S));
        loop {
            tokio::select! {
                () = stopped(&mut stop) => return,
                _ = days.tick() => self.measure(),
            }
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
        Ok(()) => tracing::info!(of, "the certificate was loaded again"),
        Err(error) => tracing::error!(of, %error, "the certificate was not loaded: the old one stays"),
    }
}
