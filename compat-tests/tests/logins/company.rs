//! Sets up acme with a certificate authority, an OpenID Connect provider, and a node with every kind of listener.

use std::fs;
use std::path::PathBuf;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DistinguishedName, DnType,
    IsCa, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, date_time_ymd,
};
use serde_json::{Value, json};
use waybill_compat_tests::client::{Installed, Toolchain};
use waybill_compat_tests::command::Finished;
use waybill_compat_tests::harness::BackgroundProcess;
use waybill_compat_tests::http;
use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_test_servers::HeldPort;

/// Of the provider's clients, which `compat-tests/oidc-provider/client.js` lists.
pub const SECRET: &str = "client-secret";

pub struct Company {
    pub organisations: Organisations,
    authority: CertifiedIssuer<'static, KeyPair>,
    /// SSL, SASL_SSL, SASL_PLAINTEXT, the web page, and the provider with and without TLS.
    ports: [HeldPort; 6],
}

impl Company {
    /// In a network of its own.
    pub fn alone() -> Self {
        Self::among(Organisations::with_nodes(&[("acme", "acme")]))
    }

    pub fn among(organisations: Organisations) -> Self {
        let mut parameters = subject("Authority", 1);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let authority = CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap();
        let company = Company { organisations, authority, ports: Default::default() };
        company.write("ca.pem", &company.authority.pem());
        for file in ["keystore.pem", "provider.pem"] {
            company
                .issue(file, CertificateParams::new(["127.0.0.1", "console.acme.example"].map(String::from)).unwrap());
        }
        let more = ["SSL", "SASL_SSL", "SASL_PLAINTEXT"]
            .map(|protocol| format!("{protocol}://{},", company.listener(protocol)));
        company.reconfigure(
            "listeners = \"",
            &format!("ssl.keystore.location = 'keystore.pem'\nlisteners = \"{}", more.concat()),
        );
        company
    }

    /// Has the node accept the provider's tokens, under the prefix `oidc:`.
    pub fn trust_provider(&self) {
        let issuer = self.issuer();
        self.configure(&format!(
            "sasl.oauthbearer.jwks.endpoint.url = '{issuer}/jwks'\nsasl.oauthbearer.ca.file = 'ca.pem'\n\
             sasl.oauthbearer.expected.issuer = '{issuer}'\nsasl.oauthbearer.expected.audience = 'waybill'\n\
             sasl.oauthbearer.principal.prefix = 'oidc:'"
        ));
    }

    pub fn configure(&self, lines: &str) {
        self.organisations.configure("acme", lines);
    }

    pub fn reconfigure(&self, old: &str, new: &str) {
        let config = fs::read_to_string(self.file("node.toml")).unwrap();
        assert!(config.contains(old), "{old}");
        self.write("node.toml", &config.replacen(old, new, 1));
    }

    /// A Kafka listener by its protocol, or `web`.
    pub fn listener(&self, name: &str) -> String {
        let at = ["SSL", "SASL_SSL", "SASL_PLAINTEXT", "web"].iter().position(|known| *known == name);
        at.map_or(self.organisations.kafka("acme"), |at| format!("127.0.0.1:{}", self.ports[at].number()))
    }

    /// The web page, on another site than the provider.
    pub fn page(&self) -> String {
        format!("https://console.acme.example:{}", self.ports[3].number())
    }

    pub fn issuer(&self) -> String {
        format!("https://127.0.0.1:{}", self.ports[4].number())
    }

    /// A file beside the node's configuration.
    pub fn file(&self, name: &str) -> PathBuf {
        self.organisations.config("acme").with_file_name(name)
    }

    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.file(name), text).unwrap();
    }

    /// Writes a new key with its certificate.
    pub fn issue(&self, file: &str, mut parameters: CertificateParams) {
        // Python's clients demand this extension.
        parameters.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().unwrap();
        self.write(file, &(key.serialize_pem() + &parameters.signed_by(&key, &self.authority).unwrap().pem()));
    }

    /// Writes `crl.pem`.
    pub fn revoke(&self, serials: &[u64]) {
        let this_update = date_time_ymd(2020, 1, 1);
        let revoked = |serial: &u64| RevokedCertParams {
            serial_number: (*serial).into(),
            revocation_time: this_update,
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update,
            next_update: date_time_ymd(2999, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        self.write("crl.pem", &list.signed_by(&self.authority).unwrap().pem().unwrap());
    }

    /// The sum of the node's metrics with this in their name.
    pub fn count(&self, name_part: &str) -> f64 {
        http::metric(&self.organisations.http("acme"), name_part).unwrap_or_default()
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.organisations.log("acme")).unwrap()
    }

    #[track_caller]
    pub fn wait_for_log(&self, text: &str) {
        eventually(&format!("the node logs {text:?}"), LIMIT, || self.log().contains(text).then_some(()));
    }

    /// Runs a command that logs in at a listener, with these further properties.
    pub fn command(&self, protocol: &str, properties: &str, words: &str) -> Finished {
        let text = format!("security.protocol={protocol}\nssl.truststore.location=acme/ca.pem\n{properties}");
        self.write("client.properties", &text);
        let login = ["--bootstrap-server", &self.listener(protocol), "--command-config", "acme/client.properties"];
        self.organisations.try_waybill(&words.split(' ').chain(login).collect::<Vec<_>>())
    }

    /// Starts the provider with the signing keys of this name, which it makes the first time.
    pub fn start_provider(&self, keys: &str) -> Provider {
        let task = json!({
            "folder": self.file(""), "keys": keys, "port": self.ports[4].number(), "plain_port": self.ports[5].number(),
            "callback": format!("{}/ui/sign-in/callback", self.page()),
        });
        let mut command = installed_provider().program(Toolchain::Node);
        let running = self.organisations.harness().start("provider.log", command.arg(task.to_string()));
        let provider = Provider { running, plain: format!("127.0.0.1:{}", self.ports[5].number()) };
        eventually("the provider answers", LIMIT, || http::get(&provider.plain, "/.well-known/openid-configuration"));
        provider
    }
}

/// For a certificate of `CN=name,O=Acme\, Inc.`.
pub fn subject(name: &str, serial: u64) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::OrganizationName, "Acme, Inc.");
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.serial_number = Some(serial.into());
    parameters
}

pub fn installed_provider() -> Installed {
    Installed::new("oidc-provider", "oidc-provider", Toolchain::Node, None).unwrap()
}

/// Killed when dropped.
#[derive(Debug)]
pub struct Provider {
    running: BackgroundProcess,
    /// Where it answers without TLS.
    pub plain: String,
}

impl Provider {
    pub fn token(&self, client: &str) -> String {
        let (_, answer) = http::get(&self.plain, &format!("/token-of/{client}")).unwrap();
        let token = serde_json::from_str::<Value>(&answer).unwrap()["access_token"].as_str().map(str::to_owned);
        token.unwrap_or_else(|| panic!("{client}: {answer}"))
    }

    /// How often a path was asked for.
    pub fn requests(&self, path: &str) -> usize {
        self.running.log().lines().filter(|line| *line == path).count()
    }
}
