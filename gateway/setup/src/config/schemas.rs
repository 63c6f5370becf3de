//! Reads the settings for schemas: the company's own schema registry, and the listener at which the gateway serves the
//! schemas that have arrived with records.

use super::values::{Values, address, flag, list, number};
use super::{ClientListener, ports};
use std::path::Path;
use waybill_auth::keystore;
use waybill_broker::schemas::{Credentials, Source, SourceSettings};
use waybill_identity::key_file;
use waybill_node::listener::Address;
use waybill_schemas::Settings;
use waybill_transport::http::client::Identity;

const URL: &str = "schema.registry.url";
pub(super) const USER_INFO: &str = "schema.registry.basic.auth.user.info";
pub(super) const TOKEN: &str = "schema.registry.bearer.auth.token";
const TRUSTSTORE: &str = "schema.registry.ssl.truststore.location";
const KEYSTORE: &str = "schema.registry.ssl.keystore.location";
const PROXY: &str = "schema.registry.proxy.enable";
const PARTNER_SUBJECTS: &str = "schema.registry.partner.subjects";

/// The settings that have no effect without `schema.listener`.
pub(super) const LISTENER_DETAILS: [&str; 3] =
    ["schema.tls.enable", "schema.anonymous.enable", "schema.max.connections"];
/// The settings that have no effect without `schema.registry.url`.
pub(super) const REGISTRY_DETAILS: [&str; 6] = [USER_INFO, TOKEN, TRUSTSTORE, KEYSTORE, PROXY, PARTNER_SUBJECTS];

/// The settings `schema.*`.
#[derive(Clone, Debug)]
pub struct SchemasConfig {
    /// The company's own registry, if it has one.
    pub registry: Option<Source>,
    /// Where the registry's API is served, if anywhere.
    pub listener: Option<Address>,
    /// Whether it is served over HTTPS.
    pub uses_tls: bool,
    /// Whether anonymous clients are admitted, and the listener's limits.
    pub settings: Settings,
}

/// Returns `None` if a setting is invalid. `values` records which one.
pub(super) fn read(
    values: &mut Values,
    dir: &Path,
    lacks_keystore: bool,
    kafka: Option<&[ClientListener]>,
) -> Option<SchemasConfig> {
    let registry = registry(values, dir);
    let listener = values.read("schema.listener", "", |text| (!text.is_empty()).then(|| address(text)).transpose());
    let uses_tls = values.read("schema.tls.enable", "true", flag);
    let admits_anonymous = values.read("schema.anonymous.enable", "false", flag);
    let connections_max = values.read("schema.max.connections", "512", |text| number(text, 1..=100_000));
    let listener = listener?;
    let uses_tls = uses_tls? && listener.is_some();
    if uses_tls && lacks_keystore {
        let what = "is missing: schema.listener is HTTPS, and needs a PEM file with a key and its certificates";
        values.mistaken("ssl.keystore.location", "schema.listener", what.into());
    }
    if let (Some(Address { host, .. }), true) = (&listener, admits_anonymous?)
        && !ClientListener::admit_everybody(kafka?, host)
    {
        let what =
            format!("is true, but no PLAINTEXT listener accepts anonymous clients on {host}: let clients log in");
        values.mistaken("schema.anonymous.enable", "schema.listener", what);
    }
    let connections_max = usize::try_from(connections_max?).ok()?;
    let settings = Settings { admits_anonymous: admits_anonymous?, hosts: Vec::new(), connections_max };
    Some(SchemasConfig { registry: registry?, listener, uses_tls, settings })
}

