//! Keeps a running node's certificates up to date.
//!
//! It renews them while the root is online, reloads them on request or when their files change, and warns before they
//! expire.

use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use waybill_auth::tls::Keystore;
use waybill_consensus::node::Node;
use waybill_consensus::wall_ms;
use waybill_identity::{Directory, Identity, expiry_unix_s};
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_ledger::genesis::Agreement;
use waybill_node::health::{Kind, Notices, Problem};
use waybill_tasks::blocking;
use waybill_types::calendar::utc;

use super::renewal::{self, Current};
use super::{Root, listeners};

const DAY_S: u64 = 24 * 60 * 60;
/// How many days before the certificate for links expires the operator is warned.
const WARNING_DAYS: u64 = 60;
/// How many days before the listeners' certificate expires the operator is warned. It is short because public
/// authorities issue certificates that last only a few weeks.
const LISTENER_WARNING_DAYS: u64 = 14;
const LOOK_EVERY: Duration = Duration::from_secs(3600);
/// The interval between checks while the node is not sure that its clock is right.
const LOOK_IN_DOUBT_EVERY: Duration = Duration::from_secs(10);

/// The certificates that the node presents to other nodes, and to clients on TLS listeners.
pub struct Certificates {
    /// The genesis file.
    genesis: PathBuf,
    /// `root.dir`.
    root: Option<PathBuf>,
    notices: Notices,
    consensus: Node,
    identity: Arc<Identity>,
    directory: Arc<Directory>,
    listeners: ListenerCertificate,
}

/// The certificate that a node presents to clients.
pub struct ListenerCertificate {
    /// The certificate and its key, or `None` if the node has no certificate for clients.
    pub keystore: Option<Keystore>,
    /// Whether the node issues the certificate itself, and must therefore renew it.
    pub is_self_issued: bool,
}

impl Certificates {
    /// The certificates with which the node started.
    pub fn new(
        genesis: PathBuf,
        root: Option<PathBuf>,
        notices: Notices,
        consensus: Node,
        identity: Arc<Identity>,
        directory: Arc<Directory>,
        listeners: ListenerCertificate,
    ) -> Self {
        Certificates { genesis, root, notices, consensus, identity, directory, listeners }
    }

    /// Reloads both certificates, which affects only new connections. An unusable certificate is ignored.
    pub fn reload(&self) {
        self.reload_links();
        self.reload_listeners();
    }

    /// Reloads only the certificate for links to other nodes.
    pub fn reload_links(&self) {
        let mut links = self.identity.reload(&self.directory);
        if links.is_err() {
            // The certificate may be from the organisation's new CA, and other nodes may have disconnected this node
            // before it learned of that change. The genesis file may have the change.
            self.read_network();
            links = self.identity.reload(&self.directory);
        }
        tell("links", links);
        self.measure();
        self.warn();
    }

