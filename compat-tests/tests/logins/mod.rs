//! Tests logins with a company's own identity provider and certificates.

mod certificates;
mod clients;
pub mod company;
mod page;
mod peer;
mod proxied;
mod tokens;
