//! Groups addresses by host, so that a client cannot get round a limit by changing its address.

use std::net::{IpAddr, Ipv6Addr};

/// Returns the host against which limits count an address. For IPv6 that is the whole /64, because one host has all of
/// it.
pub fn host_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}
