//! Runs the guide to a buyer and its suppliers, one section at a time.
//!
//! The test edits `partners.toml` where the guide tells the reader to, and gives each node its own ports.

use std::collections::BTreeMap;
use std::process::Command;
use std::{env, fs};

use waybill_compat_tests::companies::{Machine, at_home};
use waybill_compat_tests::librdkafka::topics;
use waybill_compat_tests::{binary, disk, turn};
use waybill_test_servers::free_port;

use super::read;
use super::transcript::Terminals;

const SUPPLIERS: [&str; 3] = ["globex", "initech", "umbrella"];
const SECOND_NODE: &str = "/etc/waybill-hooli";
const LAST_PARTNER: &str = "[[partner]]\nname = \"umbrella\"\nkind = \"supplier\"\n";

struct Hub {
    terminals: Terminals,
    /// `second` only has the ports of globex's second node.
    machines: BTreeMap<&'static str, Machine>,
    /// What is left of the guide's sections.
    sections: Vec<String>,
}

#[test]
#[ignore = "needs kcat"]
fn a_buyer_takes_on_three_suppliers_and_lets_one_go() {
    let _turn = turn::take();
    let mut hub = Hub::new();
    hub.follow("Found the network");
    hub.follow("Describe your suppliers");
    hub.follow("Each supplier joins");
    hub.follow("Read all invoices with one consumer");
    let listed = topics(&hub.machines["acme"].kafka());
    let invoices: Vec<_> = listed.into_keys().filter(|name| name.ends_with("invoices")).collect();
    assert_eq!(invoices, SUPPLIERS.map(|name| format!("{name}.invoices")), "each has one name");

    hub.follow("Reject an invoice");
    hub.follow("Take files from suppliers without Kafka");
    hub.follow("Look at a supplier");
    let file = hub.machines["acme"].path("partners.toml");
    fs::write(&file, fs::read_to_string(&file).unwrap().replace(LAST_PARTNER, "")).unwrap();
    hub.follow("Let a supplier go");
    hub.follow("A supplier with two buyers");
    assert_eq!(hub.sections, [""; 0], "every section is followed");

    let names = ["initech", "to-umbrella"].map(|name| name.as_bytes().to_vec());
    assert_eq!(disk::found(hub.machines["globex"].harness().path(), &names).len(), 0);
    assert_eq!(disk::found(hub.machines["acme"].harness().path(), &names).len(), 2);
}

impl Hub {
    fn new() -> Self {
        let names = ["acme", "hooli", "second"].into_iter().chain(SUPPLIERS);
        // `matrix::production` runs that command under systemd. Here its two parts stand for it.
        let unit = read("docs/examples/waybill-node@.service").replace("%i", "hooli");
        let start = unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).expect("a command");
        let ports = format!("--host localhost --port {} --web-port {}", free_port(), free_port());
        let guide = read("docs/guides/hub.md").replace(
            &format!("globex$ waybill install --dir {SECOND_NODE} --backup /mnt/backup/hooli"),
            &format!("globex$ waybill secure --dir {SECOND_NODE} {ports}\nsecond$ {start} &"),
        );
        Hub {
            terminals: Terminals::default(),
            machines: names.map(|name| (name, Machine::default())).collect(),
            sections: guide.split("\n## ").skip(1).map(str::to_owned).collect(),
        }
    }

    fn follow(&mut self, heading: &str) {
        let mut section = self.sections.remove(0);
        assert!(section.starts_with(heading), "{heading:?} is not next");
        while let Some((before, rest)) = section.split_once("```toml\n") {
            let (lines, after) = rest.split_once("```").expect("the end of the file");
            // `matrix::supplier` runs the sink.
            if !lines.starts_with("[[sink]]") {
                let file = self.machines["acme"].path("partners.toml");
                fs::write(&file, fs::read_to_string(&file).unwrap_or_default() + lines).unwrap();
            }
            section = before.to_owned() + after;
        }

        let path = format!("{}:{}", binary::waybill().parent().unwrap().display(), env::var("PATH").unwrap());
        let machines = &self.machines;
        self.terminals.follow(&section, |name, line| {
            let machine = &machines[name];
            let second = &machines["second"];
            let home = if name == "second" { &machines["globex"] } else { machine };
            let is_buyer = ["acme", "hooli"].contains(&name);
            let is_second = line.starts_with("waybill join") && line.contains(SECOND_NODE);
            let own_ports = if is_second { second.flags(false).replace("--dir node", "") } else { String::new() };
            let line = format!("{line}{own_ports}")
                .replace(&format!(" --address waybill.{name}.example:9094"), "")
                .replace("--dir node", &machine.flags(is_buyer))
                .replace("127.0.0.1:9092", &machine.kafka())
                .replace(SECOND_NODE, "waybill-hooli");
            let mut shell = Command::new("sh");
            at_home(shell.args(["-c", &line]).env("PATH", &path).env_remove("LD_LIBRARY_PATH"), home.harness().path());
            shell
        });
    }
}
