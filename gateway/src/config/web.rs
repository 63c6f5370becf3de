//! The settings of the web page's HTTPS listener.

use super::values::{Values, address, list};
use rustls::pki_types::ServerName;
use waybill_node::listener::Address;

/// `web.listener`.
#[derive(Clone, Debug)]
pub struct WebConfig {
    /// Where the page is served with a sign-in, if anywhere.
    pub listener: Option<Address>,
}

/// None if a setting is wrong: `values` knows which.
pub(super) fn read(values: &mut Values, lacks_keystore: bool) -> Option<WebConfig> {
    let listener = values.read("web.listener", "", |text| (!text.is_empty()).then(|| address(text)).transpose());
    if lacks_keystore && matches!(listener, Some(Some(_))) {
        let what = "is missing: web.listener is HTTPS, and needs a PEM file with a key and its certificates";
        values.mistaken("ssl.keystore.location", "web.listener", what.into());
    }
    Some(WebConfig { listener: listener? })
}

/// `web.hosts`, which also applies to the HTTP port.
pub(super) fn hosts(values: &mut Values) -> Option<Vec<String>> {
    values.read("web.hosts", "", |text| list(text).map(host).collect())
}

fn host(text: &str) -> Result<String, String> {
    let name = text.trim_matches(['[', ']']).to_ascii_lowercase();
    match ServerName::try_from(name.as_str()) {
        Ok(_) => Ok(name),
        Err(_) => Err(format!("{text} is not a host name: write it without a scheme, port or wildcard")),
    }
}
