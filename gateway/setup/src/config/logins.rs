//! Reads the settings for logins: the SASL mechanisms, the identity provider that issues tokens, and clients'
//! certificates.

use super::values::{Mistakes, Values, flag, list, number};
use super::{ClientListener, NodeConfig, WEEK_MS};
use std::path::{Path, PathBuf};
use std::time::Duration;
use waybill_auth::certificates::{ClientAuth, Trust};
use waybill_auth::oidc::http::Http;
use waybill_auth::oidc::{KeySettings, KeySource, http};
use waybill_auth::{LoginSettings, Mechanism, certificates, is_loopback, keystore, oidc};
use waybill_node::listener::SecurityProtocol;

pub(super) const KEYS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
pub(super) const ISSUER: &str = "sasl.oauthbearer.expected.issuer";
const AUDIENCE: &str = "sasl.oauthbearer.expected.audience";
const AUDIENCE_FALLBACK: &str = "sasl.oauthbearer.audience.fallback.claim.name";
const NAME_CLAIM: &str = "sasl.oauthbearer.sub.claim.name";
pub(super) const PAGE_NAME_CLAIM: &str = "web.oidc.sub.claim.name";
pub(super) const KEYS_TOKEN: &str = "sasl.oauthbearer.jwks.endpoint.token.file";
const MECHANISMS: &str = "sasl.enabled.mechanisms";
const ON_SSL: &str = "ssl.client.auth";
const ON_SASL_SSL: &str = "listener.name.sasl_ssl.ssl.client.auth";
const TRUSTSTORE: &str = "ssl.truststore.location";
const REVOCATIONS: &str = "ssl.crl.location";
const STRICT: &str = "ssl.crl.strict.enable";
const RULES: &str = "ssl.principal.mapping.rules";

/// Claims whose value is the same in tokens for any service.
const COMMON_CLAIMS: [&str; 6] = ["iss", "tid", "token_use", "typ", "ver", "version"];
/// Claims that a user or an administrator can change, or that pass to another person.
const CHANGING_CLAIMS: [&str; 6] = ["email", "preferred_username", "unique_name", "upn", "name", "nickname"];

/// Returns `None` if a setting is invalid. `values` records which one.
pub(super) fn read(values: &mut Values, dir: &Path) -> Option<LoginSettings> {
    let named = |name: &str| {
        Mechanism::named(name)
            .ok_or_else(|| format!("{name} is not one of PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER"))
    };
    let mechanisms = values.read(MECHANISMS, "", |text| list(text).map(named).collect::<Result<Vec<_>, _>>());
    let session_ms = values.read("connections.max.reauth.ms", "0", |text| number(text, 0..=52 * WEEK_MS));
    let provider = provider(values, dir)?;
    let mut mechanisms = mechanisms?;
    if mechanisms.is_empty() {
        mechanisms.extend(Mechanism::PASSWORDS.into_iter().chain(provider.as_ref().map(|_| Mechanism::OAuthBearer)));
    } else if provider.is_none() && mechanisms.contains(&Mechanism::OAuthBearer) {
        values.mistaken(KEYS_URL, MECHANISMS, "is missing: OAUTHBEARER takes only signed tokens".into());
    }
    Some(LoginSettings { mechanisms, session_max: Some(millis(session_ms?)).filter(|max| !max.is_zero()), provider })
}

