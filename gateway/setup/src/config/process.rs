//! Reads and checks the settings that nodes and connectors share, such as their keys, network and listeners.

use super::checks::Listening;
use super::http_port::HttpPort;
use super::ports::{self, Ports};
use super::values::{Mistakes, Origins, Values, address, both, duration_or_never, flag, number};
use super::{WEEK_MS, payload};
use crate::credentials::NodeKeys;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use waybill_auth::tls::Keystore;
use waybill_connector::store::choice::Choice;
use waybill_consensus::node::SmallFile;
use waybill_identity::{Directory, Identity, IdentityError};
use waybill_ledger::genesis::{Agreement, Genesis, GenesisError};
use waybill_ledger::roster::Roster;
use waybill_node::backup::{AloneState, OwnFile, REMOVAL_FILE, RestoreState};
use waybill_node::listener::Address;
use waybill_types::{Codec, NetworkChange, OrgId};

/// The remedy for a genesis that does not know a node's key.
const ADD_NODE: &str =
    "`waybill network sync` brings the file up to date, and `waybill network join` adds a node or a key";

/// The settings that `node.toml` and `connector.toml` have in common.
#[derive(Clone, Debug)]
pub struct ProcessConfig {
    /// The configuration file that the settings were read from.
    pub file: PathBuf,
    /// The genesis file.
    pub genesis: PathBuf,
    /// Whether the node adds the network's changes to that file.
    pub follows_genesis: bool,
    /// The directory of the node's keys.
    pub keys: PathBuf,
    /// The directory of the organisation's root, which may be absent while the root is offline.
    pub root: Option<PathBuf>,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The address on which the process accepts connections from other nodes.
    pub peer_listener: Address,
    /// The address on which the process accepts pulls from other organisations' connectors.
    pub connector_listener: Address,
    /// Whether other organisations are dialled through `HTTPS_PROXY`. With `None`, only a node that partners cannot
    /// dial uses the proxy.
    pub(super) uses_proxy: Option<bool>,
    /// The HTTP port, which serves health checks, metrics, receipts and audits.
    pub http: HttpPort,
    /// The host names, in lower case, under which browsers may send requests.
    pub web_hosts: Vec<String>,
    /// Where payloads are kept, if the process has a connector.
    pub(super) payload_store: Choice,
    /// The reason for keeping copies of erased records, if they are kept.
    pub(super) keeps_erased: Option<String>,
    /// How often the cleaner looks for partitions to compact.
    pub(super) cleaner_backoff: Duration,
    /// How long the blocks of deleted batches are kept. `None` means forever.
    pub(super) ledger_retention: Option<Duration>,
    pub(super) evidence_retention: Option<Duration>,
    /// The event log and webhooks.
    pub(super) events: waybill_observe::events::Settings,
    /// The audit log.
    pub(super) audit: waybill_broker::audit::Settings,
    /// Sources and sinks.
    pub folders: waybill_folders::Settings,
    /// The detector of unusual behaviour.
    pub(super) detector: waybill_observe::detector::Settings,
    /// The policy by which work is steered away from slow nodes.
    pub(super) load_policy: waybill_broker::leaders::Policy,
    /// Where the settings were given. Set when all of them have been read.
    pub(super) origins: Origins,
}

/// Everything that the configuration names, loaded and checked for consistency.
pub struct Prepared {
    /// The node's keys.
    pub identity: Identity,
    /// The network's genesis, signed by all its organisations.
    pub genesis: Genesis,
    /// The genesis together with its signatures and the network's later changes.
    pub agreement: Agreement,
    /// The network's organisations and nodes, as far as the genesis file knows them.
    pub roster: Roster,
    /// The identities and addresses of other nodes.
    pub directory: Arc<Directory>,
    /// The certificate of listeners with TLS.
    pub tls: Option<Keystore>,
    /// Whether other organisations pull payloads here.
    pub has_connector: bool,
    /// The ports that the process opens for other nodes.
    pub ports: Ports,
    /// What the operator should know, such as settings that have no effect.
    pub warnings: Vec<String>,
}

impl ProcessConfig {
    /// Reads only the data directory from a node's or connector's configuration, so that no other setting has to be
    /// valid.
    pub fn data_dir_in(file: &Path) -> Result<PathBuf, Mistakes> {
        let mut values = Values::load(file)?;
        Self::read_data_dir(&mut values, file).ok_or_else(|| values.mistakes())
    }

    fn read_data_dir(values: &mut Values, file: &Path) -> Option<PathBuf> {
        values.read("data.dir", "data", |text| Ok::<_, String>(dir_of(file).join(text)))
    }

