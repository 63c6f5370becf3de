//! This module stores the state that the gateways of one organisation share.
//!
//! That state is their addresses for clients, the current group coordinator, and a shared secret.

use super::command::{Answer, Refusal};
use bytes::Bytes;
use std::collections::BTreeMap;
use waybill_types::codec_struct;
use waybill_types::ids::NodeId;

/// How many nodes can be registered, and how many listeners each can have.
const NODES_MAX: usize = 1000;
const LISTENERS_MAX: usize = 16;
/// The longest name of a listener or a host, in bytes.
const NAME_BYTES_MAX: usize = 255;
/// The length of the secret that an organisation's nodes share.
pub const SECRET_BYTES: usize = 32;

/// A listener as advertised to clients, like an entry of Kafka's `advertised.listeners`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdvertisedListener {
    /// The listener's name, which is the same at all nodes of the organisation.
    pub name: String,
    /// Host name or address.
    pub host: String,
    /// Port.
    pub port: u16,
}
codec_struct!(AdvertisedListener { name, host, port });

/// A node and its listeners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The node, and its Kafka broker id.
    pub node: NodeId,
    /// The node's listeners, in the order of its configuration.
    pub listeners: Vec<AdvertisedListener>,
}
codec_struct!(Registration { node, listeners });

impl Registration {
    fn is_valid(&self) -> bool {
        let short = |text: &str| (1..=NAME_BYTES_MAX).contains(&text.len());
        self.listeners.len() <= LISTENERS_MAX
            && self.listeners.iter().all(|listener| short(&listener.name) && short(&listener.host))
    }
}

/// The current group coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Coordination {
    /// The node that coordinates the groups.
    pub node: NodeId,
    /// Increases by one with each appointment. Writes from an earlier epoch's coordinator are refused.
    pub epoch: u64,
}
codec_struct!(Coordination { node, epoch });

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Gateways {
    coordinator: Option<Coordination>,
    registered: BTreeMap<NodeId, Registration>,
    secret: Option<Bytes>,
}

impl Gateways {
    pub(super) fn registered(&self) -> impl Iterator<Item = &Registration> {
        self.registered.values()
    }

    pub(super) fn secret(&self) -> Option<&Bytes> {
        self.secret.as_ref()
    }

    pub(super) fn coordinator(&self) -> Option<Coordination> {
        self.coordinator
    }

    /// Forgets all registered nodes. The coordinator's epoch is kept, because it must go on increasing.
    pub(super) fn forget_nodes(&mut self) {
        self.registered.clear();
    }

    pub(super) fn appoint(&mut self, node: NodeId) -> Answer {
        let epoch = self.coordinator.map_or(0, |before| before.epoch) + 1;
        self.coordinator = Some(Coordination { node, epoch });
        Answer::Appointed(epoch)
    }

    pub(super) fn check_coordinator(&self, epoch: u64) -> Result<(), Refusal> {
        let in_office = self.coordinator.is_some_and(|now| now.epoch == epoch);
        if in_office { Ok(()) } else { Err(Refusal::NotCoordinator) }
    }

    pub(super) fn register(&mut self, registration: Registration) -> Result<Answer, Refusal> {
        let known = self.registered.contains_key(&registration.node);
        if !registration.is_valid() || (!known && self.registered.len() >= NODES_MAX) {
            return Err(Refusal::InvalidRegistration);
        }
        let before = self.registered.insert(registration.node, registration.clone());
        Ok(Answer::Registered(before.as_ref() != Some(&registration)))
    }

    /// The first secret proposed becomes the shared one, until it is explicitly replaced.
    pub(super) fn share_secret(&mut self, offered: &Bytes, replaces: bool) -> Result<Answer, Refusal> {
        if offered.len() != SECRET_BYTES {
            return Err(Refusal::Malformed);
        }
        if replaces {
            self.secret = None;
        }
        let secret = self.secret.get_or_insert_with(|| Bytes::copy_from_slice(offered));
        Ok(Answer::Secret(secret.clone()))
    }
}

/// The gateways' state as stored in a snapshot.
pub(super) struct StoredGateways {
    coordinator: Option<Coordination>,
    registered: Vec<Registration>,
    secret: Option<Bytes>,
}
codec_struct!(StoredGateways { coordinator, registered, secret });

impl From<&Gateways> for StoredGateways {
    fn from(gateways: &Gateways) -> Self {
        StoredGateways {
            coordinator: gateways.coordinator,
            registered: gateways.registered.values().cloned().collect(),
            secret: gateways.secret.clone(),
        }
    }
}

impl From<StoredGateways> for Gateways {
    fn from(stored: StoredGateways) -> Self {
        Gateways {
            coordinator: stored.coordinator,
            registered: stored.registered.into_iter().map(|registration| (registration.node, registration)).collect(),
            secret: stored.secret.map(|secret| Bytes::copy_from_slice(&secret)),
        }
    }
}
