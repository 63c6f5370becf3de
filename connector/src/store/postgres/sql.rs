//! This module has every SQL statement of the PostgreSQL store.
//!
//! Each statement is a transaction of its own and leaves no state in its session, so a connection pooler may run the
//! next statement on another connection.

/// Creating a table concurrently would fail, so an advisory lock (with an arbitrary number) serialises it. Statements
/// that are sent together run as one transaction.
pub const MAKE_PAYLOADS: &str = "
SELECT pg_advisory_xact_lock(8730914752);
CREATE TABLE IF NOT EXISTS waybill_payloads (
    node       integer     NOT NULL,
    box        text        NOT NULL,
    commitment bytea       NOT NULL,
    salt       bytea       NOT NULL,
    batch      bytea       NOT NULL,
    kept_at    timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (node, box, commitment)
);
COMMENT ON TABLE waybill_payloads IS 'Record batches that Waybill keeps for this organisation. Waybill removes them when their topics'' retention says so.';
COMMENT ON COLUMN waybill_payloads.node IS 'The number of the node or connector that keeps it';
COMMENT ON COLUMN waybill_payloads.box IS 'outbox: sent by this organisation; inbox: received from another one; fence: not a batch';
COMMENT ON COLUMN waybill_payloads.commitment IS 'By what the ledger knows it: SHA-256 over batch and salt';
COMMENT ON COLUMN waybill_payloads.batch IS 'The record batch, as Kafka''s clients make it';
";

/// Creates the table of labels. They have their own table because a new column would need an index, and building that
/// index would read every payload's row.
pub const MAKE_LABELS: &str = "
SELECT pg_advisory_xact_lock(8730914752);
CREATE TABLE IF NOT EXISTS waybill_labels (
    node       integer NOT NULL,
    box        text    NOT NULL,
    commitment bytea   NOT NULL,
    label      bytea   NOT NULL,
    PRIMARY KEY (node, box, commitment),
    UNIQUE (node, box, label, commitment),
    FOREIGN KEY (node, box, commitment) REFERENCES waybill_payloads ON UPDATE CASCADE ON DELETE CASCADE
);
COMMENT ON TABLE waybill_labels IS 'The partition and origin of each row of waybill_payloads';
";

pub const HAS_TABLES: &str =
    "SELECT to_regclass('waybill_payloads') IS NOT NULL, to_regclass('waybill_labels') IS NOT NULL";

pub const MAY_USE_LABELS: &str = "
SELECT bool_and(has_table_privilege('waybill_labels', privilege)) FROM unnest(ARRAY['SELECT', 'INSERT', 'UPDATE']) privilege";

/// Makes the statement's commit durable. Stricter settings, which also wait for replicas, are left alone.
macro_rules! durably {
    () => {
        "CASE WHEN current_setting('synchronous_commit') = 'off' THEN set_config('synchronous_commit', 'on', true) END"
    };
}

/// Replaces the token that writes must present. It waits for running writes, and later writes with an old token store
/// nothing.
pub const FENCE: &str = concat!(
    "INSERT INTO waybill_payloads (node, box, commitment, salt, batch) VALUES ($1, 'fence', $2, $3, '')
     ON CONFLICT (node, box, commitment) DO UPDATE SET salt = excluded.salt RETURNING ",
    durably!()
);

macro_rules! keep {
    ($more:literal) => {
        concat!(
            "WITH fence AS (SELECT ",
            durably!(),
            " FROM waybill_payloads WHERE node = $1 AND box = 'fence' AND commitment = $3 AND salt = $4 FOR SHARE)",
            $more,
            " INSERT INTO waybill_payloads (node, box, commitment, salt, batch)
              SELECT $1, $2, given.* FROM fence, unnest($5, $6, $7) given
              ON CONFLICT (node, box, commitment) DO UPDATE SET salt = excluded.salt, batch = excluded.batch
              RETURNING octet_length(batch), xmax = 0"
        )
    };
}

pub const KEEP: &str = keep!(
    ", labelled AS (
        INSERT INTO waybill_labels (node, box, commitment, label)
        SELECT $1, $2, given.* FROM fence, unnest($5, $8) given (commitment, label) WHERE label IS NOT NULL
        ON CONFLICT (node, box, commitment) DO UPDATE SET label = excluded.label
    )"
);

pub const KEEP_UNLABELLED: &str = keep!("");

pub const READ: &str =
    "SELECT commitment, salt, batch FROM waybill_payloads WHERE node = $1 AND box = $2 AND commitment = ANY($3)";

pub const READ_SALT: &str = "SELECT salt FROM waybill_payloads WHERE node = $1 AND box = $2 AND commitment = $3";

pub const FIND: &str = "SELECT commitment FROM waybill_payloads WHERE node = $1 AND box = $2 AND commitment = ANY($3)";

pub const FIND_LABELLED: &str =
    "SELECT commitment FROM waybill_labels WHERE node = $1 AND box = $2 AND commitment = ANY($3)";

