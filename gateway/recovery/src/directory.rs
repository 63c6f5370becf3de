//! Sets up the successor's directory, with its configuration and its keys.

use super::Failure;
use super::request::Restore;
use super::source::Source;
use crate::Say;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use waybill_broker::settings::Settings;
use waybill_consensus::node::NodeParts;
use waybill_identity::key_file;
use waybill_ledger::genesis::{Agreement, Genesis};
use waybill_node::backup::{ALONE_FILE, EXTRACT_FILE, REMOVAL_FILE, RestoreState, S3_KEY_FILE};
use waybill_node::data_dir;
use waybill_setup::config::{
    ConnectorConfig, KEY_COMMAND, NodeConfig, Ports, Prepared, ProcessConfig, readers_of, setting_in, with_settings,
};
use waybill_setup::credentials::{NodeKeys, Request, Root};
use waybill_setup::directory::service::Service;
use waybill_setup::directory::{Listening, NodeDir, UNCONTESTED_NUMBERS, free_number, free_number_in, key_command};
use waybill_storage::{files, text_file};
use waybill_transport::{Port, Route, TcpListener};
use waybill_types::NodeEntry;

pub(super) struct Directory {
    /// `node.toml` or `connector.toml`.
    pub file: PathBuf,
    config: Config,
}

enum Config {
    Node(Box<NodeConfig>),
    Connector(Box<ConnectorConfig>),
}

