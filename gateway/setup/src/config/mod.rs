//! Reads and checks `node.toml` for a node, and `connector.toml` for a separate connector process.
//!
//! Settings that Kafka also has keep Kafka's names, such as `listeners` and `num.partitions`. Each setting can be given
//! in the file or in the environment, which takes precedence: the variable for `num.partitions` is
//! `WAYBILL_NUM_PARTITIONS`. Relative paths are resolved against the file's directory.
//!
//! The whole file is checked, and all problems are reported together with their line numbers, as [`Mistakes`].
//!
//! A new setting must also be added to the [`Example`], from which `docs/reference/configuration.md` is generated.
//! Tests check both.

mod audit;
mod bucket_credentials;
mod checks;
mod connector;
mod detector;
mod events;
mod example;
mod folders;
mod groups;
mod http_port;
mod inheritance;
mod kafka;
mod keys;
mod logins;
mod moving;
mod payload;
mod ports;
mod process;
#[cfg(test)]
mod reference;
mod reload;
mod s3;
mod schemas;
mod service_variables;
mod tls;
mod values;
mod variables;
mod weaknesses;
mod web;

#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub use bucket_credentials::fuzzing;

pub use connector::ConnectorConfig;
pub use example::{Described, Example};
pub use http_port::{HttpPort, TOKEN_FILE};
pub use inheritance::{Heritage, Inherited};
pub use keys::{KEY_COMMAND, KeyFiles, names_key_file};
pub use moving::{NamedPath, Purpose, named_paths, quoted_lines, rewrite, setting_in, with_settings};
pub use ports::Ports;
pub use process::{Prepared, ProcessConfig};
pub use reload::{reload_folders, reload_trust, reload_trust_files};
pub use s3::S3Config;
pub use schemas::SchemasConfig;
pub use service_variables::{SERVICE_DIR, variables_file};
pub use tls::{ISSUER, KEY, KEYSTORE, TlsConfig};
pub use values::{Mistake, Mistakes};
pub use weaknesses::{ADMINISTRATOR_FILES, readers_of};
pub use web::WebConfig;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use values::{Values, address, both, flag, list, number};
use waybill_auth::{LoginSettings, certificates};
use waybill_broker::access::Permissions;
use waybill_broker::settings::Settings;
use waybill_groups::group;
use waybill_ledger::state_machine::Ordering;
use waybill_node::listener::{Address, Listener, SecurityProtocol};
use waybill_node::names::PlainNames;
use waybill_node::policy::reachability::lacks_address;
use waybill_types::address::{split_address, to_dial};
use waybill_types::{NodeId, OrgId};

const DEFAULT_LISTENERS: &str = "PLAINTEXT://127.0.0.1:9092";
const WEEK_MS: i64 = 7 * 24 * 60 * 60 * 1000;

/// A node's configuration, as it was written.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The settings shared with connectors: keys, network, data directory and addresses.
    pub process: ProcessConfig,
    /// The node whose connector this node uses, if it has no connector of its own.
    connector: Option<NodeId>,
    /// The listeners for Kafka clients.
    pub listeners: Vec<ClientListener>,
    /// The web page with a sign-in.
    pub web: WebConfig,
    /// The S3 endpoint.
    pub s3: S3Config,
    /// Schemas that travel with records.
    pub schemas: SchemasConfig,
    /// The source of the listeners' TLS certificate.
    pub tls: Option<TlsConfig>,
    logins: LoginSettings,
    certificates: certificates::Settings,
    num_partitions: i32,
    auto_create_topics: bool,
    default_readers: Vec<OrgId>,
    default_ordering: Ordering,
    plain_names: PlainNames,
    inviter: Option<OrgId>,
    hides_members: bool,
    /// Super users, and what is allowed without an ACL.
    pub permissions: Permissions,
    connections_max: usize,
    queued_requests_bytes_max: usize,
    connection_idle_max: Duration,
    groups: group::Limits,
    txn_timeout_ms_max: u32,
    retention_check_interval: Duration,
    metadata_log_bytes: u64,
}

