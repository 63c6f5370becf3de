//! Parses and checks the network addresses of nodes.
//!
//! The form of an address says who may dial it:
//!
//! | address | who dials it |
//! |---|---|
//! | `host:port` | every node |
//! | `internal:host:port` | the nodes of the same organisation |
//! | empty | nobody |

use crate::NodeEntry;
use alloc::{format, string::String};

const ADDRESS_BYTES_MAX: usize = 300;

/// Checks an address that an operator gives a node.
pub fn check_node_address(text: &str) -> Result<(), String> {
    split_address(NodeEntry::internal(text).unwrap_or(text)).map(drop)
}

/// Checks the addresses of one organisation's nodes.
pub fn check_addresses(nodes: &[NodeEntry]) -> Result<(), String> {
    for node in nodes {
        for address in [Some(&node.peer_address), node.connector_address.as_ref()].into_iter().flatten() {
            let is_valid = match node.is_reachable() {
                true => split_address(address).is_ok(),
                false => *address == node.peer_address && (address.is_empty() || check_node_address(address).is_ok()),
            };
            if !is_valid || address.len() > ADDRESS_BYTES_MAX {
                return Err(format!("an address of node {} is not host:port", node.id));
            }
        }
    }
    let mut without = nodes.iter().filter(|node| node.peer_address.is_empty());
    match (without.next(), without.next()) {
        (Some(one), Some(other)) => Err(format!(
            "nodes {} and {} of {} both have no address, so they cannot reach each other: give one of them an address \
             that only its own organisation dials, with --address internal:HOST:PORT",
            one.id, other.id, one.org
        )),
        _ => Ok(()),
    }
}

/// Returns the `host:port` at which another node can dial a node with this address, or `None` if it cannot.
/// `is_sibling` says whether both nodes belong to the same organisation.
pub fn to_dial(address: &str, is_sibling: bool) -> Option<&str> {
    match NodeEntry::internal(address) {
        Some(internal) => is_sibling.then_some(internal),
        None => Some(address).filter(|address| !address.is_empty()),
    }
}

/// The placeholder for every address in the genesis of `waybill dev`. The real addresses are chosen at each start and
/// set in the directory.
pub const CHOSEN_AT_START: &str = "127.0.0.1:0";

/// Describes for people where a node is, for example `at host:port` or `without an address`.
pub fn place_of(node: &NodeEntry) -> String {
    match node.peer_address.as_str() {
        "" => "without an address".into(),
        CHOSEN_AT_START => "on this machine".into(),
        address => format!("at {address}"),
    }
}

/// Splits `host:port`, removing the brackets of an IPv6 address. Accepts only host names and IP addresses, because
/// addresses stay in a genesis permanently and are shown to everyone who signs it.
pub fn split_address(text: &str) -> Result<(&str, u16), String> {
    let named = |host: &str| {
        !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.'))
    };
    let split = text.rsplit_once(':').and_then(|(host, port)| {
        let version_6 = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let valid = version_6.map_or_else(|| named(host), |host| host.parse::<core::net::Ipv6Addr>().is_ok());
        Some((version_6.unwrap_or(host), port.parse().ok().filter(|_| valid)?))
    });
    split.ok_or_else(|| format!("{text:?} is not an address: use host:port"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{NodeId, OrgId, PublicKey};
    use alloc::vec::Vec;

    #[test]
    fn an_address_is_a_host_and_a_port_and_nothing_that_a_terminal_obeys() {
        for (good, host, port) in [
            ("waybill.acme.example:9094", "waybill.acme.example", 9094),
            ("10.0.0.1:1", "10.0.0.1", 1),
            ("[::1]:65535", "::1", 65535),
        ] {
            assert_eq!(split_address(good), Ok((host, port)));
        }
        for bad in ["", "acme", "acme:", ":9094", "acme:65536", "::1:9094", "[acme]:1", "\u{1b}[2Kacme:1"] {
            assert!(split_address(bad).is_err(), "{bad:?}");
        }
    }

    fn check(addresses: &[(&str, Option<&str>)]) -> Result<(), String> {
        let node = |(id, (peer, connector)): (u32, &(&str, Option<&str>))| NodeEntry {
            id: NodeId(id),
            org: OrgId::new("acme").unwrap(),
            key: PublicKey([1; 32]),
            peer_address: (*peer).into(),
            connector_address: connector.map(Into::into),
        };
        check_addresses(&(1..).zip(addresses).map(node).collect::<Vec<_>>())
    }

    #[test]
    fn a_node_has_two_addresses_or_one_and_one_node_of_an_organisation_may_have_none() {
        let internal = "internal:10.0.0.2:9094";
        let nodes =
            [("a:1", Some("a:2")), ("b:1", Some("b:1")), (internal, Some(internal)), (internal, None), ("", Some(""))];
        assert_eq!(check(&nodes), Ok(()));
        for wrong in [
            ("a:1", Some("")),
            ("", Some("a:1")),
            ("a:1", Some(internal)),
            (internal, Some("a:1")),
            ("internal:", None),
        ] {
            assert!(check(&[wrong]).is_err(), "{wrong:?}");
        }
        let refused = check(&[("", Some("")), ("a:1", None), ("", None)]).unwrap_err();
        assert!(refused.starts_with("nodes 1 and 3 of acme both have no address"), "{refused}");
    }

    #[test]
    fn only_siblings_dial_an_internal_address() {
        let dialled = |address| [true, false].map(|is_sibling| to_dial(address, is_sibling));
        assert_eq!(dialled("a:1"), [Some("a:1"); 2]);
        assert_eq!(dialled("internal:[fd00::1]:1"), [Some("[fd00::1]:1"), None]);
        assert_eq!(dialled(""), [None; 2]);
        // Earlier releases took it for a host, and so it stays one.
        assert_eq!(dialled("internal:9094"), [Some("internal:9094"); 2]);
    }
}
