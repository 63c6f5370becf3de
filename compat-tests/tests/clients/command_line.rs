//! Tests `waybill dev` as a command: its messages, its exit codes, and the files that it leaves behind.

use std::fs;
use std::net::{TcpListener, TcpStream};

use rdkafka::consumer::{BaseConsumer, Consumer};
use serde_json::{Value, json};
use waybill_compat_tests::harness::Harness;
use waybill_compat_tests::login::Login;
use waybill_compat_tests::network::{Data, ORGANISATIONS};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{binary, command, disk, http, librdkafka};
use waybill_test_wire::Client;
use waybill_test_wire::requests::metadata_request;

#[test]
fn a_port_in_use_is_one_sentence() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = taken.local_addr().expect("an address").port().to_string();
    let data = Data::new();
    let mut dev = binary::command(&["dev", "--port", &port, "--data-dir"]);
    let refused = command::run(dev.arg(data.path()), b"", LIMIT);
    assert_eq!(refused.status.code(), Some(1), "{}", refused.stderr);
    let sentences: Vec<&str> = refused.stderr.lines().filter(|line| line.contains(&port)).collect();
    assert_eq!(sentences.len(), 1, "{}", refused.stderr);
    assert!(sentences[0].contains("--port"), "the sentence names the flag: {}", refused.stderr);
}

#[test]
fn ctrl_c_ends_cleanly_and_an_ephemeral_network_leaves_nothing() {
    let place = Harness::new();
    let here = place.path().join("here");
    let temporary = place.path().join("temporary");
    fs::create_dir(&here).expect("a folder");
    fs::create_dir(&temporary).expect("a folder");
    let mut dev = binary::command(&["dev", "--port", "0", "--ephemeral"]);
    dev.current_dir(&here).env("TMPDIR", &temporary);
    let mut running = place.start("dev.log", &mut dev);
    running.prints("\nready\n");

    running.interrupt();
    for folder in [here, temporary] {
        let left: Vec<_> = fs::read_dir(&folder).expect("a folder").map(|entry| entry.unwrap().path()).collect();
        assert!(left.is_empty(), "left behind: {left:?}");
    }
}

#[test]
fn a_start_is_quiet_takes_little_disk_and_shows_no_placeholder() {
    let place = Harness::new();
    let waybill = |words: &str| {
        let mut command = binary::command(&words.split(' ').collect::<Vec<_>>());
        command.current_dir(place.path()).env_remove("RUST_LOG");
        command
    };
    for _start in ["first", "second"] {
        let running = place.start("dev.log", &mut waybill("dev --port 0"));
        let printed = running.prints("\nready\n");
        assert!(printed.split_once("waybill dev:").is_some_and(|(before, _)| !before.contains("INFO")), "{printed}");
        assert!(disk::used_bytes(place.path()) < 10 << 20);
        for words in ["status", "status --json", "network rules --json", "network show waybill-data/genesis.json"] {
            let shown = command::run(&mut waybill(words), b"", LIMIT).text();
            assert!(shown.contains("globex") && !shown.contains("127.0.0.1:0"), "{words}: {shown}");
        }
    }
}

#[test]
fn completions_and_man_pages_are_printed() {
    let run = |words: &[&str]| command::run(&mut binary::command(words), b"", LIMIT);
    let script = run(&["completions", "bash"]).expect_success("completions").text()
        + "COMP_WORDS=(waybill network take-over --wi); COMP_CWORD=3; _waybill waybill --wi take-over; echo $COMPREPLY";
    assert_eq!(command::run(&mut std::process::Command::new("bash"), script.as_bytes(), LIMIT).text(), "--without\n");
    assert!(run(&["man", "file", "send"]).text().contains(".TH waybill-file-send 1"));
    assert!(run(&["man", "file", "post"]).stderr.contains("there is no command `file post`"));
}

