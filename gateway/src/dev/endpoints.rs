//! Reads and writes `dev.json`, which lists the addresses of a running `waybill dev` network so that commands can find
//! its nodes.

use super::{DevError, Hosts, file_error};
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// Where an organisation is reached.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Endpoint {
    /// The organisation's name, such as `acme`.
    pub name: String,
    /// The number of the organisation's only node.
    pub node: u32,
    /// Whether the organisation has a connector and exchanges records. Otherwise it is only a witness.
    pub trades: bool,
    /// The address of the plain Kafka listener.
    pub kafka: SocketAddr,
    /// The address of the node's HTTP port.
    pub http: SocketAddr,
    /// The address of the S3 endpoint, over plain HTTP, if the organisation trades and the port was free.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<SocketAddr>,
    /// The address of the schema registry's API, if the organisation trades and the port was free.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schemas: Option<SocketAddr>,
    /// The listeners with TLS and logins, if `--secure` was given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secured: Option<Secured>,
}

/// An organisation's listeners with TLS and log-in.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Secured {
    /// The Kafka listener with TLS and no login.
    pub ssl: SocketAddr,
    /// The Kafka listener with a login and no TLS.
    pub sasl_plaintext: SocketAddr,
    /// The Kafka listener with a login over TLS.
    pub sasl_ssl: SocketAddr,
    /// The web page over HTTPS. A node of release 0.1 has none.
    #[serde(default)]
    pub web: Option<SocketAddr>,
    /// The certificate of the authority that clients trust, as a PEM file.
    pub ca: PathBuf,
}

/// The content of `dev.json`, which is there while the network is up.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Endpoints {
    /// All running nodes, in node order. With `--only`, this includes those that other processes have announced.
    pub organisations: Vec<Endpoint>,
}

impl Endpoints {
    const FILE: &str = "dev.json";

    /// Reads the endpoints of the network that runs in a data directory.
    pub fn load(data_dir: &Path) -> Result<Self, DevError> {
        let path = data_dir.join(Self::FILE);
        let text = fs::read_to_string(&path).map_err(|source| file_error(&path, source))?;
        serde_json::from_str(&text).map_err(|error| file_error(&path, io::Error::other(error)))
    }

    /// Announces these nodes as ready, alongside those of other processes. Returns all of them.
    pub(super) fn announce(own: Vec<Endpoint>, data_dir: &Path, hosts: &Hosts) -> Result<Self, DevError> {
        let _lock = Self::lock(data_dir)?;
        let mut organisations = Self::of_others(data_dir, hosts);
        organisations.extend(own);
        organisations.sort_by_key(|endpoint| endpoint.node);
        let endpoints = Self { organisations };
        endpoints.save(data_dir)?;
        Ok(endpoints)
    }

    /// Withdraws this process's nodes from the file.
    pub(super) fn withdraw(data_dir: &Path, hosts: &Hosts) -> Result<(), DevError> {
        let _lock = Self::lock(data_dir)?;
        let organisations = Self::of_others(data_dir, hosts);
        if !organisations.is_empty() {
            return Self { organisations }.save(data_dir);
        }
        match fs::remove_file(data_dir.join(Self::FILE)) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                Err(file_error(&data_dir.join(Self::FILE), source))
            }
            _ => Ok(()),
        }
    }

    fn of_others(data_dir: &Path, hosts: &Hosts) -> Vec<Endpoint> {
        let mut found = Self::load(data_dir).unwrap_or_default().organisations;
        found.retain(|endpoint| !hosts.own(&endpoint.name));
        found
    }

    /// Serialises access to the shared files among the processes of one network.
    pub(super) fn lock(data_dir: &Path) -> Result<fs::File, DevError> {
        let path = data_dir.join("dev.lock");
        let locked = fs::File::create(&path).and_then(|file| file.lock().map(|()| file));
        locked.map_err(|source| file_error(&path, source))
    }

    fn save(&self, data_dir: &Path) -> Result<(), DevError> {
        let path = data_dir.join(Self::FILE);
        let text = serde_json::to_string_pretty(self).map_err(|error| file_error(&path, io::Error::other(error)))?;
        // The file's presence means that the network is ready, so write it atomically.
        let draft = path.with_extension("draft");
        fs::write(&draft, text).and_then(|()| fs::rename(&draft, &path)).map_err(|source| file_error(&path, source))
    }
}