impl Directory {
    /// Writes the backup's configuration into the directory, adapted to the successor, unless the directory already has
    /// one.
    pub fn configure(restore: &Restore, source: &Source, say: Say<'_>) -> Result<Self, Failure> {
        let dir = restore.dir.path();
        let mut files = source.state.files.clone();
        files.remove("genesis");
        files.remove(S3_KEY_FILE);
        files.remove(REMOVAL_FILE);
        files.remove(ALONE_FILE);
        files.remove(EXTRACT_FILE);
        files.remove(waybill_node::backup_ends::FILE);
        let found = ["node.toml", "connector.toml"].into_iter().find_map(|name| files.remove_entry(name));
        let (name, text) = found.ok_or("the backup has no configuration")?;
        let file = dir.join(&name);
        if !file.try_exists().map_err(failed(&file))? {
            let has_root = fs::canonicalize(restore.dir.root()).ok() == fs::canonicalize(&restore.root).ok();
            let places = [("genesis", "genesis.json"), ("keys", "keys"), ("data.dir", "data")];
            let places = places.into_iter().chain([("root.dir", if has_root { "root" } else { "" })]);
            let mut wanted: BTreeMap<_, _> = places.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
            let text = text_file::decode(&text)?;
            let command = successors_key_command(&text)?;
            let is_added = |name: &str| name.contains("listener") || name == KEY_COMMAND && !command.is_empty();
            wanted.insert(KEY_COMMAND.to_owned(), command.clone());
            fs::create_dir_all(dir).map_err(failed(dir))?;
            for (setting, content) in files {
                let place = restore.dir.keep_file(&setting, &content)?;
                wanted.insert(setting, place);
            }
            let listening = &restore.listening;
            let ports = [
                ("peer.listener", listening.peer_listener()),
                ("http.listener", listening.http_port.map(|port| format!("127.0.0.1:{port}"))),
            ];
            wanted.extend(ports.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));
            if let Some(port) = listening.kafka_port {
                let listeners = listeners_with_port(&text, port);
                let earlier = setting_in(&text, "listeners").filter(|it| it.contains(','));
                if let Some(earlier) = earlier.filter(|_| listeners.iter().all(|(_, value)| !value.contains(','))) {
                    say(format!("With --kafka-port the successor has one listener, in place of {earlier}."));
                }
                wanted.extend(listeners);
            }
            let text = with_settings(&text, &wanted, is_added);
            files::replace(&file, text.as_bytes(), readers_of(&text)).map_err(failed(&file))?;
        }
        Self::of(file)
    }

    /// Refuses options that contradict the configuration. They are written only into a new one, so they would be
    /// ignored.
    pub fn check_listening(&self, listening: &Listening, say: Say<'_>) -> Result<(), Failure> {
        let process = self.process();
        let has_kafka_port = |port| match &self.config {
            Config::Node(config) => config.listeners.iter().any(|listener| listener.bind.port == port),
            Config::Connector(_) => true,
        };
        let peer = listening.peer_listener();
        let peer_port = peer.as_ref().and_then(|peer| peer.rsplit(':').next()?.parse().ok());
        // This is only a warning, because a firewall may translate the port.
        if let Some(peer) = peer.as_ref().filter(|_| peer_port != Some(process.peer_listener.port)) {
            say(format!(
                "WARNING: peer.listener in {} stays {}. Unless the new address leads there, set it to {peer}.",
                self.file.display(),
                process.peer_listener
            ));
        }
        let contradiction = if listening.kafka_port.is_some_and(|port| !has_kafka_port(port)) {
            "--kafka-port is not the port of listeners"
        } else if listening.http_port.is_some_and(|port| port != process.http.listener.port) {
            "--http-port is not the port of http.listener"
        } else {
            return Ok(());
        };
        Err(format!("{contradiction} in {}, which is kept: change the setting or the option", self.file.display())
            .into())
    }

    /// The directory of a node or a connector. `None` if it has no configuration.
    pub fn existing(dir: &Path) -> Result<Option<Self>, Failure> {
        for file in ["node.toml", "connector.toml"].map(|name| dir.join(name)) {
            if files::is_present(&file)? {
                return Self::of(file).map(Some);
            }
        }
        Ok(None)
    }

    fn of(file: PathBuf) -> Result<Self, Failure> {
        let config = match file.ends_with("node.toml") {
            true => NodeConfig::load(&file).map(|config| Config::Node(config.into())),
            false => ConnectorConfig::load(&file).map(|config| Config::Connector(config.into())),
        };
        let config = config.map_err(|mistakes| format!("{mistakes}\nCorrect that, and run this again"))?;
        Ok(Directory { file, config })
    }

    pub fn process(&self) -> &ProcessConfig {
        match &self.config {
            Config::Node(config) => &config.process,
            Config::Connector(config) => &config.process,
        }
    }

    pub fn settings(&self) -> Settings {
        match &self.config {
            Config::Node(config) => config.settings(Vec::new()),
            Config::Connector(config) => config.settings(),
        }
    }

    /// Returns the command with which the operator starts the node or connector.
    pub fn command(&self) -> String {
        let kind = if matches!(self.config, Config::Node(_)) { "node" } else { "connector" };
        let dir = NodeDir::new(self.file.parent().unwrap_or(Path::new("")));
        match Service::of(&dir).filter(|_| kind == "node") {
            Some(_) => format!("waybill install --dir {dir} --backup DEST"),
            None => format!("waybill {kind} --config {}", self.file.display()),
        }
    }

    /// Marks the directory as being restored from this backup, or resumes such a restore. Refuses a directory with any
    /// other keys or data.
    pub fn claim(&self, source: &Source) -> Result<RestoreState, Failure> {
        let ProcessConfig { data_dir: data, keys, genesis, .. } = self.process();
        let refused = |path: &Path, what: &str| Err(format!("{} {what}", path.display()).into());
        let predecessor = source.index.node;
        let backup_ms = source.index.time_ms;
        data_dir::check_unused(data)?;
        match RestoreState::load(data).map_err(failed(data))? {
            Some(state) if state.is_finished => {
                return refused(data, "is restored already. `waybill network take-over` takes over what was left");
            }
            Some(state) if (state.predecessor, state.backup_ms) == (predecessor, backup_ms) => return Ok(state),
            Some(_) => {
                return refused(
                    data,
                    "is being restored from another backup: continue with that one, or use an empty directory",
                );
            }
            None => {}
        }
        if files::is_present(&data_dir::journal(data))? {
            return refused(
                data,
                "has the data of a node: nothing was changed, use an empty directory, or `waybill recover`",
            );
        }
        if NodeKeys::find_owner(keys)?.is_some() {
            return refused(keys, "has the keys of a node, and a successor needs new ones: move them away");
        }
        if files::is_present(genesis)? && !Genesis::load(genesis).is_ok_and(|found| found == source.agreement.genesis) {
            return refused(genesis, "is not the genesis of the backup's network: move it away");
        }
        let state = RestoreState::begun(predecessor, backup_ms);
        fs::create_dir_all(data).and_then(|()| state.save(data)).map_err(failed(data))?;
        Ok(state)
    }

    /// Creates the successor's keys, unless an earlier attempt has done so, and certifies them with the root.
    pub fn make_node(&self, restore: &Restore, source: &Source, root: &Root) -> Result<NodeEntry, Failure> {
        let dir = &self.process().keys;
        let lost = &source.lost;
        let roster = source.agreement.roster();
        let id = match (NodeKeys::find_owner(dir)?, restore.id) {
            (Some((_, id)), Some(asked)) if asked != id => {
                return Err(format!("an earlier run has made the keys of node {id}: leave out --id to go on").into());
            }
            (Some((_, id)), _) => id,
            (None, Some(id)) if roster.owner(id).is_some() => {
                return Err(format!("the network has or had a node {id}: choose another --id, or none").into());
            }
            (None, Some(id)) => id,
            (None, None) if roster.is_member(&lost.org) => free_number_in(UNCONTESTED_NUMBERS, roster)?,
            (None, None) => free_number(roster)?,
        };
        let (peer_address, connector_address) = match &restore.listening.address {
            Some(address) => (address.clone(), lost.connector_address.as_ref().map(|_| address.clone())),
            None => (lost.peer_address.clone(), lost.connector_address.clone()),
        };
        let keys = NodeKeys::make(dir, lost.org.clone(), id)?;
        if let Some(key) = source.state.files.get(S3_KEY_FILE) {
            key_file::write(&dir.join(S3_KEY_FILE), key).map_err(failed(dir))?;
        }
        let request = Request::new(&keys, lost.org.clone(), id, peer_address, connector_address);
        keys.certify(&root.certify(&request)?)?;
        Ok(request.node().clone())
    }

    /// Writes the genesis, and loads all that the configuration names.
    pub fn prepare(&self, agreement: &Agreement) -> Result<Prepared, Failure> {
        self.process().save_agreement(agreement)?;
        self.load()
    }

    /// Loads all that the configuration names.
    pub fn load(&self) -> Result<Prepared, Failure> {
        Ok(match &self.config {
            Config::Node(config) => config.prepare()?,
            Config::Connector(config) => config.prepare()?,
        })
    }

    async fn listen(&self) -> Result<TcpListener, Failure> {
        let address = &self.process().peer_listener;
        let file = self.file.display();
        let bound = TcpListener::bind(&address.host, address.port).await;
        let remedy = format!("Stop the lost node if it still runs here, or change peer.listener in {file}");
        bound.map_err(|error| format!("cannot listen on {address}: {error}. {remedy}").into())
    }

    /// The port for other nodes, bound if the node has an address.
    pub async fn port(&self, ports: Ports) -> Result<Port, Failure> {
        Ok(Port::new(if ports.peer { Some(self.listen().await?) } else { None }, ports.route))
    }

    /// What the node's consensus starts from.
    pub fn parts(&self, prepared: Prepared, port: Port) -> NodeParts {
        NodeParts {
            identity: Arc::new(prepared.identity),
            genesis: Arc::new(prepared.genesis),
            roster: Arc::new(prepared.roster),
            directory: prepared.directory,
            dir: self.process().data_dir.clone(),
            listener: port,
            limits: Default::default(),
            timing: Default::default(),
            metadata_log_bytes: self.settings().metadata_log_bytes,
            preallocate: true,
            history_wait: Duration::ZERO,
        }
    }

    /// Like `parts`, for a node that runs without links.
    pub fn parts_alone(&self) -> Result<NodeParts, Failure> {
        Ok(self.parts(self.load()?, Port::new(None, Route::Direct)))
    }
}

