//! Describes where a client connects to an organisation, and which credentials it presents.

use serde_json::{Value, json};

use crate::matrix::shared::Partners;

/// A listener, with what it demands.
#[derive(Clone, Debug)]
pub struct Door {
    bootstrap: String,
    security: Option<Value>,
}

impl Door {
    /// The plain listener, which asks nobody.
    pub fn plain(partners: &Partners, organisation: &str) -> Self {
        Self { bootstrap: partners.kafka(organisation).to_owned(), security: None }
    }

    /// A listener with TLS, log-in, or both.
    pub fn secured(partners: &Partners, organisation: &str, protocol: &str, log_in: Option<&LogIn<'_>>) -> Self {
        let secured = partners.secured(organisation);
        let mut security = json!({"protocol": protocol});
        if protocol.ends_with("SSL") {
            security["ca"] = json!(secured.ca);
        }
        if let Some(LogIn { mechanism, username, password }) = log_in {
            security["mechanism"] = json!(mechanism);
            security["username"] = json!(username);
            security["password"] = json!(password);
        }
        Self { bootstrap: secured.listener(protocol).to_owned(), security: Some(security) }
    }

    /// A task for a client that comes in here.
    pub fn task(&self, mut fields: Value) -> Value {
        fields["bootstrap"] = json!(self.bootstrap);
        if let Some(security) = &self.security {
            fields["security"] = security.clone();
        }
        fields
    }
}

/// Who a client says it is.
#[derive(Clone, Copy, Debug)]
pub struct LogIn<'a> {
    pub mechanism: &'a str,
    pub username: &'a str,
    pub password: &'a str,
}
