//! Sets up nodes for the tests that need an identity provider or expiring sessions.
//!
//! `waybill dev` has neither, so these tests get configured nodes.

use std::process::Command;

use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::wait::LIMIT;
use waybill_compat_tests::{command, wire};

use super::setup::{PASSWORD, Setup, USER};
use crate::logins::company::{Company, SECRET};

pub fn with_password<T>(run: impl Fn(&Setup) -> T) -> T {
    let company = company();
    let _nodes = company.organisations.start();
    wire::set_password(&company.listener("PLAINTEXT"), USER, Some(PASSWORD));
    run(&Setup::sasl(&company.listener("SASL_PLAINTEXT")))
}

/// The variables are those that trivup, librdkafka's cluster tool, sets.
pub fn with_tokens<T>(run: impl Fn(&Setup) -> T) -> T {
    let company = company();
    company.trust_provider();
    for arguments in [
        "genpkey -algorithm RSA -out assertion.pem",
        "pkey -in assertion.pem -aes256 -passout env:PASSWORD -out encrypted.pem",
    ] {
        let mut openssl = Command::new("openssl");
        openssl.args(arguments.split(' ')).env("PASSWORD", PASSWORD).current_dir(company.file(""));
        command::run(&mut openssl, b"", LIMIT).expect_success(arguments);
    }
    let _provider = company.start_provider("first");
    let _nodes = company.organisations.start();
    // librdkafka renews a token up to a second late, which is too late for one that lasts for seconds.
    let url = |client| format!("{}/librdkafka/{client}", company.issuer());
    let file = |name| company.file(name).display().to_string();
    // With an endpoint in every configuration, the client never falls back on Azure's own address.
    let properties = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.method=oidc\n\
         sasl.oauthbearer.client.id=billing\nsasl.oauthbearer.client.secret={SECRET}\nsasl.oauthbearer.scope=kafka\n\
         sasl.oauthbearer.token.endpoint.url={}\nhttps.ca.location={}\n",
        url("billing"),
        file("ca.pem")
    );
    let environment = vec![
        ("VALID_OIDC_URL", url("billing")),
        ("INVALID_OIDC_URL", url("payroll")),
        ("EXPIRED_TOKEN_OIDC_URL", url("expired")),
        ("OAUTHBEARER_CLIENT_PRIVATE_KEY", file("assertion.pem")),
        ("OAUTHBEARER_CLIENT_PRIVATE_KEY_ENCRYPTED", file("encrypted.pem")),
        ("OAUTHBEARER_CLIENT_PRIVATE_KEY_PASSWORD", PASSWORD.into()),
    ];
    run(&Setup { broker: company.listener("SASL_PLAINTEXT"), properties, environment, _relay: None })
}

/// 0142 takes about nine sessions' time.
fn company() -> Company {
    let company = Company::among(Organisations::new());
    company.configure("connections.max.reauth.ms = 10000\nnum.partitions = 4");
    company
}
