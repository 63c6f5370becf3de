//! Reads the client properties that `--command-config` names, with the keys of Java's client or of librdkafka. Keys
//! that do not concern connecting or logging in are ignored.

use super::token::{Credentials, TokenSource};
use super::trust::Identity;
use super::{LoginArguments, trust};
use crate::cli::CliError;
use crate::cli::client::{DEV_DATA_DIR, find_dir};
use crate::dev::Endpoints;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use tokio_rustls::TlsConnector;
use waybill_auth::oidc::http;
use waybill_auth::oidc::http::Http;
use waybill_auth::{Mechanism, keystore};
use waybill_node::listener::{Address, SecurityProtocol};
use waybill_protocol::properties;
use waybill_setup::config::ClientListener;
use waybill_storage::text_file;
use waybill_transport::Route;

/// The Kafka listener of the first organisation in `waybill dev`, which is also a new node's default.
const DEFAULT_SERVER: &str = "127.0.0.1:9092";

pub(super) struct Config {
    /// The listeners to try. There is at least one.
    pub servers: Vec<Address>,
    pub tls: Option<TlsConnector>,
    pub login: Option<Login>,
    pub route: Route,
}

/// What a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli) enum Purpose {
    /// Requests that a Kafka client could also make. Like a client's, they go to the advertised address.
    Using,
    /// Requests that may include operators' commands, which a node accepts without a login only from its loopback
    /// address.
    Operating,
}

pub(super) enum Login {
    Password { mechanism: Mechanism, user: String, password: String },
    Token(TokenSource),
}

#[derive(Default)]
struct Properties(BTreeMap<String, String>);

impl Config {
    pub fn load(arguments: &LoginArguments, dir: Option<&Path>, purpose: Purpose) -> Result<Self, CliError> {
        let read = |path: &Path| -> Result<_, CliError> {
            let text = text_file::read(path).map_err(CliError::System)?;
            let file = Properties(properties::parse(&text).map_err(CliError::Usage)?);
            let protocol = file.protocol()?;
            let tls = protocol.uses_tls().then(|| file.tls()).transpose()?;
            Ok((tls, protocol.uses_sasl().then(|| file.login()).transpose()?, file))
        };
        let own = if arguments.is_given() { None } else { administrator_file(dir)? };
        let (tls, login, file) = match arguments.command_config.as_ref().or(own.as_ref()) {
            Some(path) => read(path).map_err(|error| CliError::file(path, error))?,
            None => Default::default(),
        };
        let list = arguments.bootstrap_server.as_deref().or(file.any(&["bootstrap.servers", "metadata.broker.list"]));
        let list = list
            .map_or_else(|| default_server(dir, tls.is_some(), login.is_some(), purpose), |list| Ok(list.to_owned()))?;
        let servers = list.trim_end_matches(',').split(',').map(address);
        let route = match file.any(&["proxy.enable"]) {
            Some("true") => Route::Environment,
            Some("false") | None => Route::Direct,
            Some(_) => return Err(CliError::usage("set proxy.enable to true or false")),
        };
        Ok(Config { servers: servers.collect::<Result<_, _>>()?, tls, login, route })
    }
}

/// Returns the file with the login that `waybill secure` has left in the node's directory. It is not used if an option
/// names a server, so that the password is never sent there.
fn administrator_file(dir: Option<&Path>) -> Result<Option<PathBuf>, CliError> {
    if dir.is_none() && Endpoints::load(Path::new(DEV_DATA_DIR)).is_ok() {
        return Ok(None);
    }
    Ok(find_dir(dir)?.map(|dir| dir.administrator_file()).filter(|file| file.exists()))
}

