//! This module parses a database's address and finds its credentials.
//!
//! The address names the user, host and database. As with PostgreSQL's own tools, the password comes from `PGPASSWORD`
//! or the file `PGPASSFILE` (by default `~/.pgpass`). Connections to other machines use TLS, and the server's
//! certificate is always verified.

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use std::fmt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio_postgres::Config;
use tokio_postgres::config::{Host, SslMode, TargetSessionAttrs};
use tokio_postgres_rustls::MakeRustlsConnect;
use waybill_storage::text_file;
use waybill_types::NetworkId;

/// A database, the user who logs in, and the TLS settings that verify the server.
#[derive(Clone, derive_more::Display, derive_more::Debug)]
#[display("{text}")]
#[debug("{self}")]
pub struct DatabaseAddress {
    text: String,
    /// The network's id, which is part of the key of the `fence` row, because nodes of two networks may have the same
    /// number.
    pub(super) network: Vec<u8>,
    config: Config,
    tls: MakeRustlsConnect,
}

impl DatabaseAddress {
    /// Parses `postgresql://user@host:port/database`, or one with several hosts, with its environment variables. The
    /// error is a message about the address, a variable or a file. Does not contact the database.
    pub fn new(address: &str, environment: &dyn Fn(&str) -> Option<String>) -> Result<Self, String> {
        let environment = |name: &str| environment(name).filter(|value| !value.is_empty());
        let (for_client, roots, has_ssl_mode) = without_roots(address);
        let mut config: Config = for_client.parse().map_err(|error: tokio_postgres::Error| {
            let reason = std::error::Error::source(&error).map(|source| format!(": {source}")).unwrap_or_default();
            format!("not a valid database address: {error}{reason}")
        })?;
        if config.get_password().is_some() {
            return Err("put the password in PGPASSWORD or ~/.pgpass, not in the address".into());
        }
        // If there are several servers, connect only to the primary, because a standby may lack the newest payloads.
        if config.get_hosts().len() > 1 {
            config.target_session_attrs(TargetSessionAttrs::ReadWrite);
        }
        if config.get_hosts().is_empty() {
            return Err("it names no host".into());
        }
        let Some(user) = config.get_user().map(str::to_owned) else { return Err("it names no user".into()) };
        let Some(database) = config.get_dbname().map(str::to_owned) else { return Err("it names no database".into()) };
        if !has_ssl_mode {
            let is_here = config.get_hosts().iter().all(is_here);
            config.ssl_mode(if is_here { SslMode::Disable } else { SslMode::Require });
        }
        if config.get_connect_timeout().is_none() {
            config.connect_timeout(Duration::from_secs(5));
        }
        if config.get_application_name().is_none() {
            config.application_name("waybill");
        }
        let password = match environment("PGPASSWORD") {
            Some(password) => Some(password),
            None => PasswordFile::of(environment).find(&config, &database, &user)?,
        };
        if let Some(password) = password {
            config.password(password);
        }
        let roots = roots.or_else(|| environment("PGSSLROOTCERT").map(PathBuf::from));
        let tls = tls(roots.as_deref().filter(|path| *path != Path::new("system")))?;
        Ok(DatabaseAddress { text: address.to_owned(), network: Vec::new(), config, tls })
    }

    /// Returns this address for use by a node of the given network.
    pub(in crate::store) fn of_network(&self, network: &NetworkId) -> Self {
        DatabaseAddress { network: network.0.0.to_vec(), ..self.clone() }
    }

    /// How to connect.
    pub(in crate::store) fn parts(&self) -> (&Config, MakeRustlsConnect) {
        (&self.config, self.tls.clone())
    }
}

