//! Describes the layout of each request that is decoded, in one table per API (see [`super::shape`]).
//!
//! To add an API, add a row in `versions`, a table here, and a line in the parent module's `requests!`. The parent
//! module's tests then check the table against the decoder.

use super::shape::{Field, blob, fixed, fixeds, optional, pattern, structs, tagged, text, texts};

const INT8: usize = 1;
const INT16: usize = 2;
const INT32: usize = 4;
const INT64: usize = 8;
const BOOL: usize = 1;
const UUID: usize = 16;

/// Versions 0 to 2, which `old_produce` decodes, lack only the transactional id.
pub(super) const PRODUCE: &[Field] = &[
    text().since(3), // transactional id
    fixed(INT16),    // acks
    fixed(INT32),    // timeout
    structs(PRODUCE_TOPIC),
];
const PRODUCE_TOPIC: &[Field] = &[text().until(12), fixed(UUID).since(13), structs(PRODUCE_PARTITION)];
const PRODUCE_PARTITION: &[Field] = &[fixed(INT32), blob()];

pub(super) const FETCH: &[Field] = &[
    fixed(INT32).until(14), // replica id
    fixed(INT32),           // maximum wait
    fixed(INT32),           // minimum bytes
    fixed(INT32),           // maximum bytes
    fixed(INT8),            // isolation level
    fixed(INT32).since(7),  // session id
    fixed(INT32).since(7),  // session epoch
    structs(FETCH_TOPIC),
    structs(FORGOTTEN_TOPIC).since(7),
    text().since(11), // rack
];
const FETCH_TOPIC: &[Field] = &[text().until(12), fixed(UUID).since(13), structs(FETCH_PARTITION)];
const FETCH_PARTITION: &[Field] = &[
    fixed(INT32),               // partition
    fixed(INT32).since(9),      // current leader epoch
    fixed(INT64),               // offset
    fixed(INT32).since(12),     // last fetched epoch
    fixed(INT64).since(5),      // log start offset
    fixed(INT32),               // maximum bytes
    tagged(0, UUID).since(17),  // a follower's directory
    tagged(1, INT64).since(18), // its high watermark
];
const FORGOTTEN_TOPIC: &[Field] = &[text().until(12), fixed(UUID).since(13), fixeds(INT32)];

pub(super) const LIST_OFFSETS: &[Field] = &[
    fixed(INT32),         // replica id
    fixed(INT8).since(2), // isolation level
    structs(LIST_OFFSETS_TOPIC),
    fixed(INT32).since(10), // timeout
];
const LIST_OFFSETS_TOPIC: &[Field] = &[text(), structs(LIST_OFFSETS_PARTITION)];
const LIST_OFFSETS_PARTITION: &[Field] = &[
    fixed(INT32),          // partition
    fixed(INT32).since(4), // current leader epoch
    fixed(INT64),          // timestamp
];

pub(super) const METADATA: &[Field] = &[
    structs(METADATA_TOPIC),
    fixed(BOOL).since(4),           // allow auto-creation
    fixed(BOOL).since(8).until(10), // include the cluster's authorised operations
    fixed(BOOL).since(8),           // include the topics' authorised operations
];
const METADATA_TOPIC: &[Field] = &[fixed(UUID).since(10), text()];

pub(super) const OFFSET_COMMIT: &[Field] = &[
    text(),                // group
    fixed(INT32),          // generation
    text(),                // member
    text().since(7),       // group instance
    fixed(INT64).until(4), // retention time
    structs(OFFSET_COMMIT_TOPIC),
];
const OFFSET_COMMIT_TOPIC: &[Field] = &[text().until(9), fixed(UUID).since(10), structs(OFFSET_COMMIT_PARTITION)];
const OFFSET_COMMIT_PARTITION: &[Field] = &[
    fixed(INT32),          // partition
    fixed(INT64),          // offset
    fixed(INT32).since(6), // leader epoch
    text(),                // metadata
];

pub(super) const OFFSET_FETCH: &[Field] = &[
    text().until(7), // group
    structs(OFFSET_FETCH_TOPIC).until(7),
    structs(OFFSET_FETCH_GROUP).since(8),
    fixed(BOOL).since(7), // require stable
];
const OFFSET_FETCH_TOPIC: &[Field] = &[text().until(9), fixed(UUID).since(10), fixeds(INT32)];
const OFFSET_FETCH_GROUP: &[Field] = &[
    text(),                // group
    text().since(9),       // member
    fixed(INT32).since(9), // its epoch
    structs(OFFSET_FETCH_TOPIC),
];

