//! Where a new node listens.

use super::{NodeDir, SetupError};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, TcpListener};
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
    /// For other nodes, `host:port`. `None` if it only dials out.
    pub peer: Option<String>,
    /// For Kafka clients, on loopback.
    pub kafka: u16,
    /// For operators, on loopback.
    pub http: u16,
    /// Whether it dials through `HTTPS_PROXY` although it has an address.
    pub uses_proxy: bool,
}

impl Listening {
    /// Where the node listens for others: on all interfaces, unless its address is of the loopback.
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
        let others = NodeDir::known().into_iter().filter_map(|dir| dir.load().ok());
        let taken = others.flat_map(|config| {
            let own = [config.process.peer_listener.port, config.process.http_listener.port];
            config.listeners.into_iter().map(|listener| listener.bind.port).chain(own)
        });
        self.choose_beside(taken.collect(), |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok())
    }

    fn choose_beside(&self, mut taken: BTreeSet<u16>, is_free: impl Fn(u16) -> bool) -> Result<Ports, SetupError> {
        let peer = self.peer_listener();
        let peer_port = peer.as_deref().and_then(|peer| Some(split_address(peer).ok()?.1));
        let given: Vec<u16> = [peer_port, self.kafka_port, self.http_port].into_iter().flatten().collect();
        if let Some(twice) = given.iter().find(|port| given.iter().filter(|other| other == port).count() > 1) {
            return Err(SetupError::Ports(format!(
                "port {twice} is given twice: nodes, Kafka clients and HTTP need one each"
            )));
        }
        taken.extend(given);
        let choose = |given: Option<u16>, first: u16, flag: &str| {
            let free = || (first..=u16::MAX).step_by(STEP).find(|port| !taken.contains(port) && is_free(*port));
            given
                .or_else(free)
                .ok_or_else(|| SetupError::Ports(format!("no free port was found: name one with {flag}")))
        };
        let kafka = choose(self.kafka_port, KAFKA, "--kafka-port")?;
        Ok(Ports { peer, kafka, http: choose(self.http_port, HTTP, "--http-port")?, uses_proxy: false })
    }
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
        let ports = at("acme.example:9096").choose_beside([9092].into(), |port| port != 9192).unwrap();
        assert_eq!((ports.kafka, ports.http), (9292, 9196));
        let twice = Listening { kafka_port: Some(9094), ..at("acme.example:9094") };
        assert!(twice.choose_beside([].into(), |_| true).unwrap_err().to_string().contains("9094 is given twice"));
    }
}