/// Returns the listener settings for a new Kafka port. A node whose first listener is secured keeps its listeners,
/// and only that listener's port changes. Any other node gets a plaintext listener on loopback.
fn listeners_with_port(backed_up: &str, port: u16) -> Vec<(String, String)> {
    let values = ["listeners", "advertised.listeners"].map(|setting| Some((setting, setting_in(backed_up, setting)?)));
    let moved = values.iter().flatten().filter_map(|(setting, value)| {
        let (first, rest) = value.split_at(value.find(',').unwrap_or(value.len()));
        let (place, _) = first
            .rsplit_once(':')
            .filter(|_| ["SSL:", "SASL_"].iter().any(|secured| first.trim().starts_with(secured)))?;
        Some(((*setting).to_owned(), format!("{place}:{port}{rest}")))
    });
    let moved: Vec<_> = moved.collect();
    if moved.is_empty() { vec![("listeners".into(), format!("PLAINTEXT://127.0.0.1:{port}"))] } else { moved }
}

/// Returns the key command that the operator has given. The backup's command is never used: an attacker who had broken
/// into the lost node could otherwise run code on the machine that has the root.
fn successors_key_command(backed_up: &str) -> Result<String, Failure> {
    match (key_command(), setting_in(backed_up, KEY_COMMAND).filter(|line| !line.trim().is_empty())) {
        (None, Some(line)) => Err(format!(
            "the lost node's keys were encrypted, with {KEY_COMMAND} = {line:?}. A command from a backup is never run: set {} to \
             the successor's, or to nothing for plain keys",
            key_file::VARIABLE
        )
        .into()),
        (given, _) => Ok(given.unwrap_or_default()),
    }
}

fn failed(path: &Path) -> impl FnOnce(std::io::Error) -> String + use<> {
    let path = path.display().to_string();
    move |error| format!("{path}: {error}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_kafka_port_never_turns_a_secured_listener_into_a_plain_one() {
        let moved = listeners_with_port("listeners = \"SSL://a:1,SASL_SSL://a:2\"\n", 7);
        assert_eq!(moved, [("listeners".into(), "SSL://a:7,SASL_SSL://a:2".into())]);
    }
}
