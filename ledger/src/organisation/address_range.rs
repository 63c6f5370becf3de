//! This module parses and matches an ACL's host in CIDR notation (RFC 4632).
//!
//! Examples are `10.1.0.0/16` and `2001:db8::/32`.

use std::net::IpAddr;

/// The addresses that begin with the same bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressRange {
    address: IpAddr,
    prefix_bits: u32,
}

impl AddressRange {
    /// Parses a range. Returns `None` unless the text is an address, a slash, and a prefix length that is valid for
    /// that address.
    ///
    /// As in Kafka, an IPv4-mapped range such as `::ffff:10.0.0.0/104` is refused. Clients with such addresses count as
    /// IPv4, so the range would match nobody.
    pub fn parse(text: &str) -> Option<Self> {
        let (address, bits) = text.split_once('/').filter(|(_, bits)| !bits.starts_with('+'))?;
        let address: IpAddr = address.parse().ok()?;
        let prefix_bits: u32 = bits.parse().ok()?;
        let bits_max = if address.is_ipv4() { 32 } else { 128 };
        (prefix_bits <= bits_max && address == address.to_canonical()).then_some(AddressRange { address, prefix_bits })
    }

    /// Returns whether the range contains an address. As in Kafka, it includes its first and last address, and no
    /// address of the other IP version.
    pub fn contains(&self, address: IpAddr) -> bool {
        let same_bits = match (self.address, address) {
            (IpAddr::V4(own), IpAddr::V4(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
            (IpAddr::V6(own), IpAddr::V6(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
            _ => return false,
        };
        same_bits >= self.prefix_bits
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use std::net::{Ipv4Addr, Ipv6Addr};

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(4632), ..ProptestConfig::default() })]

        #[test]
        fn only_the_bits_of_the_prefix_decide(number in any::<u128>(), is_v4 in any::<bool>(), bits in 0..140u32) {
            let width: u32 = if is_v4 { 32 } else { 128 };
            let address = |number: u128| match is_v4 {
                true => IpAddr::V4(Ipv4Addr::from_bits(number as u32)),
                false => IpAddr::V6(Ipv6Addr::from_bits(number)),
            };
            let own = address(number);
            let range = AddressRange::parse(&format!("{own}/{bits}"));
            prop_assert_eq!(range.is_some(), bits <= width && own == own.to_canonical());
            if let Some(range) = range {
                for place in 0..width {
                    prop_assert_eq!(range.contains(address(number ^ (1u128 << (width - 1 - place)))), place >= bits);
                }
            }
        }

        #[test]
        fn only_digits_can_follow_the_slash(bits in "[-+ /x٣0-9]{0,4}") {
            let range = AddressRange::parse(&format!("::/{bits}"));
            prop_assert!(range.is_none() || bits.bytes().all(|it| it.is_ascii_digit()));
        }
    }

    #[test]
    fn a_range_has_the_addresses_with_its_prefix() {
        for (range, address, expected) in [
            ("10.1.0.0/16", "10.1.0.0", true),
            ("10.1.0.0/16", "10.1.255.255", true),
            ("10.1.0.0/16", "10.2.0.0", false),
            ("10.1.2.3/16", "10.1.9.9", true),
            ("10.1.2.3/32", "10.1.2.3", true),
            ("10.1.2.3/32", "10.1.2.2", false),
            ("0.0.0.0/0", "255.0.0.1", true),
            ("0.0.0.0/0", "::1", false),
            ("2001:db8::/32", "2001:db8:ffff::1", true),
            ("2001:db8::/33", "2001:db8:ffff::1", false),
            ("::/0", "10.0.0.1", false),
        ] {
            let contains = AddressRange::parse(range).unwrap().contains(address.parse().unwrap());
            assert_eq!(contains, expected, "{address} in {range}");
        }
    }

    #[test]
    fn an_ipv4_mapped_range_is_refused() {
        for text in ["::ffff:10.0.0.0/104", "::ffff:a00:0/104", "::ffff:10.0.0.0/8"] {
            assert_eq!(AddressRange::parse(text), None, "{text}");
        }
    }

    #[test]
    fn other_texts_are_no_ranges() {
        for text in ["10.0.0.1", "10.0.0.0/33", "::/129", "10.0.0.0/", "/8", "10.0.0/8", "host/8", "::/+8", "::/8/8"] {
            assert_eq!(AddressRange::parse(text), None, "{text}");
        }
    }
}