fn provider(values: &mut Values, dir: &Path) -> Option<Option<oidc::Settings>> {
    let source = values.read(KEYS_URL, "", |text| match http::file_path(text) {
        _ if text.is_empty() => Ok(None),
        Some(path) => Ok(Some(KeySource::File(dir.join(path)))),
        None => http::endpoint(text).map(|url| Some(KeySource::Endpoint(url))).map_err(|what| what + ", or with file:"),
    });
    let http = values.read("sasl.oauthbearer.ca.file", "", |text| match text {
        "" => Ok(Http::default()),
        text => {
            Ok(Http { authorities: keystore::authorities(&dir.join(text))?, authorities_file: Some(dir.join(text)) })
        }
    });
    let token_file = values.read(KEYS_TOKEN, "", |text| Ok((!text.is_empty()).then(|| dir.join(text))));
    let mut pause = |name: &str, default| {
        let name = format!("sasl.oauthbearer.jwks.endpoint.{name}");
        values.read(&name, default, |text| number(text, 10..=WEEK_MS).map(millis))
    };
    let refresh = pause("refresh.ms", "3600000");
    let retry_backoff = pause("retry.backoff.ms", "100").zip(pause("retry.backoff.max.ms", "10000"));
    let issuer = values.read(ISSUER, "", |text| Ok(text.to_owned()));
    let audiences = values.read(AUDIENCE, "", |text| Ok(list(text).map(str::to_owned).collect::<Vec<_>>()));
    let audience_fallback = values.read(AUDIENCE_FALLBACK, "", |text| match text {
        "" => Ok(None),
        _ if COMMON_CLAIMS.contains(&text) => {
            Err("tokens for other services have the same value there: name a claim such as client_id or scope".into())
        }
        _ if text.contains(',') => Err("name one claim".into()),
        _ => Ok(Some(text.to_owned())),
    });
    let name_claim = values.read(NAME_CLAIM, "sub", |text| match text {
        "" => Err("name a claim".into()),
        text => Ok(text.to_owned()),
    });
    let prefix = values.read("sasl.oauthbearer.principal.prefix", "", |text| match text.starts_with("User:") {
        true => Err("leave out User:, which every principal has".into()),
        false => Ok(text.to_owned()),
    });
    let skew_s = values.read("sasl.oauthbearer.clock.skew.seconds", "30", |text| number(text, 0..=3600));
    let Some(source) = source? else { return Some(None) };
    let issuer = issuer?;
    let audiences = audiences?;
    if issuer.is_empty() {
        values.mistaken(ISSUER, KEYS_URL, "is missing: set it to the `iss` of the provider's tokens".into());
    }
    if audiences.is_empty() {
        values.mistaken(
            AUDIENCE,
            KEYS_URL,
            "is missing: without it, a token for any other service would log in".into(),
        );
    }
    let keys =
        KeySettings { source, http: http?, token_file: token_file?, refresh: refresh?, retry_backoff: retry_backoff? };
    let clock_skew = Duration::from_secs(skew_s?.unsigned_abs());
    Some(Some(oidc::Settings {
        keys,
        issuer,
        audiences,
        audience_fallback: audience_fallback?,
        name_claim: name_claim?,
        prefix: prefix?,
        clock_skew,
    }))
}

/// Reads the settings for clients' certificates, which SIGHUP reloads.
pub(super) fn certificates(values: &mut Values, dir: &Path) -> Option<certificates::Settings> {
    let [on_ssl, on_sasl_ssl] = [ON_SSL, ON_SASL_SSL].map(|name| {
        values.read(name, "none", |text| {
            text.parse::<ClientAuth>().map_err(|_| "write none, requested or required".into())
        })
    });
    let [authorities, revocations]: [Option<Option<PathBuf>>; 2] = [TRUSTSTORE, REVOCATIONS]
        .map(|name| values.read(name, "", |text| Ok((!text.is_empty()).then(|| dir.join(text)))));
    let is_strict = values.read(STRICT, "true", flag);
    let rules = values.read(RULES, "DEFAULT", str::parse);
    let asking = [(ON_SSL, on_ssl?), (ON_SASL_SSL, on_sasl_ssl?)].into_iter().find(|(_, it)| *it != ClientAuth::None);
    if let (Some((asking, _)), Some(None)) = (asking, &authorities) {
        values.mistaken(
            TRUSTSTORE,
            asking,
            "is missing: a PEM file with the authorities of clients' certificates".into(),
        );
    }
    let authorities = authorities?;
    let revocations = revocations?;
    Some(certificates::Settings {
        on_ssl: on_ssl?,
        on_sasl_ssl: on_sasl_ssl?,
        authorities,
        revocations,
        tolerates_gaps: !is_strict?,
        rules: rules?,
    })
}

fn millis(count: i64) -> Duration {
    Duration::from_millis(count.unsigned_abs())
}

impl NodeConfig {
    /// Reads the trust store and the revocation lists.
    pub fn trust(&self) -> Result<Trust, Mistakes> {
        self.certificates.load().map_err(|(setting, what)| self.process.wrong(setting, what))
    }

