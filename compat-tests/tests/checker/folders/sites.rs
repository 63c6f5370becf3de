//! Sets up the two companies of a round, each with one node and a file share for its folders.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::create_topic;
use waybill_compat_tests::share::{Mount, Share};

use super::plan::Route;
use super::settings;

const SHARE_MEBIBYTES: usize = 64;

pub struct Site {
    /// Writers run commands here while faults kill the node.
    machine: Mutex<Machine>,
    pub share: Share,
}

/// Starts acme with the routes' sources, and globex with their sinks.
pub fn start(routes: &[Route], mount: Mount) -> (Site, Site) {
    let acme = Machine::founder("acme");
    let globex = Machine::guest(&acme.invite("globex"), false);
    for route in routes {
        let mut settings = vec![("waybill.content", "files")];
        if route.is_sealed {
            settings.push(("waybill.sealing", "key-on-receipt"));
        }
        create_topic(&acme.kafka(), route.topic, 1, &settings).expect("a new topic");
        acme.says(&format!("access grant globex {}", route.topic));
    }

    let acme = Site::new(acme, mount);
    acme.configure(routes, &["out", "staged"], settings::source);
    let globex = Site::new(globex, mount);
    globex.configure(routes, &["in", "temp", "taken"], settings::sink);
    (acme, globex)
}

impl Site {
    pub fn machine(&self) -> MutexGuard<'_, Machine> {
        self.machine.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn kill_and_start(&self) {
        let mut machine = self.machine();
        machine.kill();
        machine.start();
    }

    /// One of a route's folders at the file server, where no cache hides anything.
    pub fn folder(&self, route: &Route, name: &str) -> PathBuf {
        self.share.server_path.join(route.topic).join(name)
    }

    fn new(machine: Machine, mount: Mount) -> Self {
        let share = Share::new(machine.harness(), mount, SHARE_MEBIBYTES);
        Site { machine: Mutex::new(machine), share }
    }

    fn configure(&self, routes: &[Route], folders: &[&str], table: fn(&Route, &Path) -> String) {
        let mut file = File::options().append(true).open(self.machine().path("node/node.toml")).unwrap();
        for route in routes {
            for name in folders {
                fs::create_dir_all(self.folder(route, name)).unwrap();
            }
            file.write_all(table(route, &self.share.mount_point).as_bytes()).unwrap();
        }
        self.machine().hang_up();
    }
}
