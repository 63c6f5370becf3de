//! Tests the S3 endpoint and its access keys.
//!
//! The programs that drive real S3 clients are in `compat-tests/s3`.

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

use serde_json::{Value, json};
use waybill_compat_tests::librdkafka::create_topic;
use waybill_compat_tests::network::Data;
use waybill_compat_tests::organisations::{ACME_NODES, Organisations, free_port, take};
use waybill_compat_tests::s3::{self, Key};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{audit_log, command, http, turn, wire};

const NODES: [(&str, &str); 4] = [("acme", "acme"), ("acme-2", "acme"), ("acme-3", "acme"), ("globex", "globex")];

#[test]
#[ignore = "needs micromamba"]
fn s3s_clients_send_files_from_acme_to_globex() {
    s3::installed();
    let data = Data::new();
    let network = data.start();
    let at = |name: &str| {
        let node = network.nodes().iter().find(|node| node.organisation == name).expect("a node");
        json!({"url": format!("http://{}", node.s3.as_ref().expect("an endpoint")), "key": Key::create(&node.kafka, "ANONYMOUS")})
    };
    create_topic(network.kafka("acme"), "records", 1, &[]).expect("a new topic");
    let given = &json!({"acme": at("acme"), "globex": at("globex")});
    std::thread::scope(|scope| {
        ["tools", "operations", "refusals", "fidelity"].map(|module| _ = scope.spawn(move || s3::run(module, given)))
    });
    assert!(!network.log().contains("hush-hush"), "a name is in the log");
}

#[test]
#[ignore = "needs micromamba"]
fn an_organisations_nodes_are_one_s3_over_tls() {
    s3::installed();
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&NODES);
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    let keystore = organisations.path().join("keystore.pem");
    fs::write(&keystore, made.signing_key.serialize_pem() + &made.cert.pem()).expect("a file of ours");
    let lines = format!("ssl.keystore.location = {keystore:?}\ndefault.ordering = 'owner'");
    let urls = ACME_NODES.map(|name| format!("https://{}", s3::configure(&organisations, name, &lines)));
    let _nodes = organisations.start();
    let kafka = organisations.kafka("acme");
    create_topic(&kafka, "guarded", 1, &[("waybill.content", "files")]).expect("a new topic");
    wire::set_write_acl(&kafka, "User:alice", "guarded", true);
    wire::set_read_acl(&kafka, "User:bob", "guarded", true);
    wire::set_quota(&kafka, wire::QuotaOf::User("carol"), "producer_byte_rate", Some(10_000.0));
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|user| {
        wire::set_password(&kafka, user, Some("wonderland"));
        Key::create(&kafka, user)
    });
    s3::run("nodes", &json!({"urls": urls, "ca": keystore, "alice": alice, "bob": bob, "carol": carol}));
}