/// Chooses a listener by finding the node as other commands do, since the default port may belong to another
/// organisation's node.
fn default_server(dir: Option<&Path>, uses_tls: bool, uses_sasl: bool, purpose: Purpose) -> Result<String, CliError> {
    if let (None, Ok(dev)) = (dir, Endpoints::load(Path::new(DEV_DATA_DIR)))
        && let Some(trader) = dev.organisations.iter().find(|endpoint| endpoint.trades)
    {
        return Ok(trader.kafka.to_string());
    }
    let Some(dir) = find_dir(dir)? else { return Ok(DEFAULT_SERVER.into()) };
    let listeners = dir
        .load()
        .map_err(|error| CliError::Usage(format!("{error}: name a listener with --bootstrap-server")))?
        .listeners;
    let fitting =
        listeners.iter().find(|it| (it.protocol.uses_tls(), it.protocol.uses_sasl()) == (uses_tls, uses_sasl));
    if fitting.is_none() && !uses_tls && !uses_sasl {
        return Err(CliError::usage("this node needs a login: name a client's properties with --command-config"));
    }
    let ClientListener { bind, advertised, .. } =
        fitting.or(listeners.first()).ok_or_else(|| CliError::usage("name a listener with --bootstrap-server"))?;
    let is_on_loopback = bind.host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    if purpose == Purpose::Operating && !uses_tls && !uses_sasl && is_on_loopback {
        return Ok(format!("{}:{}", Ipv4Addr::LOCALHOST, bind.port));
    }
    Ok(advertised.to_string())
}

impl Properties {
    fn any(&self, keys: &[&str]) -> Option<&str> {
        keys.iter().filter_map(|key| self.0.get(*key)).map(String::as_str).find(|value| !value.is_empty())
    }

    fn protocol(&self) -> Result<SecurityProtocol, CliError> {
        let protocol = match self.any(&["security.protocol"]) {
            Some(name) => SecurityProtocol::named(&name.to_ascii_uppercase()),
            // If `security.protocol` is missing beside other security settings, it was probably mistyped. That must not
            // send files in the clear.
            None if self.0.keys().any(|key| key.starts_with("sasl.") || key.starts_with("ssl.")) => None,
            None => Some(SecurityProtocol::Plaintext),
        };
        protocol.ok_or_else(|| CliError::usage("set security.protocol to SASL_SSL, SASL_PLAINTEXT, SSL or PLAINTEXT"))
    }

    fn login(&self) -> Result<Login, CliError> {
        let name = self.any(&["sasl.mechanism", "sasl.mechanisms"]).unwrap_or_default();
        let mechanism = Mechanism::named(&name.to_ascii_uppercase()).ok_or_else(|| {
            CliError::usage(
                "set sasl.mechanism to SCRAM-SHA-256, SCRAM-SHA-512, PLAIN or OAUTHBEARER: Waybill has no others",
            )
        })?;
        if mechanism == Mechanism::OAuthBearer {
            return self.token_source().map(Login::Token);
        }
        let (user, password) = match self.any(&["sasl.jaas.config"]) {
            Some(text) => properties::jaas_options(text)
                .and_then(|mut options| options.remove("username").zip(options.remove("password")))
                .ok_or_else(|| {
                    CliError::usage(
                        "sasl.jaas.config must read `MODULE required username=\"NAME\" password=\"PASSWORD\";`",
                    )
                })?,
            None => (self.any(&["sasl.username"]).map(str::to_owned))
                .zip(self.any(&["sasl.password"]).map(str::to_owned))
                .ok_or_else(|| CliError::usage("set sasl.jaas.config, or sasl.username and sasl.password"))?,
        };
        Ok(Login::Password { mechanism, user, password })
    }