pub(super) const FIND_COORDINATOR: &[Field] = &[
    text().until(3),      // key
    fixed(INT8).since(1), // kind of key
    texts().since(4),     // keys
];

pub(super) const JOIN_GROUP: &[Field] = &[
    text(),                // group
    fixed(INT32),          // session timeout
    fixed(INT32).since(1), // rebalance timeout
    text(),                // member
    text().since(5),       // group instance
    text(),                // protocol type
    structs(JOIN_GROUP_PROTOCOL),
    text().since(8), // reason
];
const JOIN_GROUP_PROTOCOL: &[Field] = &[text(), blob()];

pub(super) const HEARTBEAT: &[Field] = &[
    text(),          // group
    fixed(INT32),    // generation
    text(),          // member
    text().since(3), // group instance
];

pub(super) const LEAVE_GROUP: &[Field] = &[
    text(),          // group
    text().until(2), // member
    structs(LEAVE_GROUP_MEMBER).since(3),
];
const LEAVE_GROUP_MEMBER: &[Field] = &[
    text(),          // member
    text(),          // group instance
    text().since(5), // reason
];

pub(super) const SYNC_GROUP: &[Field] = &[
    text(),          // group
    fixed(INT32),    // generation
    text(),          // member
    text().since(3), // group instance
    text().since(5), // protocol type
    text().since(5), // protocol
    structs(SYNC_GROUP_ASSIGNMENT),
];
const SYNC_GROUP_ASSIGNMENT: &[Field] = &[text(), blob()];

pub(super) const DESCRIBE_GROUPS: &[Field] = &[
    texts(),
    fixed(BOOL).since(3), // include authorised operations
];

pub(super) const LIST_GROUPS: &[Field] = &[
    texts().since(4), // states
    texts().since(5), // types
];

pub(super) const SASL_HANDSHAKE: &[Field] = &[text()];

pub(super) const API_VERSIONS: &[Field] = &[
    text().since(3),       // client software
    text().since(3),       // its version
    text().since(5),       // cluster id
    fixed(INT32).since(5), // node id
];

pub(super) const CREATE_TOPICS: &[Field] = &[
    structs(CREATABLE_TOPIC),
    fixed(INT32), // timeout
    fixed(BOOL),  // validate only
];
const CREATABLE_TOPIC: &[Field] = &[
    text(),
    fixed(INT32), // partitions
    fixed(INT16), // replication factor
    structs(CREATABLE_ASSIGNMENT),
    structs(CREATABLE_CONFIG),
];
const CREATABLE_ASSIGNMENT: &[Field] = &[fixed(INT32), fixeds(INT32)];
const CREATABLE_CONFIG: &[Field] = &[text(), text()];

pub(super) const DELETE_TOPICS: &[Field] = &[
    structs(DELETABLE_TOPIC).since(6),
    texts().until(5),
    fixed(INT32), // timeout
];
const DELETABLE_TOPIC: &[Field] = &[text(), fixed(UUID)];

pub(super) const DELETE_RECORDS: &[Field] = &[
    structs(DELETE_RECORDS_TOPIC),
    fixed(INT32), // timeout
];
const DELETE_RECORDS_TOPIC: &[Field] = &[text(), structs(DELETE_RECORDS_PARTITION)];
const DELETE_RECORDS_PARTITION: &[Field] = &[
    fixed(INT32), // partition
    fixed(INT64), // offset
];

pub(super) const INIT_PRODUCER_ID: &[Field] = &[
    text(),                // transactional id
    fixed(INT32),          // transaction timeout
    fixed(INT64).since(3), // producer id
    fixed(INT16).since(3), // producer epoch
];

pub(super) const OFFSET_FOR_LEADER_EPOCH: &[Field] = &[
    fixed(INT32).since(3), // replica id
    structs(LEADER_EPOCH_TOPIC),
];
const LEADER_EPOCH_TOPIC: &[Field] = &[text(), structs(LEADER_EPOCH_PARTITION)];
const LEADER_EPOCH_PARTITION: &[Field] = &[
    fixed(INT32), // partition
    fixed(INT32), // current leader epoch
    fixed(INT32), // leader epoch
];

