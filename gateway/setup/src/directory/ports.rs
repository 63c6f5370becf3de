//! Chooses the addresses and ports on which a new node listens, avoiding those of other nodes on the machine.

use super::{NodeDir, SetupError};
use crate::config::NodeConfig;
use rustls::pki_types::ServerName;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use waybill_auth::is_loopback;
use waybill_node::listener::Address;
use waybill_types::address::{check_node_address, split_address, to_dial};

const KAFKA: u16 = 9092;
const HTTP: u16 = 9096;
/// Further nodes on one machine get their ports in these steps, as in `waybill dev`.
const STEP: usize = 100;

/// What the operator has said about a new node's ports.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Listening {
    /// The address at which other organisations reach this node. Votes and payloads share its port.
    #[arg(long, value_name = "HOST:PORT", value_parser = node_address)]
    pub address: Option<String>,
    /// Where the node listens for other nodes, if a firewall or a load balancer translates the port.
    #[arg(long, value_name = "HOST:PORT", value_parser = listener, requires = "address")]
    pub listen: Option<String>,
    /// The port for Kafka clients on this machine. By default 9092, or 9192 if that is taken, and so on.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub kafka_port: Option<u16>,
    /// The port for the web page and for commands. By default 9096, or 9196 if that is taken, and so on.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub http_port: Option<u16>,
}

/// Where a new node listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ports {
    /// The listener for other nodes, as `host:port`. It is `None` if the node only dials out.
    pub peer: Option<String>,
    /// The port for Kafka clients, on loopback.
    pub kafka: u16,
    /// The HTTP port for operators, on loopback.
    pub http: u16,
    /// Whether it dials through `HTTPS_PROXY` although it has an address.
    pub uses_proxy: bool,
}

impl Listening {
    /// Returns where the node listens for other nodes. Without `--listen`, that is all interfaces, unless the node's
    /// address is a loopback address.
    pub fn peer_listener(&self) -> Option<String> {
        let address = self.address.as_deref()?;
        let address = to_dial(address, true)?;
        let (host, port) = split_address(address).ok()?;
        self.listen.clone().or(Some(match host.parse::<IpAddr>() {
            Ok(ip) if ip.is_loopback() => address.to_owned(),
            Ok(IpAddr::V6(_)) => format!("[::]:{port}"),
            _ => format!("0.0.0.0:{port}"),
        }))
    }

    /// Fills in ports that nobody listens on, and that no other known node of this machine has.
    pub fn choose(&self) -> Result<Ports, SetupError> {
        self.choose_among(&mut FreePorts::of_machine())
    }

    pub(super) fn choose_among(&self, free: &mut FreePorts) -> Result<Ports, SetupError> {
        let peer = self.peer_listener();
        let peer_port = peer.as_deref().and_then(|peer| Some(split_address(peer).ok()?.1));
        let given: Vec<u16> = [peer_port, self.kafka_port, self.http_port].into_iter().flatten().collect();
        if let Some(twice) = given.iter().find(|port| given.iter().filter(|other| other == port).count() > 1) {
            return Err(SetupError::Ports(format!(
                "port {twice} is given twice: nodes, Kafka clients and HTTP need one each"
            )));
        }
        free.taken.extend(given);
        let kafka = free.take(self.kafka_port, KAFKA, "--kafka-port")?;
        Ok(Ports { peer, kafka, http: free.take(self.http_port, HTTP, "--http-port")?, uses_proxy: false })
    }
}

/// Hands out ports that nobody listens on, and that no known node of this machine has.
pub(super) struct FreePorts {
    taken: BTreeSet<u16>,
    is_free: fn(u16) -> bool,
}

impl FreePorts {
    pub fn of_machine() -> Self {
        let mut free = FreePorts {
            taken: BTreeSet::new(),
            is_free: |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok(),
        };
        NodeDir::known().into_iter().filter_map(|dir| dir.peek()).for_each(|config| free.avoid(&config));
        free
    }

