//! Receives a node's events in each of the three ways: from a stream, through a webhook, and with a Kafka consumer.

use crate::librdkafka::{read_all, texts};
use crate::wait::{LIMIT, eventually};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::hmac;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Instant;

/// The topic that has an organisation's events.
pub const TOPIC: &str = "__waybill_events";

/// All events in the topic. Waits until there are at least `at_least`.
pub fn consume(broker: &str, at_least: usize) -> Vec<Value> {
    texts(&read_all(broker, TOPIC, &[0], at_least)).iter().map(|text| parse(text)).collect()
}

/// The `data` of the oldest event of a type about a topic. Waits for one.
pub fn first(address: &str, topic: &str, kind: &str) -> Value {
    Stream::open(address, &format!("from=start&topic={topic}&type={kind}"), None).expect(kind)["data"].take()
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// The first line of a request or response, and its headers.
fn read_head(input: &mut impl BufRead) -> Option<(String, BTreeMap<String, String>)> {
    let mut lines = input.lines().map_while(Result::ok);
    let header = |line: String| line.split_once(": ").map(|(name, value)| (name.to_lowercase(), value.to_owned()));
    Some((lines.next()?, lines.map_while(header).collect()))
}

/// A stream of server-sent events.
#[derive(Debug)]
pub struct Stream {
    input: BufReader<TcpStream>,
    /// From where a browser would resume.
    pub last_id: String,
}

impl Stream {
    /// Asks for `/events?query`, with HTTP/1.0 so that the answer has no chunks.
    pub fn open(address: &str, query: &str, last_id: Option<&str>) -> Self {
        let mut socket = TcpStream::connect(address).expect("an HTTP port");
        socket.set_read_timeout(Some(LIMIT)).expect("a time-out");
        let resume = last_id.map(|id| format!("Last-Event-ID: {id}\r\n")).unwrap_or_default();
        write!(socket, "GET /events?{query} HTTP/1.0\r\n{resume}\r\n").expect("a request");
        let mut input = BufReader::new(socket);
        let (status, headers) = read_head(&mut input).expect("an answer");
        assert_eq!(headers["content-type"], "text/event-stream", "{status}");
        Stream { input, last_id: String::new() }
    }

    /// The next event.
    pub fn read(&mut self) -> Value {
        let started = Instant::now();
        for line in (&mut self.input).lines().map_while(Result::ok).take_while(|_| started.elapsed() < LIMIT) {
            match line.split_once(": ") {
                Some(("id", id)) => self.last_id = id.to_owned(),
                Some(("data", event)) => return parse(event),
                _ => {}
            }
        }
        panic!("no event came after {}", self.last_id)
    }

    /// The next event, which must be of this type.
    #[track_caller]
    pub fn expect(&mut self, kind: &str) -> Value {
        let event = self.read();
        assert!(event["type"] == kind && event["id"] == *self.last_id, "expected {kind}: {event}");
        event
    }
}

/// Receives webhooks on loopback.
#[derive(Debug)]
pub struct Receiver {
    /// Where.
    pub url: String,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    status: u16,
    calls: Vec<Call>,
}

#[derive(Debug)]
struct Call {
    line: String,
    headers: BTreeMap<String, String>,
    body: String,
    status: u16,
}

impl Receiver {
    /// One that answers with this status.
    pub fn start(status: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}/hook", listener.local_addr().expect("an address"));
        let receiver = Receiver { url, state: Arc::new(Mutex::new(State { status, calls: Vec::new() })) };
        let state = receiver.state.clone();
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                // The caller may be killed at any point.
                let _ = Self::serve(&socket, &state);
            }
        });
        receiver
    }

    fn serve(mut socket: &TcpStream, state: &Mutex<State>) -> Option<()> {
        let mut input = BufReader::new(socket);
        let (line, headers) = read_head(&mut input)?;
        let mut body = vec![0; headers.get("content-length")?.parse().ok()?];
        input.read_exact(&mut body).ok()?;
        let mut state = state.lock().ok()?;
        let status = state.status;
        state.calls.push(Call { line, headers, body: String::from_utf8(body).ok()?, status });
        write!(socket, "HTTP/1.1 {status} -\r\nLocation: /moved\r\nContent-Length: 0\r\nConnection: close\r\n\r\n").ok()
    }

    /// Answers with this status from now on.
    pub fn answer(&self, status: u16) {
        self.state.lock().expect("no panic").status = status;
    }

    /// Waits until it has answered so often with a status.
    pub fn has_answered(&self, status: u16, times: usize) {
        eventually("the webhook is called", LIMIT, || {
            let state = self.state.lock().expect("no panic");
            (state.calls.iter().filter(|call| call.status == status).count() >= times).then_some(())
        });
    }

    /// The accepted events, without consecutive duplicates. Checks that every call came to its URL and was signed with
    /// this secret.
    pub fn taken(&self, secret: &str) -> Vec<Value> {
        let secret = BASE64.decode(secret.trim().trim_start_matches("whsec_")).expect("Base64");
        let key = hmac::Key::new(hmac::HMAC_SHA256, &secret);
        let mut taken = Vec::new();
        for Call { line, headers, body, status } in &self.state.lock().expect("no panic").calls {
            let signed = format!("{}.{}.{body}", headers["webhook-id"], headers["webhook-timestamp"]);
            assert_eq!(
                headers["webhook-signature"],
                format!("v1,{}", BASE64.encode(hmac::sign(&key, signed.as_bytes())))
            );
            assert_eq!(
                (line.as_str(), parse(body)["id"].as_str()),
                ("POST /hook HTTP/1.1", Some(&*headers["webhook-id"]))
            );
            taken.extend((*status == 200).then(|| parse(body)));
        }
        taken.dedup();
        taken
    }
}
