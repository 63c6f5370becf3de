//! Provides a relay that stops after a given number of bytes.
//!
//! A test uses it to kill a process in the middle of a transfer, however fast the machine is.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;

use waybill_compat_tests::wait::{LIMIT, eventually};

pub struct Valve {
    /// On 127.0.0.2, which no node's certificate names.
    pub address: String,
    /// The bytes that have passed in both directions, and how many may.
    flow: Mutex<(usize, usize)>,
    opened: Condvar,
}

impl Valve {
    pub fn before(server: String) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.2:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let valve = Arc::new(Valve { address, flow: Mutex::new((0, usize::MAX)), opened: Condvar::new() });
        let relaying = valve.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Ok(node) = TcpStream::connect(&server) else { continue };
                for (from, to) in [(client.try_clone().unwrap(), node.try_clone().unwrap()), (node, client)] {
                    let valve = relaying.clone();
                    thread::spawn(move || valve.relay(from, to));
                }
            }
        });
        valve
    }

    /// Starts something, and returns it when it is stuck after this many bytes.
    pub fn stall<T>(&self, bytes: usize, start: impl FnOnce() -> T) -> T {
        *self.flow.lock().unwrap() = (0, bytes);
        let started = start();
        eventually("the transfer to get under way", LIMIT, || (self.passed() >= bytes).then_some(()));
        started
    }

    /// Breaks the connections that are stuck, lets new ones through, and counts anew.
    pub fn open(&self) {
        *self.flow.lock().unwrap() = (0, usize::MAX);
        self.opened.notify_all();
    }

    pub fn passed(&self) -> usize {
        self.flow.lock().unwrap().0
    }

    fn relay(&self, mut from: TcpStream, mut to: TcpStream) {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            let mut flow = self.flow.lock().unwrap();
            flow.0 += count;
            if flow.0 >= flow.1 {
                drop(self.opened.wait_while(flow, |flow| flow.0 >= flow.1));
                break;
            }
            drop(flow);
            if to.write_all(&buffer[..count]).is_err() {
                break;
            }
        }
        let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
    }
}
