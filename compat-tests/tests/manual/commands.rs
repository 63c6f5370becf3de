//! Runs the commands of the README and of the getting-started pages.
//!
//! Each story runs in a network namespace of its own, so the printed ports are free.

use std::collections::BTreeMap;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;
use std::{env, fs};

use tempfile::TempDir;
use waybill_compat_tests::companies::at_home;
use waybill_compat_tests::firewall::{self, Squid};
use waybill_compat_tests::wait::LIMIT;
use waybill_compat_tests::{binary, command, internet};

use super::{read, transcript};

/// Runs the program that the tests have built, where cargo would build a release first. `.ci/run` runs the tests
/// themselves.
const CARGO: &str = r#"#!/bin/sh
case "$*" in
    "run --release -- "*) shift 3 && exec target/release/waybill "$@" ;;
    *) grep -q " cargo $*\$" .ci/steps.sh ;;
esac
"#;

/// Commands that need a node's files find those of `waybill dev`, or say what to do.
const BESIDE_DEV: &str = "
```console
$ waybill receipt verify order.receipt
$ waybill status --dir waybill-data/acme 2>&1 | grep 'belongs to `waybill dev`'
```
";

#[test]
fn no_other_page_for_getting_started_has_commands() {
    let pages = super::repository().join("docs/getting-started").read_dir().unwrap().map(Result::unwrap);
    let mut names =
        Vec::from_iter(pages.filter(|it| !transcript::steps(&read(it.path())).is_empty()).map(|it| it.file_name()));
    names.sort();
    assert_eq!(names, ["one-machine.md", "two-companies.md"]);
}

#[test]
#[ignore = "needs user namespaces and kcat"]
fn the_readme_and_the_tour_work_in_a_checkout() {
    internet::story("manual::commands::the_readme_and_the_tour_work_in_a_checkout", |_| {
        for page in ["README.md", "docs/getting-started/one-machine.md"] {
            let checkout = TempDir::new().unwrap();
            let checkout = checkout.path();
            fs::create_dir_all(checkout.join("target/release")).unwrap();
            symlink(binary::waybill(), checkout.join("target/release/waybill")).unwrap();
            symlink(super::repository().join(".ci"), checkout.join(".ci")).unwrap();
            fs::write(checkout.join("LICENSE"), read("LICENSE")).unwrap();
            fs::write(checkout.join("cargo"), CARGO).unwrap();
            fs::set_permissions(checkout.join("cargo"), fs::Permissions::from_mode(0o755)).unwrap();
            let text = read(page) + if page == "README.md" { BESIDE_DEV } else { "" };
            let printed = transcript::run(&text, |_, line| shell("acme", checkout, checkout, line));
            assert!(printed.contains("one book") && printed.contains("received "), "{page}: {printed}");
        }
    });
}

/// Globex's machine lets nothing in, and nothing out but to a proxy.
#[test]
#[ignore = "needs user namespaces, nftables, squid and kcat"]
fn two_empty_machines_come_to_a_verified_receipt() {
    internet::story("manual::commands::two_empty_machines_come_to_a_verified_receipt", |internet| {
        let homes = BTreeMap::from(["acme", "globex", "dns"].map(|name| (name, TempDir::new().unwrap())));
        // The story has its own mounts, and this stands for DNS.
        let hosts = homes["dns"].path().join("hosts");
        fs::write(&hosts, format!("127.0.0.1 localhost\n{} waybill.acme.example\n", internet::address("acme")))
            .unwrap();
        command::run(Command::new("mount").arg("--bind").arg(&hosts).arg("/etc/hosts"), b"", LIMIT)
            .expect_success("mount");
        let squid = Squid::start(internet, "notary", &[9094]);
        firewall::enclose(internet, "globex", "notary");

        let printed = transcript::run(&read("docs/getting-started/two-companies.md"), |machine, line| {
            let plain = || shell(machine, homes[machine].path(), binary::waybill().parent().unwrap(), line);
            if line.starts_with("waybill join") {
                the_proxy_is_named_when_it_refuses(plain, &squid);
            }
            let mut shell = plain();
            shell.envs((machine == "globex").then(|| ("HTTPS_PROXY", squid.url())));
            shell
        });
        assert!(printed.contains("Offset 0 of topic orders") && printed.contains("\nreceived "), "{printed}");
    });
}

/// It finds programs in `programs` first.
fn shell(machine: &str, home: &Path, programs: &Path, line: &str) -> Command {
    let path = format!("{}:{}", programs.display(), env::var("PATH").unwrap());
    let mut shell = internet::on_machine(machine, Path::new("sh"));
    at_home(shell.args(["-c", line]).env("PATH", path).env_remove("LD_LIBRARY_PATH"), home);
    shell
}

/// These attempts change nothing.
fn the_proxy_is_named_when_it_refuses(join: impl Fn() -> Command, squid: &Squid) {
    let refused = command::run(join().env("HTTPS_PROXY", squid.url().replace(firewall::PASSWORD, "wrong")), b"", LIMIT);
    assert!(refused.stderr.contains("proxy") && refused.stderr.contains("password"), "{refused:?}");
}
