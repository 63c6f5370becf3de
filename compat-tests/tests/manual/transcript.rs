//! Types the commands of a page into shells, and compares what they print with what the page shows.

use std::collections::BTreeMap;
use std::process::Command;

use waybill_compat_tests::command;
use waybill_compat_tests::harness::{BackgroundProcess, Harness};
use waybill_compat_tests::wait::{LIMIT, eventually};

/// A person types more slowly than a link comes up or a delivery is certified, so what only looks may be repeated.
const LOOKING: [&str; 7] =
    ["waybill status", "waybill audit", "waybill find", "partner show", "grep ", " -C ", "waybill receipt verify"];

/// A command, and the lines that the page shows after it.
pub struct Step<'a> {
    /// From a prompt such as `acme$`.
    machine: &'a str,
    typed: String,
    shown: Vec<&'a str>,
}

/// Every line of the blocks marked `sh`, and the lines with a prompt of those marked `console`.
pub fn steps(page: &str) -> Vec<Step<'_>> {
    let mut steps = Vec::<Step>::new();
    for (kind, block) in page.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n')) {
        assert!(["sh", "console", "text"].contains(&kind), "a block of {kind:?} would not be run");
        for line in block.lines().filter(|line| kind != "text" && !line.is_empty()) {
            match (steps.last_mut(), if kind == "sh" { Some(("", line)) } else { line.split_once("$ ") }) {
                (Some(last), _) if last.typed.ends_with('\\') => last.typed += &format!("\n{line}"),
                (_, Some((machine, typed))) => steps.push(Step { machine, typed: typed.into(), shown: Vec::new() }),
                (last, None) => last.expect("a command first").shown.push(line),
            }
        }
    }
    steps
}

/// `shell` makes the command that runs a line on a machine. Returns all that was printed.
pub fn run(page: &str, shell: impl Fn(&str, &str) -> Command) -> String {
    Terminals::default().follow(page, shell)
}

/// What lasts from one part of a page to the next.
#[derive(Default)]
pub struct Terminals {
    /// Each machine has one at a time.
    servers: BTreeMap<String, BackgroundProcess>,
    harness: Harness,
    exports: String,
    /// The last invitation code of each machine's organisation. It stands for `CODE`.
    codes: BTreeMap<String, String>,
}

impl Terminals {
    /// Like [`run`].
    pub fn follow(&mut self, part: &str, shell: impl Fn(&str, &str) -> Command) -> String {
        let [mut previous, mut all] = <[String; 2]>::default();
        for Step { machine, typed, shown } in steps(part) {
            let line = self.codes.get(machine).map_or(typed.clone(), |code| typed.replace("CODE", code));
            let exports = self.exports.clone();
            let is_dev = line.split(' ').any(|word| word == "dev");
            if line.starts_with("export ") {
                self.exports += &format!("{line}\n");
            } else if is_dev || line.ends_with(" &") {
                // A person waits for a server to say that it is up.
                self.servers.remove(machine);
                let mut server = shell(machine, &format!("{exports}exec {}", line.trim_end_matches(" &")));
                let server = self.harness.start(&format!("{machine}-server.log"), &mut server);
                server.prints(if is_dev { "Ctrl-C" } else { "accepting Kafka clients" });
                self.servers.insert(machine.to_owned(), server);
            } else {
                let mut attempt = line.clone();
                let printed = eventually(&typed, LIMIT, || {
                    let finished = command::run(&mut shell(machine, &format!("{exports}{attempt}")), b"", LIMIT);
                    let printed = finished.text() + &finished.stderr;
                    let fails = shown.iter().any(|it| it.contains("ERROR"));
                    println!("{machine}$ {attempt}\n{printed}");
                    if finished.status.success() != fails && has_all(&printed, &shown) {
                        return Some(printed);
                    }
                    assert!(LOOKING.iter().any(|it| line.contains(it)), "{typed}: the page shows {shown:#?}");
                    attempt = if line.contains("verify") { format!("{previous}\n{line}") } else { line.clone() };
                    None
                });
                self.note_codes(&line, &printed);
                previous = line;
                all = all + &printed;
            }
        }
        all
    }

    /// `waybill invite` prints a code first, and `waybill apply` prints each after its organisation.
    fn note_codes(&mut self, line: &str, printed: &str) {
        let invited = line.strip_prefix("waybill invite ").and_then(|rest| rest.split(' ').next());
        let applied = printed.lines().filter_map(|line| line.strip_prefix("invite ")?.split_once(": "));
        for (org, rest) in invited.map(|org| (org, printed)).into_iter().chain(applied) {
            self.codes.insert(org.to_owned(), rest.split_whitespace().next().expect("a code").to_owned());
        }
    }
}

/// Whether each shown line is in the output, where `...` stands for anything.
fn has_all(printed: &str, shown: &[&str]) -> bool {
    let fits = |shown: &str, line: &str| {
        shown.split("...").try_fold(line, |rest, part| Some(rest.split_once(part)?.1)).is_some()
    };
    shown.iter().all(|shown| printed.lines().any(|line| fits(shown, line)))
}
