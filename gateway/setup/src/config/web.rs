//! Reads the settings of the web page's HTTPS listener, and of its sign-in through an identity provider.

use super::logins::{ISSUER, KEYS_URL, PAGE_NAME_CLAIM};
use super::values::{Values, address, list};
use rustls::pki_types::ServerName;
use std::path::Path;
use waybill_auth::LoginSettings;
use waybill_auth::oidc::http;
use waybill_identity::key_file;
use waybill_node::listener::Address;
use waybill_web::ProviderClient;

const CLIENT_ID: &str = "web.oidc.client.id";

/// `web.listener`.
#[derive(Clone, Debug)]
pub struct WebConfig {
    /// Where the page is served with a sign-in, if anywhere.
    pub listener: Option<Address>,
    /// The page's client account at the identity provider, if people sign in there.
    pub client: Option<ProviderClient>,
}

/// Returns `None` if a setting is invalid. `values` records which one.
pub(super) fn read(
    values: &mut Values,
    dir: &Path,
    lacks_keystore: bool,
    logins: Option<&LoginSettings>,
) -> Option<WebConfig> {
    let listener = values.read("web.listener", "", |text| (!text.is_empty()).then(|| address(text)).transpose());
    if lacks_keystore && matches!(listener, Some(Some(_))) {
        let what = "is missing: web.listener is HTTPS, and needs a PEM file with a key and its certificates";
        values.mistaken("ssl.keystore.location", "web.listener", what.into());
    }
    let client = client(values, dir)?;
    match (&client, &logins?.provider) {
        (Some(_), None) => {
            values.mistaken(KEYS_URL, CLIENT_ID, "is missing: the page signs in through that provider".into())
        }
        (Some(_), Some(provider)) if http::endpoint(&provider.issuer).is_err() => {
            values.mistaken(
                ISSUER,
                CLIENT_ID,
                "must be an https:// URL, below which the page finds the provider".into(),
            );
        }
        _ => {}
    }
    Some(WebConfig { listener: listener?, client })
}

fn client(values: &mut Values, dir: &Path) -> Option<Option<ProviderClient>> {
    let optional = |text: &str| Ok((!text.is_empty()).then(|| text.to_owned()));
    let id = values.read(CLIENT_ID, "", optional);
    let secret = values.read("web.oidc.client.secret.file", "", |text| {
        let read = (!text.is_empty()).then(|| key_file::read_text(&dir.join(text))).transpose();
        match read.map_err(|error| error.to_string())?.as_deref().map(str::trim) {
            Some(secret) if secret.lines().count() != 1 => Err("the file must have one line, with the secret".into()),
            secret => Ok(secret.map(str::to_owned)),
        }
    });
    let scope = values.read("web.oidc.scope", "openid", |text| {
        let scopes: Vec<_> = list(text).flat_map(str::split_whitespace).collect();
        if scopes.contains(&"openid") { Ok(scopes.join(" ")) } else { Err("it must have openid".into()) }
    });
    let name_claim = values.read(PAGE_NAME_CLAIM, "", optional);
    let secret = secret?;
    let scope = scope?;
    let name_claim = name_claim?;
    Some(id?.map(|id| ProviderClient { id, secret, scope, name_claim }))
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
