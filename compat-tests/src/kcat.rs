//! Runs the machine's kcat.

use std::process::Command;
use std::sync::OnceLock;

use crate::command::{self, Finished};
use crate::records::{Read, Record};
use crate::wait::LIMIT;

/// Runs kcat with these arguments, feeds it `stdin`, and expects success.
#[track_caller]
pub fn kcat(arguments: &[&str], stdin: &[u8]) -> Finished {
    try_kcat(arguments, stdin).expect_success("kcat")
}

/// Runs kcat with these arguments, and returns the result even if it fails.
pub fn try_kcat(arguments: &[&str], stdin: &[u8]) -> Finished {
    command::run(command().args(arguments), stdin, LIMIT)
}

/// Everything in a topic, partition by partition, by one call of kcat that says how long each part is. `None` if kcat
/// fails: a node may not have heard of the topic yet.
pub fn read_all(broker: &str, topic: &str) -> Option<Vec<Read>> {
    let settings = [
        "fetch.message.max.bytes=20000000",
        "receive.message.max.bytes=100000000",
        // The end of a partition is told when a fetch comes back empty.
        "fetch.wait.max.ms=50",
    ];
    let mut call =
        vec!["-b", broker, "-C", "-t", topic, "-o", "beginning", "-e", "-q", "-f", "%p %o %T %K %S %k%s%h\n"];
    call.extend(settings.iter().flat_map(|setting| ["-X", setting]));
    let printed = Some(try_kcat(&call, b"")).filter(|read| read.status.success())?.stdout;
    let mut rest = &printed[..];
    let mut read = Vec::new();
    while !rest.is_empty() {
        read.push(parse(&mut rest));
    }
    read.sort_by_key(|read| (read.record.partition, read.offset));
    Some(read)
}

fn parse(rest: &mut &[u8]) -> Read {
    let mut number = || -> i64 {
        let end = rest.iter().position(|&byte| byte == b' ').expect("a number and a space");
        let (number, behind) = rest.split_at(end);
        *rest = &behind[1..];
        std::str::from_utf8(number).expect("digits").parse().expect("a number")
    };
    let partition = i32::try_from(number()).expect("a partition");
    let offset = number();
    let timestamp_ms = number();
    let key = number();
    let value = number();
    // A length of -1 is null.
    let mut take = |length: i64| {
        let length = usize::try_from(length).ok()?;
        let (taken, behind) = rest.split_at(length);
        *rest = behind;
        Some(taken.to_vec())
    };
    let key = take(key);
    let value = take(value);
    let end = rest.iter().position(|&byte| byte == b'\n').expect("a line");
    let headers = String::from_utf8(rest[..end].to_vec()).expect("text");
    *rest = &rest[end + 1..];
    let header = |header: &str| {
        let (name, value) = header.split_once('=').expect("a name and a value");
        (name.to_owned(), (value != "NULL").then(|| value.as_bytes().to_vec()))
    };
    let headers = headers.split(',').filter(|header| !header.is_empty()).map(header).collect();
    Read { offset, record: Record { partition, key, value, headers, timestamp_ms } }
}

/// kcat's version and that of its librdkafka, as it tells them: `1.7.1, librdkafka 2.0.2`.
pub fn version() -> String {
    let told = kcat(&["-V"], b"").text();
    let after = |word: &str| {
        let version =
            told.split_once(word).and_then(|(_, rest)| rest.split([' ', ',', '\n']).find(|part| !part.is_empty()));
        version.unwrap_or_else(|| panic!("no {word} in {told}")).to_owned()
    };
    format!("{}, librdkafka {}", after("Version "), after("librdkafka "))
}

/// kcat, to be given arguments, for a call that goes on while others are made.
pub fn command() -> Command {
    static IS_THERE: OnceLock<()> = OnceLock::new();
    IS_THERE.get_or_init(|| command::require(&["kcat", "-V"], "kcat"));
    let mut command = Command::new("kcat");
    // Cargo's search path for libraries has the librdkafka of these tests, which lacks TLS. kcat is to load the
    // system's.
    command.env_remove("LD_LIBRARY_PATH");
    command
}
