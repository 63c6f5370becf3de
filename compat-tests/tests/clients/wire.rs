//! Sends bytes that no real client would send.
//!
//! The node must answer as Kafka does or close the connection, report the problem, and keep serving.

use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, FetchRequest, JoinGroupRequest, MetadataRequest, ProduceRequest,
};
use kafka_protocol::protocol::Request;
use waybill_compat_tests::http;
use waybill_compat_tests::librdkafka::{produce_texts, read_all, texts};
use waybill_compat_tests::network::{Data, Network};
use waybill_compat_tests::process::resident_bytes;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire::{
    self, FETCH_VERSION, PRODUCE_VERSION, Producer, fetch_batches, fetch_request, fetched, limited_fetch_request,
    new_producer, produce_batch, produced, record_batch,
};
use waybill_test_wire::frame::{Envelope, with_length};
use waybill_test_wire::requests::{metadata_request, produce_request};
use waybill_test_wire::{CLIENT_ID, Client, LONG_WAIT_MS};

const OFFSET_OUT_OF_RANGE: i16 = 1;
const CORRUPT_MESSAGE: i16 = 2;
const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const UNSUPPORTED_VERSION: i16 = 35;
const NOT_LEADER_OR_FOLLOWER: i16 = 6;
const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;

const ENVELOPE: Envelope<'static> = Envelope { client_id: CLIENT_ID, correlation_id: 7 };
/// For this long after its start, a gateway calls no offset out of range.
const SETTLED_AFTER: Duration = Duration::from_secs(10);

