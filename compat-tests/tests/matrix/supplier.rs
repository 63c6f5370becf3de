//! Runs the guide for a supplier that has been sent a code, from the package, under systemd and in Chromium.
//!
//! The buyer's node runs on the same machine as another user, with the template and the sink from the hub's guide.

use std::fs;

use tempfile::TempDir;
use waybill_compat_tests::browser::Browser;
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};

use super::debian::Machine;

const GUIDE: &str = include_str!("../../../docs/guides/supplier.md");
const HUBS_GUIDE: &str = include_str!("../../../docs/guides/hub.md");
const WEB: &str = "127.0.0.1:9097";

#[test]
#[ignore = "needs root, debootstrap, iproute2 and Chromium"]
fn a_supplier_joins_and_installs_and_does_the_rest_in_the_browser() {
    let _turn = turn::take();
    let machine = Machine::with_package();
    let code = invite(&machine);
    let [set_up, keep_root] = blocks(GUIDE, "sh")[..] else { panic!("the guide has other commands") };
    // The machine has the package already.
    let (installation, commands) = set_up.split_once('\n').unwrap();
    assert!(installation.starts_with("apt-get install") && commands.lines().count() == 2, "{set_up}");
    let printed = machine.run(&for_this_machine(commands, &code));
    assert!(printed.contains(&format!("https://{WEB}/")), "{printed}");
    send_first_invoice(&machine, password(&printed));
    machine.run(&format!("mkdir -p /media/stick; {keep_root}"));
    assert!(!machine.run("waybill status").contains("Unsafe"));
}

#[test]
#[ignore = "needs root, debootstrap, iproute2 and Chromium"]
fn a_provider_runs_the_node_without_its_root_and_the_supplier_takes_it_back() {
    let _turn = turn::take();
    let machine = Machine::with_package();
    let code = invite(&machine);
    let run = |block: &str| {
        let lines = Vec::from_iter(block.lines().map(|line| line.split_once("$ ").unwrap().1));
        machine.run(&format!("mkdir -p /media/stick; cd /root\n{}", for_this_machine(&lines.join("\n"), &code)))
    };
    let [joining, hosting, leaving] = blocks(GUIDE, "console")[..] else { panic!("the guide has other commands") };
    run(joining);
    assert!(!machine.run("tar -tzf /root/node.tar.gz").contains("root"));
    // The provider's machine has neither the root, nor what commands remember of it.
    machine.run("mv /media/stick /media/elsewhere; rm -rf /root/.local");
    let printed = run(hosting);
    send_first_invoice(&machine, password(&printed));
    assert!(machine.refusal("waybill org card --name Provider --address Elsewhere").contains("root"));
    assert!(machine.refusal("waybill restore /mnt/backup/globex --check --root /etc/waybill/root").contains("root"));

    machine.run(
        "systemctl start waybill-backup; systemctl stop waybill-node; rm -rf /media/stick; mv /media/elsewhere /media/stick
        mv /etc/waybill /root/providers-node; mv /var/lib/waybill /root/providers-data",
    );
    run(leaving);
    machine.in_network(|| {
        let browser = Browser::start();
        browser.sign_in(WEB, "admin", password(&printed));
        browser.follow("acme");
        browser.wait_for("received by acme on");
        send(&machine, &browser, "Invoice 2.pdf");
    });
}

/// Starts the buyer's node, applies the guide's file there, and returns the supplier's code.
fn invite(machine: &Machine) -> String {
    let [_, partners, sink] = blocks(HUBS_GUIDE, "toml")[..] else { panic!("the hub's guide has other files") };
    machine.run(
        "useradd --create-home buyer; install -d -o buyer /srv/incoming; runuser -l buyer -c \
         'waybill init acme --hide-members --dir node --address 127.0.0.1:19094 --kafka-port 19092 --http-port 19096'",
    );
    machine.run_with("cat >>/home/buyer/node/node.toml", sink.as_bytes());
    machine.run_with("cat >/home/buyer/partners.toml", partners.replace("stark", "globex").as_bytes());
    machine.run("systemd-run --uid buyer --working-directory /home/buyer waybill node --config node/node.toml");
    eventually("the buyer's node is ready", LIMIT, || {
        machine.run("runuser -l buyer -c 'waybill status' || true").contains(": ready").then_some(())
    });
    let applied = machine.run("runuser -l buyer -c 'waybill apply partners.toml'");
    applied.split_whitespace().find(|word| word.starts_with("waybill1")).expect("a code").to_owned()
}

fn send_first_invoice(machine: &Machine, password: &str) {
    machine.in_network(|| {
        let browser = Browser::start();
        browser.sign_in(WEB, "admin", password);
        browser.wait_for("acme asks to read pdf-invoices, which it calls “Invoices as PDF files”");
        browser.press("Create and share");
        browser.wait_for("created the topic pdf-invoices for files");
        browser.follow("Sent");
        send(machine, &browser, "Invoice 1.pdf");
    });
}

/// Sends an invoice from the partner's page. It must reach the buyer's folder, and the buyer must accept its certificate.
fn send(machine: &Machine, browser: &Browser, name: &str) {
    let desktop = TempDir::new().unwrap();
    browser.save_downloads_in(desktop.path());
    fs::write(desktop.path().join(name), "120 EUR").unwrap();
    browser.wait_for("acme will get these files");
    browser.drop_file(&desktop.path().join(name));
    browser.press("Send");
    browser.wait_for(&format!("Sent {name} to acme."));
    eventually("the newest row says that acme has the file", LIMIT, || {
        let row = browser.run("return document.querySelector('tbody tr')?.innerText").to_string();
        (row.contains(name) && row.contains("received by acme on")).then_some(())
    });
    browser.download_in(name, "Certificate");
    let saved = desktop.path().join(format!("{name} - certificate.html"));
    let certificate = eventually("the download", LIMIT, || fs::read(&saved).ok().filter(|it| !it.is_empty()));

    let arrived = format!("/srv/incoming/globex/{name}");
    eventually(&arrived, LIMIT, || (machine.run(&format!("cat '{arrived}' || true")) == "120 EUR").then_some(()));
    machine.run_with("cat >/home/buyer/certificate.html", &certificate);
    let verified =
        machine.run(&format!("runuser -l buyer -c 'waybill receipt verify certificate.html --file \"{arrived}\"'"));
    assert!(verified.contains("the whole file matches"), "{verified}");
}

/// Returns a page's blocks of code of one kind.
fn blocks<'a>(page: &'a str, kind: &str) -> Vec<&'a str> {
    let all = page.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
    all.filter(|(its, _)| *its == kind).map(|(_, lines)| lines).collect()
}

fn for_this_machine(commands: &str, code: &str) -> String {
    let hosts = ["waybill.globex.example", "globex.provider.example"];
    hosts.iter().fold(commands.replace("CODE", code), |commands, host| commands.replace(host, "127.0.0.1"))
}

fn password(printed: &str) -> &str {
    printed.lines().find_map(|line| line.strip_prefix("sasl.password=")).expect("the administrator's password")
}
