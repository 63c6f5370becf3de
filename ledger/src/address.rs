//! The network addresses of nodes.

/// Splits `host:port`, removing the brackets of an IPv6 address. Accepts only host names and IP addresses, because
/// addresses stay in a genesis permanently and are shown to everyone who signs it.
pub fn split_address(text: &str) -> Result<(&str, u16), String> {
    let named = |host: &str| {
        !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.'))
    };
    let split = text.rsplit_once(':').and_then(|(host, port)| {
        let version_6 = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let valid = version_6.map_or_else(|| named(host), |host| host.parse::<std::net::Ipv6Addr>().is_ok());
        Some((version_6.unwrap_or(host), port.parse().ok().filter(|_| valid)?))
    });
    split.ok_or_else(|| format!("{text:?} is no address: host:port"))
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
