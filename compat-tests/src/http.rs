//! Sends simple HTTP requests to a node's operator port and to other local servers.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// What `GET path` answers at `address`: the status code and the body. `None` when nobody answers.
pub fn get(address: &str, path: &str) -> Option<(u16, String)> {
    ask(address, &format!("GET {path}"), "\r\n")
}

/// The same with one more header line.
pub fn get_with(address: &str, path: &str, header: &str) -> Option<(u16, String)> {
    ask(address, &format!("GET {path}"), &format!("{header}\r\n\r\n"))
}

/// What `PUT path` answers at `address`, given this JSON.
pub fn put(address: &str, path: &str, json: &str) -> Option<(u16, String)> {
    ask_with(address, &format!("PUT {path}"), json)
}

/// The same for `POST path`.
pub fn post(address: &str, path: &str, json: &str) -> Option<(u16, String)> {
    ask_with(address, &format!("POST {path}"), json)
}

fn ask_with(address: &str, request: &str, json: &str) -> Option<(u16, String)> {
    ask(address, request, &format!("Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{json}", json.len()))
}

fn ask(address: &str, request: &str, content: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(20))).ok()?;
    write!(stream, "{request} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n{content}").ok()?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).ok()?;
    let head_bytes = answer.windows(4).position(|bytes| bytes == b"\r\n\r\n")?;
    let head = String::from_utf8_lossy(&answer[..head_bytes]).to_lowercase();
    let status = head.split(' ').nth(1)?.parse().ok()?;
    let body = &answer[head_bytes + 4..];
    let body = if head.contains("transfer-encoding: chunked") { join_chunks(body)? } else { body.to_vec() };
    Some((status, String::from_utf8_lossy(&body).into_owned()))
}

/// The body that these chunks make up. `None` if the last one is missing, which is how a server aborts a response.
fn join_chunks(mut chunks: &[u8]) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    loop {
        let (size, rest) = chunks.split_at(chunks.windows(2).position(|bytes| bytes == b"\r\n")?);
        let size = usize::from_str_radix(str::from_utf8(size).ok()?, 16).ok()?;
        if size == 0 {
            return Some(body);
        }
        body.extend(rest.get(2..2 + size)?);
        chunks = rest.get(2 + size + 2..)?;
    }
}

/// The sum of all samples of the metrics whose name contains `name_part`, whatever their labels.
pub fn metric(address: &str, name_part: &str) -> Option<f64> {
    let (status, body) = get(address, "/metrics")?;
    assert_eq!(status, 200, "{body}");
    let samples: Vec<f64> = body
        .lines()
        .filter(|line| !line.starts_with('#'))
        .filter(|line| line.split(['{', ' ']).next().is_some_and(|name| name.contains(name_part)))
        .filter_map(|line| line.rsplit(' ').next()?.parse().ok())
        .collect();
    (!samples.is_empty()).then(|| samples.iter().sum())
}