#[test]
fn with_json_standard_output_is_json_and_a_failure_ends_standard_error() {
    let data = Data::new();
    let network = data.start();
    let run = |line: &str| {
        let mut waybill = binary::command(&line.split(' ').collect::<Vec<_>>());
        waybill.args(["--json", "--node", network.http("acme")]).current_dir(data.harness().path());
        command::run(&mut waybill, b"", LIMIT)
    };
    fs::write(data.harness().path().join("note"), "one").expect("a file");
    for (line, field, expected) in [
        ("file send notes note --wait", "/received_by", json!(["globex"])),
        ("file get --topic notes note -o copy", "/bytes", json!(3)),
        ("receipt export notes -o receipt", "/file", json!("receipt")),
        ("delivery status notes", "/skips", json!(false)),
        ("network hide-members --dry-run", "/hidden", json!(false)),
        ("access reserve prices", "/error", Value::Null),
        ("file rm notes note", "/removed/0/name", json!("note")),
    ] {
        let printed: Value = serde_json::from_slice(&run(line).expect_success(line).stdout).expect(line);
        assert_eq!(printed.pointer(field).unwrap_or(&Value::Null), &expected, "{line}: {printed}");
    }
    for (line, code, kind) in [("audit unknown", 1, "refused"), ("audit --unknown", 2, "usage")] {
        let failed = run(line);
        let error: Value = serde_json::from_str(failed.stderr.lines().last().expect(line)).expect(line);
        assert_eq!((failed.status.code(), &error["kind"], failed.text()), (Some(code), &json!(kind), String::new()));
    }
    assert!(run("audit notes --until 2026-12-31").expect_success("audit").stderr.contains("leaves that day out"));
}

#[test]
fn the_operators_port_tells_how_a_node_is() {
    let data = Data::new();
    let network = data.start();
    assert_eq!(network.nodes().len(), ORGANISATIONS.len());
    librdkafka::produce_texts(network.kafka("acme"), "orders", &["one"]);
    for organisation in ORGANISATIONS {
        for path in ["/livez", "/readyz"] {
            let (status, body) = http::get(network.http(organisation), path).expect("an answer");
            assert_eq!(status, 200, "{organisation}{path}: {body}");
        }
        let (status, body) = http::get(network.http(organisation), "/metrics").expect("an answer");
        assert_eq!(status, 200, "{body}");
        assert!(body.lines().any(|line| line.starts_with("# TYPE ")), "Prometheus text, with types: {body}");
        let samples = body.lines().filter(|line| !line.starts_with('#') && !line.is_empty());
        for sample in samples {
            let number = sample.rsplit(' ').next().map(str::parse::<f64>);
            assert!(matches!(number, Some(Ok(_))), "a sample ends with a number: {sample}");
        }
        assert_eq!(http::get(network.http(organisation), "/nothing-here").expect("an answer").0, 404);
    }
    // What carries records is timed, once its answer is written.
    librdkafka::read_all(network.kafka("acme"), "orders", &[0], 1);
    for api in ["Produce", "Fetch"] {
        let count = format!("waybill_kafka_request_total_time_seconds_count{{api=\"{api}\"}} ");
        eventually(&format!("a {api} request was timed"), LIMIT, || {
            let (_, page) = http::get(network.http("acme"), "/metrics")?;
            let count = page.lines().find_map(|line| line.strip_prefix(&count))?;
            (count != "0").then_some(())
        });
    }
    network.interrupt();
}

#[test]
fn json_logs_are_json_line_by_line() {
    let data = Data::new();
    let mut dev = binary::command(&["dev", "--port", "0", "--log-format", "json", "--data-dir"]);
    let banner = fs::File::create(data.beside("banner")).expect("a file");
    let mut running = data.harness().start_redirected("dev.log", dev.arg(data.path()), |dev| _ = dev.stdout(banner));
    running.wait_for("the banner", |_| fs::read_to_string(data.beside("banner")).ok()?.find("\nready\n"));
    running.terminate();
    let log = running.log();
    assert!(!log.is_empty(), "a start is worth a line");
    let mut named = Vec::new();
    for line in log.lines() {
        let entry: serde_json::Value = serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
        assert!(entry["level"].is_string(), "{line}");
        named.extend(entry["spans"][0]["org"].as_str().map(str::to_owned));
    }
    assert!(["acme", "globex"].iter().all(|org| named.iter().any(|it| it == org)), "lines name their nodes: {log}");
}

