//! Writes the configuration of a further node, which is one that joins an organisation that already has a node.
//!
//! It gets the inviter's settings, and listeners like the inviter's at its own address.

use super::ports::{FreePorts, default_host, listener_for};
use super::{Listening, NodeDir, Ports, SetupError, configuration};
use crate::config::{ClientListener, ISSUER, Inherited, TOKEN_FILE, quoted_lines, with_settings};
use crate::credentials::listeners::ListenerAuthority;
use waybill_auth::is_loopback;
use waybill_ledger::genesis::Agreement;
use waybill_node::listener::{Address, SecurityProtocol};

const USUAL: [&str; 3] = ["listeners", "default.ordering", "super.users"];

/// What the operator is told about a node that has inherited its settings.
#[derive(Clone, Debug)]
pub struct Further {
    /// Where its Kafka clients connect.
    pub listeners: Vec<ClientListener>,
    /// Where its page with a sign-in is.
    pub page: Option<Address>,
    /// The names of the settings that the node has inherited.
    pub settings: Vec<String>,
    /// Sentences that tell the operator what is left to do.
    pub notes: Vec<String>,
}

impl NodeDir {
    /// Like [`finish`](Self::finish), for a node whose organisation has others. Clients reach it as `host`.
    pub fn finish_further(
        &self,
        agreement: &Agreement,
        listening: &Listening,
        ports: &Ports,
        host: Option<&str>,
        inherited: Inherited,
    ) -> Result<Further, SetupError> {
        self.check_genesis(agreement)?;
        let Inherited { mut settings, files, listeners, endpoints, has_keystore, has_token, left_out, unknown } =
            inherited;
        let names = settings.keys().cloned().chain(files.iter().map(|(named, _)| named.setting.clone())).collect();
        let mut further = Further { listeners: Vec::new(), page: None, settings: names, notes: Vec::new() };

        let is_host_given = host.is_some();
        let host = host.map_or_else(|| default_host(listening.address.as_deref().unwrap_or_default()), str::to_owned);
        let mut free = FreePorts::of_machine();
        // Reserve the ports that the node has already chosen. The Kafka port is chosen again below.
        Listening {
            kafka_port: Some(listening.kafka_port.unwrap_or(0)),
            http_port: Some(ports.http),
            ..listening.clone()
        }
        .choose_among(&mut free)?;
        for (index, theirs) in listeners.iter().enumerate() {
            let port = free.take(listening.kafka_port.filter(|_| index == 0), theirs.bind.port, "--kafka-port")?;
            // The inviter's operator has opened the listener without logins to one particular network. This node's
            // address may be in a different network, so keep the listener on loopback.
            let stays_local =
                theirs.protocol == SecurityProtocol::Plaintext && is_one_address(&theirs.bind) && !is_host_given;
            if stays_local {
                further.notes.push("PLAINTEXT listens only on loopback: give it an address in `listeners`.".into());
            }
            further.listeners.push(own_listener(theirs, if stays_local { "127.0.0.1" } else { &host }, port));
        }
        let [bound, advertised] = ClientListener::to_settings(&further.listeners);
        settings.extend((advertised.1 != bound.1).then_some(advertised));
        settings.extend([bound]);
        for (setting, theirs) in &endpoints {
            let bind = own_address(theirs, &host, free.take(None, theirs.port, setting)?);
            if *setting == "web.listener" {
                further.page =
                    Some(if is_loopback(&bind.host) { bind.clone() } else { Address { host: host.clone(), ..bind } });
            }
            settings.insert((*setting).into(), bind.to_string());
        }

        let mut copies = Vec::new();
        for (named, content) in files.iter().filter(|(named, _)| named.setting != ISSUER) {
            let place = self.keep_file(&named.setting, content)?;
            settings.insert(named.setting.clone(), named.value_for(place.as_ref()));
            copies.push(named.setting.as_str());
        }
        if !copies.is_empty() {
            let folder = self.0.join(super::NAMED_FILES);
            let copies = copies.join(", ");
            further
                .notes
                .push(format!("{} has copies of the files of {copies}. Renew them here too.", folder.display()));
        }
        let issuer = files.iter().find(|(named, _)| named.setting == ISSUER);
        if let Some((_, content)) = issuer {
            settings.insert(ISSUER.into(), self.keep_issuer(content)?);
        } else if has_keystore {
            settings.insert(ISSUER.into(), self.keep_issuer(ListenerAuthority::make()?.to_pem().as_bytes())?);
        }
        if has_keystore {
            further.notes.push(format!(
                "The inviter has a certificate from your own CA, and clients will refuse this node until it has one for {host}: \
                 add --keystore FILE to `waybill install`, or to `waybill secure`."
            ));
        }
        if has_token {
            settings.insert(TOKEN_FILE.into(), self.make_token()?);
        }
        if !unknown.is_empty() {
            further.notes.push(format!("The inviter has settings that this release lacks: {}.", unknown.join(", ")));
        }

        if !left_out.is_empty() {
            further
                .notes
                .push(format!("These settings of the inviter belong to its machine: {}.", left_out.join(", ")));
        }

        // Scripts written for release 0.3 edit the lines that every new node had, and append other settings. So write
        // the usual settings plainly, and quote the others' names, which lets an appended line override them.
        let (usual, others) = settings.into_iter().partition(|(setting, _)| USUAL.contains(&setting.as_str()));
        let own = configuration(ports) + "\n# From the node that has invited this one.\n";
        self.finish_with(agreement, &(with_settings(&own, &usual, |_| true) + &quoted_lines(&others)))?;
        Ok(further)
    }
}