    /// `None` if a setting is invalid. `values` records which.
    pub(super) fn read(values: &mut Values, file: &Path) -> Option<Self> {
        let dir = dir_of(file).to_owned();
        let path = |text: &str| Ok::<_, String>(dir.join(text));
        let genesis = values.read("genesis", "genesis.json", path);
        let follows_genesis = values.read("follow.genesis", "false", flag);
        let root = values.read("root.dir", "", |text| Ok((!text.is_empty()).then(|| dir.join(text))));
        let keys = values.read("keys", "keys", path);
        super::keys::read_command(values);
        let data_dir = Self::read_data_dir(values, file);
        let peer_listener = values.read("peer.listener", "0.0.0.0:9094", address);
        let connector_listener = values.read("connector.listener", "0.0.0.0:9095", address);
        let uses_proxy = ports::uses_proxy(values);
        let http = HttpPort::read(values, &dir);
        let web_hosts = super::web::hosts(values);
        let payload_store = payload::read(values);
        let keeps_erased = values.read("payload.keep.erased", "", payload::reason);
        let backoff_ms = values.read("log.cleaner.backoff.ms", "15000", |text| number(text, 1..=WEEK_MS));
        let ledger_retention = values.read("ledger.retention", "never", duration_or_never);
        let evidence_retention = values.read("evidence.retention", "never", duration_or_never);
        let events = super::events::read(values, &dir);
        let audit = super::audit::read(values, &dir);
        let own = [
            ("data.dir", data_dir.as_deref()),
            ("keys", keys.as_deref()),
            ("root.dir", root.as_ref().and_then(Option::as_deref)),
            ("audit.log.dir", audit.as_ref().and_then(|audit| audit.dir.as_deref())),
            ("this file", Some(file)),
        ];
        let folders = super::folders::read(values, &dir, &own, genesis.as_deref());
        let detector = super::detector::read(values);
        let load_policy = values.read("load.policy", "cost", str::parse);
        Some(ProcessConfig {
            file: file.to_owned(),
            genesis: genesis?,
            follows_genesis: follows_genesis?,
            keys: keys?,
            root: root?,
            data_dir: data_dir?,
            peer_listener: peer_listener?,
            connector_listener: connector_listener?,
            uses_proxy: uses_proxy?,
            http: http?,
            web_hosts: web_hosts?,
            payload_store: payload_store?,
            keeps_erased: keeps_erased?,
            cleaner_backoff: Duration::from_millis(backoff_ms?.unsigned_abs()),
            ledger_retention: ledger_retention?,
            evidence_retention: evidence_retention?,
            events: events?,
            audit: audit?,
            folders: folders?,
            detector: detector?,
            load_policy: load_policy?,
            origins: Origins::default(),
        })
    }

    /// Reads the token of the HTTP port, if that has one.
    pub fn token(&self) -> Result<Option<String>, Mistakes> {
        self.http.token(&self.origins)
    }

    /// The files that a backup copies: the configuration under this name, and what it names.
    pub(super) fn own_files(&self, name: &str) -> Vec<OwnFile> {
        super::moving::own_files(&self.file, name, &self.genesis)
    }

    /// Reports a problem with the file or directory that a setting names.
    pub(super) fn wrong(&self, setting: &str, what: impl ToString) -> Mistakes {
        self.origins.locate(setting, what)
    }

