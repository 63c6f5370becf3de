//! Types the commands of a page into shells, and compares what they print with what the page shows.

use std::collections::BTreeMap;
use std::process::Command;

use waybill_compat_tests::command;
use waybill_compat_tests::harness::Harness;
use waybill_compat_tests::wait::{LIMIT, eventually};

/// A person types more slowly than a link comes up or a delivery is certified, so what only looks may be repeated.
const LOOKING: [&str; 6] =
    ["waybill status", "waybill audit", "waybill find", "grep ", " -C ", "waybill receipt verify"];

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
    let (harness, mut servers) = (Harness::new(), BTreeMap::new());
    let [mut exports, mut code, mut previous, mut all] = <[String; 4]>::default();
    for Step { machine, typed, shown } in steps(page) {
        let line = typed.replace("CODE", &code);
        let is_dev = line.split(' ').any(|word| word == "dev");
        if line.starts_with("export ") {
            exports += &format!("{line}\n");
        } else if is_dev || line.ends_with(" &") {
            // Each machine has one server at a time, and a person waits for it to say that it is up.
            servers.remove(machine);
            let mut server = shell(machine, &format!("{exports}exec {}", line.trim_end_matches(" &")));
            let server = harness.start(&format!("{machine}-server.log"), &mut server);
            server.prints(if is_dev { "Ctrl-C" } else { "accepting Kafka clients" });
            servers.insert(machine, server);
        } else {
            let mut attempt = line.clone();
            let printed = eventually(&typed, LIMIT, || {
                let finished = command::run(&mut shell(machine, &format!("{exports}{attempt}")), b"", LIMIT);
                let (printed, fails) =
                    (finished.text() + &finished.stderr, shown.iter().any(|it| it.contains("ERROR")));
                println!("{machine}$ {attempt}\n{printed}");
                if finished.status.success() != fails && has_all(&printed, &shown) {
                    return Some(printed);
                }
                assert!(LOOKING.iter().any(|it| line.contains(it)), "{typed}: the page shows {shown:#?}");
                attempt = if line.contains("verify") { format!("{previous}\n{line}") } else { line.clone() };
                None
            });
            if line.starts_with("waybill invite") {
                code = printed.lines().next().expect("a code").to_owned();
            }
            (previous, all) = (line, all + &printed);
        }
    }
    all
}

/// Whether each shown line is in the output, where `...` stands for anything.
fn has_all(printed: &str, shown: &[&str]) -> bool {
    let fits = |shown: &str, line: &str| {
        shown.split("...").try_fold(line, |rest, part| Some(rest.split_once(part)?.1)).is_some()
    };
    shown.iter().all(|shown| printed.lines().any(|line| fits(shown, line)))
}
