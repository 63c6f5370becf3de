//! Tests a real provider's tokens at one node: which are accepted, how long their sessions last, and whose keys count.

use std::time::Instant;
use std::{fs, thread};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use serde_json::{Value, json};
use waybill_compat_tests::librdkafka::create_topic;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{audit_log, http, schemas, wire};

use super::company::{Company, Provider, SECRET};
use super::peer::Peer;

#[test]
#[ignore = "needs Node.js and npm"]
fn tokens_let_in_whom_they_name_for_as_long_as_they_last() {
    let company = Company::alone();
    company.trust_provider();
    company.configure("sasl.oauthbearer.clock.skew.seconds = 0");
    company
        .configure("super.users = 'User:ANONYMOUS;User:root;User:oidc:brief'\nallow.everyone.if.no.acl.found = false");
    let registry = schemas::configure(&company.organisations, "acme", "schema.tls.enable = false");
    let provider = company.start_provider("first");
    let mut nodes = company.organisations.start();

    for client in ["root", "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"] {
        assert_eq!(principal(&company, &provider.token(client)), Some(format!("User:oidc:{client}")));
    }
    forged_tokens_are_refused(&company, &provider);
    for (client, status, outcome) in [("billing", 200, "done"), ("payroll", 401, "failed")] {
        let header = format!("Authorization: Bearer {}", provider.token(client));
        assert_eq!(http::get_with(&registry, "/subjects", &header).unwrap().0, status);
        let line =
            json!({"event": "login", "via": "registry", "user": format!("User:oidc:{client}"), "outcome": outcome});
        audit_log::expect(&company.organisations.data("acme"), &line);
    }
    thread::scope(|scope| {
        scope.spawn(|| sessions_end_with_their_token(&company, &provider));
        commands_log_in(&company, &provider);
    });
    a_token_gives_no_lasting_login(&company, &provider);

    // The provider goes down, and the node starts again without it.
    let old = provider.token("billing");
    let before = provider.requests("/jwks");
    assert_eq!(before, 1, "known keys are not fetched again");
    drop(provider);
    company.organisations.kill_and_restart(&mut nodes, &["acme"]);
    company.wait_for_log("the provider's keys cannot be fetched");
    assert!(principal(&company, &old).is_some());

    // It comes back with other keys. A token for a key that is newer still waits for a fetch.
    let provider = company.start_provider("second");
    assert!(principal(&company, &provider.token("billing")).is_some());
    drop(provider);
    let provider = company.start_provider("third");
    let began = Instant::now();
    assert!(principal(&company, &provider.token("billing")).is_some());
    thread::scope(|scope| (0..20).for_each(|_| _ = scope.spawn(|| assert_eq!(principal(&company, &old), None))));
    assert!(provider.requests("/jwks") as u64 <= 1 + began.elapsed().as_secs() / 5, "one fetch in five seconds");
    assert!(!company.log().contains(&old[old.len() - 20..]), "no token is logged");
    let lines =
        audit_log::lines(&company.organisations.data("acme"), &json!({"via": "kafka", "action": "OAUTHBEARER"}));
    let lines = Value::from(lines).to_string();
    assert!(
        lines.contains("for another audience") && lines.contains("User:oidc:EdDSA") && !lines.contains("eyJ"),
        "{lines}"
    );

    // With the keys in a file, the node asks nobody.
    company.write("keys.json", &keys(&provider).to_string());
    let token = provider.token("billing");
    drop(provider);
    company.reconfigure(&format!("{}/jwks", company.issuer()), "file:keys.json");
    company.organisations.kill_and_restart(&mut nodes, &["acme"]);
    assert!(principal(&company, &token).is_some());
}

fn principal(company: &Company, token: &str) -> Option<String> {
    let mut peer = Peer::plain(&company.listener("SASL_PLAINTEXT"));
    peer.present(token).map(|_| peer.principal().unwrap())
}

/// Asked without counting as a fetch.
fn keys(provider: &Provider) -> Value {
    serde_json::from_str(&http::get(&provider.plain, "/jwks/").unwrap().1).unwrap()
}

