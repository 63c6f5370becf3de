//! This module defines every limit of a connector, with its default.

use crate::store::choice::Choice;
use crate::store::disk::DiskOptions;
use std::time::Duration;

/// A connector's settings.
#[derive(Clone, Debug)]
pub struct Options {
    /// The largest canonical batch that is stored or pulled.
    pub batch_bytes_limit: usize,
    /// The size in bytes of the cache of recent payloads. The outbox and the inbox each have a cache of this size, and
    /// the same amount again, up to 16 MiB, for reading ahead.
    pub cache_bytes_limit: usize,
    /// Where payloads are stored.
    pub store: Choice,
    /// The disk stores.
    pub disk: DiskOptions,
    /// Limits on serving other connectors.
    pub serve: ServeOptions,
    /// Limits on pulling from other connectors.
    pub pull: PullOptions,
    /// Reporting evidence to the ledger.
    pub evidence: EvidenceOptions,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            // This is more than fits in a Kafka request, even after sealing.
            batch_bytes_limit: 101 << 20,
            cache_bytes_limit: 16 << 20,
            store: Choice::default(),
            disk: DiskOptions::default(),
            serve: ServeOptions::default(),
            pull: PullOptions::default(),
            evidence: EvidenceOptions::default(),
        }
    }
}

/// Limits on serving other connectors.
#[derive(Clone, Debug)]
pub struct ServeOptions {
    /// Concurrent TLS handshakes on the connector's own port. This is the only resource that unauthenticated peers can
    /// use up.
    pub handshakes_limit: usize,
    /// Total open connections.
    pub connections_limit: usize,
    /// Open connections of one organisation.
    pub connections_per_org_limit: usize,
    /// Concurrent requests per organisation.
    pub pulls_per_org_limit: usize,
    /// Payload bytes in memory for responses to one organisation. A larger payload is let through on its own.
    pub in_flight_bytes_per_org_limit: usize,
    /// The most payload bytes in memory for handovers from our own gateways. Copies from our other connectors have a
    /// separate allowance of the same size. A larger request is let through on its own.
    pub handed_over_bytes_limit: usize,
    /// Batches in one request.
    pub batches_per_request_limit: usize,
    /// Bytes of one request's head (HTTP request line and headers).
    pub head_bytes_limit: usize,
    /// Headers of one request.
    pub headers_limit: usize,
    /// The time allowed from a connection's first byte to the end of its handshake.
    pub handshake_timeout: Duration,
    /// The time allowed from a request's first byte to the end of its body. It is also how long a connection may be
    /// idle.
    pub request_timeout: Duration,
    /// How long a receiver may take to accept one chunk.
    pub chunk_timeout: Duration,
    /// Payloads are handed to HTTP in pieces of this size at most.
    pub chunk_bytes: usize,
    /// The largest accepted difference between a receiver's clock and ours. It only keeps the times in the evidence
    /// plausible. It is not the defence against replay: a request is accepted only on a connection from its signer.
    pub clock_skew_limit: Duration,
}

impl Default for ServeOptions {
    fn default() -> Self {
        ServeOptions {
            handshakes_limit: 64,
            connections_limit: 512,
            connections_per_org_limit: 32,
            pulls_per_org_limit: 16,
            in_flight_bytes_per_org_limit: 32 << 20,
            handed_over_bytes_limit: 64 << 20,
            batches_per_request_limit: 4096,
            head_bytes_limit: 16 << 10,
            headers_limit: 32,
            handshake_timeout: Duration::from_secs(10),
            request_timeout: Duration::from_secs(60),
            chunk_timeout: Duration::from_secs(30),
            chunk_bytes: 256 << 10,
            // Two clocks that are each five minutes off in opposite directions, plus a margin.
            clock_skew_limit: Duration::from_secs(900),
        }
    }
}

/// Limits on pulling from other connectors.
#[derive(Clone, Debug)]
pub struct PullOptions {
    /// Concurrent requests to one connector, each on its own connection.
    pub requests_per_peer_limit: usize,
    /// Payload bytes in flight from one connector, so that no partner takes the whole allowance.
    pub in_flight_bytes_per_peer_limit: usize,
    /// Total payload bytes in flight. A larger payload is pulled on its own.
    pub in_flight_bytes_limit: usize,
    /// Payload bytes that one request asks for, unless its first batch alone is larger.
    pub request_bytes_limit: usize,
    /// Batches that one request asks for.
    pub batches_per_request_limit: usize,
    /// The time allowed for connecting. The handshake is allowed the same time again.
    pub connect_timeout: Duration,
    /// How long a connector may stall during a response.
    pub silence_timeout: Duration,
    /// The first pause before a retry; it doubles, with jitter.
    pub backoff_first: Duration,
    /// The longest pause before a retry.
    pub backoff_max: Duration,
    /// How long an on-demand pull is tried, unless the caller sets an earlier deadline.
    pub deadline: Duration,
    /// How long a batch is offered to an unavailable connector of ours before the client gets an error.
    pub handover_deadline: Duration,
    /// A rate limit across all pulls. Unlimited by default.
    pub bytes_per_second_limit: Option<u64>,
}

impl Default for PullOptions {
    fn default() -> Self {
        PullOptions {
            requests_per_peer_limit: 4,
            in_flight_bytes_per_peer_limit: 32 << 20,
            in_flight_bytes_limit: 64 << 20,
            request_bytes_limit: 8 << 20,
            batches_per_request_limit: 1024,
            connect_timeout: Duration::from_secs(5),
            silence_timeout: Duration::from_secs(10),
            backoff_first: Duration::from_millis(20),
            backoff_max: Duration::from_secs(2),
            deadline: Duration::from_secs(30),
            handover_deadline: Duration::from_secs(10),
            bytes_per_second_limit: None,
        }
    }
}

/// Settings for reporting evidence to the ledger.
#[derive(Clone, Debug)]
pub struct EvidenceOptions {
    /// How long a report waits for more events.
    pub linger: Duration,
    /// Events in one report.
    pub batch_limit: usize,
    /// Events queued for reporting. When the queue is full, senders block.
    pub queue_limit: usize,
}

impl Default for EvidenceOptions {
    fn default() -> Self {
        EvidenceOptions { linger: Duration::from_millis(200), batch_limit: 4096, queue_limit: 4096 }
    }
}
