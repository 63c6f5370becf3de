//! Real servers for the tests of stores and for the stories. Each listens on 127.0.0.1, and stops when it is dropped.
//!
//! All calls block, and panic if the server does not do what it is told.

pub mod postgres;
#[cfg(feature = "s3")]
pub mod s3;

use std::io::Read;
use std::net::{TcpListener, TcpStream};

/// A port for a server that must know it before it starts. Closing a connection leaves the port in TIME_WAIT for a
/// minute, so the system does not hand it to other tests, but it can still be bound by number.
pub fn free_port() -> u16 {
    let socket = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = socket.local_addr().expect("bound");
    let mut client = TcpStream::connect(address).expect("a connection");
    drop(socket.accept().expect("a connection"));
    assert_eq!(client.read(&mut [0]).expect("its end"), 0);
    address.port()
}
