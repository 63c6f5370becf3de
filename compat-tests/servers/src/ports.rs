//! This module chooses ports for servers that must know theirs before they start, or that stop and come back.
//!
//! The system may give a closed port to another test, and then two servers compete for it.

use socket2::{Domain, Socket, Type};
use std::net::{Ipv4Addr, SocketAddr};

/// A socket that is bound and does not listen. Linux then gives its port only to those who ask for it by number, and
/// refuses connections while none of them listens.
#[derive(Debug)]
pub struct HeldPort(Socket);

impl Default for HeldPort {
    fn default() -> Self {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        socket.set_reuse_address(true).expect("a socket");
        socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into()).expect("a free port");
        HeldPort(socket)
    }
}

impl HeldPort {
    /// Its address, on 127.0.0.1.
    pub fn address(&self) -> SocketAddr {
        self.0.local_addr().ok().and_then(|address| address.as_socket()).expect("bound")
    }

    /// Its number.
    pub fn number(&self) -> u16 {
        self.address().port()
    }
}

/// A port that is held until this process ends.
pub fn free_port() -> u16 {
    Box::leak(Box::<HeldPort>::default()).number()
}