fn registry(values: &mut Values, dir: &Path) -> Option<Option<Source>> {
    let urls = values.read(URL, "", |text| list(text).map(Source::url).collect::<Result<Vec<_>, _>>());
    // These two secrets are validated further down, because an error from `read` would quote them.
    let user_info = values.read(USER_INFO, "", |text| Ok(text.to_owned()));
    let token = values.read(TOKEN, "", |text| Ok(text.to_owned()));
    let authorities = values.read(TRUSTSTORE, "", |file| match file {
        "" => Ok(Vec::new()),
        file => keystore::authorities(&dir.join(file)),
    });
    let identity = values.read(KEYSTORE, "", |file| (!file.is_empty()).then(|| identity(&dir.join(file))).transpose());
    let proxies = ports::proxies(values, PROXY, urls.as_deref().unwrap_or_default());
    let partner_subjects = values.read(PARTNER_SUBJECTS, "", |text| Ok(list(text).map(str::to_owned).collect()));
    let user_info = user_info?;
    let token = token?;
    let credentials = match (user_info.split_once(':'), token.as_str()) {
        (None, _) if !user_info.is_empty() => Err((USER_INFO, "must be USER:PASSWORD".into())),
        (None, "") => Ok(None),
        (Some((user, password)), "") => Ok(Some(Credentials::Basic(user.into(), password.into()))),
        (None, token) if token.bytes().all(|byte| byte.is_ascii_graphic()) => {
            Ok(Some(Credentials::Bearer(token.into())))
        }
        (None, _) => Err((TOKEN, "must be one word".into())),
        (Some(_), _) => Err((TOKEN, format!("cannot be set together with {USER_INFO}"))),
    };
    let credentials = credentials.map_err(|(setting, what)| values.mistaken(setting, URL, what)).ok()?;
    let urls = urls?;
    let authorities = authorities?;
    let identity = identity?;
    let partner_subjects = partner_subjects?;
    if urls.is_empty() {
        return Some(None);
    }
    let source =
        Source::new(SourceSettings { urls, credentials, authorities, identity, proxies: proxies?, partner_subjects });
    source.map(Some).map_err(|reason| values.mistaken(URL, URL, format!("cannot use TLS: {reason}"))).ok()
}

fn identity(file: &Path) -> Result<Identity, String> {
    let pem = key_file::read_text(file).map_err(|error| format!("{}: {error}", file.display()))?;
    Identity::from_pem(pem.as_bytes())
        .map_err(|_| format!("{} must have a key and its certificates in PEM form", file.display()))
}

#[cfg(test)]
mod tests {
    use crate::config::NodeConfig;

    fn parse(text: &str) -> Result<NodeConfig, String> {
        NodeConfig::parse("node.toml".as_ref(), text, |_| None).map_err(|told| told.to_string())
    }

    #[test]
    fn the_listener_needs_a_key_store_and_is_no_more_open_than_kafkas() {
        let told = parse("schema.listener = '0.0.0.0:8081'\nschema.anonymous.enable = true").unwrap_err();
        assert!(
            told.contains("schema.listener is HTTPS") && told.contains("accepts anonymous clients on 0.0.0.0"),
            "{told}"
        );
    }

    #[test]
    fn an_unusable_proxy_is_a_mistake_only_for_a_registry_that_takes_it() {
        let parse = |more: &str| {
            let text = format!("schema.registry.url = 'http://r.example'\n{more}");
            let environment = |name: &str| (name == "HTTP_PROXY").then(|| "socks5://a:secret@gate".to_owned());
            NodeConfig::parse("node.toml".as_ref(), &text, environment).map_err(|told| told.to_string())
        };
        assert!(parse("").is_ok());
        let told = parse("schema.registry.proxy.enable = true").unwrap_err();
        assert!(told.contains("HTTP_PROXY does not begin with http://") && !told.contains("secret"), "{told}");
    }

    #[test]
    fn no_mistake_and_no_debug_output_has_the_registrys_password() {
        let told = parse("schema.registry.url = 'http://a:secret@r'\nschema.registry.basic.auth.user.info = 'secret'")
            .unwrap_err();
        assert!(told.contains("belong in") && told.contains("USER:PASSWORD") && !told.contains("secret"), "{told}");
        let config =
            parse("schema.registry.url = 'http://r,http://s'\nschema.registry.basic.auth.user.info = 'a:secret'");
        assert!(!format!("{:?}", config.unwrap().schemas.registry.unwrap()).contains("secret"));
    }
}
