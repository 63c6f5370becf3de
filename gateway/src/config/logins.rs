//! The settings of logins: SASL's mechanisms, the provider of tokens, and clients' certificates.

use super::values::{Mistakes, Values, list, number};
use super::{ClientListener, NodeConfig, WEEK_MS};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use waybill_broker::security::certificates::{self, ClientAuth, Trust};
use waybill_broker::security::oidc::http::{self, Http};
use waybill_broker::security::oidc::{self, KeySettings, KeySource};
use waybill_broker::security::{LoginSettings, Mechanism, keystore};
use waybill_node::listener::SecurityProtocol;

pub(super) const KEYS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
pub(super) const ISSUER: &str = "sasl.oauthbearer.expected.issuer";
const AUDIENCE: &str = "sasl.oauthbearer.expected.audience";
const MECHANISMS: &str = "sasl.enabled.mechanisms";
const ON_SSL: &str = "ssl.client.auth";
const ON_SASL_SSL: &str = "listener.name.sasl_ssl.ssl.client.auth";
const TRUSTSTORE: &str = "ssl.truststore.location";
const REVOCATIONS: &str = "ssl.crl.location";
const RULES: &str = "ssl.principal.mapping.rules";

/// None if a setting is wrong: `values` knows which.
pub(super) fn read(values: &mut Values, dir: &Path) -> Option<LoginSettings> {
    let named = |name: &str| {
        Mechanism::named(name)
            .ok_or_else(|| format!("{name} is not one of PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER"))
    };
    let mechanisms = values.read(MECHANISMS, "", |text| list(text).map(named).collect::<Result<Vec<_>, _>>());
    let session_ms = values.read("connections.max.reauth.ms", "0", |text| number(text, 0..=52 * WEEK_MS));
    let (provider, mut mechanisms) = (provider(values, dir)?, mechanisms?);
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
    let authorities = values.read("sasl.oauthbearer.ca.file", "", |text| match text {
        "" => Ok(Vec::new()),
        text => keystore::authorities(&dir.join(text)),
    });
    let mut pause = |name: &str, default| {
        let name = format!("sasl.oauthbearer.jwks.endpoint.{name}");
        values.read(&name, default, |text| number(text, 10..=WEEK_MS).map(millis))
    };
    let refresh = pause("refresh.ms", "3600000");
    let retry_backoff = pause("retry.backoff.ms", "100").zip(pause("retry.backoff.max.ms", "10000"));
    let issuer = values.read(ISSUER, "", |text| Ok(text.to_owned()));
    let audiences = values.read(AUDIENCE, "", |text| Ok(list(text).map(str::to_owned).collect::<Vec<_>>()));
    let name_claim = values.read("sasl.oauthbearer.sub.claim.name", "sub", |text| match text {
        "" => Err("name a claim".into()),
        text => Ok(text.to_owned()),
    });
    let prefix = values.read("sasl.oauthbearer.principal.prefix", "", |text| match text.starts_with("User:") {
        true => Err("leave out User:, which every principal has".into()),
        false => Ok(text.to_owned()),
    });
    let skew_s = values.read("sasl.oauthbearer.clock.skew.seconds", "30", |text| number(text, 0..=3600));
    let Some(source) = source? else { return Some(None) };
    let (issuer, audiences) = (issuer?, audiences?);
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
    let keys = KeySettings {
        source,
        http: Http { authorities: authorities? },
        refresh: refresh?,
        retry_backoff: retry_backoff?,
    };
    let clock_skew = Duration::from_secs(skew_s?.unsigned_abs());
    Some(Some(oidc::Settings { keys, issuer, audiences, name_claim: name_claim?, prefix: prefix?, clock_skew }))
}

/// The settings that SIGHUP reads again.
pub(super) fn certificates(values: &mut Values, dir: &Path) -> Option<certificates::Settings> {
    let [on_ssl, on_sasl_ssl] = [ON_SSL, ON_SASL_SSL].map(|name| {
        values.read(name, "none", |text| {
            text.parse::<ClientAuth>().map_err(|_| "write none, requested or required".into())
        })
    });
    let [authorities, revocations]: [Option<Option<PathBuf>>; 2] = [TRUSTSTORE, REVOCATIONS]
        .map(|name| values.read(name, "", |text| Ok((!text.is_empty()).then(|| dir.join(text)))));
    let rules = values.read(RULES, "DEFAULT", str::parse);
    let asking = [(ON_SSL, on_ssl?), (ON_SASL_SSL, on_sasl_ssl?)].into_iter().find(|(_, it)| *it != ClientAuth::None);
    if let (Some((asking, _)), Some(None)) = (asking, &authorities) {
        values.mistaken(
            TRUSTSTORE,
            asking,
            "is missing: a PEM file with the authorities of clients' certificates".into(),
        );
    }
    let (authorities, revocations) = (authorities?, revocations?);
    Some(certificates::Settings { on_ssl: on_ssl?, on_sasl_ssl: on_sasl_ssl?, authorities, revocations, rules: rules? })
}

fn millis(count: i64) -> Duration {
    Duration::from_millis(count.unsigned_abs())
}

impl NodeConfig {
    /// Reads the trust store and the revocation lists.
    pub fn trust(&self) -> Result<Trust, Mistakes> {
        self.certificates.load().map_err(|(setting, what)| self.process.wrong(setting, what))
    }

    /// What leaves a listener more open than it looks, or keeps all tokens out.
    pub(super) fn login_warnings(&self, trust: &Trust) -> Vec<String> {
        let (process, certificates, mut warnings) = (&self.process, &self.certificates, Vec::new());
        let lacks = |protocol| !self.listeners.iter().any(|it: &ClientListener| it.protocol == protocol);
        if lacks(SecurityProtocol::Ssl) {
            let reason = format!("no listener is SSL. For SASL_SSL, set {ON_SASL_SSL}");
            warnings.extend(process.without_effect(&[ON_SSL], &reason));
        }
        if lacks(SecurityProtocol::SaslSsl) {
            warnings.extend(process.without_effect(&[ON_SASL_SSL], "no listener is SASL_SSL"));
        }
        let is_open = |it: &&ClientListener| {
            let is_loopback =
                it.bind.host == "localhost" || it.bind.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
            let needs_login =
                it.protocol.uses_sasl() || it.protocol.uses_tls() && certificates.on_ssl == ClientAuth::Required;
            !is_loopback && !needs_login
        };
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
        if trust.has_stale_list {
            let what =
                format!("{REVOCATIONS} has a list that is past its next update: fetch a new one, and send SIGHUP");
            warnings.push(process.wrong(REVOCATIONS, what).to_string());
        }
        match self.logins.provider.as_ref().map(|provider| provider.keys.source.check()) {
            None => warnings.extend(process.without_effect(&[ISSUER, AUDIENCE], &format!("{KEYS_URL} is not set"))),
            Some(Err(what)) => {
                warnings.push(process.wrong(KEYS_URL, format!("no token is accepted: {what}")).to_string())
            }
            Some(Ok(())) => {}
        }
        warnings
    }
}

/// `User:alice;User:CN=bob,O=Acme`, as in Kafka. A comma separates users too, unless it is within a certificate's subject.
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
    fn a_super_user_can_be_a_subject() {
        let found = users(r"User:a, User:CN=b,O=M\, S;User:CN=c,User:d,").unwrap();
        assert_eq!(found, ["User:a", r"User:CN=b,O=M\, S", "User:CN=c", "User:d"]);
        for wrong in ["User:a,b", "User:CN=a;O=b", "User:", "a"] {
            assert!(users(wrong).is_err(), "{wrong}");
        }
    }
}
