//! Runs an HTTP proxy that leads made-up addresses to ports of this machine.
//!
//! Nodes' addresses are signed and stand on the system ledger, so a test cannot simply change them. With this proxy in
//! `HTTPS_PROXY`, a stored network runs on any free ports.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;

/// Starts a proxy that connects each of these addresses to its target, and refuses all others. It lives until the
/// process ends. Returns its URL.
pub fn start(targets: BTreeMap<String, String>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("a bound socket"));
    thread::spawn(move || {
        for caller in listener.incoming().flatten() {
            let targets = targets.clone();
            thread::spawn(move || serve(&caller, &targets));
        }
    });
    url
}

fn serve(mut caller: &TcpStream, targets: &BTreeMap<String, String>) -> io::Result<()> {
    let mut from_caller = BufReader::new(caller);
    let mut head = String::new();
    while from_caller.read_line(&mut head)? > "\r\n".len() {}
    let target = head.split(' ').nth(1).and_then(|address| targets.get(address));
    let Some(Ok(callee)) = target.map(TcpStream::connect) else {
        return caller.write_all(b"HTTP/1.1 503 Service Unavailable\r\n\r\n");
    };
    caller.set_nodelay(true)?;
    callee.set_nodelay(true)?;
    caller.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
    thread::scope(|scope| {
        scope.spawn(|| forward(&callee, caller));
        forward(from_caller, &callee)
    })
}

fn forward(mut from: impl Read, mut to: &TcpStream) -> io::Result<()> {
    let copied = io::copy(&mut from, &mut to);
    to.shutdown(if copied.is_ok() { Shutdown::Write } else { Shutdown::Both })
}