#[test]
fn an_access_key_works_at_every_node_until_it_or_its_user_goes() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&NODES);
    let lines = "s3.tls.enable = false\nsuper.users = 'User:ANONYMOUS;User:root'";
    let [first, second, third] = ACME_NODES.map(|name| s3::configure(&organisations, name, lines));
    let limits =
        "s3.tls.enable = false\ns3.anonymous.enable = true\ns3.max.connections = 4\ns3.connections.max.idle.ms = 1000";
    let limited = s3::configure(&organisations, "globex", limits);
    let kafka = organisations.kafka("acme");
    let sasl = format!("127.0.0.1:{}", free_port());
    let config = fs::read_to_string(organisations.config("acme")).expect("a configuration");
    let config = config.replace(&format!("//{kafka}"), &format!("//{kafka},SASL_PLAINTEXT://{sasl}"));
    fs::write(organisations.config("acme"), config).expect("a file of ours");
    let login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.username=alice\nsasl.password=pw";
    fs::write(organisations.path().join("alice"), login).expect("a file of ours");
    let as_alice = |words: &str| {
        let line = format!("s3 key {words} --bootstrap-server {sasl} --command-config alice");
        organisations.try_waybill(&Vec::from_iter(line.split(' ')))
    };
    let refused = |words: &str, reason| {
        let ended = as_alice(words);
        assert!(!ended.status.success() && ended.stderr.contains(reason), "{words}: {}", ended.stderr);
    };
    let gets = |key: &Key, at: &str, status| {
        eventually("the key's status", LIMIT, || key.status_at(at).filter(|it| *it == status))
    };
    let mut nodes = organisations.start();
    ["alice", "bob", "root"].into_iter().for_each(|user| wire::set_password(&kafka, user, Some("pw")));
    take(&mut nodes, "acme-3").terminate();

    let bob = Key::create(&kafka, "bob");
    gets(&bob, &second, 200);
    assert_eq!(Key { secret: "wrong".into(), ..bob.clone() }.status_at(&first), Some(403));
    assert_eq!(http::get(&first, "/").expect("an answer").0, 403);
    assert_eq!(Key { id: "anonymous".into(), secret: "anonymous".into() }.status_at(&first), Some(403));
    refused("create --user nobody", "no such user");
    refused("create --user root", "only super users");
    refused("create --user ANONYMOUS", "only super users");
    wire::allow_describing_the_cluster(&kafka, "User:bob");
    refused("create --user bob", "may not Alter");
    refused(&format!("revoke {}", bob.id), "may not Alter");
    refused("list --all", "may not Describe");
    let printed = as_alice("create").expect_success("her own key").text();
    let value = |name| printed.lines().find_map(|line| line.strip_prefix(name)).expect("a variable").to_owned();
    let alice = Key { id: value("AWS_ACCESS_KEY_ID="), secret: value("AWS_SECRET_ACCESS_KEY=") };
    let listed = as_alice("list").expect_success("her keys").text();
    assert!(listed.contains(&alice.id) && !listed.contains(&bob.id), "{listed}");
    let is_on_disk = |text: &str| {
        command::run(Command::new("grep").args(["-rqF", text]).arg(organisations.path()), b"", LIMIT).status.success()
    };
    assert!(is_on_disk(&alice.id) && !is_on_disk(&alice.secret));
    for wanted in [
        json!({"event": "login", "via": "s3", "user": "User:bob", "outcome": "failed"}),
        json!({"event": "login", "via": "s3", "user": null, "reason": "no access key"}),
        json!({"event": "denied", "user": "User:alice", "name": "User:root"}),
        json!({"user": "User:alice", "action": "create-key", "details": {"id": alice.id}}),
    ] {
        audit_log::expect(&organisations.data("acme"), &wanted);
    }
    audit_log::expect(&organisations.data("acme-2"), &json!({"via": "s3", "user": "User:bob", "outcome": "done"}));

    // A node that was away gets the secrets, and so does one that has lost its own key.
    take(&mut nodes, "acme-2").kill();
    fs::remove_file(organisations.path().join("acme-2/keys/s3.key")).expect("its key");
    nodes.extend(["acme-2", "acme-3"].map(|name| organisations.spawn(name)));
    nodes.iter().for_each(|node| node.wait_until_ready());
    gets(&alice, &third, 200);
    gets(&bob, &second, 200);

    as_alice(&format!("revoke {}", alice.id)).expect_success("a revocation");
    wire::set_password(&kafka, "bob", None);
    wire::set_password(&kafka, "bob", Some("another bob"));
    for key in [alice, bob] {
        assert_eq!(key.status_at(&first), Some(403));
        gets(&key, &third, 403);
    }
    connections_are_limited_in_number_and_idle_time(&limited, &organisations.http("globex"));
}

fn connections_are_limited_in_number_and_idle_time(endpoint: &str, operators: &str) {
    let connect =
        || TcpStream::connect(endpoint).and_then(|it| it.set_read_timeout(Some(LIMIT)).map(|()| it)).expect("a port");
    let mut stalled = connect();
    let mut silent = connect();
    let mut answer = String::new();
    stalled
        .write_all(b"POST /b?delete HTTP/1.1\r\nHost: localhost\r\nContent-Length: 99\r\n\r\n<Del")
        .expect("a request");
    let _more = [connect(), connect(), connect()];
    stalled.read_to_string(&mut answer).expect("an end");
    assert!(answer.contains("<Code>RequestTimeout</Code>"), "{answer}");
    silent.read_to_string(&mut answer).expect("an end");
    assert!(http::metric(operators, "waybill_s3_connections_refused_total") >= Some(1.0));
}

#[test]
fn dev_starts_without_an_endpoint_whose_port_is_taken() {
    let data = Data::new();
    let options = ["--only", "acme", "--only", "globex", "--only", "notary"];
    let network = data.start_with(&options);
    let endpoint = network.nodes()[0].s3.clone().expect("an endpoint");
    assert_eq!(http::get(&endpoint, "/").expect("an answer").0, 200);
    network.terminate();

    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let file = data.path().join("ports.json");
    let mut ports: Value = serde_json::from_slice(&fs::read(&file).expect("its ports")).expect("JSON");
    for node in ports.as_array_mut().expect("nodes") {
        // Another test may get the old ones meanwhile.
        node.as_object_mut().expect("ports").values_mut().for_each(|port| *port = free_port().into());
    }
    ports[0]["s3"] = taken.local_addr().expect("an address").port().into();
    fs::write(file, ports.to_string()).expect("a file of ours");
    let network = data.start_with(&options);
    assert_eq!(Vec::from_iter(network.nodes().iter().map(|node| node.s3.is_some())), [false, true, false]);
}