/// One of Kafka's `listeners`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientListener {
    /// The security protocol.
    pub protocol: SecurityProtocol,
    /// The address on which the listener accepts connections.
    pub bind: Address,
    /// What clients are told to connect to.
    pub advertised: Address,
}

impl ClientListener {
    /// Returns the values of `listeners` and `advertised.listeners` that would configure these listeners.
    pub fn to_settings(listeners: &[Self]) -> [(String, String); 2] {
        let join = |address: fn(&Self) -> &Address| {
            listeners.iter().map(|it| format!("{}://{}", it.protocol, address(it))).collect::<Vec<_>>().join(",")
        };
        [("listeners".into(), join(|it| &it.bind)), ("advertised.listeners".into(), join(|it| &it.advertised))]
    }

    /// Returns whether any of the listeners accepts clients on this host address without a login.
    fn admit_everybody(listeners: &[Self], host: &str) -> bool {
        let mut plain = listeners.iter().filter(|it| it.protocol == SecurityProtocol::Plaintext);
        plain.any(|it| [host, "0.0.0.0", "::"].contains(&it.bind.host.as_str()))
    }
}

impl NodeConfig {
    /// Reads the file and the environment.
    pub fn load(file: &Path) -> Result<Self, Mistakes> {
        Self::read(&mut Values::load(file)?)
    }

    /// Parses `text` as if it were the content of `file`, ignoring the environment variables that override settings.
    pub fn of_text(file: &Path, text: &str) -> Result<Self, Mistakes> {
        let environment = values::environment_of(file);
        Self::parse(file, text, move |name| environment(name).filter(|_| !name.starts_with(variables::PREFIX)))
    }

    fn parse(
        file: &Path,
        text: &str,
        environment: impl Fn(&str) -> Option<String> + 'static,
    ) -> Result<Self, Mistakes> {
        Self::read(&mut Values::parse(file, text, environment)?)
    }

