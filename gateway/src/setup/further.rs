//! The configuration of an organisation's further node: the settings that it inherits, and listeners like the inviter's at its
//! own address.

use super::ports::{FreePorts, default_host, listener_for};
use super::{Listening, NodeDir, Ports, SetupError, configuration};
use crate::config::{ClientListener, ISSUER, Inherited, TOKEN_FILE, with_settings};
use crate::credentials::listeners::ListenerAuthority;
use waybill_broker::security::is_loopback;
use waybill_ledger::genesis::Agreement;
use waybill_node::listener::Address;

/// What the operator is told about a node that has inherited its settings.
#[derive(Clone, Debug)]
pub struct Further {
    /// Where its Kafka clients connect.
    pub listeners: Vec<ClientListener>,
    /// Where its page with a sign-in is.
    pub page: Option<Address>,
    /// The names of the settings that it has taken over.
    pub settings: Vec<String>,
    /// What is left to do.
    pub notes: Vec<String>,
}

impl NodeDir {
    /// Like [`finish`](Self::finish), for a node whose organisation has others. Clients reach it as `host`.
    pub fn finish_further(
        &self,
        agreement: &Agreement,
        (listening, ports): (&Listening, &Ports),
        host: Option<&str>,
        inherited: Inherited,
    ) -> Result<Further, SetupError> {
        self.check_genesis(agreement)?;
        let Inherited { mut settings, files, listeners, endpoints, has_keystore, has_token, unknown } = inherited;
        let names = settings.keys().cloned().chain(files.iter().map(|(named, _)| named.setting.clone())).collect();
        let mut further = Further { listeners: Vec::new(), page: None, settings: names, notes: Vec::new() };

        let host = host.map_or_else(|| default_host(listening.address.as_deref().unwrap_or_default()), str::to_owned);
        let mut free = FreePorts::of_machine();
        // Reserves the ports that are the node's already. That for Kafka is chosen again below.
        Listening {
            kafka_port: Some(listening.kafka_port.unwrap_or(0)),
            http_port: Some(ports.http),
            ..listening.clone()
        }
        .choose_among(&mut free)?;
        // What the inviter keeps to its own machine, this node does too.
        let mut like = |theirs: &Address, given: Option<u16>| -> Result<_, SetupError> {
            let host = if is_loopback(&theirs.host) { &theirs.host } else { &host };
            let port = free.take(given, theirs.port, "--kafka-port")?;
            Ok((listener_for(host, port), Address { host: host.clone(), port }))
        };
        for (index, ClientListener { protocol, bind, .. }) in listeners.iter().enumerate() {
            let (bind, advertised) = like(bind, listening.kafka_port.filter(|_| index == 0))?;
            further.listeners.push(ClientListener { protocol: *protocol, bind, advertised });
        }
        let [bound, advertised] = ClientListener::to_settings(&further.listeners);
        settings.extend((advertised.1 != bound.1).then_some(advertised));
        settings.extend([bound]);
        for (setting, theirs) in &endpoints {
            let (bind, advertised) = like(theirs, None)?;
            further.page = further.page.or((*setting == "web.listener").then_some(advertised));
            settings.insert((*setting).into(), bind.to_string());
        }

        let mut copies = Vec::new();
        for (named, content) in files.iter().filter(|(named, _)| named.setting != ISSUER) {
            let place = self.keep_file(&named.setting, content)?;
            settings.insert(named.setting.clone(), named.value_for(place.as_ref()));
            copies.push(named.setting.as_str());
        }
        if !copies.is_empty() {
            let (folder, copies) = (self.0.join(super::NAMED_FILES), copies.join(", "));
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

        let own = configuration(ports) + "\n# From the node that has invited this one.\n";
        self.finish_with(agreement, &with_settings(&own, &settings, |_| true))?;
        Ok(further)
    }
}
