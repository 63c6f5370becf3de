//! Finds out whether a service that runs could listen on its configured addresses after a restart.

use super::SetupError;
use super::service::Service;
use std::collections::HashSet;
use std::fs;
use std::io::ErrorKind;
use std::net::TcpListener;
use waybill_node::listener::Address;

/// The state of a listening socket in the kernel's tables.
const LISTENS: &str = "0A";

impl Service {
    /// Returns why the service could not listen on one of these addresses, each of which comes with its setting.
    pub fn why_it_cannot_listen(&self, addresses: &[(&str, &Address)]) -> Result<Option<String>, SetupError> {
        let own = listening_ports(&self.property("MainPID")?);
        let may_use_all = self.property("AmbientCapabilities")?.contains("cap_net_bind_service");
        let lowest_port = if may_use_all { 0 } else { lowest_unprivileged_port() };
        Ok(addresses.iter().find_map(|(setting, address)| {
            if (1..lowest_port).contains(&address.port) {
                return Some(format!(
                    "the service may not listen on ports below {lowest_port}, and {setting} names {address}"
                ));
            }
            let error = TcpListener::bind((address.host.as_str(), address.port)).err()?;
            // If we cannot tell which ports the node has, any port that is in use may be one of them.
            let is_own =
                error.kind() == ErrorKind::AddrInUse && own.as_ref().is_none_or(|own| own.contains(&address.port));
            (!is_own).then(|| format!("the node cannot listen on {address}, which {setting} names: {error}"))
        }))
    }
}

/// Returns the lowest port on which a process without privileges may listen, or 0 if the kernel does not tell us.
fn lowest_unprivileged_port() -> u16 {
    let text = fs::read_to_string("/proc/sys/net/ipv4/ip_unprivileged_port_start").unwrap_or_default();
    text.trim().parse().unwrap_or_default()
}

/// Returns the TCP ports on which a process listens, or `None` if the kernel does not tell us.
fn listening_ports(process: &str) -> Option<HashSet<u16>> {
    let mut sockets = HashSet::new();
    for entry in fs::read_dir(format!("/proc/{process}/fd")).ok()? {
        match fs::read_link(entry.ok()?.path()) {
            Ok(target) => _ = sockets.insert(target.to_string_lossy().into_owned()),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(_) => return None,
        }
    }
    let table = |name| fs::read_to_string(format!("/proc/{process}/net/{name}"));
    // A machine without IPv6 has no second table.
    let rows = table("tcp").ok()? + &table("tcp6").unwrap_or_default();
    let port_of = |row: &str| {
        let [_, local, _, state, _, _, _, _, _, inode, ..] = Vec::from_iter(row.split_whitespace())[..] else {
            return None;
        };
        let port = u16::from_str_radix(local.rsplit_once(':')?.1, 16).ok()?;
        (state == LISTENS && sockets.contains(&format!("socket:[{inode}]"))).then_some(port)
    };
    Some(rows.lines().filter_map(port_of).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_has_the_ports_on_which_it_listens() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let client = std::net::TcpStream::connect(address).unwrap();
        let ports = listening_ports("self").unwrap();
        assert!(ports.contains(&address.port()) && !ports.contains(&client.local_addr().unwrap().port()));
        assert_eq!(listening_ports("0"), None);
    }
}