/// Splits off `sslrootcert` and maps `verify-ca` and `verify-full` to `require`, since the client supports none of the
/// three. Our TLS configuration verifies certificates anyway. Also says whether there is an `sslmode`.
///
/// All else stays as it was typed: a URL parser refuses several hosts, and would turn spaces into plus signs.
fn without_roots(address: &str) -> (String, Option<PathBuf>, bool) {
    let (server, query) = address.split_once('?').unwrap_or((address, ""));
    let mut kept = Vec::new();
    let mut roots = None;
    let mut has_ssl_mode = false;
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        has_ssl_mode |= pair.starts_with("sslmode=");
        match pair.split_once('=') {
            Some(("sslrootcert", _)) => {
                let pair = pair.replace('+', "%2B");
                roots = url::form_urlencoded::parse(pair.as_bytes()).next().map(|(_, path)| PathBuf::from(&*path));
            }
            Some(("sslmode", "verify-ca" | "verify-full")) => kept.push("sslmode=require"),
            _ => kept.push(pair),
        }
    }
    (format!("{server}?{}", kept.join("&")), roots, has_ssl_mode)
}

/// Whether the host is local, so that traffic never leaves this machine.
fn is_here(host: &Host) -> bool {
    match host {
        Host::Tcp(name) => name == "localhost" || name.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback()),
        Host::Unix(_) => true,
    }
}

fn tls(roots: Option<&Path>) -> Result<MakeRustlsConnect, String> {
    let mut trusted = RootCertStore::empty();
    match roots {
        None => {
            trusted.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        Some(path) => {
            let unread =
                |error: &dyn fmt::Display| format!("cannot load trusted certificates from {}: {error}", path.display());
            let pem = text_file::read(path).map_err(|error| unread(&error))?;
            for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
                let certificate = certificate.map_err(|error| unread(&error))?;
                trusted.add(certificate).map_err(|error| unread(&error))?;
            }
            if trusted.is_empty() {
                return Err(unread(&"there are none"));
            }
        }
    }
    let provider = waybill_identity::tls_provider();
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.map_err(|error| error.to_string())?.with_root_certificates(trusted).with_no_client_auth();
    Ok(MakeRustlsConnect::new(config))
}

/// One `host:port:database:user:password` per line. `*` matches anything.
struct PasswordFile(Option<PathBuf>);

impl PasswordFile {
    fn of(environment: impl Fn(&str) -> Option<String>) -> Self {
        let default = || environment("HOME").map(|home| Path::new(&home).join(".pgpass"));
        PasswordFile(environment("PGPASSFILE").map(PathBuf::from).or_else(default))
    }

    fn find(&self, config: &Config, database: &str, user: &str) -> Result<Option<String>, String> {
        let Some(path) = self.0.as_ref().filter(|path| path.exists()) else { return Ok(None) };
        let unread = |error: std::io::Error| format!("{} cannot be read: {error}", path.display());
        if std::fs::metadata(path).map_err(unread)?.permissions().mode() & 0o077 != 0 {
            return Err(format!("{} can be read by others: run chmod 600 on it", path.display()));
        }
        let text = text_file::read(path).map_err(unread)?;
        // The client has one password for all hosts.
        let fits = |fields: &[String]| {
            config.get_hosts().iter().enumerate().any(|(at, host)| {
                let host = if let Host::Tcp(name) = host { name } else { "localhost" };
                let port = config.get_ports().get(at).or(config.get_ports().first()).unwrap_or(&5432).to_string();
                fields.iter().zip([host, &port, database, user]).all(|(field, wanted)| field == "*" || field == wanted)
            })
        };
        let mut lines = text.lines().filter(|line| !line.starts_with('#')).map(fields);
        Ok(lines.find(|fields| fields.len() == 5 && fits(&fields[..4])).and_then(|mut fields| fields.pop()))
    }
}

