//! This module defines a gateway's settings, and their defaults.

use crate::access::Permissions;
use crate::audit;
use crate::leaders::Policy;
use serde::{Deserialize, Serialize};
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;
use waybill_auth::LoginSettings;
use waybill_consensus::node::METADATA_LOG_BYTES;
use waybill_groups::group;
use waybill_ledger::state_machine::Ordering;
use waybill_node::backup::OwnFile;
use waybill_node::listener::Listener;
use waybill_node::names::PlainNames;
use waybill_observe::{detector, events};
use waybill_types::{NodeId, OrgId};

/// A gateway's settings.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The listeners, with the addresses that they advertise to clients.
    pub listeners: Vec<Arc<Listener>>,
    /// How long a client may take for the TLS handshake and to log in.
    pub authentication_timeout: Duration,
    /// How clients log in with SASL.
    pub logins: LoginSettings,
    /// How long a client may be idle, or not read a response: Kafka's `connections.max.idle.ms`.
    pub connection_idle_max: Duration,
    /// Whether a topic that a client asks for is created (Kafka's `auto.create.topics.enable`).
    pub auto_create_topics: bool,
    /// Kafka's `num.partitions`.
    pub default_partitions: i32,
    /// The other organisations that may read this organisation's new topics. None by default.
    pub default_readers: Vec<OrgId>,
    /// `default.ordering`: the `waybill.ordering` of topics that are created without one.
    pub default_ordering: Ordering,
    /// How often retention is enforced: Kafka's `log.retention.check.interval.ms`.
    pub retention_check_interval: Duration,
    /// How often the cleaner looks for partitions to compact: Kafka's `log.cleaner.backoff.ms`.
    pub cleaner_backoff: Duration,
    /// How long this node keeps the blocks of deleted batches, counted from when they were sequenced. `None` means for
    /// ever.
    pub ledger_retention: Option<Duration>,
    /// `evidence.retention`. `None` keeps our own evidence for ever.
    pub evidence_retention: Option<Duration>,
    /// The event log and webhooks.
    pub events: events::Settings,
    /// The company's own schema registry, if it has one.
    pub schema_registry: Option<crate::schemas::Source>,
    /// The detector of unusual behaviour.
    pub detector: detector::Settings,
    /// The policy by which work, such as leading a partition, moves away from slow nodes.
    pub load_policy: Policy,
    /// Which partners' topics clients can use by their plain names.
    pub plain_names: PlainNames,
    /// The organisation that invited ours, which is therefore accepted.
    pub inviter: Option<OrgId>,
    /// Whether this node votes for hiding members from each other, and admits no guest before that vote is decided.
    pub hides_members: bool,
    /// Authorisation settings that apply alongside the organisation's ACLs.
    pub permissions: Permissions,
    /// The audit log.
    pub audit: audit::Settings,
    /// The limit on client connections.
    pub connections_max: usize,
    /// Bytes of large requests that are being received; beyond it clients wait. Kafka's `queued.max.request.bytes`.
    pub queued_requests_bytes_max: usize,
    /// Bytes of batches that are received and not yet stored; beyond it clients wait.
    pub batches_in_flight_bytes: usize,
    /// The limits of consumer groups.
    pub groups: group::Limits,
    /// Kafka's `transaction.max.timeout.ms`.
    pub txn_timeout_ms_max: u32,
    /// See [`metadata_log_bytes`](waybill_consensus::node::NodeParts::metadata_log_bytes).
    pub metadata_log_bytes: u64,
    /// The node of this organisation whose connector stores our clients' batches, if this node has none.
    pub connector: Option<NodeId>,
    /// Options for the embedded connector, or for the client of a separate one.
    pub payloads: waybill_connector::Options,
    /// The organisation's reason for keeping its copies of erased records, if it does.
    pub keeps_erased: Option<String>,
    /// The configuration and the files that it names, for backups. Empty for a node that has no such file.
    pub own_files: Vec<OwnFile>,
    /// Finds what is unsafe about the configuration and its files. `None` for a node that has no such file.
    pub review: Option<Arc<dyn Review>>,
}

/// A configuration that can be asked what is unsafe about it.
pub trait Review: Debug + Send + Sync {
    /// Returns the current weaknesses. It reads the files on each call, so the answer reflects changes to them.
    fn weaknesses(&self) -> Vec<Weakness>;
}

/// Something that is unsafe in production, although the node works.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Weakness {
    /// A name for the kind of weakness, which programs can match on.
    pub kind: String,
    /// What is unsafe.
    pub text: String,
    /// What to do about it.
    pub remedy: String,
}

impl Weakness {
    /// The kind for `evidence.retention` without a receipt archive. Only a running node knows whether another has one.
    pub const UNARCHIVED_EVIDENCE: &str = "unarchived-evidence";
}

impl Settings {
    /// Kafka's defaults, where Kafka has the setting.
    pub fn new(listeners: Vec<Arc<Listener>>) -> Self {
        Settings {
            listeners,
            authentication_timeout: Duration::from_secs(30),
            logins: LoginSettings::default(),
            connection_idle_max: Duration::from_secs(600),
            auto_create_topics: true,
            default_partitions: 1,
            default_readers: Vec::new(),
            default_ordering: Ordering::Network,
            retention_check_interval: Duration::from_secs(300),
            cleaner_backoff: Duration::from_secs(15),
            ledger_retention: None,
            evidence_retention: None,
            events: events::Settings::default(),
            schema_registry: None,
            detector: detector::Settings::default(),
            load_policy: Policy::default(),
            plain_names: PlainNames::Unset,
            inviter: None,
            hides_members: false,
            permissions: Permissions::default(),
            audit: audit::Settings::default(),
            connections_max: 10_000,
            queued_requests_bytes_max: 256 << 20,
            batches_in_flight_bytes: 256 << 20,
            groups: group::Limits::default(),
            txn_timeout_ms_max: 900_000,
            metadata_log_bytes: METADATA_LOG_BYTES,
            connector: None,
            payloads: waybill_connector::Options::default(),
            keeps_erased: None,
            own_files: Vec::new(),
            review: None,
        }
    }
}
