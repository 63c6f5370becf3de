//! Tests transfers whose command or node is killed in the middle of a file, and connections that go idle.

use std::fs;
use std::io::Write;

use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{http, turn, wire};
use waybill_test_wire::Client;

use super::valve::Valve;
use super::{MIB, User, content};

const SIZE: usize = 24 * MIB + 5;
const MIDDLE: usize = 14 * MIB;

#[test]
#[ignore = "slow: takes several processor seconds"]
fn transfers_go_on_where_they_stopped() {
    let _turn = turn::take();
    let organisations = Organisations::new();
    organisations.configure("globex", "connections.max.idle.ms = 3000");
    let mut nodes = organisations.start();
    let valve = Valve::before(organisations.kafka("acme"));
    let user = User::at(&valve.address);
    let direct = User::at(&organisations.kafka("acme"));
    let partner = User::at(&organisations.kafka("globex"));
    let only_the_rest_has_passed = || assert!(valve.passed() < SIZE - 8 * MIB, "{} bytes", valve.passed());
    let stalled_send = |seed: u8| {
        user.write("big", content(SIZE, seed));
        let sending = valve.stall(MIDDLE, || user.start("send drop big --wait"));
        // The chunks that the node has taken are sequenced before a later file.
        direct.run("send drop - --name later", &[seed]).expect_success("a later file");
        sending
    };

    drop(stalled_send(1));
    valve.open();
    assert!(user.list("drop big").is_empty());
    user.succeeds("send drop big --wait", "resuming after");
    only_the_rest_has_passed();
    assert!(partner.run("get drop big -o -", &[]).stdout == content(SIZE, 1));

    user.write("in/big", "the old one");
    drop(valve.stall(MIDDLE, || user.start("get drop big -o in")));
    valve.open();
    assert_eq!(user.read("in/big"), b"the old one");
    let partial = format!("in/{}", user.entries("in")[0]);
    let kept = user.read(&partial).len();
    user.succeeds("get drop big -o in", "resuming after");
    assert!(valve.passed() < SIZE - kept + 10_000 && user.read("in/big") == content(SIZE, 1));
    let killed_get = || {
        drop(valve.stall(MIB, || user.start("get drop big -o in")));
        valve.open();
    };
    killed_get();
    user.write(&partial, "damaged by a crash");
    user.succeeds("get drop big -o in", "resuming after 18 B");
    assert!(user.read("in/big") == content(SIZE, 1));
    killed_get();

    let sending = stalled_send(2);
    organisations.kill_and_restart(&mut nodes, &["acme"]);
    valve.open();
    sending.ends(0, "Received by globex.");
    only_the_rest_has_passed();

    user.write(&partial, "of the version before");
    let getting = valve.stall(MIDDLE, || user.start("get drop big -o in"));
    direct.fails(&format!("get drop big -o {}", user.path("in").display()), "another command is fetching");
    let acme = take(&mut nodes, "acme");
    acme.kill();
    valve.open();
    getting.prints("trying again");
    nodes.push(organisations.spawn("acme"));
    getting.ends(0, "Fetched");
    only_the_rest_has_passed();
    assert!(user.read("in/big") == content(SIZE, 2) && user.entries("in") == ["big"]);

    // A file that changes under an upload, and keeps its size and time, is not mixed with what it was.
    drop(stalled_send(3));
    valve.open();
    let modified = fs::metadata(user.path("big")).unwrap().modified().unwrap();
    user.write("big", content(SIZE, 4));
    fs::File::open(user.path("big")).unwrap().set_modified(modified).unwrap();
    user.fails("send drop big", "has changed");

    let mut piped = valve.stall(MIB, || {
        let mut piped = user.start("send drop - --name big");
        piped.stdin().as_mut().unwrap().write_all(&content(4 * MIB, 5)).unwrap();
        piped
    });
    valve.open();
    drop(piped.stdin().take());
    piped.ends(1, "a pipe cannot be resumed");
    assert!(partner.run("get drop big -o -", &[]).stdout == content(SIZE, 2));

    idle_connections_are_closed(&partner, &organisations.http("globex"));
}

fn idle_connections_are_closed(user: &User, operators: &str) {
    const UNSUPPORTED_VERSION: i16 = 35;
    assert_eq!(wire::hand_over(&mut Client::connect(&user.server), 1), UNSUPPORTED_VERSION);
    let read = format!(r#"{{"topic":"drop","offset":{},"from":0}}"#, user.list("drop big")[0]["offset"]);
    let head = format!("POST /v1/files/read HTTP/1.1\r\ncontent-length: {}\r\n\r\n", read.len());
    // One says nothing, one stops in its request, and one never reads the answer.
    let _stuck = [String::new(), head.clone(), head + &read].map(|request| {
        let mut client = Client::connect(&user.server);
        assert_eq!(wire::hand_over(&mut client, 0), 0);
        client.send_bytes(request.as_bytes());
        client
    });
    eventually("the node to close them", LIMIT, || {
        (http::metric(operators, "waybill_kafka_connections")? == 0.0).then_some(())
    });
}
