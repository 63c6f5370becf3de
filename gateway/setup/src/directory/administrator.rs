//! Creates a node's first user, the administrator.
//!
//! Users are stored on the organisation's ledger, which only a running node can write, but a secured node accepts no
//! client without a login. `waybill secure` therefore leaves a note in the node's directory, which the node applies
//! once and then removes.

use super::{NodeDir, Secrecy, SetupError, failed};
use crate::config::ADMINISTRATOR_FILES;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use waybill_broker::access::Session;
use waybill_broker::broker::Broker;
use waybill_kafka::api::direct::{AdminChange, apply};
use waybill_node::listener::Address;
use waybill_protocol::properties;
use waybill_storage::text_file;
use waybill_tasks::{Backoff, BoxFuture};

/// The name of the note's file, which lies beside the configuration.
pub(super) const PENDING: &str = "admin.pending";

/// How the administrator logs in.
pub(super) const MECHANISM: &str = "SCRAM-SHA-512";

/// A user's name and password.
#[derive(Clone, serde::Serialize, serde::Deserialize, derive_more::Debug)]
#[debug("Login({user}, password not shown)")]
pub struct Login {
    /// The user's name, without the prefix `User:`.
    pub user: String,
    /// The password, in the clear.
    pub password: String,
}

/// What a client needs to reach a secured node.
#[derive(Clone, Debug)]
pub struct ClientProperties {
    /// The address of the node's SASL_SSL listener.
    pub server: Address,
    /// The CA to trust, unless the system's will do.
    pub ca: Option<PathBuf>,
}

impl ClientProperties {
    /// Formats the properties for librdkafka, kcat and Waybill's commands, which read values without escapes.
    pub fn for_librdkafka(&self, Login { user, password }: &Login) -> String {
        let ca = self.ca.iter().map(|ca| format!("ssl.ca.location={}\n", ca.display()));
        format!("{}{}sasl.username={user}\nsasl.password={password}\n", self.common(), ca.collect::<String>())
    }

    /// Formats the properties for Java's client, and thus for Kafka's tools.
    pub fn for_java(&self, Login { user, password }: &Login) -> String {
        let quoted = |text: &str| format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\""));
        let login = format!(
            "org.apache.kafka.common.security.scram.ScramLoginModule required username={} password={};",
            quoted(user),
            quoted(password)
        );
        let ca = self.ca.iter().map(|ca| escaped(&ca.to_string_lossy()));
        let ca: String = ca.map(|ca| format!("ssl.truststore.type=PEM\nssl.truststore.location={ca}\n")).collect();
        format!("{}{ca}sasl.jaas.config={}\n", self.common(), escaped(&login))
    }

    fn common(&self) -> String {
        format!("bootstrap.servers={}\nsecurity.protocol=SASL_SSL\nsasl.mechanism={MECHANISM}\n", self.server)
    }
}

/// Whether a properties file can hold a password, which it cannot with control characters or a space at either end.
pub fn fits_properties(password: &str) -> bool {
    !password.is_empty() && password.trim() == password && !password.contains(char::is_control)
}

/// Java reads properties as Latin-1, with backslash escapes.
fn escaped(text: &str) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(b'\\') => r"\\".to_owned(),
        Ok(byte @ b' '..=b'~') => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    text.encode_utf16().map(escape).collect()
}

impl NodeDir {
    /// The administrator's properties, with which commands on the node's machine log in.
    pub fn administrator_file(&self) -> PathBuf {
        self.0.join(ADMINISTRATOR_FILES[0])
    }

    /// Returns whether a note with the administrator's password is still waiting for the node to apply it.
    pub fn has_pending_password(&self) -> bool {
        self.0.join(PENDING).exists()
    }

    /// Whether commands on this machine log in as this user.
    pub fn is_administrator(&self, user: &str) -> bool {
        self.administrator().is_some_and(|known| known.user == user)
    }

    /// Removes the note that would replace this user's password at the node's next start.
    pub fn cancel_pending_password(&self, user: &str) -> Result<(), SetupError> {
        let path = self.0.join(PENDING);
        if read_note(&path).map_err(failed(&path))?.is_some_and(|pending| pending.user == user) {
            fs::remove_file(&path).map_err(failed(&path))?;
        }
        Ok(())
    }

    /// Reads the login in the administrator's properties.
    pub(super) fn administrator(&self) -> Option<Login> {
        let mut found = properties::parse(&text_file::read(&self.administrator_file()).ok()?).ok()?;
        Some(Login { user: found.remove("sasl.username")?, password: found.remove("sasl.password")? })
    }

    pub(super) fn write_administrator(&self, client: &ClientProperties, login: &Login) -> Result<(), SetupError> {
        let texts = [client.for_librdkafka(login), client.for_java(login)];
        ADMINISTRATOR_FILES
            .iter()
            .zip(texts)
            .try_for_each(|(name, text)| self.write(name, text.as_bytes(), Secrecy::Private))
    }

    /// Leaves a note that makes the node set this user's password at its next start.
    pub(super) fn leave_note(&self, login: &Login) -> Result<(), SetupError> {
        self.write(PENDING, &serde_json::to_vec(login).expect("two strings"), Secrecy::Private)
    }
}

/// Returns a future that applies the note beside a configuration file, or `None` if there is no readable note. The
/// future retries until enough of the organisation's nodes run for the write to succeed.
pub fn create(config_file: &Path, broker: Arc<Broker>) -> Option<BoxFuture<'static, ()>> {
    let path = config_file.with_file_name(PENDING);
    let read = read_note(&path)
        .inspect_err(|error| tracing::error!(file = %path.display(), %error, "the administrator was not created"));
    let login = read.ok()??;
    Some(Box::pin(set_password(path, login, broker)))
}

async fn set_password(path: PathBuf, login: Login, broker: Arc<Broker>) {
    let session =
        Session::of_operator(broker.gate.clone(), SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), "waybill secure".into());
    let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(30));
    let change = || AdminChange::SetPassword(login.user.clone(), Some(login.password.clone()));
    while let Err(failure) = apply(&broker, &session, change()).await {
        tracing::warn!(user = login.user, %failure, "the administrator's password is not set yet");
        tokio::time::sleep(backoff.pause()).await;
    }
    match fs::remove_file(&path) {
        Ok(()) => tracing::info!(user = login.user, "the administrator's password is set"),
        Err(error) => {
            tracing::error!(file = %path.display(), %error, "remove this file, or each start sets that password again")
        }
    }
}

fn read_note(path: &Path) -> io::Result<Option<Login>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        // The parser's message could quote the password.
        read => serde_json::from_slice(&read?)
            .map_err(|_| io::Error::other("it is damaged: run `waybill secure --new-password`")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_kinds_of_client_read_an_awkward_password_as_it_is() {
        let login = Login { user: "olga".into(), password: r#"a\b "c"; ü=#𝄞"#.into() };
        let client =
            ClientProperties { server: Address { host: "::1".into(), port: 9093 }, ca: Some(r"/a\ü/ca.pem".into()) };
        let plain = properties::parse(&client.for_librdkafka(&login)).unwrap();
        assert_eq!((&plain["sasl.password"], &*plain["bootstrap.servers"]), (&login.password, "[::1]:9093"));
        let text = client.for_java(&login);
        let java = properties::parse(&text).unwrap();
        assert!(text.is_ascii(), "{text}");
        assert_eq!(properties::jaas_options(&java["sasl.jaas.config"]).unwrap()["password"], login.password);
        assert_eq!(java["ssl.truststore.location"], plain["ssl.ca.location"]);
    }
}