/// Everything that must close the connection: what it is, and the bytes as they go over the wire.
fn malformed() -> Vec<(&'static str, Vec<u8>)> {
    let request = |api_key, version, body: &[u8]| ENVELOPE.raw_request(api_key, version, 1, body);
    // A count of two thousand million topics and three bytes of the first: 154 GB, if it were believed.
    let metadata =
        |version| with_length(&request(MetadataRequest::KEY, version, &[0x7f, 0xff, 0xff, 0xff, 0, 1, b'a']));
    let flexible_header = |api_key, version| ENVELOPE.raw_request(api_key, version, 2, &[]);
    // The same in a compact count: five bytes say 4,294,967,294.
    let compact = [flexible_header(MetadataRequest::KEY, 9), vec![0xff, 0xff, 0xff, 0xff, 0x0f, 2, b'a']].concat();
    // A count that never ends.
    let endless = [flexible_header(MetadataRequest::KEY, 12), vec![0xff; 7]].concat();
    let text_beyond_the_frame = request(MetadataRequest::KEY, 1, &[0, 0, 0, 1, 0x7f, 0xff, b'a']);
    let mut negative_client = request(MetadataRequest::KEY, 1, &[]);
    negative_client[8..10].copy_from_slice(&(-2_i16).to_be_bytes());
    let mut fetch_of_everything = ENVELOPE.request(FETCH_VERSION, &fetch_request("orders", 0, 0, 0));
    let topics_at = fetch_of_everything.len() - 4 - (4 + 4 + 8 + 8 + 4) - 4 - (2 + 6) - 4;
    assert_eq!(fetch_of_everything[topics_at..topics_at + 6], [0, 0, 0, 1, 0, 6], "a count of one, a name of six");
    fetch_of_everything[topics_at..topics_at + 4].copy_from_slice(&i32::MAX.to_be_bytes());
    vec![
        ("a TLS greeting", b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03".to_vec()),
        ("a browser", b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n".to_vec()),
        ("noise", (0..4_096_u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 21) as u8 | 0x80).collect()),
        ("a negative length", (-1_i32).to_be_bytes().to_vec()),
        ("the smallest length", i32::MIN.to_be_bytes().to_vec()),
        ("two gigabytes announced", i32::MAX.to_be_bytes().to_vec()),
        ("an empty frame", with_length(&[])),
        ("one byte", with_length(&[0])),
        ("three bytes", with_length(&[0, 3, 0])),
        ("seven bytes", with_length(&[0, 3, 0, 1, 0, 0, 0])),
        ("a header and nothing else", with_length(&request(FetchRequest::KEY, 4, &[]))),
        ("metadata with seven bytes, version 1", metadata(1)),
        ("metadata with seven bytes, version 8", metadata(8)),
        ("metadata with seven bytes, version 9", with_length(&compact)),
        ("metadata with seven bytes, version 12", with_length(&endless)),
        ("a text longer than its frame", with_length(&text_beyond_the_frame)),
        ("a client id of -2 bytes", with_length(&negative_client)),
        ("a fetch of two thousand million topics", with_length(&fetch_of_everything)),
        ("an API that is not Kafka's", with_length(&request(999, 0, &[0; 16]))),
        ("a negative API", with_length(&request(-1, 0, &[0; 16]))),
        ("a version from the future", with_length(&request(MetadataRequest::KEY, 99, &[0; 16]))),
    ]
}

/// Sends bytes on a connection of their own and expects that the node ends it without an answer.
fn expect_closed(network: &Network, what: &str, bytes: &[u8]) {
    let mut client = Client::connect(network.kafka("acme"));
    client.try_send_bytes(bytes);
    let answer = client.frame();
    assert!(answer.is_none(), "{what} was answered with {answer:?}");
}

#[test]
fn malformed_frames_cost_a_connection_and_nothing_else() {
    let data = Data::new();
    let network = data.start();
    produce_texts(network.kafka("acme"), "orders", &["before"]);
    let bytes_before = resident_bytes(network.pid());
    let counted_before = http::metric(network.http("acme"), "malformed").unwrap_or_default();

    for _ in 0..5 {
        for (what, bytes) in malformed() {
            expect_closed(&network, what, &bytes);
        }
    }
    // A frame that stops in the middle is only an impolite client: the node waits, and lets go when it does.
    let mut torn = Client::connect(network.kafka("acme"));
    torn.send_bytes(&ENVELOPE.request(1, &metadata_request("orders"))[..9]);
    torn.finish();
    assert_eq!(torn.frame(), None);

    let counted = http::metric(network.http("acme"), "malformed").expect("a counter of malformed frames");
    assert!(counted - counted_before >= 50.0, "of some hundred malformed frames {counted} were counted");
    let grown = resident_bytes(network.pid()).saturating_sub(bytes_before);
    assert!(grown < 100 << 20, "a hundred bad frames cost {} MB", grown >> 20);

    // And everything still works, on the same node.
    produce_texts(network.kafka("acme"), "orders", &["after"]);
    let read = texts(&read_all(network.kafka("acme"), "orders", &[0], 0));
    assert_eq!(read, ["before", "after"]);
    network.terminate();
}

#[test]
fn thousands_of_announced_megabytes_are_not_reserved() {
    let data = Data::new();
    let network = data.start();
    let bytes_before = resident_bytes(network.pid());
    // A hundred connections that each announce a frame of a hundred megabytes and send a kilobyte of it.
    let idle: Vec<Client> = (0..100)
        .map(|_| {
            let mut client = Client::connect(network.kafka("acme"));
            client.try_send_bytes(&104_000_000_i32.to_be_bytes());
            client.try_send_bytes(&[0; 1_024]);
            client
        })
        .collect();
    let mut client = Client::connect(network.kafka("acme"));
    // Other clients are served meanwhile.
    for _ in 0..20 {
        client.ask(1, &metadata_request("orders"));
    }
    let grown = resident_bytes(network.pid()).saturating_sub(bytes_before);
    assert!(grown < 512 << 20, "100 idle connections cost {} MB", grown >> 20);
    drop(idle);
    network.terminate();
}

#[test]
fn a_client_from_the_future_learns_which_versions_there_are() {
    let data = Data::new();
    let network = data.start();
    let mut client = Client::connect(network.kafka("acme"));
    // No tagged fields in the header, the client's name and version, and what the future may bring.
    let sent = client.send_body(ApiVersionsRequest::KEY, 99, 1, b"\0\x07future\x039.9\0\xff\xff\xff\xff");
    // The answer has version 0, which any client can read.
    let (received, response) = client.receive::<ApiVersionsRequest>(0);
    assert_eq!((received, response.error_code), (sent, UNSUPPORTED_VERSION));
    let own = versions(&response, ApiVersionsRequest::KEY).expect("this API's own row");
    assert!(own.0 == 0 && own.1 < 99, "{own:?}");

    // The connection is still good for a version that both know.
    let response = client.ask(0, &ApiVersionsRequest::default());
    assert_eq!(response.error_code, 0);
    let range = |key| versions(&response, key);
    assert_eq!(range(ProduceRequest::KEY).map(|range| range.0), Some(0), "else librdkafka 2.0 does not compress");
    assert_eq!(range(JoinGroupRequest::KEY).map(|range| range.0), Some(0));
    assert!(range(FetchRequest::KEY).is_some_and(|(_, max)| max >= 13), "topic ids");
    assert!(range(71).is_none() && range(88).is_none(), "neither client telemetry nor streams groups are advertised");
    network.terminate();
}

/// Returns the lowest and the highest version that the response lists for an API.
fn versions(response: &ApiVersionsResponse, api_key: i16) -> Option<(i16, i16)> {
    response.api_keys.iter().find(|api| api.api_key == api_key).map(|api| (api.min_version, api.max_version))
}

#[test]
fn acks_0_gets_no_bytes_and_a_corrupt_batch_is_named() {
    let data = Data::new();
    let network = data.start();
    let acme = network.kafka("acme");
    produce_texts(acme, "orders", &["zero"]);
    let mut client = Client::connect(acme);
    let unanswered = |batch| produce_request("orders", 0, batch).with_acks(0);
    client.send(PRODUCE_VERSION, &unanswered(record_batch(Producer::NONE, &["unanswered"])));
    let second = client.send(1, &metadata_request("orders"));
    assert_eq!(client.receive::<MetadataRequest>(1).0, second, "the first bytes answer the second request");

    let mut client = Client::connect(acme);
    assert_eq!(produce_error(&mut client, record_batch(Producer::NONE, &["answered"])), 0);
    let mut corrupt = record_batch(Producer::NONE, &["corrupt"]).to_vec();
    *corrupt.last_mut().expect("bytes") ^= 1;
    assert_eq!(produce_error(&mut client, corrupt.clone().into()), CORRUPT_MESSAGE);

    // Without an answer there is one way to say no.
    client.send(PRODUCE_VERSION, &unanswered(corrupt.into()));
    assert_eq!(client.frame(), None, "an error under acks=0 closes the connection");

    eventually("three good records", LIMIT, || {
        let mut lines = texts(&read_all(acme, "orders", &[0], 0));
        lines.sort_unstable();
        (lines == ["answered", "unanswered", "zero"]).then_some(())
    });
    network.terminate();
}

/// Produces a batch to `orders` on this connection, and returns the error code.
fn produce_error(client: &mut Client, batch: Bytes) -> i16 {
    produced(&client.ask(PRODUCE_VERSION, &produce_request("orders", 0, batch)), "orders", 0).0
}

#[test]
fn a_repeated_batch_gets_its_old_offset_and_a_gap_is_refused() {
    let data = Data::new();
    let mut network = data.start();
    produce_texts(network.kafka("acme"), "orders", &["zero"]);
    let producer = |organisation: &str| new_producer(network.kafka(organisation));
    let (id, epoch) = producer("acme");
    assert_ne!(producer("acme"), (id, epoch), "each producer has an id of its own");
    assert_ne!(producer("globex").0, id, "no organisation can take another's ids");
    assert_eq!(epoch, 0);

    let batch = |sequence, values: &[&str]| record_batch(Producer { id, epoch, sequence }, values);
    let send = |network: &Network, batch: &[u8]| produce_batch(network.kafka("acme"), "orders", 0, batch);
    assert_eq!(send(&network, &batch(0, &["a", "b", "c"])), (0, 1));
    assert_eq!(send(&network, &batch(3, &["d"])), (0, 4));
    assert_eq!(send(&network, &batch(4, &["e"])), (0, 5));
    assert_eq!(send(&network, &batch(0, &["a", "b", "c"])), (0, 1), "the first batch again, from another connection");
    assert_eq!(send(&network, &batch(9, &["too early"])).0, OUT_OF_ORDER_SEQUENCE_NUMBER);
    network.kill();
    network = data.start();
    assert_eq!(send(&network, &batch(4, &["e"])), (0, 5), "the last batch again, after a kill");
    assert_eq!(send(&network, &batch(5, &["f"])), (0, 6));
    // A producer that nobody remembers, its ledger entries long expired elsewhere, begins anywhere.
    let stranger = record_batch(Producer { id: id + 1_000, epoch: 0, sequence: 77 }, &["g"]);
    assert_eq!(send(&network, &stranger), (0, 7));
    let read = texts(&read_all(network.kafka("acme"), "orders", &[0], 0));
    assert_eq!(read, ["zero", "a", "b", "c", "d", "e", "f", "g"]);
    network.terminate();
}

#[test]
fn a_fetch_gives_whole_batches_within_its_limits() {
    let started = Instant::now();
    let data = Data::new();
    let network = data.start();
    let acme = network.kafka("acme");
    let globex = network.kafka("globex");
    produce_texts(acme, "orders", &["zero"]);
    let mut client = Client::connect(acme);
    for values in [&["a", "b", "c"][..], &["d", "e"], &["f"]] {
        assert_eq!(produce_error(&mut client, record_batch(Producer::NONE, values)), 0);
    }
    let all = [(0, 1), (1, 3), (4, 2), (6, 1)];
    for broker in [acme, globex] {
        eventually("all batches are here", LIMIT, || {
            let batches = fetch_batches(broker, "orders", 0, 0).ok()?;
            (wire::extents(&batches) == all).then_some(())
        });
        let mut client = Client::connect(broker);
        let mut fetch = |offset, bytes_max| {
            let wait_ms = if offset == 7 { 200 } else { LONG_WAIT_MS };
            let request = limited_fetch_request("orders", 0, offset, wait_ms, bytes_max);
            fetched(&client.ask(FETCH_VERSION, &request)).map(|batches| wire::extents(&batches))
        };
        assert_eq!(fetch(2, 50_000), Ok(all[1..].to_vec()), "from the middle of a batch: the batch whole");
        assert_eq!(fetch(0, 1), Ok(all[..1].to_vec()), "one batch, however small the limit");
        assert_eq!(fetch(5, 1), Ok(all[2..3].to_vec()));
        assert_eq!(fetch(0, 160), Ok(all[..2].to_vec()), "as many as fit");
        assert_eq!(fetch(7, 50_000), Ok(vec![]), "at the end there is nothing yet");
        assert_eq!(fetch(-5, 50_000), Err(OFFSET_OUT_OF_RANGE));
        let request = limited_fetch_request("never-was", 0, 0, 200, 50_000);
        assert_eq!(fetched(&client.ask(FETCH_VERSION, &request)), Err(UNKNOWN_TOPIC_OR_PARTITION));
    }
    // Beyond the end: a gateway may lag behind the others, and an offset out of range would send the client elsewhere.
    // Clients of Fetch 10 do not know OFFSET_NOT_AVAILABLE.
    let beyond = fetch_batches(acme, "orders", 0, 1_000_000);
    let is_settled = beyond == Err(OFFSET_OUT_OF_RANGE) && started.elapsed() > SETTLED_AFTER;
    assert!(beyond == Err(NOT_LEADER_OR_FOLLOWER) || is_settled, "{beyond:?}");
    network.terminate();
}

#[test]
fn a_long_poll_is_never_overtaken_and_holds_nobody_else() {
    let data = Data::new();
    let network = data.start();
    let acme = network.kafka("acme");
    produce_texts(acme, "orders", &["zero"]);
    let end = 1;
    assert!(fetch_batches(acme, "orders", 0, 0).is_ok_and(|batches| !batches.is_empty()));

    // A fetch at the end of the partition waits its time; the request behind it waits with it.
    let mut waiting = Client::connect(acme);
    let started = Instant::now();
    let fetch = waiting.send(FETCH_VERSION, &fetch_request("orders", 0, end, 2_000));
    let metadata = waiting.send(1, &metadata_request("orders"));
    assert_eq!(waiting.receive::<FetchRequest>(FETCH_VERSION).0, fetch);
    assert!(started.elapsed() >= Duration::from_millis(1_900), "the long poll ended early: {:?}", started.elapsed());
    assert_eq!(waiting.receive::<MetadataRequest>(1).0, metadata);

    // Other connections are served meanwhile, and a record wakes it, at the other organisation too.
    for (organisation, offset) in [("acme", end), ("globex", end + 1)] {
        let mut waiting = Client::connect(network.kafka(organisation));
        eventually("this node serves the partition", LIMIT, || {
            fetch_batches(network.kafka(organisation), "orders", 0, 0).ok().filter(|batches| !batches.is_empty())
        });
        let fetch = waiting.send(FETCH_VERSION, &fetch_request("orders", 0, offset, LONG_WAIT_MS));
        let metadata = waiting.send(1, &metadata_request("orders"));
        wire::ask(network.kafka(organisation), 1, &metadata_request("orders"));
        produce_texts(acme, "orders", &["news"]);
        let (received, response) = waiting.receive::<FetchRequest>(FETCH_VERSION);
        assert_eq!(received, fetch);
        let batches = fetched(&response).expect("no error");
        assert!(batches.windows(4).any(|window| window == b"news"), "{organisation}: the record is in it");
        assert_eq!(waiting.receive::<MetadataRequest>(1).0, metadata);
    }
    network.terminate();
}