    /// The genesis file's path, for messages.
    pub(super) fn genesis(&self) -> std::path::Display<'_> {
        self.genesis.display()
    }

    /// Loads the keys and genesis that the settings name, and checks that the process can start. `clients` are its
    /// listeners for clients, whose ports must not clash with the others.
    pub(super) fn prepare(&self, clients: &[Listening<'_>]) -> Result<Prepared, Mistakes> {
        let prepared = self.find_keys_and_network();
        let listeners = self.listeners(prepared.as_ref().ok().map(|prepared| prepared.ports));
        let ports = self.check_ports(&[clients, &listeners].concat());
        let files = both(self.check_data_dir(), both(self.check_audit_log(), self.token()));
        both(prepared, both(ports, files)).map(|(prepared, _)| prepared)
    }

    /// Where the process listens, apart from Kafka's listeners.
    pub(super) fn listeners(&self, ports: Option<Ports>) -> Vec<Listening<'_>> {
        let (peer, connector) = ports.map_or((true, false), |ports| (ports.peer, ports.connector));
        let mut listeners = Vec::from_iter(peer.then_some(("peer.listener", &self.peer_listener)));
        listeners.push(("http.listener", &self.http.listener));
        listeners.extend(connector.then_some(("connector.listener", &self.connector_listener)));
        listeners
    }

    fn find_keys_and_network(&self) -> Result<Prepared, Mistakes> {
        let (agreement, identity) = both(self.agreement(), self.check_keys_open().and_then(|()| self.identity()))?;
        let agreement = self.seen_by(agreement, &identity.org).map_err(|error| self.wrong("data.dir", error))?;
        let genesis = agreement.genesis.clone();
        let roster = agreement.roster().clone();
        self.check_network(&genesis)?;
        let org = identity.org.clone();
        let id = identity.node;
        let node = roster.node(id).filter(|node| node.org == org);
        let missing = || self.wrong("genesis", format!("node {id} of {org} is not in {}: {ADD_NODE}", self.genesis()));
        let node = node.ok_or_else(missing)?;
        let directory = Directory::from_genesis(&genesis);
        directory.update(roster.parts());
        identity.follow(&directory);
        if node.key != identity.public_key() {
            let path = self.genesis();
            let keys = self.keys.display();
            let what =
                format!("{path} lists a different key for node {id} of {org} from the one in {keys}: {ADD_NODE}");
            return Err(self.wrong("keys", what));
        }
        // Check the certificate, which every link needs, before the key is bound to a journal.
        identity.check_certificate(&directory).map_err(|error| {
            let path = self.keys.join(NodeKeys::CERTIFICATE);
            let remedy = match error {
                IdentityError::OwnCertificate(_) => {
                    ". Put the unchanged file there that `waybill org admit` writes for this node"
                }
                IdentityError::OwnRefused(_) => ". `waybill recover --root DIR` renews an expired one",
                _ => "",
            };
            self.wrong("keys", format!("{}: {error}{remedy}", path.display()))
        })?;
        self.check_keys_can_be_bound()?;
        let has_connector = node.connector_address.is_some();
        let ports = Ports::of(node, self.uses_proxy);
        let warnings = self.warnings(has_connector, ports);
        Ok(Prepared { identity, tls: None, has_connector, ports, directory, genesis, agreement, roster, warnings })
    }

    /// Returns the agreement as `org` [sees](Agreement::seen_by) it. If the organisation has been removed from the
    /// network, or was restored alone, that includes the changes that are noted in the data directory.
    pub(crate) fn seen_by(&self, agreement: Agreement, org: &OrgId) -> std::io::Result<Agreement> {
        let file = self.data_dir.join(REMOVAL_FILE);
        let noted: Option<Vec<NetworkChange>> = SmallFile::new(file).try_load()?;
        let seen = agreement.seen_by(org, &noted.unwrap_or_default());
        let Some(state) = AloneState::load(&self.data_dir)? else { return Ok(seen) };
        let alone = state.agreement(&seen).map_err(std::io::Error::other)?;
        Ok(match state.is_admitted() {
            false => alone,
            true if seen.roster().are_we_removed() => seen,
            true => seen.admitted_after(&alone),
        })
    }

    /// How a node with these settings dials other organisations.
    pub fn route_of(&self, node: &waybill_types::NodeEntry) -> waybill_transport::Route {
        Ports::of(node, self.uses_proxy).route
    }

    /// The genesis file as the node whose keys are here sees it.
    pub fn own_agreement(&self) -> Result<Agreement, Box<dyn std::error::Error + Send + Sync>> {
        Ok(self.seen_by(Agreement::load(&self.genesis)?, &NodeKeys::owner(&self.keys)?.0)?)
    }

    /// Writes the genesis file. If the organisation has been removed, also stores its list of changes in the data
    /// directory, since only it knows some of them.
    pub fn save_agreement(&self, agreement: &Agreement) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        if agreement.roster().are_we_removed() {
            waybill_storage::files::store(&self.data_dir.join(REMOVAL_FILE), &agreement.changes().to_vec().to_bytes())?;
        }
        Ok(agreement.save(&self.genesis)?)
    }

    /// Loads the genesis file, and checks that all organisations have signed it.
    fn agreement(&self) -> Result<Agreement, Mistakes> {
        let agreement = Agreement::load(&self.genesis).map_err(|error| match error {
            GenesisError::File { path, source } if source.kind() == ErrorKind::NotFound => {
                let remedy = "put the network's signed genesis file there, or make one with `waybill network create`";
                self.wrong("genesis", format!("{path} does not exist: {remedy}"))
            }
            GenesisError::Content(reason) => self.wrong("genesis", format!("{}: {reason}", self.genesis())),
            error => self.wrong("genesis", error),
        })?;
        let missing: Vec<String> = agreement.missing().into_iter().map(ToString::to_string).collect();
        if missing.is_empty() {
            return Ok(agreement);
        }
        let path = self.genesis();
        let missing = missing.join(", ");
        Err(self.wrong("genesis", format!("{path} is not signed by {missing}: `waybill network sign` does that")))
    }

    fn identity(&self) -> Result<Identity, Mistakes> {
        let (org, id) = NodeKeys::owner(&self.keys).map_err(|error| match RestoreState::load(&self.data_dir) {
            Ok(Some(state)) if !state.is_finished => self.wrong("data.dir", RestoreState::UNFINISHED),
            _ => self.wrong("keys", error),
        })?;
        Identity::load(&self.keys, org, id).map_err(|error| {
            let keys = self.keys.display();
            let what = match &error {
                IdentityError::File { path, source } => match source.kind() {
                    ErrorKind::NotFound if path.ends_with(NodeKeys::CERTIFICATE) => {
                        format!("{} does not exist: put the certificate from `waybill org admit` there", path.display())
                    }
                    ErrorKind::PermissionDenied => format!("{error}. {keys} must belong to the node's user"),
                    _ => error.to_string(),
                },
                _ => format!("{keys}: {error}"),
            };
            self.wrong("keys", what)
        })
    }
}

/// The directory from which a configuration's relative paths start.
fn dir_of(file: &Path) -> &Path {
    file.parent().unwrap_or(Path::new(""))
}
