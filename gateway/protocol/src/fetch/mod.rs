//! Encodes Fetch responses without copying their batches, and keeps the fetch sessions that shorten them.

pub mod aborted;
pub mod encode;
mod session;

pub use session::FetchSession;