    pub fn avoid(&mut self, config: &NodeConfig) {
        let own = [&config.process.peer_listener, &config.process.http.listener];
        let endpoints = [&config.web.listener, &config.s3.listener, &config.schemas.listener].into_iter().flatten();
        let all = config.listeners.iter().map(|listener| &listener.bind).chain(own).chain(endpoints);
        self.taken.extend(all.map(|address| address.port));
    }

    /// The port that is given, or the first free one in steps from `first`. The error suggests `flag`.
    pub fn take(&mut self, given: Option<u16>, first: u16, flag: &str) -> Result<u16, SetupError> {
        let free = || (first..=u16::MAX).step_by(STEP).find(|port| !self.taken.contains(port) && (self.is_free)(*port));
        let port = given.or_else(free);
        let port = port.ok_or_else(|| SetupError::Ports(format!("no free port was found: name one with {flag}")))?;
        self.taken.insert(port);
        Ok(port)
    }
}

/// Returns the address to bind in order to be reached as `host`: all interfaces, unless `host` is a loopback name or
/// address.
pub(super) fn listener_for(host: &str, port: u16) -> Address {
    let host = match host.parse::<IpAddr>() {
        Ok(ip) if ip.is_loopback() => host,
        Ok(IpAddr::V6(_)) => "::",
        _ if is_loopback(host) => "127.0.0.1",
        _ => "0.0.0.0",
    };
    Address { host: host.into(), port }
}

/// Returns the default host name under which clients reach a node: the host in its address, or otherwise the machine's
/// name.
pub(super) fn default_host(address: &str) -> String {
    let of_machine = || client_host(std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?.trim()).ok();
    let in_address = crate::config::host_of(address).and_then(|host| client_host(host).ok());
    in_address.or_else(of_machine).unwrap_or_else(|| "localhost".into())
}

/// Checks a name under which clients are to reach a node. It must fit into a certificate.
pub fn client_host(text: &str) -> Result<String, String> {
    let host = text.trim_matches(['[', ']']).to_ascii_lowercase();
    if host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()) || ServerName::try_from(host.as_str()).is_err() {
        return Err("clients cannot dial that: give this machine's name or address, without a port".into());
    }
    Ok(host)
}

/// Checks an address that an operator gives to a node.
pub fn node_address(text: &str) -> Result<String, String> {
    if text.is_empty() || text.ends_with(":0") || text.starts_with("0.0.0.0:") || text.starts_with("[::]:") {
        return Err("others cannot dial that: give this machine's name or address, and a port".into());
    }
    check_node_address(text).map(|_| text.to_owned())
}

fn listener(text: &str) -> Result<String, String> {
    split_address(text).map(|_| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(address: &str) -> Listening {
        Listening { address: Some(address.into()), ..Listening::default() }
    }

    #[test]
    fn a_node_listens_on_the_port_of_its_address() {
        for (address, listener) in [
            ("acme.example:443", "0.0.0.0:443"),
            ("internal:10.0.0.2:9094", "0.0.0.0:9094"),
            ("[2001:db8::1]:9094", "[::]:9094"),
            ("127.0.0.2:9094", "127.0.0.2:9094"),
        ] {
            assert_eq!(at(address).peer_listener().as_deref(), Some(listener));
        }
        let translated = Listening { listen: Some("10.0.0.2:9094".into()), ..at("acme.example:443") };
        assert_eq!(translated.peer_listener().as_deref(), Some("10.0.0.2:9094"));
        assert_eq!(Listening::default().peer_listener(), None);
    }

    #[test]
    fn ports_avoid_other_nodes_listeners_and_each_other() {
        let mut free = FreePorts { taken: [9092].into(), is_free: |port| port != 9192 };
        let ports = at("acme.example:9096").choose_among(&mut free).unwrap();
        assert_eq!((ports.kafka, ports.http), (9292, 9196));
        let twice = Listening { kafka_port: Some(9094), ..at("acme.example:9094") };
        assert!(twice.choose_among(&mut free).unwrap_err().to_string().contains("9094 is given twice"));
    }
}