    /// Returns whether every client of this listener must authenticate, with SASL or with a certificate.
    pub fn needs_login(&self, listener: &ClientListener) -> bool {
        let protocol = listener.protocol;
        protocol.uses_sasl() || protocol.uses_tls() && self.certificates.on_ssl == ClientAuth::Required
    }

    /// Returns warnings about settings that leave a listener more open than it looks, or that make every token fail.
    pub(super) fn login_warnings(&self, trust: &Trust) -> Vec<String> {
        let process = &self.process;
        let certificates = &self.certificates;
        let mut warnings = Vec::new();
        let lacks = |protocol| !self.listeners.iter().any(|it: &ClientListener| it.protocol == protocol);
        if lacks(SecurityProtocol::Ssl) {
            let reason = format!("no listener is SSL. For SASL_SSL, set {ON_SASL_SSL}");
            warnings.extend(process.without_effect(&[ON_SSL], &reason));
        }
        if lacks(SecurityProtocol::SaslSsl) {
            warnings.extend(process.without_effect(&[ON_SASL_SSL], "no listener is SASL_SSL"));
        }
        let is_open = |it: &&ClientListener| !is_loopback(&it.bind.host) && !self.needs_login(it);
        if self.permissions.super_users.iter().any(|user| user == "User:ANONYMOUS")
            && let Some(ClientListener { protocol, bind, .. }) = self.listeners.iter().find(is_open)
        {
            let what = format!(
                "super.users has User:ANONYMOUS, so anyone who reaches {protocol}://{bind} may do everything without a login: name real \
                 users instead"
            );
            warnings.push(process.wrong("super.users", what).to_string());
        }
        if (certificates.on_ssl, certificates.on_sasl_ssl) == (ClientAuth::None, ClientAuth::None) {
            warnings.extend(process.without_effect(&[TRUSTSTORE, REVOCATIONS, RULES], "ssl.client.auth is none"));
        }
        if certificates.revocations.is_none() {
            warnings.extend(process.without_effect(&[STRICT], &format!("{REVOCATIONS} is not set")));
        }
        warnings.extend(trust.warnings.iter().map(|what| process.wrong(REVOCATIONS, what).to_string()));
        warnings.extend(self.provider_warnings());
        warnings
    }

    fn provider_warnings(&self) -> Vec<String> {
        let process = &self.process;
        let mut warnings = Vec::new();
        let Some(provider) = &self.logins.provider else {
            let details = [ISSUER, AUDIENCE, AUDIENCE_FALLBACK, KEYS_TOKEN];
            return process.without_effect(&details, &format!("{KEYS_URL} is not set"));
        };
        let is_file = matches!(provider.keys.source, KeySource::File(_));
        if is_file {
            warnings.extend(process.without_effect(&[KEYS_TOKEN], "the keys are in a file"));
        }
        if let Err(what) = provider.keys.check() {
            let (setting, effect) =
                if is_file { (KEYS_URL, "no token is accepted") } else { (KEYS_TOKEN, "no keys can be fetched") };
            warnings.push(process.wrong(setting, format!("{effect}: {what}")).to_string());
        }
        let of_page = self.web.client.as_ref().and_then(|client| client.name_claim.as_deref());
        for (setting, claim) in [(NAME_CLAIM, Some(provider.name_claim.as_str())), (PAGE_NAME_CLAIM, of_page)] {
            if let Some(claim) = claim.filter(|claim| CHANGING_CLAIMS.contains(claim)) {
                let what = format!(
                    "{setting} is {claim}, which can be changed or pass to another person, who then has that user's permissions: \
                     use sub, or oid with Microsoft Entra ID"
                );
                warnings.push(process.wrong(setting, what).to_string());
            }
        }
        warnings
    }
}