    fn read(values: &mut Values) -> Result<Self, Mistakes> {
        let file = &values.file().to_owned();
        let dir = file.parent().unwrap_or(Path::new("")).to_owned();
        let process = ProcessConfig::read(values, file);
        let connector = values.read("connector.node", "0", |text| {
            number(text, 0..=i64::from(i32::MAX)).map(|id| u32::try_from(id).ok().filter(|id| *id > 0).map(NodeId))
        });
        let tls = tls::read(values, &dir);
        let logins = logins::read(values, &dir);
        let certificates = logins::certificates(values, &dir);
        let web = web::read(values, &dir, tls == Some(None), logins.as_ref());
        let listeners = values.read("listeners", DEFAULT_LISTENERS, listeners);
        let advertised = values.read("advertised.listeners", "", |text| match text {
            "" => Ok(None),
            text => self::listeners(text).map(Some),
        });
        let num_partitions = values.read("num.partitions", "1", |text| number(text, 1..=10_000));
        let auto_create_topics = values.read("auto.create.topics.enable", "true", flag);
        let default_readers = values.read("default.readers", "", organisations);
        let default_ordering = values.read("default.ordering", "network", |text| text.parse().map_err(str::to_owned));
        let inviter = values.read("invited.by", "", |text| match text {
            "" => Ok(None),
            text => OrgId::new(text).map(Some).map_err(|error| error.to_string()),
        });
        let hides_members = values.read("hide.members", "false", flag);
        let has_plain_names = values.is_given("plain.names.of.partners");
        let plain_names = values.read("plain.names.of.partners", "", |text| match text {
            _ if !has_plain_names => Ok(PlainNames::Unset),
            "*" => Ok(PlainNames::All),
            text => organisations(text).map(PlainNames::Of),
        });
        let super_users = values.read("super.users", "", logins::users);
        let allow_without_acl = values.read("allow.everyone.if.no.acl.found", "true", flag);
        let connections_max = values.read("max.connections", "10000", |text| number(text, 1..=1_000_000));
        let queued_bytes = values.read("queued.max.request.bytes", "268435456", |text| number(text, 1 << 20..=1 << 40));
        let idle_ms = values.read("connections.max.idle.ms", "600000", |text| number(text, 1_000..=WEEK_MS));
        let groups = groups::limits(values);
        let txn_timeout_ms =
            values.read("transaction.max.timeout.ms", "900000", |text| number(text, 1..=i32::MAX.into()));
        let check_ms = values.read("log.retention.check.interval.ms", "300000", |text| number(text, 1..=WEEK_MS));
        let metadata_log_bytes = values
            .read("metadata.log.max.record.bytes.between.snapshots", "268435456", |text| number(text, 1..=i64::MAX));
        let listeners = listeners.zip(advertised).and_then(|(bound, advertised)| {
            let paired = pair(bound, advertised);
            paired.map_err(|(name, what)| values.mistaken(name, "listeners", what)).ok()
        });
        if let (Some(None), Some(listeners)) = (&tls, &listeners)
            && let Some(secured) = listeners.iter().find(|listener| listener.protocol.uses_tls())
        {
            let what = format!("is missing: a PEM file with the key and the certificates of {}", secured.protocol);
            values.mistaken("ssl.keystore.location", "listeners", what);
        }
        let s3 = s3::read(values, tls == Some(None), listeners.as_deref());
        let schemas = schemas::read(values, &dir, tls == Some(None), listeners.as_deref());
        let origins = values.finish()?;
        let read = || {
            Some(NodeConfig {
                process: ProcessConfig { origins, ..process? },
                connector: connector?,
                listeners: listeners?,
                web: web?,
                s3: s3?,
                schemas: schemas?,
                tls: tls?,
                logins: logins?,
                certificates: certificates?,
                num_partitions: i32::try_from(num_partitions?).ok()?,
                auto_create_topics: auto_create_topics?,
                default_readers: default_readers?,
                default_ordering: default_ordering?,
                plain_names: plain_names?,
                inviter: inviter?,
                hides_members: hides_members?,
                permissions: Permissions {
                    super_users: super_users?,
                    anyone_shares: false,
                    allow_without_acl: allow_without_acl?,
                },
                connections_max: usize::try_from(connections_max?).ok()?,
                queued_requests_bytes_max: usize::try_from(queued_bytes?).ok()?,
                connection_idle_max: Duration::from_millis(idle_ms?.unsigned_abs()),
                groups: groups?,
                txn_timeout_ms_max: txn_timeout_ms? as u32,
                retention_check_interval: Duration::from_millis(check_ms?.unsigned_abs()),
                metadata_log_bytes: metadata_log_bytes?.unsigned_abs(),
            })
        };
        // A setting that could not be read has already been reported as a mistake.
        read().ok_or_else(|| Mistakes::one(file, None, "a setting is missing".into()))
    }

    /// Loads the keys, genesis, certificates and connector that the configuration names, and checks that they belong
    /// together.
    pub fn prepare(&self) -> Result<Prepared, Mistakes> {
        let (prepared, tls) = both(self.prepare_without_keystore(), self.keystore())?;
        Ok(Prepared { tls, ..prepared })
    }

    /// Like [`prepare`](Self::prepare), but leaves out the listeners' certificate.
    pub(crate) fn prepare_without_keystore(&self) -> Result<Prepared, Mistakes> {
        let prepared = self.process.prepare(&self.client_ports()).and_then(|prepared| {
            if let Some(connector) = self.connector {
                self.check_connector(connector, &prepared)
                    .map_err(|what| self.process.wrong("connector.node", what))?;
            }
            folders::check_connector(&self.process, prepared.has_connector, self.connector)?;
            Ok(prepared)
        });
        let (prepared, trust) = both(prepared, self.trust())?;
        let warnings = [prepared.warnings.clone(), self.warnings(&prepared), self.login_warnings(&trust)].concat();
        Ok(Prepared { warnings, ..prepared })
    }