pub const LIST: &str = "
SELECT label || commitment FROM waybill_labels
WHERE node = $1 AND box = $2 AND (label, commitment) > ($3, $4) AND label < $5 ORDER BY label, commitment LIMIT $6";

/// `octet_length` reads a value's header, and not the value.
pub const PAGE: &str = "
SELECT commitment, octet_length(batch) FROM waybill_payloads
WHERE node = $1 AND box = $2 AND commitment > $3 ORDER BY commitment LIMIT $4";

pub const REMOVE: &str = concat!(
    "WITH removed AS (
        DELETE FROM waybill_payloads WHERE node = $1 AND box = $2 AND commitment = ANY($3) RETURNING octet_length(batch) AS bytes
    ) SELECT count(*), coalesce(sum(bytes), 0)::bigint, ",
    durably!(),
    " FROM removed"
);

/// Returns the key of each fence under a node's number, and whether it has a token.
pub const FENCES: &str = "SELECT commitment, salt <> '' FROM waybill_payloads WHERE node = $1 AND box = 'fence'";

/// Takes a dismissed node's token away. Like [`FENCE`], it waits for that node's running writes.
pub const SHUT_OUT: &str = concat!(
    "UPDATE waybill_payloads SET salt = '' WHERE node = $1 AND box = 'fence' AND commitment = $2 RETURNING ",
    durably!()
);

pub const PAGE_WITH_LABELS: &str = "
SELECT commitment, (SELECT label FROM waybill_labels WHERE node = $1 AND box = $2 AND commitment = stored.commitment)
FROM waybill_payloads stored WHERE node = $1 AND box = $2 AND commitment > $3 ORDER BY commitment LIMIT $4";

pub const PAGE_WITHOUT_LABELS: &str = "
SELECT commitment, NULL::bytea FROM waybill_payloads
WHERE node = $1 AND box = $2 AND commitment > $3 ORDER BY commitment LIMIT $4";

/// Gives rows of node `$3` to node `$1`, or deletes them if that node has the same payloads. Labels follow through
/// their foreign key. The rows are locked in order, so that two adopters cannot deadlock, and the second skips the rows
/// that the first has taken.
pub const MOVE: &str = concat!(
    "WITH locked AS (
        SELECT commitment, EXISTS (
            SELECT FROM waybill_payloads WHERE node = $1 AND box = $2 AND commitment = theirs.commitment
        ) AS is_here
        FROM waybill_payloads theirs WHERE node = $3 AND box = $2 AND commitment = ANY($4) ORDER BY commitment FOR UPDATE
    ), deleted AS (
        DELETE FROM waybill_payloads WHERE node = $3 AND box = $2
        AND commitment = ANY(ARRAY(SELECT commitment FROM locked WHERE is_here))
    ), moved AS (
        UPDATE waybill_payloads SET node = $1 WHERE node = $3 AND box = $2
        AND commitment = ANY(ARRAY(SELECT commitment FROM locked WHERE NOT is_here))
        RETURNING octet_length(batch) AS bytes
    ) SELECT count(*), coalesce(sum(bytes), 0)::bigint, ",
    durably!(),
    " FROM moved"
);

/// Returns whether this user may vacuum the table, how often the table and its TOAST table have been vacuumed, and the
/// id of the next transaction. The permission is checked because `VACUUM` only warns if the user lacks it.
pub const VACUUMS: &str = "
SELECT pg_has_role(relowner, 'USAGE')
       OR pg_has_role((SELECT datdba FROM pg_database WHERE datname = current_database()), 'USAGE')
       OR CASE WHEN current_setting('server_version_num')::integer >= 170000 THEN has_table_privilege(oid, 'MAINTAIN') ELSE false END,
       pg_stat_get_vacuum_count(oid) + pg_stat_get_autovacuum_count(oid),
       pg_stat_get_vacuum_count(reltoastrelid) + pg_stat_get_autovacuum_count(reltoastrelid),
       txid_snapshot_xmax(txid_current_snapshot())
FROM pg_class WHERE oid = 'waybill_payloads'::regclass";

/// Returns whether any snapshot may still see rows that were deleted before transaction `$1`. `VACUUM` keeps such rows.
/// If `$2` is true, running vacuums count too, because they also keep the rows.
pub const HAS_OLDER_SNAPSHOTS: &str = "
SELECT EXISTS (
    SELECT FROM (
        SELECT unnest(ARRAY[backend_xmin, backend_xid]) FROM pg_stat_activity
        WHERE (datname IS NULL OR datname = current_database()) AND ($2 OR pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum))
        UNION ALL SELECT xmin FROM pg_replication_slots
        UNION ALL SELECT transaction FROM pg_prepared_xacts WHERE database = current_database()
    ) held (oldest)
    WHERE age(oldest) > age(($1 % 4294967296)::text::xid)
)";

pub const VACUUM: &str = "VACUUM waybill_payloads";

/// Fails, as any write would, on a server that is read-only.
pub const PROBE: &str = "DELETE FROM waybill_payloads WHERE false";
