//! One network for all stories of the matrix that run at a time. Each story has topics of its own.

use std::fs;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;

use waybill_compat_tests::network::{Data, Network};
use waybill_compat_tests::turn;

use super::{security, tools};

/// Runs a story when it is its turn. The first one starts the network, and the last one stops it.
pub fn with_network(story: impl FnOnce(&Network<'static>)) {
    static RUNNING: Mutex<Weak<Shared>> = Mutex::new(Weak::new());
    let mut running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let shared = running.upgrade().unwrap_or_else(|| Arc::new(Shared::start()));
    *running = Arc::downgrade(&shared);
    drop(running);
    let _turn = turn::take();
    story(shared.network.as_ref().expect("a network until the last story ends"));
}

struct Shared {
    network: Option<Network<'static>>,
    _data: Leaked,
}

/// A directory that a network borrows for as long as it likes. Removes its files when dropped.
struct Leaked(&'static Data);

impl Shared {
    fn start() -> Self {
        let data = Leaked(Box::leak(Box::new(Data::new())));
        let users = [&security::USERS[..], &tools::USERS].concat();
        Shared { network: Some(data.0.start_secured(&users)), _data: data }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        if let Some(network) = self.network.take().filter(|_| !thread::panicking()) {
            network.terminate();
        }
    }
}

impl Drop for Leaked {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(self.0.beside(""));
    }
}