    /// Fails if two of the node's listeners use the same port. Unlike [`prepare`](Self::prepare), it reads no file.
    pub fn check_own_ports(&self) -> Result<(), Mistakes> {
        self.process.check_ports(&[self.client_ports(), self.process.listeners(None)].concat())
    }

    /// Returns all addresses on which the node listens, each with its setting.
    pub fn addresses(&self, prepared: &Prepared) -> Vec<(&'static str, &Address)> {
        [self.client_ports(), self.process.listeners(Some(prepared.ports))].concat()
    }

    fn client_ports(&self) -> Vec<checks::Listening<'_>> {
        let mut clients: Vec<_> = self.listeners.iter().map(|listener| ("listeners", &listener.bind)).collect();
        clients.extend(self.web.listener.iter().map(|address| ("web.listener", address)));
        clients.extend(self.s3.listener.iter().map(|address| ("s3.listener", address)));
        clients.extend(self.schemas.listener.iter().map(|address| ("schema.listener", address)));
        clients
    }

    /// Returns warnings about the gateway's settings that have no effect.
    fn warnings(&self, prepared: &Prepared) -> Vec<String> {
        let process = &self.process;
        let mut warnings = Vec::new();
        if self.web.listener.is_none() {
            warnings.extend(process.without_effect(&["web.hosts", "web.oidc.client.id"], "web.listener is not set"));
        }
        if self.s3.listener.is_none() {
            warnings.extend(process.without_effect(&s3::DETAILS, "s3.listener is not set"));
        }
        if self.schemas.listener.is_none() {
            warnings.extend(process.without_effect(&schemas::LISTENER_DETAILS, "schema.listener is not set"));
        }
        if self.schemas.registry.is_none() {
            warnings.extend(process.without_effect(&schemas::REGISTRY_DETAILS, "schema.registry.url is not set"));
        }
        if self.web.listener.is_none()
            && !self.s3.uses_tls
            && !self.schemas.uses_tls
            && !self.listeners.iter().any(|listener| listener.protocol.uses_tls())
        {
            warnings.extend(process.without_effect(&[KEYSTORE, ISSUER], "no listener is SSL or SASL_SSL"));
        }
        if let Some(TlsConfig::Files(_)) = self.tls {
            warnings.extend(process.without_effect(&[ISSUER], &format!("{KEYSTORE} is set")));
        }
        if !prepared.has_connector && self.connector.is_none() {
            let reason = "without a connector address or connector.node, this node is a witness and creates no topics";
            warnings.extend(process.without_effect(&["default.ordering", "default.readers", "num.partitions"], reason));
        }
        let own = &prepared.identity.org;
        let lacks_address = |org: &OrgId| lacks_address(&prepared.roster, org);
        for org in self.default_readers.iter().filter(|org| *org != own && lacks_address(own) && lacks_address(org)) {
            let what = format!(
                "default.readers names {org}, but it and {own} both have a node without an address that partners can dial: new \
                 topics are not shared with it"
            );
            warnings.push(process.wrong("default.readers", what).to_string());
        }
        let plain_names = if let PlainNames::Of(partners) = &self.plain_names { &partners[..] } else { &[] };
        let members: Vec<_> = prepared.roster.organisations().map(OrgId::as_str).collect();
        for (setting, named) in
            [("default.readers", &self.default_readers[..]), ("plain.names.of.partners", plain_names)]
        {
            // This is only a warning: the organisation may be about to join, or may have joined since the genesis file
            // was last synced.
            for org in named.iter().filter(|org| !members.contains(&org.as_str()) && !prepared.roster.are_we_removed())
            {
                let genesis = process.genesis();
                let members = members.join(", ");
                let what = format!(
                    "{setting} names {org}, which is not in the network of {genesis} ({members}). It has no effect until \
                     {org} joins: check the spelling"
                );
                warnings.push(process.wrong(setting, what).to_string());
            }
        }
        warnings
    }

    fn check_connector(&self, connector: NodeId, prepared: &Prepared) -> Result<(), String> {
        let genesis = self.process.genesis();
        let org = &prepared.identity.org;
        if prepared.has_connector {
            return Err(format!("connector.node is {connector}, but {genesis} gives this node a connector of its own"));
        }
        match prepared.roster.node(connector).filter(|node| node.org == *org) {
            Some(node) if node.connector_address.is_some() => Ok(()),
            Some(_) => {
                Err(format!("connector.node is {connector}, but {genesis} has no connector address of that node"))
            }
            None => Err(format!("connector.node is {connector}, which is not a node of {org} in {genesis}")),
        }
    }

    /// The gateway's settings.
    pub fn settings(&self, listeners: Vec<Arc<Listener>>) -> Settings {
        let mut payloads =
            waybill_connector::Options { store: self.process.payload_store.clone(), ..Default::default() };
        payloads.serve.connections_limit += waybill_transport::descriptors::further_partner_connections();
        Settings {
            payloads,
            keeps_erased: self.process.keeps_erased.clone(),
            own_files: self.process.own_files("node.toml"),
            review: Some(Arc::new(self.clone())),
            cleaner_backoff: self.process.cleaner_backoff,
            ledger_retention: self.process.ledger_retention,
            evidence_retention: self.process.evidence_retention,
            events: self.process.events.clone(),
            schema_registry: self.schemas.registry.clone(),
            detector: self.process.detector,
            audit: self.process.audit.clone(),
            load_policy: self.process.load_policy,
            default_partitions: self.num_partitions,
            auto_create_topics: self.auto_create_topics,
            default_readers: self.default_readers.clone(),
            default_ordering: self.default_ordering,
            plain_names: self.plain_names.clone(),
            inviter: self.inviter.clone(),
            hides_members: self.hides_members,
            permissions: self.permissions.clone(),
            logins: self.logins.clone(),
            connections_max: self.connections_max,
            queued_requests_bytes_max: self.queued_requests_bytes_max,
            connection_idle_max: self.connection_idle_max,
            groups: self.groups,
            txn_timeout_ms_max: self.txn_timeout_ms_max,
            retention_check_interval: self.retention_check_interval,
            metadata_log_bytes: self.metadata_log_bytes,
            connector: self.connector,
            ..Settings::new(listeners)
        }
    }
}

