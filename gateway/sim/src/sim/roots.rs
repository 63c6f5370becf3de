//! Changes the network as organisations do whose roots stay offline: they pass the file `change.json` round, and each
//! root signs it.

use super::operator::PEER_PORT;
use super::{Joining, Sim, organisation_of};
use std::collections::BTreeSet;
use std::fs;

impl Sim {
    /// Prepares `waybill network COMMAND` on the network as the node `via` knows it, and has these organisations' roots
    /// sign it until enough have.
    #[track_caller]
    pub fn propose(&mut self, via: &str, command: &str, arguments: &str, signers: &[&str]) {
        fs::copy("genesis.json", "change.json").expect("the genesis");
        self.waybill(via, "network sync change.json");
        self.offline(&format!("network {command} change.json {arguments}"));
        for signer in signers {
            if !self.offline(&format!("network sign change.json --root {signer}.root")).contains("still to sign") {
                break;
            }
        }
    }

    /// Proposes the nodes and keys that an organisation's root has admitted and not dismissed.
    #[track_caller]
    pub fn propose_nodes(&mut self, organisation: &str, via: &str) {
        self.propose(via, "join", &format!("{organisation}.root/organisation.json"), &[organisation]);
    }

    /// Repeats `waybill network sync` until the proposed change is in force.
    #[track_caller]
    pub fn submit(&mut self, via: &str, options: &str) {
        let line = format!("network sync change.json {options}");
        let said = self.eventually("the network has changed", |sim| sim.try_waybill(via, &line).result());
        assert!(!said.contains("still to sign"), "{said}");
    }

    /// `waybill org dismiss`. The network learns of it with the organisation's next proposal.
    #[track_caller]
    pub fn dismiss(&mut self, name: &str) {
        self.offline(&format!("org dismiss {} --root {}.root", self.number(name), organisation_of(name)));
    }

    /// Replaces a machine's node in the network by one with this number and new keys. The data stays, and nothing is
    /// started.
    #[track_caller]
    pub fn admit_successor(&mut self, name: &str, number: i32, via: &str) {
        self.dismiss(name);
        self.delete(name, "keys");
        self.admit(name, number, "keys", "--address");
        self.propose_nodes(organisation_of(name), via);
        self.submit_with_new_node(name, via);
    }

    /// Gives a running node its next keys, and has the network know it by them.
    #[track_caller]
    pub fn renew_keys(&mut self, name: &str, via: &str) {
        self.admit(name, self.number(name), "keys/next", "--address");
        self.reload(name);
        self.logs(name, "next signing key is ready");
        self.propose_nodes(organisation_of(name), via);
        self.submit(via, "");
    }

    /// An organisation's only node becomes `waybill connector`, and its clients use a new gateway on `NAME-2`.
    #[track_caller]
    pub fn separate_connector(&mut self, organisation: &'static str) {
        let gateway = format!("{organisation}-2").leak();
        self.admit_gateway(gateway);
        self.stop(organisation);
        self.host(organisation).is_connector = true;
        self.start(&[organisation, gateway]);
    }

    /// Admits a node that keeps its payloads at its organisation's first machine. It is not started.
    #[track_caller]
    pub fn admit_gateway(&mut self, gateway: &'static str) {
        let organisation = organisation_of(gateway);
        let number = self.machines().into_iter().map(|name| self.number(name)).max().unwrap_or_default() + 1;
        let is_core = self.host(organisation).is_core;
        self.add_host(gateway, if is_core { Joining::IntoCore } else { Joining::AsMember });
        self.admit(gateway, number, "keys", "--peer-address");
        // A further node needs the approval of the core.
        let signers = self.hosts.iter().filter(|host| host.is_core).map(|host| organisation_of(host.machine.name));
        let signers = Vec::from_iter(signers.chain([organisation]).collect::<BTreeSet<_>>());
        self.propose(organisation, "join", &format!("{organisation}.root/organisation.json"), &signers);
        self.submit_with_new_node(gateway, organisation);
        let config = fs::read_to_string(format!("{organisation}/node.toml")).expect("a node's directory");
        fs::write(format!("{gateway}/node.toml"), config).expect("a node's directory");
        self.configure(gateway, "connector.node", &self.number(organisation).to_string());
    }

    /// Makes keys in a directory of a machine, and has the root admit them with the machine's address.
    fn admit(&mut self, name: &str, number: i32, dir: &str, address_option: &str) {
        let organisation = organisation_of(name);
        let address = format!("{address_option} {name}:{PEER_PORT}");
        self.offline(&format!(
            "node init --org {organisation} --id {number} --keys {name}/{dir} {address} -o request.json"
        ));
        self.offline(&format!("org admit request.json --root {organisation}.root -o {name}/{dir}/tls.crt.der"));
    }

    /// Submits the proposal, and gives the node that it adds the resulting genesis.
    fn submit_with_new_node(&mut self, name: &str, via: &str) {
        self.submit(via, "");
        fs::copy("change.json", format!("{name}/genesis.json")).expect("a node's directory");
    }
}
