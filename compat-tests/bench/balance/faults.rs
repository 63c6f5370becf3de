//! This module injects faults that hit one node and leave alone the others on the same machine.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, setpriority_process};
use waybill_compat_tests::organisations::{Organisations, free_port};

/// What distance adds to a round trip.
const DELAY: Duration = Duration::from_millis(100);
const LOWEST_PRIORITY: i32 = 19;
const BUSY_THREADS: usize = 8;

/// Makes a node compete with busy threads until told to stop. All of them get the lowest priority, so that other nodes
/// hardly notice.
pub fn overload_until(pid: u32, stop: &AtomicBool) {
    for task in fs::read_dir(format!("/proc/{pid}/task")).expect("a running process").flatten() {
        let id = task.file_name().to_str().and_then(|id| id.parse().ok()).and_then(Pid::from_raw);
        // The thread may have ended.
        let _ = setpriority_process(Some(id.expect("a thread's id")), LOWEST_PRIORITY);
    }
    thread::scope(|scope| {
        for _ in 0..BUSY_THREADS {
            scope.spawn(|| {
                // On Linux this changes the calling thread only.
                setpriority_process(None, LOWEST_PRIORITY).expect("a lower priority");
                while !stop.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
    });
}

/// Proxies in front of a node's ports for peers and connectors, which can delay all that other nodes send to it. Kafka
/// clients reach the node directly. The proxies stay until the process ends.
pub struct Distance {
    is_far: Arc<AtomicBool>,
    /// Where the node listens instead, for peers and for connectors.
    behind: [String; 2],
}

impl Distance {
    /// Takes the ports of a node that has not been started yet.
    pub fn before(organisations: &Organisations, name: &str) -> Self {
        let is_far = Arc::new(AtomicBool::new(false));
        let [_, peers, connectors, _] = organisations.addresses(name);
        let behind = [peers, connectors].map(|address| {
            let behind = format!("127.0.0.1:{}", free_port());
            let listener = TcpListener::bind(address).expect("its port");
            let target = behind.clone();
            let is_far = is_far.clone();
            // A connection that cannot be forwarded is closed, as the node's own port would refuse it.
            thread::spawn(move || {
                listener.incoming().flatten().for_each(|caller| drop(forward(caller, &target, &is_far)))
            });
            behind
        });
        Distance { is_far, behind }
    }

    /// What the node is to be started with.
    pub fn environment(&self) -> Vec<(&str, &str)> {
        vec![("WAYBILL_PEER_LISTENER", &self.behind[0]), ("WAYBILL_CONNECTOR_LISTENER", &self.behind[1])]
    }

    /// Keeps the node far away until told to stop.
    pub fn keep_until(&self, stop: &AtomicBool) {
        self.is_far.store(true, Ordering::Relaxed);
        while !stop.load(Ordering::Relaxed) {
            thread::sleep(Duration::from_millis(10));
        }
        self.is_far.store(false, Ordering::Relaxed);
    }
}

fn forward(mut caller: TcpStream, target: &str, is_far: &Arc<AtomicBool>) -> io::Result<()> {
    let mut node = TcpStream::connect(target)?;
    caller.set_nodelay(true)?;
    node.set_nodelay(true)?;
    let mut from_node = node.try_clone()?;
    let mut to_caller = caller.try_clone()?;
    let is_far = is_far.clone();
    let (delayed, due) = mpsc::channel();
    thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = caller.read(&mut buffer) {
            let delay = if is_far.load(Ordering::Relaxed) { DELAY } else { Duration::ZERO };
            if delayed.send((Instant::now() + delay, buffer[..length].to_vec())).is_err() {
                return;
            }
        }
    });
    thread::spawn(move || {
        let written = due.iter().try_for_each(|(at, bytes): (Instant, Vec<u8>)| {
            thread::sleep(at.saturating_duration_since(Instant::now()));
            node.write_all(&bytes)
        });
        written.and(node.shutdown(Shutdown::Both))
    });
    thread::spawn(move || io::copy(&mut from_node, &mut to_caller).and(to_caller.shutdown(Shutdown::Both)));
    Ok(())
}