/// The host in a node's address, which may be an internal one. `None` if the node has no address.
pub fn host_of(address: &str) -> Option<&str> {
    split_address(to_dial(address, true)?).ok().map(|(host, _)| host)
}

fn organisations(text: &str) -> Result<Vec<OrgId>, String> {
    list(text).map(|name| OrgId::new(name).map_err(|error| format!("{name}: {error}"))).collect()
}

/// Parses a list such as `PLAINTEXT://host:port,SASL_SSL://host:port`, as Kafka does. An empty host means every address
/// of the machine.
fn listeners(text: &str) -> Result<Vec<(SecurityProtocol, Address)>, String> {
    let one = |text: &str| {
        let (name, at) = text.split_once("://").ok_or_else(|| format!("{text:?} is not PROTOCOL://host:port"))?;
        let protocol = SecurityProtocol::named(name);
        let protocol =
            protocol.ok_or_else(|| format!("{name} is not one of PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL"))?;
        let at = if at.starts_with(':') { format!("0.0.0.0{at}") } else { at.to_owned() };
        Ok((protocol, address(&at)?))
    };
    let all: Vec<_> = list(text).map(one).collect::<Result<_, String>>()?;
    match all.first() {
        None => Err("names no listener".into()),
        Some(_) if (1..all.len()).any(|at| all[..at].iter().any(|before| before.0 == all[at].0)) => {
            Err("names two listeners of one protocol".into())
        }
        Some(_) => Ok(all),
    }
}