/// `User:alice;User:CN=bob,O=Acme`, as in Kafka. A comma separates users too, unless it is within a certificate's
/// subject.
pub(super) fn users(text: &str) -> Result<Vec<String>, String> {
    let mut users: Vec<String> = Vec::new();
    for group in text.split(';') {
        for (at, piece) in group.split(',').filter(|piece| !piece.trim().is_empty()).enumerate() {
            match (piece.trim().strip_prefix("User:"), users.last_mut()) {
                (Some(name), _) if !name.is_empty() => users.push(piece.trim().to_owned()),
                (None, Some(subject)) if at > 0 && subject.contains('=') => subject.extend([",", piece.trim_end()]),
                _ => return Err(format!("{:?} is not User:NAME", piece.trim())),
            }
        }
    }
    Ok(users)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<NodeConfig, String> {
        NodeConfig::parse("node.toml".as_ref(), text, |_| None).map_err(|told| told.to_string())
    }

    #[test]
    fn what_a_login_needs_must_be_set() {
        for (text, expected) in [
            (format!("{KEYS_URL} = 'https://id.example/keys'"), "expected.issuer is missing"),
            (format!("{KEYS_URL} = 'file:keys.json'"), "expected.audience is missing"),
            (format!("{KEYS_URL} = 'http://id.example/keys'"), "only for localhost"),
            (format!("{MECHANISMS} = 'OAUTHBEARER'"), "jwks.endpoint.url is missing"),
            (format!("{MECHANISMS} = 'GSSAPI'"), "GSSAPI is not one of"),
            (format!("{ON_SSL} = 'required'"), "ssl.truststore.location is missing"),
            (format!("{ON_SSL} = true"), "write none, requested or required"),
            (format!("{RULES} = ['RULE:a/b/', 'RULE:(']"), "rule 2 is neither"),
            (format!("{AUDIENCE_FALLBACK} = 'token_use'"), "other services have the same value"),
            (format!("{AUDIENCE_FALLBACK} = ['azp', 'client_id']"), "name one claim"),
            (format!("{KEYS_URL} = 'file:k'\n{AUDIENCE_FALLBACK} = 'client_id'"), "expected.audience is missing"),
            ("web.oidc.client.id = 'page'".into(), "jwks.endpoint.url is missing"),
        ] {
            let told = parse(&text).unwrap_err();
            assert!(told.starts_with("node.toml:1: ") && told.contains(expected), "{text}: {told}");
        }
    }

    #[test]
    fn a_provider_adds_its_mechanism_unless_they_are_listed() {
        let provider = format!("{KEYS_URL} = 'file:keys.json'\n{ISSUER} = 'i'\n{AUDIENCE} = 'a'\n");
        assert_eq!(parse(&provider).unwrap().logins.mechanisms[3..], [Mechanism::OAuthBearer]);
        let only = parse(&format!("{provider}{MECHANISMS} = 'OAUTHBEARER'")).unwrap();
        assert_eq!(only.logins.mechanisms, [Mechanism::OAuthBearer]);
        assert!(only.login_warnings(&Trust::default())[0].contains("no token is accepted: keys.json"));
    }

    #[test]
    fn a_name_that_can_change_and_a_missing_token_get_a_warning() {
        let provider =
            format!("{KEYS_URL} = 'https://id.example'\n{ISSUER} = 'https://id.example'\n{AUDIENCE} = 'a'\n");
        let warnings = |more: &str| parse(&format!("{provider}{more}")).unwrap().provider_warnings().join("\n");
        assert_eq!(warnings(&format!("{NAME_CLAIM} = 'oid'")), "");
        for (more, expected) in [
            (format!("{NAME_CLAIM} = 'upn'"), "oauthbearer.sub.claim.name is upn, which can be changed"),
            (format!("{PAGE_NAME_CLAIM} = 'email'\nweb.oidc.client.id = 'page'"), "oidc.sub.claim.name is email"),
            (format!("{KEYS_TOKEN} = 'missing'"), "no keys can be fetched"),
        ] {
            let told = warnings(&more);
            assert!(told.starts_with("node.toml:4: ") && told.contains(expected), "{told}");
        }
    }

    #[test]
    fn a_super_user_can_be_a_subject() {
        let found = users(r"User:a, User:CN=b,O=M\, S;User:CN=c,User:d,").unwrap();
        assert_eq!(found, ["User:a", r"User:CN=b,O=M\, S", "User:CN=c", "User:d"]);
        for wrong in ["User:a,b", "User:CN=a;O=b", "User:", "a"] {
            assert!(users(wrong).is_err(), "{wrong}");
        }
    }
}