/// A listener like the inviter's, for the node that is reached as `host`.
fn own_listener(theirs: &ClientListener, host: &str, port: u16) -> ClientListener {
    // If the advertised port differs from the bound one, it belongs to a proxy or a load balancer, and is kept.
    let advertised_port = if theirs.advertised.port == theirs.bind.port { port } else { theirs.advertised.port };
    let advertised_host = if is_loopback(&theirs.advertised.host) { &theirs.advertised.host } else { host };
    ClientListener {
        protocol: theirs.protocol,
        bind: own_address(&theirs.bind, host, port),
        advertised: Address { host: advertised_host.into(), port: advertised_port },
    }
}

/// Returns an address to bind that is no more open than the inviter's: loopback, a single address, or all addresses.
fn own_address(theirs: &Address, host: &str, port: u16) -> Address {
    match &theirs.host {
        local if is_loopback(local) => Address { host: local.clone(), port },
        _ if is_one_address(theirs) => Address { host: host.into(), port },
        _ => listener_for(host, port),
    }
}

fn is_one_address(address: &Address) -> bool {
    !is_loopback(&address.host) && !["0.0.0.0", "::"].contains(&address.host.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_has_the_nodes_own_host_and_is_no_more_open_than_the_inviters() {
        let at = |text: &str| {
            let (host, port) = text.rsplit_once(':').unwrap();
            Address { host: host.into(), port: port.parse().unwrap() }
        };
        for (bind, advertised, expected) in [
            ("0.0.0.0:9093", "a.example:9093", ["0.0.0.0:9193", "b.example:9193"]),
            ("10.0.0.5:9093", "a.example:9093", ["b.example:9193", "b.example:9193"]),
            ("127.0.0.1:9093", "a.example:443", ["127.0.0.1:9193", "b.example:443"]),
            ("127.0.0.1:9093", "localhost:9093", ["127.0.0.1:9193", "localhost:9193"]),
        ] {
            let theirs =
                ClientListener { protocol: SecurityProtocol::SaslSsl, bind: at(bind), advertised: at(advertised) };
            let own = own_listener(&theirs, "b.example", 9193);
            assert_eq!([own.bind.to_string(), own.advertised.to_string()], expected);
        }
    }
}
