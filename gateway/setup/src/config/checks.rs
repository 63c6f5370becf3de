//! Checks settings against each other and against the machine. A mistake keeps the process from starting, whereas a
//! warning does not.

use super::ports::Ports;
use super::process::{Prepared, ProcessConfig};
use super::values::Mistakes;
use crate::credentials::NodeKeys;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::MetadataExt;
use waybill_broker::audit::Destination;
use waybill_connector::store::choice::Choice;
use waybill_ledger::genesis::Genesis;
use waybill_node::data_dir;
use waybill_node::listener::Address;
use waybill_storage::journal::Journal;

/// The settings that matter only to a process that has a connector, and thus stores payloads.
const OF_CONNECTORS: [&str; 6] = [
    "connector.listener",
    "payload.store",
    "payload.bucket.wait",
    "payload.bucket.max.backlog.bytes",
    "payload.keep.erased",
    "log.cleaner.backoff.ms",
];

/// An address to listen on, with the setting that gives it.
pub(super) type Listening<'a> = (&'static str, &'a Address);

impl ProcessConfig {
    /// Reports a mistake for each listener whose port an earlier listener already uses.
    pub(super) fn check_ports(&self, listeners: &[Listening<'_>]) -> Result<(), Mistakes> {
        let clashes = listeners.iter().enumerate().filter_map(|(index, (setting, address))| {
            let (other, taken) = listeners[..index].iter().find(|(_, taken)| overlap(taken, address))?;
            let what = format!("{other} ({taken}) and {setting} ({address}) use the same port: change one of them");
            Some(self.wrong(if self.origins.is_changed(setting) { setting } else { other }, what))
        });
        clashes.reduce(Mistakes::and).map_or(Ok(()), Err)
    }

    /// Checks that the node can write to its data directory.
    pub fn check_data_dir(&self) -> Result<(), Mistakes> {
        data_dir::check_writable(&self.data_dir).map_err(|reason| {
            let remedy = "Set data.dir or WAYBILL_DATA_DIR to a directory that belongs to the node's user";
            self.wrong("data.dir", format!("the data directory {reason}. {remedy}"))
        })
    }

    pub(super) fn check_audit_log(&self) -> Result<(), Mistakes> {
        let setting =
            if self.audit.destination == Destination::File { "audit.log.dir" } else { "audit.log.destination" };
        self.audit.check().map_err(|reason| self.wrong(setting, format!("{setting}: {reason}")))
    }

    /// Checks that the keys' directory is writable if the keys are unused, because the first start writes a note there.
    /// Afterwards the directory may be read-only.
    pub(super) fn check_keys_can_be_bound(&self) -> Result<(), Mistakes> {
        if !NodeKeys::are_unused(&self.keys) {
            return Ok(());
        }
        data_dir::check_writable(&self.keys).map_err(|reason| {
            self.wrong("keys", format!("{reason}, and the first start must write there: give it to the node's user"))
        })
    }

    pub(super) fn check_network(&self, genesis: &Genesis) -> Result<(), Mistakes> {
        let ours = data_dir::describe(genesis);
        let Some(found) = data_dir::network(&self.data_dir).filter(|found| *found != ours) else { return Ok(()) };
        let what = format!(
            "{} has the data of network {found}, but {} describes network {ours}: use the genesis of that data, or an empty data.dir",
            self.data_dir.display(),
            self.genesis()
        );
        Err(self.wrong("data.dir", what))
    }

    /// A warning for each of these settings that was changed from its default.
    pub(super) fn without_effect(&self, settings: &[&str], reason: &str) -> Vec<String> {
        let changed = settings.iter().filter(|setting| self.origins.is_changed(setting));
        changed.map(|setting| self.wrong(setting, format!("{setting} has no effect: {reason}")).to_string()).collect()
    }

    /// The warnings about settings that nodes and connectors share.
    pub(super) fn warnings(&self, has_connector: bool, ports: Ports) -> Vec<String> {
        let mut warnings = self.origins.ignored.clone();
        warnings.extend(self.plain_keys());
        if self.audit.destination != Destination::File {
            warnings.extend(self.without_effect(&super::audit::OF_FILES, "audit.log.destination is not file"));
        }
        if !ports.peer {
            let reason = format!("{} gives this node no address, so it only dials out", self.genesis());
            warnings.extend(self.without_effect(&["peer.listener", "connector.listener"], &reason));
        } else if has_connector && !ports.connector {
            let reason = format!("{} gives this node one address, which peer.listener serves", self.genesis());
            warnings.extend(self.without_effect(&["connector.listener"], &reason));
        }
        if !has_connector {
            let reason = format!("{} gives this node no connector address, so it keeps no payloads", self.genesis());
            warnings.extend(self.without_effect(&OF_CONNECTORS, &reason));
        } else if !matches!(self.payload_store, Choice::Bucket(_)) {
            warnings
                .extend(self.without_effect(&["payload.bucket.max.backlog.bytes"], "payload.store is not a bucket"));
        }
        if !self.events.enabled {
            warnings.extend(self.without_effect(&["events.retention.bytes"], "events.enable is false"));
        }
        if !self.detector.enabled {
            warnings.extend(self.without_effect(&["detector.tolerance.percent"], "detector.enable is false"));
        }
        warnings
    }

    /// Returns possible obstacles to starting. A check cannot be sure of them, because the service may run as another
    /// user, or with another `data.dir` in its environment.
    pub fn doubts(&self, prepared: &Prepared) -> Vec<String> {
        let mut doubts = Vec::new();
        let dir = self.data_dir.display();
        let journal = data_dir::journal(&self.data_dir);
        if Journal::id_in(&journal).is_ok_and(|id| prepared.identity.check_journal(&journal, id).is_err()) {
            doubts.push(format!(
                "these keys were used with different data from that in {dir}, and will not start there. If the service sets \
                 WAYBILL_DATA_DIR, set it for this check as well"
            ));
        }
        // The check may run as root, who can write everywhere, so assume that the service runs as the owner of the
        // keys.
        if let (Ok(keys), Ok(data)) = (self.keys.metadata(), self.data_dir.metadata())
            && ![0, data.uid()].contains(&keys.uid())
            && data.mode() & 0o022 == 0
        {
            let user = keys.uid();
            let keys = self.keys.display();
            doubts.push(format!("user {user}, who owns {keys}, cannot write to {dir}: `chown -R {user} {dir}`"));
        }
        doubts.into_iter().map(|doubt| self.wrong("data.dir", doubt).to_string()).collect()
    }
}

/// Returns whether the two addresses cannot be bound at the same time. Names other than `localhost` are not resolved.
fn overlap(one: &Address, other: &Address) -> bool {
    let ip = |address: &Address| match address.host.as_str() {
        "localhost" => Some(IpAddr::from(Ipv4Addr::LOCALHOST)),
        host => host.parse().ok(),
    };
    // `::` takes the port of IPv4 as well.
    let covers = |wide: IpAddr, ip: IpAddr| wide == ip || wide.is_unspecified() && (wide.is_ipv6() || ip.is_ipv4());
    let same_host = match (ip(one), ip(other)) {
        (Some(one), Some(other)) => covers(one, other) || covers(other, one),
        _ => one.host.eq_ignore_ascii_case(&other.host),
    };
    one.port != 0 && one.port == other.port && same_host
}

#[cfg(test)]
mod tests {
    use super::super::values::address;
    use super::*;

    #[test]
    fn listeners_clash_on_the_same_port_of_the_same_address() {
        for (one, other, expected) in [
            ("127.0.0.1:1", "127.0.0.1:1", true),
            ("0.0.0.0:1", "localhost:1", true),
            ("127.0.0.1:1", "[::]:1", true),
            ("a.example:1", "A.example:1", true),
            ("127.0.0.1:1", "127.0.0.1:2", false),
            ("127.0.0.1:1", "127.0.0.2:1", false),
            ("0.0.0.0:1", "[::1]:1", false),
            ("127.0.0.1:0", "127.0.0.1:0", false),
        ] {
            assert_eq!(overlap(&address(one).unwrap(), &address(other).unwrap()), expected, "{one} {other}");
        }
    }
}