#[test]
fn the_first_mistakes_with_a_running_network_are_explained() {
    let data = Data::new();
    let network = data.start_secured(&[("acme", "alice", "open-sesame")]);
    let kafka = network.kafka("acme");
    let secured = network.secured("acme");
    let logs = |parts: &[&str]| {
        eventually(&format!("a line of the log has {parts:?}"), LIMIT, || {
            network.log().lines().any(|line| parts.iter().all(|part| line.contains(part))).then_some(())
        });
    };

    // A second `dev` leaves the files of the first alone.
    let files = || ["ports.json", "dev.json"].map(|name| fs::read(data.path().join(name)).expect("a file"));
    let before = files();
    let second = command::run(binary::command(&["dev", "--port", "0", "--data-dir"]).arg(data.path()), b"", LIMIT);
    assert!(second.stderr.contains("another `waybill dev` runs acme in"), "{}", second.stderr);
    assert_eq!((second.status.code(), files()), (Some(1), before));

    let has_ipv6 = TcpListener::bind("[::1]:0").is_ok();
    let on_ipv6 = |address: &str| address.replace("127.0.0.1", "[::1]");
    for address in [kafka, network.http("acme"), &secured.sasl_ssl] {
        assert_eq!(TcpStream::connect(on_ipv6(address)).is_ok(), has_ipv6, "{address}");
    }
    if has_ipv6 {
        let client: BaseConsumer =
            librdkafka::config(&on_ipv6(kafka), &[("broker.address.family", "any")]).create().expect("a client");
        let metadata = client.fetch_metadata(None, LIMIT).expect("metadata");
        assert!(metadata.brokers().iter().any(|broker| format!("{}:{}", broker.host(), broker.port()) == kafka));
    }

    let settings = [("flush.ms", "2")];
    librdkafka::create_topic(kafka, "orders", 1, &settings).expect("a new topic");
    logs(&["WARN", "has no effect", "orders", "flush.ms"]);

    Client::connect(&secured.ssl).send(1, &metadata_request("orders"));
    logs(&[&secured.ssl, "the client does not use TLS: set its security.protocol to SSL"]);
    Client::connect(&secured.sasl_plaintext).send(1, &metadata_request("orders"));
    logs(&["the client does not log in: set its security.protocol to SASL_PLAINTEXT"]);
    Client::connect(kafka).send_bytes(&[0x16, 3, 1, 2, 0]);
    logs(&["the client uses TLS: set its security.protocol to PLAINTEXT"]);
    // A name that no user has may be a password.
    for (mechanism, user, logged) in [("SCRAM-SHA-256", "alice", r#" user="alice""#), ("PLAIN", "not-the-password", "")]
    {
        assert!(!Login { mechanism, user, password: "not-the-password" }.is_accepted(&secured.sasl_plaintext));
        logs(&["invalid credentials", mechanism, logged]);
    }
    assert!(!network.log().contains("not-the-password"));

    for arguments in [&["audit", "--json"][..], &["network", "rules"], &["access"]] {
        let ended = command::into_closed_pipe(binary::command(arguments).arg("--data-dir").arg(data.path()));
        assert_eq!(ended, (Some(0), String::new()), "{arguments:?}");
    }
    network.terminate();
}

#[test]
fn a_network_that_is_down_keeps_its_ports_from_other_tests() {
    let data = Data::new();
    let network = data.start();
    let addresses =
        [network.kafka("acme"), network.http("observer")].map(|address| address.parse().expect("an address"));
    network.kill();
    for address in addresses {
        let bound = tokio::net::TcpSocket::new_v4().expect("a socket").bind(address);
        assert_eq!(bound.map_err(|error| error.kind()), Err(std::io::ErrorKind::AddrInUse), "{address}");
    }
}
