//! Groups addresses by host, so that a client cannot get round a limit by changing its address.

use std::net::{IpAddr, Ipv6Addr};

/// The host that limits count an address for. An IPv6 host has a whole /64.
pub fn host_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}
