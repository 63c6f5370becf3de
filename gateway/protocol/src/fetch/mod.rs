//! Fetch responses, which are written without copying a batch, and the sessions that shorten them.

pub mod aborted;
pub mod encode;
mod session;

pub use session::FetchSession;
