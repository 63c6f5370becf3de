//! Builds a small internet for a test. Each organisation's machine is a network namespace with one link to a router.
//! The test runs at the router, so it can reach every machine even while it disrupts the traffic between them.
//!
//! The test re-executes itself in its own network, mount and process namespaces, where it is root. So no traffic
//! escapes, and nothing is left behind however the test ends.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use crate::detour::{Conditions, Detour};
use crate::network::ORGANISATIONS;
use crate::wait::LIMIT;
use crate::{binary, command, turn};

/// Set when the process has re-executed itself in the namespaces.
const INSIDE: &str = "WAYBILL_TEST_INSIDE";
/// How long all of a story may take.
const STORY_LIMIT: Duration = Duration::from_secs(600);
/// The priority of the routing rules that cut traffic between machines.
const CUT: &str = "100";
/// The priority of the rules for the detour, and the number of its routing table.
const DETOUR: &str = "101";

/// The router.
#[derive(Debug)]
pub struct Internet(OnceLock<Detour>);

/// Runs a story in an internet of its own. `test` is the ignored test's name as `--exact` wants it.
pub fn story(test: &str, story: impl FnOnce(&Internet)) {
    if std::env::var_os(INSIDE).is_some() {
        return story(&Internet::new());
    }
    let _turn = turn::take();
    let mut again = this_program_inside();
    again.args(["--ignored", "--exact", test, "--nocapture"]);
    let ended = command::run(&mut again, b"", STORY_LIMIT);
    // Reports often show only the first line of a failure.
    let reason: Vec<&str> = ended.stderr.lines().skip_while(|line| !line.contains("panicked at")).take(2).collect();
    let reason = reason.join(" ");
    let ended = ended.expect_success(&reason);
    print!("{}", ended.text());
    assert!(ended.text().contains("test result: ok. 1 passed"), "no test is called {test}");
}

/// Gives a whole program an internet of its own. It runs again from its beginning there, and only that run returns from
/// this call.
pub fn enter() -> Internet {
    if std::env::var_os(INSIDE).is_some() {
        return Internet::new();
    }
    let ended = this_program_inside().args(std::env::args_os().skip(1)).status().expect("unshare starts");
    std::process::exit(ended.code().unwrap_or(1))
}

fn this_program_inside() -> Command {
    command::require(&["ip", "-V"], "iproute2");
    command::require(&["unshare", "--map-root-user", "--net", "true"], "root, or user namespaces");
    let mut again = Command::new("unshare");
    // Root inside a user namespace is enough, and needs no privileges.
    again.args(["--map-root-user", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]);
    again.arg(std::env::current_exe().expect("a running program"));
    again.env(INSIDE, "yes").env("WAYBILL_BIN", binary::waybill());
    again
}

/// An organisation's machine.
pub fn address(organisation: &str) -> String {
    format!("198.18.{}.2", number(organisation))
}

/// Where the test's own connections to an organisation's machine come from.
pub fn router(organisation: &str) -> String {
    format!("198.18.{}.1", number(organisation))
}

/// A command that runs this program on an organisation's machine.
pub fn on_machine(organisation: &str, program: &Path) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/run/netns/{organisation}")).arg(program);
    command
}

impl Internet {
    /// Creates the namespaces and links. The addresses are those that RFC 2544 reserves for benchmarking routers.
    fn new() -> Self {
        // Names of namespaces are files there.
        run("mount", &["-t", "tmpfs", "tmpfs", "/run"]);
        run("ip", &["link", "set", "lo", "up"]);
        // Packets return from the detour on another interface than their sender's, so reverse-path filtering must be
        // off.
        for (setting, value) in [("ip_forward", "1"), ("conf/all/rp_filter", "0"), ("conf/default/rp_filter", "0")] {
            fs::write(format!("/proc/sys/net/ipv4/{setting}"), value).expect("a setting of a network of ours");
        }
        for name in ORGANISATIONS {
            let router = router(name);
            let machine = address(name);
            let cable = [
                format!("netns add {name}"),
                format!("link add {name} type veth peer name eth0 netns {name}"),
                format!("addr add {router}/24 dev {name}"),
                format!("link set {name} up"),
                format!("-n {name} addr add {machine}/24 dev eth0"),
                format!("-n {name} link set lo up"),
                format!("-n {name} link set eth0 up"),
                format!("-n {name} route add default via {router}"),
            ];
            cable.iter().for_each(|words| ip(words));
        }
        Internet(OnceLock::new())
    }

    /// Silently drops everything that one organisation sends to another.
    pub fn silence(&self, from: &str, to: &str) {
        ip(&format!("rule add pref {CUT} from {} to {} blackhole", address(from), address(to)));
    }

    /// Drops all traffic between an organisation and the others.
    pub fn cut_off(&self, organisation: &str) {
        for other in ORGANISATIONS.into_iter().filter(|other| *other != organisation) {
            self.silence(organisation, other);
            self.silence(other, organisation);
        }
    }

    /// From now on, every packet between organisations meets these conditions.
    pub fn slow_down(&self, conditions: Conditions) {
        let detour = self.0.get_or_init(|| {
            let detour = Detour::open("detour");
            // The default queue would drop packets of a burst whenever the device's thread waits for a processor.
            ip("link set detour up txqueuelen 20000");
            ip(&format!("route add default dev detour table {DETOUR}"));
            detour
        });
        detour.set(conditions);
        remove_rules(DETOUR);
        for name in ORGANISATIONS {
            ip(&format!("rule add pref {DETOUR} iif {name} lookup {DETOUR}"));
        }
    }

    /// How long it takes one organisation to reach another's node; none if it does not within a limit.
    pub fn connect(&self, from: &str, to: &str, limit: Duration) -> Option<Duration> {
        let dial = format!("exec 3<>/dev/tcp/{}/9094", address(to));
        let mut command = on_machine(from, Path::new("timeout"));
        command.args([&limit.as_secs_f64().to_string(), "bash", "-c", &dial]);
        let started = Instant::now();
        command::run(&mut command, b"", LIMIT).status.success().then(|| started.elapsed())
    }

    /// Restores normal connectivity.
    pub fn heal(&self) {
        [CUT, DETOUR].into_iter().for_each(remove_rules);
    }
}

fn remove_rules(priority: &str) {
    while command::run(Command::new("ip").args(["rule", "del", "pref", priority]), b"", LIMIT).status.success() {}
}

fn number(organisation: &str) -> usize {
    1 + ORGANISATIONS.iter().position(|name| *name == organisation).expect("one of the four")
}

fn ip(words: &str) {
    run("ip", &words.split(' ').collect::<Vec<_>>());
}

fn run(program: &str, arguments: &[&str]) {
    command::run(Command::new(program).args(arguments), b"", LIMIT).expect_success(&arguments.join(" "));
}
