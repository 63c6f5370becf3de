//! The operator's orders that both the HTTP port and the web page take.
//!
//! Nothing here knows HTTP, or asks who gives the order: each caller checks that first.

mod access;
mod error;

pub use access::AccessChange;
pub(crate) use access::{change_access, describe, verb};
pub(crate) use error::AccessError;