    /// Reloads only the certificate of the listeners for clients.
    pub fn reload_listeners(&self) {
        if let Some(listeners) = &self.listeners.keystore {
            tell("listeners", listeners.reload());
        }
        self.measure();
        self.warn();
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

    /// Periodically renews certificates that are due, and warns of those that will soon expire, until the node stops.
    pub async fn run(self: Arc<Self>) {
        self.measure();
        let time = self.consensus.time();
        time.first_look().await;
        let mut watch = None;
        loop {
            let this = self.clone();
            let renewing = blocking(move || {
                this.issue_if_due();
                this.renew_if_due()
            });
            let is_postponed = renewing.await;
            for sentence in if is_postponed { Vec::new() } else { self.warn() } {
                if time.doubt().is_none() {
                    let finding = Finding::failed(Check::CertificateExpires, Subject::Node(self.identity.node));
                    self.consensus.findings().raise(finding.with("certificate", sentence));
                }
            }
            // Only a check that has been made says anything by the absence of its warning.
            if !is_postponed && watch.is_none() {
                let notices = self.notices.clone();
                let is_renewed = move |_: &Finding| !notices.has(Kind::CertificateExpires);
                watch = Some(self.consensus.findings().watch(&[Check::CertificateExpires], is_renewed));
            }
            waybill_tasks::tick(if time.certain_ms().is_none() { LOOK_IN_DOUBT_EVERY } else { LOOK_EVERY }).await;
        }
    }

    fn issue_if_due(&self) {
        let expiry = self
            .listeners
            .keystore
            .as_ref()
            .filter(|_| self.listeners.is_self_issued)
            .and_then(Keystore::expiry_unix_s);
        if expiry.is_some_and(|expiry| expiry < wall_ms() / 1000 + listeners::RENEWAL_DAYS * DAY_S) {
            self.reload_listeners();
        }
    }

    /// Renews the certificate for links if it is due and the root is online. Returns true if the full renewal is only
    /// waiting for the clock to be certain.
    fn renew_if_due(&self) -> bool {
        let (Some(keys), Some(root)) = (self.identity.dir(), self.root.as_ref().filter(|root| root.exists())) else {
            return false;
        };
        if !expiry_unix_s(&self.identity.certificate()).is_some_and(renewal::is_due) {
            return false;
        }
        let roster = self.consensus.roster();
        let is_certain = self.consensus.time().certain_ms().is_some();
        let renewed = Current::find(keys, &roster).and_then(|current| match is_certain {
            true => current.renew(&Root::load(root)?).map(|()| true),
            false if current.has_expired() => current.renew_provisionally(&Root::load(root)?).map(|()| true),
            false => Ok(false),
        });
        match &renewed {
            Ok(true) => {
                tracing::info!("the root has renewed this node's certificate");
                self.reload_links();
            }
            Ok(false) => {}
            Err(error) => tracing::debug!(%error, "the certificate cannot be renewed"),
        }
        renewed.is_ok() && !is_certain
    }

    /// Returns each certificate's purpose and its expiry, in seconds since 1970.
    fn expiries(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let of_listeners = self.listeners.keystore.as_ref().and_then(Keystore::expiry_unix_s);
        [("links", expiry_unix_s(&self.identity.certificate())), ("listeners", of_listeners)]
            .into_iter()
            .filter_map(|(of, expiry)| Some((of, expiry?)))
    }

    fn measure(&self) {
        for (of, expiry) in self.expiries() {
            metrics::gauge!("waybill_certificate_expiry_timestamp_seconds", "of" => of).set(expiry as f64);
        }
    }

    /// Updates the node's notice about expiring certificates, and returns one sentence for each of them.
    fn warn(&self) -> Vec<String> {
        let sentence = |(of, expiry): (&str, u64)| {
            let (days, remedy) = match of {
                "links" => (
                    WARNING_DAYS,
                    "the node cannot renew it, so stop it, and run `waybill recover --yes --root DIR`. If the root \
                     is lost, join under a new name before then",
                ),
                _ if self.listeners.is_self_issued => {
                    (LISTENER_WARNING_DAYS, "the log says why ssl.issuer.location cannot be used")
                }
                _ => (LISTENER_WARNING_DAYS, "renew ssl.keystore.location"),
            };
            (expiry < wall_ms() / 1000 + days * DAY_S)
                .then(|| format!("the certificate for {of} expires at {}: {remedy}", utc(expiry * 1000)))
        };
        let sentences: Vec<_> = self.expiries().filter_map(sentence).collect();
        self.notices.set(
            Kind::CertificateExpires,
            (!sentences.is_empty()).then(|| Problem::certificates_expire(sentences.clone())),
        );
        sentences
    }
}

fn tell(of: &str, reloaded: Result<(), impl Display>) {
    match reloaded {
        Ok(()) => tracing::info!(of, "the certificate was reloaded"),
        Err(error) => tracing::error!(of, %error, "the certificate was not loaded: keeping the old one"),
    }
}
