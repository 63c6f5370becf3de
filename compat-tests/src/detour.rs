//! Provides a network device that delays packets and drops some. Linux's `netem` does the same, but not every kernel
//! has it.

use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use tun_tap::{Iface, Mode};

/// More than any packet of these networks.
const PACKET_BYTES_MAX: usize = 2048;

/// What happens to each packet.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Conditions {
    /// How long it is held, so half of a round trip.
    pub delay: Duration,
    /// The probability that it is dropped.
    pub loss: f64,
}

/// The device, which lives until the process ends.
#[derive(Debug)]
pub struct Detour(Arc<Mutex<Conditions>>);

impl Detour {
    /// Opens a device that passes every packet at once.
    pub fn open(name: &str) -> Self {
        let entrance = Arc::new(Iface::without_packet_info(name, Mode::Tun).expect("a device, by /dev/net/tun"));
        let exit = entrance.clone();
        let detour = Detour(Arc::default());
        let (sender, waiting) = mpsc::channel::<(Instant, Vec<u8>)>();
        let conditions = detour.0.clone();
        thread::spawn(move || {
            let mut packet = [0; PACKET_BYTES_MAX];
            for chance in chances() {
                let length = entrance.recv(&mut packet).expect("a device that is up");
                let Conditions { delay, loss } = *conditions.lock().expect("no panic under this lock");
                if chance >= loss {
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
        detour
    }

    /// Applies to the packets that enter from now on.
    pub fn set(&self, conditions: Conditions) {
        *self.0.lock().expect("no panic under this lock") = conditions;
    }
}

/// Numbers from 0 to below 1 that look random, and are the same in every run.
fn chances() -> impl Iterator<Item = f64> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    std::iter::repeat_with(move || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        (state >> 11) as f64 / (1_u64 << 53) as f64
    })
}
