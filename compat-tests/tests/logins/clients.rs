//! Tests that real clients log in with the provider's tokens, and with certificates.

use std::thread;

use serde_json::json;
use waybill_compat_tests::client::CLIENTS;
use waybill_compat_tests::librdkafka::{create_topic, produce_texts, text};
use waybill_compat_tests::records;
use waybill_compat_tests::wait::{LIMIT, eventually};

use super::company::{Company, SECRET, subject};

/// Each writes with a certificate, and reads on with a new token when its first session ends.
#[test]
#[ignore = "needs Python, Node.js, Go, a JDK and Maven"]
fn clients_log_in_with_a_certificate_and_with_one_token_after_another() {
    let company = Company::alone();
    company.trust_provider();
    company.configure(
        "ssl.client.auth = 'required'\nssl.truststore.location = 'ca.pem'\n\
         ssl.principal.mapping.rules = 'RULE:^CN=([^,]*),.*$/$1/L'\n\
         super.users = 'User:ANONYMOUS;User:writer;User:oidc:brief'\nallow.everyone.if.no.acl.found = false",
    );
    company.issue("writer.pem", subject("Writer", 2));
    let provider = company.start_provider("first");
    let _nodes = company.organisations.start();
    let plain = company.listener("PLAINTEXT");
    let ca = company.file("ca.pem");
    let input = company.file("in");
    let out = company.file("out");
    records::write(&input, &[text("first")]);

    for name in ["java-4", "confluent-kafka", "franz-go", "aiokafka"] {
        let client = CLIENTS.iter().find(|client| client.name == name).unwrap();
        create_topic(&plain, name, 1, &[]).unwrap();
        client.task(&json!({
            "do": "produce", "topic": name, "codec": "none", "idempotent": false, "records": input, "out": out,
            "bootstrap": company.listener("SSL"),
            "security": {"protocol": "SSL", "ca": ca, "certificate": company.file("writer.pem")},
        }));
        let reading = |id| {
            json!({
                "do": "consume", "topic": name, "partitions": 1, "count": 2, "out": out,
                "bootstrap": company.listener("SASL_SSL"),
                "security": {
                    "protocol": "SASL_SSL", "ca": ca, "mechanism": "OAUTHBEARER", "username": id, "password": SECRET,
                    "token_endpoint": format!("{}/token", company.issuer()),
                },
            })
        };
        // aiokafka lacks KIP-368, so it is cut off and connects anew.
        let renewals = if name == "aiokafka" { "expired_sessions" } else { "reauthentications" };
        let before = (company.count(renewals), provider.requests("/token"));
        thread::scope(|scope| {
            let reader = scope.spawn(|| client.task(&reading("brief")));
            eventually(&format!("{name} logs in again with a new token"), LIMIT, || {
                assert!(!reader.is_finished());
                (company.count(renewals) > before.0 && provider.requests("/token") > before.1 + 1).then_some(())
            });
            produce_texts(&plain, name, &["second"]);
        });
        assert_eq!(records::read(&out).len(), 2);

        let refusals = || company.log().matches("for another audience").count();
        let before = refusals();
        assert!(!client.try_task(&reading("payroll")).status.success() && refusals() > before, "{name}");
    }
}
