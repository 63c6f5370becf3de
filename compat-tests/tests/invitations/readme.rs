//! The README's "Two companies", typed into a shell on two empty machines. Globex's lets nothing in, and nothing out but to a proxy.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

use tempfile::TempDir;
use waybill_compat_tests::companies::{Running, at_home};
use waybill_compat_tests::firewall::{self, Squid};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{binary, command, internet};

/// A line with a prompt, and the lines that the README shows after it.
struct Step<'a> {
    machine: &'a str,
    typed: &'a str,
    shown: Vec<&'a str>,
}

fn steps(readme: &str) -> Vec<Step<'_>> {
    let section = readme.split_once("\n## Two companies\n").expect("the section").1;
    let block =
        section.split_once("```console\n").and_then(|(_, rest)| rest.split_once("```")).expect("its commands").0;
    let mut steps = Vec::<Step>::new();
    for line in block.lines().filter(|line| !line.is_empty()) {
        match line.split_once("$ ") {
            Some((machine @ ("acme" | "globex"), typed)) => steps.push(Step { machine, typed, shown: Vec::new() }),
            _ => steps.last_mut().expect("a command first").shown.push(line),
        }
    }
    steps
}

/// Whether each shown line is in the output, where `...` stands for anything.
fn has_all(printed: &str, shown: &[&str]) -> bool {
    let fits = |shown: &str, line: &str| {
        shown.split("...").try_fold(line, |rest, part| Some(rest.split_once(part)?.1)).is_some()
    };
    shown.iter().all(|shown| printed.lines().any(|line| fits(shown, line)))
}

#[test]
#[ignore = "needs user namespaces, nftables, squid and kcat"]
fn the_readme_leads_from_two_empty_machines_to_a_verified_receipt() {
    internet::story(
        "invitations::readme::the_readme_leads_from_two_empty_machines_to_a_verified_receipt",
        |internet| {
            let readme = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../README.md")).unwrap();
            let homes = BTreeMap::from(["acme", "globex", "dns"].map(|name| (name, TempDir::new().unwrap())));
            // The story has its own mounts, and this stands for DNS.
            let hosts = homes["dns"].path().join("hosts");
            fs::write(&hosts, format!("127.0.0.1 localhost\n{} waybill.acme.example\n", internet::address("acme")))
                .unwrap();
            command::run(Command::new("mount").arg("--bind").arg(&hosts).arg("/etc/hosts"), b"", LIMIT)
                .expect_success("mount");
            let squid = Squid::start(internet, "notary", &[9094]);
            firewall::enclose(internet, "globex", "notary");

            let path = format!("{}:{}", binary::waybill().parent().unwrap().display(), env::var("PATH").unwrap());
            let shell = |machine: &str, line: &str| {
                let mut shell = internet::on_machine(machine, Path::new("sh"));
                at_home(
                    shell.args(["-c", line]).env("PATH", &path).env_remove("LD_LIBRARY_PATH"),
                    homes[machine].path(),
                );
                shell.envs((machine == "globex").then(|| ("HTTPS_PROXY", squid.url())));
                shell
            };
            let (mut code, mut nodes, mut last) = (String::new(), Vec::new(), String::new());
            let mut previous = String::new();
            for Step { machine, typed, shown } in steps(&readme) {
                let line = typed.replace("CODE", &code);
                if let Some(line) = line.strip_suffix(" &") {
                    // As a person would, wait for the node to say that it is up.
                    let log = homes[machine].path().join("terminal.log");
                    nodes.push(Running::start(&mut shell(machine, &format!("exec {line}")), log));
                    nodes.last().unwrap().prints("accepting Kafka clients");
                    continue;
                }
                if line.starts_with("waybill join") {
                    the_proxy_is_named_when_it_refuses(|| shell(machine, &line), &squid);
                }
                // A person types more slowly than a link comes up or a delivery is certified, so what only looks may be repeated.
                let again = match typed {
                    "waybill status" => Some(line.clone()),
                    _ if typed.starts_with("waybill receipt verify") => Some(format!("{previous} && {line}")),
                    _ => None,
                };
                previous.clone_from(&line);
                let mut line = line;
                last = eventually(typed, LIMIT, || {
                    let finished = command::run(&mut shell(machine, &line), b"", LIMIT).expect_success(typed);
                    let printed = finished.text();
                    if has_all(&printed, &shown) {
                        println!("{machine}$ {line}\n{printed}{}", finished.stderr);
                        return Some(printed);
                    }
                    line =
                        again.clone().unwrap_or_else(|| panic!("{typed}: the README shows {shown:#?}, not {printed}"));
                    None
                });
                if typed.starts_with("waybill invite") {
                    code = last.trim().to_owned();
                }
            }
            assert!(last.contains("Offset 0 of topic orders") && last.contains("\nreceived "), "{last}");
        },
    );
}

/// These attempts change nothing.
fn the_proxy_is_named_when_it_refuses(join: impl Fn() -> Command, squid: &Squid) {
    let refused = command::run(join().env("HTTPS_PROXY", squid.url().replace(firewall::PASSWORD, "wrong")), b"", LIMIT);
    assert!(refused.stderr.contains("proxy") && refused.stderr.contains("password"), "{refused:?}");
}