pub(super) const DESCRIBE_CONFIGS: &[Field] = &[
    structs(CONFIG_RESOURCE),
    fixed(BOOL),          // include synonyms
    fixed(BOOL).since(3), // include documentation
];
const CONFIG_RESOURCE: &[Field] = &[fixed(INT8), text(), texts()];

pub(super) const ALTER_CONFIGS: &[Field] = &[
    structs(ALTERED_RESOURCE),
    fixed(BOOL), // validate only
];
const ALTERED_RESOURCE: &[Field] = &[fixed(INT8), text(), structs(ALTERED_CONFIG)];
const ALTERED_CONFIG: &[Field] = &[text(), text()];

pub(super) const INCREMENTAL_ALTER_CONFIGS: &[Field] = &[
    structs(CHANGED_RESOURCE),
    fixed(BOOL), // validate only
];
const CHANGED_RESOURCE: &[Field] = &[fixed(INT8), text(), structs(CHANGED_CONFIG)];
const CHANGED_CONFIG: &[Field] = &[
    text(),
    fixed(INT8), // how it changes
    text(),
];

pub(super) const DESCRIBE_ACLS: &[Field] = ACL_FILTER;
pub(super) const DELETE_ACLS: &[Field] = &[structs(ACL_FILTER)];
const ACL_FILTER: &[Field] = &[
    fixed(INT8), // kind of resource
    text(),      // its name
    fixed(INT8), // kind of pattern
    text(),      // principal
    text(),      // host
    fixed(INT8), // operation
    fixed(INT8), // allowed or denied
];
pub(super) const CREATE_ACLS: &[Field] = &[structs(ACL_FILTER)];

pub(super) const DESCRIBE_LOG_DIRS: &[Field] = &[structs(LOG_DIRS_TOPIC)];
const LOG_DIRS_TOPIC: &[Field] = &[text(), fixeds(INT32)];

pub(super) const SASL_AUTHENTICATE: &[Field] = &[blob()];

pub(super) const CREATE_PARTITIONS: &[Field] = &[
    structs(PARTITIONS_TOPIC),
    fixed(INT32), // timeout
    fixed(BOOL),  // validate only
];
const PARTITIONS_TOPIC: &[Field] = &[
    text(),
    fixed(INT32), // how many in all
    structs(PARTITIONS_ASSIGNMENT),
];
const PARTITIONS_ASSIGNMENT: &[Field] = &[fixeds(INT32)];

pub(super) const DELETE_GROUPS: &[Field] = &[texts()];

pub(super) const ALTER_PARTITION_REASSIGNMENTS: &[Field] = &[
    fixed(INT32),         // timeout
    fixed(BOOL).since(1), // whether the replication factor may change
    structs(REASSIGNED_TOPIC),
];
const REASSIGNED_TOPIC: &[Field] = &[text(), structs(REASSIGNED_PARTITION)];
const REASSIGNED_PARTITION: &[Field] = &[fixed(INT32), fixeds(INT32)];

pub(super) const LIST_PARTITION_REASSIGNMENTS: &[Field] = &[
    fixed(INT32), // timeout
    structs(LISTED_TOPIC),
];
const LISTED_TOPIC: &[Field] = &[text(), fixeds(INT32)];

pub(super) const OFFSET_DELETE: &[Field] = &[
    text(), // group
    structs(OFFSET_DELETE_TOPIC),
];
const OFFSET_DELETE_TOPIC: &[Field] = &[text(), structs(OFFSET_DELETE_PARTITION)];
const OFFSET_DELETE_PARTITION: &[Field] = &[fixed(INT32)];

pub(super) const DESCRIBE_CLIENT_QUOTAS: &[Field] = &[
    structs(QUOTA_COMPONENT),
    fixed(BOOL), // strict
];
const QUOTA_COMPONENT: &[Field] = &[
    text(),
    fixed(INT8), // how it is to match
    text(),      // what it is to match
];

pub(super) const ALTER_CLIENT_QUOTAS: &[Field] = &[
    structs(QUOTA_ENTRY),
    fixed(BOOL), // validate only
];
const QUOTA_ENTRY: &[Field] = &[structs(QUOTA_ENTITY), structs(QUOTA_OP)];
const QUOTA_ENTITY: &[Field] = &[text(), text()];
const QUOTA_OP: &[Field] = &[
    text(),
    fixed(INT64), // the value, a double
    fixed(BOOL),  // whether it goes
];

