//! Reads the settings of the S3 endpoint.

use super::values::{Values, address, flag, number};
use super::{ClientListener, WEEK_MS};
use std::time::Duration;
use waybill_node::listener::Address;
use waybill_s3::Settings;

/// The settings that have no effect without `s3.listener`.
pub(super) const DETAILS: [&str; 5] =
    ["s3.tls.enable", "s3.anonymous.enable", "s3.max.connections", "s3.connections.max.idle.ms", "s3.buffer.memory"];

/// `s3.listener`, and what belongs to it.
#[derive(Clone, Debug)]
pub struct S3Config {
    /// The endpoint's address, or `None` if it is off.
    pub listener: Option<Address>,
    /// Whether it is served over HTTPS.
    pub uses_tls: bool,
    /// Whether anonymous clients are admitted, and the endpoint's limits.
    pub settings: Settings,
}

/// Returns `None` if a setting is invalid. `values` records which one.
pub(super) fn read(values: &mut Values, lacks_keystore: bool, kafka: Option<&[ClientListener]>) -> Option<S3Config> {
    let listener = values.read("s3.listener", "", |text| (!text.is_empty()).then(|| address(text)).transpose());
    let uses_tls = values.read("s3.tls.enable", "true", flag);
    let admits_anonymous = values.read("s3.anonymous.enable", "false", flag);
    let connections_max = values.read("s3.max.connections", "512", |text| number(text, 1..=100_000));
    let idle_ms = values.read("s3.connections.max.idle.ms", "60000", |text| number(text, 1_000..=WEEK_MS));
    let buffer_bytes = values.read("s3.buffer.memory", "268435456", |text| number(text, 16 << 20..=1 << 40));
    let listener = listener?;
    let uses_tls = uses_tls? && listener.is_some();
    if uses_tls && lacks_keystore {
        let what = "is missing: s3.listener is HTTPS, and needs a PEM file with a key and its certificates";
        values.mistaken("ssl.keystore.location", "s3.listener", what.into());
    }
    if let (Some(Address { host, .. }), true) = (&listener, admits_anonymous?)
        && !ClientListener::admit_everybody(kafka?, host)
    {
        let what = format!("is true, but no PLAINTEXT listener accepts anonymous clients on {host}: use access keys");
        values.mistaken("s3.anonymous.enable", "s3.listener", what);
    }
    let settings = Settings {
        admits_anonymous: admits_anonymous?,
        hosts: Vec::new(),
        connections_max: usize::try_from(connections_max?).ok()?,
        idle_max: Duration::from_millis(idle_ms?.unsigned_abs()),
        buffer_bytes: usize::try_from(buffer_bytes?).ok()?,
    };
    Some(S3Config { listener, uses_tls, settings })
}

#[cfg(test)]
mod tests {
    use crate::config::NodeConfig;

    #[test]
    fn the_endpoint_needs_a_key_store_and_is_no_more_open_than_kafkas_listener() {
        let parse = |text| NodeConfig::parse("node.toml".as_ref(), text, |_| None).map_err(|told| told.to_string());
        let told = parse("s3.listener = '0.0.0.0:9098'\ns3.anonymous.enable = true").unwrap_err();
        assert!(
            told.contains("s3.listener is HTTPS") && told.contains("accepts anonymous clients on 0.0.0.0"),
            "{told}"
        );
        let s3 = parse("s3.listener = '127.0.0.1:9098'\ns3.anonymous.enable = true\ns3.tls.enable = false").unwrap().s3;
        assert!(s3.settings.admits_anonymous && !s3.uses_tls);
    }
}
