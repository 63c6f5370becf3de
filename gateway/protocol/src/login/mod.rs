//! Implements the parts of Kafka's logins that need no access to keys or users.

pub mod bearer;
pub mod principal_rules;