pub(super) const DESCRIBE_USER_SCRAM_CREDENTIALS: &[Field] = &[structs(USER_NAME)];
const USER_NAME: &[Field] = &[text()];

pub(super) const ALTER_USER_SCRAM_CREDENTIALS: &[Field] = &[structs(SCRAM_DELETION), structs(SCRAM_UPSERTION)];
const SCRAM_DELETION: &[Field] = &[text(), fixed(INT8)];
const SCRAM_UPSERTION: &[Field] = &[
    text(),
    fixed(INT8),  // mechanism
    fixed(INT32), // iterations
    blob(),       // salt
    blob(),       // salted password
];

pub(super) const DESCRIBE_CLUSTER: &[Field] = &[
    fixed(BOOL),          // include authorised operations
    fixed(INT8).since(1), // kind of endpoint
    fixed(BOOL).since(2), // include fenced brokers
];

const TOPIC_PARTITIONS: &[Field] = &[text(), fixeds(INT32)];
const PRODUCER_ID_AND_EPOCH: Field = fixed(INT64 + INT16);

pub(super) const ADD_PARTITIONS_TO_TXN: &[Field] = &[
    structs(ADDED_TO_TXN).since(4),
    text().until(3), // transactional id
    PRODUCER_ID_AND_EPOCH.until(3),
    structs(TOPIC_PARTITIONS).until(3),
];
const ADDED_TO_TXN: &[Field] = &[
    text(), // transactional id
    PRODUCER_ID_AND_EPOCH,
    fixed(BOOL), // verify only
    structs(TOPIC_PARTITIONS),
];

pub(super) const ADD_OFFSETS_TO_TXN: &[Field] = &[text(), PRODUCER_ID_AND_EPOCH, text()];

pub(super) const END_TXN: &[Field] = &[text(), PRODUCER_ID_AND_EPOCH, fixed(BOOL)];

pub(super) const WRITE_TXN_MARKERS: &[Field] = &[structs(TXN_MARKER)];
const TXN_MARKER: &[Field] = &[
    PRODUCER_ID_AND_EPOCH,
    fixed(BOOL), // commit
    structs(TOPIC_PARTITIONS),
    fixed(INT32),         // coordinator epoch
    fixed(INT8).since(2), // version of the transaction protocol
];

pub(super) const TXN_OFFSET_COMMIT: &[Field] = &[
    text(), // transactional id
    text(), // group
    PRODUCER_ID_AND_EPOCH,
    fixed(INT32).since(3), // generation
    text().since(3),       // member
    text().since(3),       // group instance
    structs(TXN_OFFSET_TOPIC),
];
const TXN_OFFSET_TOPIC: &[Field] = &[text().until(5), fixed(UUID).since(6), structs(TXN_OFFSET_PARTITION)];
const TXN_OFFSET_PARTITION: &[Field] = &[
    fixed(INT32),          // partition
    fixed(INT64),          // offset
    fixed(INT32).since(2), // leader epoch
    text(),                // metadata
];

pub(super) const ALTER_REPLICA_LOG_DIRS: &[Field] = &[structs(LOG_DIR)];
const LOG_DIR: &[Field] = &[text(), structs(TOPIC_PARTITIONS)];

pub(super) const ELECT_LEADERS: &[Field] = &[
    fixed(INT8).since(1), // kind of election
    structs(TOPIC_PARTITIONS),
    fixed(INT32), // timeout
];

pub(super) const DESCRIBE_QUORUM: &[Field] = &[structs(QUORUM_TOPIC)];
const QUORUM_TOPIC: &[Field] = &[text(), structs(QUORUM_PARTITION)];
const QUORUM_PARTITION: &[Field] = &[fixed(INT32)];

pub(super) const DESCRIBE_PRODUCERS: &[Field] = &[structs(TOPIC_PARTITIONS)];

pub(super) const DESCRIBE_TRANSACTIONS: &[Field] = &[texts()];

pub(super) const LIST_TRANSACTIONS: &[Field] = &[
    texts(),               // states
    fixeds(INT64),         // producer ids
    fixed(INT64).since(1), // duration
    pattern().since(2),
];