/// The fields of a line. A backslash escapes the next character.
fn fields(line: &str) -> Vec<String> {
    let mut fields = vec![String::new()];
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        let taken = match character {
            ':' if fields.len() < 5 => {
                fields.push(String::new());
                continue;
            }
            '\\' => characters.next(),
            other => Some(other),
        };
        if let Some(field) = fields.last_mut() {
            field.extend(taken);
        }
    }
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(address: &str, variables: &[(&str, &str)]) -> Result<DatabaseAddress, String> {
        let given = |name: &str| variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).into());
        DatabaseAddress::new(address, &given)
    }

    fn password(of: &DatabaseAddress) -> Option<&str> {
        of.config.get_password().map(|password| std::str::from_utf8(password).unwrap())
    }

    #[test]
    fn passwords_come_from_where_psql_takes_them_and_are_not_shown() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(".pgpass");
        let lines = "# host:port:database:user:password\n\
                     other:*:*:*:wrong\n\
                     db.acme.example:5432:payloads:waybill:with\\:colon and \\\\\n\
                     *:*:*:*:any\n";
        std::fs::write(&file, lines).unwrap();
        let home = [("HOME", dir.path().to_str().unwrap())];
        let told = address("postgresql://waybill@db.acme.example/payloads", &home).unwrap_err();
        assert!(told.contains("can be read by others"), "{told}");
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
        let found = address("postgresql://waybill@db.acme.example/payloads", &home).unwrap();
        assert_eq!(password(&found), Some("with:colon and \\"));
        assert_eq!(format!("{found:?}"), "postgresql://waybill@db.acme.example/payloads");
        assert_eq!(password(&address("postgresql://waybill@127.0.0.1/x", &home).unwrap()), Some("any"));
        let given = [home[0], ("PGPASSWORD", "given")];
        assert_eq!(password(&address("postgresql://waybill@127.0.0.1/x", &given).unwrap()), Some("given"));
    }

    #[test]
    fn other_machines_are_reached_by_tls() {
        let mode = |text| address(text, &[]).unwrap().config.get_ssl_mode();
        assert_eq!(mode("postgresql://waybill@db.acme.example/payloads"), SslMode::Require);
        assert_eq!(mode("postgresql://waybill@db.acme.example/payloads?sslmode=verify-full"), SslMode::Require);
        assert_eq!(mode("postgresql://waybill@db.acme.example/payloads?sslmode=disable"), SslMode::Disable);
        assert_eq!(mode("postgresql://waybill@localhost/payloads"), SslMode::Disable);
        assert_eq!(mode("postgresql://waybill@%2Frun%2Fpostgresql/payloads"), SslMode::Disable);
    }

    #[test]
    fn several_hosts_and_options_with_spaces_are_taken_as_psql_takes_them() {
        let config = address("postgresql://waybill@one:5433,two/payloads", &[]).unwrap().config;
        assert_eq!(config.get_hosts(), ["one", "two"].map(|host| Host::Tcp(host.into())));
        assert_eq!(config.get_ports(), [5433, 5432]);
        assert_eq!(config.get_target_session_attrs(), TargetSessionAttrs::ReadWrite);
        for options in ["-c%20search_path%3Dwaybill", "-c search_path=waybill"] {
            let config = address(&format!("postgresql://waybill@db/payloads?options={options}"), &[]).unwrap().config;
            assert_eq!(config.get_options(), Some("-c search_path=waybill"));
        }
    }

    #[test]
    fn each_mistake_is_a_sentence() {
        for (wrong, told) in [
            ("postgresql://waybill:secret@db/payloads", "put the password in PGPASSWORD"),
            ("postgresql://waybill@db/payloads?password=secret", "put the password in PGPASSWORD"),
            ("postgresql://db/payloads", "names no user"),
            ("postgresql://waybill@db", "names no database"),
            ("postgresql://waybill@db/payloads?sslrootcert=/nowhere.pem", "certificates from /nowhere.pem"),
            ("postgresql://waybill@db/payloads?sslmod=require", "sslmod"),
        ] {
            let found = address(wrong, &[]).unwrap_err();
            assert!(found.contains(told), "{wrong}: {found}");
        }
    }
}
