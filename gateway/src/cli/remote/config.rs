//! `--command-config`, with the keys of Java's client or of librdkafka. Those that say nothing about logging in are ignored.

use super::{LoginArguments, trust};
use crate::cli::Reason;
use crate::cli::client::{DEV_DATA_DIR, find_dir};
use std::collections::BTreeMap;
use std::path::Path;
use tokio_rustls::TlsConnector;
use waybill_broker::security::Mechanism;
use waybill_gateway::dev::Endpoints;
use waybill_ledger::text_file;
use waybill_node::listener::{Address, SecurityProtocol};
use waybill_protocol::properties;

/// The first organisation of `waybill dev`, and a new node.
const DEFAULT_SERVER: &str = "127.0.0.1:9092";

pub(super) struct Config {
    /// At least one.
    pub servers: Vec<Address>,
    pub tls: Option<TlsConnector>,
    pub login: Option<Login>,
}

pub(super) struct Login {
    pub mechanism: Mechanism,
    pub user: String,
    pub password: String,
}

#[derive(Default)]
struct Properties(BTreeMap<String, String>);

impl Config {
    pub fn load(arguments: &LoginArguments, dir: Option<&Path>) -> Result<Self, Reason> {
        let read = |path: &Path| -> Result<_, Reason> {
            let file = Properties(properties::parse(&text_file::read(path).map_err(|error| error.to_string())?)?);
            let protocol = file.protocol()?;
            let tls = protocol.uses_tls().then(|| file.tls()).transpose()?;
            Ok((tls, protocol.uses_sasl().then(|| file.login()).transpose()?, file))
        };
        let (tls, login, file) = match &arguments.command_config {
            Some(path) => read(path).map_err(|reason| format!("{}: {reason}", path.display()))?,
            None => Default::default(),
        };
        let list = arguments.bootstrap_server.as_deref().or(file.any(&["bootstrap.servers", "metadata.broker.list"]));
        let list =
            list.map_or_else(|| default_server(dir, tls.is_some(), login.is_some()), |list| Ok(list.to_owned()))?;
        let servers = list.trim_end_matches(',').split(',').map(address);
        Ok(Config { servers: servers.collect::<Result<_, _>>()?, tls, login })
    }
}

/// Finds the node as other commands do. The usual port may be another organisation's.
fn default_server(dir: Option<&Path>, uses_tls: bool, uses_sasl: bool) -> Result<String, Reason> {
    if let (None, Ok(dev)) = (dir, Endpoints::load(Path::new(DEV_DATA_DIR)))
        && let Some(trader) = dev.organisations.iter().find(|endpoint| endpoint.trades)
    {
        return Ok(trader.kafka.to_string());
    }
    let Some(dir) = find_dir(dir)? else { return Ok(DEFAULT_SERVER.into()) };
    let listeners = dir.load().map_err(|error| format!("{error}: name a listener with --bootstrap-server"))?.listeners;
    let fitting =
        listeners.iter().find(|it| (it.protocol.uses_tls(), it.protocol.uses_sasl()) == (uses_tls, uses_sasl));
    Ok(fitting.or(listeners.first()).ok_or("name a listener with --bootstrap-server")?.advertised.to_string())
}

impl Properties {
    fn any(&self, keys: &[&str]) -> Option<&str> {
        keys.iter().filter_map(|key| self.0.get(*key)).map(String::as_str).find(|value| !value.is_empty())
    }

    fn protocol(&self) -> Result<SecurityProtocol, Reason> {
        let protocol = match self.any(&["security.protocol"]) {
            Some(name) => SecurityProtocol::named(&name.to_ascii_uppercase()),
            // A mistyped key must not send files in the clear.
            None if self.0.keys().any(|key| key.starts_with("sasl.") || key.starts_with("ssl.")) => None,
            None => Some(SecurityProtocol::Plaintext),
        };
        protocol.ok_or_else(|| "set security.protocol to SASL_SSL, SASL_PLAINTEXT, SSL or PLAINTEXT".into())
    }

    fn login(&self) -> Result<Login, Reason> {
        let name = self.any(&["sasl.mechanism", "sasl.mechanisms"]).unwrap_or_default();
        let mechanism = Mechanism::named(&name.to_ascii_uppercase())
            .ok_or("set sasl.mechanism to SCRAM-SHA-256, SCRAM-SHA-512 or PLAIN: Waybill has no others")?;
        let (user, password) = match self.any(&["sasl.jaas.config"]) {
            Some(text) => properties::jaas_options(text)
                .and_then(|mut options| options.remove("username").zip(options.remove("password")))
                .ok_or("sasl.jaas.config must read `MODULE required username=\"NAME\" password=\"PASSWORD\";`")?,
            None => (self.any(&["sasl.username"]).map(str::to_owned))
                .zip(self.any(&["sasl.password"]).map(str::to_owned))
                .ok_or("set sasl.jaas.config, or sasl.username and sasl.password")?,
        };
        Ok(Login { mechanism, user, password })
    }

    fn tls(&self) -> Result<TlsConnector, Reason> {
        let location = self.any(&["ssl.truststore.location", "ssl.ca.location"]).filter(|it| *it != "probe");
        let trusted = match (self.any(&["ssl.truststore.certificates", "ssl.ca.pem"]), location) {
            (Some(text), _) => trust::from_pem(text).ok_or("the certificates in it are not valid PEM")?,
            (None, Some(path)) => trust::from_path(Path::new(path)).map_err(|reason| format!("{path}: {reason}"))?,
            (None, None) => rustls_native_certs::load_native_certs().certs,
        };
        let identification = self.0.get("ssl.endpoint.identification.algorithm");
        trust::connector(trusted, !identification.is_some_and(|it| it.is_empty() || it == "none"))
    }
}

/// As in Kafka's clients, a protocol before the host means nothing.
fn address(text: &str) -> Result<Address, Reason> {
    let bare = text.split_once("://").map_or(text, |(_, rest)| rest).trim();
    let parts = bare.rsplit_once(':').filter(|(host, _)| !host.is_empty());
    let address = parts.and_then(|(host, port)| {
        Some(Address { host: host.trim_matches(['[', ']']).into(), port: port.parse().ok()? })
    });
    address.ok_or_else(|| format!("{text:?} is not the address of a Kafka listener: write HOST:PORT"))
}