fn forged_tokens_are_refused(company: &Company, provider: &Provider) {
    let token = provider.token("root");
    let other = provider.token("billing");
    let claims = token.split('.').nth(1).unwrap();
    let key = &keys(provider)["keys"][0];
    let unsigned = |algorithm| {
        format!("{}.{claims}", URL_SAFE_NO_PAD.encode(json!({"alg": algorithm, "kid": key["kid"]}).to_string()))
    };
    let modulus = hmac::Key::new(hmac::HMAC_SHA256, &URL_SAFE_NO_PAD.decode(key["n"].as_str().unwrap()).unwrap());
    let mac = URL_SAFE_NO_PAD.encode(hmac::sign(&modulus, unsigned("HS256").as_bytes()));
    for (forged, reason) in [
        (unsigned("none") + ".", "algorithm is not one of"),
        (format!("{}.{mac}", unsigned("HS256")), "algorithm is not one of"),
        (other.replace(other.split('.').nth(1).unwrap(), claims), "signature is wrong"),
        (provider.token("payroll"), "for another audience"),
        (provider.token("expired"), "has expired"),
        ("opaque".into(), "not a signed JWT"),
    ] {
        let before = company.count("authentication_failures");
        assert_eq!(principal(company, &forged), None, "{reason}");
        assert_eq!(company.count("authentication_failures"), before + 1.0);
        let log = company.log();
        assert!(log.lines().rfind(|line| line.contains("not authenticated")).unwrap().contains(reason), "{log}");
    }
}

fn sessions_end_with_their_token(company: &Company, provider: &Provider) {
    create_topic(&company.listener("PLAINTEXT"), "quiet", 1, &[]).unwrap();
    let token = provider.token("brief");
    let [mut late, mut renewing, mut changing, mut waiting, mut command] = [(); 5].map(|()| {
        let mut peer = Peer::plain(&company.listener("SASL_PLAINTEXT"));
        assert!((1..=6000).contains(&peer.present(&token).unwrap()));
        peer
    });
    assert_eq!(changing.present(&provider.token("root")), None, "as another user");
    command.hand_over();
    // Both would otherwise wait for longer than a peer does.
    waiting.ask(wire::FETCH_VERSION, &wire::fetch_request("quiet", 0, 0, 600_000)).unwrap();
    command.wait_until_closed();
    eventually("the session ends", LIMIT, || late.principal().is_none().then_some(()));
    renewing.present(&provider.token("brief")).unwrap();
    assert_eq!(renewing.principal().unwrap(), "allowed");
}

fn commands_log_in(company: &Company, provider: &Provider) {
    let run = |properties: &str, words| {
        company.command("SASL_SSL", &format!("sasl.mechanism=OAUTHBEARER\n{properties}"), words)
    };
    let url = format!("sasl.oauthbearer.token.endpoint.url={}/token", company.issuer());
    let java = |secret| {
        format!(
            "{url}\nsasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \\\n\
             clientId=\"brief\" clientSecret=\"{secret}\" scope=\"kafka\" ssl.truststore.location=\"acme/ca.pem\";"
        )
    };
    let librdkafka = format!(
        "{url}\nsasl.oauthbearer.client.id=brief\nsasl.oauthbearer.client.secret={SECRET}\nhttps.ca.location=acme/ca.pem"
    );
    // The quota makes the upload outlast its first token.
    wire::set_quota(
        &company.listener("PLAINTEXT"),
        wire::QuotaOf::ClientId("waybill"),
        "producer_byte_rate",
        Some(2e6),
    );
    let content = "0123456789".repeat(2_400_000);
    let before = provider.requests("/token");
    company.write("large", &content);
    run(&java(SECRET), "file send documents acme/large").expect_success("send");
    assert!(provider.requests("/token") > before + 1);
    run(&librdkafka, "file get documents large -o acme/copy").expect_success("get");
    assert!(fs::read_to_string(company.file("copy")).unwrap() == content);

    let refused = run(&java("a guess"), "s3 key list").stderr;
    assert!(refused.contains("invalid_client") && !refused.contains("a guess"), "{refused}");
    company.write("token", &provider.token("payroll"));
    assert!(run(FROM_FILE, "s3 key list").stderr.contains("refuses the token"));
}

const FROM_FILE: &str = "sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=file:acme/token";

/// Neither by an access key, nor by giving a password to a super user who has none.
fn a_token_gives_no_lasting_login(company: &Company, provider: &Provider) {
    let token = provider.token("billing");
    company.write("token", &format!("{token}\r\n"));
    wire::set_password(&company.listener("PLAINTEXT"), "oidc:billing", Some("unused"));
    let refused = company.command("SASL_SSL", FROM_FILE, "s3 key create").stderr;
    assert!(refused.contains("would outlast your token"), "{refused}");
    let refused = company.command("SASL_SSL", FROM_FILE, "status").stderr;
    assert!(refused.contains("User:oidc:billing from 127.0.0.1 may not Describe the cluster"), "{refused}");
    wire::allow_altering_the_cluster(&company.listener("PLAINTEXT"), "User:oidc:billing");
    company.command("SASL_SSL", FROM_FILE, "s3 key create").expect_success("a key");
    let mut peer = Peer::plain(&company.listener("SASL_PLAINTEXT"));
    peer.present(&token).unwrap();
    assert!(peer.delete_password("oidc:brief").contains("only super users"));
    assert!(peer.delete_password("oidc:billing").contains("this name belongs to the identity provider"));
}