pub(super) const CONSUMER_GROUP_HEARTBEAT: &[Field] = &[
    text(),       // group
    text(),       // member
    fixed(INT32), // its epoch
    text(),       // group instance
    text(),       // rack
    fixed(INT32), // rebalance timeout
    texts(),      // topics
    pattern().since(1),
    text(), // assignor
    structs(OWNED_PARTITIONS),
];
const OWNED_PARTITIONS: &[Field] = &[fixed(UUID), fixeds(INT32)];

pub(super) const CONSUMER_GROUP_DESCRIBE: &[Field] = &[
    texts(),
    fixed(BOOL), // include authorised operations
];

pub(super) const DESCRIBE_DELEGATION_TOKEN: &[Field] = &[structs(TOKEN_OWNER)];
const TOKEN_OWNER: &[Field] = &[text(), text()];

pub(super) const UPDATE_FEATURES: &[Field] = &[
    fixed(INT32), // timeout
    structs(FEATURE_UPDATE),
    fixed(BOOL).since(1), // validate only
];
const FEATURE_UPDATE: &[Field] = &[
    text(),
    fixed(INT16), // level
    fixed(INT8),  // whether it may be lower
];

pub(super) const LIST_CONFIG_RESOURCES: &[Field] = &[fixeds(INT8).since(1)];

pub(super) const DESCRIBE_TOPIC_PARTITIONS: &[Field] = &[
    structs(DESCRIBED_TOPIC),
    fixed(INT32), // most partitions
    optional(CURSOR),
];
const DESCRIBED_TOPIC: &[Field] = &[text()];
const CURSOR: &[Field] = &[text(), fixed(INT32)];

pub(super) const SHARE_GROUP_HEARTBEAT: &[Field] = &[
    text(),       // group
    text(),       // member
    fixed(INT32), // its epoch
    text(),       // rack
    texts(),      // topics
];

pub(super) const SHARE_FETCH: &[Field] = &[
    text(),               // group
    text(),               // member
    fixed(INT32),         // session epoch
    fixed(INT32),         // maximum wait
    fixed(INT32),         // minimum bytes
    fixed(INT32),         // maximum bytes
    fixed(INT32),         // maximum records
    fixed(INT32),         // batch size
    fixed(INT8).since(2), // acquire mode
    fixed(BOOL).since(2), // renews locks
    structs(ACKNOWLEDGED_TOPIC),
    structs(OWNED_PARTITIONS), // forgotten
];

pub(super) const SHARE_ACKNOWLEDGE: &[Field] = &[
    text(),               // group
    text(),               // member
    fixed(INT32),         // session epoch
    fixed(BOOL).since(2), // renews locks
    structs(ACKNOWLEDGED_TOPIC),
];
const ACKNOWLEDGED_TOPIC: &[Field] = &[fixed(UUID), structs(ACKNOWLEDGED_PARTITION)];
const ACKNOWLEDGED_PARTITION: &[Field] = &[fixed(INT32), structs(ACKNOWLEDGEMENTS)];
const ACKNOWLEDGEMENTS: &[Field] = &[
    fixed(INT64), // first offset
    fixed(INT64), // last offset
    fixeds(INT8), // types
];

pub(super) const DESCRIBE_SHARE_GROUP_OFFSETS: &[Field] = &[structs(SHARE_GROUP_PARTITIONS)];
const SHARE_GROUP_PARTITIONS: &[Field] = &[text(), structs(TOPIC_PARTITIONS)];

pub(super) const ALTER_SHARE_GROUP_OFFSETS: &[Field] = &[text(), structs(SHARE_START_TOPIC)];
const SHARE_START_TOPIC: &[Field] = &[text(), structs(SHARE_START)];
const SHARE_START: &[Field] = &[fixed(INT32), fixed(INT64)];

pub(super) const DELETE_SHARE_GROUP_OFFSETS: &[Field] = &[text(), structs(DESCRIBED_TOPIC)];

/// A classic consumer's subscription in JoinGroup, up to version 1.
pub(super) const CONSUMER_SUBSCRIPTION: &[Field] = &[
    texts(),                            // topics
    blob(),                             // the assignor's own data
    structs(TOPIC_PARTITIONS).since(1), // what it owns
];

/// A classic consumer's assignment from the group leader.
pub(super) const CONSUMER_ASSIGNMENT: &[Field] = &[structs(TOPIC_PARTITIONS), blob()];
