//! A network device that delays packets and drops some. Linux's `netem` does the same, but not every kernel has it.

use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use tun_tap::{Iface, Mode};

/// More than any packet of these networks.
const PACKET_BYTES_MAX: usize = 2048;

/// Opens the device, which lives until the process ends. Packets come out after `delay`, except that one in
/// `one_lost_in` is dropped.
pub fn open(name: &str, delay: Duration, one_lost_in: u32) {
    let entrance = Arc::new(Iface::without_packet_info(name, Mode::Tun).expect("a device, by /dev/net/tun"));
    let exit = entrance.clone();
    let (sender, waiting) = mpsc::channel::<(Instant, Vec<u8>)>();
    thread::spawn(move || {
        let mut packet = [0; PACKET_BYTES_MAX];
        for count in 0_u32.. {
            let length = entrance.recv(&mut packet).expect("a device that is up");
            // Pseudo-random, but reproducible.
            let lost = (count.wrapping_mul(2_654_435_761) >> 8).is_multiple_of(one_lost_in);
            if !lost {
                sender.send((Instant::now() + delay, packet[..length].to_vec())).expect("the exit is open");
            }
        }
    });
    thread::spawn(move || {
        for (due, packet) in waiting {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            exit.send(&packet).expect("a device that is up");
        }
    });
}
