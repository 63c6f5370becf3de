//! What Kafka's logins have that needs neither a key nor a user.

pub mod bearer;
pub mod principal_rules;