    fn token_source(&self) -> Result<TokenSource, CliError> {
        const URL: &str = "sasl.oauthbearer.token.endpoint.url";
        let url = self
            .any(&[URL])
            .ok_or(CliError::Usage(format!("set {URL} to the provider's token endpoint, or to a token's file: URL")))?;
        if let Some(path) = http::file_path(url) {
            return Ok(TokenSource::File(path));
        }
        let url = http::endpoint(url).map_err(|what| CliError::Usage(format!("{URL} is {what}")))?;
        let options = self.any(&["sasl.jaas.config"]).map_or(Some(BTreeMap::new()), properties::jaas_options);
        let options = options.ok_or_else(|| {
            CliError::usage("sasl.jaas.config must read `MODULE required clientId=\"ID\" clientSecret=\"SECRET\";`")
        })?;
        let setting = |keys: &[&str], option: &str| self.any(keys).or(options.get(option).map(String::as_str));
        let id = setting(&["sasl.oauthbearer.client.credentials.client.id", "sasl.oauthbearer.client.id"], "clientId");
        let secret = setting(
            &["sasl.oauthbearer.client.credentials.client.secret", "sasl.oauthbearer.client.secret"],
            "clientSecret",
        );
        let (id, secret) = id.zip(secret).ok_or_else(|| CliError::usage("set clientId and clientSecret in sasl.jaas.config, or sasl.oauthbearer.client.id and sasl.oauthbearer.client.secret"))?;
        // By default, Kafka's clients send the id and secret unencoded, although OAuth requires them to be encoded.
        let encodes = self.any(&["sasl.oauthbearer.header.urlencode"]) == Some("true");
        let [id, secret] = [id, secret].map(|text| if encodes { http::form_encoded(text) } else { text.to_owned() });
        let text = setting(&["https.ca.pem"], "ssl.truststore.certificates");
        let authorities = trust::authorities(text, setting(&["https.ca.location"], "ssl.truststore.location"))?;
        let http = Http { authorities: authorities.unwrap_or_default(), authorities_file: None };
        let scope = setting(&["sasl.oauthbearer.scope"], "scope");
        let credentials =
            Credentials { http, url, id, secret, scope: scope.map(str::to_owned), last: Default::default() };
        Ok(TokenSource::Provider(credentials.into()))
    }

    /// Our own certificate and its key, if we have one.
    fn identity(&self) -> Result<Option<Identity>, CliError> {
        let file = |key| self.any(&["ssl.keystore.location", key]).map(Path::new);
        let chain = match (
            self.any(&["ssl.keystore.certificate.chain", "ssl.certificate.pem"]),
            file("ssl.certificate.location"),
        ) {
            (Some(text), _) => Some(
                trust::from_pem(text)
                    .ok_or_else(|| CliError::usage("the client's certificate in it is not valid PEM"))?,
            ),
            (None, path) => path
                .map(|path| keystore::certificates(path).map_err(|reason| CliError::file(path, reason)))
                .transpose()?,
        };
        let key = match (self.any(&["ssl.keystore.key", "ssl.key.pem"]), file("ssl.key.location")) {
            (Some(text), _) => Some(
                trust::key_from_pem(text)
                    .ok_or_else(|| CliError::usage("the private key in it is encrypted, or not valid PEM"))?,
            ),
            (None, path) => path
                .map(|path| keystore::private_key(path).map_err(|reason| CliError::file(path, reason)))
                .transpose()?,
        };
        if chain.is_some() != key.is_some() {
            return Err(CliError::usage("it has only one of the client's certificate and its private key: name both"));
        }
        Ok(chain.zip(key))
    }

    fn tls(&self) -> Result<TlsConnector, CliError> {
        let location = self.any(&["ssl.truststore.location", "ssl.ca.location"]);
        let trusted = trust::authorities(self.any(&["ssl.truststore.certificates", "ssl.ca.pem"]), location)?;
        let trusted = trusted.unwrap_or_else(|| rustls_native_certs::load_native_certs().certs);
        let identification = self.0.get("ssl.endpoint.identification.algorithm");
        trust::connector(trusted, !identification.is_some_and(|it| it.is_empty() || it == "none"), self.identity()?)
    }
}

/// Parses `HOST:PORT`. As in Kafka's clients, a protocol before the host is ignored.
fn address(text: &str) -> Result<Address, CliError> {
    let bare = text.split_once("://").map_or(text, |(_, rest)| rest).trim();
    let parts = bare.rsplit_once(':').filter(|(host, _)| !host.is_empty());
    let address = parts.and_then(|(host, port)| {
        Some(Address { host: host.trim_matches(['[', ']']).into(), port: port.parse().ok()? })
    });
    address.ok_or_else(|| CliError::Usage(format!("{text:?} is not the address of a Kafka listener: write HOST:PORT")))
}
