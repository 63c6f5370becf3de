//! Tests the memory that requests take at the S3 endpoint, the schema registry's API and the web page.
//!
//! The requests are as large as each listener allows, and the bound is the same as for Kafka's requests.

use super::{Node, PATIENCE};
use crate::http::{self, Page};
use crate::network::USERS;
use crate::registry;
use crate::requests::{append, creatable, create, eventually};
use serde_json::json;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::process::Command;
use waybill_gateway::dev::Endpoints;
use waybill_protocol::batch::Codec;
use waybill_protocol::batch::build::{Builder, lz4};
use waybill_test_wire::Client;

/// A little below the largest XML, and the largest lookup of a schema.
const BODY_BYTES: usize = 4_000_000;
/// A little below the longest query, and the longest form.
const FIELDS_BYTES: usize = 60_000;

#[test]
#[ignore = "needs Linux"]
fn every_http_listener_answers_large_and_repetitive_requests_within_a_memory_cap() {
    let schema = format!("[{}0]", filled(r#"{"":0},"#, BODY_BYTES / 4));
    let user = format!("acme:{}:{}", USERS[0].0, USERS[0].1);
    let node = Node::start("http", 32, &["--secure", "--user", &user, "--schema-registry", &registry::serve(&schema)]);
    let acme = Endpoints::load(&node.dir).expect("a running network").organisations.remove(0);
    registry::share(&mut Client::connect(node.kafka));

    let mut faults = Vec::new();
    for (address, cases) in [(acme.s3, of_s3()), (acme.schemas, of_schemas(&schema))] {
        let address = address.expect("a listener");
        faults.extend(cases.iter().filter_map(|case| case.fault(&node, address, "", || http::connect(address))));
    }
    let cases = of_page(&node);
    let page = Page::at(&acme.secured.expect("a web page"));
    let headers = format!("Origin: https://{}\r\nCookie: {}\r\n", page.address, page.sign_in().0);
    faults.extend(cases.iter().filter_map(|case| case.fault(&node, page.address, &headers, || page.connect())));
    assert!(faults.is_empty(), "{faults:#?}");
}

fn of_s3() -> Vec<Case> {
    let xml = |root: &str, item: &str, size_bytes| format!("<{root}>{}</{root}>", filled(item, size_bytes));
    let parts = |item: &str, size_bytes| xml("CompleteMultipartUpload", item, size_bytes);
    let part = |number| {
        format!("<Part><PartNumber>{number}</PartNumber><ETag>a</ETag><ChecksumCRC32>a</ChecksumCRC32></Part>")
    };
    let most_parts: String = (1..=10_000).map(part).collect();
    let keys = |size_bytes| xml("Delete", "<Object><Key/></Object>", size_bytes);
    let rules = xml("LifecycleConfiguration", "<Rule><Status/></Rule>", 1_000_000);
    let complete = "POST /files/a?uploadId=0";
    vec![
        Case::new("a bucket", "PUT /files", "", "200 OK"),
        Case::new("a file of tags", "PUT /files/a", filled("<a/>", BODY_BYTES), "200 OK"),
        Case::new("a file byte by byte", "PUT /files/b", filled("a", 50_000), "200 OK").byte_by_byte(),
        Case::new("the most parts", complete, parts(&most_parts, most_parts.len()), "NoSuchUpload"),
        Case::new("too many empty parts", complete, parts("<Part/>", BODY_BYTES), "MaxMessageLengthExceeded"),
        Case::new("more parts than a file has", complete, parts("<Part/>", 699_000), "MaxMessageLengthExceeded"),
        Case::new("empty parts", complete, parts("<Part/>", 139_000), "InvalidPartOrder"),
        Case::new("XML byte by byte", complete, parts(" ", 1_000_000), "MaxMessageLengthExceeded").byte_by_byte(),
        Case::new("too many empty keys", "POST /files?delete", keys(BODY_BYTES), "MaxMessageLengthExceeded"),
        Case::new("empty keys", "POST /files?delete", keys(1_100_000), "MalformedXML"),
        Case::new("XML that is not served", "PUT /files?lifecycle", rules, "NotImplemented"),
        Case::new("S3's parameters", &format!("GET /files?{}", fields()), "", "at most 256").at_once(32),
    ]
}

fn of_schemas(shared: &str) -> Vec<Case> {
    let lookup = &format!("POST /subjects/{}-value", registry::TOPIC);
    let body = |text: String| json!({"schema": text}).to_string();
    let array = |item| body(format!("[{}0]", filled(item, BODY_BYTES * 3 / 4)));
    let references = format!(r#"{{"schema":"","references":[{}["","",0]]}}"#, filled(r#"["","",0],"#, BODY_BYTES));
    vec![
        Case::new("a large schema", "GET /schemas/ids/1", "", "200 OK"),
        Case::new("a list of schemas", "GET /schemas", "", "200 OK"),
        Case::new("a small lookup among large schemas", lookup, body("0".into()), "40403"),
        Case::new("a schema with other spaces", lookup, body(format!(" {shared}")), "200 OK"),
        Case::new("a schema of objects", lookup, array(r#"{"":0},"#), "40403"),
        Case::new("a schema of numbers", lookup, array("0,"), "40403"),
        Case::new("a nested schema", lookup, array("["), "40403"),
        Case::new("references", lookup, references, "42201"),
        Case::new("text for a number", lookup, json!({"id": filled("\x7f", BODY_BYTES)}).to_string(), "42201"),
        Case::new("a lookup byte by byte", lookup, body(filled("a", 50_000)), "40403").byte_by_byte(),
        Case::new("the registry's parameters", &format!("GET /subjects?{}", fields()), "", "200 OK").at_once(32),
    ]
}

fn of_page(node: &Node) -> Vec<Case> {
    let verify = "POST /ui/receipt/verify";
    let zeros = |size_bytes| Builder::new(0).record(0, None, Some(&vec![0; size_bytes]));
    let many = (0..150_000).fold(Builder::new(0), |batch, _| batch.record(0, None, None));
    vec![
        Case::new("fields before a sign-in", "POST /ui/sign-in", fields(), "<form").at_once(24),
        Case::new("fields of a change", "POST /ui/topics", fields(), "token").at_once(24),
        Case::new("the page's parameters", &format!("GET /ui/topics?{}", fields()), "", "too long").at_once(24),
        Case::new("the largest file", verify, filled("a", 32 << 20), "proves nothing"),
        Case::new("a receipt byte by byte", verify, filled("a", 50_000), "proves nothing").byte_by_byte(),
        Case::new("a receipt of a long record", verify, receipt(node, "long", zeros(6 << 20)), "Verified"),
        Case::new("a receipt of a huge record", verify, receipt(node, "huge", zeros(40 << 20)), "Not checked"),
        Case::new("a receipt of many records", verify, receipt(node, "many", many), "Not checked"),
        Case::new("a page of a long record", "GET /ui/records?topic=long", "", "200 OK"),
        Case::new("a page of many records", "GET /ui/records?topic=many", "", "200 OK"),
    ]
}

/// The receipt, with content, of a new topic that has this batch in compressed form.
fn receipt(node: &Node, topic: &str, batch: Builder) -> Vec<u8> {
    let mut client = Client::connect(node.kafka).with_time_limit(PATIENCE);
    assert_eq!(create(&mut client, creatable(topic)).error_code, 0);
    append(&mut client, topic, batch.compress(Codec::Lz4, lz4).build());
    let file = node.dir.join(format!("{topic}.receipt"));
    let words = format!("receipt export --with-content --topic {topic} --bootstrap-server {} -o", node.kafka);
    let mut export = Command::new(env!("CARGO_BIN_EXE_waybill"));
    export.args(words.split(' ')).arg(&file);
    eventually("the batch is certified", || export.output().expect("waybill runs").status.success());
    std::fs::read(file).expect("a receipt")
}

fn filled(item: &str, size_bytes: usize) -> String {
    item.repeat(size_bytes / item.len())
}

fn fields() -> String {
    filled("a&", FIELDS_BYTES)
}

struct Case {
    what: &'static str,
    /// A method and a path.
    request: String,
    body: Vec<u8>,
    /// A part of the response, which shows how far the request has got.
    expected: &'static str,
    is_byte_by_byte: bool,
    clients: usize,
}

impl Case {
    fn new(what: &'static str, request: &str, body: impl Into<Vec<u8>>, expected: &'static str) -> Self {
        Case { what, request: request.into(), body: body.into(), expected, is_byte_by_byte: false, clients: 1 }
    }

    fn byte_by_byte(self) -> Self {
        Case { is_byte_by_byte: true, ..self }
    }

    /// For a request that is too small to show by itself.
    fn at_once(self, clients: usize) -> Self {
        Case { clients, ..self }
    }

    fn fault<S: Read + Write>(
        &self,
        node: &Node,
        host: SocketAddr,
        headers: &str,
        connect: impl Fn() -> S,
    ) -> Option<String> {
        let mut bytes =
            format!("{} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{headers}", self.request).into_bytes();
        if self.is_byte_by_byte {
            bytes.extend(b"Transfer-Encoding: chunked\r\n\r\n");
            bytes.extend(self.body.iter().flat_map(|byte| [b'1', b'\r', b'\n', *byte, b'\r', b'\n']));
            bytes.extend(b"0\r\n\r\n");
        } else {
            bytes.extend(format!("Content-Length: {}\r\n\r\n", self.body.len()).bytes());
            bytes.extend(&self.body);
        }
        let mut responses = Vec::new();
        let excess = node.excess_of(self.what, self.clients * (self.request.len() + self.body.len()), || {
            let mut streams: Vec<_> = (0..self.clients).map(|_| connect()).collect();
            for stream in &mut streams {
                stream.write_all(&bytes).expect(self.what);
            }
            responses.extend(streams.into_iter().map(|stream| std::io::read_to_string(stream).expect(self.what)));
        });
        let unexpected = responses.iter().find(|response| !response.contains(self.expected));
        excess.or(unexpected.map(|response| format!("{}: {response:.1000}", self.what)))
    }
}