/// Pairs each listener with its advertised address. The error names the setting.
fn pair(
    bound: Vec<(SecurityProtocol, Address)>,
    advertised: Option<Vec<(SecurityProtocol, Address)>>,
) -> Result<Vec<ClientListener>, (&'static str, String)> {
    let told = advertised.as_ref().unwrap_or(&bound);
    if let Some((unknown, _)) = told.iter().find(|(protocol, _)| !bound.iter().any(|(known, _)| known == protocol)) {
        return Err(("advertised.listeners", format!("has {unknown}, which is not among the listeners")));
    }
    let one = |(protocol, bind): &(SecurityProtocol, Address)| {
        let advertised = told.iter().find(|(known, _)| known == protocol).map(|(_, address)| address.clone());
        let lacking = || ("advertised.listeners", format!("lacks {protocol}: list every listener there"));
        let advertised = Some(advertised.ok_or_else(lacking)?)
            .filter(|address| !["0.0.0.0", "[::]", "::"].contains(&address.host.as_str()));
        let missing =
            || format!("does not say where clients reach {protocol}: {} is not an address to connect to", bind.host);
        let advertised = advertised.ok_or_else(|| ("advertised.listeners", missing()))?;
        Ok(ClientListener { protocol: *protocol, bind: bind.clone(), advertised })
    };
    bound.iter().map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_connector::store::choice::Choice;

    fn parse(text: &str) -> Result<NodeConfig, String> {
        NodeConfig::parse(Path::new("/etc/waybill/node.toml"), text, |_| None).map_err(|mistakes| mistakes.to_string())
    }

    #[test]
    fn a_key_in_the_wrong_place_is_told_where_it_belongs() {
        let told = parse("cache.bytes = 1\n[events]\nenable = true\nnum.partitions = 3").unwrap_err();
        assert!(
            told.contains(":1: cache.bytes is not a setting of this process: it belongs in connector.toml"),
            "{told}"
        );
        assert!(told.ends_with("if it is num.partitions, move it above the first [table]"), "{told}");
    }

    #[test]
    fn baselines_for_benchmarks_are_accepted_but_not_advertised() {
        for policy in ["round-robin", "two-choices"] {
            assert!(parse(&format!("load.policy = '{policy}'")).is_ok());
            assert!(Example::ALL.iter().all(|example| !example.text.contains(policy)));
        }
    }

    #[test]
    fn every_mistake_is_told_with_its_line() {
        let told = parse(
            "listeners = \"PLAINTEXT://0.0.0.0:9092,SASL_SSL://:9093\"\n\
             num.partition = 3\n\
             \n\
             [auto.create.topics]\n\
             enable = \"perhaps\"\n\
             [connections]\n\
             max.idle.ms = 5\n",
        )
        .unwrap_err();
        let lines: Vec<&str> = told.lines().collect();
        let expected = [
            "/etc/waybill/node.toml:1: advertised.listeners does not say where clients reach PLAINTEXT: 0.0.0.0 is not an address to connect to",
            "/etc/waybill/node.toml:2: num.partition is not a setting: is it num.partitions?",
            "/etc/waybill/node.toml:5: auto.create.topics.enable is \"perhaps\": neither true nor false",
            "/etc/waybill/node.toml:7: connections.max.idle.ms is \"5\": not a number from 1000 to 604800000",
        ];
        assert_eq!(lines, expected);
        let told = parse("listeners = \"SSL://localhost:9093\"").unwrap_err();
        assert!(told.starts_with("/etc/waybill/node.toml:1: ssl.keystore.location is missing: a PEM file"), "{told}");
    }

    #[test]
    fn the_web_listener_needs_a_key_store_and_plain_host_names() {
        let told = parse("web.listener = \"0.0.0.0:9097\"\nweb.hosts = \"a.example:9097\"").unwrap_err();
        assert!(told.contains("node.toml:1: ssl.keystore.location is missing: web.listener is HTTPS"), "{told}");
        assert!(told.contains("a.example:9097 is not a host name"), "{told}");
        assert_eq!(parse("web.hosts = \"A.example, [::1]\"").unwrap().process.web_hosts, ["a.example", "::1"]);
    }

    #[test]
    fn a_table_that_means_nothing_is_not_passed_over() {
        let told = parse("num.partitions = 3\n[[listeners]]\nprotocol = \"SSL\"\n").unwrap_err();
        assert!(told.starts_with("/etc/waybill/node.toml:2: listeners must be a string"), "{told}");
    }

    #[test]
    fn a_file_that_is_not_toml_is_told_where() {
        let told = parse("genesis = \"a\"\nkeys = \n").unwrap_err();
        assert!(told.starts_with("/etc/waybill/node.toml:2: "), "{told}");
        assert!(parse("keys\u{a0}= 'a'").unwrap_err().contains("The line has U+00A0"));
    }

    #[test]
    fn the_environment_wins_over_the_file() {
        let environment = |name: &str| (name == "WAYBILL_NUM_PARTITIONS").then(|| "7".to_owned());
        let file = Path::new("node.toml");
        assert_eq!(NodeConfig::parse(file, "num.partitions = 3", environment).unwrap().num_partitions, 7);
        let wrong = |name: &str| (name == "WAYBILL_NUM_PARTITIONS").then(|| "many".to_owned());
        let told = NodeConfig::parse(file, "num.partitions = 3", wrong).unwrap_err().to_string();
        assert_eq!(told, "WAYBILL_NUM_PARTITIONS is \"many\": not a number from 1 to 10000");
    }

    #[test]
    fn payloads_are_kept_where_the_file_and_the_environment_say() {
        let environment = |name: &str| match name {
            "AWS_ACCESS_KEY_ID" | "AWS_SECRET_ACCESS_KEY" => Some("x".to_owned()),
            _ => None,
        };
        let file = "payload.store = \"s3://payloads/acme\"\npayload.bucket.wait = true\n";
        let config = NodeConfig::parse(Path::new("node.toml"), file, environment).unwrap();
        let Choice::Bucket(options) = config.settings(Vec::new()).payloads.store else { panic!("{config:?}") };
        assert_eq!((options.address.to_string(), options.wait_for_bucket), ("s3://payloads/acme".into(), true));
        let told = parse("payload.store = \"s3:payloads\"").unwrap_err();
        assert!(
            told.starts_with("/etc/waybill/node.toml:1: payload.store is \"s3:payloads\": neither disk nor"),
            "{told}"
        );
        let keeps = |file| parse(file).unwrap().settings(Vec::new()).keeps_erased;
        assert_eq!(keeps("payload.keep.erased = \" \""), None);
        assert_eq!(keeps("payload.keep.erased = \"a court wants them\"").as_deref(), Some("a court wants them"));
        let told = parse("payload.bucket.wait = true").unwrap_err();
        assert_eq!(told, "/etc/waybill/node.toml:1: payload.bucket.wait is true, but payload.store is not a bucket");
    }

    #[test]
    fn clients_are_told_where_to_connect() {
        let config =
            parse("listeners = \"PLAINTEXT://:9092\"\nadvertised.listeners = \"PLAINTEXT://kafka.acme.example:19092\"");
        let listener = &config.unwrap().listeners[0];
        assert_eq!(
            (listener.bind.to_string(), listener.advertised.to_string()),
            ("0.0.0.0:9092".into(), "kafka.acme.example:19092".into())
        );
        let told = parse("listeners = \"PLAINTEXT://:9092\"").unwrap_err();
        assert!(told.contains("advertised.listeners does not say where clients reach PLAINTEXT"), "{told}");
        let version_6 = parse("listeners = \"PLAINTEXT://[::1]:9092\"").unwrap().listeners[0].bind.clone();
        assert_eq!((version_6.host.as_str(), version_6.to_string()), ("::1", "[::1]:9092".into()));
        let told = parse("advertised.listeners = \"SSL://a:1\"").unwrap_err();
        assert!(told.contains("SSL, which is not among the listeners"), "{told}");
        let told = parse("listeners = \"PLAINTEXT://a:1,PLAINTEXT://b:2\"").unwrap_err();
        assert!(told.contains("two listeners of one protocol"), "{told}");
    }
}
