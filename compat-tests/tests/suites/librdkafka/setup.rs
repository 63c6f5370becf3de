//! Supplies the client configuration and environment that individual tests need.
//!
//! Without them, the tests named here skip themselves.

use std::fs;
use std::path::Path;
use std::process::Command;

use waybill_compat_tests::command;
use waybill_compat_tests::network::{Data, Network, Secured};
use waybill_compat_tests::wait::LIMIT;

use super::relay::Relay;

pub const USER: &str = "alice";
pub const PASSWORD: &str = "open-sesame";

/// How a test connects.
#[derive(Debug, Default)]
pub struct Setup {
    pub broker: String,
    /// Lines of `test.conf`.
    pub properties: String,
    pub environment: Vec<(&'static str, String)>,
    pub _relay: Option<Relay>,
}

/// Its authors' brokers create topics with four partitions, and their groups wait for a second member: Kafka's default
/// is three seconds, and one is enough here.
pub fn start(data: &Data) -> Network {
    let user = format!("acme:{USER}:{PASSWORD}");
    let secure = ["--secure", "--user", &user];
    data.start_with(&[&["--num-partitions", "4", "--group-initial-rebalance-delay-ms", "1000"][..], &secure].concat())
}

impl Setup {
    /// Writes key files into `folder`, which must outlive the test.
    pub fn of(number: &str, network: &Network, folder: &Path) -> Self {
        let plain = Self { broker: network.kafka("acme").to_owned(), ..Self::default() };
        match number {
            // It skips itself if `CI` has a value.
            "0055" => Self { environment: vec![("CI", String::new())], ..plain },
            "0097" => Self::tls(network.secured("acme"), folder),
            "0135" => Self::sasl(&network.secured("acme").sasl_plaintext),
            "0153" => Self { environment: vec![("TEST_CONSUMER_GROUP_PROTOCOL", "consumer".into())], ..plain },
            _ => plain,
        }
    }

    pub fn sasl(listener: &str) -> Self {
        let properties = format!(
            "security.protocol=SASL_PLAINTEXT\n\
             sasl.mechanism=SCRAM-SHA-256\n\
             sasl.username={USER}\n\
             sasl.password={PASSWORD}\n"
        );
        Self { broker: listener.to_owned(), properties, ..Self::default() }
    }

    /// The test loads a client key in every encoding, although Waybill's listeners ask for none.
    /// The variables are those that trivup, librdkafka's cluster tool, sets.
    fn tls(listeners: &Secured, folder: &Path) -> Self {
        fs::copy(&listeners.ca, folder.join("ca.pem")).expect("the CA's certificate");
        for arguments in [
            "req -x509 -newkey rsa:2048 -subj /CN=client -passout env:PASSWORD -keyout key.pem -out client.pem",
            "x509 -in client.pem -outform DER -out client.der",
            "x509 -in ca.pem -outform DER -out ca.der",
            "pkcs12 -export -in client.pem -inkey key.pem -certfile ca.pem -out client.p12 \
             -passin env:PASSWORD -passout env:PASSWORD",
        ] {
            let mut openssl = Command::new("openssl");
            openssl.args(arguments.split(' ')).env("PASSWORD", PASSWORD).current_dir(folder);
            command::run(&mut openssl, b"", LIMIT).expect_success(&format!("openssl {arguments}"));
        }
        let folder = folder.display();
        let properties = format!(
            "security.protocol=SSL\n\
             ssl.ca.location={folder}/ca.pem\n\
             ssl.certificate.location={folder}/client.pem\n\
             ssl.key.location={folder}/key.pem\n\
             ssl.key.password={PASSWORD}\n"
        );
        let environment = vec![
            ("SSL_client_auth", "none".into()),
            ("SSL_password", PASSWORD.into()),
            ("SSL_pkcs", format!("{folder}/client.p12")),
            ("SSL_pub_pem", format!("{folder}/client.pem")),
            ("SSL_pub_der", format!("{folder}/client.der")),
            ("SSL_priv_pem", format!("{folder}/key.pem")),
            ("SSL_all_cas_pem", format!("{folder}/ca.pem")),
            ("SSL_ca_der", format!("{folder}/ca.der")),
        ];
        let relay = Relay::to(listeners.ssl.clone());
        Self { broker: relay.address.clone(), properties, environment, _relay: Some(relay) }
    }
}
